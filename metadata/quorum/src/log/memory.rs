use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::Random;
use parking_lot::{Mutex, MutexGuard};

use super::backend::{LogBackend, StateKey, WriteBatch};
use crate::exclusion::{Exclusion, ExclusionPlace};
use crate::snapshot::{Contents, SnapshotPlace};
use crate::witness::{Position, Witness};

/// The number of synced writes that a lying disk keeps only in its cache.
const LIE_WRITES: usize = 6;

/// A member's storage in memory: the simulator's twin of `metadata.dir`.
///
/// Cheap to clone; it outlives the member, as a disk outlives a process. [`MemoryStorage::crash`] discards
/// unsynced writes, like a power cut.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage(Arc<Mutex<Disk>>);

/// One process's handle to the storage. A crash or another open invalidates it.
#[derive(Debug)]
pub(crate) struct Opening {
    storage: MemoryStorage,
    opening: u64,
}

/// An earlier state of a [`MemoryStorage`].
#[derive(Clone, Debug)]
pub struct StorageCopy(Disk);

#[derive(Clone, Debug, Default)]
struct Disk {
    now: Content,
    /// Writes since the last sync, to undo them: (key, value before).
    undo: Vec<Undo>,
    snapshot: Option<(u64, Contents)>,
    /// The storage's id, as in `identity.json`.
    directory: Option<u32>,
    witnessed: Position,
    ignores_witness: bool,
    exclusion: Option<Exclusion>,
    /// How often the content was set aside.
    repairs: u32,
    /// The storage is empty because its content was set aside.
    rejoins: bool,
    /// The random source and the maximum for the duration of a sync.
    sync_time: Option<(Random, Duration)>,
    /// Writes that the sync under way covers.
    syncing: Option<usize>,
    /// The number of synced writes that a crash loses nevertheless; 0 on an honest disk.
    unkept: usize,
    /// Counts the processes that opened it.
    openings: u64,
    closed: bool,
    broken: bool,
    silent: bool,
}

#[derive(Clone, Debug, Default)]
struct Content {
    entries: BTreeMap<u64, Vec<u8>>,
    state: BTreeMap<StateKey, Vec<u8>>,
}

#[derive(Clone, Debug)]
enum Undo {
    Entry(u64, Option<Vec<u8>>),
    State(StateKey, Option<Vec<u8>>),
}

impl MemoryStorage {
    /// Creates an empty storage.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power cut: discards all writes since the last sync, and invalidates open handles.
    pub fn crash(&self) {
        let mut disk = self.lock();
        while let Some(undo) = disk.undo.pop() {
            match undo {
                Undo::Entry(index, Some(before)) => drop(disk.now.entries.insert(index, before)),
                Undo::Entry(index, None) => drop(disk.now.entries.remove(&index)),
                Undo::State(key, Some(before)) => drop(disk.now.state.insert(key, before)),
                Undo::State(key, None) => drop(disk.now.state.remove(&key)),
            }
        }
        (disk.closed, disk.syncing) = (true, None);
    }

    /// Replaces the disk with an empty one, and invalidates open handles. The next process is a new member.
    pub fn wipe(&self) {
        self.reset_disk(None);
    }

    /// A planted fault that tests must detect: empties the disk, but keeps the member's identity.
    pub fn wipe_keeping_id(&self) {
        let directory = self.lock().directory;
        self.reset_disk(directory);
    }

    fn reset_disk(&self, directory: Option<u32>) {
        let mut disk = self.lock();
        let Disk { sync_time, unkept, openings, broken, ignores_witness, repairs, .. } =
            std::mem::take(&mut *disk);
        *disk = Disk {
            directory,
            sync_time,
            unkept,
            openings,
            broken,
            ignores_witness,
            repairs,
            closed: true,
            ..Disk::default()
        };
    }

    /// Copies what a crash would leave now.
    pub fn copy(&self) -> StorageCopy {
        let copy = Self(Arc::new(Mutex::new(self.lock().clone())));
        copy.crash();
        StorageCopy(std::mem::take(&mut *copy.lock()))
    }

    /// Crashes, and drops the writes to the log since `copy`, as sled does after a flipped bit.
    pub fn revert_log(&self, copy: &StorageCopy) {
        self.crash();
        self.lock().now = copy.0.now.clone();
    }

    /// Crashes, and returns all files to the state of `copy`, like the snapshot of a virtual machine.
    pub fn revert(&self, copy: &StorageCopy) {
        let mut disk = self.lock();
        *disk = Disk { openings: disk.openings, repairs: disk.repairs, ..copy.0.clone() };
    }

    /// Whether this storage has synced everything that `other` has synced.
    pub fn covers(&self, other: &Self) -> bool {
        self.witnessed().covers(other.witnessed())
    }

    /// A planted fault that tests must detect: the log is not compared with its witness.
    pub fn ignore_witness(&self) {
        self.lock().ignores_witness = true;
    }

    /// How often a member has found this storage damaged, and has replaced its content.
    pub fn repairs(&self) -> u32 {
        self.lock().repairs
    }

    /// Why the storage must not be used, if other members have shown that.
    pub fn exclusion(&self) -> Option<Exclusion> {
        self.lock().exclusion.clone()
    }

    pub(crate) fn witnessed(&self) -> Position {
        let disk = self.lock();
        // A disk that loses synced writes loses those of the witness too.
        if disk.ignores_witness || disk.unkept > 0 { Position::default() } else { disk.witnessed }
    }

    pub(crate) fn set_aside(&self, directory: u32) {
        self.reset_disk(Some(directory));
        let mut disk = self.lock();
        (disk.repairs, disk.rejoins) = (disk.repairs + 1, true);
    }

    /// Makes each later sync take a random time of up to `most`. A crash during a sync discards the writes
    /// that it would have covered.
    pub fn set_sync_time(&self, random: &Random, most: Duration) {
        self.lock().sync_time = Some((random.clone(), most));
    }

    /// The storage's id. A new storage adopts `drawn`.
    pub(crate) fn directory(&self, drawn: u32) -> u32 {
        *self.lock().directory.get_or_insert(drawn)
    }

    /// Makes every write and sync fail until the storage is reopened. Reads still work.
    pub fn break_writes(&self) {
        self.lock().broken = true;
    }

    /// Makes every sync hang until the storage is reopened.
    pub fn hang_syncs(&self) {
        self.lock().silent = true;
    }

    /// Whether nothing was ever written, as in an empty directory.
    pub fn is_blank(&self) -> bool {
        let disk = self.lock();
        let was_used = disk.rejoins || disk.witnessed != Position::default();
        !was_used && disk.now.entries.is_empty() && disk.now.state.is_empty() && disk.snapshot.is_none()
    }

    /// A planted fault that tests must detect: later crashes also discard the last few synced writes.
    pub fn lose_synced_writes(&self) {
        self.lock().unkept = LIE_WRITES;
    }

    /// Opens the storage, including after a close, a crash or a failure.
    pub(crate) fn open(&self) -> Opening {
        let mut disk = self.lock();
        (disk.closed, disk.broken, disk.silent, disk.syncing) = (false, false, false, None);
        disk.openings += 1;
        Opening { storage: self.clone(), opening: disk.openings }
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        // Every change under this lock is complete before anything can panic.
        self.0.lock()
    }
}

impl Opening {
    fn opened(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let disk = self.storage.lock();
        if disk.closed || disk.openings != self.opening {
            Err(io::Error::other("the storage is closed"))
        } else {
            Ok(disk)
        }
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let disk = self.opened()?;
        if disk.broken { Err(io::Error::other("the storage no longer accepts writes")) } else { Ok(disk) }
    }
}

impl LogBackend for Opening {
    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        let disk = self.opened()?;
        let entries = &disk.now.entries;
        Ok(entries
            .first_key_value()
            .zip(entries.last_key_value())
            .map(|((first, _), (last, _))| (*first, *last)))
    }

    fn entries(&self, range: Range<u64>) -> io::Result<Vec<(u64, Vec<u8>)>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.opened()?.now.entries.range(range).map(|(index, entry)| (*index, entry.clone())).collect())
    }

    fn state(&self, key: StateKey) -> io::Result<Option<Vec<u8>>> {
        Ok(self.opened()?.now.state.get(&key).cloned())
    }

    fn write(&self, batch: WriteBatch) -> io::Result<()> {
        let mut disk = self.writable()?;
        if !batch.remove.is_empty() {
            let doomed: Vec<u64> = disk.now.entries.range(batch.remove).map(|(index, _)| *index).collect();
            for index in doomed {
                let before = disk.now.entries.remove(&index);
                disk.undo.push(Undo::Entry(index, before));
            }
        }
        for (index, entry) in batch.put {
            let before = disk.now.entries.insert(index, entry);
            disk.undo.push(Undo::Entry(index, before));
        }
        for (key, value) in batch.state {
            let before = disk.now.state.insert(key, value);
            disk.undo.push(Undo::State(key, before));
        }
        Ok(())
    }

    fn begin_sync(&self) -> Duration {
        // If the disk is unusable, the sync reports the error without a delay.
        let Ok(mut disk) = self.writable() else { return Duration::ZERO };
        disk.syncing = Some(disk.undo.len());
        if disk.silent {
            return Duration::MAX;
        }
        let Some((random, most)) = &disk.sync_time else { return Duration::ZERO };
        let most = u64::try_from(most.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(random.below(most.saturating_add(1)))
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.writable()?;
        let covered = disk.syncing.take().unwrap_or(disk.undo.len());
        let kept = covered.saturating_sub(disk.unkept);
        disk.undo.drain(..kept);
        Ok(())
    }

    fn close(&self) {
        if let Ok(mut disk) = self.opened() {
            disk.closed = true;
        }
    }
}

impl Witness for Opening {
    fn record(&self, position: Position) -> io::Result<()> {
        self.writable()?.witnessed = position;
        Ok(())
    }
}

impl ExclusionPlace for Opening {
    fn exclude(&self, exclusion: &Exclusion) -> io::Result<()> {
        self.writable()?.exclusion = Some(exclusion.clone());
        Ok(())
    }
}

impl SnapshotPlace for Opening {
    fn store(&self, index: u64, pieces: &[&[u8]]) -> io::Result<Contents> {
        let contents = Contents::Memory(pieces.concat().into());
        self.writable()?.snapshot = Some((index, contents.clone()));
        Ok(contents)
    }

    fn load(&self) -> io::Result<Option<(String, Contents)>> {
        let disk = self.opened()?;
        Ok(disk
            .snapshot
            .as_ref()
            .map(|(index, bytes)| (format!("snapshot {index} in memory"), bytes.clone())))
    }
}
