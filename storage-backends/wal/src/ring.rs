//! The log's files, which are reused in turn.
//!
//! ```text
//!   reserved (*.zeroing) ──zeroed, renamed──> free ──> current ──full──> live ──trimmed, and that is durable──> free
//! ```
//!
//! The oldest file is reused first, and only after a durable frame records its trim. Recovery can therefore
//! determine whether each old file is needed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aquifer_disk::{BLOCK, BlockFile, Disk, DiskError, Urgency};

use crate::frame::MAX_FRAME;
use crate::{OpenError, WalConfig};

/// Size of a new log's first file. It is small, as the start waits until it is zeroed.
const FIRST_FILE: u64 = 8 << 20;
/// Size of one write of zeros.
pub(crate) const ZERO_CHUNK: usize = aquifer_disk::PIECE_BYTES;
/// Number of concurrent writes of zeros.
const ZERO_DEPTH: usize = 2;
/// Space that is kept free for frames without records, which announce a trim and so free space.
pub(crate) const RESERVE: u64 = 16 * BLOCK as u64;

/// A file of the ring.
#[derive(Clone, Debug)]
pub(crate) struct RingFile {
    pub(crate) name: String,
    pub(crate) file: Arc<dyn BlockFile>,
}

impl RingFile {
    /// The length in whole blocks. Only a truncated file has a rest.
    pub(crate) fn length(&self) -> u64 {
        self.file.length() / BLOCK as u64 * BLOCK as u64
    }

    pub(crate) fn number_and_length(&self) -> (u64, u64) {
        let digits = self.name.trim_matches(|it: char| !it.is_ascii_digit());
        (digits.parse().expect("the name has a number"), self.length())
    }
}

/// A full file, or one of an earlier segment.
#[derive(Debug)]
pub(crate) struct LiveFile {
    pub(crate) file: RingFile,
    /// The LSN after the last record that has bytes in it.
    pub(crate) end: u64,
}

/// The files of a running log.
#[derive(Debug)]
pub(crate) struct Ring {
    current: RingFile,
    position: u64,
    live: VecDeque<LiveFile>,
    free: VecDeque<RingFile>,
    /// Bytes of the files that are still being zeroed.
    zeroing_bytes: u64,
    capacity_bytes: u64,
    file_bytes: u64,
    /// The names of the free files that this process has zeroed and not used yet.
    unused: BTreeSet<String>,
    /// The names of the files in use that a [scrub](crate::scrub) will replace.
    condemned: BTreeSet<String>,
    /// The condemned files that are no longer needed, oldest first. They count as being zeroed.
    retired: Vec<RingFile>,
}

/// The position of a frame.
#[derive(Debug)]
pub(crate) struct FramePosition {
    pub(crate) file: Arc<dyn BlockFile>,
    pub(crate) position: u64,
}

impl Ring {
    /// The files of a log that begins to write. `zeroing_bytes` are still being zeroed.
    pub(crate) fn new(files: Files, zeroing_bytes: u64, config: &WalConfig) -> Self {
        let Files { live, mut free, .. } = files;
        let current = free.pop_front().expect("opening leaves a free file");
        Self {
            current,
            position: 0,
            live: live.into(),
            free,
            zeroing_bytes,
            capacity_bytes: config.capacity_bytes,
            file_bytes: config.ring_file_bytes(),
            unused: BTreeSet::new(),
            condemned: BTreeSet::new(),
            retired: Vec::new(),
        }
    }

    /// The size of the largest frame that fits now. `None` until a file is free.
    ///
    /// `end` is the LSN after the last record with bytes in the current file.
    pub(crate) fn largest_frame(&mut self, end: u64) -> Option<usize> {
        if self.position == self.current.length() && !self.next_file(end) {
            return None;
        }
        let left = usize::try_from(self.current.length() - self.position).unwrap_or(MAX_FRAME);
        Some(left.min(MAX_FRAME))
    }

    /// Continues at the beginning of a file. False if none is free. For `end` see [`largest_frame`](Self::largest_frame).
    pub(crate) fn begin_file(&mut self, end: u64) -> bool {
        self.position == 0 || self.next_file(end)
    }

    fn next_file(&mut self, end: u64) -> bool {
        let Some(next) = self.free.pop_front() else { return false };
        debug_assert!(
            self.live.iter().all(|live| live.file.name != next.name),
            "a live file is never reused"
        );
        debug_assert!(!self.condemned.contains(&next.name), "a condemned file is never reused");
        self.unused.remove(&next.name);
        let file = std::mem::replace(&mut self.current, next);
        self.live.push_back(LiveFile { file, end });
        self.position = 0;
        true
    }

    /// Reserves the position of a frame, which must not exceed [`largest_frame`](Self::largest_frame).
    pub(crate) fn place(&mut self, length: usize) -> FramePosition {
        debug_assert!(
            length.is_multiple_of(BLOCK),
            "frames share no block, so a torn write damages one frame"
        );
        let place = FramePosition { file: self.current.file.clone(), position: self.position };
        self.position += length as u64;
        assert!(self.position <= self.current.length(), "a frame lies within its file");
        place
    }

    /// Adds a file that was zeroed.
    pub(crate) fn zeroed(&mut self, file: RingFile) {
        self.zeroing_bytes -= file.length();
        self.unused.insert(file.name.clone());
        self.free.push_back(file);
    }

    /// The size of an extra file beyond the capacity, for a segment that has no file to begin with. Otherwise the log could be stuck, as
    /// nothing can be trimmed before the segment begins. `None` while files are being zeroed, or at twice the capacity.
    pub(crate) fn extra(&self) -> Option<u64> {
        let waits = self.free.is_empty() && self.zeroing_bytes == 0 && self.total() < 2 * self.capacity_bytes;
        waits.then(|| FIRST_FILE.min(self.file_bytes))
    }

    /// Counts a file that will be added.
    pub(crate) fn expect(&mut self, bytes: u64) {
        self.zeroing_bytes += bytes;
    }

    /// Notes that full files are not needed for records at or beyond `end`.
    pub(crate) fn forget(&mut self, end: u64) {
        self.live.iter_mut().for_each(|live| live.end = live.end.min(end));
    }

    /// The trim that frees the oldest full file, and the size of that file.
    pub(crate) fn oldest_file(&self) -> Option<(u64, u64)> {
        self.live.front().map(|live| (live.end, live.file.length()))
    }

    /// Whether this trim frees a file.
    pub(crate) fn frees(&self, trimmed: u64) -> bool {
        self.live.front().is_some_and(|live| live.end <= trimmed)
    }

    /// Frees the files below `trimmed`, once a durable frame says so. Gives surplus files, which are to be removed.
    pub(crate) fn release(&mut self, trimmed: u64) -> Vec<RingFile> {
        let mut surplus = Vec::new();
        while self.frees(trimmed) {
            let live = self.live.pop_front().expect("frees() saw it");
            if self.condemned.remove(&live.file.name) {
                self.retire(live.file);
            } else if self.total() + live.file.length() > self.capacity_bytes && self.free.len() > 1 {
                surplus.push(live.file);
            } else {
                self.free.push_back(live.file);
            }
        }
        surplus
    }

    /// Excludes all files that have been written from reuse.
    pub(crate) fn condemn(&mut self) {
        let in_use = self.live.iter().map(|live| &live.file).chain([&self.current]);
        self.condemned.extend(in_use.map(|file| file.name.clone()));
        for file in std::mem::take(&mut self.free) {
            if self.unused.contains(&file.name) {
                self.free.push_back(file);
            } else {
                self.retire(file);
            }
        }
    }

    fn retire(&mut self, file: RingFile) {
        self.zeroing_bytes += file.length();
        self.retired.push(file);
    }

    /// Takes the condemned files that are no longer needed. Each must be replaced by one of its size.
    pub(crate) fn take_retired(&mut self) -> Vec<RingFile> {
        std::mem::take(&mut self.retired)
    }

    /// Whether the file that is being written is condemned, and has frames.
    pub(crate) fn writes_condemned(&self) -> bool {
        self.position > 0 && self.condemned.contains(&self.current.name)
    }

    /// Whether any condemned file has not been taken yet.
    pub(crate) fn has_condemned(&self) -> bool {
        !self.condemned.is_empty() || !self.retired.is_empty()
    }

    /// The file that is being written.
    pub(crate) fn current(&self) -> &RingFile {
        &self.current
    }

    /// Whether no frame has been placed in the current file.
    pub(crate) fn is_at_file_start(&self) -> bool {
        self.position == 0
    }

    /// Bytes that can be written before anything is trimmed.
    pub(crate) fn free_space(&self) -> u64 {
        let free = self.free.iter().map(RingFile::length).sum::<u64>();
        self.current.length() - self.position + free + self.zeroing_bytes
    }

    /// What would remain of the [room](Self::free_space) without the rest of the current file. `None` if no file is free.
    pub(crate) fn free_space_in_next_file(&self) -> Option<u64> {
        (!self.free.is_empty()).then(|| self.free_space() - (self.current.length() - self.position))
    }

    /// Size of all files.
    pub(crate) fn total(&self) -> u64 {
        let live = self.live.iter().map(|live| live.file.length()).sum::<u64>();
        let free = self.free.iter().map(RingFile::length).sum::<u64>();
        live + free + self.current.length() + self.zeroing_bytes
    }
}

/// The files of an opened log.
#[derive(Debug, Default)]
pub(crate) struct Files {
    /// Files with records that are not trimmed, in LSN order.
    pub(crate) live: Vec<LiveFile>,
    /// Zeroed or trimmed files, in the order in which they are to be used.
    pub(crate) free: VecDeque<RingFile>,
    /// Reserved files that are not zeroed yet.
    pub(crate) zeroing: Vec<RingFile>,
    /// The names for further files.
    pub(crate) names: NewNames,
}

/// Whether a file with this name counts toward the capacity of a log.
pub fn is_log_file(name: &str) -> bool {
    Name::parse(name).is_some()
}

/// The name of a file of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Ready(u32),
    Zeroing(u32),
}

impl Name {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (number, kind) = name.strip_prefix("ring-")?.split_once('.')?;
        let number = number.parse().ok()?;
        let name_again = match kind {
            "wal" => Self::Ready(number),
            "zeroing" => Self::Zeroing(number),
            _ => return None,
        };
        (name_again.to_string() == name).then_some(name_again)
    }

    fn number(self) -> u32 {
        match self {
            Self::Ready(number) | Self::Zeroing(number) => number,
        }
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ready(number) => write!(f, "ring-{number:08}.wal"),
            Self::Zeroing(number) => write!(f, "ring-{number:08}.zeroing"),
        }
    }
}

/// Gives new files their names. They are counted, because a listing of the directory can miss a file that is being renamed.
#[derive(Debug, Default)]
pub(crate) struct NewNames(AtomicU32);

impl NewNames {
    /// Continues after the files that exist.
    pub(crate) fn after(names: &[Name]) -> Self {
        Self(names.iter().copied().map(Name::number).max().unwrap_or(0).into())
    }

    /// The name of a new file to be zeroed.
    pub(crate) fn next(&self) -> String {
        Name::Zeroing(self.0.fetch_add(1, Ordering::Relaxed) + 1).to_string()
    }
}

impl Files {
    /// Reserves the missing part of the capacity, and prepares a first file if none is free.
    pub(crate) async fn complete(
        &mut self,
        disk: &Arc<dyn Disk>,
        config: &WalConfig,
    ) -> Result<(), OpenError> {
        let live = self.live.iter().map(|live| live.file.length());
        let existing: u64 = live.chain(self.free.iter().chain(&self.zeroing).map(RingFile::length)).sum();
        let file_bytes = config.ring_file_bytes();
        let first = if self.free.is_empty() { FIRST_FILE.min(file_bytes) } else { 0 };
        let more = config.capacity_bytes.saturating_sub(existing + first) / file_bytes;
        let (needed, available) = (first + more * file_bytes, disk.available().await?);
        if needed > available {
            let (path, capacity) = (disk.path(), config.capacity_bytes);
            return Err(OpenError::NoSpace { path, capacity, needed, available });
        }
        if first > 0 {
            let name = self.names.next();
            let file = disk.create(&name, first).await?;
            let ready =
                Zeroer::new(disk.clone(), RingFile { name, file }).run(|_| std::future::ready(true)).await?;
            self.free.push_back(ready);
        }
        for _ in 0..more {
            let name = self.names.next();
            let file = disk.create(&name, file_bytes).await?;
            self.zeroing.push(RingFile { name, file });
        }
        Ok(())
    }
}

/// Writes zeros to a whole file, so that later writes to it change no metadata of the filesystem.
pub(crate) struct Zeroer {
    disk: Arc<dyn Disk>,
    file: RingFile,
}

impl Zeroer {
    pub(crate) fn new(disk: Arc<dyn Disk>, file: RingFile) -> Self {
        Self { disk, file }
    }

    /// Zeroes the file, and renames it. `goes_on` is awaited after each write with its size. Once it is false, the rest stays reserved
    /// only: it reads as zeros too, but writes to it cost a journal entry each. If the filesystem cannot reserve space, the zeros take
    /// it, and are written without pauses.
    pub(crate) async fn run<F: Future<Output = bool>>(
        self,
        mut goes_on: impl FnMut(usize) -> F,
    ) -> Result<RingFile, DiskError> {
        let Self { disk, file: RingFile { name, file } } = self;
        let zeros = Arc::new(disk.pool().zeros(ZERO_CHUNK));
        let mut in_flight = VecDeque::with_capacity(ZERO_DEPTH);
        let mut hurried = false;
        let mut position = 0;
        while position < file.length() {
            let left = file.length() - position;
            let chunk = if left >= ZERO_CHUNK as u64 {
                zeros.clone()
            } else {
                Arc::new(disk.pool().zeros(usize::try_from(left).expect("less than a chunk")))
            };
            let length = chunk.len();
            if in_flight.len() == ZERO_DEPTH {
                in_flight.pop_front().expect("it is full").await?;
            }
            let urgency = if hurried { Urgency::Urgent } else { Urgency::Patient };
            in_flight.push_back(file.write_beside_logs(position, chunk, urgency));
            position += length as u64;
            hurried = hurried || !goes_on(length).await;
            if hurried && file.is_reserved() {
                break;
            }
        }
        for write in in_flight {
            write.await?;
        }
        let Some(Name::Zeroing(number)) = Name::parse(&name) else {
            unreachable!("only files to be zeroed are")
        };
        let ready = Name::Ready(number).to_string();
        disk.rename(&name, &ready).await?;
        Ok(RingFile { name: ready, file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_files_of_the_ring() {
        assert_eq!(Name::parse("ring-00000007.wal"), Some(Name::Ready(7)));
        assert_eq!(Name::parse("ring-00000007.zeroing"), Some(Name::Zeroing(7)));
        for other in ["ring-7.wal", "ring-00000007.wal.bak", "identity", "ring-+0000007.wal"] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
