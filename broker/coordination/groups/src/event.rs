//! The messages between the handle, the owner task and the shard.

use std::collections::BTreeMap;

use aquifer_coordinator::{LogRecord, Refusal, ReplyId};
use aquifer_record::EndMarker;
use bytes::Bytes;
use uuid::Uuid;

use crate::share::{
    ShareAction, ShareDescription, ShareGroupPartitions, ShareHeartbeat, ShareHeartbeatResponse, Work,
};
use crate::streams::{StreamsGroupDescription, StreamsHeartbeat, StreamsHeartbeatRequest};
use crate::{
    CommitRequest, CommitResponse, ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse,
    DeleteOffsetsRequest, DeleteOffsetsResponse, DescribeResponse, DetailedError, FetchOffsetsRequest,
    FetchOffsetsResponse, FetchedOffset, GroupError, HeartbeatRequest, JoinRequest, JoinResponse,
    LeaveHeartbeat, LeaveRequest, LeaveResponse, ListedGroup, Progress, RebalanceHistory, SyncRequest,
    SyncResponse, TopicPartition, consumer::Resolution, schema::OffsetCommitValue,
};

/// A request to one owner.
#[derive(Debug)]
pub(crate) enum Request {
    Join(JoinRequest),
    Sync(SyncRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveRequest),
    /// Answered with [`Response::Done`].
    LeaveHeartbeat(LeaveHeartbeat),
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// Answered with [`Response::Done`].
    RegexResolved {
        group_id: String,
        resolution: Resolution,
    },
    Commit(CommitRequest),
    /// A commit that needs no membership, with the offsets that it may replace.
    Import(CommitRequest, BTreeMap<TopicPartition, i64>),
    /// The end of a transaction that may have committed offsets here.
    EndTransaction {
        marker: EndMarker,
        /// The `transaction.version` under which the transaction ended.
        transaction_version: i16,
    },
    /// Answered once all earlier commits are durable.
    FetchOffsets(FetchOffsetsRequest),
    DeleteOffsets(DeleteOffsetsRequest),
    Delete(String),
    ShareHeartbeat(Box<ShareHeartbeat>),
    /// Answered with [`Response::ShareWork`].
    Share {
        group_id: String,
        action: ShareAction,
    },
    StreamsHeartbeat(Box<StreamsHeartbeatRequest>),
    /// Answered with [`Response::Done`].
    StreamsTopicsCreated {
        group_id: String,
        failure: Option<String>,
    },
}

/// The response to a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    /// Any request that changes a group with epochs can fail like this.
    Failed(DetailedError),
    /// A success without details.
    Done,
    Join(JoinResponse),
    Sync(SyncResponse),
    Heartbeat(Result<(), GroupError>),
    Leave(LeaveResponse),
    ConsumerHeartbeat {
        response: ConsumerHeartbeatResponse,
        /// The regular expression that the caller must resolve.
        resolve: Option<String>,
    },
    Commit(CommitResponse),
    EndTransaction(Result<(), Refusal>),
    FetchOffsets(FetchOffsetsResponse),
    DeleteOffsets(DeleteOffsetsResponse),
    Delete(Result<(), GroupError>),
    /// The share group cannot be deleted before its state in the share coordinator.
    HasShareState,
    ShareHeartbeat {
        response: ShareHeartbeatResponse,
        work: Option<Work>,
    },
    ShareWork(Option<Work>),
    StreamsHeartbeat(Box<StreamsHeartbeat>),
}

/// A read-only query.
#[derive(Debug)]
pub(crate) enum Query {
    Describe(String),
    DescribeConsumer(String),
    DescribeStreams(String),
    List,
    Offsets(FetchOffsetsRequest),
    /// The progress of groups, limited to this many offsets in total.
    Progress(usize),
    Rebalances(String),
    DescribeShare(String),
    /// Of one share group, or of all share groups.
    SharePartitions(Option<String>),
}

/// The result of a query.
#[derive(Debug, PartialEq)]
pub(crate) enum View {
    Describe(DescribeResponse),
    DescribeConsumer(ConsumerDescription),
    DescribeStreams(Box<StreamsGroupDescription>),
    List(Vec<ListedGroup>),
    /// `None` if stable offsets were requested and the group has commits that are not durable yet.
    Offsets(Option<Vec<FetchedOffset>>),
    /// The query was rejected.
    Failed(DetailedError),
    Progress(Progress),
    Rebalances(RebalanceHistory),
    DescribeShare(ShareDescription),
    SharePartitions(Vec<ShareGroupPartitions>),
}

/// An action for the owner task.
pub(crate) type Effect = aquifer_coordinator::Effect<After, Response>;

/// The action that the shard takes after the log has accepted or rejected its records.
#[derive(Debug, PartialEq)]
pub(crate) enum After {
    /// A generation without members. No reply waits for this write. If it fails, a restart restores the
    /// members of the previous generation, whose sessions then expire.
    Generation { group_id: String, value: Bytes },
    /// The leader's assignment. On success the group distributes it and becomes stable; on failure the group
    /// rebalances again.
    Assignment { group_id: String, generation_id: i32, assignment: BTreeMap<String, Bytes>, value: Bytes },
    /// A static member rejoined with a new member id. If the write fails, the old member is restored.
    StaticMember(Box<StaticMemberReplaced>),
    /// Store (`Some`) or delete (`None`) these offsets, and then reply.
    Offsets {
        group_id: String,
        changes: Vec<(TopicPartition, Option<OffsetCommitValue>)>,
        reply: Option<Box<WriteReply>>,
    },
    /// Offsets of a transaction, which take effect when it commits.
    OpenOffsets {
        group_id: String,
        producer_id: i64,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        reply: ReplyId,
        accepted: Response,
    },
    /// A transaction ended.
    TransactionEnded { producer_id: i64, commit: bool, reply: ReplyId },
    /// A change of a group with epochs: keep it, or undo it.
    Step { group_id: String, records: Vec<LogRecord>, then: AfterStep },
    /// Delete the group and all its offsets.
    Deleted { group_id: String, reply: Option<ReplyId> },
}

/// What follows a successful step of a group with epochs.
#[derive(Debug, PartialEq)]
pub(crate) enum AfterStep {
    Nothing,
    Reply(ReplyId, Box<Response>),
    /// The step has made the group classic, so that this JoinGroup can proceed.
    Join(ReplyId, Box<JoinRequest>, Uuid),
}

impl AfterStep {
    /// The response for the request that waits for the step, if the step has failed.
    pub(crate) fn fail(self, error: GroupError) -> Option<Effect> {
        let (Self::Reply(to, _) | Self::Join(to, ..)) = self else { return None };
        Some(Effect::Reply { to, response: Response::Failed(error.into()) })
    }
}

/// The two possible responses to a request that writes: one if the log accepts the records, one if it rejects them.
#[derive(Debug, PartialEq)]
pub(crate) struct WriteReply {
    pub(crate) to: ReplyId,
    pub(crate) accepted: Response,
    pub(crate) refused: Response,
}

/// The data needed to undo a static member's replacement if the write fails.
#[derive(Debug, PartialEq)]
pub(crate) struct StaticMemberReplaced {
    pub(crate) group_id: String,
    pub(crate) instance_id: String,
    pub(crate) new_member_id: String,
    pub(crate) old_member_id: String,
    pub(crate) old_leader: String,
    pub(crate) old: crate::group::Subscription,
    pub(crate) supports_skipping_assignment: bool,
    pub(crate) value: Bytes,
}
