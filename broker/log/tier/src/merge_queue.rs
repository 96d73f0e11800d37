//! The state that streams and the merger exchange.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use aquifer_image::{Image, Topic};
use aquifer_types::{StreamId, TopicId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::MergePolicy;

type PolicySource = Box<dyn Fn(&Image, &Topic) -> MergePolicy + Send + Sync>;

/// The streams that the merger has to check, their policies, and the merger's backlog.
#[derive(Default)]
pub struct MergeQueue {
    /// The data streams whose ranges have changed since the merger's last round.
    changed: Mutex<BTreeSet<StreamId>>,
    policies: OnceLock<PolicySource>,
    /// Since when every round has found small ranges to merge.
    behind_since: Mutex<Option<Instant>>,
}

impl fmt::Debug for MergeQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MergeQueue").field("behind_since", &self.behind_since).finish_non_exhaustive()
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

    /// For how long merges have not caught up with the uploads.
    pub fn backlog(&self) -> Duration {
        self.behind_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Removes and returns the streams that have changed.
    pub fn take(&self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.changed.lock())
    }

    /// Records whether a round has found small ranges to merge.
    pub fn set_behind(&self, is_behind: bool) {
        let mut since = self.behind_since.lock();
        *since = is_behind.then(|| since.unwrap_or_else(Instant::now));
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
