//! ShareFetch: acknowledges records, and acquires more.
//!
//! ```text
//!   session ─> apply acknowledgements ─┬─> read ─> quota ─> acquire ─┬─> respond when the acknowledgements are durable
//!                                      └─────────── wait <───────────┘
//! ```
//!
//! The acknowledgements are stored while the fetch proceeds, so a request takes one round trip to the share coordinator at most.

mod pass;
mod respond;

use std::mem::take;
use std::pin::pin;
use std::time::Duration;

use aquifer_server::handler::{Answer, ApiError, Call, FatalRequestError, MemoryClaim, Reply};
use aquifer_shares::{AcquireLimits, AcquireMode, DeliveryRules};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ShareFetchRequest;
use tokio::time::{Instant, timeout};

use self::pass::{Fetch, Limits, Slot};
use crate::share_delivery::acknowledgements::PendingAcks;
use crate::share_delivery::errors::invalid;
use crate::share_delivery::sessions::{FINAL_EPOCH, INITIAL_EPOCH, Member, SessionPartition};
use crate::share_delivery::{PartitionKey, ShareSessions};

/// The longest wait for records, whatever the client requests.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// The longest wait of a request that must keep its request memory, because the budget for waiting requests is exhausted.
const SCARCE_WAIT: Duration = Duration::from_millis(100);
/// How long acquired records wait for the request's acknowledgements. After that, their locks may expire or another leader may
/// deliver them before the response is sent.
const MAX_DELIVERY_DELAY: Duration = Duration::from_secs(1);

/// A request whose session is updated and whose acknowledgements are applied.
struct Begun {
    member: Member,
    rules: DeliveryRules,
    acks: PendingAcks,
    /// Empty if the request fetches nothing.
    slots: Vec<Slot>,
}

pub(crate) fn handle(mut call: Call, sessions: ShareSessions) -> Answer {
    let max_bytes = call.begin_fetch();
    let request = match call.decode::<ShareFetchRequest>() {
        Ok(request) => request,
        Err(error) => return Answer::Ready(Err(error)),
    };
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(MAX_WAIT);
    let begun = limits(&request, max_bytes)
        .and_then(|limits| Ok((begin(&call, &sessions, &request, &limits)?, limits)));
    let (begun, limits) = match begun {
        Ok(begun) => begun,
        // Clients retry this error without a pause.
        Err(error) if error.code == Code::ShareSessionLimitReached.code() => {
            return Answer::Detached(Box::pin(async move {
                let _ = timeout(wait, call.disconnected()).await;
                respond::failed(&call, &error)
            }));
        }
        Err(error) => return Answer::Ready(respond::failed(&call, &error)),
    };
    match call.claim_for_waiting((begun.slots.len() + begun.acks.len()) * size_of::<Slot>()) {
        Some(claim) => Answer::Detached(Box::pin(async move {
            let reply = answer(&call, &sessions, begun, limits, wait).await;
            drop(claim);
            reply
        })),
        None => Answer::Later(Box::pin(async move {
            answer(&call, &sessions, begun, limits, wait.min(SCARCE_WAIT)).await
        })),
    }
}

fn limits(request: &ShareFetchRequest, server_max_bytes: usize) -> Result<Limits, ApiError> {
    let mode = match request.share_acquire_mode {
        0 => AcquireMode::BatchOptimized,
        1 => AcquireMode::RecordLimit,
        other => return Err(invalid(format!("{other} is not an acquire mode."))),
    };
    // A quota below one byte must not keep the first batch from being sent.
    let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(server_max_bytes.max(1));
    Ok(Limits {
        records: AcquireLimits {
            max_records: request.max_records.into(),
            batch_size: request.batch_size.into(),
            mode,
            follows_records: false,
        },
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_bytes,
    })
}

fn begin(
    call: &Call,
    sessions: &ShareSessions,
    request: &ShareFetchRequest,
    limits: &Limits,
) -> Result<Begun, ApiError> {
    let group_id = request.group_id.as_ref().map(|id| id.as_str());
    let member = Member::authorize(call, group_id, request.member_id.as_deref())?;
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        return Err(invalid(
            "A request with IsRenewAck must have MaxBytes, MinBytes, MaxRecords and MaxWaitMs of 0.",
        ));
    }
    let partitions = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| ((TopicId(topic.topic_id), partition.partition_index), partition))
    });
    let has_acks = partitions.clone().any(|(_, partition)| !partition.acknowledgement_batches.is_empty());
    let named: Vec<PartitionKey> = partitions.clone().map(|(key, _)| key).collect();
    match request.share_session_epoch {
        INITIAL_EPOCH if has_acks => {
            return Err(invalid("The request that opens a share session cannot acknowledge records."));
        }
        INITIAL_EPOCH => sessions.open(call, &member, &named)?,
        FINAL_EPOCH => sessions.advance(&member, FINAL_EPOCH)?,
        epoch => {
            let forgotten = request.forgotten_topics_data.iter();
            let forgotten = forgotten
                .flat_map(|topic| topic.partitions.iter().map(|index| (TopicId(topic.topic_id), *index)));
            sessions.advance(&member, epoch)?;
            sessions.change_partitions(&member, &named, &forgotten.collect::<Vec<_>>())?;
        }
    }
    let rules = sessions.shares.rules(&member.group_id);
    let acknowledged = partitions.filter(|_| has_acks).map(|(key, partition)| {
        let batches = partition.acknowledgement_batches.iter();
        (key, batches.map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..])))
    });
    let acks =
        PendingAcks::apply(call, &sessions.shares, (&member, &rules), request.is_renew_ack, acknowledged);
    if request.share_session_epoch == FINAL_EPOCH {
        sessions.close(&member);
    }
    let fetches =
        request.share_session_epoch != FINAL_EPOCH && limits.records.max_records > 0 && limits.max_bytes > 0;
    let slots =
        if fetches { sessions.partitions(&member).into_iter().map(Slot::new).collect() } else { Vec::new() };
    Ok(Begun { member, rules, acks, slots })
}

async fn answer(
    call: &Call,
    sessions: &ShareSessions,
    Begun { member, rules, acks, mut slots }: Begun,
    limits: Limits,
    wait: Duration,
) -> Result<Reply, FatalRequestError> {
    let mut claims: [MemoryClaim; 2] = Default::default();
    if !slots.is_empty() {
        let deadline = Instant::now() + wait;
        let mut fetch = Fetch { call, shares: &sessions.shares, member: &member, rules, limits, deadline };
        claims = fetch.run(&mut slots).await?;
        // The session learns of the share partitions before the next wait, so that a disconnection releases their records.
        let last_served = pass::last_served(&slots);
        let partitions = slots.iter().map(|slot| {
            (slot.key, SessionPartition { share: slot.share.clone(), must_report: slot.error.is_some() })
        });
        sessions.fetched(&member, partitions, last_served);
    }
    let (acquired_at, mut durable) = (Instant::now(), pin!(acks.durable()));
    let timely = timeout(MAX_DELIVERY_DELAY, &mut durable).await;
    let is_obsolete = acquired_at.elapsed() >= MAX_DELIVERY_DELAY || call.is_disconnected();
    for slot in slots.iter_mut().filter(|slot| !slot.delivered.ranges.is_empty()) {
        if let Some(share) = slot.share.as_ref().filter(|share| is_obsolete || !share.is_open()) {
            share.withdraw(&member.id, take(&mut slot.delivered), &rules);
        }
    }
    if is_obsolete {
        claims = Default::default();
    }
    let results = match timely {
        Ok(results) => results,
        Err(_) => durable.await,
    };
    respond::respond(call, &rules, &slots, &results, claims)
}
