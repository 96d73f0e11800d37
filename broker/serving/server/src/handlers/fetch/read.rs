//! One pass over the partitions of a fetch. Cached records are read immediately, and the others from the object store.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_partition::{EpochError, LongPoll, LookupError, Partition, ReadError, ReadRequest, ReadResult};
use aquifer_types::{NodeId, TopicId};
use futures::{StreamExt, join, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FetchRequest;
use tokio::time::{Instant, timeout_at};

use crate::arrival;
use crate::budget::Claim;
use crate::call::Call;
use crate::errors::ApiError;
use crate::sessions::{RequestedPartition, TopicKey};

/// Reads from the object store that one fetch has in flight.
const COLD_READS: usize = 8;
/// How long reads from the store may delay the other partitions. It equals the clients' default wait for new records.
const COLD_WAIT: Duration = Duration::from_millis(500);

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
    is_early: bool,
}

impl From<ApiError> for PartitionFailure {
    fn from(failure: ApiError) -> Self {
        Self { failure, leader: None, is_early: false }
    }
}

impl PartitionFailure {
    /// Whether there is no such partition.
    fn is_unknown(&self) -> bool {
        [Code::UnknownTopicOrPartition.code(), Code::UnknownTopicId.code()].contains(&self.failure.code)
    }
}

/// The result of reading one partition.
pub(super) type Outcome = Result<ReadResult, PartitionFailure>;

/// Whether a partition has failed only because its move to this broker is not complete.
pub(super) fn is_early(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.is_early)
}

/// The fetch waits for its early partitions or omits them, so that their client stays with this broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) until: Instant,
    /// All partitions of the fetch are early.
    pub(super) is_complete: bool,
}

/// The outcomes of all partitions, in the requested order.
pub(super) struct ReadPass {
    pub(super) outcomes: Vec<Outcome>,
    /// Bytes of records.
    pub(super) bytes: usize,
    /// The response must be sent without waiting for more bytes.
    pub(super) settled: bool,
    /// A partition does not exist. Every response repeats that error, so it must not end the wait by itself: the client would
    /// fetch in a busy loop.
    pub(super) unknown: bool,
    pub(super) hold: Option<Hold>,
    /// The memory of the unsent records: one claim for cached records, and one for records from the object store.
    pub(super) claims: [Claim; 2],
    pub(super) partitions: Vec<Option<Arc<Partition>>>,
}

impl ReadPass {
    /// Reads the cached records, and the records that the store returns within a short wait. Later results are cached for the next
    /// fetch, so an unavailable store blocks only the records that must be read from it.
    pub(super) async fn read(call: &Call, wanted: &[RequestedPartition], limits: Limits) -> Self {
        let asked = wanted.iter().map(|wanted| usize::try_from(wanted.max_bytes).unwrap_or(0));
        let most = asked.fold(0usize, usize::saturating_add).min(limits.max_bytes);
        let memory = &call.context.fetches;
        let mut cached = memory.cached.claim_some(most).await;
        let mut reading = Reading {
            read_committed: limits.read_committed,
            left: most.min(cached.bytes().max(1)),
            cold_left: 0,
            nothing_yet: true,
            nothing_cached: true,
            outcomes: Vec::with_capacity(wanted.len()),
            cold: Vec::new(),
            stalled: Vec::new(),
            out_of_range: Vec::new(),
        };
        // Reads from the store may never fill their reservation, so they get only half of the response.
        reading.cold_left = reading.left.div_ceil(2);
        let mut partitions = Vec::with_capacity(wanted.len());
        for wanted in wanted {
            let found = find(call, wanted);
            partitions.push(found.as_ref().ok().cloned());
            reading.warm(wanted, found);
        }
        for stalled in std::mem::take(&mut reading.stalled) {
            reading.set_aside(stalled);
        }
        let cached_bytes = bytes_of(reading.outcomes.iter());
        // Releases the unused memory before waiting for the store.
        cached.shrink(cached_bytes);
        let until = Instant::now() + COLD_WAIT;
        let mut cold = Claim::default();
        let mut late = false;
        if !reading.cold.is_empty() {
            match timeout_at(until, memory.cold.claim_some(reading.cold_bytes())).await {
                Ok(claim) => cold = claim,
                // No memory became free in time, so the reads from the store are skipped.
                Err(_) => (late, reading.cold) = (true, Vec::new()),
            }
            reading.limit_cold(cold.bytes());
        }
        let (outcomes, unread) = reading.finish(until).await;
        let held_until = call.peer.hold_fetch(outcomes.iter().any(is_early));
        let hold = held_until.map(|until| Hold { until, is_complete: outcomes.iter().all(is_early) });
        late |= unread;
        let bytes = bytes_of(outcomes.iter());
        // If a limit has truncated the response, the consumer is behind and must not wait for new records.
        let behind = bytes > 0 && outcomes.iter().flatten().any(|result| result.more);
        let settled = behind
            || late
            || (hold.is_none() && outcomes.iter().all(Result::is_err))
            || outcomes.iter().any(|outcome| match outcome {
                Ok(result) => result.diverging_epoch.is_some(),
                Err(refused) if refused.is_early => hold.is_none(),
                Err(refused) => !refused.is_unknown(),
            });
        let unknown =
            outcomes.iter().flat_map(|outcome| outcome.as_ref().err()).any(PartitionFailure::is_unknown);
        cold.shrink(bytes - cached_bytes);
        Self { outcomes, bytes, settled, unknown, hold, claims: [cached, cold], partitions }
    }

    /// Counts the records of this pass as sent.
    pub(super) fn count_sent(&self) {
        for (partition, outcome) in self.partitions.iter().zip(&self.outcomes) {
            if let (Some(partition), Ok(result)) = (partition, outcome)
                && result.bytes > 0
            {
                partition.sent(result);
            }
        }
    }

    /// Waits for more than this pass has read.
    pub(super) fn into_poll(self, limits: Limits) -> LongPoll {
        let mut poll = LongPoll::new(limits.min_bytes.saturating_sub(self.bytes));
        for (partition, outcome) in self.partitions.iter().zip(&self.outcomes) {
            if let (Some(partition), Ok(result)) = (partition, outcome) {
                let committed = limits.read_committed;
                let seen = if committed { result.last_stable_offset } else { result.high_watermark };
                poll.watch(partition, seen, committed);
            }
        }
        poll
    }
}

fn bytes_of<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> usize {
    outcomes.flatten().map(|result| result.bytes).sum()
}

struct Reading {
    read_committed: bool,
    left: usize,
    /// The part of `left` that may be reserved for reads from the store.
    cold_left: usize,
    /// The first batch of the response is sent even if it exceeds all limits (KIP-74).
    nothing_yet: bool,
    /// The first cached batch is exempt too, because the store may not respond for a long time.
    nothing_cached: bool,
    /// The outcome of each partition. For a pending read, it is the result to report after a timeout.
    outcomes: Vec<Outcome>,
    /// The reads that the caches cannot serve.
    cold: Vec<PendingRead>,
    /// The reads that need an unavailable store. They come last, so that they take neither space nor turns from reads of the spool.
    stalled: Vec<PendingRead>,
    /// The reads whose offset is out of range. They only confirm with the metadata quorum that this node is the leader.
    out_of_range: Vec<PendingRead>,
}

/// The position among the outcomes, the partition, and what to read.
type PendingRead = (usize, Arc<Partition>, ReadRequest);

async fn read((position, partition, request): PendingRead) -> (usize, Outcome) {
    let result = partition.read(&request).await;
    (position, result.map_err(|error| refused(&partition, &error)))
}

impl Reading {
    fn warm(&mut self, wanted: &RequestedPartition, found: Result<Arc<Partition>, PartitionFailure>) {
        let partition = match found {
            Ok(partition) => partition,
            Err(refused) => return self.outcomes.push(Err(refused)),
        };
        let max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(0).min(self.left);
        let request = ReadRequest {
            offset: wanted.offset,
            max_bytes,
            min_one_batch: self.nothing_cached,
            read_committed: self.read_committed,
            current_leader_epoch: (wanted.current_leader_epoch >= 0).then_some(wanted.current_leader_epoch),
            last_fetched_epoch: (wanted.last_fetched_epoch >= 0).then_some(wanted.last_fetched_epoch),
        };
        if partition.is_out_of_range(&request) {
            let request = ReadRequest { max_bytes: 0, min_one_batch: false, ..request };
            let refused = refused(&partition, &ReadError::NotLeader);
            self.out_of_range.push((self.outcomes.len(), partition, request));
            return self.outcomes.push(Err(refused));
        }
        if let Some(result) = partition.read_cached(&request) {
            if let Ok(result) = &result {
                self.left = self.left.saturating_sub(result.bytes);
                self.nothing_cached &= result.bytes == 0;
                self.nothing_yet &= result.bytes == 0;
            }
            return self.outcomes.push(result.map_err(|error| refused(&partition, &error)));
        }
        let position = self.outcomes.len();
        self.outcomes.push(Ok(nothing(&partition, self.read_committed)));
        match partition.waits_for_store(&request) {
            true => self.stalled.push((position, partition, request)),
            false => self.set_aside((position, partition, request)),
        }
    }

    /// Reserves response space for a partition's uncached records, because the cold reads run concurrently.
    fn set_aside(&mut self, (position, partition, request): PendingRead) {
        let max_bytes = request.max_bytes.min(self.left).min(self.cold_left);
        let request = ReadRequest { max_bytes, min_one_batch: self.nothing_yet, ..request };
        self.cold_left -= max_bytes;
        self.left -= max_bytes;
        self.nothing_yet = false;
        self.cold.push((position, partition, request));
    }

    /// The total bytes reserved for the cold reads.
    fn cold_bytes(&self) -> usize {
        self.cold.iter().map(|(_, _, request)| request.max_bytes).sum()
    }

    /// Limits the cold reads to the claimed memory. Earlier reads take precedence.
    fn limit_cold(&mut self, mut left: usize) {
        for (_, _, request) in &mut self.cold {
            request.max_bytes = request.max_bytes.min(left);
            left -= request.max_bytes;
        }
    }

    /// Returns all outcomes, and whether reads from the store were still pending at `until`. Queries of the quorum have their own timeouts.
    async fn finish(mut self, until: Instant) -> (Vec<Outcome>, bool) {
        let asked =
            stream::iter(self.out_of_range).map(read).buffer_unordered(COLD_READS).collect::<Vec<_>>();
        let has_room = |(_, _, request): &PendingRead| request.max_bytes > 0 || request.min_one_batch;
        let cold = stream::iter(self.cold.into_iter().filter(has_room)).map(read);
        let given = async {
            let (mut cold, mut given) = (pin!(cold.buffer_unordered(COLD_READS)), Vec::new());
            loop {
                match timeout_at(until, cold.next()).await {
                    Ok(Some(outcome)) => given.push(outcome),
                    Ok(None) => return (given, false),
                    Err(_) => return (given, true),
                }
            }
        };
        let (asked, (given, late)) = join!(asked, given);
        for (position, outcome) in asked.into_iter().chain(given) {
            self.outcomes[position] = outcome;
        }
        (self.outcomes, late)
    }
}

/// The empty result of a partition whose records do not fit into the response, or have not arrived from the store yet.
fn nothing(partition: &Partition, read_committed: bool) -> ReadResult {
    // The offsets only rise, so reading the lowest first keeps them in order.
    ReadResult {
        log_start_offset: partition.log_start_offset(),
        last_stable_offset: partition.last_stable_offset(),
        high_watermark: partition.high_watermark(),
        aborted: read_committed.then(Vec::new),
        more: true,
        ..ReadResult::default()
    }
}

fn find(call: &Call, wanted: &RequestedPartition) -> Result<Arc<Partition>, PartitionFailure> {
    let partitions = &call.context.services.partitions;
    // Each pass authorizes again, because permissions may have been revoked since the session began.
    let found = match &wanted.topic {
        TopicKey::Name(name) => {
            call.allow(Operation::Read, Resource::Topic(name))?;
            partitions.get_by_name(name, wanted.index)
        }
        TopicKey::Id(id) => {
            call.allow_topic_id(TopicId(*id), Operation::Read)?;
            partitions.get(TopicId(*id), wanted.index)
        }
    };
    found.map_err(|error| {
        let leader = match &error {
            LookupError::NotLeader { leader: Some(leader), leader_epoch } => Some((*leader, leader_epoch.0)),
            _ => None,
        };
        let is_early = match &error {
            LookupError::Opening => true,
            LookupError::NotLeader { .. } => is_moving_here(call, wanted),
            _ => false,
        };
        PartitionFailure { leader, is_early, ..ApiError::from(error).into() }
    })
}

/// Whether a partition that this broker did not lead a moment ago is expected here.
fn is_moving_here(call: &Call, wanted: &RequestedPartition) -> bool {
    let image = call.image();
    let topic = match &wanted.topic {
        TopicKey::Name(name) => image.topic_by_name(name).map(|topic| topic.id),
        TopicKey::Id(id) => Some(TopicId(*id)),
    };
    topic.is_some_and(|topic| {
        let leader = image.partition(topic, wanted.index).and_then(|partition| partition.leader);
        leader == Some(call.context.config.node)
            || arrival::image_is_behind(
                &call.context,
                &image,
                (topic, wanted.index),
                wanted.current_leader_epoch,
            )
    })
}

fn refused(partition: &Partition, error: &ReadError) -> PartitionFailure {
    // A client with a stale leader epoch receives the current leader.
    let fenced = matches!(error, ReadError::Epoch(EpochError::Fenced { .. }));
    let leader = fenced.then(|| partition.leader());
    let is_early = matches!(error, ReadError::Epoch(EpochError::Unknown { .. }));
    PartitionFailure { failure: error.into(), leader, is_early }
}
