//! The audit of successful logins, and of the reads and writes of selected topics.

use std::collections::HashMap;
use std::sync::Arc;

use crate::Audit;
use crate::event::{Actor, Event, Kind};
use crate::usage::{Access, Counter};

/// What a client does with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// It receives them.
    Read,
    /// It appends them.
    Write,
}

/// The counters of one connection, by direction and topic, so that an access needs no lock that other clients share.
#[derive(Debug, Default)]
pub struct ConnectionCounters([HashMap<Arc<str>, Arc<Counter>>; 2]);

impl Audit {
    /// Whether the accesses of any topic are recorded.
    pub fn has_topics(&self) -> bool {
        self.0.as_ref().is_some_and(|inner| !inner.options.topics.is_empty())
    }

    /// Whether the accesses of a topic are recorded.
    pub fn covers(&self, topic: &str) -> bool {
        let matches = |entry: &String| {
            entry.strip_suffix('*').map_or(entry == topic, |prefix| topic.starts_with(prefix))
        };
        self.0.as_ref().is_some_and(|inner| inner.options.topics.iter().any(matches))
    }

    /// Whether accesses of a topic must fail, because they could not be recorded now.
    pub fn rejects(&self, topic: &str) -> bool {
        self.is_failing()
            && self.0.as_ref().is_some_and(|inner| inner.options.rejects())
            && self.covers(topic)
    }

    /// Counts a successful login. `method` is the SASL mechanism, or what stands in for it.
    pub fn record_login(&self, actor: impl FnOnce() -> Actor, method: &str) {
        let Some(inner) = self.0.as_ref().filter(|inner| inner.options.logins) else { return };
        let (action, resource, details) = ("Login".to_owned(), String::new(), method.to_owned());
        let event = Event { kind: Kind::Login, actor: actor(), action, resource, details, error: None };
        let counter = inner.counters.lock().of(event.shortened());
        inner.count(&counter, None);
    }

    /// Counts an access of a topic that the log [covers](Self::covers). `actor` is called at the connection's first access of the topic.
    pub fn record_access(
        &self,
        counters: &mut ConnectionCounters,
        actor: impl FnOnce() -> Actor,
        (direction, topic): (Direction, &Arc<str>),
        access: Access,
    ) {
        let Some(inner) = &self.0 else { return };
        let counter = counters.0[direction as usize].entry(Arc::clone(topic)).or_insert_with(|| {
            let (action, resource) = (format!("{direction:?}"), format!("topic:{topic}"));
            let event = Event {
                kind: Kind::Access,
                actor: actor(),
                action,
                resource,
                details: String::new(),
                error: None,
            };
            inner.counters.lock().of(event.shortened())
        });
        inner.count(counter, Some(access));
    }
}
