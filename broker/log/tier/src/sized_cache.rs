//! A byte budget for [`LruCache`], which only limits the number of entries.

use std::hash::Hash;

use lru::LruCache;

/// A cache that evicts the least recently used entries. The order of eviction does not depend on hashes, so it is deterministic.
///
/// The newest entry always stays, however large, so that its reader makes progress.
#[derive(Debug)]
pub(crate) struct SizedCache<K: Hash + Eq, V> {
    budget: u64,
    bytes: u64,
    /// Each value with its size.
    entries: LruCache<K, (V, u64)>,
}

impl<K: Hash + Eq, V> SizedCache<K, V> {
    pub(crate) fn new(budget: u64) -> Self {
        Self { budget, bytes: 0, entries: LruCache::unbounded() }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.budget);
    }

    /// Returns an entry, and marks it as used.
    pub(crate) fn get(&mut self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(value, _)| value)
    }

    /// Adds an entry. Returns the entries that were evicted for it, or replaced by it.
    pub(crate) fn insert(&mut self, key: K, value: V, bytes: u64) -> Vec<V> {
        let mut evicted: Vec<V> = self.remove(&key).into_iter().collect();
        self.bytes += bytes;
        while self.bytes > self.budget
            && let Some((_, (oldest, size))) = self.entries.pop_lru()
        {
            self.bytes -= size;
            evicted.push(oldest);
        }
        self.entries.put(key, (value, bytes));
        evicted
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, size) = self.entries.pop(key)?;
        self.bytes -= size;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted_first() {
        let mut lru = SizedCache::new(10);
        assert!(lru.insert('a', 1, 4).is_empty());
        assert!(lru.insert('b', 2, 4).is_empty());
        assert_eq!(lru.get(&'a'), Some(&1));
        assert_eq!(lru.insert('c', 3, 4), [2]);
        assert_eq!(lru.get(&'a'), Some(&1));
        assert_eq!(lru.get(&'b'), None);
        assert_eq!(lru.bytes(), 8);
    }

    #[test]
    fn an_entry_larger_than_the_budget_stays_until_the_next() {
        let mut lru = SizedCache::new(10);
        lru.insert('a', 1, 4);
        assert_eq!(lru.insert('b', 2, 40), [1]);
        assert_eq!(lru.get(&'b'), Some(&2));
        assert_eq!(lru.insert('c', 3, 1), [2]);
        assert_eq!(lru.bytes(), 1);
    }

    #[test]
    fn inserting_an_existing_key_replaces_its_entry() {
        let mut lru = SizedCache::new(10);
        lru.insert('a', 1, 4);
        assert_eq!(lru.insert('a', 2, 5), [1]);
        assert_eq!(lru.get(&'a'), Some(&2));
        assert_eq!(lru.bytes(), 5);
    }
}
