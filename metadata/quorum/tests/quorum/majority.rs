//! A leader loses its majority on the simulated network.

use std::time::Duration;

use aquifer_quorum::{Quorum, QuorumConfig};
use aquifer_types::NodeId;
use futures::future::select_all;
use tokio::time::{Instant, sleep, timeout};

use crate::simulated::{Controllers, address};
use crate::support::{PATIENCE, commit, leader_of, set};

fn heartbeats(count: u32) -> Duration {
    count * QuorumConfig::single(NodeId(1), "").heartbeat
}

/// Starts the voters, and returns them with their leader once the first elections are over.
async fn settled(voters: u32, seed: u64) -> (Controllers, Quorum) {
    let controllers = Controllers::start_voters(voters, seed).await;
    controllers.network.set_delay(Duration::from_millis(1), Duration::from_millis(5));
    sleep(Duration::from_secs(10)).await;
    let leader = leader_of(&controllers.members).await;
    commit(&leader, set("before", "x")).await;
    (controllers, leader)
}

/// The time until one of `members` commits a change.
async fn time_to_commit(members: &[Quorum]) -> Duration {
    let before = Instant::now();
    let proposals = members.iter().map(|member| {
        Box::pin(async move {
            while member.propose(set("after", "x")).await.is_err() {
                sleep(Duration::from_millis(5)).await;
            }
        })
    });
    timeout(PATIENCE, select_all(proposals)).await.expect("a leader with a majority");
    before.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_connected_majority_elects_a_leader_although_the_old_one_still_reaches_one_of_them() {
    for seed in 1..=8 {
        let (controllers, leader) = settled(5, seed).await;
        let others = controllers.others(leader.node());
        let (down, majority) = others.split_first().unwrap();
        controllers.network.kill(&address(down.node()));
        for unreachable in &majority[1..] {
            controllers.cut(leader.node(), unreachable.node());
        }
        // With an uncommitted entry, only the follower that hears the leader can win.
        let has_uncommitted_entry = seed % 2 == 0;
        if has_uncommitted_entry {
            timeout(heartbeats(1), leader.propose(set("stuck", "x"))).await.unwrap_err();
        }
        let took = time_to_commit(majority).await;
        assert!(took < heartbeats(28), "after {took:?} with seed {seed}");
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_is_replaced_within_the_election_timeout() {
    for (voters, seed) in [(3, 1), (3, 2), (5, 3), (5, 4)] {
        let (controllers, leader) = settled(voters, seed).await;
        sleep(heartbeats(1)).await;
        controllers.cut_off(leader.node());
        let took = time_to_commit(&controllers.others(leader.node())).await;
        assert!(took < heartbeats(17), "after {took:?} with seed {seed}");
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_receives_no_responses_is_replaced() {
    let (controllers, leader) = settled(3, 1).await;
    let others = controllers.others(leader.node());
    for other in &others {
        controllers.network.set_cut(other.node(), leader.node(), true);
    }
    let took = time_to_commit(&others).await;
    assert!(took < heartbeats(28), "after {took:?}");
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_interruption_below_the_election_timeout_causes_no_election() {
    for (voters, interruption) in [(3, 5), (3, 9), (3, 11), (5, 11)] {
        let (controllers, leader) = settled(voters, 1).await;
        let term = leader.status().term;
        controllers.cut_off(leader.node());
        sleep(heartbeats(interruption)).await;
        controllers.network.heal();
        let took = time_to_commit(&controllers.members).await;
        assert!(took < heartbeats(3), "after {took:?} with an interruption of {interruption} intervals");
        sleep(heartbeats(40)).await;
        assert_eq!(leader.status().term, term);
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_resumes_as_soon_as_its_majority_returns() {
    // After a longer interruption, the time to reconnect would dominate.
    for interruption in [10, 15, 20, 25] {
        let (controllers, leader) = settled(3, interruption.into()).await;
        let others = controllers.others(leader.node());
        controllers.network.kill(&address(others[0].node()));
        controllers.cut_off(leader.node());
        // With this entry, the leader would reject the other voter as a candidate.
        timeout(heartbeats(interruption), leader.propose(set("stuck", "x"))).await.unwrap_err();
        controllers.network.heal();
        let took = time_to_commit(&others[1..]).await;
        assert!(took < heartbeats(3), "after {took:?} with an interruption of {interruption} intervals");
        controllers.stop().await;
    }
}
