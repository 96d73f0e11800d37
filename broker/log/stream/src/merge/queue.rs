//! What the rest of the broker tells the merger, and learns from it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use aquifer_image::{Image, Topic};
use aquifer_types::{StreamId, TopicId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::MergePolicy;
use crate::Streams;

type PolicySource = Box<dyn Fn(&Image, &Topic) -> MergePolicy + Send + Sync>;

#[derive(Default)]
pub(crate) struct MergeQueue {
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
    /// Asks the merger to look at these data streams.
    pub(crate) fn note(&self, streams: impl IntoIterator<Item = StreamId>) {
        self.changed.lock().extend(streams);
    }

    /// For how long merges have not caught up with the uploads.
    pub(crate) fn backlog(&self) -> Duration {
        self.behind_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn take(&self) -> BTreeSet<StreamId> {
        std::mem::take(&mut self.changed.lock())
    }

    pub(super) fn set_behind(&self, is_behind: bool) {
        let mut since = self.behind_since.lock();
        *since = is_behind.then(|| since.unwrap_or_else(Instant::now));
    }

    pub(super) fn policy(&self, image: &Image, topic: TopicId) -> MergePolicy {
        self.policies
            .get()
            .zip(image.topic(topic).or_else(|| image.deleted_topic(topic).map(|deleted| &*deleted.topic)))
            .map(|(policy, topic)| policy(image, topic))
            .unwrap_or_default()
    }
}

impl Streams {
    /// Sets the function that derives a topic's merge policy from its configuration. Only the first call has an effect. Without it, all
    /// topics are merged as if they had unlimited retention.
    pub fn set_merge_policy(&self, policy: impl Fn(&Image, &Topic) -> MergePolicy + Send + Sync + 'static) {
        self.0.merging.policies.get_or_init(|| Box::new(policy));
    }
}
