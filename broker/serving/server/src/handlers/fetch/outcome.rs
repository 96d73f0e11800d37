//! The limits of a fetch, and its result for each partition.

use aquifer_partition::ReadResult;
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FetchRequest;

use crate::errors::ApiError;

/// The limits of a fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) min_bytes: usize,
    pub(super) max_bytes: usize,
    pub(super) read_committed: bool,
}

impl Limits {
    pub(super) fn new(request: &FetchRequest, server_max_bytes: usize) -> Self {
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(server_max_bytes);
        let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes);
        Self { min_bytes, max_bytes, read_committed: request.isolation_level == 1 }
    }
}

/// The error of a partition, with the current leader if the error concerns leadership.
#[derive(Clone, Debug)]
pub(super) struct PartitionFailure {
    pub(super) failure: ApiError,
    pub(super) leader: Option<(NodeId, i32)>,
    /// The client has probably learned of a move before this broker completed it.
    pub(super) is_early: bool,
}

impl From<ApiError> for PartitionFailure {
    fn from(failure: ApiError) -> Self {
        Self { failure, leader: None, is_early: false }
    }
}

impl PartitionFailure {
    /// Whether the records are damaged, or their storage has failed.
    pub(super) fn is_unreadable(&self) -> bool {
        [Code::CorruptMessage, Code::KafkaStorageError].iter().any(|code| code.code() == self.failure.code)
    }

    /// Whether there is no such partition, or the client may not read it.
    pub(super) fn is_unknown(&self) -> bool {
        let codes = [Code::UnknownTopicOrPartition, Code::UnknownTopicId, Code::TopicAuthorizationFailed];
        codes.iter().any(|code| code.code() == self.failure.code)
    }
}

/// The result of reading one partition.
pub(super) type Outcome = Result<ReadResult, PartitionFailure>;

/// Whether a partition has failed only because its move to this broker is not complete.
pub(super) fn is_early(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.is_early)
}

/// The bytes of all records.
pub(super) fn bytes_of<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> usize {
    outcomes.flatten().map(|result| result.bytes).sum()
}

/// Keeps the records of the partitions at the positions in `order` as far as they fit into the response, and omits the others.
/// The first records are always kept (KIP-74).
pub(super) fn omit_excess(outcomes: &mut [Outcome], order: impl IntoIterator<Item = usize>, limits: Limits) {
    let mut kept = 0;
    for position in order {
        let Ok(result) = &mut outcomes[position] else { continue };
        if kept == 0 || result.bytes <= limits.max_bytes.saturating_sub(kept) {
            kept += result.bytes;
        } else {
            *result = ReadResult {
                records: Vec::new(),
                aborted: limits.read_committed.then(Vec::new),
                record_count: 0,
                bytes: 0,
                more: true,
                from_store: false,
                ..*result
            };
        }
    }
}
