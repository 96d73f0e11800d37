//! The cluster's metadata as a pure replicated state machine.
//!
//! [`Image::apply`] applies each [`Command`] of the metadata log in order and returns an [`Outcome`] or a typed [`Rejection`].
//! Equal logs produce equal images on every node, and a rejected command changes nothing. Readers see an image as an immutable
//! value. Cloning is O(1), so each broker publishes a complete image after each entry and reads it without locks.
//!
//! ```text
//!   metadata log    ... | 41 CreateTopic | 42 PrepareObjects | 43 CommitObject | ...
//!                                  |  apply (no clock, no I/O, no randomness)
//!   Image   brokers --- topics -- partitions --+-- data stream -- ranges --+
//!           segments    configs                |      +-- manifests -------+
//!                                              +-- meta stream -- ranges --+-> objects
//!
//!   an object:   Prepared --commit--> Committed --last range released--> Marked --> (forgotten)
//!                    +--------------- time limit -------------------------^
//! ```
//!
//! Out of scope: replication (Raft, snapshots, feeds), the clock (commands carry `now_ms`) and the contents of objects. Decisions
//! about expiry, deletion and placement belong to the controller crate. The exception is [`retention`], because it reads only the
//! ranges of a stream.

mod apply;
mod backlog;
mod balancing;
mod check;
mod codec;
mod columns;
mod command;
mod deleted;
mod delta;
mod diff;
mod disks;
mod entities;
mod erasure;
pub mod features;
mod generations;
mod image;
mod kept;
mod limits;
mod links;
mod manifests;
mod names;
mod object_ids;
mod outcome;
mod packed;
mod points;
mod recovery;
mod rejection;
mod renames;
mod restores;
pub mod retention;
mod salvage;
mod security;
mod snapshot;
mod store_change;
mod stream_rows;
mod supported;
mod table;
mod tables;

pub use balancing::{DEFAULT_WEIGHT, MAX_WEIGHT};
pub use check::Violation;
pub use codec::{
    DecodeError, decode_command, decode_delta, decode_snapshot, encode_command, encode_command_at,
    encode_delta, encode_snapshot, is_packed,
};
pub use command::*;
pub use deleted::DeletedTopic;
pub use diff::{PartitionChange, TopicChange};
pub use disks::{DiskFinding, NodeDisks};
pub use entities::{
    Broker, Commit, CommittedRange, Endpoint, Leaving, Moving, ObjectState, Parked, Partition, Reassignment,
    SecurityProtocol, Segment, SegmentMember, SegmentState, Share, Stream, StreamKind, Topic,
};
pub use erasure::{
    ERASE_DELAY_CONFIG, Erased, Erasure, ErasureStage, PURGED_TOPICS, Tombstones, TopicErasure,
};
pub use features::Level;
pub use generations::{ConfirmGeneration, Generation, Generations, ReserveGeneration};
pub use image::{Changed, Configs, Image};
pub use kept::{Admission, Claim, Cleanup, KeepReason, KeepSettings, KeptPoint, MAX_KEPT_CHANGES};
pub use limits::*;
pub use links::{
    Failover, LINK_PRODUCER_IDS, Link, LinkSettings, LinkState, LinkStop, Selection, Switch, SwitchStage,
    TopicLink,
};
pub use manifests::{Extent, Head, Manifest, ManifestBlock, Summary};
pub use names::{
    INTERNAL_TOPICS, InvalidTopicName, MAX_TOPIC_NAME_LEN, REPLICATION_FACTOR_CONFIG, SHARE_STATE_TOPIC,
    check_topic_name, is_internal,
};
pub use object_ids::{NESTED_OBJECTS, OBJECTS_PER_FOLDER};
pub use points::{Boundary, OpenPoint, Point, PointReplay, Stage};
pub use recovery::{Restore, Restored};
pub use rejection::Rejection;
pub use restores::{MAX_RESTORED_TOPICS, RestoreState, TopicCopy, TopicRestore};
pub use salvage::Salvage;
pub use security::{Acl, AclFilter, DelegationToken, Named, QuotaEntity, ScramKeys, Security};
pub use store_change::{COPY_LANES, StoreChange, StoreCopy};
pub use supported::Supported;
pub use tables::{
    CatalogKey, MAX_TABLES, TABLE_CONFIG_PREFIX, TABLE_ENABLE_CONFIG, Table, TablePhase, TableVersion,
};
