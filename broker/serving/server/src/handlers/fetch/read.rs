//! One pass over the partitions of a fetch. Cached records are read immediately, and the others from the object store.

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_partition::{
    EpochError, FetchDeadline, JoinedLimits, LongPoll, LookupError, Partition, ReadError, ReadRequest,
    ReadResult, Subscription,
};
use aquifer_types::{NodeId, TopicId};
use futures::{StreamExt, join, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FetchRequest;
use tokio::time::{Instant, timeout_at};

use super::relay::{self, Relayed};
use crate::arrival;
use crate::budget::Claim;
use crate::call::Call;
use crate::errors::ApiError;
use crate::fetch_turns::{Source, Turn};
use crate::sessions::{RequestedPartition, TopicKey};

/// Queries of the metadata quorum that one fetch has in flight.
const QUORUM_QUERIES: usize = 8;
/// The maximum number of partitions that one fetch reads, or reads ahead, from the store.
const MAX_COLD_PARTITIONS: usize = 4_096;
/// The store is read in whole blocks, so a partition may need this much memory beyond its limit.
const COLD_PARTITION_MEMORY: usize = 1 << 20;
/// For the same reason, a fetch with a smaller limit may claim this much.
pub(super) const COLD_FETCH_MEMORY: usize = 8 << 20;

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
    fn is_unreadable(&self) -> bool {
        [Code::CorruptMessage, Code::KafkaStorageError].iter().any(|code| code.code() == self.failure.code)
    }

    /// Whether there is no such partition, or the client may not read it.
    fn is_unknown(&self) -> bool {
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
    /// A partition does not exist or is denied. Every response repeats that error, so it must not end the wait by itself: the client would
    /// fetch in a busy loop.
    pub(super) unknown: bool,
    pub(super) hold: Option<Hold>,
    /// The memory of the unsent records: one claim for cached records, and one for records from the object store
    /// or from other brokers.
    pub(super) claims: [Claim; 2],
    pub(super) partitions: Vec<Option<Arc<Partition>>>,
    /// The source of each partition, and whether it was late.
    pub(super) sources: Vec<(Source, bool)>,
    /// The position and the topic of each partition that was read from its leader.
    pub(super) relayed: Vec<(usize, Arc<str>)>,
}

impl ReadPass {
    /// Reads the cached records, and the records that the store returns within a short wait. Later results are cached for the next
    /// fetch, so an unavailable store blocks only the records that must be read from it.
    ///
    /// `has_quiet` is true if the fetch has further partitions, which have neither records nor errors.
    pub(super) async fn read(
        call: &Call,
        wanted: &[RequestedPartition],
        has_quiet: bool,
        limits: Limits,
    ) -> Self {
        let asked = wanted.iter().map(|wanted| usize::try_from(wanted.max_bytes).unwrap_or(0));
        let most = asked.fold(0usize, usize::saturating_add).min(limits.max_bytes);
        let mut cached = call.context.fetches.cached.claim_some(most).await;
        let mut reading = Reading::new(call, wanted, limits);
        let out_of_range = reading.read_cached(most.min(cached.bytes().max(1)));
        let cached_bytes = bytes_of(reading.outcomes.iter());
        // Releases the unused memory before waiting for the store.
        cached.shrink(cached_bytes);
        // These queries have their own timeouts.
        let confirmed = stream::iter(out_of_range).map(read).buffer_unordered(QUORUM_QUERIES);
        let (confirmed, cold) = join!(confirmed.collect::<Vec<_>>(), reading.read_cold(cached_bytes));
        let cached_bytes = cached_bytes - reading.omit_excess();
        cached.shrink(cached_bytes);
        let Reading { mut outcomes, partitions, sources, .. } = reading;
        for (position, outcome) in confirmed {
            outcomes[position] = outcome;
        }
        let late = cold.is_none() || sources.iter().any(|(_, is_late)| *is_late);
        let mut cold = cold.unwrap_or_default();
        cold.shrink(bytes_of(outcomes.iter()) - cached_bytes);
        let Relayed { partitions: relayed, claim } =
            relay::complete(call, wanted, limits, &mut outcomes).await;
        cold.merge(claim);
        let held_until = call.peer.hold_fetch(outcomes.iter().any(is_early));
        let hold =
            held_until.map(|until| Hold { until, is_complete: !has_quiet && outcomes.iter().all(is_early) });
        let bytes = bytes_of(outcomes.iter());
        // If a limit has truncated the response, the consumer is behind and must not wait for new records.
        let behind = bytes > 0 && outcomes.iter().flatten().any(|result| result.more);
        let settled = behind
            || late
            || (hold.is_none() && !has_quiet && outcomes.iter().all(Result::is_err))
            || outcomes.iter().any(|outcome| match outcome {
                Ok(result) => result.diverging_epoch.is_some(),
                Err(refused) if refused.is_early => hold.is_none(),
                Err(refused) => !refused.is_unknown(),
            });
        let unknown =
            outcomes.iter().flat_map(|outcome| outcome.as_ref().err()).any(PartitionFailure::is_unknown);
        Self { outcomes, bytes, settled, unknown, hold, claims: [cached, cold], partitions, sources, relayed }
    }

    /// Counts the reads of this pass, and its records as sent.
    pub(super) fn count_sent(&self) {
        for (partition, outcome) in self.partitions.iter().zip(&self.outcomes) {
            let Some(partition) = partition else { continue };
            partition.count_fetch(outcome.as_ref().is_err_and(PartitionFailure::is_unreadable));
            if let Ok(result) = outcome
                && result.bytes > 0
            {
                partition.sent(result);
            }
        }
    }

    /// Lets the partitions that this response omits come first in the connection's next fetch.
    pub(super) fn record_turns(&self, call: &Call) {
        let (mut rounds, now) = (call.peer.fetch_rounds().lock(), Instant::now());
        for source in Source::ALL {
            let positions = (0..self.sources.len()).filter(|position| self.sources[*position].0 == source);
            let turns = positions.filter_map(|position| {
                let turn = match &self.outcomes[position] {
                    _ if self.sources[position].1 => Turn::Late,
                    Ok(result) if result.bytes == 0 && result.more => Turn::Waiting,
                    _ => Turn::Served,
                };
                Some((self.partitions[position].as_ref()?.stream_id(), turn))
            });
            rounds[source as usize].record(turns, now);
        }
    }

    /// Waits for more than this pass has read.
    pub(super) fn into_poll(self, subscription: &Subscription, limits: Limits) -> LongPoll {
        let mut poll = subscription.long_poll(limits.min_bytes.saturating_sub(self.bytes));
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

struct Reading<'a> {
    call: &'a Call,
    wanted: &'a [RequestedPartition],
    limits: Limits,
    partitions: Vec<Option<Arc<Partition>>>,
    /// The outcome of each partition. For a pending read, it is the result to report after a timeout.
    outcomes: Vec<Outcome>,
    sources: Vec<(Source, bool)>,
    /// The reads that the log cache cannot serve.
    cold: Vec<PendingRead>,
}

/// The position among the outcomes, the partition, and what to read.
type PendingRead = (usize, Arc<Partition>, ReadRequest);

async fn read((position, partition, request): PendingRead) -> (usize, Outcome) {
    let result = partition.read(&request).await;
    (position, result.map_err(|error| refused(&partition, &error)))
}

impl<'a> Reading<'a> {
    fn new(call: &'a Call, wanted: &'a [RequestedPartition], limits: Limits) -> Self {
        let found = wanted.iter().map(|wanted| match find(call, wanted) {
            Ok(partition) => (Some(partition), Ok(ReadResult::default())),
            Err(failure) => (None, Err(failure)),
        });
        let (partitions, outcomes) = found.unzip();
        let sources = vec![Default::default(); wanted.len()];
        Self { call, wanted, limits, partitions, outcomes, sources, cold: Vec::new() }
    }

    fn request(&self, position: usize) -> ReadRequest {
        read_request(&self.wanted[position], self.limits)
    }

    /// Reads up to `max_bytes` from the log cache. Returns the reads whose offset is out of range, which only confirm with the
    /// metadata quorum that this node is the leader.
    fn read_cached(&mut self, max_bytes: usize) -> Vec<PendingRead> {
        let found = self.partitions.iter().enumerate();
        let mut order: Vec<_> =
            found.filter_map(|(position, found)| Some((position, found.as_ref()?))).collect();
        let rounds = self.call.peer.fetch_rounds().lock();
        order.sort_by_key(|(_, partition)| {
            rounds[Source::LogCache as usize].has_served(partition.stream_id())
        });
        drop(rounds);
        let (mut bytes, mut out_of_range) = (0, Vec::new());
        for &(position, partition) in &order {
            let request = self.request(position);
            // The first batch is sent even if it exceeds all limits (KIP-74).
            let room = request.max_bytes.min(max_bytes.saturating_sub(bytes));
            let limited = ReadRequest { max_bytes: room, min_one_batch: bytes == 0, ..request };
            self.outcomes[position] = if let Some(result) = partition.read_cached(&limited) {
                bytes += result.as_ref().map_or(0, |result| result.bytes);
                result.map_err(|error| refused(partition, &error))
            } else if partition.is_out_of_range(&request) {
                out_of_range.push((position, partition.clone(), ReadRequest { max_bytes: 0, ..request }));
                Err(refused(partition, &ReadError::NotLeader))
            } else {
                let is_stalled = partition.waits_for_store(&request);
                self.sources[position].0 =
                    if is_stalled { Source::UnavailableStore } else { Source::Objects };
                self.cold.push((position, partition.clone(), request));
                Ok(nothing(partition, request.read_committed))
            };
        }
        // The partitions that are behind the log cache are entitled to half of the response.
        let asked = self.cold.iter().map(|(_, _, request)| request.max_bytes).fold(0, usize::saturating_add);
        let allowed = self.limits.max_bytes - asked.min(self.limits.max_bytes / 2);
        while bytes > allowed
            && let Some((position, partition)) = order.pop()
        {
            let request = self.request(position);
            if let Ok(result) = &mut self.outcomes[position]
                && result.bytes > 0
            {
                bytes -= result.bytes;
                // Only the last partition with records is shortened. The others keep their turn.
                let shorter = ReadRequest { max_bytes: allowed, min_one_batch: true, ..request };
                let shorter = (bytes == 0).then(|| partition.read_cached(&shorter)?.ok()).flatten();
                *result = shorter.unwrap_or_else(|| nothing(partition, self.limits.read_committed));
            }
        }
        out_of_range
    }

    /// Fills the rest of the response from objects. Returns the memory of these records, or `None` if none became free in time.
    ///
    /// The first of these batches is exempt from the limits too, because busy cached partitions would otherwise block it forever.
    async fn read_cold(&mut self, cached_bytes: usize) -> Option<Claim> {
        if self.cold.is_empty() {
            return Some(Claim::default());
        }
        self.call.peer.move_to_replayers().await;
        let reader = self.cold.iter().map(|(_, partition, _)| partition.stream_id()).min()?;
        let (positions, requests) = self.take_cold_in_turn();
        let (until, room) =
            (Instant::now() + FetchDeadline::WAIT, self.limits.max_bytes.saturating_sub(cached_bytes));
        let needed =
            requests.iter().map(|(_, request)| request.max_bytes.saturating_add(COLD_PARTITION_MEMORY));
        let needed = needed.fold(0, usize::saturating_add).min(room.max(COLD_FETCH_MEMORY));
        let memory = &self.call.context.fetches;
        let [claim, _turn] = if self.sources.iter().any(|(source, _)| *source == Source::UnavailableStore) {
            timeout_at(until, memory.claim_stalled(needed)).await.ok()?
        } else {
            [timeout_at(until, memory.claim_cold(needed)).await.ok()?, Claim::default()]
        };
        let deadline = FetchDeadline::new(Instant::now(), until);
        let limits = JoinedLimits {
            max_bytes: room.min(claim.bytes()),
            memory_bytes: claim.bytes(),
            deadline,
            reader,
        };
        let reads = Partition::read_joined(&requests, limits).await;
        for ((position, (partition, _)), read) in positions.into_iter().zip(&requests).zip(reads) {
            self.sources[position].1 = read.is_late;
            if let Some(result) = read.result {
                self.outcomes[position] = result.map_err(|error| refused(partition, &error));
            }
        }
        Some(claim)
    }

    /// Omits partitions if the first batch from objects has made the response too large, because librdkafka may reject such a
    /// response. Returns the cached bytes that were omitted.
    fn omit_excess(&mut self) -> usize {
        let has_cold = self.sources.iter().any(|(source, _)| *source != Source::LogCache);
        if !has_cold || bytes_of(self.outcomes.iter()) <= self.limits.max_bytes {
            return 0;
        }
        // A fixed precedence would starve the other source.
        let is_cache_last = self.call.context.services.random.below(2) == 0;
        let found = self.partitions.iter().enumerate();
        let mut order: Vec<_> =
            found.filter_map(|(position, found)| Some((position, found.as_ref()?))).collect();
        let mut rounds = self.call.peer.fetch_rounds().lock();
        order.sort_by_cached_key(|(position, partition)| {
            let (source, _) = self.sources[*position];
            let rank = rounds[source as usize].rank(partition.stream_id());
            (is_cache_last && source == Source::LogCache, source, rank)
        });
        drop(rounds);
        let (mut kept, mut omitted) = (0, 0);
        for (position, partition) in order {
            let Ok(result) = &mut self.outcomes[position] else { continue };
            if kept == 0 || result.bytes <= self.limits.max_bytes.saturating_sub(kept) {
                kept += result.bytes;
                continue;
            }
            if self.sources[position].0 == Source::LogCache {
                omitted += result.bytes;
            }
            *result = nothing(partition, self.limits.read_committed);
        }
        omitted
    }

    /// Reads from an unavailable store come last, so that they take no space from reads of the spool.
    fn take_cold_in_turn(&mut self) -> (Vec<usize>, Vec<(Arc<Partition>, ReadRequest)>) {
        let mut rounds = self.call.peer.fetch_rounds().lock();
        self.cold.sort_by_cached_key(|(position, partition, _)| {
            let (source, _) = self.sources[*position];
            (source, rounds[source as usize].rank(partition.stream_id()))
        });
        let reads = self.cold.drain(..).take(MAX_COLD_PARTITIONS);
        reads.map(|(position, partition, request)| (position, (partition, request))).unzip()
    }
}

pub(super) fn read_request(wanted: &RequestedPartition, limits: Limits) -> ReadRequest {
    ReadRequest {
        offset: wanted.offset,
        max_bytes: usize::try_from(wanted.max_bytes).unwrap_or(0),
        min_one_batch: false,
        read_committed: limits.read_committed,
        current_leader_epoch: (wanted.current_leader_epoch >= 0).then_some(wanted.current_leader_epoch),
        last_fetched_epoch: (wanted.last_fetched_epoch >= 0).then_some(wanted.last_fetched_epoch),
    }
}

/// The empty result of a partition whose records do not fit into the response, or have not arrived from the store yet.
pub(super) fn nothing(partition: &Partition, read_committed: bool) -> ReadResult {
    // The offsets only rise, so reading the lowest first keeps them in order.
    ReadResult {
        log_start_offset: partition.log_start_offset(),
        last_stable_offset: partition.last_stable_offset(),
        high_watermark: partition.high_watermark(),
        expected_ends: partition.expected_ends(),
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
    if let Ok(partition) = &found {
        call.require_audit(&partition.id().topic)?;
    }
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
    wanted.topic.find(&image).map(|topic| topic.id).is_some_and(|topic| {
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
