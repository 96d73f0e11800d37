//! The results of recent lookups, and the limits on new ones.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aquifer_schemas::{Result, Schema, SchemaError, SchemaId};
use tokio::time::Instant;

const MAX_SCHEMAS: usize = 500;
/// The total size of the cached schemas' texts.
const MAX_SCHEMA_BYTES: usize = 4 << 20;
/// An id keeps its meaning unless the registry is replaced.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a failure is remembered, and the period of [`MAX_FAILURES`].
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// Binary data can resemble the wire format, with another id in each record. Such a topic must not flood the registry.
/// The limit applies to each caller, so that it does not stop the lookups of other topics.
const MAX_FAILURES: usize = 100;

/// Identifies a user of the cache.
pub(super) type Caller = u128;

struct Entry {
    schema: Arc<Schema>,
    bytes: usize,
    loaded: Instant,
}

#[derive(Default)]
pub(super) struct Cache {
    schemas: HashMap<SchemaId, Entry>,
    /// The oldest failure comes first. One without an id is an outage, and applies to all ids.
    failures: VecDeque<(Instant, Option<SchemaId>, SchemaError, Caller)>,
}

impl Cache {
    /// The result for `id`, or `None` if the registry should be queried.
    pub(super) fn get(&mut self, id: SchemaId, caller: Caller, now: Instant) -> Option<Result<Arc<Schema>>> {
        if let Some(entry) = self.schemas.get(&id).filter(|entry| now < entry.loaded + SCHEMA_LIFETIME) {
            return Some(Ok(entry.schema.clone()));
        }
        while self.failures.pop_front_if(|(failed, ..)| now >= *failed + FAILURE_LIFETIME).is_some() {}
        match self.failures.iter().find(|(_, failed, ..)| failed.is_none_or(|failed| failed == id)) {
            Some((_, _, error, _)) => Some(Err(error.clone())),
            None => {
                (self.failures.iter().filter(|(.., by)| *by == caller).count() >= MAX_FAILURES).then(|| {
                    Err(SchemaError::transient(
                        "too many schema lookups have failed recently; try again in a few seconds",
                    ))
                })
            }
        }
    }

    pub(super) fn has_outage(&self, now: Instant) -> bool {
        self.failures.iter().any(|(failed, id, ..)| id.is_none() && now < *failed + FAILURE_LIFETIME)
    }

    pub(super) fn insert(&mut self, id: SchemaId, schema: Arc<Schema>, bytes: usize, now: Instant) {
        self.schemas.insert(id, Entry { schema, bytes, loaded: now });
        while self.schemas.len() > MAX_SCHEMAS
            || self.schemas.values().map(|entry| entry.bytes).sum::<usize>() > MAX_SCHEMA_BYTES
        {
            let oldest = self.schemas.iter().min_by_key(|(_, entry)| entry.loaded).map(|(id, _)| *id);
            self.schemas.retain(|id, _| Some(*id) != oldest);
        }
    }

    pub(super) fn fail(&mut self, id: Option<SchemaId>, error: SchemaError, caller: Caller, now: Instant) {
        self.failures.push_back((now, id, error, caller));
    }
}

#[cfg(test)]
mod tests {
    use aquifer_schemas::Source;

    use super::*;

    #[test]
    fn the_cache_and_the_failed_lookups_are_bounded() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let source = Source { format: Some("JSON".into()), ..Source::default() };
        let schema = Arc::new(Schema::compile(&source).unwrap());
        let ids = |count: usize| (1..=count as i32).map(SchemaId::Number);
        ids(MAX_SCHEMAS * 2).for_each(|id| cache.insert(id, schema.clone(), 2, now));
        assert_eq!(Arc::strong_count(&schema), MAX_SCHEMAS + 1);
        let (mut cache, other) = (Cache::default(), SchemaId::Guid(0));
        for id in ids(MAX_FAILURES) {
            assert!(cache.get(id, 0, now).is_none());
            cache.fail(Some(id), SchemaError::new("missing"), 0, now);
        }
        assert!(matches!(cache.get(other, 0, now), Some(Err(_))));
        assert!(cache.get(other, 1, now).is_none());
        assert!(cache.get(other, 0, now + FAILURE_LIFETIME).is_none());
        assert!(!cache.has_outage(now));
        cache.fail(None, SchemaError::new("outage"), 1, now);
        assert!(cache.has_outage(now) && !cache.has_outage(now + FAILURE_LIFETIME));
        assert!(matches!(cache.get(other, 0, now), Some(Err(error)) if error.to_string() == "outage"));
    }
}
