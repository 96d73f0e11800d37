//! Slots and memory of fetch sessions, and which session is evicted when either runs out.

use std::collections::HashMap;

use aquifer_sasl::Principal;
use tokio::time::{Duration, Instant};

/// A session that was not used for this long is evicted when another one needs its space
/// (`min.incremental.fetch.session.eviction.ms`).
pub(crate) const EVICTABLE_AFTER: Duration = Duration::from_secs(120);

/// Sessions by id. When it is full, idle sessions are evicted first, then those of the user who holds the most, so that one user
/// cannot keep sessions from the others.
#[derive(Debug)]
pub(crate) struct SessionCache<T> {
    slots: usize,
    budget_bytes: usize,
    bytes: usize,
    entries: HashMap<i32, Entry<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    /// No other user may use the session.
    owner: Principal,
    bytes: usize,
    used: Instant,
    session: T,
}

impl<T> SessionCache<T> {
    pub(crate) fn new(slots: usize, budget_bytes: usize) -> Self {
        Self { slots, budget_bytes, bytes: 0, entries: HashMap::new() }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&self, id: i32) -> Option<&T> {
        self.entries.get(&id).map(|entry| &entry.session)
    }

    /// The session, if it belongs to `owner`.
    pub(crate) fn owned(&self, owner: &Principal, id: i32) -> Option<&T> {
        self.entries.get(&id).filter(|entry| entry.owner == *owner).map(|entry| &entry.session)
    }

    pub(crate) fn remove(&mut self, id: i32) {
        self.take(id);
    }

    /// Adds a session under an unused id; false if there is no space for it.
    pub(crate) fn insert(&mut self, id: i32, owner: &Principal, bytes: usize, session: T) -> bool {
        while self.entries.len() >= self.slots || self.bytes + bytes > self.budget_bytes {
            let Some(victim) = self.victim(owner, bytes) else { return false };
            self.remove(victim);
        }
        self.bytes += bytes;
        self.entries.insert(id, Entry { owner: owner.clone(), bytes, used: Instant::now(), session });
        true
    }

    /// Records that a session was used and now takes `bytes`; false if it was evicted, or is removed because it no longer fits.
    pub(crate) fn touch(&mut self, id: i32, bytes: usize) -> bool {
        self.take(id).is_some_and(|entry| self.insert(id, &entry.owner, bytes, entry.session))
    }

    fn take(&mut self, id: i32) -> Option<Entry<T>> {
        self.entries.remove(&id).inspect(|entry| self.bytes -= entry.bytes)
    }

    /// The session that has to make way for one of `owner` that takes `bytes`.
    fn victim(&self, owner: &Principal, bytes: usize) -> Option<i32> {
        let oldest = |of: Option<&str>| {
            let entries =
                self.entries.iter().filter(|(_, entry)| of.is_none_or(|of| entry.owner.name() == of));
            entries.map(|(id, entry)| (entry.used, *id)).min()
        };
        let (used, id) = oldest(None)?;
        if used.elapsed() >= EVICTABLE_AFTER {
            return Some(id);
        }
        let weight = |bytes: usize| if self.entries.len() >= self.slots { 1 } else { bytes };
        let mut held: HashMap<&str, usize> = HashMap::from([(owner.name(), weight(bytes))]);
        for entry in self.entries.values() {
            *held.entry(entry.owner.name()).or_default() += weight(entry.bytes);
        }
        let (largest, most) = held.iter().max_by_key(|(_, held)| **held)?;
        // Users who hold equal shares do not evict each other in turn.
        oldest(Some(*largest)).filter(|_| *most > held[owner.name()]).map(|(_, id)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_user_who_fills_the_memory_or_the_slots_makes_way_for_others() {
        let (greedy, ann) = (Principal::user("greedy"), Principal::user("ann"));
        for (slots, budget_bytes) in [(100, 400), (4, 10_000)] {
            let mut cache = SessionCache::new(slots, budget_bytes);
            assert!((1..=4).all(|id| cache.insert(id, &greedy, 100, ())));
            assert!(!cache.insert(5, &greedy, 100, ()), "full");
            assert!(cache.insert(6, &ann, 100, ()) && cache.insert(7, &ann, 100, ()));
            assert!(!cache.insert(8, &ann, 100, ()) && !cache.insert(9, &greedy, 100, ()), "equal shares");
            assert_eq!((cache.len(), cache.bytes()), (4, 400));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_grows_only_into_free_or_idle_memory() {
        let (ann, mut cache) = (Principal::user("ann"), SessionCache::new(10, 300));
        assert!((1..=3).all(|id| cache.insert(id, &ann, 100, ())));
        assert!(!cache.touch(1, 101) && cache.get(1).is_none());
        tokio::time::advance(EVICTABLE_AFTER).await;
        assert!(cache.touch(2, 300) && cache.get(3).is_none());
        assert_eq!(cache.bytes(), 300);
    }
}
