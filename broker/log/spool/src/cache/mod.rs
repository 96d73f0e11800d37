//! The disk cache: copies of the objects that this broker has written, in the space that the spool does not use.
//!
//! ```text
//!   begin ─> push ─> memory ── paced writes ──> ID-SERIAL.part ── commit ──> ID-HASH ── unreferenced or oldest ──> deleted
//!                      └── an upload that is merged within a minute is never written
//! ```
//!
//! A file has the same bytes as its object. Readers verify the object's own checksums, so the files need neither syncs nor a format.
//! A file can be the last copy of an object that the store has lost, so [`last_copies`] decides when an evicted file is deleted.
//! No failure of the cache is an error for a client. `docs/design/decisions/0047-the-idle-spool-is-a-read-cache.md` has the reasons.

mod directory;
mod entries;
mod fill;
mod last_copies;
mod others;
mod simulated;
mod upkeep;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_disk::Urgency;
use aquifer_image::Image;
use aquifer_sizing::{cache_hold_bytes, cache_queue_bytes};
use aquifer_types::ObjectId;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tracing::warn;

pub use self::directory::{CacheDirectory, CacheFiles};
use self::directory::{is_absent, or_empty};
use self::entries::{Entries, Name};
pub use self::fill::{Filling, ObjectKind};
pub(crate) use self::last_copies::Suspect;
pub use self::last_copies::{CachedCopies, Suspicion};
use self::others::OtherCaches;
pub use self::simulated::{SimulatedCache, SimulatedCacheState};

/// The files that are written concurrently. One writer would reach only the rate at which a core copies and the drive takes one request.
const WRITERS: u32 = 4;
/// How often the log reports a failure.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

fn urgent_if(is_urgent: bool) -> Urgency {
    if is_urgent { Urgency::Urgent } else { Urgency::Patient }
}

/// The limits of a cache.
#[derive(Clone, Copy, Debug)]
pub struct CacheLimits {
    /// `cache.disk.bytes`. The default is the size of the spool.
    size_bytes: Option<u64>,
    /// The memory for uploads that wait for their merge.
    hold_bytes: u64,
    /// The memory for objects that wait for the drive.
    queue_bytes: u64,
}

impl CacheLimits {
    /// The limits for these values of `cache.disk.bytes`, `cache.log.bytes` and `wal.unoffloaded.max.bytes`.
    pub fn new(size_bytes: Option<u64>, log_cache_bytes: u64, unoffloaded_max_bytes: u64) -> Self {
        Self {
            size_bytes,
            hold_bytes: cache_hold_bytes(log_cache_bytes),
            queue_bytes: cache_queue_bytes(unoffloaded_max_bytes),
        }
    }
}

/// The state of a cache, and its counters since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStatus {
    /// The size of the files.
    pub bytes: u64,
    /// The size of the files that cannot be evicted, because the store may lack their objects.
    pub kept_bytes: u64,
    /// The size that the option, the spool and the free space currently allow.
    pub limit_bytes: u64,
    /// The bytes in memory that wait for the drive or for a merge.
    pub queued_bytes: u64,
    /// The bytes that were read from the cache.
    pub hit_bytes: u64,
    /// The bytes that were read from the store instead.
    pub miss_bytes: u64,
    /// The bytes that were written to the drive.
    pub written_bytes: u64,
    /// The objects that were not cached, because they were too large, or the drive was too slow or has failed.
    pub skipped_objects: u64,
    /// The files that were dropped, because they were damaged or unreadable.
    pub damaged_objects: u64,
}

/// A broker's disk cache. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DiskCache(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    files: Arc<dyn CacheFiles>,
    limits: CacheLimits,
    others: OtherCaches,
    state: Mutex<State>,
    /// Each of the [`WRITERS`] holds one permit while it writes or renames a file.
    writing: Semaphore,
    pushed: Notify,
    written: Notify,
}

#[derive(Debug, Default)]
struct State {
    entries: Entries,
    status: CacheStatus,
    logged: Option<Instant>,
}

impl DiskCache {
    /// Lists the files of earlier processes. The cache accepts objects once its [`Spool`](crate::Spool) has started.
    pub async fn open(files: Arc<dyn CacheFiles>, limits: CacheLimits) -> Self {
        let (others, state, pushed, written) = Default::default();
        let writing = Semaphore::new(WRITERS as usize);
        let cache = Self(Arc::new(Inner { files, limits, others, state, writing, pushed, written }));
        let listed = or_empty(cache.0.files.list().await).inspect_err(|error| cache.warn(error));
        for file in listed.unwrap_or_default() {
            let entries = &mut cache.state().entries;
            match Name::parse(&file.name) {
                Some(name) if name.is_final => entries.insert(name, file.length),
                unfinished => entries.garbage.extend(unfinished),
            }
        }
        cache
    }

    /// Deletes the files of a cache that is not open yet. Returns whether it has deleted any.
    pub async fn clear(files: &dyn CacheFiles) -> bool {
        let mut has_deleted = false;
        for file in files.list().await.unwrap_or_default() {
            has_deleted |=
                Name::parse(&file.name).is_some() && files.remove(&file.name, Urgency::Urgent).await.is_ok();
        }
        has_deleted
    }

    /// The current state.
    pub fn status(&self) -> CacheStatus {
        let State { entries, status, .. } = &*self.state();
        CacheStatus {
            bytes: entries.retained_bytes(),
            kept_bytes: entries.bytes_of(entries.holds.kept()),
            queued_bytes: entries.tail_bytes(|_| true),
            ..*status
        }
    }

    /// Whether the cache probably has an object.
    pub fn has(&self, object: ObjectId) -> bool {
        self.state().entries.files.contains_key(&object)
    }

    /// Reads a range of a committed object. The caller must verify the bytes, and [report damage](Self::found_damaged).
    pub async fn read(&self, image: &Image, object: ObjectId, range: Range<u64>) -> Option<Bytes> {
        self.read_tagged(object, Name::of(image, object)?.tag, range).await
    }

    /// As [`read`](Self::read), for the commit whose hash is `tag`.
    async fn read_tagged(&self, object: ObjectId, tag: u64, range: Range<u64>) -> Option<Bytes> {
        let committed = Name { object, tag, is_final: true };
        let (name, in_file, mut parts) = {
            let entries = &self.state().entries;
            let &(name, length) = entries.files.get(&object)?;
            match entries.tails.get(&name) {
                Some(tail) => {
                    let end = length.clamp(range.start, range.end);
                    (name, range.start..end, tail.is_complete.then(|| tail.slices(&(end..range.end)))?)
                }
                None => (Some(name).filter(|name| *name == committed)?, range.clone(), Vec::new()),
            }
        };
        if !in_file.is_empty() {
            match self.read_file([name, committed], in_file).await {
                Ok(bytes) => parts.insert(0, bytes),
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => return None,
                Err(error) if is_absent(&error) => _ = self.state().entries.take(name),
                Err(error) => self.found_damaged(object, &error.to_string()),
            }
        }
        let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
        if bytes.len() as u64 != range.end - range.start {
            self.found_damaged(object, "the file is truncated");
            return None;
        }
        self.state().status.hit_bytes += bytes.len() as u64;
        Some(bytes)
    }

    async fn read_file(&self, [name, renamed]: [Name; 2], range: Range<u64>) -> io::Result<Bytes> {
        match self.0.files.read(&name.to_string(), range.clone()).await {
            Err(error) if is_absent(&error) && name != renamed => {
                self.0.files.read(&renamed.to_string(), range).await
            }
            read => read,
        }
    }

    /// Evicts the file of an object, so that the object is read from the store. A file that may be the last copy stays.
    pub fn found_damaged(&self, object: ObjectId, reason: &str) {
        let mut state = self.state();
        let Some(&(name, _)) = state.entries.files.get(&object) else { return };
        if state.entries.holds.contains(object) {
            return;
        }
        state.entries.evict_file(name);
        state.status.damaged_objects += 1;
        drop(state);
        self.warn(&format!(
            "the file {name} is damaged, which is expected only after a power loss: {reason}"
        ));
    }

    /// Counts bytes that were read from the store.
    pub fn note_miss(&self, bytes: u64) {
        self.state().status.miss_bytes += bytes;
    }

    fn warn(&self, error: &dyn std::fmt::Display) {
        let mut state = self.state();
        if state.logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
            state.logged = Some(Instant::now());
            drop(state);
            warn!(
                %error,
                "could not use a part of the disk cache, so its records are read from the object store; check the disk of the directory cache in wal.dir"
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}
