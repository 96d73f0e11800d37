//! Voters whose log is shortened, or whose whole storage is an older copy.

use std::time::Duration;

use aquifer_quorum::{Exclusion, FeedChunk, MemoryStorage, Role, StartError, Storage, StorageCopy};
use aquifer_types::{LogIndex, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::site::Site;
use crate::support::{PATIENCE, commit, get, leader_of, set, until};

const ALL: &[usize] = &[0, 1, 2];

async fn form<const N: usize>(seed: u64) -> (Site, [MemoryStorage; N]) {
    let disks = [(); N].map(|()| MemoryStorage::new());
    (Site::form(seed, disks.clone().map(Storage::Memory)).await, disks)
}

/// Commits an entry, and returns a copy of `disk` from before.
async fn pay(site: &Site, disk: &MemoryStorage) -> StorageCopy {
    let (copy, leader) = (disk.copy(), site.member(0).await);
    commit(&leader, set("payment", "1")).await;
    // This entry makes the commit index durable.
    commit(&leader, set("later", "1")).await;
    sleep(Duration::from_millis(50)).await;
    copy
}

/// A stopped cluster in which only nodes 0 and 1 have an entry, and a copy of node 1 without it.
async fn paid_during_maintenance(seed: u64) -> (Site, [MemoryStorage; 3], StorageCopy) {
    let (mut site, disks) = form(seed).await;
    site.kill(&[2]).await;
    let copy = pay(&site, &disks[1]).await;
    site.kill(&[0, 1]).await;
    (site, disks, copy)
}

async fn assert_paid(site: &Site) {
    assert!(site.settle(ALL).await.iter().all(|member| get(member, "payment").is_some()));
}

fn set_cut(site: &Site, one: u32, other: u32, cut: bool) {
    site.network.set_cut(NodeId(one), NodeId(other), cut);
    site.network.set_cut(NodeId(other), NodeId(one), cut);
}

#[tokio::test(start_paused = true)]
async fn a_voter_with_a_shortened_log_keeps_it_and_does_not_vote_until_the_others_have_a_quorum() {
    let (mut site, disks, copy) = paid_during_maintenance(1).await;
    disks[1].revert_log(&copy);
    site.start(&[1, 2]);
    sleep(PATIENCE).await;
    assert!(site.member(2).await.read_index().await.is_err());
    assert_eq!(disks[1].repairs(), 0);
    site.start(&[0]);
    assert_paid(&site).await;
    assert_eq!(disks.map(|disk| disk.repairs()), [0, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_reverted_voter_elects_the_most_recent_log_that_appears_within_the_grace() {
    for seed in 0..8 {
        let (mut site, disks, copy) = paid_during_maintenance(seed).await;
        disks[1].revert(&copy);
        site.start(&[1, 2]);
        sleep(Duration::from_millis(600 * seed)).await;
        site.start(&[0]);
        assert_paid(&site).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_grace_delays_only_a_restarted_majority_that_lacks_a_voter() {
    let (mut site, _) = form::<3>(1).await;
    for (killed, started, seconds) in
        [(ALL, ALL, 0..3), (ALL, &[0, 1], 5..8), (&[0], &[0], 0..3), (&[1], &[1], 0..3)]
    {
        site.kill(killed).await;
        let began = Instant::now();
        site.start(started);
        site.settle(&[0, 1]).await;
        assert!(seconds.contains(&began.elapsed().as_secs()), "{started:?}: {:?}", began.elapsed());
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reverted_follower_is_replaced_while_the_leader_continues() {
    let (mut site, disks) = form::<3>(1).await;
    let term = site.member(0).await.status().term;
    for (repairs, reaches_leader) in [(1, true), (2, false)] {
        let copy = pay(&site, &disks[1]).await;
        site.kill(&[1]).await;
        disks[1].revert(&copy);
        set_cut(&site, 0, 1, !reaches_leader);
        site.start(&[1]);
        if !reaches_leader {
            site.member(1).await;
            site.network.heal();
            assert!(site.failure(1).await.contains("had acknowledged"));
            site.kill(&[1]).await;
            site.start(&[1]);
        }
        assert_paid(&site).await;
        let leader = site.member(0).await.status();
        assert_eq!((disks[1].repairs(), leader.role, leader.term), (repairs, Role::Leader, term));
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_refuses_to_start_and_one_of_two_waits() {
    let (mut site, [disk]) = form(1).await;
    disk.revert_log(&pay(&site, &disk).await);
    site.kill(&[0]).await;
    site.start(&[0]);
    sleep(PATIENCE).await;
    assert!(matches!(site.processes[0].started.get(), Some(Err(StartError::Damaged { .. }))));

    let (mut site, [_, second]) = form(1).await;
    second.revert_log(&pay(&site, &second).await);
    site.kill(&[1]).await;
    site.start(&[1]);
    sleep(PATIENCE).await;
    assert!(site.processes[1].started.get().is_none());
    assert_eq!((disk.repairs(), second.repairs()), (0, 0));
}

/// Checks that node 0 keeps its storage and stays out of the quorum, also after a restart.
async fn assert_diverged(site: &mut Site, disk: &MemoryStorage) {
    until("the exclusion", || disk.exclusion().is_some()).await;
    site.kill(&[0]).await;
    site.start(&[0]);
    sleep(PATIENCE).await;
    assert!(site.processes[0].started.get().is_none() && disk.repairs() == 0);
    assert!(matches!(disk.exclusion(), Some(Exclusion::Diverged(_))));
}

#[tokio::test(start_paused = true)]
async fn a_voter_with_commits_that_the_quorum_has_lost_stops_and_keeps_them() {
    for is_cut_off in [false, true] {
        let (mut site, disks, copy) = paid_during_maintenance(1).await;
        disks[1].revert(&copy);
        site.start(&[1, 2]);
        site.settle(&[1, 2]).await;
        (1..3).for_each(|other| set_cut(&site, 0, other, is_cut_off));
        site.start(&[0]);
        sleep(Duration::from_secs(2)).await;
        site.network.heal();
        assert_diverged(&mut site, &disks[0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn different_entries_with_the_same_ids_are_detected() {
    let (mut site, disks) = form::<3>(1).await;
    // Only node 1 gets the last entry, so it wins both elections.
    site.kill(&[2]).await;
    let before = pay(&site, &disks[0]).await;
    site.kill(&[0, 1]).await;
    disks[0].revert(&before);
    let (copy, mut leads) = (disks[1].copy(), Vec::new());
    for other in [0, 2] {
        site.kill(ALL).await;
        disks[1].revert(&copy);
        site.start(&[1, other]);
        let leader = leader_of(&site.settle(&[1, other]).await).await;
        leads.push((
            leader.node(),
            leader.status().term,
            commit(&leader, set("with", &other.to_string())).await,
        ));
        site.settle(&[1, other]).await;
    }
    assert_eq!(leads[0], leads[1]);
    site.start(&[0]);
    assert_diverged(&mut site, &disks[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_stops_following_a_controller_that_was_reverted() {
    for later_entries in [0, 9] {
        let (mut site, [disk]) = form(1).await;
        let (copy, broker) = (pay(&site, &disk).await, site.broker());
        let Ok(FeedChunk::Entries { through, .. }) = broker.pull(LogIndex(0)).await else {
            panic!("no entries")
        };
        site.kill(&[0]).await;
        disk.revert(&copy);
        site.start(&[0]);
        for _ in 0..later_entries {
            site.settle(&[0]).await;
        }
        let ended = timeout(PATIENCE, broker.pull(through)).await.unwrap().unwrap_err();
        assert!(ended.reason.contains("differs"), "{ended}");
    }
}
