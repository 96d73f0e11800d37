//! One pass over the partitions of a fetch: what memory holds at once, the rest from the object store.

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
/// How long the other partitions wait for what is asked of the store: as long as clients by their defaults do for new records.
const COLD_WAIT: Duration = Duration::from_millis(500);

/// What a fetch may get.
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

/// A partition that is not served, and who leads it if that is why.
#[derive(Clone, Debug)]
pub(super) struct PartitionFailure {
    pub(super) failure: ApiError,
    pub(super) leader: Option<(NodeId, i32)>,
    /// The high watermark, which an offset out of range is told with.
    pub(super) high_watermark: i64,
    pub(super) log_start_offset: i64,
    /// The client has probably learned of a move before this broker completed it.
    is_early: bool,
}

impl From<ApiError> for PartitionFailure {
    fn from(failure: ApiError) -> Self {
        Self { failure, leader: None, high_watermark: -1, log_start_offset: -1, is_early: false }
    }
}

impl PartitionFailure {
    /// Whether there is no such partition.
    fn is_unknown(&self) -> bool {
        [Code::UnknownTopicOrPartition.code(), Code::UnknownTopicId.code()].contains(&self.failure.code)
    }
}

/// What one partition gives.
pub(super) type Outcome = Result<ReadResult, PartitionFailure>;

/// The errors of early partitions are withheld, so that their client stays with this broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) until: Instant,
    /// All partitions of the fetch are early.
    pub(super) is_complete: bool,
}

/// The outcome of all partitions, in the order in which they were wanted.
pub(super) struct ReadPass {
    pub(super) outcomes: Vec<Outcome>,
    /// Bytes of records.
    pub(super) bytes: usize,
    /// There is something that must be told without waiting for more bytes.
    pub(super) settled: bool,
    /// There is a partition that does not exist. Who goes on asking for one is told each time: that alone must not make it ask without a
    /// pause.
    pub(super) unknown: bool,
    pub(super) hold: Option<Hold>,
    /// Memory that the records hold until they are sent: those from caches, and those from the store.
    pub(super) claims: [Claim; 2],
    pub(super) partitions: Vec<Option<Arc<Partition>>>,
}

impl ReadPass {
    /// What memory holds, and what the store gives within a moment. What comes later is in memory for the next fetch: a store that is
    /// away keeps back only what it has.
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
        // The store may keep what is set aside for it to itself.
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
        // Before anything waits for the store.
        cached.shrink(cached_bytes);
        let until = Instant::now() + COLD_WAIT;
        let mut cold = Claim::default();
        let mut late = false;
        if !reading.cold.is_empty() {
            match timeout_at(until, memory.cold.claim_some(reading.cold_bytes())).await {
                Ok(claim) => cold = claim,
                // Without memory nothing is read.
                Err(_) => (late, reading.cold) = (true, Vec::new()),
            }
            reading.limit_cold(cold.bytes());
        }
        let (mut outcomes, unread) = reading.finish(until).await;
        let hold = hold_early(call, &mut outcomes, &mut partitions);
        late |= unread;
        let bytes = bytes_of(outcomes.iter());
        // Who is behind does not wait for new records to fill an answer that a limit has cut.
        let behind = bytes > 0 && outcomes.iter().flatten().any(|result| result.more);
        let settled = behind
            || late
            || outcomes.iter().all(Result::is_err)
            || outcomes.iter().any(|outcome| match outcome {
                Ok(result) => result.diverging_epoch.is_some(),
                Err(refused) => !refused.is_unknown(),
            });
        let unknown =
            outcomes.iter().flat_map(|outcome| outcome.as_ref().err()).any(PartitionFailure::is_unknown);
        cold.shrink(bytes - cached_bytes);
        Self { outcomes, bytes, settled, unknown, hold, claims: [cached, cold], partitions }
    }

    /// What was read is sent.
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

/// Replaces the errors of early partitions with empty results, unless the connection's hold has expired.
fn hold_early(
    call: &Call,
    outcomes: &mut [Outcome],
    partitions: &mut [Option<Arc<Partition>>],
) -> Option<Hold> {
    let is_early = |outcome: &Outcome| outcome.as_ref().is_err_and(|failure| failure.is_early);
    let until = call.peer.hold_fetch(outcomes.iter().any(is_early))?;
    let is_complete = outcomes.iter().all(is_early);
    for (outcome, partition) in outcomes.iter_mut().zip(partitions).filter(|(outcome, _)| is_early(outcome)) {
        // Clients treat -1 as an unknown offset.
        let unknown = ReadResult {
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            ..ReadResult::default()
        };
        (*outcome, *partition) = (Ok(unknown), None);
    }
    Some(Hold { until, is_complete })
}

fn bytes_of<'a>(outcomes: impl Iterator<Item = &'a Outcome>) -> usize {
    outcomes.flatten().map(|result| result.bytes).sum()
}

struct Reading {
    read_committed: bool,
    left: usize,
    /// What of it may be set aside for what the store has.
    cold_left: usize,
    /// The first batch of the whole answer comes even if it is larger than any limit (KIP-74).
    nothing_yet: bool,
    /// The same for what memory holds: the store may bring nothing for long.
    nothing_cached: bool,
    /// Of what is still to be read: what is told if that takes too long.
    outcomes: Vec<Outcome>,
    /// What memory does not hold.
    cold: Vec<PendingRead>,
    /// What only a store has that is away. It comes last, so that it takes neither room nor turns from what the spool has.
    stalled: Vec<PendingRead>,
    /// What is out of range: nothing is read, but the metadata quorum is asked whether this node leads.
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

    /// A partition has records that memory does not hold: what they may take is set aside, for all cold reads go on at once.
    fn set_aside(&mut self, (position, partition, request): PendingRead) {
        let max_bytes = request.max_bytes.min(self.left).min(self.cold_left);
        let request = ReadRequest { max_bytes, min_one_batch: self.nothing_yet, ..request };
        self.cold_left -= max_bytes;
        self.left -= max_bytes;
        self.nothing_yet = false;
        self.cold.push((position, partition, request));
    }

    /// What the cold reads may take.
    fn cold_bytes(&self) -> usize {
        self.cold.iter().map(|(_, _, request)| request.max_bytes).sum()
    }

    /// Cuts the cold reads down to what was claimed for them, the first ones first.
    fn limit_cold(&mut self, mut left: usize) {
        for (_, _, request) in &mut self.cold {
            request.max_bytes = request.max_bytes.min(left);
            left -= request.max_bytes;
        }
    }

    /// All outcomes, and whether the store had not given everything by `until`. The quorum has limits of its own.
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

/// The partition has records, but the answer has no room for them, or the store has not brought them yet.
fn nothing(partition: &Partition, read_committed: bool) -> ReadResult {
    ReadResult {
        high_watermark: partition.high_watermark(),
        last_stable_offset: partition.last_stable_offset(),
        log_start_offset: partition.log_start_offset(),
        aborted: read_committed.then(Vec::new),
        more: true,
        ..ReadResult::default()
    }
}

fn find(call: &Call, wanted: &RequestedPartition) -> Result<Arc<Partition>, PartitionFailure> {
    let partitions = &call.context.services.partitions;
    // Each pass asks again: rights may have gone since the session began.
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
    let (high_watermark, log_start_offset) = match error {
        ReadError::OutOfRange { high_watermark, log_start_offset, .. } => {
            (*high_watermark, *log_start_offset)
        }
        _ => (-1, -1),
    };
    // Who knows an older leader is told of this one.
    let fenced = matches!(error, ReadError::Epoch(EpochError::Fenced { .. }));
    let leader = fenced.then(|| partition.leader());
    let is_early = matches!(error, ReadError::Epoch(EpochError::Unknown { .. }));
    PartitionFailure { failure: error.into(), leader, high_watermark, log_start_offset, is_early }
}
