//! Serves a fetch for partitions that another broker leads, as Kafka's followers do (KIP-392).
//!
//! Replicas are nominal and have no records, so this broker reads them from the leader. That sends them over the network twice,
//! and no broker suggests it to a client. It exists for clients that stay with a broker after a move.
//!
//! | Leader epoch of the fetch | Former leader, for 30 s | Former leader, for the next minutes | Another listed replica | Any other broker |
//! |---|---|---|---|---|
//! | Older | `FENCED_LEADER_EPOCH` | `FENCED_LEADER_EPOCH` if listed | `FENCED_LEADER_EPOCH` | Not served |
//! | Current | Relayed | Relayed if listed | Relayed | Not served |
//! | None | Relayed | Not served | Relayed | Not served |
//!
//! A client that takes leader hints gets `NOT_LEADER_OR_FOLLOWER` with a hint instead of `FENCED_LEADER_EPOCH`.
//! A fetch with a newer epoch than this broker knows is [held](crate::arrival), because the partition may be moving here.
//!
//! Some clients that send no epoch look for the leader only after an error, so the former leader must return one at some time.
//! A broker that is stopping returns it immediately, so that they connect to another broker in time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Leaving, Level};
use aquifer_partition::{EpochError, FetchDeadline, ReadResult};
use aquifer_types::{LeaderEpoch, NodeId, TopicId};
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use tokio::time::timeout;

use super::hints::takes_hints;
use super::outcome::{Limits, Outcome, PartitionFailure, bytes_of, omit_excess};
use super::relay_codec::{decode_response, encode_request};
use crate::budget::Claim;
use crate::call::Call;
use crate::errors::ApiError;
use crate::moves::{FORWARDING_PERIOD, IDEMPOTENT_FORWARDING_PERIOD, Key};
use crate::sessions::RequestedPartition;
use crate::view;

/// From this version on, Kafka's followers serve fetches.
const FOLLOWERS_FROM: i16 = 11;
/// How long the former leader serves every client. As for writes, it covers the clients that refresh their metadata on a short timer.
const RELAY_PERIOD: Duration = IDEMPOTENT_FORWARDING_PERIOD;
/// The most bytes that a fetch requests from all leaders together. A first batch may be larger.
const MAX_RELAYED_BYTES: usize = 8 << 20;
/// The leader may wait for the partition to open, and then for the store.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// How often a small fetch that waits asks the leaders for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Each poll reads all partitions of the fetch, so a larger fetch polls less often.
const PARTITIONS_PER_INTERVAL: usize = 100;
const LONGEST_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two passes of a waiting fetch with this many partitions, if some of them are relayed.
pub(super) fn poll_interval(partitions: usize) -> Duration {
    let intervals = u32::try_from(partitions.div_ceil(PARTITIONS_PER_INTERVAL)).unwrap_or(u32::MAX);
    POLL_INTERVAL.saturating_mul(intervals).min(LONGEST_POLL_INTERVAL)
}

/// The partitions of one pass that were read from their leaders.
#[derive(Default)]
pub(super) struct Relayed {
    /// The position of each among the outcomes, and its topic.
    pub(super) partitions: Vec<(usize, Arc<str>)>,
    /// The memory of their records.
    pub(super) claim: Claim,
}

/// A partition that this broker reads from its leader.
struct Target {
    position: usize,
    topic_id: TopicId,
    topic: Arc<str>,
    wanted: RequestedPartition,
}

/// Replaces the error of each partition that this broker does not lead, but serves. The error remains if the leader does not respond.
pub(super) async fn complete(
    call: &Call,
    wanted: &[RequestedPartition],
    limits: Limits,
    outcomes: &mut [Outcome],
) -> Relayed {
    if call.version < FOLLOWERS_FROM || !outcomes.iter().any(is_led_elsewhere) {
        return Relayed::default();
    }
    let mut by_leader = plan(call, wanted, outcomes);
    if by_leader.is_empty() {
        return Relayed::default();
    }
    // A leader keeps no state for this fetch, so a fixed order would starve the last partitions.
    for targets in by_leader.values_mut() {
        rotate_randomly(call, targets);
    }
    // A leader can be as unresponsive as the store, so the claim leaves memory for this broker's own reads. Without memory, each
    // leader still returns one batch.
    let asked =
        by_leader.values().flatten().map(|target| usize::try_from(target.wanted.max_bytes).unwrap_or(0));
    let asked = asked.fold(0, usize::saturating_add);
    let memory = call.context.fetches.claim_stalled(asked.min(limits.max_bytes).min(MAX_RELAYED_BYTES));
    let [mut claim, _turn] = timeout(FetchDeadline::WAIT, memory).await.unwrap_or_default();
    let share = Limits { max_bytes: claim.bytes() / by_leader.len(), ..limits };
    let reads = by_leader.iter().map(|(leader, targets)| read_from(call, *leader, targets, share));
    let responses = join_all(reads).await;

    let mut partitions = Vec::new();
    for (targets, response) in by_leader.into_values().zip(responses) {
        for (target, result) in targets.into_iter().zip(response.into_iter().flatten()) {
            outcomes[target.position] = match result {
                Ok(result) => Ok(result),
                // The partition has moved again.
                Err(error) if concerns_leadership(&error) => continue,
                Err(error) => Err(error.into()),
            };
            partitions.push((target.position, target.topic));
        }
    }
    if bytes_of(outcomes.iter()) > limits.max_bytes {
        let has_records =
            |position: &usize| outcomes[*position].as_ref().is_ok_and(|result| result.bytes > 0);
        let mut order: Vec<_> = (0..outcomes.len()).filter(has_records).collect();
        rotate_randomly(call, &mut order);
        omit_excess(outcomes, order, limits);
    }
    claim.shrink(bytes_of(partitions.iter().map(|(position, _)| &outcomes[*position])));
    Relayed { partitions, claim }
}

fn is_led_elsewhere(outcome: &Outcome) -> bool {
    outcome
        .as_ref()
        .is_err_and(|failed| failed.failure.code == Code::NotLeaderOrFollower.code() && !failed.is_early)
}

fn concerns_leadership(error: &ApiError) -> bool {
    [Code::NotLeaderOrFollower, Code::FencedLeaderEpoch, Code::UnknownLeaderEpoch]
        .map(|it| it.code())
        .contains(&error.code)
}

/// Selects the partitions to read from each leader, and fences those with an older leader epoch.
fn plan(
    call: &Call,
    wanted: &[RequestedPartition],
    outcomes: &mut [Outcome],
) -> BTreeMap<NodeId, Vec<Target>> {
    let image = call.image();
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (position, (wanted, outcome)) in wanted.iter().zip(outcomes).enumerate() {
        if !is_led_elsewhere(outcome) {
            continue;
        }
        let Some(topic) = wanted.topic.find(&image) else { continue };
        let key = (topic.id, wanted.index);
        let epoch = (wanted.current_leader_epoch >= 0).then_some(wanted.current_leader_epoch);
        let Some((leader, LeaderEpoch(current))) = leader_to_read_from(call, &image, key) else { continue };
        if !serves(call, &image, key, epoch.is_some()) {
            continue;
        }
        match epoch {
            // franz-go follows a hint only with NOT_LEADER_OR_FOLLOWER, and otherwise waits up to 5 s for new metadata.
            Some(asked) if asked < current && takes_hints(call.version, wanted) => {}
            Some(asked) if asked < current => {
                let failure = ApiError::from(EpochError::Fenced { asked, current });
                *outcome = Err(PartitionFailure { leader: Some((leader, current)), ..failure.into() });
            }
            Some(asked) if asked > current => {}
            _ => match call.require_audit(&topic.name) {
                Ok(()) => {
                    // With the epoch, a leader that does not know of the move yet waits for it.
                    let wanted = RequestedPartition { current_leader_epoch: current, ..wanted.clone() };
                    let target = Target { position, topic_id: topic.id, topic: topic.name.clone(), wanted };
                    by_leader.entry(leader).or_default().push(target);
                }
                Err(failure) => *outcome = Err(failure.into()),
            },
        }
    }
    by_leader
}

/// The leader of a partition and its epoch, if it is another broker that this broker can read from.
fn leader_to_read_from(call: &Call, image: &Image, (topic, index): Key) -> Option<(NodeId, LeaderEpoch)> {
    let partition = image.partition(topic, index)?;
    let leader = view::live_leader(image, partition)?;
    let is_other = leader.node != call.context.config.node;
    (is_other && leader.supports(Level::FETCH_RELAY)).then_some((leader.node, partition.leader_epoch))
}

/// Whether this broker acts as a follower of the partition. See the table above.
fn serves(call: &Call, image: &Arc<Image>, key: Key, has_epoch: bool) -> bool {
    let node = call.context.config.node;
    let is_stopping = image.broker(node).is_some_and(|broker| broker.leaving == Some(Leaving::Stop));
    if is_stopping && !has_epoch {
        return false;
    }
    let moves = call.context.moves.up_to(image);
    if moves.departed_within(key, RELAY_PERIOD) {
        return true;
    }
    let has_missed_move = !has_epoch && moves.departed_within(key, FORWARDING_PERIOD);
    let (Some(topic), Some(partition)) = (image.topic(key.0), image.partition(key.0, key.1)) else {
        return false;
    };
    !has_missed_move && view::is_replica(image, topic, partition, node)
}

/// The leader's result for each target, or `None` if it has not responded.
async fn read_from(
    call: &Call,
    leader: NodeId,
    targets: &[Target],
    limits: Limits,
) -> Option<Vec<Result<ReadResult, ApiError>>> {
    let forwarder = call.context.services.forwarder.as_ref()?;
    let request = encode_request(targets.iter().map(|target| (target.topic_id, &target.wanted)), limits);
    let response = forwarder.fetch(leader, request, CALL_LIMIT).await;
    let response =
        response.inspect_err(|error| tracing::debug!(%leader, %error, "cannot relay a fetch")).ok()?;
    decode_response(response).filter(|results| results.len() == targets.len())
}

/// Lets any of the items, of which there is at least one, come first.
fn rotate_randomly<T>(call: &Call, items: &mut [T]) {
    let first = call.context.services.random.below(items.len() as u64);
    items.rotate_left(usize::try_from(first).expect("it is below the length"));
}
