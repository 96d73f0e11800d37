//! Deleted topics in their grace period.
//!
//! Such a topic has neither a name nor partitions in the image, so nothing serves it. Its streams remain, and keep their objects. The
//! former leaders still commit the records that were in their WALs.

use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex, TopicId};
use serde::{Deserialize, Serialize};

use crate::{Image, Partition, Stream, Topic};

/// A deleted topic that can be undeleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// The topic at its deletion.
    pub topic: Arc<Topic>,
    /// Its partitions at its deletion, by index.
    pub partitions: Vec<Partition>,
    /// The entry that deleted it.
    pub deleted_at: LogIndex,
    /// When it was deleted, by the proposer's clock.
    pub deleted_ms: i64,
    /// When its grace period ends.
    pub purge_ms: i64,
}

impl Image {
    /// A deleted topic in its grace period.
    pub fn deleted_topic(&self, id: TopicId) -> Option<&DeletedTopic> {
        self.recovery.deleted.get(&id).map(AsRef::as_ref)
    }

    /// All deleted topics in their grace period, by id.
    pub fn deleted_topics(&self) -> impl Iterator<Item = &DeletedTopic> {
        self.recovery.deleted.values().map(AsRef::as_ref)
    }

    /// The bytes of a deleted topic's committed records.
    pub fn deleted_bytes(&self, deleted: &DeletedTopic) -> u64 {
        let streams = deleted.partitions.iter().filter_map(|partition| self.stream(partition.data));
        streams.map(|stream| stream.bytes).sum()
    }

    /// The leader epoch that all partitions of a topic got when it was last undeleted. Earlier epochs precede the deletion.
    pub fn undeleted_epoch(&self, topic: TopicId) -> Option<LeaderEpoch> {
        self.recovery.undeleted.get(&topic).copied()
    }

    /// The topic of a stream, which may be a deleted one or one that is being restored.
    pub fn topic_of(&self, stream: &Stream) -> &Topic {
        let unlisted = || self.unlisted(stream.topic).map(|(topic, _)| topic);
        self.topic(stream.topic).or_else(unlisted).expect("an image has the topics of its streams")
    }

    /// The partition of a stream, which may be that of such a topic.
    pub(crate) fn partition_of(&self, stream: &Stream) -> Option<&Partition> {
        match stream.deleted {
            false => self.partition(stream.topic, stream.partition),
            true => self.unlisted(stream.topic)?.1.get(usize::try_from(stream.partition).ok()?),
        }
    }

    /// A topic that has streams but is not served, and its partitions.
    fn unlisted(&self, id: TopicId) -> Option<(&Topic, &[Partition])> {
        if let Some(deleted) = self.deleted_topic(id) {
            return Some((&deleted.topic, &deleted.partitions));
        }
        let copy = self.unfinished_copies().find(|copy| copy.topic.id == id)?;
        Some((&copy.topic, &copy.partitions))
    }
}
