//! The handle of a partition that this node leads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use aquifer_record::{BatchHeader, EndMarker, Origin, Validated, Validator, empty_batch};
use aquifer_runtime::TaskGroup;
use aquifer_stream::{Description, Durability, Lsn, Stream, StreamOwner};
use aquifer_types::{NodeId, StreamId, TopicId};
use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::checkpoint::Checkpoint;
use crate::compaction::CompactionState;
use crate::config::TopicConfig;
use crate::epochs::EpochStart;
use crate::error::{AppendError, EpochError, OpenError, Unsettled};
use crate::lead::LeadershipCheck;
use crate::linked::{LinkRole, SourceOffsets};
use crate::producers::BatchMetadata;
use crate::read::ReadResult;
use crate::recent_rejections;
use crate::replay::{ReplayInput, Replayed};
use crate::shared::Shared;
use crate::state::{AppendPlan, BatchPosition, State};
use crate::ticket::CommitTicket;
use crate::traffic::Counters;
use crate::usage::UsageCounters;
use crate::verification::{Admitted, VerificationGuard};
use crate::watch::Watchers;

/// The identity of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionId {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// Index in the topic.
    pub index: i32,
}

/// The durability that a batch needs before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The batch is on the leader's disk, and may be lost with the leader (acks=1, and acks=0, which has no
    /// response).
    Leader,
    /// The batch is below the high watermark (acks=all). `min.insync.replicas` applies.
    All,
}

/// How a batch is to be appended.
#[derive(Clone, Copy, Debug)]
pub struct AppendRequest {
    /// The source of the batch.
    pub origin: Origin,
    /// The durability that the producer requested.
    pub acks: Acks,
    /// Whether the request's version may carry zstd (Produce 7 and later).
    pub zstd_allowed: bool,
    /// Size of the buffer that the batch is a slice of and keeps alive; 0 if it has one of its own. A small slice of a
    /// large buffer is copied rather than pinning it in the cache.
    pub buffer_bytes: usize,
    /// The space in the WAL that the caller has [reserved](crate::Partitions::reserve_wal_space) for the batch.
    pub reserved_bytes: usize,
    /// The coordinator's confirmation that the batch belongs to an open transaction. Without it, the batch
    /// cannot begin a transaction in this partition.
    pub admitted: Option<Admitted>,
}

impl AppendRequest {
    /// Returns the request for a batch that a client writes with `acks=all`.
    pub fn client() -> Self {
        Self { origin: Origin::Client, ..Self::coordinator() }
    }

    /// Returns the request for a batch that a coordinator writes.
    pub fn coordinator() -> Self {
        Self {
            origin: Origin::Coordinator,
            acks: Acks::All,
            zstd_allowed: true,
            buffer_bytes: 0,
            reserved_bytes: 0,
            admitted: None,
        }
    }
}

/// A batch that is in the log, though not durable yet.
#[derive(Debug)]
pub struct Appended {
    /// The offset of the first record. For a duplicate, it refers to the original batch.
    pub base_offset: i64,
    /// Offset of its last record.
    pub last_offset: i64,
    /// The append time if the topic uses LogAppendTime, or -1. For a duplicate, it is the original batch's
    /// largest timestamp, as in Kafka.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: i64,
    /// Whether the batch was in the log already and nothing was appended.
    pub duplicate: bool,
    /// To be awaited before the append is acknowledged.
    pub ticket: CommitTicket,
}

/// A batch and its position in the log.
pub(crate) struct PlacedBatch {
    pub(crate) place: BatchPosition,
    pub(crate) header: BatchHeader,
    /// The marker and its logical time, if the batch ends a transaction.
    pub(crate) marker: Option<(EndMarker, VerificationGuard)>,
    pub(crate) bytes: BytesMut,
}

/// A partition that this node leads. All its methods work on `&self`; the state is behind one short lock that is
/// never held across an await and covers sequence check, offset assignment and the append to the stream.
#[derive(Debug)]
pub struct Partition {
    id: PartitionId,
    pub(crate) shared: Arc<Shared>,
    /// The traffic counters of the partition's topic.
    traffic: Arc<Counters>,
    usage: Arc<UsageCounters>,
    stream: Stream,
    state: Mutex<State>,
    watchers: Watchers,
    config: RwLock<Arc<TopicConfig>>,
    pub(crate) compaction: CompactionState,
    pub(crate) source: SourceOffsets,
    closed: AtomicBool,
    /// Whether appends wait because the partition is being handed over.
    held: watch::Sender<bool>,
}

impl Partition {
    /// Opens the partition on its stream. Rebuilds the state from the checkpoint and the later batches, and
    /// then starts to lead in `leader_epoch`.
    pub(crate) fn open(
        id: PartitionId,
        shared: Arc<Shared>,
        leader_epoch: i32,
        stream: Stream,
        replay: ReplayInput,
        config: Arc<TopicConfig>,
        role: LinkRole,
    ) -> Result<Arc<Self>, OpenError> {
        let now_ms = shared.clock.wall_ms();
        let empty =
            || State::restore(Checkpoint::default(), kafka_offset(stream.start()), shared.aborted_per_chunk);
        let mut state = replay.state.unwrap_or_else(empty);
        state.open_at(shared.verification_clock.next());
        for batch in stream.tail() {
            state.replay(&Replayed::parse(&batch)?, now_ms)?;
        }
        state.replayed(kafka_offset(stream.start()), kafka_offset(stream.end()), now_ms);
        state.trim(kafka_offset(stream.start()));
        state.role = role;
        state.lead(leader_epoch);
        let watchers = Watchers::new(state.open_transactions().iter().copied());
        let traffic = shared.traffic.of(id.topic_id, &shared.lead.image());
        let partition = Arc::new(Self {
            usage: UsageCounters::new(id.topic_id, id.index),
            id,
            shared,
            traffic,
            compaction: CompactionState::new(stream.committed_end(), now_ms),
            stream,
            state: Mutex::new(state),
            watchers,
            config: RwLock::new(config),
            source: SourceOffsets::new(role),
            closed: AtomicBool::new(false),
            held: watch::Sender::new(false),
        });
        let owner: Weak<dyn StreamOwner> = Arc::downgrade(&partition) as Weak<dyn StreamOwner>;
        partition.stream.attach(owner);
        if replay.is_behind {
            partition.stream.renew_checkpoint();
        }
        partition.reach_start()?;
        Ok(partition)
    }

    /// Fills the gap if the log ends before its start offset, so that new records are readable. Such a gap
    /// arises if records were deleted before their offload, and an operator then abandoned the WAL that
    /// contained them.
    fn reach_start(&self) -> Result<(), OpenError> {
        loop {
            let missing = self.log_start_offset() - self.log_end_offset();
            if missing <= 0 {
                return Ok(());
            }
            if self.follows() {
                let skipped = self.skip_copy(self.log_start_offset());
                return skipped
                    .map(|()| self.trimmed())
                    .map_err(|error| OpenError::Stream(error.to_string()));
            }
            let batch = empty_batch(i32::try_from(missing).unwrap_or(i32::MAX));
            let header = BatchHeader::parse(&batch).expect("it was just built");
            let appended = self.append_validated(
                header,
                batch,
                &AppendRequest::coordinator(),
                self.shared.clock.wall_ms(),
            );
            appended.map_err(|error| OpenError::Stream(error.to_string()))?;
            self.trimmed();
        }
    }

    /// Which partition this is.
    pub fn id(&self) -> &PartitionId {
        &self.id
    }

    pub(crate) fn lead_of(&self) -> &LeadershipCheck {
        &self.shared.lead
    }

    /// Returns the logical time for a marker that is about to be written.
    pub(crate) fn next_moment(&self) -> VerificationGuard {
        self.shared.verification_clock.next()
    }

    /// The broker's clock.
    pub(crate) fn now_ms(&self) -> i64 {
        self.shared.clock.wall_ms()
    }

    /// Its stream of record batches.
    pub fn stream_id(&self) -> StreamId {
        self.stream.id()
    }

    /// Bytes that are not in the object store yet.
    pub fn tail_bytes(&self) -> u64 {
        self.stream.tail_bytes()
    }

    /// The effective topic configs.
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.read().clone()
    }

    /// The leader epoch under which this node leads.
    pub fn leader_epoch(&self) -> i32 {
        self.state().leader_epoch()
    }

    /// This node, and the leader epoch under which it leads.
    pub fn leader(&self) -> (NodeId, i32) {
        (self.shared.lead.node(), self.leader_epoch())
    }

    /// The offset after the last durable record. Consumers can read up to this offset.
    pub fn high_watermark(&self) -> i64 {
        kafka_offset(self.stream.committed_end())
    }

    /// The offset after the last record that is in the object store or in several spools, and so survives the
    /// loss of every WAL.
    pub fn offloaded_end_offset(&self) -> i64 {
        kafka_offset(self.stream.redundant_end())
    }

    /// Offset up to which read_committed consumers may read: the first record of the oldest transaction that may still be committed or
    /// aborted, else the high watermark.
    pub fn last_stable_offset(&self) -> i64 {
        let high_watermark = self.high_watermark();
        // Deletion may have passed the beginning of an open transaction.
        self.watchers.first_undecided().max(self.log_start_offset()).min(high_watermark)
    }

    /// Offset up to which consumers may read.
    pub(crate) fn readable_end(&self, read_committed: bool) -> i64 {
        if read_committed { self.last_stable_offset() } else { self.high_watermark() }
    }

    /// First offset of the log.
    pub fn log_start_offset(&self) -> i64 {
        kafka_offset(self.stream.start())
    }

    /// The offset after the last appended record, durable or not.
    pub fn log_end_offset(&self) -> i64 {
        self.state().end()
    }

    /// Validates a batch, assigns its offsets and appends it. The slow steps (CRC, recompression) run before
    /// the lock is taken. The call does not wait for durability; await the returned ticket for that.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn append(&self, records: BytesMut, request: &AppendRequest) -> Result<Appended, AppendError> {
        let (bytes, header) = (records.len(), BatchHeader::parse(&records).ok());
        let appended = self.check_and_append(records, request);
        self.traffic.count_append(appended.as_ref().is_err_and(AppendError::counts_as_failure));
        match &appended {
            Ok(new) if !new.duplicate => {
                self.count_written((new.last_offset - new.base_offset + 1).unsigned_abs(), bytes);
            }
            Err(error) if error.is_passing() && request.origin == Origin::Client => {
                self.refused_at(Instant::now());
                self.expect_retry(header.as_ref());
            }
            Err(AppendError::BehindRefused { .. }) => self.expect_retry(header.as_ref()),
            _ => {}
        }
        appended
    }

    pub(crate) fn count_written(&self, records: u64, bytes: usize) {
        self.traffic.wrote(records, bytes);
        self.shared.used.wrote(&self.usage, bytes);
    }

    /// Counts that a fetch has read this partition, with or without records.
    pub fn count_fetch(&self, has_failed: bool) {
        self.traffic.count_fetch(has_failed);
    }

    /// Counts a read result as sent to a client.
    pub fn sent(&self, read: &ReadResult) {
        self.traffic.sent(read.record_count, read.bytes);
        if read.from_store {
            self.traffic.sent_from_store(read.bytes);
        }
        self.shared.used.sent(&self.usage, read.bytes, read.from_store);
    }

    fn check_and_append(&self, records: BytesMut, request: &AppendRequest) -> Result<Appended, AppendError> {
        let config = self.config();
        if request.origin == Origin::Client {
            self.check_copies(request.acks, config.min_insync_replicas)?;
            if request.reserved_bytes == 0 {
                self.stream.check_merge_backlog().map_err(AppendError::Full)?;
            }
        } else if let wanted @ 1.. = self.copies_at_commit(request.acks) {
            self.check_copies(request.acks, wanted)?;
        }
        let now_ms = self.shared.clock.wall_ms();
        let validator = Validator {
            rules: &config.rules,
            origin: request.origin,
            zstd_allowed: request.zstd_allowed,
            now_ms,
            check_compressed: self.shared.check_compressed,
            decompressors: &self.shared.decompressors,
        };
        let Validated { header, batch } = validator.validate(records)?;
        self.append_validated(header, batch, request, now_ms)
    }

    /// Rejects an append if the WAL has too few copies. If acknowledgements wait for the store, the store is
    /// responsible for redundancy.
    pub(crate) fn check_copies(&self, acks: Acks, min_insync_replicas: i32) -> Result<(), AppendError> {
        self.check_copy_count(self.stream.copies(), acks, min_insync_replicas)
    }

    fn check_copy_count(&self, copies: i32, acks: Acks, min_insync_replicas: i32) -> Result<(), AppendError> {
        let is_enough = |wanted| self.stream.durability() == Durability::Store || copies >= wanted;
        // While the WAL can make no copies, for example because its mirrors are unavailable, reject every
        // batch. It would only wait until the client sent it again.
        let mut wanted = match acks {
            Acks::Leader => 1,
            Acks::All => min_insync_replicas,
        };
        if !is_enough(wanted) {
            // As in Kafka, the required number of copies is capped at the partition's replica count.
            wanted = wanted.min(self.replicas()).max(1);
        }
        if is_enough(wanted) { Ok(()) } else { Err(AppendError::NotEnoughReplicas { wanted, copies }) }
    }

    /// Whether writes with `acks=all` are rejected, because the WAL has too few copies.
    pub fn is_below_min_insync_replicas(&self) -> bool {
        self.check_copies(Acks::All, self.config().min_insync_replicas).is_err()
    }

    /// Whether writes with `acks=all` are accepted, but would be rejected if the WAL had one copy less.
    pub fn is_at_min_insync_replicas(&self) -> bool {
        let wanted = self.config().min_insync_replicas;
        let accepts = |copies| self.check_copy_count(copies, Acks::All, wanted).is_ok();
        accepts(self.stream.copies()) && !accepts(self.stream.copies_after_loss())
    }

    /// The number of copies that the commit of an append must have, or 0 if any commit has enough.
    pub(crate) fn copies_at_commit(&self, acks: Acks) -> i32 {
        if acks == Acks::Leader {
            return 0;
        }
        let wanted = self.stream.uncertain_copies(self.config.read().min_insync_replicas);
        wanted.and_then(|wanted| self.stream.uncertain_copies(wanted.min(self.replicas()))).unwrap_or(0)
    }

    /// The replica count that the user has configured for the partition.
    fn replicas(&self) -> i32 {
        let image = self.shared.lead.image();
        let PartitionId { topic_id, index, .. } = self.id;
        let assigned = image.assigned_replicas(topic_id, index).map(|nodes| nodes.len() as i32);
        let nominal = || image.topic(topic_id).map(|topic| i32::from(topic.replication_factor));
        assigned.or_else(nominal).unwrap_or(1)
    }

    fn append_validated(
        &self,
        header: BatchHeader,
        batch: BytesMut,
        request: &AppendRequest,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        let mut state = self.state();
        let behind_refused =
            state.refused_at().is_some_and(|at| recent_rejections::is_recent(at, Instant::now()));
        let plan = state.plan(&header, request, behind_refused);
        let plan = plan.map_err(|error| self.attribute_sequence_error(error, batch.len()))?;
        match plan {
            AppendPlan::Append(place) => {
                let batch = PlacedBatch { place, header, marker: None, bytes: batch };
                self.append_placed(state, batch, request, now_ms)
            }
            AppendPlan::Duplicate(old) => {
                state.refused_batches().forget_duplicate(&header);
                Ok(self.duplicate(&state, &old, request.acks))
            }
        }
    }

    /// Builds the result for a duplicate batch.
    pub(crate) fn duplicate(&self, state: &State, old: &BatchMetadata, acks: Acks) -> Appended {
        // The original batch may not be durable yet, or may have too few copies. Its LSN is unknown, so the ticket
        // covers all appends up to the latest one.
        let (end, copies) = (stream_offset(old.last_offset + 1), self.copies_at_commit(acks));
        let safe_end = if copies > 0 { self.stream.offloaded_end() } else { self.stream.committed_end() };
        let pending = state.last_lsn().filter(|_| safe_end < end);
        let ticket = |lsn| CommitTicket::new(&self.stream, Lsn(0)..=lsn, end, acks, copies);
        Appended {
            base_offset: old.base_offset,
            last_offset: old.last_offset,
            log_append_time_ms: old.timestamp_ms,
            log_start_offset: self.log_start_offset(),
            duplicate: true,
            ticket: pending.map_or(CommitTicket::durable(acks), ticket),
        }
    }

    /// Compares the client's leader epoch with the current one. A request without an epoch passes.
    ///
    /// # Errors
    /// See [`EpochError`].
    pub fn check_leader_epoch(&self, asked: Option<i32>) -> Result<(), EpochError> {
        let Some(asked) = asked.filter(|asked| *asked >= 0) else { return Ok(()) };
        let current = self.leader_epoch();
        match asked.cmp(&current) {
            std::cmp::Ordering::Less => Err(EpochError::Fenced { asked, current }),
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(EpochError::Unknown { asked, current }),
        }
    }

    /// Whether this node has stopped leading the partition, or it was deleted.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// The leader epochs that wrote the log, oldest first.
    pub fn epochs(&self) -> Vec<EpochStart> {
        self.state().epochs().entries().to_vec()
    }

    /// Continues to lead in a newer epoch.
    pub(crate) fn lead(&self, leader_epoch: i32) {
        self.state().lead(leader_epoch);
        self.watchers.wake_all();
    }

    /// Applies changed configs, and the state of the topic's link.
    pub(crate) fn configure(self: &Arc<Self>, config: Arc<TopicConfig>, role: LinkRole, tasks: &TaskGroup) {
        *self.config.write() = config;
        if self.state().assume(role) {
            self.repair(tasks);
        }
    }

    /// Rejects all further appends and reads, and wakes all waiters.
    pub(crate) fn close(&self) {
        self.state().close();
        self.closed.store(true, Ordering::Release);
        self.held.send_replace(false);
        self.watchers.wake_all();
    }

    /// Rejects appends until [`resume`](Self::resume), so that the log can be handed over.
    pub(crate) fn hold(&self) {
        if !self.is_closed() {
            self.state().hold();
            self.held.send_replace(true);
        }
    }

    /// Accepts appends again, unless the partition was closed meanwhile.
    pub(crate) fn resume(&self) {
        self.stream.resume_renewals();
        self.state().resume();
        self.held.send_replace(false);
    }

    /// Whether appends are suspended for a handover.
    pub fn is_held(&self) -> bool {
        *self.held.borrow()
    }

    /// Waits until the partition has been handed over, or accepts appends again.
    pub async fn released(&self) {
        // An error means that the partition is gone, and this handle with it.
        let _ = self.held.subscribe().wait_for(|held| !held).await;
    }

    /// Waits until everything appended so far is durable.
    pub(crate) async fn settled(&self) -> Result<(), Unsettled> {
        let (last, end) = {
            let state = self.state();
            (state.last_lsn(), stream_offset(state.end()))
        };
        match last {
            Some(lsn) => CommitTicket::new(&self.stream, lsn..=lsn, end, Acks::All, 0).wait().await,
            None => Ok(()),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn stream(&self) -> &Stream {
        &self.stream
    }

    pub(crate) fn watchers(&self) -> &Watchers {
        &self.watchers
    }
}

/// Extracts the batch metadata that the WAL does not store. [`aquifer_stream::Streams`] needs it during
/// recovery.
pub fn describe(payload: &[u8]) -> Option<Description> {
    let header = BatchHeader::parse(payload).ok()?;
    let whole = payload.len() == header.size();
    whole.then_some(Description {
        records: header.records_count.unsigned_abs(),
        max_timestamp_ms: header.max_timestamp,
    })
}

/// Converts a stream offset to a Kafka offset.
pub(crate) fn kafka_offset(offset: u64) -> i64 {
    i64::try_from(offset).expect("offsets are assigned from i64 and grow by records appended")
}

/// Converts a Kafka offset to a stream offset.
pub(crate) fn stream_offset(offset: i64) -> u64 {
    u64::try_from(offset).expect("checked to be 0 or more where it entered")
}
