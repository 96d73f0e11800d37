//! Fetch 0 to 3: the records are sent as uncompressed messages of format 0 or 1.
//!
//! The clients of these versions differ from current ones in three ways:
//!
//! - They advance only by the messages that they receive, so the broker reads past transaction markers on their behalf.
//! - Their fetch size refers to messages, and is often smaller than a stored batch.
//! - Before version 3, they request partitions in a fixed order, and expect a message that exceeds their fetch size to be cut off.

mod convert;

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::Quota;
use aquifer_partition::ReadResult;
use aquifer_record::legacy::Magic;
use aquifer_record::{BatchHeader, MAX_DECOMPRESSED_BYTES};
use futures::FutureExt;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tokio::task::yield_now;

use self::convert::{Conversion, Output, Source};
use super::outcome::Limits;
use super::read::ReadPass;
use super::wait::Wait;
use super::{SCARCE_WAIT, respond};
use crate::budget::Claim;
use crate::call::{Answer, Call};
use crate::conversions::{FetchPosition, INLINE_BYTES};
use crate::errors::{ApiError, FatalRequestError};
use crate::reply::Reply;
use crate::sessions::{FetchPlan, RequestedPartition};
use crate::view;

/// From this version on, responses contain record batches.
pub(super) const BATCHES_FROM: i16 = 4;
const MAGIC_1_FROM: i16 = 2;
/// From this version on, a request limits the whole response, and the first message may exceed all limits (KIP-74).
const MAX_BYTES_FROM: i16 = 3;

/// The limit on the messages of one response, and on the batches that are read for it.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// At least this much is read from each partition, so that a batch of the default maximum size fits whatever the fetch size is.
const MIN_READ_BYTES: i32 = (1 << 20) + 1024;

/// Decodes a version that `kafka-protocol` lacks.
pub(super) fn decode(call: &mut Call) -> Result<FetchRequest, FatalRequestError> {
    let version = call.version;
    call.read(|reader| {
        let _replica_id = reader.int32()?;
        let mut request =
            FetchRequest::default().with_max_wait_ms(reader.int32()?).with_min_bytes(reader.int32()?);
        request.max_bytes = if version >= MAX_BYTES_FROM { reader.int32()? } else { i32::MAX };
        for _ in 0..reader.count()? {
            let mut topic = FetchTopic::default().with_topic(view::topic_name(&reader.string()?));
            for _ in 0..reader.count()? {
                let partition = FetchPartition::default()
                    .with_partition(reader.int32()?)
                    .with_fetch_offset(reader.int64()?)
                    .with_partition_max_bytes(reader.int32()?);
                topic.partitions.push(partition);
            }
            request.topics.push(topic);
        }
        Ok(request)
    })
}

pub(super) fn handle(call: Arc<Call>, plan: FetchPlan, limits: Limits, wait: Duration) -> Answer {
    // The fetch keeps the plan and a working copy of it.
    match call.context.requests.waiting().try_claim(2 * size_of_val(&*plan.wanted)) {
        Some(claim) => Answer::Detached(Box::pin(async move {
            let reply = Fetch::new(&call, &plan, limits).answer(wait).await;
            drop(claim);
            reply
        })),
        None => Answer::Later(Box::pin(async move {
            Fetch::new(&call, &plan, limits).answer(wait.min(SCARCE_WAIT)).await
        })),
    }
}

/// One request in progress.
struct Fetch<'a> {
    call: &'a Call,
    plan: &'a FetchPlan,
    /// The partitions of the plan, rotated left by `rotation`, with the offsets and sizes of the stored batches to read.
    reads: Vec<RequestedPartition>,
    /// The limit on the messages of each partition, in the order of `reads`.
    fetch_sizes: Vec<usize>,
    rotation: usize,
    /// The limits on the messages of the response.
    limits: Limits,
    /// Memory that was claimed before the current pass, because the previous pass found none free.
    reserved: Option<(Claim, usize)>,
}

impl<'a> Fetch<'a> {
    fn new(call: &'a Call, plan: &'a FetchPlan, limits: Limits) -> Self {
        let mut reads = plan.wanted.clone();
        // With a fixed order, the last partitions would starve whenever the broker's limit ends a response.
        let rotation = match call.version < MAX_BYTES_FROM && reads.len() > 1 {
            true => call.context.services.random.below(reads.len() as u64) as usize,
            false => 0,
        };
        reads.rotate_left(rotation);
        let fetch_sizes = reads.iter().map(|read| usize::try_from(read.max_bytes).unwrap_or(0)).collect();
        for read in &mut reads {
            read.max_bytes = read.max_bytes.max(MIN_READ_BYTES);
        }
        let limits = Limits { max_bytes: limits.max_bytes.min(MAX_RESPONSE_BYTES), ..limits };
        Self { call, plan, reads, fetch_sizes, rotation, limits, reserved: None }
    }

    async fn answer(mut self, wait: Duration) -> Result<Reply, FatalRequestError> {
        let call = self.call;
        let mut wait = Wait::new(self.plan, wait);
        let read_limits =
            Limits { max_bytes: self.limits.max_bytes.max(MIN_READ_BYTES as usize), ..self.limits };
        loop {
            let mut pass = ReadPass::read(call, &self.reads, false, read_limits).await;
            if let Err(pause) = call.context.quotas.spend(Quota::Fetched, call.client(), 0.0) {
                return self.throttled(pass, pause);
            }
            if self.skip_markers(&mut pass) {
                drop(pass);
                yield_now().await;
                continue;
            }
            let Some(converted) = self.convert(pass).await? else { continue };
            match wait.until(&converted, self.limits) {
                Some(until) => wait.sleep(call, converted, self.limits, until).await?,
                None => {
                    return match call.context.quotas.spend(
                        Quota::Fetched,
                        call.client(),
                        converted.bytes as f64,
                    ) {
                        Ok(pause) => self.respond(converted, pause),
                        Err(pause) => self.throttled(converted, pause),
                    };
                }
            }
        }
    }

    /// Advances the partitions whose batches would yield no message, and discards these batches. Returns whether the pass must be
    /// repeated, because the discarded batches may have taken the place of other batches.
    ///
    /// The client's offset stays before a marker, so the marker would displace the same batches in every request.
    fn skip_markers(&mut self, pass: &mut ReadPass) -> bool {
        let mut has_advanced = false;
        for (read, outcome) in self.reads.iter_mut().zip(&mut pass.outcomes) {
            let Ok(result) = outcome else { continue };
            let header = |batch: &bytes::Bytes| BatchHeader::parse(batch).ok();
            let Some(last) = result.records.last().and_then(header) else { continue };
            let is_marker = |batch| header(batch).is_some_and(|header| header.is_control());
            // The batch that stands for a gap at the end of the log counts no records.
            if result.record_count == 0 || result.records.iter().all(is_marker) {
                has_advanced |= last.end_offset() > read.offset;
                read.offset = read.offset.max(last.end_offset());
                pass.bytes -= result.bytes;
                discard_records(result);
            }
        }
        has_advanced && pass.outcomes.iter().flatten().any(|result| result.more && result.bytes == 0)
    }

    /// Replaces the batches of `pass` with messages. Returns `None` if the pass must be repeated.
    async fn convert(&mut self, mut pass: ReadPass) -> Result<Option<ReadPass>, FatalRequestError> {
        let reserved = self.reserved.take();
        if pass.bytes == 0 {
            return Ok(Some(pass));
        }
        let (call, stored_bytes) = (self.call, pass.bytes);
        let (positions, sources) = self.take_sources(&mut pass);
        let wanted = sources.iter().map(|source| source.max_bytes).fold(0, usize::saturating_add);
        let wanted = wanted.min(self.limits.max_bytes);
        // Claiming the size of the batches too limits how much of the memory of current consumers a queue of conversions holds.
        let (memory, needed) = (&call.context.conversions.fetched, wanted.max(stored_bytes));
        let (mut claim, claimed) = match reserved {
            Some(reserved) => reserved,
            None => match memory.claim(needed).now_or_never() {
                Some(claim) => (claim, needed),
                None => {
                    drop((pass, sources));
                    self.reserved = Some((memory.claim(needed).await, needed));
                    return Ok(None);
                }
            },
        };
        let is_cheap = stored_bytes <= INLINE_BYTES && !sources.iter().any(Source::is_compressed);
        let conversion =
            Conversion { sources, max_bytes: wanted.min(claimed), cuts_off: call.version < MAX_BYTES_FROM };
        let (context, read_claims) = (call.context.clone(), std::mem::take(&mut pass.claims));
        let work = move || {
            let outputs = conversion.run(&context.conversions);
            drop(read_claims);
            claim.shrink(outputs.iter().map(Output::bytes).sum());
            (outputs, claim)
        };
        let (outputs, claim) = if is_cheap { work() } else { call.run_conversion(work).await? };
        (pass.bytes, pass.claims) = (0, [claim, Claim::default()]);
        for (position, output) in positions.into_iter().zip(outputs) {
            let Ok(result) = &mut pass.outcomes[position] else { continue };
            match output {
                Output::Messages { messages, count, is_complete } => {
                    pass.bytes += messages.len();
                    pass.settled |= !is_complete;
                    result.more |= !is_complete;
                    (result.bytes, result.record_count) = (messages.len(), count);
                    result.records = vec![messages];
                }
                Output::Oversized(size) => {
                    self.fetch_sizes[position] = self.fetch_sizes[position].max(size);
                    self.limits.max_bytes = self.limits.max_bytes.max(size);
                    return Ok(None);
                }
                Output::Unreadable(error) => {
                    let error =
                        ApiError::new(kafka_protocol::ResponseError::CorruptMessage, error.to_string());
                    (pass.outcomes[position], pass.settled) = (Err(error.into()), true);
                }
            }
        }
        Ok(Some(pass))
    }

    /// Moves the batches out of `pass`. Also returns the position of each source among the outcomes.
    fn take_sources(&self, pass: &mut ReadPass) -> (Vec<usize>, Vec<Source>) {
        let magic = if self.call.version >= MAGIC_1_FROM { Magic::V1 } else { Magic::V0 };
        let outcomes = pass.outcomes.iter_mut().zip(&pass.partitions).enumerate();
        let sources = outcomes.filter_map(|(position, (outcome, partition))| {
            let (result, partition) =
                (outcome.as_mut().ok().filter(|result| result.bytes > 0)?, partition.as_ref()?);
            let (stream, leader_epoch) = (partition.stream_id(), partition.leader_epoch());
            let source = Source {
                position: FetchPosition { stream, leader_epoch, magic, offset: self.reads[position].offset },
                batches: std::mem::take(&mut result.records),
                max_bytes: self.fetch_sizes[position],
                decompress_limit: partition.config().rules.decompress_limit.max(MAX_DECOMPRESSED_BYTES),
            };
            discard_records(result);
            Some((position, source))
        });
        sources.unzip()
    }

    /// Responds without messages. The partitions are listed nevertheless, because old clients treat a missing partition as an error.
    fn throttled(&self, mut pass: ReadPass, pause: Duration) -> Result<Reply, FatalRequestError> {
        pass.outcomes.iter_mut().flatten().for_each(discard_records);
        (pass.bytes, pass.claims) = (0, Default::default());
        self.respond(pass, pause)
    }

    /// These clients do not pause by themselves, but the connection reads no request during `pause`.
    fn respond(&self, mut pass: ReadPass, pause: Duration) -> Result<Reply, FatalRequestError> {
        self.call.throttle(pause);
        pass.outcomes.rotate_right(self.rotation);
        pass.partitions.rotate_right(self.rotation);
        pass.sources.rotate_right(self.rotation);
        respond::respond(self.call, self.plan, pass)
    }
}

fn discard_records(result: &mut ReadResult) {
    (result.records, result.bytes, result.record_count) = (Vec::new(), 0, 0);
}
