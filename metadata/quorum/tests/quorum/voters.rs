use std::time::Duration;

use aquifer_image::{Rejection, Supported, UnregisterBroker};
use aquifer_quorum::{
    Effect, Formation, Joining, MemoryStorage, NotJoined, Peer, ProposeError, Quorum, QuorumConfig, Request,
    Response, Role, Storage,
};
use aquifer_runtime::TaskGroup;
use aquifer_types::{LogIndex, NodeId};
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::timeout;

use crate::support::{Lab, PATIENCE, agree, commit, get, leader_of, set, single, until};

async fn three_in_memory(lab: &Lab) -> (Vec<MemoryStorage>, Vec<Quorum>) {
    let storages: Vec<_> = (0..3).map(|_| MemoryStorage::new()).collect();
    let mut members = Vec::new();
    for (node, storage) in (1..).zip(&storages) {
        members.push(lab.start(Lab::one_of_three(node, Storage::Memory(storage.clone()))).await.unwrap());
    }
    (storages, members)
}

async fn stop(members: &[Quorum]) {
    join_all(members.iter().map(Quorum::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_voters_elect_a_leader_and_a_follower_forwards_to_it() {
    let lab = Lab::new();
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut members = Vec::new();
    for (node, dir) in (1..).zip(&dirs) {
        let storage = Storage::Directory(dir.path().to_owned());
        members.push(lab.start(Lab::one_of_three(node, storage)).await.unwrap());
    }
    let leader = leader_of(&members).await;
    for member in &members {
        until("the leader is known", || member.status().leader == Some(leader.node())).await;
        commit(member, set(&format!("by-{}", member.node()), "x")).await;
    }
    agree(&members).await;
    assert_eq!(
        get(&leader, "by-1").and(get(&leader, "by-2")).and(get(&leader, "by-3")).as_deref(),
        Some("x")
    );

    // All stop, all come back: the same cluster from three directories.
    let cluster = leader.image().cluster_id();
    stop(&members).await;
    drop((leader, members));
    let mut members = Vec::new();
    for (node, dir) in (1..).zip(&dirs) {
        let storage = Storage::Directory(dir.path().to_owned());
        members.push(lab.start(Lab::one_of_three(node, storage)).await.unwrap());
    }
    let leader = leader_of(&members).await;
    assert_eq!(leader.image().cluster_id(), cluster);
    agree(&members).await;
    assert_eq!(get(&members[0], "by-3").as_deref(), Some("x"));
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_tracks_current_voters_and_a_decommissioned_node_cannot_join() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let leader = leader_of(&members).await;
    commit(&leader, set("x", "y")).await;
    let current = |silence| leader.current_voters(silence, 0);
    until("all keep up", || current(PATIENCE).len() == 3).await;
    let follower = members.iter().find(|member| member.node() != leader.node()).unwrap();
    assert_eq!(follower.current_voters(PATIENCE, 0), [], "only the leader can tell");
    follower.shutdown().await;
    let silence = Duration::from_millis(500);
    until("one is silent", || current(silence).len() == 2).await;
    assert!(!current(silence).contains(&follower.node()));

    leader.demote_voter(follower.node(), PATIENCE).await.unwrap();
    assert_eq!((leader.status().voters.len(), leader.status().learners), (2, vec![follower.node()]));
    until("a learner is silent", || leader.silent_learners(silence) == [follower.node()]).await;
    leader.remove_learner(follower.node(), PATIENCE).await.unwrap();
    assert_eq!(leader.members().len(), 2);

    let left = NodeId(4);
    commit(&leader, UnregisterBroker { node: left }.into()).await;
    let peer = Peer { node: left, directory: 7, address: "nowhere".to_owned() };
    let refused =
        leader.handle(Request::Join(Joining { peer, supported: Supported::here(), origin: None })).await;
    let Ok(Response::Join(Err(NotJoined::Refused(reason)))) = refused else { panic!("{refused:?}") };
    assert_eq!(reason, Rejection::Decommissioned { node: left });
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn a_join_that_completes_the_removal_of_a_vote_keeps_only_a_decommissioned_node_as_a_learner() {
    for is_decommissioned in [true, false] {
        let lab = Lab::new();
        let (_storages, mut members) = three_in_memory(&lab).await;
        let leader = leader_of(&members).await;
        let leaving = members.iter().map(Quorum::node).find(|node| *node != leader.node()).unwrap();
        commit(&leader, set("before", "x")).await;
        if is_decommissioned {
            commit(&leader, UnregisterBroker { node: leaving }.into()).await;
        }
        // Unlike the removal of one voter, its replacement takes two steps. The dropped future has proposed only the first one.
        let wiped = QuorumConfig::new(leaving, Storage::Memory(MemoryStorage::new()), Formation::Join);
        let wiped = lab.start(wiped).await.unwrap();
        let replacement = Peer { node: leaving, directory: wiped.directory(), address: String::new() };
        members.push(wiped);
        let mut change = leader.add_voter(replacement, PATIENCE);
        until("the joint configuration is in force", || {
            !leader.is_voter() || (&mut change).now_or_never().is_some()
        })
        .await;
        drop(change);
        assert!(!leader.is_voter());
        commit(&leader, set("joint", "x")).await;

        let itself = leader.members().into_iter().find(|peer| peer.node == leader.node()).unwrap();
        leader.add_voter(itself, PATIENCE).await.unwrap();
        until("the change is complete", || leader.is_voter()).await;
        assert_eq!(leader.status().learners.contains(&leaving), is_decommissioned);
        stop(&members).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_stops_without_waiting_for_unresponsive_followers() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let leader = leader_of(&members).await;
    commit(&leader, set("before", "x")).await;
    lab.router.isolate(leader.node());
    let moment = Duration::from_millis(500);
    timeout(moment, leader.propose(set("stuck", "x"))).await.unwrap_err();
    timeout(moment, leader.shutdown()).await.expect("no wait for a response");
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn when_the_leader_is_lost_another_one_takes_over_and_the_lost_one_catches_up() {
    let lab = Lab::new();
    let (storages, mut members) = three_in_memory(&lab).await;
    let lost = leader_of(&members).await;
    commit(&lost, set("before", "x")).await;
    // A power cut: what it did not sync is gone.
    storages[lost.node().0 as usize - 1].crash();
    lost.shutdown().await;
    members.retain(|member| member.node() != lost.node());

    let leader = leader_of(&members).await;
    assert_ne!(leader.node(), lost.node());
    // A member's image contains all earlier entries once it has committed a new entry.
    commit(&leader, set("after", "x")).await;
    assert_eq!(get(&leader, "before").as_deref(), Some("x"));

    let storage = storages[lost.node().0 as usize - 1].clone();
    members.push(lab.start(Lab::one_of_three(lost.node().0, Storage::Memory(storage))).await.unwrap());
    agree(&members).await;
    assert_eq!(get(&members[2], "after").as_deref(), Some("x"));
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn a_quickly_restarted_leader_does_not_overwrite_entries_that_only_followers_synced() {
    let lab = Lab::new();
    let (storages, mut members) = three_in_memory(&lab).await;
    let leader = leader_of(&members).await;
    let (node, at) = (leader.node().0, leader.node().0 as usize - 1);
    // The followers form a majority, so an entry can commit before the leader has synced it.
    storages[at].lose_synced_writes();
    for number in 0..10 {
        commit(&leader, set("number", &number.to_string())).await;
    }
    agree(&members).await;
    storages[at].crash();
    leader.shutdown().await;
    drop(leader);
    members[at] = lab.start(Lab::one_of_three(node, Storage::Memory(storages[at].clone()))).await.unwrap();

    // In its old term, the member would reuse the ids of the lost entries.
    commit(&members[at], set("after", "x")).await;
    agree(&members).await;
    for member in &members {
        assert_eq!(
            (get(member, "number").as_deref(), get(member, "after").as_deref()),
            (Some("9"), Some("x"))
        );
    }
    stop(&members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_memory_storage_gets_a_new_directory_id() {
    let lab = Lab::new();
    let storage = MemoryStorage::new();
    let config = || QuorumConfig::new(NodeId(1), Storage::Memory(storage.clone()), Formation::Join);
    let directory_of = async || {
        let member = lab.start(config()).await.unwrap();
        let directory = member.directory();
        member.shutdown().await;
        directory
    };
    let first = directory_of().await;
    assert_eq!(directory_of().await, first);
    storage.wipe();
    let second = directory_of().await;
    assert_ne!(second, first);
    storage.wipe_keeping_id();
    assert_eq!(directory_of().await, second);
}

#[tokio::test(start_paused = true)]
async fn a_proposal_to_an_isolated_leader_has_an_unknown_outcome() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let old = leader_of(&members).await;
    lab.router.isolate(old.node());
    let error = old.propose(set("alone", "x")).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unknown { .. }) && error.effect() == Effect::Unknown, "{error}");

    let others: Vec<_> = members.iter().filter(|member| member.node() != old.node()).cloned().collect();
    let leader = leader_of(&others).await;
    commit(&leader, set("together", "x")).await;
    assert_eq!(get(&leader, "alone"), None, "two of three never saw it");

    lab.router.heal();
    agree(&members).await;
    assert_eq!((get(&old, "alone"), get(&old, "together").as_deref()), (None, Some("x")));
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_hangs_stops_and_the_others_continue() {
    for leads in [false, true] {
        let lab = Lab::new();
        let (mut storages, mut members, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
        for node in 1..=3 {
            let (storage, tasks) = (MemoryStorage::new(), TaskGroup::new());
            let config = Lab::one_of_three(node, Storage::Memory(storage.clone()));
            members.push(lab.start_with(config, &tasks).await.unwrap());
            storages.push(storage);
            nodes.push(tasks);
        }
        let leader = leader_of(&members).await.node();
        agree(&members).await;
        let silent = members.iter().position(|member| (member.node() == leader) == leads).unwrap();
        storages[silent].hang_syncs();
        let others: Vec<_> =
            members.iter().enumerate().filter(|(at, _)| *at != silent).map(|(_, it)| it.clone()).collect();
        // The disk failure shows only at the next write.
        let _ = others[0].propose(set("x", "1")).await;
        timeout(PATIENCE, nodes[silent].stopping().cancelled()).await.expect("the member ends");
        let failure = nodes[silent].failure().expect("it stops its node").to_string();
        assert!(failure.contains("a disk write has not completed for 20s"), "{failure}");
        until("a leader", || others.iter().any(|member| member.role() == Role::Leader)).await;
        commit(&leader_of(&others).await, set("x", "2")).await;
        assert!(nodes.iter().enumerate().all(|(at, node)| at == silent || node.failure().is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_waits_for_a_silent_disk() {
    let (lab, storage, tasks) = (Lab::new(), MemoryStorage::new(), TaskGroup::new());
    let mut config = single("unused".as_ref());
    config.storage = Storage::Memory(storage.clone());
    let quorum = lab.start_with(config, &tasks).await.unwrap();
    storage.hang_syncs();
    assert!(quorum.propose(set("x", "1")).await.is_err());
    tokio::time::sleep(PATIENCE).await;
    assert!(tasks.failure().is_none(), "nobody else could go on: {:?}", tasks.failure());
}

/// Retries until the read index is available. A new leader must first reach a majority.
async fn read_index(member: &Quorum) -> LogIndex {
    let asking = async {
        loop {
            match member.read_index().await {
                Ok(index) => return index,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(PATIENCE, asking).await.expect("a leader within the patience")
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_with_a_majority_serves_a_read_index() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let old = leader_of(&members).await;
    let committed = commit(&old, set("x", "1")).await;
    for member in &members {
        assert!(read_index(member).await >= committed);
    }

    lab.router.isolate(old.node());
    let others: Vec<_> = members.iter().filter(|member| member.node() != old.node()).cloned().collect();
    until("a successor", || others.iter().any(|member| member.role() == Role::Leader)).await;
    let committed = commit(&leader_of(&others).await, set("x", "2")).await;
    let blind = old.read_index().await;
    assert!(blind.is_err(), "{blind:?} from one that does not know of {committed}");

    lab.router.heal();
    agree(&members).await;
    assert!(read_index(&old).await >= committed);
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_acknowledged_without_a_majority_and_the_quorum_recovers_afterwards() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    leader_of(&members).await;
    members.iter().for_each(|member| lab.router.isolate(member.node()));
    for (n, member) in members.iter().enumerate() {
        assert!(member.propose(set(&format!("lonely-{n}"), "x")).await.is_err());
    }
    lab.router.heal();
    let leader = leader_of(&members).await;
    until("a commit", || leader.status().role == Role::Leader).await;
    agree(&members).await;
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn acknowledged_proposals_survive_a_lossy_network() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    leader_of(&members).await;
    lab.router.lose_one_in(12);
    let counts = join_all(members.iter().map(|member| async move {
        let name = format!("count-{}", member.node());
        let mut acked = 0u32;
        for n in 1..=25u32 {
            match member.propose(set(&name, &n.to_string())).await {
                Ok((_, verdict)) => {
                    verdict.unwrap();
                    acked = n;
                }
                Err(ProposeError::Unknown { .. } | ProposeError::NoLeader { .. }) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
        (name, acked)
    }))
    .await;
    lab.router.heal();
    agree(&members).await;
    assert!(counts.iter().any(|(_, acked)| *acked > 0), "{counts:?}");
    for (name, acked) in counts {
        // The value may come from a later unacknowledged proposal, but never from an earlier proposal.
        let found = get(&members[0], &name).map_or(0, |value| value.parse::<u32>().unwrap());
        assert!(found >= acked, "{name}: acknowledged {acked}, found {found}");
    }
    stop(&members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_voter_joins_by_snapshot_when_the_log_is_purged() {
    let lab = Lab::new();
    let dir = tempfile::tempdir().unwrap();
    let mut config = single(dir.path());
    (config.snapshot_every, config.log_keep) = (50, 5);
    let first = lab.start(config.clone()).await.unwrap();
    for n in 0..300 {
        commit(&first, set(&format!("name-{n}"), "x")).await;
    }
    until("a purge", || first.status().purged > Some(LogIndex(100))).await;

    let mut members = vec![first.clone()];
    let dirs: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
    for (node, dir) in (2..).zip(&dirs) {
        let storage = Storage::Directory(dir.path().to_owned());
        let joining = lab.start(QuorumConfig::new(NodeId(node), storage, Formation::Join)).await.unwrap();
        assert_eq!(joining.status().role, Role::Learner);
        first
            .add_voter(
                Peer { node: NodeId(node), directory: joining.directory(), address: format!("node-{node}") },
                PATIENCE,
            )
            .await
            .unwrap();
        assert!(joining.status().snapshot >= Some(LogIndex(100)), "{:?}", joining.status());
        members.push(joining);
    }
    assert_eq!(first.status().voters, [NodeId(1), NodeId(2), NodeId(3)]);
    agree(&members).await;
    assert_eq!(get(&members[2], "name-0").as_deref(), Some("x"));

    // The two newcomers are a majority of the three.
    first.shutdown().await;
    let leader = leader_of(&members[1..]).await;
    commit(&leader, set("without-the-first", "x")).await;
    leader.remove_voter(NodeId(1), PATIENCE).await.unwrap();
    assert_eq!(leader.status().voters, [NodeId(2), NodeId(3)]);
    agree(&members[1..]).await;
    stop(&members[1..]).await;

    // A newcomer comes back from its own directory, as a member of the cluster it joined.
    drop((leader, members));
    let again = QuorumConfig::new(NodeId(3), Storage::Directory(dirs[1].path().to_owned()), Formation::Join);
    let again = lab.start(again).await.unwrap();
    assert_eq!(again.image().cluster_id(), first.image().cluster_id());
    again.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_to_the_leader_or_an_unknown_node_has_no_effect() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let leader = leader_of(&members).await;
    agree(&members).await;
    for nobody in [leader.node(), NodeId(99)] {
        leader.transfer_lead(nobody).await;
        commit(&leader, set("still-leads", "x")).await;
    }
    assert_eq!(leader.status().role, Role::Leader);
    stop(&members).await;
}

#[tokio::test(start_paused = true)]
async fn the_leadership_can_be_transferred() {
    let lab = Lab::new();
    let (_storages, members) = three_in_memory(&lab).await;
    let leader = leader_of(&members).await;
    agree(&members).await;
    let heir = members.iter().find(|member| member.node() != leader.node()).expect("there are three");
    leader.transfer_lead(heir.node()).await;
    until("the heir leads", || heir.status().role == Role::Leader).await;
    commit(heir, set("by-the-heir", "x")).await;
    agree(&members).await;
    stop(&members).await;
}
