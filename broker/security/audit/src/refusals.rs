//! Aggregates repeated refusals, so that a client cannot flood the audit log.

use std::collections::HashMap;

use crate::event::{Actor, Event, Kind};

/// Refusals are counted for this long before their number is written.
const WINDOW_MS: i64 = 60_000;
/// Distinct refusals of one client that get their own line in a window.
pub(crate) const MAX_PER_CLIENT: usize = 200;
/// The same for all clients together.
const MAX_DISTINCT: usize = 10_000;
/// Clients whose further refusals are counted by name; those of others are counted together.
const MAX_SUMMARIES: usize = 10_000;

/// The refusals of the current window. The first of a kind gets a line; repeats, and those beyond a client's limit, are counted.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    began_ms: i64,
    /// How often each refusal occurred after its first line.
    repeats: HashMap<Event, u64>,
    /// Entries of `repeats` by client.
    distinct: HashMap<Actor, usize>,
    /// Refusals that got no line.
    summaries: HashMap<(Kind, Actor), u64>,
}

impl Refusals {
    /// Counts a refusal; true if it gets a line now.
    pub(crate) fn is_new(&mut self, event: &Event, now_ms: i64) -> bool {
        if self.repeats.is_empty() {
            self.began_ms = now_ms;
        }
        if let Some(times) = self.repeats.get_mut(event) {
            *times += 1;
            return false;
        }
        let client = client_of(event);
        let distinct = self.distinct.get(&client).copied().unwrap_or(0);
        if distinct < MAX_PER_CLIENT && self.repeats.len() < MAX_DISTINCT {
            self.distinct.insert(client, distinct + 1);
            self.repeats.insert(event.clone(), 0);
            return true;
        }
        let mut key = (event.kind, client);
        if self.summaries.len() >= MAX_SUMMARIES && !self.summaries.contains_key(&key) {
            key.1 = Actor::default();
        }
        *self.summaries.entry(key).or_default() += 1;
        false
    }

    /// Ends the window if it is over, or if `last`; returns what was counted in it.
    pub(crate) fn take(&mut self, now_ms: i64, last: bool) -> Vec<(Event, u64)> {
        // A clock that was set back ends the window too.
        if !last && (0..WINDOW_MS).contains(&(now_ms - self.began_ms)) {
            return Vec::new();
        }
        let Self { repeats, summaries, .. } = std::mem::take(self);
        let summaries = summaries.into_iter().map(|((kind, actor), times)| (summary(kind, actor), times));
        repeats.into_iter().filter(|(_, times)| *times > 0).chain(summaries).collect()
    }
}

/// Identifies a client without the fields that it can choose freely: its client id, and the name in a failed login.
fn client_of(event: &Event) -> Actor {
    let Actor { user, address, listener, .. } = &event.actor;
    let user = if event.kind == Kind::Login { String::new() } else { user.clone() };
    Actor { user, address: address.clone(), listener: listener.clone(), client_id: String::new() }
}

fn summary(kind: Kind, actor: Actor) -> Event {
    let error = Some("further refusals, too many to list".to_owned());
    Event { kind, actor, action: "*".to_owned(), resource: "*".to_owned(), details: String::new(), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(user: &str, resource: usize) -> Event {
        let actor = Actor { user: user.to_owned(), client_id: resource.to_string(), ..Actor::default() };
        Event { resource: resource.to_string(), error: None, ..summary(Kind::Access, actor) }
    }

    #[test]
    fn the_first_refusal_is_logged_and_repetitions_are_counted() {
        let (mut refusals, a, b) = (Refusals::default(), denial("ann", 1), denial("ann", 2));
        assert!(refusals.is_new(&a, 0));
        assert!(!refusals.is_new(&a, 10) && !refusals.is_new(&a, 20));
        assert!(refusals.is_new(&b, 20));
        assert_eq!(refusals.take(59_999, false), []);
        assert_eq!(refusals.take(60_000, false), [(a.clone(), 2)]);
        assert!(refusals.is_new(&a, 60_001), "a new window begins");
        assert_eq!(refusals.take(60_002, true), [], "none was repeated");
    }

    #[test]
    fn a_client_with_many_distinct_refusals_is_summarized_and_hides_no_other() {
        let mut refusals = Refusals::default();
        let lines = (0..15_000).filter(|resource| refusals.is_new(&denial("eve", *resource), 0)).count();
        assert_eq!(lines, MAX_PER_CLIENT);
        assert!(refusals.is_new(&denial("ann", 0), 0));
        let eve = Actor { user: "eve".to_owned(), ..Actor::default() };
        assert_eq!(refusals.take(0, true), [(summary(Kind::Access, eve), 14_800)]);
    }

    #[test]
    fn refusals_of_very_many_clients_are_all_counted_in_bounded_memory() {
        let (mut refusals, clients) = (Refusals::default(), MAX_DISTINCT + MAX_SUMMARIES + 50);
        let lines = (0..clients).filter(|user| refusals.is_new(&denial(&user.to_string(), 0), 0)).count();
        let counted = refusals.take(0, true);
        assert_eq!((lines, counted.len()), (MAX_DISTINCT, MAX_SUMMARIES + 1));
        assert_eq!(counted.iter().map(|(_, times)| times).sum::<u64>(), MAX_SUMMARIES as u64 + 50);
    }
}
