//! The newest offset of each key in the dirty part of a partition. Pure.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

const SLOT_BYTES: u64 = size_of::<u128>() as u64;
/// The bit of a slot that is set if one of the key's records is a tombstone.
const TOMBSTONE: u128 = 1 << 31;
/// The bits of a slot that hold the distance of the newest record from the first offset, plus one. An empty slot is 0.
const POSITION: u128 = TOMBSTONE - 1;
/// The bits of a slot that hold the key's hash.
const HASH: u128 = !(TOMBSTONE | POSITION);
/// The number of offsets that share one flag in [`Keys::affected`].
const OFFSETS_PER_FLAG: u64 = 1 << 10;

/// The newest record of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) offset: u64,
    /// Whether any recorded version of the key is a tombstone.
    pub(super) has_tombstone: bool,
}

/// A hash table with linear probing that maps keys to their newest offsets, in a fixed amount of memory.
///
/// A key is represented by a 128-bit hash with secret seeds, so a client cannot construct collisions. 32 bits select the first slot, and
/// the other 96 bits are stored. The probability of a false match in a billion lookups is below 10^-18.
#[derive(Debug)]
pub(super) struct Keys {
    /// The first offset of the dirty part.
    first: u64,
    slots: Vec<u128>,
    /// The number of keys that can still be added.
    free: u64,
    hashers: [RandomState; 2],
    /// For each group of offsets from `first` on, whether compaction may change a batch there.
    affected: Vec<bool>,
}

impl Keys {
    /// A table for records from offset `first` on, with capacity for `keys` keys, or for as many as fit into `bytes`.
    pub(super) fn new(first: u64, keys: u64, bytes: u64) -> Self {
        let slots =
            keys.saturating_mul(2).saturating_add(8).min(bytes / SLOT_BYTES).clamp(8, u32::MAX.into());
        let (free, hashers) = (Self::capacity(slots * SLOT_BYTES), [RandomState::new(), RandomState::new()]);
        Self { first, slots: vec![0; slots as usize], free, hashers, affected: Vec::new() }
    }

    /// The number of keys that fit into `bytes`.
    pub(super) fn capacity(bytes: u64) -> u64 {
        bytes / SLOT_BYTES / 8 * 7
    }

    /// Returns the index of the key's slot, or of the empty slot where it belongs, and the stored bits of its hash.
    fn find(&self, key: &[u8]) -> (usize, u128) {
        let (high, low) = (self.hashers[0].hash_one(key), self.hashers[1].hash_one(key));
        let hash = ((u128::from(high) << 64) | u128::from(low)) & HASH;
        let mut index = ((u64::from(low as u32) * self.slots.len() as u64) >> 32) as usize;
        // The table is never full, so the search ends.
        while self.slots[index] != 0 && self.slots[index] & HASH != hash {
            index = if index + 1 == self.slots.len() { 0 } else { index + 1 };
        }
        (index, hash)
    }

    /// Whether the table can represent an offset, which is not before the first one.
    pub(super) fn reaches(&self, offset: u64) -> bool {
        u128::from(offset - self.first) < POSITION
    }

    /// Adds a record whose offset the table [reaches](Self::reaches). Returns false if the table has no capacity for another key.
    pub(super) fn note(&mut self, key: &[u8], offset: u64, is_tombstone: bool) -> bool {
        let (index, hash) = self.find(key);
        let (old, position) = (self.slots[index], u128::from(offset - self.first) + 1);
        if old == 0 {
            let Some(free) = self.free.checked_sub(1) else { return false };
            self.free = free;
        } else if old & POSITION != position {
            self.mark_affected(self.offset_of((old & POSITION).min(position)));
        }
        if is_tombstone {
            self.mark_affected(offset);
        }
        let tombstone = if is_tombstone { TOMBSTONE } else { old & TOMBSTONE };
        self.slots[index] = hash | tombstone | position.max(old & POSITION);
        true
    }

    fn offset_of(&self, slot: u128) -> u64 {
        self.first + (slot & POSITION) as u64 - 1
    }

    /// The newest record of a key, if it is newer than `offset`.
    pub(super) fn newer(&self, key: &[u8], offset: u64) -> Option<Newest> {
        let slot = Some(self.slots[self.find(key).0]).filter(|slot| *slot != 0)?;
        let newest = Newest { offset: self.offset_of(slot), has_tombstone: slot & TOMBSTONE != 0 };
        (newest.offset > offset).then_some(newest)
    }

    /// Records that compaction has to examine the batch with this offset, which the table [reaches](Self::reaches).
    pub(super) fn mark_affected(&mut self, offset: u64) {
        let flag = ((offset - self.first) / OFFSETS_PER_FLAG) as usize;
        if self.affected.len() <= flag {
            self.affected.resize(flag + 1, false);
        }
        self.affected[flag] = true;
    }

    /// Whether compaction may change a batch within these offsets. If not, the batches need not be read again.
    pub(super) fn may_affect(&self, offsets: Range<u64>) -> bool {
        let Some(distance) = offsets.start.checked_sub(self.first) else { return true };
        let (first, end) =
            (distance / OFFSETS_PER_FLAG, (offsets.end - self.first).div_ceil(OFFSETS_PER_FLAG));
        self.affected.iter().take(end as usize).skip(first as usize).any(|is_affected| *is_affected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_offset_of_a_key_counts_and_memory_is_bounded() {
        let mut keys = Keys::new(0, u64::MAX, 128 * SLOT_BYTES);
        let noted = (0..1_000_u64).take_while(|at| keys.note(&at.to_be_bytes(), *at, false)).count();
        assert_eq!(noted, 112);
        assert!(keys.note(&5_u64.to_be_bytes(), 2_000, false), "a known key needs no capacity");
        assert_eq!(keys.slots.len(), 128);
        let has_newer = |key: &[u8], offset| keys.newer(key, offset).is_some();
        assert!(has_newer(&5_u64.to_be_bytes(), 5) && !has_newer(&5_u64.to_be_bytes(), 2_000));
        assert!(!has_newer(&6_u64.to_be_bytes(), 6) && !has_newer(b"another", 0));
    }

    #[test]
    fn a_tombstone_is_remembered_after_a_newer_value() {
        let mut keys = Keys::new(100, 10, 1 << 20);
        assert!(keys.note(b"a", 100, true) && keys.note(b"a", 101, false) && keys.note(b"a", 100, true));
        assert_eq!(keys.newer(b"a", 7), Some(Newest { offset: 101, has_tombstone: true }));
        assert!(keys.reaches(100 + (1 << 31) - 2) && !keys.reaches(100 + (1 << 31) - 1));
    }

    #[test]
    fn only_offsets_near_replaced_records_and_tombstones_are_affected() {
        let mut keys = Keys::new(100, 10, 1 << 20);
        for (key, offset) in [(b"a", 100), (b"b", 5_000), (b"b", 10_000), (b"c", 15_000)] {
            assert!(keys.note(key, offset, key == b"c"));
        }
        let affected = [99..101, 100..4_000, 4_000..5_001, 7_000..14_000, 15_000..15_001, 20_000..30_000];
        assert_eq!(affected.map(|offsets| keys.may_affect(offsets)), [true, false, true, false, true, false]);
    }
}
