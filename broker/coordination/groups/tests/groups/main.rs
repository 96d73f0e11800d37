//! Groups on every real layer below them: partitions, streams, a WAL on a simulated disk, a store and a quorum in
//! memory, on paused time.

mod machine;
mod restore;
mod share;
mod transactions;
mod undelete;

use std::{collections::BTreeSet, time::Duration};

use aquifer_groups::{
    CommitRequest, FetchOffsetsRequest, GroupConfig, GroupError, GroupPhase, Groups, HeartbeatRequest,
    JoinRequest, Joined, LeaveRequest, LeavingMember, OffsetToCommit, Protocol, SyncRequest, TopicPartition,
};
use bytes::Bytes;
use machine::{Machine, OFFSETS_PARTITIONS, TOPIC_ID};

const GROUP: &str = "orders";

fn join(client: &str, member_id: &str) -> JoinRequest {
    JoinRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        instance_id: None,
        client_id: client.into(),
        client_host: "/10.0.0.1".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t"),
        }],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        reason: None,
        requires_known_member_id: true,
        supports_skipping_assignment: true,
    }
}

/// Joins as a client does: again with the id it is given.
async fn member(groups: &Groups, client: &str, member_id: &str) -> Joined {
    let mut member_id = member_id.to_owned();
    loop {
        match groups.join(join(client, &member_id)).await {
            Ok(joined) => return joined,
            Err(refused) if refused.error == GroupError::MemberIdRequired => member_id = refused.member_id,
            Err(refused) => panic!("{client}: {:?}", refused.error),
        }
    }
}

/// The leader assigns each member its own id; returns what the member got.
async fn sync(groups: &Groups, joined: &Joined) -> Bytes {
    let assignments =
        joined.members.iter().map(|it| (it.member_id.clone(), Bytes::from(it.member_id.clone())));
    groups.sync(sync_request(joined, assignments.collect())).await.expect("synced").assignment
}

fn sync_request(joined: &Joined, assignments: Vec<(String, Bytes)>) -> SyncRequest {
    SyncRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments,
    }
}

/// Forms a stable generation of members that join concurrently.
async fn generation(groups: &Groups, members: [(&str, &str); 3]) -> Vec<Joined> {
    let [a, b, c] = members.map(|(client, member_id)| member(groups, client, member_id));
    let (a, b, c) = tokio::join!(a, b, c);
    let (x, y, z) = tokio::join!(sync(groups, &a), sync(groups, &b), sync(groups, &c));
    let joined = vec![a, b, c];
    for (joined, assignment) in joined.iter().zip([x, y, z]) {
        assert_eq!(assignment, joined.member_id);
    }
    joined
}

async fn heartbeat(groups: &Groups, member: &Joined) -> Result<(), GroupError> {
    let request = HeartbeatRequest {
        group_id: GROUP.into(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        instance_id: None,
    };
    groups.heartbeat(request).await
}

fn commit(member: Option<&Joined>, partitions: std::ops::Range<i32>, offset: i64) -> CommitRequest {
    let offsets = partitions.map(|partition| {
        let metadata = Some(format!("at {offset}"));
        let committed = OffsetToCommit { topic_id: TOPIC_ID, offset, leader_epoch: 0, metadata };
        (TopicPartition { topic: "t".into(), partition }, committed)
    });
    CommitRequest {
        group_id: GROUP.into(),
        generation_id: member.map_or(-1, |member| member.generation_id),
        member_id: member.map_or_else(String::new, |member| member.member_id.clone()),
        instance_id: None,
        retention_ms: None,
        understands_group_id_not_found: true,
        transaction: None,
        offsets: offsets.collect(),
    }
}

async fn committed(groups: &Groups) -> Vec<(i32, i64, String)> {
    let request =
        FetchOffsetsRequest { group_id: GROUP.into(), partitions: None, require_stable: true, member: None };
    let offsets = groups.fetch_offsets(request).await.expect("fetched");
    offsets.into_iter().map(|it| (it.partition.partition, it.offset, it.metadata)).collect()
}

async fn phase(groups: &Groups) -> GroupPhase {
    groups.describe(GROUP).await.expect("described").state
}

#[tokio::test(start_paused = true)]
async fn three_members_join_leave_and_survive_a_restart() {
    let machine = Machine::new(1).await;
    let node = machine.start(GroupConfig::default()).await;
    let first = generation(&node.groups, [("a", ""), ("b", ""), ("c", "")]).await;
    let leaders: BTreeSet<_> = first.iter().map(|it| it.leader.clone()).collect();
    assert_eq!(leaders.len(), 1);
    node.groups.commit_offsets(commit(Some(&first[0]), 0..3, 41)).await.expect("committed");

    // One member leaves. The others notice through their heartbeats, and rebalance with a new member.
    let leaving = LeavingMember { member_id: first[2].member_id.clone(), instance_id: None, reason: None };
    let left = node.groups.leave(LeaveRequest { group_id: GROUP.into(), members: vec![leaving] }).await;
    assert!(left.expect("answered").iter().all(|member| member.result.is_ok()));
    assert_eq!(heartbeat(&node.groups, &first[0]).await, Err(GroupError::RebalanceInProgress));
    // The new member receives its id first, so the rebalance waits for it.
    let again = [("d", ""), ("a", &*first[0].member_id), ("b", &*first[1].member_id)];
    let second = generation(&node.groups, again).await;
    assert!(second.iter().all(|it| it.generation_id > first[0].generation_id));
    let stale = node.groups.commit_offsets(commit(Some(&first[2]), 0..1, 99)).await;
    assert_eq!(stale, Err(GroupError::UnknownMemberId));
    node.groups.commit_offsets(commit(Some(&second[2]), 0..2, 42)).await.expect("committed");

    node.stop().await;
    let node = machine.start(GroupConfig::default()).await;
    for joined in &second {
        assert_eq!(heartbeat(&node.groups, joined).await, Ok(()), "the generation goes on");
    }
    assert_eq!(phase(&node.groups).await, GroupPhase::Stable);
    let expected = [(0, 42, "at 42"), (1, 42, "at 42"), (2, 41, "at 41")];
    assert_eq!(
        committed(&node.groups).await,
        expected.map(|(at, offset, note)| (at, offset, note.to_owned()))
    );
    // Members that do not return expire.
    tokio::time::sleep(Duration::from_secs(80)).await;
    assert_eq!(phase(&node.groups).await, GroupPhase::Empty);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_how_many_offsets_partitions_are_still_loading() {
    let machine = Machine::new(6).await;
    let node = machine.start(GroupConfig::default()).await;
    node.groups.commit_offsets(commit(None, 0..3, 7)).await.expect("committed");
    node.stop().await;
    let node = machine.start_without_offsets_topic().await;
    // Not a single task has run since the start.
    assert_eq!(node.groups.still_loading(), OFFSETS_PARTITIONS);
    while node.groups.still_loading() > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(committed(&node.groups).await.len(), 3, "what is loaded answers");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn acknowledged_offsets_survive_a_power_cut() {
    let machine = Machine::new(2).await;
    for round in 0..4_i64 {
        let node = machine.start(GroupConfig::default()).await;
        if round > 0 {
            assert!(committed(&node.groups).await.iter().all(|(_, offset, _)| *offset >= round * 10 - 1));
        }
        // Concurrent commits share batches, and a later response proves that the earlier commits are durable.
        let commits = (0..10).map(|n| node.groups.commit_offsets(commit(None, 0..5, round * 10 + n)));
        for answer in futures::future::join_all(commits).await {
            assert!(answer.expect("answered").iter().all(|one| one.result.is_ok()));
        }
        machine.crash();
        node.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_fail_with_coordinator_not_available_while_the_log_is_stalled() {
    // Disk latencies are random up to the configured maximum. With this seed, every write exceeds the commit
    // timeout.
    let machine = Machine::new(7).await;
    let node = machine.start(GroupConfig::default()).await;
    let joined = generation(&node.groups, [("a", ""), ("b", ""), ("c", "")]).await;
    machine.fixture.disk.set_latency_ms(100_000);
    let late = node.groups.commit_offsets(commit(Some(&joined[0]), 0..1, 7)).await;
    assert_eq!(late.map(|_| ()), Err(GroupError::CoordinatorNotAvailable));
    machine.fixture.disk.set_latency_ms(0);
    // Heartbeats may fail because the state is not durable, but they still keep the sessions alive.
    let mut refused = 0;
    loop {
        let beats = joined.iter().map(|member| heartbeat(&node.groups, member));
        let beats = futures::future::join_all(beats).await;
        if beats.iter().all(Result::is_ok) {
            break;
        }
        assert_eq!(beats, vec![Err(GroupError::CoordinatorNotAvailable); 3]);
        refused += 1;
    }
    assert!(refused > 0);
    assert_eq!(committed(&node.groups).await, [(0, 7, "at 7".to_owned())]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn groups_and_offsets_can_be_queried_while_the_log_is_stalled() {
    let machine = Machine::new(12).await;
    let node = machine.start(GroupConfig::default()).await;
    let joined = generation(&node.groups, [("a", ""), ("b", ""), ("c", "")]).await;
    node.groups.commit_offsets(commit(Some(&joined[0]), 0..1, 7)).await.expect("committed");
    // Disk latencies are random up to the configured maximum. With this seed, every write exceeds the commit
    // timeout.
    machine.fixture.disk.set_latency_ms(100_000);
    let commits = (0..100).map(|_| node.groups.commit_offsets(commit(Some(&joined[0]), 0..1, 8)));
    let commits = futures::future::join_all(commits);
    let looks = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = tokio::time::Instant::now();
        assert_eq!(phase(&node.groups).await, GroupPhase::Stable);
        assert_eq!(node.groups.list().await.expect("listed").len(), 1);
        let request = FetchOffsetsRequest {
            group_id: GROUP.into(),
            partitions: None,
            require_stable: false,
            member: None,
        };
        assert_eq!(node.groups.fetch_offsets(request).await.expect("fetched")[0].offset, 7);
        assert_eq!(began.elapsed(), Duration::ZERO);
    };
    let (late, ()) = tokio::join!(commits, looks);
    assert!(late.iter().all(|answer| answer == &Err(GroupError::CoordinatorNotAvailable)));
    machine.fixture.disk.set_latency_ms(0);
    // The writes under way are still slow.
    while node.groups.commit_offsets(commit(Some(&joined[0]), 0..1, 9)).await.is_err() {}
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_cannot_be_read_hides_only_its_own_groups() {
    let machine = Machine::new(13).await;
    let node = machine.start(GroupConfig::default()).await;
    let other = CommitRequest { group_id: "b".into(), ..commit(None, 0..1, 1) };
    node.groups.commit_offsets(other).await.expect("committed");
    // A group record with a version that this release does not know.
    node.append(GROUP, &[(b"\x00\x02\x00\x01g", Some(b"\x00\x63"))]);
    node.stop().await;
    let node = machine.start_without_offsets_topic().await;
    let listed = loop {
        match node.groups.list().await {
            Ok(listed) => break listed,
            Err(error) => assert_eq!(error, GroupError::CoordinatorLoadInProgress),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(listed.iter().map(|group| &*group.group_id).collect::<Vec<_>>(), ["b"]);
    assert_eq!(node.groups.still_loading(), 1, "the node says so all the same");
    assert_eq!(node.groups.describe(GROUP).await, Err(GroupError::CoordinatorLoadInProgress));
    node.kill().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_fits_only_compressed_becomes_stable() {
    let machine = Machine::new(14).await;
    for (codec, fits) in [(0, false), (1, true), (2, true), (3, true), (4, true)] {
        let config = GroupConfig { offsets_topic_compression_codec: codec, ..GroupConfig::default() };
        let node = machine.start(config).await;
        let joined = member(&node.groups, "large", "").await;
        let assignment = Bytes::from(vec![7; 2_000_000]);
        let synced =
            node.groups.sync(sync_request(&joined, vec![(joined.member_id.clone(), assignment.clone())]));
        match synced.await {
            Ok(synced) => assert!(fits && synced.assignment == assignment, "codec {codec}"),
            Err(error) => assert!(!fits && error == GroupError::RecordTooLarge, "codec {codec}: {error}"),
        }
        let leaving = LeavingMember { member_id: joined.member_id, instance_id: None, reason: None };
        let left = node.groups.leave(LeaveRequest { group_id: GROUP.into(), members: vec![leaving] }).await;
        left.expect("answered");
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn commits_wait_for_the_end_of_a_hand_over() {
    let machine = Machine::new(15).await;
    let node = machine.start(GroupConfig::default()).await;
    let partition = node.partition_of(GROUP);
    let moving = node.move_away(GROUP);
    let commits = async {
        let mut taken = 0;
        loop {
            match node.groups.commit_offsets(commit(None, 0..1, taken)).await {
                Ok(_) => taken += 1,
                Err(error) => break (taken, error),
            }
        }
    };
    let ((), (taken, error)) = tokio::join!(moving, commits);
    assert_eq!(error, GroupError::NotCoordinator, "nobody is refused for the moment of a hand-over");
    assert!(taken > 0 && partition.is_closed());
    node.kill().await;
}

#[tokio::test(start_paused = true)]
async fn checkpoints_keep_the_log_short_and_preserve_the_state() {
    let machine = Machine::new(3).await;
    let node = machine.start(GroupConfig::default()).await;
    let joined = generation(&node.groups, [("a", ""), ("b", ""), ("c", "")]).await;
    for offset in 0..200 {
        node.groups.commit_offsets(commit(Some(&joined[0]), 0..100, offset)).await.expect("committed");
    }
    let partition = node.partition_of(GROUP);
    while partition.log_start_offset() == 0 {
        // Compaction continues in the background, between requests.
        tokio::time::sleep(Duration::from_secs(1)).await;
        for member in &joined {
            assert_eq!(heartbeat(&node.groups, member).await, Ok(()));
        }
    }
    assert!(partition.log_end_offset() - partition.log_start_offset() < 10_000);
    let only_in_wal = partition.offloaded_end_offset() <= partition.log_start_offset();
    assert!(!only_in_wal, "the old records went before the store had the live ones");
    let before = (committed(&node.groups).await, node.groups.describe(GROUP).await);
    node.stop().await;
    let node = machine.start(GroupConfig::default()).await;
    assert_eq!((committed(&node.groups).await, node.groups.describe(GROUP).await), before);
    assert_eq!(heartbeat(&node.groups, &joined[1]).await, Ok(()));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_of_few_large_records_is_shortened_too() {
    let machine = Machine::new(11).await;
    let node = machine.start(GroupConfig::default()).await;
    let partition = node.partition_of(GROUP);
    for offset in 0..500 {
        let mut large = commit(None, 0..1, offset);
        large.offsets[0].1.metadata = Some("n".repeat(4_000));
        node.groups.commit_offsets(large).await.expect("committed");
    }
    while partition.log_start_offset() == 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(committed(&node.groups).await[0].1, 499);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn records_of_a_newer_release_survive_a_checkpoint() {
    let machine = Machine::new(10).await;
    let node = machine.start(GroupConfig::default()).await;
    // No release knows record type 99. One of the two records was deleted again.
    let (group, deleted): (&[u8], &[u8]) = (b"\x00\x63\x00\x03new", b"\x00\x63\x00\x04gone");
    node.append(GROUP, &[(group, Some(b"1")), (deleted, Some(b"1")), (group, Some(b"2")), (deleted, None)]);
    node.stop().await;
    let node = machine.start(GroupConfig::default()).await;
    let partition = node.partition_of(GROUP);
    for offset in 0.. {
        node.groups.commit_offsets(commit(None, 0..100, offset)).await.expect("committed");
        if partition.log_start_offset() > 4 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let kept = node.records(GROUP).await;
    let kept: Vec<_> = kept.into_iter().filter(|(key, _)| key.starts_with(b"\x00\x63")).collect();
    assert_eq!(kept, [(Bytes::from(group), Some(Bytes::from_static(b"2")))]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn commits_that_trickled_into_many_objects_are_all_loaded() {
    let machine = Machine::new(9).await;
    let node = machine.start(GroupConfig::default()).await;
    // Too few ranges to trigger a merge.
    for offset in 0..12 {
        let partition = i32::try_from(offset % 7).expect("small");
        let commit = commit(None, partition..partition + 1, offset);
        node.groups.commit_offsets(commit).await.expect("committed");
        // Longer than the maximum delay of an upload.
        tokio::time::sleep(Duration::from_secs(40)).await;
    }
    let parts = node.partition_of(GROUP).parts_after(0).len();
    assert!(parts > 8, "{parts} parts");
    let before = committed(&node.groups).await;
    assert_eq!(before.len(), 7);
    node.stop().await;
    let node = machine.start(GroupConfig::default()).await;
    assert_eq!(committed(&node.groups).await, before);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn commits_have_the_version_that_older_lag_monitors_read_and_keep_their_topic_id() {
    let machine = Machine::new(4).await;
    let node = machine.start(GroupConfig::default()).await;
    node.groups.commit_offsets(commit(None, 0..1, 7)).await.expect("committed");
    let (_, value) = node.records(GROUP).await.pop().expect("a record");
    assert_eq!(value.expect("a commit")[..2], [0, 3]);
    node.stop().await;
    let node = machine.restart().await;
    let request =
        FetchOffsetsRequest { group_id: GROUP.into(), partitions: None, require_stable: false, member: None };
    assert_eq!(node.groups.fetch_offsets(request).await.expect("fetched")[0].topic_id, Some(TOPIC_ID));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_deleted_topic_are_forgotten() {
    let machine = Machine::new(4).await;
    let node = machine.start(GroupConfig::default()).await;
    node.groups.commit_offsets(commit(None, 0..3, 7)).await.expect("committed");
    node.delete_topic("t").await;
    while !committed(&node.groups).await.is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_topic_that_was_deleted_while_the_node_was_down_are_removed() {
    let machine = Machine::new(7).await;
    let node = machine.start(GroupConfig::default()).await;
    node.groups.commit_offsets(commit(None, 0..3, 7)).await.expect("committed");
    node.stop().await;
    let node = machine.start_without("t").await;
    assert_eq!(committed(&node.groups).await, []);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_without_an_offsets_topic_fails_with_not_coordinator() {
    let machine = Machine::new(5).await;
    let node = machine.start_without_offsets_topic().await;
    let refused = node.groups.commit_offsets(commit(None, 0..1, 1)).await;
    assert_eq!(refused, Err(GroupError::NotCoordinator));
    assert_eq!(node.groups.list().await, Ok(Vec::new()));
    node.stop().await;
}
