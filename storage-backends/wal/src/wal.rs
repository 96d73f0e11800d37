use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Histogram, Times};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::index::RecordIndex;
use crate::roll::Command;
use crate::shared::Shared;
use crate::{AppendError, Delay, Ensemble, Frozen, Host, Lsn, MirrorHealth, Notes, Record, WalDead};

/// A handle of a running log. Cheap to clone. `T` is the type of the records' tags.
#[derive(Debug)]
pub struct Wal<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Clone for Wal<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

/// The durable writes to the local disk since the log was started. Mirrors have no influence on these values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskWrites {
    /// The number of finished writes.
    pub count: u64,
    /// The sum of their durations.
    pub total: Duration,
    /// When the oldest unfinished write was issued.
    pub pending_since: Option<Instant>,
}

/// How full the log is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Size of all records that are not trimmed.
    pub unoffloaded_bytes: u64,
    /// Size of all files that cannot be reused before something is trimmed, and of queued records. The log is full when this reaches the
    /// capacity.
    pub used_bytes: u64,
    /// Bytes that can be written before something is trimmed, padding included.
    pub room_bytes: u64,
    /// The trim that releases the oldest full file, or 0 if there is no such file.
    pub oldest_file_end: Lsn,
    /// Size of that file if it is trimmed, and is released as soon as the trim is durable. Otherwise 0.
    pub freeing_bytes: u64,
    /// `wal.size` in bytes.
    pub capacity_bytes: u64,
    /// Share of the capacity in files that cannot be reused before something is trimmed, in percent. With many short segments these files
    /// are nearly empty.
    pub files_percent: u64,
    /// The utilization of the fullest mirror's window, in percent.
    pub mirrors_percent: u64,
    /// The smallest window that a mirror has granted. `None` without mirrors.
    pub window_bytes: Option<u64>,
    /// End of the committed records: enough copies have them.
    pub committed: Lsn,
    /// End of the records that are synced to the local disk.
    pub synced: Lsn,
    /// End of the appended records.
    pub appended: Lsn,
    /// End of the trimmed records.
    pub trimmed: Lsn,
}

impl Usage {
    /// The utilization, in percent, at which writers should be throttled.
    pub const THROTTLE_PERCENT: u64 = 70;
    /// The utilization, in percent, at which writers should get a retriable error.
    pub const REFUSE_PERCENT: u64 = 90;

    /// Whether writers should be throttled.
    pub fn throttle(&self) -> bool {
        self.used_bytes * 100 >= self.capacity_bytes * Self::THROTTLE_PERCENT
    }

    /// Whether writers should be refused. [`Wal::append`] itself refuses records only when the capacity is used up.
    pub fn refuse(&self) -> bool {
        self.used_bytes * 100 >= self.capacity_bytes * Self::REFUSE_PERCENT
    }
}

impl<T: Send + 'static> Wal<T> {
    pub(crate) fn new(shared: Arc<Shared<T>>) -> Self {
        Self { shared }
    }

    /// The positions of the records in the files.
    pub(crate) fn index(&self) -> &RecordIndex {
        &self.shared.index
    }

    /// Queues a record. Synchronous, without waiting for the disk. LSNs have the order of the calls.
    ///
    /// The record becomes durable later, see [`committed`](Self::committed).
    pub fn append(&self, record: Record, tag: T) -> Result<Lsn, AppendError> {
        self.append_reserved(record, tag, 0)
    }

    /// Queues a record for which the caller has [reserved](Self::reserve) `reserved_bytes`. Only the excess needs free space.
    pub fn append_reserved(&self, record: Record, tag: T, reserved_bytes: u64) -> Result<Lsn, AppendError> {
        self.shared.append(record, tag, reserved_bytes)
    }

    /// Runs an append whose record is committed only when every copy of its segment has it.
    pub fn with_all_copies<E>(&self, append: impl FnOnce() -> Result<Lsn, E>) -> Result<Lsn, E> {
        self.shared.all_copies.include(append)
    }

    /// Reserves space until [`release`](Self::release) is called. Returns false if the log is full.
    ///
    /// The reservation stays valid if the free space shrinks, as it does in a new segment until a mirror grants its window.
    #[must_use]
    pub fn reserve(&self, bytes: u64) -> bool {
        self.shared.reserve(bytes)
    }

    /// Ends a reservation, whether or not its records were appended.
    pub fn release(&self, bytes: u64) {
        self.shared.release(bytes);
    }

    /// Whether there is space for records of this many bytes in all, with [`Record::OVERHEAD`] for each: in the files, on the mirrors,
    /// and in the queue.
    pub fn has_capacity(&self, bytes: u64) -> bool {
        self.shared.has_capacity(bytes)
    }

    /// Whether more records are queued than it takes to keep the disk and the mirrors busy.
    pub fn has_long_queue(&self) -> bool {
        self.shared.has_long_queue()
    }

    /// Waits until the queue is no longer [long](Self::has_long_queue), or the log has ended. All waiters continue together, so none starves.
    pub async fn queue_shortened(&self) {
        self.shared.queue_shortened().await;
    }

    /// The error if the log takes no more records. It then stays so.
    pub fn refusal(&self) -> Option<AppendError> {
        self.shared.refusal()
    }

    /// Waits until the record at `lsn`, and all before it, are committed.
    pub async fn committed(&self, lsn: Lsn) -> Result<(), WalDead> {
        self.shared.committed(lsn).await
    }

    /// Waits until the record at `lsn`, and all before it, are synced to the local disk. They must not be read before they are
    /// [`committed`](Self::committed), and are lost if this process ends and the mirrors do not have them. This stays true after a
    /// segment roll, as the old segment has them.
    pub async fn synced(&self, lsn: Lsn) -> Result<(), WalDead> {
        self.shared.synced(lsn).await
    }

    /// Trims everything below `below`, recovered segments included, as it is offloaded.
    ///
    /// Space becomes free in whole files, after a durable frame has announced the trim. A smaller value than before changes nothing.
    ///
    /// # Panics
    /// If `below` lies beyond the committed end, as that would lose records.
    pub fn trim(&self, below: Lsn) {
        self.shared.trim(below);
    }

    /// Notes that the records below `below` are offloaded, so that damage to them is no loss even before they are trimmed.
    pub fn offloaded(&self, below: Lsn) {
        debug_assert!(below.0 <= self.shared.committed_end(), "only committed records are offloaded");
        self.shared.witness(|reached| reached.offloaded = reached.offloaded.max(below.0));
    }

    /// Replaces the [notes](crate::Opened::notes). They become durable within about a second.
    pub fn set_notes(&self, notes: Notes) {
        self.shared.witness(|reached| reached.notes = notes);
    }

    /// How full the log is.
    pub fn usage(&self) -> Usage {
        self.shared.usage()
    }

    /// The number of the commit that the log is waiting for, or `None` if all frames are committed and the segment is not frozen.
    ///
    /// Frames without records count too. A number that does not change therefore reveals a log that cannot commit even while it is idle.
    pub fn awaited_commit(&self) -> Option<u64> {
        self.shared.awaited_commit()
    }

    /// How long frames took until they were synced to the local disk, and until they were committed.
    pub fn write_times(&self) -> [Histogram; 2] {
        [&self.shared.sync_times, &self.shared.commit_times].map(Times::histogram)
    }

    /// The writes to the local disk, including unfinished ones.
    pub fn disk_writes(&self) -> DiskWrites {
        let synced = self.shared.sync_times.histogram();
        DiskWrites {
            count: synced.count(),
            total: Duration::from_secs_f64(synced.total_seconds),
            pending_since: *self.shared.writing_since.lock(),
        }
    }

    /// How long each copy has held up commits since the previous call. It is empty without mirrors.
    pub fn take_delays(&self) -> BTreeMap<Host, Delay> {
        self.shared.delays.lock().take()
    }

    /// Freezes the present segment: nothing is committed in it any more. This is the first half of a segment roll. The segment is then
    /// closed at the returned end, and the log [resumes](Self::resume) in another one.
    ///
    /// # Errors
    /// The log is dead or closed.
    pub async fn freeze(&self) -> Result<Frozen, WalDead> {
        let (sender, receiver) = oneshot::channel();
        self.order(Command::Freeze(sender)).await?;
        receiver.await.map_err(|_| self.shared.death())
    }

    /// Resumes in `segment`. Records that were appended and not committed are written again, with the same LSNs.
    ///
    /// # Errors
    /// The log is dead or closed.
    ///
    /// # Panics
    /// The writer panics, which ends the log, if the log is not frozen, or `segment` is not newer than the present one.
    pub async fn resume(&self, segment: u64, ensemble: Ensemble) -> Result<(), WalDead> {
        self.order(Command::Resume(segment, Box::new(ensemble))).await
    }

    /// Replaces all files that have been written, so that no earlier record remains in the directory. It ends only after the caller has
    /// [trimmed](Self::trim) these records, and those that are appended until the log has begun a new file.
    ///
    /// Earlier releases cannot recover a log while it is being scrubbed.
    ///
    /// # Errors
    /// The log is dead or closed.
    pub async fn scrub(&self) -> Result<(), WalDead> {
        let (sender, receiver) = oneshot::channel();
        self.order(Command::Scrub(sender)).await?;
        receiver.await.map_err(|_| self.shared.death())
    }

    /// Tells the mirrors about the latest trim, which an idle log would otherwise keep to itself.
    ///
    /// # Errors
    /// The log is dead or closed.
    pub async fn announce_trim(&self) -> Result<(), WalDead> {
        self.order(Command::AnnounceTrim).await
    }

    async fn order(&self, order: Command) -> Result<(), WalDead> {
        tokio::select! {
            biased;
            sent = self.shared.control.commands.send(order) => sent.map_err(|_| self.shared.death()),
            () = self.shared.ended.cancelled() => Err(self.shared.death()),
        }
    }

    /// Ends the log at once, as another broker takes over its segment. Nothing is acknowledged any more.
    pub fn fence(&self, reason: &str) {
        self.shared.die(reason.to_owned());
    }

    /// The state of the present segment's mirrors, for the task that rolls.
    pub fn mirror_health(&self) -> watch::Receiver<MirrorHealth> {
        self.shared.control.health.subscribe()
    }

    /// The error that has ended this log, if any.
    pub fn failure(&self) -> Option<WalDead> {
        self.shared.dead().cloned()
    }

    /// Resolves when an error has ended this log. Never after a successful close.
    pub async fn died(&self) -> WalDead {
        self.shared.died().await
    }

    /// Refuses further appends, and returns when all records are committed and the writer has ended.
    pub async fn close(&self) -> Result<(), WalDead> {
        self.shared.close();
        self.shared.ended.cancelled().await;
        self.failure().map_or(Ok(()), Err)
    }
}
