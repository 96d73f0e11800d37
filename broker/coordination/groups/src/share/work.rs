//! The calls to the share coordinator that a share group has decided on.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use aquifer_share_state::{ShareKey, ShareStateError, ShareStates};
use aquifer_types::TopicId;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;
use uuid::Uuid;

/// Work is abandoned after this time. A heartbeat waits for its work, so this is well below the timeouts of clients.
pub(super) const LIMIT_MS: i64 = 10_000;
const TOPICS_AT_ONCE: usize = 32;
const PARTITIONS_AT_ONCE: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Work {
    /// Identifies the group's lease.
    pub(super) token: Uuid,
    /// The lowest state epoch for new state.
    pub(super) state_epoch: i32,
    pub(super) topics: Vec<TopicWork>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TopicWork {
    pub(super) id: TopicId,
    /// The state of the partitions below this index is deleted first.
    pub(super) deleted_partitions: i32,
    /// The partitions that are then initialized.
    pub(super) starts: Vec<(i32, Start)>,
}

/// How a partition is initialized, with its start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Keeps the state that the partition may have.
    Create(i64),
    /// Replaces that state.
    Reset(i64),
}

impl Work {
    /// Returns the topics for which all calls have succeeded.
    pub(super) async fn run(&self, group_id: &str, states: &ShareStates) -> BTreeSet<TopicId> {
        let group: Arc<str> = group_id.into();
        let topics: Vec<_> = self.topics.iter().map(|topic| self.run_topic(&group, topic, states)).collect();
        let limit = sleep(Duration::from_millis(LIMIT_MS.unsigned_abs()));
        let results: Vec<_> =
            stream::iter(topics).buffer_unordered(TOPICS_AT_ONCE).take_until(limit).collect().await;
        results.into_iter().flatten().collect()
    }

    async fn run_topic(&self, group: &Arc<str>, topic: &TopicWork, states: &ShareStates) -> Option<TopicId> {
        let key = |index| ShareKey::new(Arc::clone(group), topic.id, index);
        let delete = |index| {
            let key = key(index);
            async move { states.delete(&key).await }
        };
        let start = |(index, start)| self.start(key(index), start, states);
        let result = async {
            all((0..topic.deleted_partitions).map(delete)).await?;
            all(topic.starts.clone().into_iter().map(start)).await
        };
        match result.await {
            // The topic was deleted meanwhile, together with its state.
            Ok(()) | Err(ShareStateError::UnknownPartition) => Some(topic.id),
            Err(error) => {
                tracing::warn!(group = &**group, topic = %topic.id, "could not change the share state: {error}");
                None
            }
        }
    }

    async fn start(&self, key: ShareKey, start: Start, states: &ShareStates) -> Result<(), ShareStateError> {
        match start {
            Start::Create(offset) => states.create(&key, self.state_epoch, offset).await,
            Start::Reset(offset) => {
                // Only a higher epoch replaces the state and fences the copy of the partition's leader.
                let above =
                    states.summary(&key).await?.map_or(0, |state| state.state_epoch.saturating_add(1));
                states.initialize(&key, self.state_epoch.max(above), offset).await
            }
        }
    }
}

/// Runs the calls concurrently until one fails.
async fn all<F>(calls: impl Iterator<Item = F>) -> Result<(), ShareStateError>
where
    F: Future<Output = Result<(), ShareStateError>>,
{
    stream::iter(calls).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await
}
