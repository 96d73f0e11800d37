//! The interface through which the Kafka server passes requests to the source of a link. Neither depends on the other.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_partition::Partition;
use aquifer_record::RecordError;
use aquifer_types::TopicId;
use bytes::Bytes;
use futures::future::BoxFuture;

/// A produced batch for a topic that follows its source.
#[derive(Clone, Debug)]
pub struct ForwardedBatch {
    /// The topic.
    pub topic: TopicId,
    /// The index of the partition.
    pub index: i32,
    /// The batch as the producer sent it.
    pub records: Bytes,
}

/// The source's response to a forwarded batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// The source has stored the batch.
    Stored {
        /// The offset of its first record.
        base_offset: i64,
        /// The append time, or -1.
        log_append_time_ms: i64,
        /// The first offset of the source's log.
        log_start_offset: i64,
    },
    /// Kafka's error code, a message, and the records that are at fault.
    Failed(i16, String, Vec<RecordError>),
    /// The batch must be offered again, because it waits for an earlier batch or for a change of the topic's state.
    Held,
    /// The batch may be offered again, because the source is unavailable for this reason. If it is idempotent, it may have been stored.
    Unavailable(String),
}

/// A lookup of ListOffsets in a partition that follows its source.
#[derive(Clone, Copy, Debug)]
pub struct OffsetQuery {
    /// The topic.
    pub topic: TopicId,
    /// The index of the partition.
    pub index: i32,
    /// A time, or one of the protocol's special values.
    pub timestamp: i64,
    /// Whether the log ends at the last stable offset.
    pub read_committed: bool,
}

/// The result of an [`OffsetQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceOffset {
    /// The source's response.
    Found {
        /// The offset, or -1.
        offset: i64,
        /// The timestamp of its record, or -1.
        timestamp_ms: i64,
    },
    /// The copy's result applies: the partition is stopped, or the source is lost or does not support the query.
    OnlyCopy,
    /// The client must retry.
    Unknown,
}

/// The end of a transaction, as a client requests it.
#[derive(Clone, Copy, Debug)]
pub struct SourceTransaction<'a> {
    /// The transactional id.
    pub id: &'a str,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// Whether to commit or to abort.
    pub commit: bool,
    /// The version of the client's EndTxn request, which selects the transaction protocol.
    pub version: i16,
}

/// A topic that a client requests.
#[derive(Clone, Debug, Default)]
pub struct TopicCreation {
    /// The name.
    pub name: String,
    /// The number of partitions, or `None` for the default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the default.
    pub replication_factor: Option<i16>,
    /// The topic's own configs.
    pub configs: Vec<(String, String)>,
}

/// How a client requests topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreationMode {
    /// By naming them in a Metadata request. The source's `auto.create.topics.enable` applies.
    Automatic,
    /// As with CreateTopics.
    Explicit,
    /// The same, but no topic is created.
    ValidateOnly,
}

/// Why a change was not made on the source, or may not have been.
#[derive(Clone, Debug)]
pub struct SourceRefusal {
    /// Kafka's error code for the client.
    pub code: i16,
    /// The message for the client.
    pub message: String,
}

/// The number of partitions and the replication factor of new topics, by name. They are -1 for [`CreationMode::Automatic`].
pub type SourceCreations = BTreeMap<String, Result<(i32, i16), SourceRefusal>>;

/// The requests that concern the sources of links.
pub trait LinkGateway: Send + Sync {
    /// Sends a connection's batches to the source in order, and returns one result for each. `limit` is the producer's timeout.
    ///
    /// Only a stopping broker may drop the future early, because a promotion would not wait for the batches in flight.
    fn forward(
        &self,
        batches: Vec<ForwardedBatch>,
        acks: i16,
        limit: Duration,
    ) -> BoxFuture<'_, Vec<Forwarded>>;

    /// Decides whether a group may have members and commit offsets here. Before the first admission, its positions are copied once more.
    ///
    /// # Errors
    /// Why the group must wait, for example because it has members on the source.
    fn admit_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Gives a moved group the source's positions in partitions that were linked after its admission. A share group names no partitions.
    ///
    /// # Errors
    /// Why the group must not begin to consume the partitions yet.
    fn complete_group<'a>(
        &'a self,
        group: &'a str,
        partitions: Option<&'a [(&'a str, i32)]>,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Copies the positions of a group that has not moved, if the source responds soon.
    fn refresh_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, ()>;

    /// Creates those of the topics that belong to a source there, and returns when their copies are in this broker's image. The caller
    /// has authorized the client, and creates the topics that have no result itself.
    fn create_topics<'a>(
        &'a self,
        topics: &'a [TopicCreation],
        mode: CreationMode,
    ) -> BoxFuture<'a, SourceCreations>;

    /// Deletes the source's records of a following partition before `offset`, where -1 means the source's high watermark. Returns that
    /// offset, which the copy has reached.
    ///
    /// # Errors
    /// The topic is no repartition topic, the source has refused or is unreachable, or the copy is stopped or far behind.
    fn delete_records<'a>(
        &'a self,
        partition: &'a Partition,
        offset: i64,
    ) -> BoxFuture<'a, Result<i64, SourceRefusal>>;

    /// Looks up offsets with requests that reach the source after this call. Returns one result for each query, in order, within seconds.
    fn source_offsets(&self, queries: Vec<OffsetQuery>) -> BoxFuture<'_, Vec<SourceOffset>>;

    /// Ends a transaction on the source that began it. Returns the error code, and the next producer id and epoch. `None` if no source
    /// knows the producer.
    fn end_transaction<'a>(
        &'a self,
        transaction: SourceTransaction<'a>,
    ) -> BoxFuture<'a, Option<(i16, i64, i16)>>;
}
