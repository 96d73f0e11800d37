use std::collections::VecDeque;

use bytes::Bytes;
use tokio::sync::watch;

use super::Progress;
use super::copy_table::LogEntry;
use super::entry::Frame;
use crate::{Completeness, Lsn, SealedTail};

/// This mirror's copy of a segment: consecutive frames.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) owner: u32,
    frames: VecDeque<StoredFrame>,
    /// The number of the frame that comes next.
    pub(crate) next: u64,
    /// The checksum of the last frame's header.
    pub(crate) checksum: u32,
    /// Whether the copy accepts frames.
    pub(crate) open: bool,
    pub(crate) seal: Option<Seal>,
    /// Why the copy cannot be used, if it is damaged.
    pub(crate) damage: Option<String>,
    /// A frame could not be read back from the store's log, so the copy's frames are not rewritten.
    pub(crate) unreadable: bool,
    completeness: Completeness,
    commit: u64,
    whole_end: u64,
    trimmed: u64,
    /// Size of the stored frames, and of those that were trimmed.
    kept_bytes: u64,
    released_bytes: u64,
    pub(crate) progress: watch::Sender<Progress>,
}

/// The epoch of a seal, and its place in the store's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seal {
    pub(crate) epoch: u64,
    pub(crate) place: Lsn,
}

/// The description of a frame whose bytes are in the store's log.
#[derive(Clone, Debug)]
pub(crate) struct StoredFrame {
    sequence: u64,
    /// Its place in the store's log.
    pub(crate) place: Lsn,
    touched_end: u64,
    has_records: bool,
    pub(crate) length: usize,
    /// The checksum of its header, which covers the segment, the owner and the checksum of the body.
    checksum: u32,
    /// The bytes, if an earlier process wrote `place`. The log can read back only the records of this process.
    pub(crate) recovered: Option<Bytes>,
}

impl StoredFrame {
    /// Whether `frame` is the frame that was stored.
    pub(crate) fn is(&self, frame: &Frame) -> bool {
        (frame.header.sequence, frame.checksum, frame.bytes.len())
            == (self.sequence, self.checksum, self.length)
    }
}

impl Copy {
    /// An empty copy. It is `open` if this process receives the segment from its first frame on.
    pub(crate) fn new(owner: u32, open: bool) -> Self {
        Self {
            owner,
            frames: VecDeque::new(),
            next: 0,
            checksum: 0,
            open,
            seal: None,
            damage: None,
            unreadable: false,
            completeness: if open { Completeness::Certain } else { Completeness::Recovered },
            commit: 0,
            whole_end: 0,
            trimmed: 0,
            kept_bytes: 0,
            released_bytes: 0,
            progress: watch::Sender::new(Progress::default()),
        }
    }

    /// Size of the stored frames.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// Size of all frames that were received.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.kept_bytes + self.released_bytes
    }

    /// Grants the owner a window of this size, beyond the frames that were trimmed.
    pub(crate) fn grant(&self, window_bytes: u64) {
        let granted_bytes = self.released_bytes + window_bytes;
        self.progress.send_if_modified(|progress| {
            let more = granted_bytes > progress.granted_bytes;
            progress.granted_bytes = progress.granted_bytes.max(granted_bytes);
            more
        });
    }

    /// Adds the next frame, which lies at `place` in the store's log. For `recovered` see [`StoredFrame`].
    pub(crate) fn push(&mut self, frame: &Frame, place: Lsn, recovered: Option<Bytes>) {
        let Frame { bytes, header, checksum, whole_end } = frame;
        debug_assert!(self.frames.is_empty() || header.sequence == self.next, "a copy has no gaps");
        self.next = header.sequence + 1;
        self.checksum = *checksum;
        self.commit = self.commit.max(header.commit_lsn);
        self.whole_end = *whole_end;
        self.trimmed = self.trimmed.max(header.trim_lsn);
        self.kept_bytes += bytes.len() as u64;
        let (sequence, touched_end) = (header.sequence, header.touched_end());
        let (length, checksum) = (bytes.len(), *checksum);
        let has_records = header.fragments > 0;
        self.frames.push_back(StoredFrame {
            sequence,
            place,
            touched_end,
            has_records,
            length,
            checksum,
            recovered,
        });
    }

    /// Removes frames that their owner has trimmed, and gives their places. The last frame stays, so that a restarted mirror still knows
    /// the segment.
    pub(crate) fn trim(&mut self) -> Vec<Lsn> {
        let mut places = Vec::new();
        while self.frames.len() > 1 && self.frames[0].touched_end <= self.trimmed {
            let stored = self.frames.pop_front().expect("there is more than one");
            self.kept_bytes -= stored.length as u64;
            self.released_bytes += stored.length as u64;
            places.push(stored.place);
        }
        places
    }

    /// Removes all frames, and returns their places.
    pub(crate) fn discard(&mut self) -> Vec<Lsn> {
        self.released_bytes += std::mem::take(&mut self.kept_bytes);
        self.frames.drain(..).map(|stored| stored.place).collect()
    }

    /// The places of all entries in the store's log that the copy needs.
    pub(crate) fn places(&self) -> impl Iterator<Item = Lsn> {
        self.frames.iter().map(|stored| stored.place).chain(self.seal.map(|seal| seal.place))
    }

    /// The numbers and places of the stored frames.
    pub(crate) fn frame_places(&self) -> impl Iterator<Item = (u64, Lsn)> {
        self.frames.iter().map(|stored| (stored.sequence, stored.place))
    }

    /// Whether a stored frame before the one with this number has records.
    pub(crate) fn has_records_before(&self, sequence: u64) -> bool {
        self.frames.iter().take_while(|stored| stored.sequence < sequence).any(|stored| stored.has_records)
    }

    /// A stored frame by its number.
    pub(crate) fn frame(&self, sequence: u64) -> Option<&StoredFrame> {
        self.frames.get(self.index(sequence)?)
    }

    fn index(&self, sequence: u64) -> Option<usize> {
        usize::try_from(sequence.checked_sub(self.frames.front()?.sequence)?).ok()
    }

    /// Changes an entry's place. False if the entry is no longer needed.
    pub(crate) fn relocate(&mut self, what: LogEntry, to: Lsn) -> bool {
        match what {
            LogEntry::Seal(_) => self.seal.as_mut().map(|seal| seal.place = to).is_some(),
            LogEntry::Frame(_, sequence) => {
                let Some(index) = self.index(sequence) else { return false };
                let Some(stored) = self.frames.get_mut(index) else { return false };
                (stored.place, stored.recovered) = (to, None);
                true
            }
        }
    }

    /// The answer to a seal.
    pub(crate) fn tail(&self) -> SealedTail {
        SealedTail { end: Lsn(self.whole_end), commit: Lsn(self.commit), completeness: self.completeness }
    }

    /// Stored frames from index `from` on, until they exceed `max_bytes`. At least one, if there is any.
    pub(crate) fn frames(&self, from: usize, max_bytes: usize) -> Vec<StoredFrame> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        for stored in self.frames.iter().skip(from) {
            bytes += stored.length;
            if bytes > max_bytes && !frames.is_empty() {
                break;
            }
            frames.push(stored.clone());
        }
        frames
    }
}

/// The frames of a segment in the recovered log of a mirror, in any order. Some may be there twice.
#[derive(Debug, Default)]
pub(crate) struct RecoveredFrames {
    frames: std::collections::BTreeMap<u64, (Lsn, Frame)>,
    pub(crate) seal: Option<(u32, Seal)>,
}

impl RecoveredFrames {
    pub(crate) fn frame(&mut self, place: Lsn, frame: Frame) {
        self.frames.insert(frame.header.sequence, (place, frame));
    }

    /// The copy: all frames after the last gap.
    ///
    /// The store's log is trimmed only of entries that no copy needs. So missing frames were trimmed by their owner, or the whole segment
    /// was released, unless a part of the log is `lost`.
    pub(crate) fn copy(self, lost: bool) -> Copy {
        let owner = self.frames.values().next().map(|(_, frame)| frame.header.identity.owner);
        let owner = owner.or(self.seal.map(|(owner, _)| owner)).unwrap_or_default();
        let mut copy = Copy::new(owner, false);
        copy.seal = self.seal.map(|(_, seal)| seal);
        let last = self.frames.keys().next_back().copied();
        let mut first = last.unwrap_or_default();
        while first > 0 && self.frames.contains_key(&(first - 1)) {
            first -= 1;
        }
        let trimmed = self.frames.values().map(|(_, frame)| frame.header.trim_lsn).max().unwrap_or(0);
        if let Some((_, frame)) = self.frames.get(&first)
            && lost
            && first > 0
            && frame.header.end_before() > trimmed
        {
            copy.damage = Some(format!("frame {} and all earlier frames are missing", first - 1));
        }
        for (place, frame) in self.frames.range(first..).map(|(_, found)| found) {
            if frame.header.sequence > first && frame.header.previous_checksum != copy.checksum {
                let reason = format!("frame {} does not follow the previous frame", frame.header.sequence);
                copy.damage = Some(reason);
            }
            copy.push(frame, *place, Some(frame.bytes.clone()));
        }
        copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(frames: &[Frame]) -> RecoveredFrames {
        let mut found = RecoveredFrames::default();
        frames.iter().zip(0..).for_each(|(frame, place)| found.frame(Lsn(place), frame.clone()));
        found
    }

    #[test]
    fn missing_frames_are_damage_only_if_a_part_of_the_log_is_lost() {
        let fourth = Frame::empty(3, 5, 3, 0);
        let frames = [fourth.clone(), Frame::empty(3, 5, 4, fourth.checksum)];
        assert_eq!(found(&frames).copy(false).damage, None, "the log was trimmed");
        let damage = found(&frames).copy(true).damage;
        assert_eq!(damage.as_deref(), Some("frame 2 and all earlier frames are missing"));
    }

    #[test]
    fn a_frame_that_does_not_follow_the_one_before_is_damage() {
        let frames = [Frame::empty(3, 5, 0, 0), Frame::empty(3, 5, 1, 7)];
        let damage = found(&frames).copy(false).damage;
        assert_eq!(damage.as_deref(), Some("frame 1 does not follow the previous frame"));
    }
}
