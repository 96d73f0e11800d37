//! Fetch: sends records without copying them, with long polls and fetch sessions.

mod hints;
mod legacy;
mod local;
mod outcome;
mod read;
mod redirect;
mod relay;
mod relay_codec;
pub(crate) mod relayed;
mod respond;
mod wait;

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Quota, Resource};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{FetchRequest, TopicName};

use self::outcome::Limits;
use self::read::ReadPass;
use self::wait::Wait;
use crate::call::{Answer, Call};
use crate::errors::FatalRequestError;
use crate::reply::Reply;
use crate::sessions::{FetchPlan, RequestedPartition, SessionRequest, TopicKey};
use crate::view;

/// From this version on, requests have sessions.
const SESSIONS_FROM: i16 = 7;
/// From this version on, topics are named by id.
const IDS_FROM: i16 = 13;

/// A long poll waits this long at most, whatever the client asks for.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// The longest wait of a request that must keep its request memory, because the budget for waiting requests is exhausted.
const SCARCE_WAIT: Duration = Duration::from_millis(100);

/// Within these limits, and without a read from objects, a fetch takes less time than a switch to the threads for consumers.
const SMALL_FETCH_PARTITIONS: usize = 128;
const SMALL_FETCH_BYTES: usize = 64 << 10;

pub(super) fn handle(mut call: Call) -> Answer {
    let is_legacy = call.version < legacy::BATCHES_FROM;
    let request = match if is_legacy { legacy::decode(&mut call) } else { call.decode::<FetchRequest>() } {
        Ok(request) => request,
        Err(refusal) => return Answer::Ready(Err(refusal)),
    };
    let quota = call.context.quotas.most(Quota::Fetched, call.client());
    let limits = Limits::new(&request, call.context.config.limits.fetch_max_bytes.min(quota as usize));
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(MAX_WAIT);
    let session = session_request(call.version, request);
    let call = Arc::new(call);
    let mut fetching = match call.context.sessions.begin(call.peer.principal(), session) {
        Ok(fetching) => fetching,
        Err(code) => return Answer::Ready(respond::failed(&call, code)),
    };
    if !call.is_unlimited() {
        fetching.check_topics(|topic| !may_read(&call, topic));
    }
    call.peer.fetching(is_legacy || fetching.wanted.len() > SMALL_FETCH_PARTITIONS);
    let plan_bytes = (fetching.wanted.len() + fetching.quiet) * size_of::<RequestedPartition>();
    if is_legacy {
        return legacy::handle(call, fetching, limits, wait);
    }
    match call.context.requests.waiting().try_claim(plan_bytes) {
        Some(claim) => Answer::Detached(Box::pin(async move {
            let reply = answer(&call, fetching, limits, wait).await;
            drop(claim);
            reply
        })),
        None => {
            Answer::Later(Box::pin(
                async move { answer(&call, fetching, limits, wait.min(SCARCE_WAIT)).await },
            ))
        }
    }
}

fn may_read(call: &Call, topic: &TopicKey) -> bool {
    let may_read = |name: &str| call.may(Operation::Read, Resource::Topic(name));
    match topic {
        TopicKey::Name(name) => may_read(name),
        // The partitions of a deleted topic have news.
        TopicKey::Id(id) => call.image().topic(TopicId(*id)).is_none_or(|topic| may_read(&topic.name)),
    }
}

async fn answer(
    call: &Arc<Call>,
    mut fetching: FetchPlan,
    limits: Limits,
    wait: Duration,
) -> Result<Reply, FatalRequestError> {
    if let Err(pause) = call.context.quotas.spend(Quota::Fetched, call.client(), 0.0) {
        return nothing_before(pause, call, &fetching);
    }
    let mut wait = Wait::new(&fetching, wait);
    loop {
        let pass = ReadPass::read(call, &fetching.wanted, fetching.quiet > 0, limits).await;
        match wait.until(&pass, limits) {
            Some(until) => wait.sleep(call, pass, limits, until).await?,
            None => {
                if pass.bytes > SMALL_FETCH_BYTES {
                    call.peer.move_to_readers().await;
                }
                return respond(call, &fetching, pass);
            }
        }
        if fetching.is_superseded() {
            return respond::failed(call, Code::InvalidFetchSessionEpoch);
        }
        fetching.refresh();
    }
}

/// Sends the records, unless other connections have used up the shared quota meanwhile.
fn respond(call: &Call, fetching: &FetchPlan, pass: ReadPass) -> Result<Reply, FatalRequestError> {
    if redirect::closes_connection(call, fetching, &pass) {
        return Err(FatalRequestError::LeaderMoved);
    }
    call.context.steering.check_fetch(call, pass.bytes > 0)?;
    match call.context.quotas.spend(Quota::Fetched, call.client(), pass.bytes as f64) {
        Ok(pause) => {
            call.throttle(pause);
            respond::respond(call, fetching, pass)
        }
        Err(pause) => nothing_before(pause, call, fetching),
    }
}

/// As in Kafka, a throttled consumer gets an empty response, and fetches again after its pause.
fn nothing_before(pause: Duration, call: &Call, fetching: &FetchPlan) -> Result<Reply, FatalRequestError> {
    call.throttle(pause);
    if fetching.incremental {
        return respond::nothing(call, fetching.session);
    }
    // A client interprets an empty response to a full fetch as having no session.
    call.context.sessions.close(call.peer.principal(), fetching.session);
    respond::nothing(call, 0)
}

/// Copies the requested partitions, because long polls and sessions outlive the request.
fn session_request(version: i16, request: FetchRequest) -> SessionRequest {
    let topic_ids = version >= IDS_FROM;
    let key = |name: TopicName, id| {
        if topic_ids { TopicKey::Id(id) } else { TopicKey::Name(view::text(&**name)) }
    };
    let mut wanted = Vec::new();
    for topic in request.topics {
        let topic_key = key(topic.topic, topic.topic_id);
        wanted.extend(topic.partitions.into_iter().map(|partition| RequestedPartition {
            topic: topic_key.clone(),
            index: partition.partition,
            offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            current_leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
        }));
    }
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let topic_key = key(topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.into_iter().map(|index| (topic_key.clone(), index)));
    }
    let epoch = if version < SESSIONS_FROM { -1 } else { request.session_epoch };
    let read_committed = request.isolation_level == 1;
    SessionRequest { id: request.session_id, epoch, topic_ids, read_committed, wanted, forgotten }
}
