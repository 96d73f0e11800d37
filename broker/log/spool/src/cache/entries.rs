//! The objects in the cache, and the bytes that wait for the drive. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;

use aquifer_checksum::Checksum;
use aquifer_disk::BLOCK;
use aquifer_image::{Image, ObjectState};
use aquifer_types::ObjectId;
use bytes::Bytes;
use tokio::time::Instant;

use super::last_copies::{Holds, Suspicion};

/// The bytes that are handed to the drive's thread at a time.
const WRITE_BYTES: u64 = 2 << 20;

/// The name of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) object: ObjectId,
    /// A serial number in a temporary name, and a hash of the object's commit in a final name.
    pub(super) tag: u64,
    pub(super) is_final: bool,
}

impl Name {
    /// The final name of a committed object. Restored metadata and a new cluster assign ids again, but not with the same commit.
    pub(super) fn of(image: &Image, object: ObjectId) -> Option<Self> {
        let ObjectState::Committed { commit, .. } = image.object(object)? else { return None };
        let origin = Checksum::of(image.cluster_id()?.get().as_bytes()).append(&commit.at_ms.to_le_bytes());
        Some(Self { object, tag: commit.fingerprint ^ u64::from(origin.crc()), is_final: true })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (object, rest) = text.split_once('-')?;
        let tag = u64::from_str_radix(rest.get(..16)?, 16).ok()?;
        let name = Self { object: ObjectId(object.parse().ok()?), tag, is_final: rest.len() == 16 };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:016x}{}", self.object.get(), self.tag, if self.is_final { "" } else { ".part" })
    }
}

/// The part of an object that is not in its file yet.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// Each part with its position in the object.
    parts: VecDeque<(u64, Bytes)>,
    span: Range<u64>,
    pub(super) is_complete: bool,
    pub(super) is_merge: bool,
    /// Whether a writer is appending to the file, or is renaming it.
    pub(super) is_busy: bool,
    /// Until when the object waits for its merge instead of being written.
    pub(super) held_until: Option<Instant>,
}

impl Tail {
    pub(super) fn push(&mut self, part: Bytes) {
        let position = self.span.end;
        self.span.end += part.len() as u64;
        self.parts.push_back((position, part));
    }

    pub(super) fn bytes(&self) -> u64 {
        self.span.end - self.span.start
    }

    /// The bytes of `range` that the tail has.
    pub(super) fn slices(&self, range: &Range<u64>) -> Vec<Bytes> {
        let first =
            self.parts.partition_point(|(position, part)| position + part.len() as u64 <= range.start);
        let parts = self.parts.range(first..).take_while(|(position, _)| *position < range.end);
        let slice = |(position, part): &(u64, Bytes)| {
            part.slice(
                range.start.saturating_sub(*position) as usize
                    ..part.len().min((range.end - position) as usize),
            )
        };
        parts.map(slice).collect()
    }

    /// Only the last write of a file may end within a block.
    fn next_write(&self) -> Option<Range<u64>> {
        let ready = if self.is_complete { self.bytes() } else { self.bytes() / BLOCK as u64 * BLOCK as u64 };
        (ready > 0 && self.held_until.is_none() && !self.is_busy)
            .then(|| self.span.start..self.span.start + ready.min(WRITE_BYTES))
    }
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    /// The name and the current length of each object's file.
    pub(super) files: BTreeMap<ObjectId, (Name, u64)>,
    /// The objects that have a temporary name.
    pub(super) tails: BTreeMap<Name, Tail>,
    /// The files that are to be deleted.
    pub(super) garbage: BTreeSet<Name>,
    /// The files that must not be deleted before the store has confirmed their objects.
    pub(super) holds: Holds,
    /// The total length of `files`.
    pub(super) file_bytes: u64,
    serial: u64,
}

impl Entries {
    pub(super) fn begin(&mut self, object: ObjectId, is_merge: bool, held_until: Option<Instant>) -> Name {
        self.serial += 1;
        let name = Name { object, tag: self.serial, is_final: false };
        self.insert(name, 0);
        self.tails.insert(name, Tail { is_merge, held_until, ..Tail::default() });
        name
    }

    /// Adds a file, which replaces any other file of the object.
    pub(super) fn insert(&mut self, name: Name, length: u64) {
        self.discard_object(name.object);
        self.garbage.remove(&name);
        self.files.insert(name.object, (name, length));
        self.file_bytes += length;
    }

    pub(super) fn contains(&self, name: Name) -> bool {
        self.files.get(&name.object).is_some_and(|(current, _)| *current == name)
    }

    /// Removes an entry, and returns the length of its file.
    pub(super) fn take(&mut self, name: Name) -> Option<u64> {
        let (_, length) = self.contains(name).then(|| self.files.remove(&name.object))??;
        self.tails.remove(&name);
        self.file_bytes -= length;
        Some(length)
    }

    /// Schedules the deletion of a file. Returns whether it had an entry.
    pub(super) fn discard(&mut self, name: Name) -> bool {
        self.garbage.insert(name);
        self.take(name).is_some()
    }

    /// Discards the file of an object, if it has one.
    pub(super) fn discard_object(&mut self, object: ObjectId) {
        if let Some(&(name, _)) = self.files.get(&object) {
            self.discard(name);
        }
    }

    /// The total length of the files that have not been evicted.
    pub(super) fn retained_bytes(&self) -> u64 {
        self.file_bytes - self.bytes_of(self.holds.evicted())
    }

    /// The total length of the files of these objects.
    pub(super) fn bytes_of(&self, objects: impl Iterator<Item = ObjectId>) -> u64 {
        objects.filter_map(|object| self.files.get(&object)).map(|(_, length)| length).sum()
    }

    /// Evicts the oldest files until the others fit into `limit_bytes`, or only kept files are left.
    pub(super) fn evict(&mut self, limit_bytes: u64) {
        let (mut excess_bytes, mut oldest) = (self.retained_bytes().saturating_sub(limit_bytes), Vec::new());
        for &(name, length) in self.files.values() {
            if excess_bytes == 0 {
                break;
            }
            if length > 0 && !self.holds.contains(name.object) {
                oldest.push(name);
                excess_bytes = excess_bytes.saturating_sub(length);
            }
        }
        oldest.into_iter().for_each(|name| self.evict_file(name));
    }

    /// Evicts a file that is neither evicted nor kept. An incomplete file is no copy, so it is discarded immediately.
    pub(super) fn evict_file(&mut self, name: Name) {
        match self.is_complete(name) {
            true => self.holds.evict(name.object),
            false => _ = self.discard(name),
        }
    }

    /// Keeps the copy of the commit whose hash is `tag`. Returns whether the cache has such a copy.
    pub(super) fn keep(&mut self, object: ObjectId, tag: u64, suspicion: Suspicion) -> bool {
        let is_copy = |name: Name| if name.is_final { name.tag == tag } else { self.is_complete(name) };
        let has_copy = self.files.get(&object).is_some_and(|(name, _)| is_copy(*name));
        has_copy && self.holds.keep(object, suspicion)
    }

    /// Whether the file and its tail together have the whole object.
    fn is_complete(&self, name: Name) -> bool {
        self.tails.get(&name).is_none_or(|tail| tail.is_complete)
    }

    /// Whether the object of an entry is referenced, or can still be committed.
    pub(super) fn is_needed(&self, image: &Image, name: Name) -> bool {
        let Some(tail) = self.tails.get(&name) else { return Name::of(image, name.object) == Some(name) };
        match image.object(name.object) {
            // A merge may leave a few ranges of an upload, for which it is not worth writing.
            Some(state @ ObjectState::Committed { .. }) => tail.held_until.is_none() || !state.is_sparse(),
            _ => crate::spool::may_be_committed(image, name.object),
        }
    }

    pub(super) fn tail_bytes(&self, counts: impl Fn(&Tail) -> bool) -> u64 {
        self.tails.values().filter(|tail| counts(tail)).map(Tail::bytes).sum()
    }

    /// The bytes that wait for the drive.
    pub(super) fn queued_bytes(&self) -> u64 {
        self.tail_bytes(|tail| tail.held_until.is_none())
    }

    /// Assigns the next write of a file to the caller, who must report it as [written](Self::written) or discard the file. Uploads come
    /// first, because a merge can wait for the drive.
    pub(super) fn begin_write(&mut self) -> Option<(Name, Range<u64>, Vec<Bytes>)> {
        let ready = self.tails.iter_mut().filter_map(|(name, tail)| Some((*name, tail.next_write()?, tail)));
        let (name, range, tail) = ready.min_by_key(|(.., tail)| tail.is_merge)?;
        tail.is_busy = true;
        Some((name, range.clone(), tail.slices(&range)))
    }

    /// Assigns the renames of the complete files of committed objects to the caller. Each pair has the temporary and the final name.
    pub(super) fn begin_renames(&mut self, image: &Image) -> Vec<(Name, Name)> {
        let written =
            self.tails.iter_mut().filter(|(_, tail)| tail.is_complete && tail.bytes() == 0 && !tail.is_busy);
        let begin = |(name, tail): (&Name, &mut Tail)| {
            let committed = Name::of(image, name.object)?;
            tail.is_busy = true;
            Some((*name, committed))
        };
        written.filter_map(begin).collect()
    }

    pub(super) fn written(&mut self, name: Name, range: &Range<u64>) {
        let Some(tail) = self.tails.get_mut(&name) else {
            // The write may have created the file after its deletion.
            self.garbage.insert(name);
            return;
        };
        (tail.span.start, tail.is_busy) = (range.end, false);
        while tail.parts.pop_front_if(|(position, part)| *position + part.len() as u64 <= range.end).is_some()
        {
        }
        self.files.insert(name.object, (name, range.end));
        self.file_bytes += range.end - range.start;
    }
}
