//! ElectLeaders (KIP-460): moves each partition to its preferred leader, which is its first replica.
//!
//! An unclean election has no effect, because no replica is behind another. A failed leader's partitions are either taken over, or wait
//! for WAL copies, which an operator can abandon with `aquifer recover`.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Broker, Image, MovePartition, Partition, Topic};
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use aquifer_server::view;
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use tokio::time::timeout;

use crate::assignments;

const PREFERRED: i8 = 0;
/// The longest wait, whatever a client asks for.
const LONGEST: Duration = Duration::from_secs(60);
/// The time reserved for the response to reach the client is a tenth of the request's timeout, up to this limit.
const LONGEST_WAY: Duration = Duration::from_secs(2);

pub(crate) fn handle(call: Call) -> Answer {
    // The handler waits for handovers, and holds no part of the request meanwhile.
    call.detached(|call, request: ElectLeadersRequest| {
        let patience = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)).min(LONGEST);
        // Responds before the timeout, because a Java client that times out gets no result for any partition.
        let limit = patience - (patience / 10).min(LONGEST_WAY);
        let image = call.image();
        let preferred = request.election_type == PREFERRED;
        let mut moves = Vec::new();
        let mut planned = Vec::new();
        match request.topic_partitions {
            Some(topics) => {
                for asked in topics {
                    let of_one = asked.partitions.iter().map(|index| {
                        let election = plan(&image, &asked.topic, *index, preferred);
                        (*index, election.inspect(|election| moves.push(election.clone())))
                    });
                    let of_one: Vec<_> = of_one.collect();
                    planned.push((view::topic_name(&asked.topic), of_one));
                }
            }
            // Selects all partitions that need an election. The response omits the others.
            None => {
                for topic in image.topics() {
                    let of_one = image.partitions_of(topic.id).filter_map(|(index, _)| {
                        match plan(&image, &topic.name, index, preferred) {
                            Err(failure) if failure.code == Code::ElectionNotNeeded.code() => None,
                            election => {
                                Some((index, election.inspect(|election| moves.push(election.clone()))))
                            }
                        }
                    });
                    let of_one: Vec<_> = of_one.collect();
                    if !of_one.is_empty() {
                        planned.push((view::topic_name(&topic.name), of_one));
                    }
                }
            }
        }
        async move { elect(&call, moves, planned, limit).await }
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    const ERRORS_FROM: i16 = 1;
    call.now(|call, request: ElectLeadersRequest| {
        let topics = request.topic_partitions.into_iter().flatten().map(|asked| {
            let partitions = asked.partitions.into_iter().map(|index| result(index, Err(failure.clone())));
            let partitions = partitions.collect();
            ReplicaElectionResult::default().with_topic(asked.topic).with_partition_result(partitions)
        });
        let code = if call.version() >= ERRORS_FROM { failure.code } else { NONE };
        ElectLeadersResponse::default().with_replica_election_results(topics.collect()).with_error_code(code)
    })
}

/// The planned move, or the error, for each partition of a topic.
type Planned = (TopicName, Vec<(i32, Result<MovePartition, ApiError>)>);

async fn elect(
    call: &Call,
    moves: Vec<MovePartition>,
    planned: Vec<Planned>,
    limit: Duration,
) -> ElectLeadersResponse {
    let done = assignments::move_partitions(call, moves.clone()).await;
    let accepted = done.iter().take_while(|result| result.is_ok()).count();
    let image = elected(call, &moves[..accepted], limit).await;
    let mut done = done.into_iter();
    let mut outcome = |election: MovePartition| {
        done.next().expect("each planned move has a result")?;
        if leads(&image, &election) {
            return Ok(());
        }
        let message = "The previous leader has not completed the handover yet. The handover continues in the background.";
        Err(ApiError::new(Code::RequestTimedOut, message))
    };
    let results = planned.into_iter().map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(index, election)| {
            let result = result(index, election.and_then(&mut outcome));
            if result.error_code != Code::ElectionNotNeeded.code() {
                call.audit(result.error_code, || (format!("partition:{}-{index}", &*topic.0), String::new()));
            }
            result
        });
        let partitions = partitions.collect();
        ReplicaElectionResult::default().with_topic(topic).with_partition_result(partitions)
    });
    ElectLeadersResponse::default().with_error_code(NONE).with_replica_election_results(results.collect())
}

/// Waits up to `limit` until every partition has its elected leader. Returns the image at that time.
async fn elected(call: &Call, moves: &[MovePartition], limit: Duration) -> Arc<Image> {
    let mut changes = call.services().metadata.changes();
    let all = changes.wait_for(|image| moves.iter().all(|election| leads(image, election)));
    // The response reports the partitions that did not move in time.
    let _ = timeout(limit, all).await;
    call.image()
}

/// Whether a partition has its elected leader, or has been deleted.
fn leads(image: &Image, election: &MovePartition) -> bool {
    image.partition(election.topic, election.index).is_none_or(|partition| partition.leader == election.to)
}

fn plan(image: &Image, name: &str, index: i32, preferred: bool) -> Result<MovePartition, ApiError> {
    let (topic, partition) = view::find_partition(image, name, index)?;
    if let Some(dead) = partition.leader.filter(|leader| !image.broker(*leader).is_some_and(Broker::is_live))
    {
        let code =
            if preferred { Code::PreferredLeaderNotAvailable } else { Code::EligibleLeadersNotAvailable };
        let message = format!(
            "Broker {dead} is down and its takeover is not complete. Run `aquifer recover` to see what the takeover is waiting for."
        );
        return Err(ApiError::new(code, message));
    }
    let to = preferred_leader(image, topic, index, partition);
    if !preferred || partition.leader == to {
        return Err(ApiError::new(
            Code::ElectionNotNeeded,
            "Leader election not needed for topic partition.",
        ));
    }
    if !to.and_then(|to| image.broker(to)).is_some_and(Broker::accepts_partitions) {
        let message = "The preferred leader is down, being drained or shutting down.";
        return Err(ApiError::new(Code::PreferredLeaderNotAvailable, message));
    }
    Ok(MovePartition { topic: topic.id, index, to, replicas: None })
}

/// The first assigned replica, or the current leader if no replicas are assigned.
fn preferred_leader(image: &Image, topic: &Topic, index: i32, partition: &Partition) -> Option<NodeId> {
    let assigned = image.assigned_replicas(topic.id, index).and_then(|replicas| replicas.first());
    assigned.copied().or(partition.leader)
}

fn result(index: i32, elected: Result<(), ApiError>) -> PartitionResult {
    let result = PartitionResult::default().with_partition_id(index);
    match elected {
        Ok(()) => result.with_error_message(None),
        Err(failure) => result.with_error_code(failure.code).with_error_message(failure.text()),
    }
}
