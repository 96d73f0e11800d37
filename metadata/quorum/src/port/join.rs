//! Becoming a voter and staying one.

use std::time::Duration;

use aquifer_image::{Rejection, Supported};
use aquifer_peer::Peers;
use aquifer_runtime::CancellationToken;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::network::PeerNetwork;
use crate::network::{CallError, Joining, Network as _, NotJoined, Peer, Request, Response};
use crate::quorum::Quorum;

/// Pause between two requests to be a voter.
const ASK_AGAIN: Duration = Duration::from_millis(300);
/// How often a voter checks that it is still a voter. After [`SILENCE`] without a leader, it queries the
/// other members.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A voter without a leader for this long may have been removed while it was down, which its own log would
/// not show.
const SILENCE: Duration = Duration::from_secs(5);
/// Interval between log messages that this member is not a voter, or has no leader.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request may take: the newcomer first gets the whole log.
const JOIN_LIMIT: Duration = Duration::from_secs(40);
/// How long it may take to find out who listens at an address.
const DISCOVER_LIMIT: Duration = Duration::from_secs(2);

/// Keeps this member a voter at `address` until it stops, by sending join requests to the known members and
/// to `servers`. For controllers only.
///
/// # Errors
/// The member's metadata does not belong to the running quorum, or its node is decommissioned. A running
/// member that is still in contact with a leader reports a decommission through [`Quorum::forgotten`]
/// instead.
pub fn stay_joined(
    quorum: Quorum,
    peers: Peers,
    address: String,
    servers: Vec<String>,
    stopping: CancellationToken,
) -> BoxFuture<'static, Result<(), Rejection>> {
    Box::pin(async move {
        let me = Peer { node: quorum.node(), directory: quorum.directory(), address };
        let network = PeerNetwork::new(peers.clone());
        let joining = Box::pin(join(&quorum, &peers, &network, &me, &servers));
        let refused = stopping.run_until_cancelled(joining).await;
        refused.map_or(Ok(()), Err)
    })
}

/// Runs until the node is rejected permanently.
async fn join(
    quorum: &Quorum,
    peers: &Peers,
    network: &PeerNetwork,
    me: &Peer,
    servers: &[String],
) -> Rejection {
    let (mut was_voter, mut hint) = (false, None);
    let mut tell_at = Instant::now() + SILENCE;
    let mut left_before = true;
    loop {
        // The node was decommissioned before this process started, and has not been resumed.
        left_before &= quorum.image().is_decommissioned(me.node);
        let is_voter = quorum.is_voter() && quorum.members().contains(me);
        if is_voter && !was_voter {
            tracing::info!(node = %me.node, voters = ?quorum.status().voters, "this controller is a voter of the metadata quorum");
        }
        was_voter = is_voter;
        if is_voter && quorum.silence() < SILENCE {
            tell_at = Instant::now();
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        let mut answers = Vec::new();
        for target in targets(quorum, peers, servers, hint.take()).await {
            let answer = ask(quorum, network, &target, me).await;
            let text = match &answer {
                Ok(Ok(())) => "this controller is a voter".to_owned(),
                Ok(Err(NotJoined::Leads(None))) => "no contact with a quorum leader".to_owned(),
                Ok(Err(NotJoined::Leads(Some(leader)))) => {
                    format!("the quorum leader is node {}", leader.node)
                }
                Ok(Err(NotJoined::Refused(reason))) => reason.to_string(),
                Err(error) => error.to_string(),
            };
            answers.push(format!("node {}: {text}", target.node));
            match answer {
                Ok(Ok(())) => {
                    left_before = false;
                    break;
                }
                Ok(Err(NotJoined::Leads(leader))) => hint = leader.filter(|leader| leader.node != me.node),
                Ok(Err(NotJoined::Refused(reason @ Rejection::Precondition { .. }))) => return reason,
                Ok(Err(NotJoined::Refused(reason))) if left_before || quorum.silence() >= SILENCE => {
                    return reason;
                }
                Ok(Err(NotJoined::Refused(_))) => quorum.inner().forgotten.cancel(),
                Err(_) => {}
            }
        }
        if Instant::now() >= tell_at {
            tell_at = Instant::now() + LOG_INTERVAL;
            let (silent_s, answers) = (quorum.silence().as_secs(), answers.join("; "));
            match is_voter {
                true => tracing::warn!(
                    silent_s,
                    answers,
                    "no contact with a leader of the metadata quorum, or the leader has no majority; requesting to rejoin the quorum"
                ),
                false => tracing::warn!(
                    answers,
                    "this controller is not a voter of the metadata quorum, or a change of the voters is incomplete; requesting to become a voter"
                ),
            }
        }
        sleep(if is_voter { CHECK_INTERVAL } else { ASK_AGAIN }).await;
    }
}

/// The recipients of join requests, with the most likely leader first.
async fn targets(quorum: &Quorum, peers: &Peers, servers: &[String], hint: Option<Peer>) -> Vec<Peer> {
    let known = || if quorum.silence() < SILENCE { quorum.leader() } else { None };
    if let Some(leader) = hint.or_else(known) {
        return vec![leader];
    }
    let mut found = Vec::new();
    for server in servers {
        if let Ok(node) = peers.discover(server, DISCOVER_LIMIT).await
            && node != quorum.node()
        {
            // A join request is accepted regardless of the recipient's storage id.
            found.push(Peer { node, directory: 0, address: server.clone() });
        }
    }
    found
}

/// Sends one join request.
async fn ask(
    quorum: &Quorum,
    network: &PeerNetwork,
    target: &Peer,
    me: &Peer,
) -> Result<Result<(), NotJoined>, CallError> {
    let origin = {
        let image = quorum.image();
        image.cluster_id().map(|cluster| (cluster, image.recoveries()))
    };
    let request = Request::Join(Joining { peer: me.clone(), supported: Supported::here(), origin });
    let answer = if target.node == quorum.node() {
        quorum.handle(request).await
    } else {
        network.call(target, request, JOIN_LIMIT).await
    };
    match answer? {
        Response::Join(answer) => Ok(answer),
        _ => Err(CallError::NoAnswer("unexpected response type".to_owned())),
    }
}
