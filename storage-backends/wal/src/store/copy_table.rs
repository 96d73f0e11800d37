use std::collections::BTreeMap;
use std::ops::Range;

use tokio::sync::watch;

use super::copy::{Copy, RecoveredFrames, Seal, StoredFrame};
use super::entry::{Entry, Frame};
use super::{MirrorError, MirrorStoreConfig, Progress};
use crate::{CopyOf, Lsn, Recovered, SalvagedCopy};

/// The epoch and the owner of the seal that marks a copy as discarded. A release that takes it for an ordinary seal also rejects every
/// recovery from the copy, and fences no real owner.
const DISCARDED_EPOCH: u64 = u64::MAX;
const NO_OWNER: u32 = u32::MAX;

/// All copies of a mirror, and the entries of its log that they need. Pure: the log is passed to its methods.
#[derive(Debug)]
pub(crate) struct CopyTable {
    config: MirrorStoreConfig,
    copies: BTreeMap<u64, Copy>,
    /// The entries of the log that are needed, by place.
    needed: BTreeMap<Lsn, LogEntry>,
    /// The newest epoch that has fenced each owner.
    fenced: BTreeMap<u32, u64>,
}

/// An entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogEntry {
    /// A frame: segment and number.
    Frame(u64, u64),
    /// The seal of a segment.
    Seal(u64),
}

impl CopyTable {
    /// Restores the copies from the recovered log. They take no more frames, as their owners have rolled to other segments.
    pub(crate) fn recover(config: MirrorStoreConfig, recovered: Recovered) -> Result<Self, String> {
        let lost = recovered.incomplete;
        let (copies, needed, fenced) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut table = Self { config, copies, needed, fenced };
        let mut found = BTreeMap::<u64, RecoveredFrames>::new();
        for (place, record) in recovered.segments.into_iter().flat_map(|segment| segment.records) {
            match Entry::read(place, record)? {
                Entry::Frame { segment, frame } => found.entry(segment).or_default().frame(place, frame),
                Entry::Seal { segment, owner, epoch } => {
                    let known = &mut found.entry(segment).or_default().seal;
                    if known.is_none_or(|(_, seal)| seal.epoch <= epoch) {
                        *known = Some((owner, Seal { epoch, place }));
                    }
                    table.fence(owner, epoch);
                }
            }
        }
        for (segment, found) in found {
            let mut copy = found.copy(lost);
            copy.trim();
            if copy.seal.is_some_and(|seal| seal.epoch == DISCARDED_EPOCH) {
                let damage = "a frame could not be read from the mirror log".to_owned();
                (copy.damage, copy.unreadable, copy.owner) = (Some(damage), true, NO_OWNER);
                copy.discard();
            }
            if let Some(damage) = &copy.damage {
                log_damage(segment, damage);
            }
            table.copies.insert(segment, copy);
        }
        table.index();
        Ok(table)
    }

    /// What a table that was just [recovered](Self::recover) provides to a takeover, unless the copy is damaged.
    pub(crate) fn recovered_copy(&self, of: CopyOf) -> Option<SalvagedCopy> {
        let empty = Copy::new(of.owner, false);
        let copy = self.copies.get(&of.segment).unwrap_or(&empty);
        let frames = copy.frames(0, usize::MAX).into_iter().map(|stored| stored.recovered);
        let frames = frames.collect::<Option<_>>()?;
        copy.damage.is_none().then(|| SalvagedCopy { tail: copy.tail(), frames, records: None })
    }

    /// Rebuilds the index of needed entries.
    fn index(&mut self) {
        self.needed.clear();
        for (&segment, copy) in &self.copies {
            if let Some(seal) = copy.seal {
                self.needed.insert(seal.place, LogEntry::Seal(segment));
            }
            for (sequence, place) in copy.frame_places() {
                self.needed.insert(place, LogEntry::Frame(segment, sequence));
            }
        }
    }

    fn fence(&mut self, owner: u32, epoch: u64) {
        let known = self.fenced.entry(owner).or_default();
        *known = epoch.max(*known);
    }

    /// Opens a copy for an owner that begins a segment. The owner's older copies take no more frames.
    pub(crate) fn begin(&mut self, owner: u32, segment: u64) -> Result<(), MirrorError> {
        if let Some(&epoch) = self.fenced.get(&owner).filter(|epoch| **epoch > segment) {
            return Err(MirrorError::Sealed { segment, epoch });
        }
        if self.copies.contains_key(&segment) {
            return Err(MirrorError::NotOpen { segment });
        }
        for copy in self.copies.range_mut(..segment).map(|(_, copy)| copy) {
            copy.open &= copy.owner != owner;
        }
        let (window, limit) = (self.config.window_bytes(), self.config.grantable_bytes());
        let taken = self.granted_bytes();
        if taken + window > limit {
            return Err(MirrorError::NoRoom { segment, owner, taken, limit });
        }
        let copy = Copy::new(owner, true);
        copy.grant(window);
        self.copies.insert(segment, copy);
        Ok(())
    }

    /// Size of all copies, with the windows that are granted.
    fn granted_bytes(&self) -> u64 {
        let window = self.config.window_bytes();
        let of = |copy: &Copy| copy.kept_bytes().max(if copy.open { window } else { 0 });
        self.copies.values().map(of).sum()
    }

    /// Adds a frame whose checksums are valid. `append` writes it to the log. The first matching row rejects the frame:
    ///
    /// | Condition | Error |
    /// |---|---|
    /// | A takeover has sealed the copy. | [`MirrorError::Sealed`] |
    /// | The copy is unknown, closed or damaged. | [`MirrorError::NotOpen`] or [`MirrorError::Abstains`] |
    /// | The frame does not have the next number. | [`MirrorError::NotNext`] |
    /// | The frame belongs to another log, or does not follow the last frame. | [`MirrorError::Damaged`] |
    /// | The frame exceeds the granted window. | [`MirrorError::NoRoom`] |
    pub(crate) fn accept(
        &mut self,
        segment: u64,
        frame: &Frame,
        append: impl FnOnce(Entry, &Copy) -> Result<Lsn, MirrorError>,
    ) -> Result<(), MirrorError> {
        let limit = self.config.window_bytes();
        let Some(copy) = self.copies.get_mut(&segment) else { return Err(MirrorError::NotOpen { segment }) };
        if let Some(Seal { epoch, .. }) = copy.seal.filter(|seal| seal.epoch != DISCARDED_EPOCH) {
            return Err(MirrorError::Sealed { segment, epoch });
        }
        if !copy.open {
            return Err(self.damage(segment).unwrap_or(MirrorError::NotOpen { segment }));
        }
        let header = &frame.header;
        if header.sequence != copy.next {
            let (expected, found) = (copy.next, header.sequence);
            return Err(MirrorError::NotNext { segment, expected, found });
        }
        let damaged = |reason: &str| Err(MirrorError::Damaged { segment, reason: reason.to_owned() });
        if (header.segment, header.epoch) != (segment, segment) || header.identity.owner != copy.owner {
            return damaged("the frame belongs to another segment or owner");
        }
        if header.sequence > 0 && header.previous_checksum != copy.checksum {
            return damaged("the frame does not follow the previous frame");
        }
        let granted = copy.progress.borrow().granted_bytes;
        let taken = copy.received_bytes() + frame.bytes.len() as u64;
        if taken > granted {
            return Err(MirrorError::NoRoom { segment, owner: copy.owner, taken, limit: granted });
        }
        debug_assert!(copy.seal.is_none() && copy.damage.is_none(), "a sealed or damaged copy is never open");
        let place = append(Entry::Frame { segment, frame: frame.clone() }, copy)?;
        copy.push(frame, place, None);
        self.needed.insert(place, LogEntry::Frame(segment, header.sequence));
        for place in copy.trim() {
            self.needed.remove(&place);
        }
        copy.grant(limit);
        Ok(())
    }

    /// Seals a copy for an epoch. `append` writes the seal to the log. Gives its place there. Once the seal is durable, so are all frames
    /// before it.
    pub(crate) fn seal(
        &mut self,
        owner: u32,
        segment: u64,
        epoch: u64,
        append: impl FnOnce(Entry) -> Result<Lsn, MirrorError>,
    ) -> Result<Lsn, MirrorError> {
        let copy = self.copies.entry(segment).or_insert_with(|| Copy::new(owner, false));
        if let Some(discarded) = copy.seal.filter(|seal| seal.epoch == DISCARDED_EPOCH) {
            self.fence(owner, epoch);
            return Ok(discarded.place);
        }
        if let Some(Seal { epoch: promised, .. }) = copy.seal.filter(|seal| seal.epoch > epoch) {
            return Err(MirrorError::OldEpoch { segment, promised, asked: epoch });
        }
        copy.open = false;
        // A recovery that waits for other copies repeats its request.
        if let Some(seal) = copy.seal.filter(|seal| seal.epoch == epoch) {
            return Ok(seal.place);
        }
        let place = append(Entry::Seal { segment, owner, epoch })?;
        if let Some(old) = copy.seal.replace(Seal { epoch, place }) {
            debug_assert!(old.epoch < epoch, "only a later epoch replaces a seal");
            self.needed.remove(&old.place);
        }
        self.needed.insert(place, LogEntry::Seal(segment));
        self.fence(owner, epoch);
        Ok(place)
    }

    /// A sealed copy, unless it is damaged.
    pub(crate) fn sealed(&self, segment: u64) -> Result<&Copy, MirrorError> {
        if let Some(damage) = self.damage(segment) {
            return Err(damage);
        }
        match self.copies.get(&segment) {
            Some(copy) if copy.seal.is_some() => {
                debug_assert!(!copy.open, "the end of a sealed copy never changes");
                Ok(copy)
            }
            _ => Err(MirrorError::NotSealed { segment }),
        }
    }

    /// The error for a copy that is damaged.
    pub(crate) fn damage(&self, segment: u64) -> Option<MirrorError> {
        let reason = self.copies.get(&segment)?.damage.clone()?;
        Some(MirrorError::Abstains { segment, reason })
    }

    /// Marks the copy with the frame at `place` as damaged, because the frame cannot be read back. Does nothing if the frame was rewritten,
    /// trimmed or released meanwhile: its file may then have been reused.
    ///
    /// The copy's entries stay needed until the mark that `append` writes is durable. If the log were trimmed beyond the damage
    /// without that mark, a restarted mirror would take the remaining frames for a complete copy.
    pub(crate) fn mark_unreadable(
        &mut self,
        place: Lsn,
        cause: &str,
        append: impl FnOnce(u64, Entry) -> Result<Lsn, MirrorError>,
    ) {
        let Some(&LogEntry::Frame(segment, sequence)) = self.needed.get(&place) else { return };
        let copy = self.copies.get_mut(&segment).expect("what is needed belongs to a copy");
        if copy.unreadable {
            return;
        }
        let damage = format!(
            "frame {sequence} cannot be read from the mirror log ({cause}); check the disk of wal.dir"
        );
        log_damage(segment, &damage);
        (copy.damage, copy.unreadable, copy.open) = (Some(damage), true, false);
        // Closing the channel ends the connection, so that even an idle owner rolls to a new segment.
        copy.progress = watch::Sender::new(Progress::default());
        // The owner of a sealed copy is dead, so this copy may be the last one, and the disk may return it after a restart.
        if copy.seal.is_some() {
            return;
        }
        // If the log rejects the mark, the frames stay until the segment is released.
        if let Ok(place) = append(segment, Entry::Seal { segment, owner: NO_OWNER, epoch: DISCARDED_EPOCH }) {
            (copy.owner, copy.seal) = (NO_OWNER, Some(Seal { epoch: DISCARDED_EPOCH, place }));
            self.needed.insert(place, LogEntry::Seal(segment));
        }
    }

    /// Frees the frames of an unreadable copy, whose mark is now durable.
    pub(crate) fn discard(&mut self, segment: u64) {
        for place in self.copies.get_mut(&segment).map(Copy::discard).unwrap_or_default() {
            self.needed.remove(&place);
        }
    }

    /// Takes no more frames of a segment.
    pub(crate) fn close(&mut self, segment: u64) {
        if let Some(copy) = self.copies.get_mut(&segment) {
            copy.open = false;
        }
    }

    /// Removes copies that are not needed any more.
    pub(crate) fn retain(&mut self, mut needed: impl FnMut(u64) -> bool) {
        let gone: Vec<u64> = self.copies.keys().copied().filter(|segment| !needed(*segment)).collect();
        for segment in gone {
            let copy = self.copies.remove(&segment).expect("just listed");
            copy.places().for_each(|place| _ = self.needed.remove(&place));
        }
    }

    /// The first position in the log that is still needed.
    pub(crate) fn trim_point(&self) -> Option<Lsn> {
        self.needed.keys().next().copied()
    }

    /// The oldest needed frames below `end`, until they reach `max_bytes`. They end before the first frame of an unreadable copy, because
    /// rewriting later entries would free no space.
    pub(crate) fn oldest_frames(&self, end: Lsn, max_bytes: u64) -> Vec<StoredFrame> {
        let (mut frames, mut bytes) = (Vec::new(), 0);
        for (_, &what) in self.needed.range(..end) {
            let LogEntry::Frame(segment, sequence) = what else { continue };
            let copy = self.copies.get(&segment).expect("what is needed belongs to a copy");
            if copy.unreadable || bytes >= max_bytes {
                break;
            }
            let stored = copy.frame(sequence).expect("a frame that is needed");
            bytes += stored.length as u64;
            frames.push(stored.clone());
        }
        frames
    }

    /// The first needed entry in a range of places. A frame is taken out of `loaded`, and the result is `None` if it is not there.
    pub(crate) fn needed(
        &self,
        places: Range<Lsn>,
        loaded: &mut BTreeMap<Lsn, Frame>,
    ) -> Option<(Lsn, Entry)> {
        let (&place, &what) = self.needed.range(places).next()?;
        let (LogEntry::Frame(segment, _) | LogEntry::Seal(segment)) = what;
        let copy = self.copies.get(&segment).expect("what is needed belongs to a copy");
        let entry = match what {
            LogEntry::Seal(_) => {
                let seal = copy.seal.expect("a seal that is needed");
                Entry::Seal { segment, owner: copy.owner, epoch: seal.epoch }
            }
            LogEntry::Frame(..) => Entry::Frame { segment, frame: loaded.remove(&place)? },
        };
        Some((place, entry))
    }

    /// Notes that the entry at `from` is now durable at `to` too.
    pub(crate) fn moved(&mut self, from: Lsn, to: Lsn) {
        let Some(what) = self.needed.remove(&from) else { return };
        let (LogEntry::Frame(segment, _) | LogEntry::Seal(segment)) = what;
        let Some(copy) = self.copies.get_mut(&segment) else { return };
        if copy.relocate(what, to) {
            self.needed.insert(to, what);
        }
    }

    /// The segment of each copy, and the number of its next frame.
    pub(crate) fn ends(&self) -> Vec<(u64, u64)> {
        self.copies.iter().map(|(segment, copy)| (*segment, copy.next)).collect()
    }

    /// Number of copies.
    pub(crate) fn copies(&self) -> usize {
        self.copies.len()
    }

    pub(crate) fn copy(&self, segment: u64) -> Option<&Copy> {
        self.copies.get(&segment)
    }
}

fn log_damage(segment: u64, damage: &str) {
    tracing::error!(
        segment,
        damage,
        "a mirrored WAL segment is damaged; this copy will not be used for recovery"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RecoveredSegment, Verdict};

    /// The mirror's log is trimmed up to the first entry that is still needed, of whatever segment.
    #[test]
    fn a_part_of_a_released_copy_in_the_log_is_not_taken_for_damage() {
        let new = || CopyTable::recover(MirrorStoreConfig::default(), Recovered::default());
        let mut table = new().expect("an empty log");
        let mut log = Vec::new();
        let first = Frame::empty(2, 10, 0, 0);
        let second = Frame::empty(2, 10, 1, first.checksum);
        table.begin(2, 10).expect("begun");
        table.begin(3, 11).expect("begun");
        for (segment, frame) in [(10, first), (11, Frame::empty(3, 11, 0, 0)), (10, second)] {
            let append = |entry: Entry, _: &Copy| {
                let place = Lsn(log.len() as u64);
                log.push((place, entry.record()));
                Ok(place)
            };
            table.accept(segment, &frame, append).expect("it comes next");
        }
        table.retain(|segment| segment != 10);
        let trimmed = table.trim_point().expect("segment 11 is needed");
        let records = log.split_off(usize::try_from(trimmed.0).expect("small"));
        assert_eq!(records.len(), 2);

        let run = RecoveredSegment { id: 1, records, end: Lsn(3), verdict: Verdict::Clean };
        let recovered = Recovered { segments: vec![run], incomplete: false };
        let mut table = CopyTable::recover(MirrorStoreConfig::default(), recovered).expect("readable");
        for (owner, segment) in [(2, 10), (3, 11)] {
            table.seal(owner, segment, 20, |_| Ok(Lsn(3))).expect("sealed");
            table.sealed(segment).expect("it is not damaged");
        }
    }

    #[test]
    fn a_repeated_seal_request_is_not_logged_again() {
        let found = Recovered::default();
        let mut table = CopyTable::recover(MirrorStoreConfig::default(), found).expect("nothing is damaged");
        let mut logged = 0;
        let mut seal = |epoch| {
            table.seal(2, 10, epoch, |_| {
                logged += 1;
                Ok(Lsn(logged))
            })
        };
        // Repeat, like a recovery that waits for another copy.
        for _ in 0..3 {
            assert_eq!(seal(20).expect("promised"), Lsn(1), "its promise is durable once that place is");
        }
        assert_eq!(seal(21).expect("promised"), Lsn(2), "a newer recovery has a promise of its own");
        assert!(matches!(seal(20), Err(MirrorError::OldEpoch { promised: 21, asked: 20, .. })));
        assert_eq!(logged, 2);
    }
}
