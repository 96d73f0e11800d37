//! Replaces a leader whose process has exited, without waiting for the election timeout.
//!
//! A follower normally waits 13 to 16 heartbeat intervals for a silent leader: the leader's lease plus a
//! random delay. If a connection breaks and the leader's host refuses new connections, that wait is
//! pointless. Voters that can reach a majority then campaign immediately, in turn. Raft's voting rules still
//! apply, so a mistake costs only an election.

use std::convert::Infallible;
use std::time::Duration;

use aquifer_peer::{End, Gone, Peers, Probe};
use aquifer_runtime::CancellationToken;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::sleep;

use crate::network::Peer;
use crate::quorum::Quorum;

/// Time limit of a probe. Without a response, the election timeout applies.
const PROBE_LIMIT: Duration = Duration::from_millis(200);
/// How long a voter waits for the preceding candidate, whose log may be too short to win.
const TURN: Duration = Duration::from_millis(100);

/// Campaigns whenever the leader's process has certainly exited, until this member stops. For controllers
/// only.
pub fn succeed_dead_leaders(
    quorum: Quorum,
    peers: Peers,
    stopping: CancellationToken,
) -> BoxFuture<'static, Result<(), Infallible>> {
    Box::pin(async move {
        stopping.run_until_cancelled(watch(&quorum, &peers)).await;
        Ok(())
    })
}

async fn watch(quorum: &Quorum, peers: &Peers) {
    let mut gone = peers.gone();
    // The term whose leader is known to have exited. Each of its connections produces a notification.
    let mut ended = None;
    loop {
        let node = match gone.recv().await {
            Ok(Gone { end: End::Goodbye, .. }) => continue,
            Ok(Gone { node, .. }) => Some(node),
            // The missed notifications may include the leader's.
            Err(RecvError::Lagged(_)) => None,
            Err(RecvError::Closed) => return,
        };
        let Some((leader, term)) = quorum.followed() else { continue };
        let is_meant = node.is_none_or(|node| node == leader.node);
        if !is_meant || ended == Some(term) {
            continue;
        }
        // A restarted process is inconclusive: the former leader may have been replaced long ago.
        if peers.probe(leader.node, &leader.address, PROBE_LIMIT).await == Probe::Refused {
            ended = Some(term);
            tracing::info!(leader = %leader.node, term, "the process of the metadata quorum leader has exited");
            succeed(quorum, peers, &leader, term).await;
        }
    }
}

/// Campaigns when it is this member's turn, unless it knows of a later term by then.
async fn succeed(quorum: &Quorum, peers: &Peers, former: &Peer, term: u64) {
    let voters = quorum.voters();
    let Some(turn) = turn(&voters, former, &quorum.me()) else { return };
    sleep(TURN * turn).await;
    // A failed campaign would raise the term, and later depose the next leader.
    if !majority_responds(peers, &voters, former, &quorum.me()).await {
        return;
    }
    quorum.campaign(term).await;
}

/// The number of voters that campaign before `me`, or `None` if `me` is not a voter. `voters` are in Raft's
/// order: within a term, a later voter's vote takes precedence.
fn turn(voters: &[Peer], former: &Peer, me: &Peer) -> Option<u32> {
    let is = |one: &Peer, other: &Peer| (one.node, one.directory) == (other.node, other.directory);
    let at = voters.iter().filter(|voter| !is(voter, former)).position(|voter| is(voter, me))?;
    u32::try_from(at).ok()
}

/// Whether enough other voters respond to form a majority with this member.
async fn majority_responds(peers: &Peers, voters: &[Peer], former: &Peer, me: &Peer) -> bool {
    let others = voters.iter().filter(|voter| ![former.node, me.node].contains(&voter.node));
    let mut probes: FuturesUnordered<_> =
        others.map(|voter| peers.probe(voter.node, &voter.address, PROBE_LIMIT)).collect();
    let mut missing = voters.len() / 2;
    while missing > 0
        && let Some(probe) = probes.next().await
    {
        missing -= usize::from(matches!(probe, Probe::Alive { .. }));
    }
    missing == 0
}

#[cfg(test)]
mod tests {
    use aquifer_types::NodeId;

    use super::*;

    fn voter(node: u32, directory: u32) -> Peer {
        Peer { node: NodeId(node), directory, address: String::new() }
    }

    #[test]
    fn voters_take_turns_without_the_former_leader() {
        let voters = [voter(1, 0), voter(3, 0), voter(2, 7)];
        assert_eq!(turn(&voters, &voters[0], &voters[1]), Some(0));
        assert_eq!(turn(&voters, &voters[0], &voters[2]), Some(1));
        assert_eq!(turn(&voters, &voters[2], &voters[1]), Some(1));
    }

    #[test]
    fn a_non_voter_has_no_turn_to_campaign() {
        let voters = [voter(1, 0), voter(2, 0)];
        assert_eq!(turn(&voters, &voters[0], &voter(7, 0)), None);
        assert_eq!(turn(&voters, &voters[0], &voter(2, 5)), None, "the vote is its former disk's");
    }
}
