//! The store of a mirror: copies of other nodes' segments on a local disk.
//!
//! ```text
//!   owner ─ frame ──> MirrorCopy::append ── checked, in order ──> a log of our own ──> durable ──> Progress
//!                                                                   │ (one for all copies: their frames share syncs)
//!   recoverer ── seal(segment, epoch) ──────────────────────────────┤
//!             <─ SealedTail, only once the seal is durable ─────────┘
//! ```
//!
//! The log has the same format and recovery as an owner's. Its records are frames and seals. Old entries that are still needed are written
//! again at the end of the log, so that their files can be reused.
//!
//! A frame is in memory only until it is durable. A takeover and a rewrite read it back from the log, without a lock and without pinning
//! its file. A failed read counts as damage only if the frame is still needed at the place that was read, because the file of a needed
//! place is never reused. Frames that were recovered from an earlier process stay in memory until they are rewritten or released.

mod copy;
mod copy_table;
mod entry;
mod error;
mod read_back;
mod scrub;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use aquifer_disk::{BLOCK, Disk};
use aquifer_runtime::{CancellationToken, OnEnd, TaskGroup};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use self::copy::StoredFrame;
pub(crate) use self::copy_table::CopyTable;
pub(crate) use self::entry::{Entry, Frame};
pub use self::error::MirrorError;
use self::read_back::{FrameReader, ReadError};
use crate::{Identity, Lsn, OpenError, SealedTail, Usage, Wal, WalConfig, WalDead};

/// Above this utilization of the log, in percent, old entries are written again at the end.
const NEARLY_FULL_PERCENT: u64 = 60;
/// Maximum size of rewritten entries, as a multiple of received frames. Without this limit a log that is full of needed entries would be
/// rewritten for ever.
const REWRITTEN_PER_BYTE: u64 = 4;
/// Maximum size of entries that are rewritten at a time.
const REWRITTEN_BYTES: u64 = 8 << 20;
/// Number of files that owners' frames leave free, so that the needed entries of the oldest file can always be rewritten.
const RESERVED_FILES: u64 = 2;
/// Maximum number of attempts to read frames that are rewritten at the same time.
const READ_ATTEMPTS: usize = 4;

/// The settings of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorStoreConfig {
    /// The log with the copies.
    pub wal: WalConfig,
    /// Maximum number of segments that are mirrored at a time. Each gets an equal share of half of the log.
    pub segments: u64,
}

impl Default for MirrorStoreConfig {
    fn default() -> Self {
        Self { wal: WalConfig::default(), segments: 4 }
    }
}

impl MirrorStoreConfig {
    /// Size of all windows. The other half of the log is for padding, and for trimmed frames between needed ones.
    fn grantable_bytes(&self) -> u64 {
        self.wal.capacity_bytes / 2
    }

    /// Size of a segment's window. Whole blocks, as frames are, since a smaller rest would be mistaken for space for another frame.
    fn window_bytes(&self) -> u64 {
        const FRAME_UNIT: u64 = BLOCK as u64;
        self.grantable_bytes() / self.segments.max(1) / FRAME_UNIT * FRAME_UNIT
    }
}

/// The progress of a copy, as reported to its owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of frames that are durable, from the first on.
    pub frames: u64,
    /// Number of bytes that the owner may send in all.
    pub granted_bytes: u64,
}

/// Copies of other nodes' segments. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MirrorStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    wal: Wal<Tag>,
    reader: FrameReader<Tag>,
    copies: Arc<Mutex<CopyTable>>,
    identity: Identity,
    damage: Option<String>,
    /// Space that owners' frames leave free.
    reserved_bytes: u64,
    /// How many bytes may be rewritten, how many are being rewritten, and what wakes the task that does it.
    rewrite_allowance: AtomicU64,
    rewriting_bytes: AtomicU64,
    nearly_full: Notify,
    /// Held during a rewrite, so that no entry is rewritten twice.
    rewriting: tokio::sync::Mutex<()>,
}

impl Inner {
    fn change_allowance(&self, change: impl Fn(u64) -> u64) {
        let change = |left| Some(change(left));
        let _ = self.rewrite_allowance.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }
}

/// What to do when an entry is durable.
#[derive(Debug)]
enum Tag {
    /// Acknowledge the frame to its owner.
    Frame { progress: watch::Sender<Progress>, frames: u64 },
    /// Nothing, as the caller waits for it.
    Seal,
    /// The frames of an unreadable copy are no longer needed.
    Discarded { segment: u64 },
    /// The old place of the entry is no longer needed.
    Moved { from: Lsn, to: Arc<OnceLock<Lsn>> },
}

/// Names a copy of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyOf {
    /// The segment.
    pub segment: u64,
    /// Its owner.
    pub owner: u32,
    /// The disk that has the copy, as the metadata says.
    pub disk: u128,
}

impl MirrorStore {
    /// Opens the store, and recovers the copies of an earlier process.
    ///
    /// # Errors
    /// As for an owner's log. After [damage](OpenError::is_damage), the mirror must continue with an empty directory and another
    /// disk uuid.
    pub async fn open(
        config: MirrorStoreConfig,
        disk: Arc<dyn Disk>,
        identity: Identity,
        tasks: &TaskGroup,
    ) -> Result<Self, OpenError> {
        let reserved_bytes = RESERVED_FILES * config.wal.ring_file_bytes();
        let mut opened = crate::open(config.wal.clone(), disk, identity).await?;
        let recovered = std::mem::take(&mut opened.recovered);
        let damage = opened.damage.take();
        let copies = CopyTable::recover(config, recovered).map_err(OpenError::Mirror)?;
        tracing::info!(copies = copies.copies(), "opened the WAL mirror storage");
        let copies = Arc::new(Mutex::new(copies));
        let for_sink = copies.clone();
        let run = opened.newest_segment() + 1;
        let wal = opened.start(run, move |tags: &mut Vec<Tag>| durable(&for_sink, tags), tasks).await?;
        let (rewrite_allowance, rewriting_bytes, nearly_full) =
            (AtomicU64::new(0), AtomicU64::new(0), Notify::new());
        let reader = FrameReader::new(wal.clone());
        let inner = Inner {
            wal,
            reader,
            copies,
            identity,
            damage,
            reserved_bytes,
            rewrite_allowance,
            rewriting_bytes,
            nearly_full,
            rewriting: tokio::sync::Mutex::default(),
        };
        let store = Self(Arc::new(inner));
        tasks.spawn(
            "mirror-room",
            OnEnd::StopGroup,
            store.clone().rewrite_old_entries(tasks.stopping().clone()),
        );
        Ok(store)
    }

    /// The uuid of its disk, by which the metadata names it.
    pub fn disk(&self) -> u128 {
        self.0.identity.disk
    }

    /// The [damage](crate::Opened::damage) in spite of which its log was opened.
    pub fn damage(&self) -> Option<&str> {
        self.0.damage.as_deref()
    }

    /// Opens a copy of a segment that its owner begins to write.
    ///
    /// # Errors
    /// The owner is fenced, the segment is known already, or there is no space for another one.
    pub fn begin(&self, of: CopyOf) -> Result<MirrorCopy, MirrorError> {
        self.check_disk(of.disk)?;
        self.copy_table().begin(of.owner, of.segment)?;
        Ok(MirrorCopy { store: self.clone(), of })
    }

    /// Seals the copy for a recovery with this epoch, so that it accepts no more frames. Returns its end once
    /// the seal is durable.
    ///
    /// # Errors
    /// The copy is damaged, or was sealed for a later epoch.
    pub async fn seal(&self, of: CopyOf, epoch: u64) -> Result<SealedTail, MirrorError> {
        self.check_disk(of.disk)?;
        let place =
            self.copy_table().seal(of.owner, of.segment, epoch, |entry| self.log(&entry, Tag::Seal))?;
        self.0.wal.committed(place).await?;
        Ok(self.copy_table().sealed(of.segment)?.tail())
    }

    /// Reads frames of a sealed copy from index `from` on, up to `max_bytes`, or fewer if the disk is slow. Returns at least one frame,
    /// except at the end of the copy.
    ///
    /// # Errors
    /// The copy is not sealed or is damaged, or the log has ended. After a read has found damage, [`seal`](Self::seal) reports it too.
    pub async fn read(&self, of: CopyOf, from: usize, max_bytes: usize) -> Result<Vec<Bytes>, MirrorError> {
        self.check_disk(of.disk)?;
        for _ in 0..READ_ATTEMPTS {
            let wanted = self.copy_table().sealed(of.segment)?.frames(from, max_bytes);
            if let Some(frames) = self.load(&wanted).await? {
                return Ok(frames.into_iter().map(|frame| frame.bytes).collect());
            }
        }
        Err(self.copy_table().damage(of.segment).unwrap_or(MirrorError::Moving { segment: of.segment }))
    }

    /// Reads a prefix of `wanted` from the log. `None` if a frame is no longer at its place, or if its copy is now marked as damaged.
    async fn load(&self, wanted: &[StoredFrame]) -> Result<Option<Vec<Frame>>, WalDead> {
        if let Some(last) = wanted.iter().map(|stored| stored.place).max() {
            self.0.wal.committed(last).await?;
        }
        match self.0.reader.read(wanted).await {
            Ok(frames) => Ok(Some(frames)),
            Err(ReadError::Ended(dead)) => Err(dead),
            Err(ReadError::Unreadable { place, cause }) => {
                let append = |segment, entry| self.log(&entry, Tag::Discarded { segment });
                self.copy_table().mark_unreadable(place, &cause, append);
                Ok(None)
            }
        }
    }

    /// Removes the copies of segments that are not `needed`, as the metadata has released them.
    pub fn retain(&self, needed: impl FnMut(u64) -> bool) {
        self.copy_table().retain(needed);
        self.trim();
    }

    /// Number of copies.
    pub fn copies(&self) -> usize {
        self.copy_table().copies()
    }

    /// How full its log is.
    pub fn usage(&self) -> Usage {
        self.0.wal.usage()
    }

    /// The error that has ended it, if any.
    pub fn failure(&self) -> Option<WalDead> {
        self.0.wal.failure()
    }

    /// Writes all received frames, and closes the store.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn close(&self) -> Result<(), WalDead> {
        self.0.wal.close().await
    }

    fn check_disk(&self, asked: u128) -> Result<(), MirrorError> {
        let present = self.disk();
        if asked == present { Ok(()) } else { Err(MirrorError::OtherDisk { asked, present }) }
    }

    fn log(&self, entry: &Entry, tag: Tag) -> Result<Lsn, MirrorError> {
        self.0.wal.append(entry.record(), tag).map_err(|error| match error {
            crate::AppendError::Dead(dead) => MirrorError::Dead(dead),
            other => MirrorError::Log(other.to_string()),
        })
    }

    fn append(&self, of: CopyOf, frame: Bytes) -> Result<(), MirrorError> {
        let segment = of.segment;
        let frame = Frame::check(frame).map_err(|reason| MirrorError::Damaged { segment, reason })?;
        if frame.header.identity.cluster != self.0.identity.cluster {
            let reason = "it comes from another cluster".to_owned();
            return Err(MirrorError::Damaged { segment, reason });
        }
        let (usage, bytes) = (self.0.wal.usage(), frame.bytes.len() as u64);
        let reserved = self.0.reserved_bytes;
        // Rewritten entries are in the log twice until the trim of their old files is durable. Half of the reserve is for them.
        let returning = self.0.rewriting_bytes.load(Ordering::Relaxed).max(usage.freeing_bytes);
        let kept_free = reserved - returning.min(reserved / 2);
        // Frames without records are always taken, as they announce a trim, which frees space.
        let full = frame.header.fragments > 0 && usage.room_bytes < bytes + kept_free;
        let more = if full { reserved } else { REWRITTEN_PER_BYTE * bytes };
        self.0.change_allowance(|left| (left + more).min(reserved));
        if is_nearly_full(&usage) {
            self.0.nearly_full.notify_one();
        }
        if full {
            // A discarded copy may have freed space since the last frame.
            self.trim();
            return Err(MirrorError::Full { used: usage.used_bytes, capacity: usage.capacity_bytes });
        }
        self.copy_table().accept(segment, &frame, |entry, copy| {
            let tag = Tag::Frame { progress: copy.progress.clone(), frames: frame.header.sequence + 1 };
            self.log(&entry, tag)
        })?;
        self.trim();
        Ok(())
    }

    /// Rewrites old entries while the log is nearly full, until `stopping`.
    async fn rewrite_old_entries(self, stopping: CancellationToken) -> Result<(), Infallible> {
        let working = async {
            loop {
                self.0.nearly_full.notified().await;
                while self.reclaim_space().await.unwrap_or(false) {}
            }
        };
        stopping.run_until_cancelled(working).await;
        Ok(())
    }

    /// Rewrites needed entries of the log's older half at its end, if the log is nearly full. Returns whether there were any.
    async fn reclaim_space(&self) -> Result<bool, WalDead> {
        let usage = self.0.wal.usage();
        if !is_nearly_full(&usage) {
            return Ok(false);
        }
        // Most newer entries will be trimmed before they are in the way, and their copies would take the space of the next frames. The
        // halves are measured in bytes, because a few large frames can follow thousands of small ones.
        let newer = self.0.wal.index().first_within(usage.used_bytes / 2);
        // The oldest file can exceed a half if `wal.mirror.size` was lowered.
        let middle = newer.unwrap_or(usage.committed).max(usage.oldest_file_end).min(usage.committed);
        self.rewrite(middle, self.0.rewrite_allowance.load(Ordering::Relaxed).min(REWRITTEN_BYTES)).await
    }

    /// Rewrites up to `most` bytes of the needed entries below `end`, and trims the log. Returns whether there were any.
    async fn rewrite(&self, end: Lsn, most: u64) -> Result<bool, WalDead> {
        let _turn = self.0.rewriting.lock().await;
        let wanted = self.copy_table().oldest_frames(end, most);
        // After a failed read, the next frame that an owner sends starts another attempt.
        let Some(frames) = self.load(&wanted).await? else { return Ok(false) };
        let loaded = wanted.iter().map(|stored| stored.place).zip(frames).collect();
        let Some(last) = self.append_again(end, most, loaded) else { return Ok(false) };
        // The old places are free once the new ones are durable.
        self.0.wal.committed(last).await?;
        self.trim();
        self.0.rewriting_bytes.store(0, Ordering::Relaxed);
        Ok(true)
    }

    /// Appends up to `most` bytes of the entries below `middle` that are still needed now that their frames are `loaded`.
    fn append_again(&self, middle: Lsn, most: u64, mut loaded: BTreeMap<Lsn, Frame>) -> Option<Lsn> {
        let (mut next, mut rewritten, mut last) = (Lsn(0), 0, None);
        while next < middle && rewritten < most {
            let copies = self.copy_table();
            let Some((from, entry)) = copies.needed(next..middle, &mut loaded) else { break };
            // Before the entry is in the log, as others compare the free space with this.
            self.0.rewriting_bytes.store(rewritten + entry.bytes() as u64, Ordering::Relaxed);
            let to = Arc::new(OnceLock::new());
            let Ok(place) = self.log(&entry, Tag::Moved { from, to: to.clone() }) else { break };
            to.set(place).expect("it was just made");
            (next, rewritten, last) = (Lsn(from.0 + 1), rewritten + entry.bytes() as u64, Some(place));
        }
        self.0.rewriting_bytes.store(rewritten, Ordering::Relaxed);
        self.0.change_allowance(|left| left.saturating_sub(rewritten));
        last
    }

    /// Trims entries that no copy needs.
    fn trim(&self) {
        let committed = self.0.wal.usage().committed;
        let trim_point = self.copy_table().trim_point().unwrap_or(committed);
        self.0.wal.trim(trim_point.min(committed));
    }

    fn copy_table(&self) -> MutexGuard<'_, CopyTable> {
        self.0.copies.lock()
    }
}

/// A copy that takes frames from its owner. It takes no more after this is dropped.
#[derive(Debug)]
pub struct MirrorCopy {
    store: MirrorStore,
    of: CopyOf,
}

impl MirrorCopy {
    /// Adds the next frame. [`progress`](Self::progress) counts it once it is durable.
    ///
    /// # Errors
    /// The frame was rejected. The connection to the owner must be closed.
    pub fn append(&self, frame: Bytes) -> Result<(), MirrorError> {
        self.store.append(self.of, frame)
    }

    /// The error if the copy was found to be damaged.
    pub fn damage(&self) -> Option<MirrorError> {
        self.store.copy_table().damage(self.of.segment)
    }

    /// The progress to report to the owner. The channel closes when the copy is released, or is found to be damaged.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        let copies = self.store.copy_table();
        match copies.copy(self.of.segment) {
            Some(copy) => copy.progress.subscribe(),
            // The segment was released meanwhile.
            None => watch::channel(Progress::default()).1,
        }
    }
}

impl Drop for MirrorCopy {
    fn drop(&mut self) {
        self.store.copy_table().close(self.of.segment);
    }
}

fn is_nearly_full(usage: &Usage) -> bool {
    usage.used_bytes * 100 >= usage.capacity_bytes * NEARLY_FULL_PERCENT
}

/// The log's sink.
fn durable(copies: &Mutex<CopyTable>, tags: &mut Vec<Tag>) {
    for tag in tags.drain(..) {
        match tag {
            Tag::Frame { progress, frames } => {
                progress.send_modify(|progress| progress.frames = progress.frames.max(frames));
            }
            Tag::Seal => {}
            Tag::Discarded { segment } => copies.lock().discard(segment),
            Tag::Moved { from, to } => {
                let mut copies = copies.lock();
                let to = *to.get().expect("its place was noted under the lock that is held now");
                copies.moved(from, to);
            }
        }
    }
}
