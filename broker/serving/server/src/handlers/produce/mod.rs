//! Produce: assigns offsets before the next request is read, and responds when the records are durable.

mod audited;
mod divert;
pub(crate) mod forwarded;
mod legacy;
mod linked;
mod respond;
mod sender;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Quota};
use aquifer_guard::produce::{self, ProduceRequest, TopicData, TopicKey};
use aquifer_image::Image;
use aquifer_partition::{Acks, AppendRequest, Appended, CommitTicket, LookupError, Partition};
use aquifer_record::{BatchHeader, Origin};
use aquifer_types::TopicId;
use bytes::BytesMut;
use kafka_protocol::ResponseError as Code;
use tokio::time::{Instant, timeout, timeout_at};

use crate::arrival::{self, NO_EPOCH};
use crate::budget::SMALL_FRAME_BYTES;
use crate::call::{Answer, Call};
use crate::errors::{ApiError, BatchFailure, FatalRequestError};
use crate::moves::codec::Position;
use crate::moves::queue::is_retried;
use crate::reply::Reply;
use crate::view;
use audited::Audited;
use divert::Diverted;
use transaction::Verified;

/// From this version on, requests name topics by id.
const IDS_FROM: i16 = 13;

/// From this version on, batches may be compressed with zstd.
const ZSTD_FROM: i16 = 7;

/// The minimum time for which a producer is muted after a full WAL has rejected its batch.
const FULL_PAUSE: Duration = Duration::from_millis(250);

/// How long a request may wait for a partition that is being opened or handed over. The wait for a full WAL can be longer ([`hold_limit`]).
///
/// The connection reads no further request meanwhile. Instead of resending records repeatedly, producers thus slow down to the
/// store's rate, and learn of a new leader immediately. A later batch never overtakes the held batch.
const HOLD_LIMIT: Duration = Duration::from_secs(1);

/// How long a large request waits for a short WAL queue. A WAL that does not advance is left to [`hold_limit`].
const QUEUE_WAIT_LIMIT: Duration = Duration::from_millis(100);
/// The minimum wait for durability with acks=1, and the wait with acks=all if the request's timeout is 0 or less. After a timeout,
/// a producer resends records that are already in the log.
const LEAST_WAIT: Duration = Duration::from_secs(30);

/// Client id of Kafka's own admin tools, which may write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

/// A topic that exists and that the client may write to.
#[derive(Clone)]
struct WritableTopic {
    id: TopicId,
    name: Arc<str>,
    is_linked: bool,
}

/// One topic of a request, or the error of all its batches. It is decided once, when the request arrives.
type Target = Result<WritableTopic, ApiError>;

/// The result for one partition's batch.
pub(super) struct PartitionOutcome {
    index: i32,
    /// A forwarded batch has no ticket, because its leader has already waited for durability.
    result: Result<(Position, Option<CommitTicket>), BatchFailure>,
}

impl PartitionOutcome {
    /// Whether the batch was rejected because the WAL is full until the next upload.
    fn is_full(&self) -> bool {
        self.result.as_ref().is_err_and(|refused| refused.failure.code == Code::RequestTimedOut.code())
    }
}

/// A large request waits while the WAL's queue is long. The backlog of bulk producers then stays in their sockets, where it neither takes
/// memory nor delays the small requests of other producers.
pub(super) fn handle(call: Call) -> Answer {
    if call.frame_bytes <= SMALL_FRAME_BYTES || !call.context.services.partitions.has_long_wal_queue() {
        return parse(call);
    }
    Answer::Held(Box::pin(async move {
        let _ = timeout(QUEUE_WAIT_LIMIT, call.context.services.partitions.wal_queue_shortened()).await;
        parse(call)
    }))
}

fn parse(mut call: Call) -> Answer {
    if call.peer.forward_queue().is_full() {
        return Answer::Held(Box::pin(async move {
            call.peer.forward_queue().capacity().await;
            parse(call)
        }));
    }
    let body = call.body.split();
    let request = match produce::parse(body, call.version, call.api.shape.flexible_from) {
        Ok(request) => request,
        Err(reason) => {
            let (api, version) = (call.api.shape.api, call.version);
            return Answer::Ready(Err(FatalRequestError::Decode { api, version, reason: reason.to_owned() }));
        }
    };
    let targets = resolve(&call, &request);
    if call.version < legacy::BATCHES_FROM {
        return legacy::handle(call, request, targets);
    }
    route(call, request, targets, Diverted::default())
}

fn route(call: Call, request: ProduceRequest, targets: Vec<Target>, mut diverted: Diverted) -> Answer {
    if call.context.services.audit.has_topics() {
        diverted.audited = Audited::of(&call, &request, &targets);
    }
    match linked::applies(&call, &request, &targets) {
        true => linked::handle(call, request, targets, diverted),
        false => admit(call, request, targets, diverted),
    }
}

/// Appends or forwards the batches of a request, immediately if nothing holds them back.
fn admit(call: Call, mut request: ProduceRequest, targets: Vec<Target>, mut diverted: Diverted) -> Answer {
    let partitions = &call.context.services.partitions;
    // A batch that is not diverted must be appended before a handover holds its partition, or it would be rejected.
    let needs_guard = divert::applies(&call, request.acks);
    let guard = needs_guard.then(|| partitions.handover_barrier().try_enter());
    diverted.take_from(&call, &mut request, &targets);
    let is_early = is_early(&call, &request, &targets);
    let (batches, bytes) = request.size();
    let unverified = transaction::unverified(&call, &request, &targets);
    if unverified.is_none()
        && !is_early
        && !matches!(guard, Some(None))
        && !partitions.holds_any()
        && let Some(_room) = partitions.try_reserve_wal_space(batches, bytes)
    {
        call.peer.set_starved(false);
        return append(call, request, targets, diverted, None, true);
    }
    call.context.metrics.held_requests.add(usize::from(is_early));
    Answer::Held(Box::pin(async move {
        let has_sequences = has_sequences(&request);
        let until = Instant::now() + hold_limit(request.timeout_ms, has_sequences, call.peer.is_starved());
        let soon = until.min(Instant::now() + HOLD_LIMIT);
        // If one of these waits times out, the append reports the cause.
        let _ = timeout_at(soon, settled(&call, &request, &targets)).await;
        if !has_sequences {
            let _ = timeout_at(until, opened(&call, &request, &targets)).await;
        }
        let verified = match unverified {
            Some(unverified) => Some(unverified.verify(&call).await),
            None => None,
        };
        let partitions = &call.context.services.partitions;
        let room = match leads_any(&call, &request, &targets) {
            true => {
                let room = timeout_at(until, partitions.reserve_wal_space(batches, bytes)).await.ok();
                call.peer.set_starved(room.is_none());
                room
            }
            false => None,
        };
        let _guard = match needs_guard {
            true => Some(partitions.handover_barrier().enter().await),
            false => None,
        };
        // A move may have begun during the waits.
        diverted.take_from(&call, &mut request, &targets);
        append(call, request, targets, diverted, verified.as_ref(), room.is_some())
    }))
}

/// Validates and authorizes the request, and looks up its topics. Returns one target for each topic, in request order.
fn resolve(call: &Call, request: &ProduceRequest) -> Vec<Target> {
    if let Err(failure) = check_request(call, request) {
        return vec![Err(failure); request.topics.len()];
    }
    let image = call.context.image();
    request.topics.iter().map(|topic| resolve_topic(call, &image, &topic.key)).collect()
}

/// The topics of the request that the client may write to.
fn writable<'a>(
    request: &'a ProduceRequest,
    targets: &'a [Target],
) -> impl Iterator<Item = (&'a TopicData, &'a WritableTopic)> {
    request.topics.iter().zip(targets).filter_map(|(data, target)| Some((data, target.as_ref().ok()?)))
}

/// How long a request waits for space in the WAL. Five requests in flight must be answered before their client gives up the first one,
/// or the client sends them again.
///
/// Without sequence numbers, the batches behind a rejected batch overtake its retry. The first request of such a producer therefore gets
/// most of that time, and the following ones get little.
fn hold_limit(timeout_ms: i32, has_sequences: bool, is_starved: bool) -> Duration {
    let limit = time_limit(timeout_ms);
    let share = match (has_sequences, is_starved) {
        (true, _) => limit / 8,
        (false, false) => limit * 3 / 4,
        (false, true) => Duration::ZERO,
    };
    HOLD_LIMIT.min(limit).max(share)
}

/// Whether all batches of the request are idempotent.
fn has_sequences(request: &ProduceRequest) -> bool {
    request.topics.iter().flat_map(|topic| &topic.partitions).all(|(_, records)| is_idempotent(records))
}

/// Whether this node leads a partition of the request. If not, every batch fails and needs no WAL space.
fn leads_any(call: &Call, request: &ProduceRequest, targets: &[Target]) -> bool {
    let partitions = &call.context.services.partitions;
    writable(request, targets).any(|(data, topic)| {
        data.partitions.iter().any(|(index, _)| partitions.get(topic.id, *index).is_ok())
    })
}

/// Whether a partition of the request is about to move to this broker. Its client may know of the move before this broker does.
fn is_early(call: &Call, request: &ProduceRequest, targets: &[Target]) -> bool {
    let image = call.image();
    let is_behind = |key| arrival::image_is_behind(&call.context, &image, key, NO_EPOCH);
    image.moving().next().is_some()
        && writable(request, targets)
            .any(|(data, topic)| data.partitions.iter().any(|(index, _)| is_behind((topic.id, *index))))
}

/// Waits until no partition of the request is moving here, opening or being handed over.
async fn settled(call: &Call, request: &ProduceRequest, targets: &[Target]) {
    let partitions = &call.context.services.partitions;
    for (data, target) in request.topics.iter().zip(targets) {
        let Ok(topic) = target else { continue };
        for (index, _) in &data.partitions {
            if arrival::image_is_behind(&call.context, &call.image(), (topic.id, *index), NO_EPOCH) {
                arrival::wait(&call.context, (topic.id, *index), NO_EPOCH).await;
            }
            partitions.appendable(topic.id, *index).await;
        }
    }
}

/// Waits for the partitions of the request that have recently begun to open.
async fn opened(call: &Call, request: &ProduceRequest, targets: &[Target]) {
    let partitions = &call.context.services.partitions;
    for (data, target) in request.topics.iter().zip(targets) {
        let Ok(topic) = target else { continue };
        for (index, _) in &data.partitions {
            if matches!(partitions.get(topic.id, *index), Err(LookupError::Opening)) {
                partitions.appendable(topic.id, *index).await;
            }
        }
    }
}

fn append(
    call: Call,
    request: ProduceRequest,
    targets: Vec<Target>,
    mut diverted: Diverted,
    verified: Option<&Verified>,
    is_reserved: bool,
) -> Answer {
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    // A batch that is nearly its whole frame may keep the frame's allocation.
    let buffer_bytes = match (call.alone, request.size()) {
        // The read buffer holds the start of a frame, and space for a whole further one.
        (false, _) => 2 * SMALL_FRAME_BYTES,
        (true, _) if !diverted.is_empty() => call.frame_bytes,
        (true, (2.., bytes)) => bytes,
        (true, _) => 0,
    };
    let Outcomes { mut topics, ticket } =
        append_all(&call, request, targets, buffer_bytes, verified, is_reserved);
    let mut audited = diverted.audited.take();
    audited.iter_mut().for_each(|audited| audited.record(&topics));
    call.charge(Quota::Produced, call.frame_bytes as f64);
    let pause = pause(&call, &topics).max(call.pause());
    if diverted.is_empty() && acks == 0 {
        return match check_unacknowledged(&topics) {
            Ok(()) => Answer::Nothing { pause },
            Err(error) => Answer::Ready(Err(error)),
        };
    }
    if diverted.is_empty() && ticket.is_none() {
        return Answer::Ready(respond::respond(&call, topics, None, pause));
    }
    let reply = Box::pin(async move {
        let ticket = ticket.into_iter().chain(diverted.collect(&mut topics).await).reduce(CommitTicket::join);
        audited.iter_mut().for_each(|audited| audited.record(&topics));
        let late = match ticket.filter(|_| acks != 0) {
            Some(ticket) => durable(ticket, durability_limit(acks, timeout_ms)).await,
            None => None,
        };
        match acks {
            0 => check_unacknowledged(&topics).map(|()| Reply::none()),
            _ => respond::respond(&call, topics, late.as_ref(), pause),
        }
    });
    Answer::Pipelined { reply, pause }
}

/// A client with acks=0 learns of an error only from the end of its connection. It then refreshes its metadata.
fn check_unacknowledged(topics: &[(TopicKey, Vec<PartitionOutcome>)]) -> Result<(), FatalRequestError> {
    let failed = topics.iter().flat_map(|(_, outcomes)| outcomes).find_map(|one| one.result.as_ref().err());
    failed.map_or(Ok(()), |failed| {
        let reason = format!("a Produce request with acks=0 failed: {}", failed.failure.message);
        Err(FatalRequestError::Close(reason))
    })
}

/// Whether a batch has a producer id.
fn is_idempotent(records: &[u8]) -> bool {
    BatchHeader::parse(records).is_ok_and(|header| header.producer_id >= 0)
}

/// How long the producer should pause, depending on how full the WAL is.
fn pause(call: &Call, topics: &[(TopicKey, Vec<PartitionOutcome>)]) -> Duration {
    let full = topics.iter().flat_map(|(_, outcomes)| outcomes).any(PartitionOutcome::is_full);
    let least = if full { FULL_PAUSE } else { Duration::ZERO };
    call.context.services.partitions.produce_pause().max(least)
}

fn time_limit(timeout_ms: i32) -> Duration {
    let stated = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0);
    stated.map_or(LEAST_WAIT, Duration::from_millis)
}

/// How long a request waits for its records to become durable.
fn durability_limit(acks: i16, timeout_ms: i32) -> Duration {
    // Kafka applies the request's time limit only to acks=all.
    time_limit(timeout_ms).max(if acks == -1 { Duration::ZERO } else { LEAST_WAIT })
}

/// Waits until the appended batches are durable. Returns the error to report if the wait fails.
async fn durable(ticket: CommitTicket, limit: Duration) -> Option<ApiError> {
    match timeout(limit, ticket.wait()).await {
        Ok(Ok(())) => None,
        Ok(Err(unsettled)) => Some(unsettled.into()),
        Err(_) => Some(ApiError::new(
            Code::RequestTimedOut,
            "The records did not become durable within the request timeout. They may still be committed.",
        )),
    }
}

struct Outcomes {
    topics: Vec<(TopicKey, Vec<PartitionOutcome>)>,
    /// One ticket that covers all appended batches, if there are any.
    ticket: Option<CommitTicket>,
}

fn append_request(version: i16, acks: i16, buffer_bytes: usize) -> AppendRequest {
    AppendRequest {
        origin: Origin::Client,
        acks: if acks == -1 { Acks::All } else { Acks::Leader },
        zstd_allowed: version >= ZSTD_FROM,
        buffer_bytes,
        reserved_bytes: 0,
        admitted: None,
    }
}

fn position(&Appended { base_offset, log_append_time_ms, log_start_offset, .. }: &Appended) -> Position {
    Position { base_offset, log_append_time_ms, log_start_offset }
}

fn append_all(
    call: &Call,
    request: ProduceRequest,
    targets: Vec<Target>,
    buffer_bytes: usize,
    verified: Option<&Verified>,
    is_reserved: bool,
) -> Outcomes {
    let append = append_request(call.version, request.acks, buffer_bytes);
    let mut ticket: Option<CommitTicket> = None;
    let mut topics = Vec::with_capacity(request.topics.len());
    for (topic, target) in request.topics.into_iter().zip(targets) {
        let mut outcomes = Vec::with_capacity(topic.partitions.len());
        for (index, records) in topic.partitions {
            let result = match &target {
                Ok(WritableTopic { id, .. }) => {
                    match verified.and_then(|verified| verified.get(*id, index)).transpose() {
                        Ok(admitted) => {
                            let reserved_bytes = if is_reserved { records.len() } else { 0 };
                            let append = AppendRequest { admitted, reserved_bytes, ..append };
                            append_one(call, &topic.key, *id, index, records, &append)
                        }
                        Err(failure) => {
                            if let Ok(partition) = call.context.services.partitions.get(*id, index) {
                                partition.note_refusal(&records);
                            }
                            Err(failure.into())
                        }
                    }
                }
                Err(failure) => {
                    audited::note_refusal(call, failure, (&topic.key, index), &records);
                    Err(failure.clone().into())
                }
            };
            if let Ok(appended) = &result {
                let more = appended.ticket.clone();
                ticket = Some(match ticket.take() {
                    Some(ticket) => ticket.join(more),
                    None => more,
                });
            }
            if let (Ok(topic), Err(failed)) = (&target, &result)
                && is_retried(&failed.failure)
            {
                call.peer.forward_queue().note_rejection((topic.id, index));
            }
            let result = result.map(|appended| (position(&appended), Some(appended.ticket)));
            outcomes.push(PartitionOutcome { index, result });
        }
        topics.push((topic.key, outcomes));
    }
    Outcomes { topics, ticket }
}

/// Checks the conditions that fail the whole request.
fn check_request(call: &Call, request: &ProduceRequest) -> Result<(), ApiError> {
    if !(-1..=1).contains(&request.acks) {
        let message = format!("Invalid acks={}: the value must be -1, 0 or 1.", request.acks);
        return Err(ApiError::new(Code::InvalidRequiredAcks, message));
    }
    transaction::check(call, request)
}

fn resolve_topic(call: &Call, image: &Image, key: &TopicKey) -> Target {
    let topic = match key {
        TopicKey::Name(name) => call.topic(image, name, Operation::Write)?,
        TopicKey::Id(id) => call.topic_by_id(image, TopicId(*id), Operation::Write)?,
    };
    if view::is_internal(&topic.name) && call.client_id.as_deref() != Some(ADMIN_CLIENT) {
        let message = format!("Cannot append to internal topic {}", topic.name);
        return Err(ApiError::new(Code::InvalidTopicException, message));
    }
    call.require_audit(&topic.name)?;
    Ok(WritableTopic { id: topic.id, name: topic.name.clone(), is_linked: topic.link.is_some() })
}

fn append_one(
    call: &Call,
    key: &TopicKey,
    id: TopicId,
    index: i32,
    records: BytesMut,
    append: &AppendRequest,
) -> Result<Appended, BatchFailure> {
    let partition = find_partition(call, key, id, index)?;
    let bytes = records.len();
    let appended = partition.append(records, append).map_err(|error| BatchFailure::from(&error))?;
    call.context.metrics.produced_bytes.add(bytes);
    Ok(appended)
}

fn find_partition(
    call: &Call,
    key: &TopicKey,
    id: TopicId,
    index: i32,
) -> Result<Arc<Partition>, BatchFailure> {
    call.context.services.partitions.get_for_append(id, index).map_err(|error| {
        let leader = match &error {
            LookupError::NotLeader { leader: Some(leader), leader_epoch } => Some((*leader, leader_epoch.0)),
            _ => None,
        };
        let error = match (error, key) {
            // The topic was deleted meanwhile, and the request identifies it by name.
            (LookupError::UnknownTopicId, TopicKey::Name(_)) => LookupError::UnknownTopic,
            (error, _) => error,
        };
        BatchFailure { failure: error.into(), records: Vec::new(), leader }
    })
}
