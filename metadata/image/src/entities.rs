//! The entities of the image. They are plain data, which the image keeps consistent.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aquifer_types::{
    BrokerEpoch, DiskId, LeaderEpoch, LogIndex, NodeId, ObjectId, SegmentId, StoreId, StreamId, TopicId,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// How a listener protects its connections: Kafka's `security.protocol`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityProtocol {
    /// `PLAINTEXT`
    Plaintext,
    /// `SSL`
    Ssl,
    /// `SASL_PLAINTEXT`
    SaslPlaintext,
    /// `SASL_SSL`
    SaslSsl,
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        })
    }
}

/// An advertised listener of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Listener name, as in `listeners`.
    pub listener: String,
    /// The host name that clients resolve.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Protection of the connections.
    pub security: SecurityProtocol,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// Its node id.
    pub node: NodeId,
    /// Its present registration.
    pub epoch: BrokerEpoch,
    /// The process that registered.
    pub incarnation: Uuid,
    /// The client endpoints, and pseudo-endpoints such as those for [`Broker::supported`].
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The disk for mirrors of other brokers' WAL segments, if the broker offers one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_disk: Option<DiskId>,
    /// The broker's object store, once the broker has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreId>,
    /// The entry that fenced the broker. Its proposals are rejected until the node registers again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<LogIndex>,
    /// Set while the broker leaves service: it receives no new partitions, and its partitions move to other
    /// brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<Leaving>,
}

/// How a broker leaves service. A longer-lasting state can replace a shorter one, but not the reverse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Leaving {
    /// The process is shutting down. Lasts until the node registers again.
    Stop,
    /// An operator drained the broker. Lasts until the broker is resumed.
    Drain,
    /// Permanent: the broker is unregistered once nothing depends on it.
    Decommission,
}

impl Endpoint {
    /// The name of the pseudo-endpoint that marks a starting broker. It is an endpoint because older releases
    /// keep unknown endpoints but drop unknown fields.
    const STARTING: &str = "starting:";

    pub(crate) fn starting() -> Self {
        let (listener, host) = (Self::STARTING.to_owned(), String::new());
        Self { listener, host, port: 0, security: SecurityProtocol::Plaintext }
    }
}

impl Broker {
    /// Whether the broker is considered alive.
    pub fn is_live(&self) -> bool {
        self.fenced.is_none()
    }

    /// Whether the broker serves clients: it is live and has finished starting.
    pub fn serves(&self) -> bool {
        self.is_live() && self.endpoint(Endpoint::STARTING).is_none()
    }

    /// Whether the broker may receive new partitions.
    pub fn accepts_partitions(&self) -> bool {
        self.serves() && self.leaving.is_none()
    }

    /// The endpoint of a listener name, which brokers may spell in different cases.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener.eq_ignore_ascii_case(listener))
    }
}

/// A topic. Its partitions are [`Image::partitions_of`](crate::Image::partitions_of).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub name: Arc<str>,
    /// Partitions `0 .. partition_count`.
    pub partition_count: i32,
    /// The number of replicas that clients see, which also limits `min.insync.replicas`. It does not set the number of copies.
    pub replication_factor: i16,
    /// Dynamic configs.
    pub configs: OrdMap<String, String>,
    /// Present if a link has created the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Arc<crate::TopicLink>>,
    /// The offset at which each partition continued after the source of the link was lost. It outlasts the link.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failover_offsets: Vec<i64>,
}

/// A partition: who leads it and where its records are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// Stream of record batches; stream offset = Kafka offset.
    pub data: StreamId,
    /// Stream of checkpoints (producer snapshots, leader epochs).
    pub meta: StreamId,
    /// The leading node, `None` while there is none.
    pub leader: Option<NodeId>,
    /// Raised each time leadership is granted, also to the same node.
    pub leader_epoch: LeaderEpoch,
    /// The pending move. The leader hands the partition over once all of its records are offloaded.
    #[serde(default)]
    pub moving: Option<Moving>,
}

/// A pending move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The next leader.
    pub to: NodeId,
    /// The entry that requested the move. A handover cites it, so that a late handover cannot complete
    /// another move.
    pub asked_at: LogIndex,
}

/// A reassignment in progress: none of the assigned replicas leads the partition yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The previously assigned replicas, if any. A cancellation restores them.
    pub former: Option<Arc<[NodeId]>>,
}

/// Which of a partition's streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamKind {
    /// Record batches.
    Data,
    /// Checkpoints.
    Meta,
}

/// The committed part of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// Its id.
    pub id: StreamId,
    /// Data or meta.
    pub kind: StreamKind,
    /// The topic it belongs to.
    pub topic: TopicId,
    /// The partition it belongs to.
    pub partition: i32,
    /// The first retained offset. Exceeds `end` if records were deleted while they were still in the WAL.
    pub start: u64,
    /// Offset after the last committed one. Later records are only in the WAL.
    pub end: u64,
    /// Sum over the live ranges, listed or sealed. A partly trimmed range counts in full.
    pub bytes: u64,
    /// Sum over the live ranges.
    pub records: u64,
    /// The number of ranges that the image lists. Sealed ranges are not included.
    pub ranges: u64,
    /// Everything before this offset is compacted: it has at most one record of each key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compacted: u64,
    /// From this offset on, records were committed after the partition's newest checkpoint, as by a takeover.
    /// Its next leader reads them to open it. Known from [`Level::SPOOL`](crate::Level::SPOOL) on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_from: Option<u64>,
    /// Whether its topic is a [deleted topic](crate::DeletedTopic) in its grace period, or [is being restored](crate::TopicRestore).
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted: bool,
}

impl Stream {
    /// The data stream of its partition. The two streams of a partition have consecutive ids.
    pub(crate) fn data_stream(&self) -> StreamId {
        match self.kind {
            StreamKind::Data => self.id,
            StreamKind::Meta => StreamId(self.id.0.wrapping_sub(1)),
        }
    }
}

/// A live range of a stream. Ranges of a stream are contiguous, and end at its committed end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedRange {
    /// The stream.
    pub stream: StreamId,
    /// The first offset in the object. Below the stream's start if the range is partly trimmed.
    pub first: u64,
    /// Offset after the last one.
    pub end: u64,
    /// The object that holds it.
    pub object: ObjectId,
    /// Records.
    pub records: u64,
    /// Bytes of the batches.
    pub bytes: u64,
    /// Largest record timestamp, or -1.
    pub max_timestamp_ms: i64,
}

/// The record of a commit, kept to recognise retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The commit time, by the committer's clock.
    pub at_ms: i64,
    /// Bytes in the store.
    pub size_bytes: u64,
    /// A hash of the size and the ranges, which distinguishes a retry from a conflicting commit.
    pub fingerprint: u64,
    /// The size of the object's index and footer, so that one request can fetch both; 0 if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub index_bytes: u32,
    /// Whether the object was written from a WAL, and not by a merge. Known from [`Level::THROUGHPUT`](crate::Level::THROUGHPUT) on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_upload: bool,
    /// Whether the object is an upload of large partitions, whose records are not merged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_final: bool,
}

/// Some of the live ranges of an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// Their number.
    pub ranges: u64,
    /// The bytes of their batches.
    pub bytes: u64,
}

impl Share {
    /// Adds a range of `bytes` bytes.
    pub(crate) fn count(&mut self, bytes: u64) {
        self.ranges += 1;
        self.bytes += bytes;
    }
}

/// The shares that some ranges have of their objects.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    by_object: BTreeMap<ObjectId, Share>,
    /// The stream and the object of each range.
    pub(crate) ranges: Vec<(StreamId, ObjectId)>,
}

impl Shares {
    pub(crate) fn add(&mut self, range: &CommittedRange) {
        self.by_object.entry(range.object).or_default().count(range.bytes);
        self.ranges.push((range.stream, range.object));
    }

    pub(crate) fn by_object(self) -> BTreeMap<ObjectId, Share> {
        self.by_object
    }
}

/// The lifecycle state of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectState {
    /// The id is allocated, and the upload may be in progress.
    Prepared {
        /// The uploader.
        node: NodeId,
        /// The uploader's registration.
        broker_epoch: BrokerEpoch,
        /// The deadline for the commit.
        deadline_ms: i64,
    },
    /// At least one live range is in it.
    Committed {
        /// The commit.
        commit: Commit,
        /// The live ranges in it, listed or sealed. In an object of manifests, each manifest counts as a range without bytes.
        live_ranges: u64,
        /// Bytes of the live ranges.
        live_bytes: u64,
        /// The live ranges that are sealed.
        #[serde(default, skip_serializing_if = "is_default")]
        sealed: Share,
    },
    /// Unreferenced. The object is deleted once readers with an older image have finished.
    Marked {
        /// When it was marked, by the proposer's clock.
        at_ms: i64,
        /// Its commit, if it had one.
        commit: Option<Commit>,
    },
}

impl ObjectState {
    /// Smaller objects are never worth rewriting.
    const SPARSE_FROM_BYTES: u64 = 64 << 10;

    /// What the object format adds to a range, at least.
    const RANGE_OVERHEAD_BYTES: u64 = 168;

    /// Whether the object is worth rewriting, because its live ranges would take less than a quarter of its size. An object of manifests
    /// is never sparse.
    pub fn is_sparse(&self) -> bool {
        let Self::Committed { commit, live_ranges, live_bytes, .. } = *self else { return false };
        let needed = live_bytes + live_ranges * Self::RANGE_OVERHEAD_BYTES;
        commit.size_bytes >= Self::SPARSE_FROM_BYTES && live_bytes > 0 && needed < commit.size_bytes / 4
    }
}

/// An object that is stored in the spools of brokers, and is not known to be in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parked {
    /// Its size.
    pub size_bytes: u64,
    /// The brokers with a replica, in the order of receipt. Empty if all of them have reported its loss.
    pub holders: Vec<NodeId>,
    /// The last entry that updated `holders`.
    pub changed_at: LogIndex,
}

/// A WAL segment's copy on a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentMember {
    /// The mirror.
    pub node: NodeId,
    /// The mirror's disk. After a change of the disk, the node no longer counts as a copy.
    pub disk: DiskId,
}

/// The lifecycle state of a WAL segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentState {
    /// Its owner writes it, or did until it died.
    Open,
    /// Its owner was fenced at this log index; recoverers find out its end.
    Sealing {
        /// The fencing entry.
        at: LogIndex,
    },
    /// Its end is decided.
    Closed {
        /// The LSN after the last record.
        end_lsn: u64,
    },
}

/// A WAL segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its id: the log index that opened it.
    pub id: SegmentId,
    /// The only writer.
    pub owner: NodeId,
    /// The owner's registration when it opened the segment.
    pub broker_epoch: BrokerEpoch,
    /// The owner's disk.
    pub disk: DiskId,
    /// The mirrors; fixed.
    pub members: Vec<SegmentMember>,
    /// The lifecycle state.
    pub state: SegmentState,
    /// The number of copies that an acknowledgement needs, including the owner's. 0 means all copies.
    #[serde(default, skip_serializing_if = "is_default")]
    pub needed: u32,
    /// The preceding segment and its end LSN.
    #[serde(default, skip_serializing_if = "is_default")]
    pub continues: Option<(SegmentId, u64)>,
    /// An LSN up to which a segment without mirrors was committed, or 0. Known from [`Level::INTEGRITY`](crate::Level::INTEGRITY) on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reached_lsn: u64,
}

/// A default value is omitted, so that the encoding matches that of releases without the field.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Segment {
    /// How many copies there are, the owner's included (W).
    pub fn copies(&self) -> usize {
        self.members.len() + 1
    }

    /// The number of copies that an acknowledgement needs (A).
    pub fn needed_copies(&self) -> usize {
        match self.needed {
            0 => self.copies(),
            needed => needed as usize,
        }
    }
}
