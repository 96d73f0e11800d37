//! The results of recent lookups, and the limits on new ones.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Result, Schema, SchemaError, SchemaId};

pub(crate) const MAX_SCHEMAS: usize = 500;
/// The total size of the cached schemas' texts.
const MAX_SCHEMA_BYTES: usize = 4 << 20;
/// An id keeps its meaning unless the registry is replaced.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a failure is remembered, and the period of [`MAX_FAILURES`].
pub(crate) const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// Binary data can resemble the wire format, with another id in each record. Such a topic must not flood the registry.
pub(crate) const MAX_FAILURES: usize = 100;

struct Entry {
    schema: Arc<Schema>,
    bytes: usize,
    loaded: Instant,
}

#[derive(Default)]
pub(crate) struct Cache {
    schemas: HashMap<SchemaId, Entry>,
    /// The oldest failure comes first. One without an id is an outage, and applies to all ids.
    failures: VecDeque<(Instant, Option<SchemaId>, SchemaError)>,
}

impl Cache {
    /// The result for `id`, or `None` if the registry should be queried.
    pub(crate) fn get(&mut self, id: SchemaId, now: Instant) -> Option<Result<Arc<Schema>>> {
        if let Some(entry) = self.schemas.get(&id).filter(|entry| now < entry.loaded + SCHEMA_LIFETIME) {
            return Some(Ok(entry.schema.clone()));
        }
        while self.failures.pop_front_if(|(failed, ..)| now >= *failed + FAILURE_LIFETIME).is_some() {}
        match self.failures.iter().find(|(_, failed, _)| failed.is_none_or(|failed| failed == id)) {
            Some((.., error)) => Some(Err(error.clone())),
            None => (self.failures.len() >= MAX_FAILURES).then(|| {
                Err(SchemaError::new(
                    "too many schema lookups have failed recently; try again in a few seconds",
                ))
            }),
        }
    }

    pub(crate) fn insert(&mut self, id: SchemaId, schema: Arc<Schema>, bytes: usize, now: Instant) {
        self.schemas.insert(id, Entry { schema, bytes, loaded: now });
        while self.schemas.len() > MAX_SCHEMAS
            || self.schemas.values().map(|entry| entry.bytes).sum::<usize>() > MAX_SCHEMA_BYTES
        {
            let oldest = self.schemas.iter().min_by_key(|(_, entry)| entry.loaded).map(|(id, _)| *id);
            self.schemas.retain(|id, _| Some(*id) != oldest);
        }
    }

    pub(crate) fn fail(&mut self, id: Option<SchemaId>, error: SchemaError, now: Instant) {
        self.failures.push_back((now, id, error));
    }
}
