//! AddRaftVoter, RemoveRaftVoter (KIP-853) and UnregisterController, which `kafka-metadata-quorum.sh` and `kafka-cluster.sh` send.
//!
//! No handler changes the membership of the quorum itself. A running controller requests its vote, and requests it again whenever it
//! loses it. Removing a voter therefore decommissions its node, and the active controller takes the vote as soon as the other voters have
//! a majority. Adding a voter revokes an earlier decommission, and waits for the controller to join.

use std::time::Duration;

use aquifer_client::{Described, DescribedMember};
use aquifer_image::{Image, Leaving, ResumeBroker};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, invalid};
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a request waits for the voters to change. Clients time out after 30 s by default.
const CHANGE_LIMIT: Duration = Duration::from_secs(15);
/// The interval between two queries of the quorum's leader. The voters are not part of the image.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SHOW_VOTERS: &str = "`aquifer quorum status` lists the voters and their directory ids.";

pub(crate) fn add(call: Call) -> Answer {
    call.later(|call, request: AddRaftVoterRequest| async move {
        let added = async {
            let started = allow_joining(&call, &request).await;
            audit(&call, request.voter_id, "add voter", &started);
            joined(&call, started?, &request).await
        };
        let (error_code, error_message) = outcome(added.await);
        AddRaftVoterResponse::default().with_error_code(error_code).with_error_message(error_message)
    })
}

pub(crate) fn refuse_addition(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: AddRaftVoterRequest| {
        let (error_code, error_message) = outcome(Err(failure));
        AddRaftVoterResponse::default().with_error_code(error_code).with_error_message(error_message)
    })
}

pub(crate) fn remove(call: Call) -> Answer {
    call.later(|call, request: RemoveRaftVoterRequest| async move {
        let found = find_voter(&call, &request).await;
        removal_response(decommission(&call, request.voter_id, found).await)
    })
}

pub(crate) fn refuse_removal(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: RemoveRaftVoterRequest| removal_response(Err(failure)))
}

fn removal_response(result: Result<(), ApiError>) -> RemoveRaftVoterResponse {
    let (code, message) = outcome(result);
    RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}

pub(crate) fn unregister(call: Call) -> Answer {
    call.later(|call, request: UnregisterControllerRequest| async move {
        let found = find_controller(&call, request.controller_id).await;
        let (error_code, error_message) = outcome(decommission(&call, request.controller_id, found).await);
        UnregisterControllerResponse::default().with_error_code(error_code).with_error_message(error_message)
    })
}

pub(crate) fn refuse_unregistration(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: UnregisterControllerRequest| {
        let (error_code, error_message) = outcome(Err(failure));
        UnregisterControllerResponse::default().with_error_code(error_code).with_error_message(error_message)
    })
}

/// Checks that the node can become a voter, and revokes its decommission if it has one.
async fn allow_joining(call: &Call, request: &AddRaftVoterRequest) -> Result<NodeId, ApiError> {
    let node =
        check_voter(call, request.cluster_id.as_deref(), request.voter_id, request.voter_directory_id)?;
    if request.listeners.is_empty() {
        return Err(invalid("The request does not contain a listener of the new voter."));
    }
    let quorum = describe(call).await?;
    let image = call.image();
    if is_being_decommissioned(&image, node) {
        return Err(invalid(format!(
            "Node {node} is being decommissioned. To cancel the decommissioning, run `aquifer node resume {node}`."
        )));
    }
    // A new controller has usually joined by itself before an operator adds it, so the same directory is not a duplicate.
    if voter(&quorum, node).is_some_and(|voter| directory_id(voter) != request.voter_directory_id) {
        return Err(duplicate_voter(node));
    }
    if image.is_decommissioned(node) {
        call.services().metadata.propose(ResumeBroker { node }).await?;
    }
    Ok(node)
}

async fn joined(call: &Call, node: NodeId, request: &AddRaftVoterRequest) -> Result<(), ApiError> {
    let limit = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)).min(CHANGE_LIMIT);
    match wait_for(call, limit, |quorum| voter(quorum, node).map(directory_id)).await {
        Some(directory) if directory == request.voter_directory_id => Ok(()),
        Some(_) => Err(duplicate_voter(node)),
        None => Err(ApiError::new(
            Code::RequestTimedOut,
            format!(
                "Node {node} has not joined the metadata quorum yet. Start it with 'controller' in process.roles and with this cluster's \
                 controller.quorum.bootstrap.servers. It then becomes a voter automatically."
            ),
        )),
    }
}

async fn find_voter(call: &Call, request: &RemoveRaftVoterRequest) -> Result<NodeId, ApiError> {
    let node =
        check_voter(call, request.cluster_id.as_deref(), request.voter_id, request.voter_directory_id)?;
    let quorum = describe(call).await?;
    // While a wiped controller replaces its former self, both directories vote. The node as a whole must stay then.
    let voters: Vec<_> = quorum.members.iter().filter(|member| member.node == node && member.votes).collect();
    if voters.is_empty() || voters.iter().any(|voter| directory_id(voter) != request.voter_directory_id) {
        let message = format!("Node {node} is not a voter with this directory id. {SHOW_VOTERS}");
        return Err(ApiError::new(Code::VoterNotFound, message));
    }
    Ok(node)
}

/// A decommissioned node is found too, because tools unregister a controller after they have removed its vote.
async fn find_controller(call: &Call, id: i32) -> Result<NodeId, ApiError> {
    let quorum = describe(call).await?;
    let image = call.image();
    let is_known = |node: &NodeId| {
        image.is_decommissioned(*node) || quorum.members.iter().any(|member| member.node == *node)
    };
    NodeId::from_kafka(id).filter(is_known).ok_or_else(|| {
        ApiError::new(Code::ControllerIdNotRegistered, format!("Controller {id} is not registered."))
    })
}

/// Decommissions the controller that was `found`, and waits until it has lost its vote.
async fn decommission(call: &Call, id: i32, found: Result<NodeId, ApiError>) -> Result<(), ApiError> {
    let started = async {
        let node = found?;
        let image = call.image();
        // Decommissioning would also remove the broker, which the client did not request.
        if image.broker(node).is_some() && !is_being_decommissioned(&image, node) {
            return Err(invalid(format!(
                "Node {node} is both a controller and a broker, and cannot lose only its vote. To remove the whole node, run \
                 `aquifer node decommission {node}` or `kafka-cluster.sh unregister --id {node}`."
            )));
        }
        call.services().decommissioner.decommission(node).await.map_err(invalid)?;
        Ok(node)
    };
    let started = started.await;
    audit(call, id, "decommission", &started);
    let node = started?;
    let removed = wait_for(call, CHANGE_LIMIT, |quorum| voter(quorum, node).is_none().then_some(())).await;
    removed.ok_or_else(|| {
        let message = format!(
            "Node {node} is being decommissioned, but is still a voter. It loses its vote as soon as it leads no partitions and the other \
             live voters form a majority. Follow the progress with `aquifer node decommission {node}`, or cancel with \
             `aquifer node resume {node}`."
        );
        ApiError::new(Code::RequestTimedOut, message)
    })
}

fn check_voter(call: &Call, cluster_id: Option<&str>, id: i32, directory: Uuid) -> Result<NodeId, ApiError> {
    let own = call.image().cluster_id().map(|id| id.to_string()).unwrap_or_default();
    if cluster_id.is_some_and(|id| id != own) {
        return Err(ApiError::new(
            Code::InconsistentClusterId,
            format!("The request is for another cluster than {own}."),
        ));
    }
    let node = NodeId::from_kafka(id).filter(|_| !directory.is_nil());
    node.ok_or_else(|| invalid("The request does not contain a valid voter id and directory id."))
}

/// Queries the quorum's leader until `check` returns a result. A failed query counts as no change, because a removal can change the leader.
async fn wait_for<T>(call: &Call, limit: Duration, check: impl Fn(&Described) -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        if let Ok(quorum) = describe(call).await
            && let Some(result) = check(&quorum)
        {
            return Some(result);
        }
        if Instant::now() >= deadline {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn describe(call: &Call) -> Result<Described, ApiError> {
    let described = call.services().metadata.describe_quorum().await;
    described.map_err(|error| {
        ApiError::new(
            Code::RequestTimedOut,
            format!("The metadata quorum is unavailable, and no change was made: {error}"),
        )
    })
}

fn voter(quorum: &Described, node: NodeId) -> Option<&DescribedMember> {
    quorum.members.iter().find(|member| member.node == node && member.votes)
}

/// The directory id of a member, as DescribeQuorum reports it.
pub(crate) fn directory_id(member: &DescribedMember) -> Uuid {
    Uuid::from_u128(member.directory.into())
}

fn is_being_decommissioned(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.leaving == Some(Leaving::Decommission))
}

fn duplicate_voter(node: NodeId) -> ApiError {
    let message = format!(
        "Node {node} is already a voter. Controllers join the quorum automatically, also with a new metadata.dir. {SHOW_VOTERS}"
    );
    ApiError::new(Code::DuplicateVoter, message)
}

/// A change is logged when it has started, however long it takes to complete.
fn audit(call: &Call, id: i32, details: &str, started: &Result<NodeId, ApiError>) {
    let code = started.as_ref().map_or_else(|failure| failure.code, |_| NONE);
    call.audit(code, || (format!("controller:{id}"), details.to_owned()));
}

fn outcome(result: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    result.map_or_else(|failure| (failure.code, failure.text()), |()| (NONE, None))
}
