//! Divides the link's rate, so that the clients of current partitions do not notice the copy of history.
//!
//! The source serves the partitions of a fetch in turn, so each [`Priority`] has its own lanes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::RateLimiter;
use aquifer_types::TopicId;
use tokio::time::{Instant, sleep, sleep_until};

use crate::tracked::{Priority, Tracked};

/// How much unused time the rate limit saves. One fetch takes at most this much of the rate.
const BURST: Duration = Duration::from_millis(250);
/// A current partition may be behind for this time before it counts as a backlog.
const GRACE: Duration = Duration::from_secs(1);
/// The small backlogs together take at most this much of the rate.
const SMALL_BACKLOGS: Duration = Duration::from_secs(2);
/// The size of an offset until a batch of the topic has arrived. It is low, because the first fetch corrects a priority that is too high.
const ASSUMED_OFFSET_BYTES: u64 = 100;
/// How long a lane of history yields to the higher priorities. Its fetches also measure the lag.
const MAX_YIELD: Duration = Duration::from_secs(10);

/// A broker's share of the link's rate.
pub(super) struct Rate {
    pub(super) bytes_per_second: u64,
    /// Each limiter counts the bytes of its own and of all higher priorities.
    current: RateLimiter,
    small: RateLimiter,
    all: RateLimiter,
}

impl Rate {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        let limiter = || RateLimiter::new(bytes_per_second as f64).with_burst(BURST);
        Self { bytes_per_second, current: limiter(), small: limiter(), all: limiter() }
    }

    fn bytes_in(&self, time: Duration) -> u64 {
        (self.bytes_per_second as f64 * time.as_secs_f64()) as u64
    }

    /// The limit of one fetch. Lanes that wait for the same limiter share it in proportion to this size.
    pub(super) fn fetch_bytes(&self, priority: Priority) -> usize {
        self.bytes_in(if priority == Priority::History { BURST / 4 } else { BURST }) as usize
    }

    /// Counts the bytes of a fetch, and waits until its lane may fetch again.
    pub(super) async fn spend(&self, priority: Priority, bytes: u64) {
        let within_rate = self.all.reserve(bytes);
        match priority {
            Priority::Current => {
                self.small.reserve(bytes);
                self.current.acquire(bytes).await;
            }
            Priority::SmallBacklog => self.small.acquire(bytes).await,
            Priority::NextBacklog | Priority::History => {
                sleep_until(within_rate).await;
                while self.small.reserve(0) > Instant::now() && within_rate.elapsed() < MAX_YIELD {
                    sleep(BURST).await;
                }
            }
        }
    }
}

/// The partitions of a topic that are behind.
#[derive(Default)]
struct Backlog<'a> {
    partitions: Vec<&'a Tracked>,
    offsets: u64,
    offset_bytes: Option<u64>,
}

/// Updates the priorities of the partitions that are copied.
pub(super) fn update<'a>(partitions: impl Iterator<Item = &'a Arc<Tracked>>, rate: &Rate) {
    let mut topics = BTreeMap::<TopicId, Backlog<'_>>::new();
    for tracked in partitions {
        let mut state = tracked.state.lock();
        let is_active = state.is_copied(tracked.key.1) && state.failure.is_none();
        let Some(source_end) = state.source_end.filter(|_| is_active) else { continue };
        let offsets = source_end - tracked.partition.log_end_offset().max(state.source_start);
        let was_current =
            state.current_ms.is_some() && state.behind_since.is_none_or(|at| at.elapsed() < GRACE);
        if offsets <= 0 || was_current {
            state.priority = Priority::Current;
            continue;
        }
        let backlog = topics.entry(tracked.key.0).or_default();
        backlog.partitions.push(tracked);
        backlog.offsets = backlog.offsets.saturating_add(offsets.unsigned_abs());
        backlog.offset_bytes = backlog.offset_bytes.max(state.offset_bytes);
    }
    let bytes = |it: &Backlog<'_>| it.offsets.saturating_mul(it.offset_bytes.unwrap_or(ASSUMED_OFFSET_BYTES));
    let mut backlogs: Vec<_> = topics.into_values().collect();
    backlogs.sort_by_key(bytes);
    for (backlog, priority) in backlogs.iter().zip(rank(backlogs.iter().map(bytes), rate)) {
        backlog.partitions.iter().for_each(|tracked| tracked.state.lock().priority = priority);
    }
}

/// The priorities of backlogs with these sizes, which are in ascending order.
fn rank(sizes: impl Iterator<Item = u64>, rate: &Rate) -> impl Iterator<Item = Priority> {
    let mut remaining = Some(rate.bytes_in(SMALL_BACKLOGS));
    sizes.map(move |bytes| {
        let Some(before) = remaining else { return Priority::History };
        remaining = before.checked_sub(bytes);
        if remaining.is_some() { Priority::SmallBacklog } else { Priority::NextBacklog }
    })
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::timeout;

    use super::Priority::{Current, History, NextBacklog, SmallBacklog};
    use super::*;

    #[test]
    fn many_small_backlogs_are_history_too() {
        let ranked: Vec<_> = rank([10, 900, 900, 900, 900].into_iter(), &Rate::new(1000)).collect();
        assert_eq!(ranked, [SmallBacklog, SmallBacklog, SmallBacklog, NextBacklog, History]);
    }

    /// The percentage of the rate that each lane gets, if it wants this percentage.
    async fn shares(lanes: &[(Priority, u32)]) -> Vec<u64> {
        let rate = &Rate::new(1000);
        let lanes = lanes.iter().map(|&(priority, wanted)| async move {
            let (mut total, bytes) = (0, rate.fetch_bytes(priority) as u64);
            let copy = async {
                loop {
                    let next = Instant::now() + Duration::from_millis(100 * bytes) / wanted;
                    rate.spend(priority, bytes).await;
                    sleep_until(next).await;
                    total += bytes;
                }
            };
            let _ = timeout(Duration::from_secs(1000), copy).await;
            (total + 5_000) / 10_000
        });
        join_all(lanes).await
    }

    #[tokio::test(start_paused = true)]
    async fn history_gets_the_rest_of_the_rate() {
        assert_eq!(shares(&[(Current, 50), (NextBacklog, 999), (History, 999)]).await, [50, 40, 10]);
        assert_eq!(shares(&[(Current, 20), (SmallBacklog, 999)]).await, [20, 80]);
        assert_eq!(shares(&[(Current, 999)]).await, [100]);
    }
}
