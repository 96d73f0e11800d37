use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aquifer_runtime::{CancellationToken, Times};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::all_copies::AllCopies;
use crate::config::WalConfig;
use crate::delays::Delays;
use crate::frame::{FRAGMENT, MAX_FRAME};
use crate::index::RecordIndex;
use crate::ring::RESERVE;
use crate::roll::Control;
use crate::watermark::{Wait, Watermark};
use crate::witness::Reached;
use crate::{AppendError, FullLimit, Lsn, Record, Usage, WalDead};

/// Maximum number of queued bytes. If the disk is slower than its users, they are refused.
const MAX_QUEUED: u64 = 64 << 20;
/// A queue of this size refills all frames that can be in flight. A longer one only delays the records behind it.
const SHORT_QUEUE: u64 = (WalConfig::MAX_IN_FLIGHT * MAX_FRAME) as u64;

/// A record, and its tag.
#[derive(Debug)]
pub(crate) struct Entry<T> {
    pub(crate) record: Record,
    pub(crate) tag: T,
}

impl<T> Entry<T> {
    /// Size of the record in a frame.
    pub(crate) fn bytes(&self) -> u64 {
        (self.record.payload.len() + FRAGMENT) as u64
    }
}

/// The state that the handles and the writer share. Locks are held only briefly, and never across an await.
#[derive(Debug)]
pub(crate) struct Shared<T> {
    queue: Mutex<Queue<T>>,
    /// Wakes the writer.
    pub(crate) wake: Notify,
    /// Wakes those who wait for a short queue.
    shortened: Notify,
    /// The end of the committed records.
    committed: Watermark,
    /// The end of the records that are synced to the local disk, in this segment or an earlier one. Never less than the committed end.
    synced: Watermark,
    /// All frames are synced, and some are not committed. The writer then sleeps until enough is queued for a frame.
    all_synced: AtomicBool,
    /// Number of commits, of frames without records too.
    commits: AtomicU64,
    /// Whether frames wait for their commit, or the segment is frozen.
    awaits_commit: AtomicBool,
    trimmed: AtomicU64,
    /// The LSN where the present segment begins.
    base: AtomicU64,
    /// Number of frames with records that were trimmed, each in the segment that was written at that time. Members have only those.
    freed_frames: AtomicU64,
    /// Whether an append was refused since the last frame, as the log or a member is full.
    short_of_room: AtomicBool,
    /// How long frames took until they were synced, and until they were committed.
    pub(crate) sync_times: Times,
    pub(crate) commit_times: Times,
    /// When the oldest unfinished write to the local disk was issued.
    pub(crate) writing_since: Mutex<Option<Instant>>,
    pub(crate) delays: Mutex<Delays>,
    /// The next content of the witness, and the notification of its changes.
    pub(crate) reached: Mutex<Reached>,
    pub(crate) advanced: Notify,
    pub(crate) all_copies: AllCopies,
    dead: OnceLock<WalDead>,
    /// Cancelled when the writer has ended.
    pub(crate) ended: CancellationToken,
    pub(crate) control: Control,
    pub(crate) index: RecordIndex,
    capacity_bytes: u64,
    /// The largest frame. None crosses the end of a file.
    frame_bytes: u64,
}

#[derive(Debug)]
struct Queue<T> {
    entries: VecDeque<Entry<T>>,
    /// Bytes in `entries`.
    fresh_bytes: u64,
    /// Bytes that are not in a frame yet: in `entries`, and taken by the writer.
    queued_bytes: u64,
    /// Bytes that are reserved for records that may not be queued yet.
    reserved_bytes: u64,
    /// The writer is woken once `fresh_bytes` reaches this.
    wake_at: u64,
    next_lsn: u64,
    closing: bool,
    /// Bytes that can be written before anything is trimmed, and the size of all files.
    room: u64,
    total: u64,
    files_used: u64,
    oldest_file: Option<(u64, u64)>,
    mirrors_percent: u64,
    window_bytes: Option<u64>,
    /// The frames that are not trimmed: the LSN after the last record of each, and its size.
    marks: VecDeque<(u64, u64)>,
    /// The sum of the sizes in `marks`.
    marked_bytes: u64,
}

/// Changes by a new frame.
pub(crate) struct Framed {
    /// Bytes that were taken from the queue.
    pub(crate) bytes: u64,
    /// The LSN after its last record.
    pub(crate) end: u64,
    pub(crate) room: u64,
    pub(crate) total: u64,
    /// Size of the files that cannot be reused before something is trimmed.
    pub(crate) files_used: u64,
    /// The trim that frees the oldest full file, and the size of that file.
    pub(crate) oldest_file: Option<(u64, u64)>,
    pub(crate) mirrors_percent: u64,
    pub(crate) window_bytes: Option<u64>,
}

impl<T> Shared<T> {
    pub(crate) fn new(
        next_lsn: u64,
        trimmed: u64,
        capacity_bytes: u64,
        file_bytes: u64,
        control: Control,
    ) -> Self {
        Self {
            queue: Mutex::new(Queue {
                entries: VecDeque::new(),
                fresh_bytes: 0,
                queued_bytes: 0,
                reserved_bytes: 0,
                wake_at: 1,
                next_lsn,
                closing: false,
                room: 0,
                total: 0,
                files_used: 0,
                oldest_file: None,
                mirrors_percent: 0,
                window_bytes: None,
                marks: VecDeque::new(),
                marked_bytes: 0,
            }),
            wake: Notify::new(),
            shortened: Notify::new(),
            committed: Watermark::new(next_lsn),
            synced: Watermark::new(next_lsn),
            all_synced: AtomicBool::new(false),
            commits: AtomicU64::new(0),
            awaits_commit: AtomicBool::new(false),
            trimmed: AtomicU64::new(trimmed),
            base: AtomicU64::new(next_lsn),
            freed_frames: AtomicU64::new(0),
            short_of_room: AtomicBool::new(false),
            sync_times: Times::default(),
            commit_times: Times::default(),
            writing_since: Mutex::new(None),
            delays: Mutex::default(),
            reached: Mutex::default(),
            advanced: Notify::new(),
            all_copies: AllCopies::default(),
            dead: OnceLock::new(),
            ended: CancellationToken::new(),
            control,
            index: RecordIndex::default(),
            capacity_bytes,
            frame_bytes: file_bytes.min(MAX_FRAME as u64),
        }
    }

    pub(crate) fn append(&self, record: Record, tag: T, reserved_bytes: u64) -> Result<Lsn, AppendError> {
        if record.payload.len() > Record::MAX_PAYLOAD {
            return Err(AppendError::TooLarge(record.payload.len()));
        }
        let entry = Entry { record, tag };
        let bytes = entry.bytes();
        let mut queue = self.queue();
        if let Some(ended) = self.refuses(&queue) {
            return Err(ended);
        }
        if bytes > reserved_bytes
            && let Some(full) = self.full(&queue, queue.reserved_bytes + bytes - reserved_bytes)
        {
            return Err(full);
        }
        queue.queued_bytes += bytes;
        queue.fresh_bytes += bytes;
        queue.entries.push_back(entry);
        let lsn = queue.next_lsn;
        queue.next_lsn += 1;
        let wake = queue.fresh_bytes >= queue.wake_at;
        if wake {
            queue.wake_at = u64::MAX;
        }
        drop(queue);
        if wake {
            self.wake.notify_one();
        }
        Ok(Lsn(lsn))
    }

    /// The error if there is no space for this many more bytes.
    fn full(&self, queue: &Queue<T>, bytes: u64) -> Option<AppendError> {
        let queued_bytes = queue.queued_bytes + bytes;
        // A record may exceed the limit if the queue is empty.
        let (limit_kind, used, limit) = if queued_bytes > MAX_QUEUED && queue.queued_bytes > 0 {
            (FullLimit::Queue, queue.queued_bytes, MAX_QUEUED)
        } else if self.space_for(queued_bytes) > queue.room {
            if !self.short_of_room.swap(true, Ordering::Relaxed) {
                self.wake.notify_one();
            }
            (FullLimit::Capacity, queue.used(), self.capacity_bytes)
        } else {
            return None;
        };
        Some(AppendError::Full { limit_kind, used, limit })
    }

    /// Lowers the space to `room`, unless the accepted records and the reservations need more.
    pub(crate) fn try_limit_space(&self, room: u64) -> bool {
        let mut queue = self.queue();
        let promised = queue.queued_bytes + queue.reserved_bytes;
        let fits = promised == 0 || self.space_for(promised) <= room;
        if fits {
            queue.room = queue.room.min(room);
        }
        fits
    }

    /// Whether there is space for this many more bytes.
    pub(crate) fn has_capacity(&self, bytes: u64) -> bool {
        let queue = self.queue();
        self.refuses(&queue).is_some() || self.full(&queue, bytes).is_none()
    }

    pub(crate) fn reserve(&self, bytes: u64) -> bool {
        let mut queue = self.queue();
        let reserved_bytes = queue.reserved_bytes + bytes;
        let fits = self.refuses(&queue).is_some() || self.full(&queue, reserved_bytes).is_none();
        if fits {
            queue.reserved_bytes = reserved_bytes;
        }
        fits
    }

    pub(crate) fn release(&self, bytes: u64) {
        self.queue().reserved_bytes -= bytes;
    }

    pub(crate) fn has_long_queue(&self) -> bool {
        self.queue().queued_bytes > SHORT_QUEUE
    }

    pub(crate) async fn queue_shortened(&self) {
        // Created before the check, so that it misses no notification.
        let shortened = self.shortened.notified();
        if self.has_long_queue() {
            self.ended.run_until_cancelled(shortened).await;
        }
    }

    /// The error if the log takes no more records.
    pub(crate) fn refusal(&self) -> Option<AppendError> {
        self.refuses(&self.queue())
    }

    fn refuses(&self, queue: &Queue<T>) -> Option<AppendError> {
        match self.dead() {
            Some(dead) => Some(dead.clone().into()),
            None => queue.closing.then_some(AppendError::Closed),
        }
    }

    /// The space that the log needs for the whole queue.
    ///
    /// Each frame takes as much of the queue as fits into it and its file. So beside the records there are at most a header, a fragment's
    /// header and padding for each full frame, for the last one, and for the end of the file.
    fn space_for(&self, queued_bytes: u64) -> u64 {
        const FRAME_COST: u64 = 2 * aquifer_disk::BLOCK as u64;
        let payload_of_frame = self.frame_bytes.saturating_sub(FRAME_COST).max(FRAME_COST / 4);
        let frames = queued_bytes / payload_of_frame + 2;
        queued_bytes + frames * FRAME_COST + RESERVE
    }

    pub(crate) async fn committed(&self, lsn: Lsn) -> Result<(), WalDead> {
        let wait = self.committed.wait(lsn.0, || self.is_over());
        self.passed(wait).await
    }

    pub(crate) async fn synced(&self, lsn: Lsn) -> Result<(), WalDead> {
        let wait = self.synced.wait(lsn.0, || self.is_over());
        // The writer sets the flag before it looks for waiters. So either it finds this one, or this one finds the flag.
        if matches!(wait, Wait::Until(_)) && self.all_synced.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
        self.passed(wait).await
    }

    async fn passed(&self, wait: Wait) -> Result<(), WalDead> {
        match wait {
            Wait::Passed => Ok(()),
            Wait::Over => Err(self.death()),
            Wait::Until(passed) => passed.await.map_err(|_| self.death()),
        }
    }

    fn is_over(&self) -> bool {
        self.ended.is_cancelled() || self.dead().is_some()
    }

    pub(crate) fn trim(&self, below: Lsn) {
        let committed = self.committed_end();
        assert!(
            below.0 <= committed,
            "a trim up to {below} beyond what is durable ({committed}) would lose records"
        );
        if self.trimmed.fetch_max(below.0, Ordering::AcqRel) < below.0 {
            let mut queue = self.queue();
            let base = self.base.load(Ordering::Relaxed);
            while let Some((end, bytes)) = queue.marks.pop_front_if(|(end, _)| *end <= below.0) {
                queue.marked_bytes -= bytes;
                self.freed_frames.fetch_add(u64::from(end > base), Ordering::Relaxed);
            }
            drop(queue);
            self.index.trim(below);
            self.wake.notify_one();
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        let queue = self.queue();
        let (oldest_end, oldest_bytes) = queue.oldest_file.unwrap_or_default();
        Usage {
            unoffloaded_bytes: queue.marked_bytes + queue.queued_bytes,
            used_bytes: queue.used(),
            room_bytes: queue.room.saturating_sub(queue.queued_bytes),
            oldest_file_end: Lsn(oldest_end),
            freeing_bytes: if oldest_end <= self.trimmed_end() { oldest_bytes } else { 0 },
            capacity_bytes: self.capacity_bytes,
            files_percent: queue.files_used * 100 / self.capacity_bytes.max(1),
            mirrors_percent: queue.mirrors_percent,
            window_bytes: queue.window_bytes,
            committed: Lsn(self.committed_end()),
            synced: Lsn(self.synced_end()),
            appended: Lsn(queue.next_lsn),
            trimmed: Lsn(self.trimmed_end()),
        }
    }

    pub(crate) fn freed_frames(&self) -> u64 {
        self.freed_frames.load(Ordering::Relaxed)
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        self.short_of_room.load(Ordering::Relaxed)
    }

    /// Notes that a frame was sent, which announces the trim.
    pub(crate) fn frame_issued(&self) {
        self.short_of_room.store(false, Ordering::Relaxed);
    }

    pub(crate) fn dead(&self) -> Option<&WalDead> {
        self.dead.get()
    }

    pub(crate) fn death(&self) -> WalDead {
        self.dead()
            .cloned()
            .unwrap_or_else(|| WalDead { reason: "the WAL was closed before the record was appended".into() })
    }

    pub(crate) async fn died(&self) -> WalDead {
        self.ended.cancelled().await;
        match self.dead() {
            Some(dead) => dead.clone(),
            None => std::future::pending().await,
        }
    }

    /// Changes the next content of the witness.
    pub(crate) fn witness(&self, change: impl FnOnce(&mut Reached)) {
        change(&mut self.reached.lock());
        self.advanced.notify_one();
    }

    pub(crate) fn close(&self) {
        self.queue().closing = true;
        self.wake.notify_one();
    }

    // For the writer.

    pub(crate) fn committed_end(&self) -> u64 {
        self.committed.end()
    }

    pub(crate) fn synced_end(&self) -> u64 {
        self.synced.end()
    }

    pub(crate) fn trimmed_end(&self) -> u64 {
        self.trimmed.load(Ordering::Acquire)
    }

    /// Moves the queue to `into`. Gives the number of bytes, and whether the log is closing.
    pub(crate) fn take(&self, into: &mut VecDeque<Entry<T>>) -> (u64, bool) {
        let mut queue = self.queue();
        if into.is_empty() {
            std::mem::swap(into, &mut queue.entries);
        } else {
            into.append(&mut queue.entries);
        }
        (std::mem::take(&mut queue.fresh_bytes), queue.closing)
    }

    /// Asks to be woken when `bytes` are queued. False if they are already.
    pub(crate) fn wake_at(&self, bytes: u64) -> bool {
        let mut queue = self.queue();
        queue.wake_at = bytes;
        queue.fresh_bytes < bytes
    }

    pub(crate) fn framed(&self, framed: &Framed) {
        let mut queue = self.queue();
        let was_long = queue.queued_bytes > SHORT_QUEUE;
        queue.queued_bytes -= framed.bytes;
        let is_shortened = was_long && queue.queued_bytes <= SHORT_QUEUE;
        queue.room = framed.room;
        queue.total = framed.total;
        queue.files_used = framed.files_used;
        queue.oldest_file = framed.oldest_file;
        queue.mirrors_percent = framed.mirrors_percent;
        queue.window_bytes = framed.window_bytes;
        if framed.bytes > 0 {
            queue.mark(framed.end, framed.bytes);
        }
        drop(queue);
        if is_shortened {
            self.shortened.notify_waiters();
        }
    }

    /// Notes the LSN where a segment begins.
    pub(crate) fn segment_begins(&self, base: u64) {
        self.base.store(base, Ordering::Relaxed);
    }

    /// Notes that the last `frames` frames are void, and that `bytes` of them are queued again.
    pub(crate) fn requeued(&self, bytes: u64, frames: usize) {
        let mut queue = self.queue();
        queue.queued_bytes += bytes;
        debug_assert!(frames <= queue.marks.len(), "uncommitted frames are never trimmed");
        let kept = queue.marks.len() - frames;
        let void_bytes = queue.marks.drain(kept..).map(|(_, bytes)| bytes).sum::<u64>();
        queue.marked_bytes -= void_bytes;
    }

    /// Counts recovered records, which are not trimmed yet.
    pub(crate) fn recovered(&self, end: u64, bytes: u64) {
        self.queue().mark(end, bytes);
    }

    /// Moves the committed end.
    pub(crate) fn commit(&self, end: u64) {
        debug_assert!(self.committed_end() <= end, "a commit is never revoked");
        debug_assert!(end <= self.queue().next_lsn, "only appended records are committed");
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.committed.advance(end);
    }

    pub(crate) fn set_awaits_commit(&self, awaits: bool) {
        self.awaits_commit.store(awaits, Ordering::Relaxed);
    }

    pub(crate) fn awaited_commit(&self) -> Option<u64> {
        self.awaits_commit.load(Ordering::Relaxed).then(|| self.commits.load(Ordering::Relaxed))
    }

    /// Moves the synced end.
    pub(crate) fn advance_synced(&self, end: u64) {
        debug_assert!(end <= self.queue().next_lsn, "only appended records are synced");
        self.synced.advance(end);
    }

    /// Whether someone waits for the local disk, which is idle. `all_synced`: all frames are synced, and some are not committed.
    pub(crate) fn is_disk_awaited(&self, all_synced: bool) -> bool {
        if self.all_synced.load(Ordering::Relaxed) != all_synced {
            self.all_synced.store(all_synced, Ordering::SeqCst);
        }
        all_synced && self.synced.is_awaited()
    }

    /// Ends the log with an error. Nothing is acknowledged any more. The first reason counts.
    pub(crate) fn die(&self, reason: String) {
        self.dead.get_or_init(|| {
            tracing::error!(reason, "the WAL has failed");
            WalDead { reason }
        });
        self.end();
    }

    /// The same when the log closes, which is no error: the local copy has all records.
    pub(crate) fn end_with(&self, reason: String) {
        self.dead.get_or_init(|| {
            tracing::info!(reason, "the WAL is stopping");
            WalDead { reason }
        });
        self.end();
    }

    /// Ends the log, and wakes all waiters.
    pub(crate) fn end(&self) {
        let mut queue = self.queue();
        queue.closing = true;
        queue.fresh_bytes = 0;
        let entries = std::mem::take(&mut queue.entries);
        drop(queue);
        drop(entries);
        self.ended.cancel();
        self.synced.release();
        self.committed.release();
        self.wake.notify_one();
    }

    fn queue(&self) -> MutexGuard<'_, Queue<T>> {
        self.queue.lock()
    }
}

impl<T> Queue<T> {
    fn mark(&mut self, end: u64, bytes: u64) {
        self.marks.push_back((end, bytes));
        self.marked_bytes += bytes;
    }

    /// Size of the queue, and of files that cannot be reused before something is trimmed.
    fn used(&self) -> u64 {
        self.total - self.room + self.queued_bytes
    }
}
