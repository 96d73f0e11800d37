//! The state that streams and the merger exchange.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_image::{Image, Topic};
use aquifer_types::{StreamId, TopicId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::MergePolicy;
use crate::merge_backlog::Backlog;

/// Why producers are throttled or blocked, and what an operator can do.
pub const MERGE_BACKLOG_ADVICE: &str = "merging is too far behind the uploads (store.merge.max.backlog.ranges); see \
     docs/operate/monitoring.md#merge-backlog-and-metadata-size";

type PolicySource = Box<dyn Fn(&Image, &Topic) -> MergePolicy + Send + Sync>;

/// The streams that the merger has to check, their policies, and the merger's backlog.
#[derive(Default)]
pub struct MergeQueue {
    /// The data streams whose ranges have changed since the merger's last round.
    changed: Mutex<BTreeSet<StreamId>>,
    policies: OnceLock<PolicySource>,
    woken: Notify,
    /// `None` while merging has caught up.
    backlog: Mutex<Option<Backlog>>,
    /// A copy of [`Backlog::percent`], which every produce request reads.
    backlog_percent: AtomicU64,
}

impl fmt::Debug for MergeQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MergeQueue").field("backlog", &self.backlog).finish_non_exhaustive()
    }
}

impl MergeQueue {
    /// Sets the function that derives a topic's policy from its configuration. Only the first call has an effect.
    pub fn set_policy(&self, source: PolicySource) {
        self.policies.get_or_init(|| source);
    }

    /// Queues these data streams for the merger's next round.
    pub fn note(&self, streams: impl IntoIterator<Item = StreamId>) {
        self.changed.lock().extend(streams);
    }

    /// Starts the merger's next round without waiting for `store.merge.interval.ms`.
    pub fn wake(&self) {
        self.woken.notify_one();
    }

    /// Resolves after a call of [`wake`](Self::wake).
    pub async fn woken(&self) {
        self.woken.notified().await;
    }

    /// Whether the last round has found small ranges to merge.
    pub fn is_behind(&self) -> bool {
        self.backlog.lock().is_some()
    }

    /// For how long merges have not caught up with the uploads.
    pub fn backlog(&self) -> Duration {
        self.backlog.lock().map_or(Duration::ZERO, |backlog| backlog.since.elapsed())
    }

    /// By how many ranges merging has fallen behind the uploads in that time.
    pub fn backlog_ranges(&self) -> u64 {
        self.backlog.lock().map_or(0, |backlog| backlog.ranges)
    }

    /// These ranges in percent of `store.merge.max.backlog.ranges`.
    pub fn backlog_percent(&self) -> u64 {
        self.backlog_percent.load(Ordering::Relaxed)
    }

    /// Removes and returns the streams that have changed.
    pub fn take(&self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.changed.lock())
    }

    /// Records whether a round has found small ranges to merge.
    pub fn set_behind(&self, is_behind: bool) {
        let mut backlog = self.backlog.lock();
        if is_behind {
            backlog.get_or_insert_with(|| Backlog::new(Instant::now()));
        } else if let Some(mut ended) = backlog.take() {
            ended.reduce_to(0);
            self.publish(&mut ended);
        }
    }

    /// Sets the number of ranges above which the current backlog throttles producers.
    pub fn set_backlog_limit(&self, limit: u64) {
        self.update(|backlog| backlog.limit = limit);
    }

    /// Reduces the backlog to at most this many ranges.
    pub fn reduce_backlog_to(&self, ranges: u64) {
        self.update(|backlog| backlog.reduce_to(ranges));
    }

    /// Records that a merge has replaced ranges of this total size.
    pub fn merged(&self, ranges: u64, bytes: u64) {
        self.update(|backlog| backlog.merged(ranges, bytes));
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Backlog)) {
        if let Some(backlog) = &mut *self.backlog.lock() {
            change(backlog);
            self.publish(backlog);
        }
    }

    fn publish(&self, backlog: &mut Backlog) {
        let (percent, Backlog { ranges, limit, .. }) = (backlog.percent(), *backlog);
        self.backlog_percent.store(percent, Ordering::Relaxed);
        // A backlog near its limit crosses the limit with every pass.
        if percent > 100 && !std::mem::replace(&mut backlog.is_reported, true) {
            warn!(ranges, limit, "producers are throttled, because {MERGE_BACKLOG_ADVICE}");
        } else if percent < 50 && std::mem::take(&mut backlog.is_reported) {
            info!(ranges, limit, "the merge backlog no longer throttles producers");
        }
    }

    /// The policy of a topic, which may be a deleted topic in its grace period.
    pub fn policy(&self, image: &Image, topic: TopicId) -> MergePolicy {
        self.policies
            .get()
            .zip(image.topic(topic).or_else(|| image.deleted_topic(topic).map(|deleted| &*deleted.topic)))
            .map(|(policy, topic)| policy(image, topic))
            .unwrap_or_default()
    }
}
