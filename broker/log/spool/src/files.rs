//! The copies on this broker's disk, one file per copy.
//!
//! A file is written under a temporary name, and renamed once it is fully synced. It is immutable after that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use aquifer_disk::{BlockFile, DeviceFailure, Disk, DiskError, FileEntry, Urgency};
use aquifer_types::{ClusterId, ObjectId};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::content::{Extents, HEAD_BYTES, Key};
use crate::page::{self, PageWriter, Pages};
use crate::{DiskCache, Quota, SpoolConfig};

/// The suffix of a temporary file name.
const PART: &str = ".part";
/// Number of files that stay open after their use.
const OPEN_FILES: usize = 16;
/// Excerpts are small and needed at all times: they leave only this fraction of [`SpoolConfig::free_bytes`] free.
const EXCERPTS_LEAVE_ONE_IN: u64 = 16;
/// The fraction of that space that objects with [`Quota::Reserve`] must leave free.
const RESERVE_LEAVES_ONE_IN: u64 = 4;

/// Selects the range of a copy's content that is to be read.
type Locate<'a> = &'a (dyn Fn(&Extents) -> Option<Range<u64>> + Sync);

/// Why a copy cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("the spool is full: {used} of {limit} bytes are used (wal.spool.size)")]
    Full { used: u64, limit: u64 },
    #[error(
        "the spool's file system is full: {available} bytes are available, and {kept} bytes must remain free"
    )]
    DiskFull { available: u64, kept: u64 },
    #[error("the spool replica was not transferred completely: {0}")]
    Cut(String),
    #[error("the spool has no replica of the object")]
    Missing,
    #[error("the spool replica is damaged: {0}")]
    Damaged(String),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The in-memory state of a copy.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    file_bytes: u64,
    /// When a read last found damage. Its other pages can still be read.
    pub(crate) damaged: Option<Instant>,
    /// Loaded by the first read.
    extents: Option<Arc<Extents>>,
}

impl Entry {
    fn new(file_bytes: u64) -> Self {
        Self { file_bytes, damaged: None, extents: None }
    }
}

/// A broker's spool directory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SpoolFiles(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    disk: Arc<dyn Disk>,
    cluster: ClusterId,
    config: SpoolConfig,
    limit_bytes: u64,
    state: Mutex<State>,
    /// Files are opened one at a time, as the disk lets a file be open only once.
    opening: tokio::sync::Semaphore,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    /// The objects whose replicas were written or changed their condition since [`SpoolFiles::take_changed`].
    changed: BTreeSet<ObjectId>,
    /// Size of all files, those that are being written included.
    used_bytes: u64,
    /// The open files, with the most recently used at the back.
    open: VecDeque<(Key, Arc<dyn BlockFile>)>,
    /// The size of the last requested object, if it was rejected for lack of space.
    refused_bytes: u64,
    /// Number of temporary names so far.
    parts: u64,
}

impl State {
    fn note_change(&mut self, key: Key) {
        if let Key::Whole(object) = key {
            self.changed.insert(object);
        }
    }

    fn take(&mut self, key: Key) -> Option<Entry> {
        self.open.retain(|(other, _)| *other != key);
        let entry = self.entries.remove(&key)?;
        self.used_bytes -= entry.file_bytes;
        Some(entry)
    }

    fn opened(&mut self, key: Key) -> Option<Arc<dyn BlockFile>> {
        let at = self.open.iter().position(|(other, _)| *other == key)?;
        let (_, file) = self.open.remove(at)?;
        self.open.push_back((key, Arc::clone(&file)));
        Some(file)
    }

    fn keep_open(&mut self, key: Key, file: Arc<dyn BlockFile>) {
        // A file that is being read stays in the list, because it could not be opened a second time.
        while self.open.len() >= OPEN_FILES
            && let Some(unused) = self.open.iter().position(|(_, file)| Arc::strong_count(file) == 1)
        {
            self.open.remove(unused);
        }
        self.open.push_back((key, file));
    }
}

impl SpoolFiles {
    /// Opens the directory. No copy is read, so the time does not depend on the amount of spooled data.
    ///
    /// # Errors
    /// The disk failed.
    pub fn open(
        config: &SpoolConfig,
        disk: Arc<dyn Disk>,
        cluster: ClusterId,
    ) -> BoxFuture<'_, Result<Self, DiskError>> {
        Box::pin(async move {
            let mut state = State::default();
            for FileEntry { name, length } in disk.list().await? {
                if let Some(key) = Key::parse(&name) {
                    state.entries.insert(key, Entry::new(length));
                    state.used_bytes += length;
                } else if name.ends_with(PART) {
                    disk.remove(&name).await?;
                }
            }
            let limit_bytes = config.limit_bytes(
                disk.available().await?.saturating_add(state.used_bytes + config.cached_bytes()),
            );
            info!(path = %disk.path().display(), used_bytes = state.used_bytes, limit_bytes, "opened the spool");
            let (state, opening) = (Mutex::new(state), tokio::sync::Semaphore::new(1));
            Ok(Self(Arc::new(Inner { disk, cluster, limit_bytes, config: config.clone(), state, opening })))
        })
    }

    /// Its size (`wal.spool.size`).
    pub fn limit_bytes(&self) -> u64 {
        self.0.limit_bytes
    }

    /// `wal.spool.max.ranges` in a cluster with this many brokers.
    pub(crate) fn max_ranges(&self, brokers: u64) -> u64 {
        self.0.config.range_limit(brokers, self.0.limit_bytes)
    }

    pub(crate) fn cache(&self) -> Option<&DiskCache> {
        self.0.config.cache.as_ref()
    }

    /// The space that the spool has taken from the disk cache.
    pub(crate) fn bytes_taken_from_cache(&self) -> u64 {
        if self.0.config.shares_space_with_cache { self.used_bytes() } else { 0 }
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.state().used_bytes
    }

    /// The free space for objects. Returns 0 if the space is too small for the object that is waiting.
    pub(crate) async fn room_bytes(&self) -> Result<u64, DiskError> {
        let available = self.0.disk.available().await?.saturating_add(self.0.config.cached_bytes());
        let on_disk = available.saturating_sub(self.0.config.free_bytes);
        let state = self.state();
        let room = on_disk.min(self.0.limit_bytes.saturating_sub(state.used_bytes));
        Ok(if room < state.refused_bytes { 0 } else { room })
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.disk.path()
    }

    /// The failure that has ended the use of its disk, if any.
    pub(crate) fn failure(&self) -> Option<DeviceFailure> {
        self.0.disk.failure()
    }

    pub(crate) fn entry(&self, key: Key) -> Option<Entry> {
        self.state().entries.get(&key).cloned()
    }

    /// Whether there is a copy in which no damage was found.
    pub(crate) fn has(&self, key: Key) -> bool {
        self.state().entries.get(&key).is_some_and(|entry| entry.damaged.is_none())
    }

    /// All objects of which it has a replica, intact or not.
    pub(crate) fn replicas(&self) -> Vec<ObjectId> {
        let whole = |key: &Key| match key {
            Key::Whole(object) => Some(*object),
            Key::Excerpt(_) => None,
        };
        self.state().entries.keys().map_while(whole).collect()
    }

    /// The objects whose replicas were written, or found to be damaged or intact, since the last call.
    pub(crate) fn take_changed(&self) -> BTreeSet<ObjectId> {
        std::mem::take(&mut self.state().changed)
    }

    /// The objects after `after` of which it has an intact excerpt, in order, and at most `most` of them.
    pub(crate) fn excerpts(&self, after: ObjectId, most: usize) -> Vec<ObjectId> {
        let intact = |(key, entry): (&Key, &Entry)| match key {
            Key::Excerpt(object) if entry.damaged.is_none() => Some(*object),
            _ => None,
        };
        self.state()
            .entries
            .range((Bound::Excluded(Key::Excerpt(after)), Bound::Unbounded))
            .filter_map(intact)
            .take(most)
            .collect()
    }

    /// Reserves space for a copy whose content has this length.
    pub(crate) async fn reserve(&self, key: Key, length: u64, quota: Quota) -> Result<NewFile, FileError> {
        let Inner { disk, limit_bytes, config, .. } = &*self.0;
        let is_ordinary = matches!(key, Key::Whole(_)) && quota == Quota::Ordinary;
        let (limit, kept) = match key {
            Key::Excerpt(_) => (u64::MAX, config.free_bytes / EXCERPTS_LEAVE_ONE_IN),
            // A spool of size 0 is switched off, and has no reserve.
            Key::Whole(_) if is_ordinary || *limit_bytes == 0 => (*limit_bytes, config.free_bytes),
            Key::Whole(_) => {
                (limit_bytes.saturating_add(config.reserve_bytes), config.free_bytes / RESERVE_LEAVES_ONE_IN)
            }
        };
        let available = disk.available().await?;
        let (mut state, file_bytes) = (self.state(), page::file_bytes(length));
        let room = if available.saturating_sub(kept) < length {
            Err(FileError::DiskFull { available, kept })
        } else if state.used_bytes + file_bytes > limit {
            Err(FileError::Full { used: state.used_bytes, limit })
        } else {
            Ok(())
        };
        if is_ordinary {
            state.refused_bytes = if room.is_ok() { 0 } else { file_bytes };
        }
        room?;
        state.used_bytes += file_bytes;
        state.parts += 1;
        Ok(NewFile { files: self.clone(), key, length, name: format!("{}{PART}", state.parts) })
    }

    /// Reads a range of the object, if the copy has it.
    pub(crate) async fn read(&self, key: Key, range: &Range<u64>) -> Result<Bytes, FileError> {
        self.read_part(key, &|extents| extents.find(range)).await
    }

    async fn read_part(&self, key: Key, locate: Locate<'_>) -> Result<Bytes, FileError> {
        let read = match self.read_once(key, locate).await {
            // The data may have been corrupted during the read rather than on the disk.
            Err(FileError::Damaged(_)) => self.read_once(key, locate).await,
            read => read,
        };
        if let Err(FileError::Damaged(reason)) = &read
            && self.found_damaged(key)
        {
            let path = self.path().join(key.to_string());
            error!(path = %path.display(), reason, "a spool replica is damaged; check the disk of wal.dir");
            self.report_disk("has damaged files").await;
        }
        read
    }

    async fn read_once(&self, key: Key, locate: Locate<'_>) -> Result<Bytes, FileError> {
        let entry = self.entry(key).ok_or(FileError::Missing)?;
        let (file, pages) = (self.file(key).await?, Pages::of(self.0.cluster, key));
        let extents = match entry.extents {
            Some(extents) => extents,
            None => {
                let head = read_content(&*file, pages, 0..HEAD_BYTES).await?;
                let table = Extents::table_bytes(&head).map_err(FileError::Damaged)?;
                let extents = Arc::new(Extents::decode(&read_content(&*file, pages, 0..table).await?));
                // Cache the extents only if the file has not been replaced meanwhile.
                let mut state = self.state();
                if state.opened(key).is_some_and(|open| Arc::ptr_eq(&open, &file)) {
                    state.entries.entry(key).and_modify(|entry| entry.extents = Some(Arc::clone(&extents)));
                }
                extents
            }
        };
        read_content(&*file, pages, locate(&extents).ok_or(FileError::Missing)?).await
    }

    async fn file(&self, key: Key) -> Result<Arc<dyn BlockFile>, FileError> {
        if let Some(file) = self.state().opened(key) {
            return Ok(file);
        }
        let _turn = self.0.opening.acquire().await.expect("never closed");
        if let Some(file) = self.state().opened(key) {
            return Ok(file);
        }
        let file = self.0.disk.open(&key.to_string()).await.map_err(|error| match error {
            DiskError::NotFound { .. } => FileError::Damaged("the file is missing".to_owned()),
            error if Self::is_damage(&error) => FileError::Damaged(error.to_string()),
            error => error.into(),
        })?;
        let mut state = self.state();
        if state.entries.contains_key(&key) && state.opened(key).is_none() {
            state.keep_open(key, Arc::clone(&file));
        }
        Ok(file)
    }

    /// Notes that a copy is damaged. Returns whether it was considered intact until now.
    fn found_damaged(&self, key: Key) -> bool {
        let mut state = self.state();
        state.note_change(key);
        state.entries.get_mut(&key).is_some_and(|entry| entry.damaged.replace(Instant::now()).is_none())
    }

    /// Notes that all of a copy was read without damage.
    pub(crate) fn found_intact(&self, key: Key) {
        let mut state = self.state();
        state.note_change(key);
        state.entries.entry(key).and_modify(|entry| entry.damaged = None);
    }

    /// Removes the excerpts that are not `needed`.
    pub(crate) async fn retain_excerpts(&self, needed: impl Fn(ObjectId) -> bool) {
        let keys: Vec<Key> =
            self.state().entries.range(Key::Excerpt(ObjectId(0))..).map(|(key, _)| *key).collect();
        for key in keys {
            if matches!(key, Key::Excerpt(object) if !needed(object)) {
                self.discard(key).await;
            }
        }
    }

    pub(crate) async fn discard(&self, key: Key) {
        if self.state().take(key).is_some() {
            self.remove(&key.to_string()).await;
        }
    }

    async fn remove(&self, name: &str) {
        match self.0.disk.remove(name).await {
            Ok(()) | Err(DiskError::NotFound { .. }) => {}
            Err(error) => {
                warn!(%error, "could not delete an unused spool file; it remains until the next start");
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave a change half done.
        self.0.state.lock()
    }
}

async fn read_content(file: &dyn BlockFile, pages: Pages, range: Range<u64>) -> Result<Bytes, FileError> {
    let span = Pages::span(&range, file.length());
    let span = span.ok_or_else(|| FileError::Damaged("the file is truncated".to_owned()))?;
    let read = file.read_beside_logs(span.start, (span.end - span.start) as usize).await.map_err(
        |error| match error {
            DiskError::Io { .. } => FileError::Damaged(error.to_string()),
            error => error.into(),
        },
    )?;
    let damaged = |position| FileError::Damaged(format!("checksum mismatch in the page at byte {position}"));
    pages.content(&range, &read).map_err(damaged)
}

/// Space reserved for a copy. Dropping the value releases the space.
#[derive(Debug)]
pub(crate) struct NewFile {
    files: SpoolFiles,
    key: Key,
    length: u64,
    name: String,
}

impl NewFile {
    /// Writes the content durably, replacing any earlier copy. If the future is dropped, a partial file may
    /// remain until the next start.
    pub(crate) async fn write(
        self,
        content: impl Stream<Item = Result<Bytes, String>>,
    ) -> Result<(), FileError> {
        let written = self.write_part(content).await;
        let file = match written {
            Ok(file) => file,
            Err(error) => {
                self.files.remove(&self.name).await;
                return Err(error);
            }
        };
        self.files.0.disk.rename(&self.name, &self.key.to_string()).await?;
        let mut state = self.files.state();
        state.take(self.key);
        state.used_bytes += file.length();
        state.entries.insert(self.key, Entry::new(file.length()));
        state.note_change(self.key);
        state.keep_open(self.key, file);
        Ok(())
    }

    async fn write_part(
        &self,
        content: impl Stream<Item = Result<Bytes, String>>,
    ) -> Result<Arc<dyn BlockFile>, FileError> {
        let Inner { disk, cluster, .. } = &*self.files.0;
        let file = disk.create(&self.name, page::file_bytes(self.length)).await?;
        let mut writer = PageWriter::new(Pages::of(*cluster, self.key), disk.pool().clone(), self.length);
        let (mut content, mut left) = (pin!(content), self.length);
        // A full WAL or a takeover waits for the copy.
        let write = |position, pages| file.write_beside_logs(position, Arc::new(pages), Urgency::Urgent);
        // One write is under way while the next one is filled.
        let mut writing = None;
        while left > 0 {
            let part = content.next().await.unwrap_or_else(|| Err(format!("{left} bytes are missing")));
            let part = part.map_err(FileError::Cut)?;
            let too_long = || FileError::Cut("the data is longer than its declared length".to_owned());
            left = left.checked_sub(part.len() as u64).ok_or_else(too_long)?;
            let mut rest = &part[..];
            while let Some((position, pages)) = writer.push(&mut rest) {
                if let Some(before) = writing.replace(write(position, pages)) {
                    before.await?;
                }
            }
        }
        let last = writer.flush().map(|(position, pages)| write(position, pages));
        for write in [writing, last].into_iter().flatten() {
            write.await?;
        }
        Ok(file)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        self.files.state().used_bytes -= page::file_bytes(self.length);
    }
}

mod check;
#[cfg(test)]
mod tests;
