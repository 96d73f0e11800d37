//! Long polls: waiting until partitions have enough new bytes.
//!
//! A [`LongPoll`] represents one waiting fetch over any number of partitions. Each partition credits it with
//! the bytes that become readable, and the fetch wakes once, when the sum reaches its minimum. Dropping the
//! poll unregisters it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::Partition;
use crate::progress::{Progress, Readable, TransactionStep};

/// A fetch that waits for bytes.
#[derive(Debug)]
pub struct LongPoll {
    shared: Arc<Shared>,
    registrations: Vec<(Arc<Partition>, u64)>,
}

#[derive(Debug)]
struct Shared {
    /// Bytes still missing; the poll is ready at zero or less.
    missing: AtomicI64,
    ready: Notify,
}

impl Shared {
    fn credit(&self, bytes: i64) {
        if self.missing.fetch_sub(bytes, Ordering::AcqRel) <= bytes {
            self.ready.notify_one();
        }
    }

    fn wake(&self) {
        self.missing.store(0, Ordering::Release);
        self.ready.notify_one();
    }
}

impl LongPoll {
    /// Creates a poll that waits for `missing_bytes`, the fetch's minimum less the bytes already read. It
    /// waits for at least one byte.
    pub fn new(missing_bytes: usize) -> Self {
        let missing = i64::try_from(missing_bytes).unwrap_or(i64::MAX / 4).clamp(1, i64::MAX / 4);
        Self {
            shared: Arc::new(Shared { missing: AtomicI64::new(missing), ready: Notify::new() }),
            registrations: Vec::new(),
        }
    }

    /// Counts the bytes that become readable in `partition` beyond `seen`, which is the high watermark that
    /// the fetch saw, or the last stable offset with `read_committed`. Wakes immediately if the partition is
    /// already past `seen`, or is closed.
    pub fn watch(&mut self, partition: &Arc<Partition>, seen: i64, read_committed: bool) {
        let id = partition.watchers().register(self.shared.clone(), read_committed);
        self.registrations.push((partition.clone(), id));
        // Check after registering, so that no append is missed: later appends are credited, and earlier ones
        // are seen here.
        if partition.readable_end(read_committed) > seen || partition.is_closed() {
            self.shared.wake();
        }
    }

    /// Resolves when enough bytes came, or a watched partition closed. Cancel-safe.
    pub async fn ready(&self) {
        while self.shared.missing.load(Ordering::Acquire) > 0 {
            self.shared.ready.notified().await;
        }
    }
}

impl Drop for LongPoll {
    fn drop(&mut self) {
        for (partition, id) in self.registrations.drain(..) {
            partition.watchers().unregister(id);
        }
    }
}

/// The polls that wait for one partition, and how far it can be read.
#[derive(Debug)]
pub(crate) struct Watchers {
    waiting: Mutex<Waiting>,
    /// First offset of the oldest undecided transaction; [`i64::MAX`] without one. Written under the lock.
    first_undecided: AtomicI64,
}

impl Default for Watchers {
    fn default() -> Self {
        Self { waiting: Mutex::default(), first_undecided: AtomicI64::new(i64::MAX) }
    }
}

#[derive(Debug, Default)]
struct Waiting {
    next_id: u64,
    polls: BTreeMap<u64, Waiter>,
    progress: Progress,
}

#[derive(Debug)]
struct Waiter {
    poll: Arc<Shared>,
    read_committed: bool,
}

impl Watchers {
    /// Creates the watchers of a partition that starts with these open transactions.
    pub(crate) fn new(open_transactions: impl IntoIterator<Item = i64>) -> Self {
        let watchers = Self::default();
        let mut waiting = watchers.lock();
        open_transactions.into_iter().for_each(|first| waiting.progress.restore(first));
        watchers.publish(&waiting);
        drop(waiting);
        watchers
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    fn publish(&self, waiting: &Waiting) {
        let first = waiting.progress.first_undecided().unwrap_or(i64::MAX);
        self.first_undecided.store(first, Ordering::Release);
    }

    /// The first offset of the oldest transaction without a durable marker, or [`i64::MAX`]. To compare it
    /// with the high watermark, read the high watermark first: a transaction is registered here before its
    /// first batch becomes readable.
    pub(crate) fn first_undecided(&self) -> i64 {
        self.first_undecided.load(Ordering::Acquire)
    }

    fn register(&self, poll: Arc<Shared>, read_committed: bool) -> u64 {
        let mut waiting = self.lock();
        let id = waiting.next_id;
        waiting.next_id += 1;
        waiting.polls.insert(id, Waiter { poll, read_committed });
        id
    }

    fn unregister(&self, id: u64) {
        self.lock().polls.remove(&id);
    }

    /// Registers a batch before it is appended, because it may become durable before the append returns.
    pub(crate) fn appending(&self, offsets: (i64, i64), bytes: usize, turn: TransactionStep) {
        let mut waiting = self.lock();
        waiting.progress.appending(offsets, bytes, turn);
        if turn != TransactionStep::None {
            self.publish(&waiting);
        }
    }

    /// The batch of the last [`Watchers::appending`] was refused.
    pub(crate) fn refused(&self, first: i64, turn: TransactionStep) {
        let mut waiting = self.lock();
        waiting.progress.refused(first, turn);
        self.publish(&waiting);
    }

    /// Everything before `end` is durable now.
    pub(crate) fn committed(&self, end: i64) {
        let mut waiting = self.lock();
        let Readable { durable, stable } = waiting.progress.committed(end);
        self.publish(&waiting);
        for waiter in waiting.polls.values() {
            let bytes = if waiter.read_committed { stable } else { durable };
            waiter.poll.credit(i64::try_from(bytes).unwrap_or(i64::MAX / 4));
        }
    }

    /// Wakes all polls, because the partition is closing.
    pub(crate) fn wake_all(&self) {
        for waiter in self.lock().polls.values() {
            waiter.poll.wake();
        }
    }

    #[cfg(test)]
    pub(crate) fn waiting(&self) -> usize {
        self.lock().polls.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn is_ready(poll: &LongPoll) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        matches!(pin!(poll.ready()).as_mut().poll(&mut context), Poll::Ready(()))
    }

    #[test]
    fn a_poll_wakes_when_the_bytes_it_waits_for_are_there_and_not_before() {
        let watchers = Watchers::default();
        let poll = LongPoll::new(100);
        let id = watchers.register(poll.shared.clone(), false);
        for (end, bytes) in [(1, 60), (2, 39), (3, 1)] {
            watchers.appending((end - 1, end), bytes, TransactionStep::None);
        }
        watchers.committed(1);
        assert!(!is_ready(&poll));
        watchers.committed(2);
        assert!(!is_ready(&poll));
        watchers.committed(3);
        assert!(is_ready(&poll));
        watchers.unregister(id);
        assert_eq!(watchers.waiting(), 0);
    }

    #[test]
    fn a_marker_credits_read_committed_polls_with_all_that_it_made_readable() {
        let watchers = Watchers::default();
        let (committed, all) = (LongPoll::new(1_000), LongPoll::new(1_000));
        watchers.register(committed.shared.clone(), true);
        watchers.register(all.shared.clone(), false);
        watchers.appending((0, 5), 950, TransactionStep::Begin);
        watchers.committed(5);
        assert_eq!(watchers.first_undecided(), 0);
        watchers.appending((5, 6), 78, TransactionStep::End(0));
        assert!(!is_ready(&committed) && !is_ready(&all));
        watchers.committed(6);
        assert!(is_ready(&committed) && is_ready(&all));
        assert_eq!(watchers.first_undecided(), i64::MAX);
    }

    #[test]
    fn a_refused_batch_is_not_counted() {
        let watchers = Watchers::default();
        let poll = LongPoll::new(10);
        watchers.register(poll.shared.clone(), false);
        watchers.appending((0, 1), 50, TransactionStep::None);
        watchers.refused(0, TransactionStep::None);
        watchers.appending((0, 1), 5, TransactionStep::None);
        watchers.committed(1);
        assert!(!is_ready(&poll));
        // All partitions of a deleted topic close together.
        for _ in 0..9 {
            watchers.wake_all();
        }
        assert!(is_ready(&poll));
    }
}
