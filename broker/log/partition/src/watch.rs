//! Long polls: waiting until partitions have enough new bytes.
//!
//! A [`LongPoll`] represents one waiting fetch over any number of partitions. Each partition credits it with
//! the bytes that become readable, and the fetch wakes once, when the sum reaches its minimum. Dropping the
//! poll unregisters it.
//!
//! A [`Subscription`] outlives its polls, and names the partitions that have changed. A fetch session thus needs to visit only those.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::progress::{Progress, Readable, TransactionStep};
use crate::{Partition, ReadResult};

/// A fetch that waits for bytes.
#[derive(Debug)]
pub struct LongPoll {
    shared: Arc<Shared>,
    registrations: Vec<(Arc<Partition>, u64)>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Bytes still missing; the poll is ready at zero or less.
    missing: AtomicI64,
    ready: Notify,
    /// The keys of the subscribed partitions that have changed.
    news: Mutex<Vec<u64>>,
}

impl Shared {
    fn credit(&self, bytes: i64) {
        if self.missing.fetch_sub(bytes, Ordering::AcqRel) <= bytes {
            self.ready.notify_waiters();
        }
    }

    fn wake(&self) {
        self.missing.store(0, Ordering::Release);
        self.ready.notify_waiters();
    }
}

impl LongPoll {
    /// Creates a poll that waits for `missing_bytes`, the fetch's minimum less the bytes already read. It
    /// waits for at least one byte.
    pub fn new(missing_bytes: usize) -> Self {
        Subscription::default().long_poll(missing_bytes)
    }

    /// Counts the bytes that become readable in `partition` beyond `seen`, which is the high watermark that
    /// the fetch saw, or the last stable offset with `read_committed`. Wakes immediately if the partition is
    /// already past `seen`, or is closed.
    pub fn watch(&mut self, partition: &Arc<Partition>, seen: i64, read_committed: bool) {
        let id = partition.watchers().register(Waiter::of_poll(&self.shared, read_committed));
        self.registrations.push((partition.clone(), id));
        // Check after registering, so that no append is missed: later appends are credited, and earlier ones
        // are seen here.
        if partition.readable_end(read_committed) > seen || partition.is_closed() {
            self.shared.wake();
        }
    }

    /// Resolves when enough bytes came, or a watched partition closed. Cancel-safe.
    pub async fn ready(&self) {
        loop {
            // It is created before the check, so that it misses no notification.
            let notified = self.shared.ready.notified();
            if self.shared.missing.load(Ordering::Acquire) <= 0 {
                return;
            }
            notified.await;
        }
    }
}

impl Drop for LongPoll {
    fn drop(&mut self) {
        self.shared.missing.store(0, Ordering::Release);
        for (partition, id) in self.registrations.drain(..) {
            partition.watchers().unregister(id);
        }
    }
}

/// Collects the changes of partitions that a consumer has read to their end. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Subscription(Arc<Shared>);

/// One partition of a [`Subscription`]. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscribed {
    /// A session that its client has abandoned must not keep a closed partition in memory.
    partition: Weak<Partition>,
    id: u64,
}

impl Subscription {
    /// Reports `key` once, as soon as a repetition of the read that returned `seen` could have another result.
    pub fn add(
        &self,
        key: u64,
        partition: &Arc<Partition>,
        seen: &ReadResult,
        leader_epoch: i32,
    ) -> Subscribed {
        let waiter = Waiter::of_poll(&self.0, seen.aborted.is_some());
        let id =
            partition.watchers().register(Waiter { unreported: Some(key), is_subscribed: true, ..waiter });
        // As in `LongPoll::watch`, the check follows the registration.
        if partition.high_watermark() != seen.high_watermark
            || partition.last_stable_offset() != seen.last_stable_offset
            || partition.log_start_offset() != seen.log_start_offset
            || partition.check_leader_epoch(Some(leader_epoch)).is_err()
            || partition.is_closed()
        {
            self.0.news.lock().push(key);
        }
        Subscribed { partition: Arc::downgrade(partition), id }
    }

    /// The keys that were reported since the previous call. A key may be repeated, or belong to a partition that was unsubscribed.
    pub fn take_news(&self) -> Vec<u64> {
        std::mem::take(&mut self.0.news.lock())
    }

    /// Like [`LongPoll::new`], but the poll also counts the bytes of the subscribed partitions. It is ready if there is news already.
    pub fn long_poll(&self, missing_bytes: usize) -> LongPoll {
        let missing = i64::try_from(missing_bytes).unwrap_or(i64::MAX / 4).clamp(1, i64::MAX / 4);
        self.0.missing.store(missing, Ordering::Release);
        if !self.0.news.lock().is_empty() {
            self.0.wake();
        }
        LongPoll { shared: self.0.clone(), registrations: Vec::new() }
    }
}

impl Drop for Subscribed {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            partition.watchers().unregister(self.id);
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
    is_subscribed: bool,
    /// The key of a subscribed partition, until its first change.
    unreported: Option<u64>,
}

impl Waiter {
    fn of_poll(poll: &Arc<Shared>, read_committed: bool) -> Self {
        Self { poll: poll.clone(), read_committed, is_subscribed: false, unreported: None }
    }

    fn report(&mut self) {
        if let Some(key) = self.unreported.take() {
            self.poll.news.lock().push(key);
        }
    }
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

    fn register(&self, waiter: Waiter) -> u64 {
        let mut waiting = self.lock();
        let id = waiting.next_id;
        waiting.next_id += 1;
        waiting.polls.insert(id, waiter);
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
        waiting.polls.retain(|_, waiter| {
            let bytes = if waiter.read_committed { stable } else { durable };
            waiter.report();
            waiter.poll.credit(i64::try_from(bytes).unwrap_or(i64::MAX / 4));
            // The subscription's next poll will find the news, so an abandoned session costs later commits nothing.
            !waiter.is_subscribed || waiter.poll.missing.load(Ordering::Acquire) > 0
        });
    }

    /// Wakes all polls, because the partition is closing, or has a new leader epoch or log start offset.
    pub(crate) fn wake_all(&self) {
        for waiter in self.lock().polls.values_mut() {
            waiter.report();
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
        let id = watchers.register(Waiter::of_poll(&poll.shared, false));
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
        watchers.register(Waiter::of_poll(&committed.shared, true));
        watchers.register(Waiter::of_poll(&all.shared, false));
        watchers.appending((0, 5), 950, TransactionStep::Begin);
        watchers.committed(5);
        assert_eq!(watchers.first_undecided(), 0);
        watchers.appending((5, 6), 78, TransactionStep::End(0));
        assert!(!is_ready(&committed) && !is_ready(&all));
        watchers.committed(6);
        assert!(is_ready(&committed) && is_ready(&all));
        assert_eq!(watchers.first_undecided(), i64::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn overlapping_polls_of_one_subscription_both_wake() {
        let subscription = Subscription::default();
        let polls = [subscription.long_poll(1), subscription.long_poll(1)];
        let all =
            async { tokio::join!(polls[0].ready(), polls[1].ready(), async { subscription.0.credit(1) }) };
        let began = tokio::time::Instant::now();
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), all).await;
        assert!(began.elapsed().is_zero());
    }

    #[test]
    fn a_refused_batch_is_not_counted() {
        let watchers = Watchers::default();
        let poll = LongPoll::new(10);
        watchers.register(Waiter::of_poll(&poll.shared, false));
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
