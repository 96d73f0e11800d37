//! The newest offset of each key.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Bytes of an entry: key, offset, and a byte of the table's.
const ENTRY_BYTES: u64 = 25;

/// Keys with the newest offset of each, in a fixed amount of memory.
///
/// Keys are kept as 128 bits of two hashes. Nobody outside knows what they are seeded with, so nobody can find two keys that are taken for
/// one; and that any two of a billion keys are, has a chance of one in 10^20.
#[derive(Debug)]
pub(super) struct Keys {
    newest: HashMap<(u64, u64), u64>,
    most: usize,
    hashers: [RandomState; 2],
}

impl Keys {
    /// Room for this many keys, or for as many as fit into `bytes`.
    pub(super) fn new(keys: u64, bytes: u64) -> Self {
        // The table has a power of two places, of which it fills seven eighths.
        let places = (bytes / ENTRY_BYTES).checked_ilog2().map_or(1, |log| 1_u64 << log);
        let most = usize::try_from(keys.min(places / 8 * 7)).unwrap_or(usize::MAX).max(1);
        let hashers = [RandomState::new(), RandomState::new()];
        Self { newest: HashMap::with_capacity(most), most, hashers }
    }

    fn hash(&self, key: &[u8]) -> (u64, u64) {
        (self.hashers[0].hash_one(key), self.hashers[1].hash_one(key))
    }

    /// Notes a record. False if there is no room for another key.
    pub(super) fn note(&mut self, key: &[u8], offset: u64) -> bool {
        let hash = self.hash(key);
        let is_full = self.newest.len() >= self.most;
        match self.newest.get_mut(&hash) {
            Some(newest) => *newest = offset.max(*newest),
            None if is_full => return false,
            None => drop(self.newest.insert(hash, offset)),
        }
        true
    }

    /// Whether a newer record of the same key was noted.
    pub(super) fn has_newer(&self, key: &[u8], offset: u64) -> bool {
        self.newest.get(&self.hash(key)).is_some_and(|newest| *newest > offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_offset_of_a_key_counts_and_memory_is_bounded() {
        let mut keys = Keys::new(u64::MAX, 200 * ENTRY_BYTES);
        let capacity = keys.newest.capacity();
        let noted = (0..1_000_u64).take_while(|offset| keys.note(&offset.to_be_bytes(), *offset)).count();
        assert_eq!(noted, 112);
        assert!(keys.note(&5_u64.to_be_bytes(), 2_000), "a known key needs no room");
        assert_eq!(keys.newest.capacity(), capacity);
        assert!(keys.has_newer(&5_u64.to_be_bytes(), 5) && !keys.has_newer(&5_u64.to_be_bytes(), 2_000));
        assert!(!keys.has_newer(&6_u64.to_be_bytes(), 6) && !keys.has_newer(b"another", 0));
    }
}
