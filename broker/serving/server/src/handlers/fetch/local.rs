//! Reads the partitions that this broker leads. Cached records are read immediately, and the others from the object store.

use std::sync::Arc;

use aquifer_partition::{
    EpochError, FetchDeadline, JoinedLimits, Partition, ReadError, ReadRequest, ReadResult,
};
use futures::{StreamExt, join, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::outcome::{Limits, Outcome, PartitionFailure, bytes_of, omit_excess};
use crate::budget::Claim;
use crate::context::Context;
use crate::fetch_turns::{Round, Source};
use crate::peer::Peer;
use crate::sessions::RequestedPartition;

/// Queries of the metadata quorum that one fetch has in flight.
const QUORUM_QUERIES: usize = 8;
/// The maximum number of partitions that one fetch reads, or reads ahead, from the store.
const MAX_COLD_PARTITIONS: usize = 4_096;
/// The store is read in whole blocks, so a partition may need this much memory beyond its limit.
const COLD_PARTITION_MEMORY: usize = 1 << 20;
/// For the same reason, a fetch with a smaller limit may claim this much.
const COLD_FETCH_MEMORY: usize = 8 << 20;

/// Reads for a client, or for a broker that relays a client's fetch.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) context: &'a Context,
    /// The order in which partitions that do not all fit are served.
    pub(super) rounds: &'a Mutex<[Round; Source::ALL.len()]>,
    /// The client. Another broker has none.
    pub(super) peer: Option<&'a Peer>,
}

/// The outcomes of all partitions, in the requested order.
pub(super) struct LocalRead {
    pub(super) outcomes: Vec<Outcome>,
    pub(super) partitions: Vec<Option<Arc<Partition>>>,
    /// The source of each partition, and whether it was late.
    pub(super) sources: Vec<(Source, bool)>,
    /// The memory of the cached records, and that of the records from the object store.
    pub(super) claims: [Claim; 2],
    /// Whether some records, or the memory for them, were not available in time.
    pub(super) is_late: bool,
}

impl Reader<'_> {
    /// Reads the cached records, and the records that the store returns within a short wait. Later results are cached for the next
    /// fetch, so an unavailable store blocks only the records that must be read from it.
    pub(super) async fn read(
        self,
        wanted: &[RequestedPartition],
        limits: Limits,
        find: impl Fn(&RequestedPartition) -> Result<Arc<Partition>, PartitionFailure>,
    ) -> LocalRead {
        let asked = wanted.iter().map(|wanted| usize::try_from(wanted.max_bytes).unwrap_or(0));
        let most = asked.fold(0usize, usize::saturating_add).min(limits.max_bytes);
        let mut cached = self.context.fetches.cached.claim_some(most).await;
        let mut reading = Reading::new(self, wanted, limits, find);
        let out_of_range = reading.read_cached(most.min(cached.bytes().max(1)));
        let cached_bytes = reading.cached_bytes();
        // Releases the unused memory before waiting for the store.
        cached.shrink(cached_bytes);
        // These queries have their own timeouts.
        let confirmed = stream::iter(out_of_range).map(read).buffer_unordered(QUORUM_QUERIES);
        let (confirmed, cold) = join!(confirmed.collect::<Vec<_>>(), reading.read_cold(cached_bytes));
        reading.omit_excess();
        let cached_bytes = reading.cached_bytes();
        cached.shrink(cached_bytes);
        let Reading { mut outcomes, partitions, sources, .. } = reading;
        for (position, outcome) in confirmed {
            outcomes[position] = outcome;
        }
        let is_late = cold.is_none() || sources.iter().any(|(_, is_late)| *is_late);
        let mut cold = cold.unwrap_or_default();
        cold.shrink(bytes_of(outcomes.iter()) - cached_bytes);
        LocalRead { outcomes, partitions, sources, claims: [cached, cold], is_late }
    }
}

/// Counts the reads of a response, and its records as sent.
pub(super) fn count_sent(partitions: &[Option<Arc<Partition>>], outcomes: &[Outcome]) {
    for (partition, outcome) in partitions.iter().zip(outcomes) {
        let Some(partition) = partition else { continue };
        partition.count_fetch(outcome.as_ref().is_err_and(PartitionFailure::is_unreadable));
        if let Ok(result) = outcome
            && result.bytes > 0
        {
            partition.sent(result);
        }
    }
}

struct Reading<'a> {
    reader: Reader<'a>,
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
    fn new(
        reader: Reader<'a>,
        wanted: &'a [RequestedPartition],
        limits: Limits,
        find: impl Fn(&RequestedPartition) -> Result<Arc<Partition>, PartitionFailure>,
    ) -> Self {
        let found = wanted.iter().map(|wanted| match find(wanted) {
            Ok(partition) => (Some(partition), Ok(ReadResult::default())),
            Err(failure) => (None, Err(failure)),
        });
        let (partitions, outcomes) = found.unzip();
        let sources = vec![Default::default(); wanted.len()];
        Self { reader, wanted, limits, partitions, outcomes, sources, cold: Vec::new() }
    }

    fn request(&self, position: usize) -> ReadRequest {
        let wanted = &self.wanted[position];
        ReadRequest {
            offset: wanted.offset,
            max_bytes: usize::try_from(wanted.max_bytes).unwrap_or(0),
            min_one_batch: false,
            read_committed: self.limits.read_committed,
            current_leader_epoch: (wanted.current_leader_epoch >= 0).then_some(wanted.current_leader_epoch),
            last_fetched_epoch: (wanted.last_fetched_epoch >= 0).then_some(wanted.last_fetched_epoch),
        }
    }

    fn cached_bytes(&self) -> usize {
        let is_cached = |(_, (source, _)): &(_, &(Source, bool))| *source == Source::LogCache;
        bytes_of(self.outcomes.iter().zip(&self.sources).filter(is_cached).map(|(outcome, _)| outcome))
    }

    /// Reads up to `max_bytes` from the log cache. Returns the reads whose offset is out of range, which only confirm with the
    /// metadata quorum that this node is the leader.
    fn read_cached(&mut self, max_bytes: usize) -> Vec<PendingRead> {
        let found = self.partitions.iter().enumerate();
        let mut order: Vec<_> =
            found.filter_map(|(position, found)| Some((position, found.as_ref()?))).collect();
        let rounds = self.reader.rounds.lock();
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
        if let Some(peer) = self.reader.peer {
            peer.move_to_replayers().await;
        }
        let reader = self.cold.iter().map(|(_, partition, _)| partition.stream_id()).min()?;
        let (positions, requests) = self.take_cold_in_turn();
        let (until, room) =
            (Instant::now() + FetchDeadline::WAIT, self.limits.max_bytes.saturating_sub(cached_bytes));
        let needed =
            requests.iter().map(|(_, request)| request.max_bytes.saturating_add(COLD_PARTITION_MEMORY));
        let needed = needed.fold(0, usize::saturating_add).min(room.max(COLD_FETCH_MEMORY));
        let memory = &self.reader.context.fetches;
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
    /// response.
    fn omit_excess(&mut self) {
        let has_cold = self.sources.iter().any(|(source, _)| *source != Source::LogCache);
        if !has_cold || bytes_of(self.outcomes.iter()) <= self.limits.max_bytes {
            return;
        }
        // A fixed precedence would starve the other source.
        let is_cache_last = self.reader.context.services.random.below(2) == 0;
        let found = self.partitions.iter().enumerate();
        let mut order: Vec<_> =
            found.filter_map(|(position, found)| Some((position, found.as_ref()?))).collect();
        let mut rounds = self.reader.rounds.lock();
        order.sort_by_cached_key(|(position, partition)| {
            let (source, _) = self.sources[*position];
            let rank = rounds[source as usize].rank(partition.stream_id());
            (is_cache_last && source == Source::LogCache, source, rank)
        });
        drop(rounds);
        omit_excess(&mut self.outcomes, order.into_iter().map(|(position, _)| position), self.limits);
    }

    /// Reads from an unavailable store come last, so that they take no space from reads of the spool.
    fn take_cold_in_turn(&mut self) -> (Vec<usize>, Vec<(Arc<Partition>, ReadRequest)>) {
        let mut rounds = self.reader.rounds.lock();
        self.cold.sort_by_cached_key(|(position, partition, _)| {
            let (source, _) = self.sources[*position];
            (source, rounds[source as usize].rank(partition.stream_id()))
        });
        let reads = self.cold.drain(..).take(MAX_COLD_PARTITIONS);
        reads.map(|(position, partition, request)| (position, (partition, request))).unzip()
    }
}

/// The empty result of a partition whose records do not fit into the response, or have not arrived from the store yet.
fn nothing(partition: &Partition, read_committed: bool) -> ReadResult {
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

fn refused(partition: &Partition, error: &ReadError) -> PartitionFailure {
    // A client with a stale leader epoch receives the current leader.
    let fenced = matches!(error, ReadError::Epoch(EpochError::Fenced { .. }));
    let leader = fenced.then(|| partition.leader());
    let is_early = matches!(error, ReadError::Epoch(EpochError::Unknown { .. }));
    PartitionFailure { failure: error.into(), leader, is_early }
}
