//! Tests of offsets: commit, fetch, deletion, expiry and recovery after a restart.

use proptest::prelude::*;

use super::{
    scene::{GROUP, Scene, at, commit, commit_as, join, rejoin},
    topics::{Topics, topic_id},
    *,
};
use crate::{
    CommitRequest, DeleteOffsetsRequest, FetchOffsetsRequest, FetchedOffset, GroupPhase, JoinRequest,
    OffsetToCommit, Progress, offsets::fetched,
};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

fn scene() -> Scene {
    Scene::new(GroupConfig::default())
}

fn fetch(scene: &mut Scene, partitions: Option<Vec<crate::TopicPartition>>) -> Vec<FetchedOffset> {
    query_offsets(scene, partitions, false).expect("they need not be stable")
}

fn query_offsets(
    scene: &mut Scene,
    partitions: Option<Vec<crate::TopicPartition>>,
    require_stable: bool,
) -> Option<Vec<FetchedOffset>> {
    let request = FetchOffsetsRequest { group_id: GROUP.into(), partitions, require_stable, member: None };
    match scene.shard.run_query(Query::Offsets(request), scene.now()) {
        View::Offsets(offsets) => offsets,
        other => panic!("not offsets: {other:?}"),
    }
}

fn delete_offsets(scene: &mut Scene, topic: &str) -> Result<Result<(), GroupError>, GroupError> {
    let request = DeleteOffsetsRequest { group_id: GROUP.into(), partitions: vec![at(topic, 0)] };
    match scene.call(Request::DeleteOffsets(request)) {
        Response::DeleteOffsets(response) => response.map(|mut results| results.remove(0).1),
        other => panic!("not a deletion: {other:?}"),
    }
}

fn delete_group(scene: &mut Scene) -> Result<(), GroupError> {
    match scene.call(Request::Delete(GROUP.into())) {
        Response::Delete(response) => response,
        other => panic!("not a deletion: {other:?}"),
    }
}

fn expire(scene: &mut Scene) {
    let effects = scene.shard.expire(scene.now());
    scene.perform(effects);
}

#[test]
fn a_simple_commit_makes_a_group_and_is_returned_as_given() {
    let mut scene = scene();
    assert_eq!(scene.commit(commit("t", 1, 42)), Ok(vec![Ok(())]));
    let offsets = fetch(&mut scene, Some(vec![at("t", 1), at("t", 2)]));
    let committed = FetchedOffset {
        partition: at("t", 1),
        topic_id: Some(topic_id("t", 1)),
        offset: 42,
        leader_epoch: 3,
        metadata: "note".into(),
        unstable: false,
    };
    let none = fetched(None, at("t", 2));
    assert_eq!(offsets, [committed.clone(), none]);
    assert_eq!(fetch(&mut scene, None), [committed]);
    assert_eq!(scene.phase(), GroupPhase::Empty);
}

#[test]
fn an_unknown_group_has_no_offsets_and_no_error() {
    let mut scene = scene();
    assert_eq!(fetch(&mut scene, Some(vec![at("t", 0)]))[0].offset, -1);
    assert!(fetch(&mut scene, None).is_empty());
}

#[test]
fn a_member_commit_to_an_unknown_group_fails_with_an_error_that_the_client_supports() {
    let mut scene = scene();
    let member = |understands| CommitRequest {
        generation_id: 1,
        member_id: "m".into(),
        understands_group_id_not_found: understands,
        ..commit("t", 0, 1)
    };
    assert_eq!(scene.commit(member(true)), Err(GroupError::GroupIdNotFound));
    assert_eq!(scene.commit(member(false)), Err(GroupError::IllegalGeneration));
}

#[test]
fn a_commit_to_a_stable_group_needs_a_known_member_and_the_current_generation() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    assert_eq!(scene.commit(commit_as(&member, "t", 5)), Ok(vec![Ok(())]));
    assert_eq!(scene.commit(commit("t", 0, 6)), Err(GroupError::UnknownMemberId), "a simple commit");
    let stale = CommitRequest { generation_id: 0, ..commit_as(&member, "t", 7) };
    assert_eq!(scene.commit(stale), Err(GroupError::IllegalGeneration));
    let ghost = CommitRequest { member_id: "ghost".into(), ..commit_as(&member, "t", 8) };
    assert_eq!(scene.commit(ghost), Err(GroupError::UnknownMemberId));
    assert_eq!(fetch(&mut scene, None)[0].offset, 5);
}

#[test]
fn an_import_needs_no_membership_and_replaces_only_the_expected_offset() {
    let mut scene = scene();
    scene.stable(&["a"]);
    for (offset, expected, result) in [(5, None, 5), (6, None, 5), (7, Some(4), 5), (8, Some(5), 8)] {
        let request = commit("t", 0, offset);
        let expected = expected.map(|offset| (request.offsets[0].0.clone(), offset));
        scene.call(Request::Import(request, expected.into_iter().collect()));
        assert_eq!(fetch(&mut scene, None)[0].offset, result);
    }
}

#[test]
fn members_may_commit_while_others_join_but_not_before_the_assignment() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    scene.join_twice("b");
    assert_eq!(scene.commit(commit_as(&member, "t", 5)), Ok(vec![Ok(())]));
    let again = scene.join(rejoin(&member, "a"));
    let joined = scene.joined(again).expect("formed").expect("joined");
    assert_eq!(scene.commit(commit_as(&joined, "t", 6)), Err(GroupError::RebalanceInProgress));
}

#[test]
fn metadata_over_the_limit_is_refused_for_its_partition_only() {
    let mut scene = scene();
    let mut request = commit("t", 0, 1);
    let offset = |metadata: &str| OffsetToCommit {
        topic_id: topic_id("t", 1),
        offset: 9,
        leader_epoch: -1,
        metadata: Some(metadata.into()),
    };
    request.offsets.push((at("t", 1), offset(&"x".repeat(4_097))));
    request.offsets.push((at("t", 2), offset(&"ü".repeat(4_096))));
    assert_eq!(scene.commit(request), Ok(vec![Ok(()), Err(GroupError::OffsetMetadataTooLarge), Ok(())]));
    let offsets = fetch(&mut scene, None);
    assert_eq!(offsets.len(), 2);
    assert_eq!(offsets[1].metadata, "ü".repeat(4_096));
}

#[test]
fn a_commit_that_the_log_rejects_has_no_effect() {
    let mut scene = scene();
    scene.refuse_writes = true;
    assert_eq!(scene.commit(commit("t", 0, 1)), Err(GroupError::CoordinatorNotAvailable));
    assert!(fetch(&mut scene, None).is_empty());
}

#[test]
fn offsets_of_subscribed_topics_are_not_deleted() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    scene.commit(commit_as(&member, "t", 1)).expect("committed");
    scene.commit(commit_as(&member, "other", 1)).expect("committed");
    assert_eq!(delete_offsets(&mut scene, "t"), Ok(Err(GroupError::GroupSubscribedToTopic)));
    assert_eq!(delete_offsets(&mut scene, "other"), Ok(Ok(())));
    assert_eq!(delete_offsets(&mut scene, "never"), Ok(Ok(())));
    scene.restart();
    assert_eq!(fetch(&mut scene, None).len(), 1);
}

#[test]
fn offsets_of_an_opaque_group_are_deleted_only_when_it_is_empty() {
    let mut scene = scene();
    let request =
        JoinRequest { protocol_type: "connect".into(), requires_known_member_id: false, ..join("w") };
    let reply = scene.join(request);
    scene.advance(3_000);
    assert!(scene.joined(reply).is_some());
    assert_eq!(delete_offsets(&mut scene, "t"), Err(GroupError::NonEmptyGroup));
    scene.advance(300_000);
    assert_eq!(delete_offsets(&mut scene, "t"), Ok(Ok(())));
}

#[test]
fn only_an_empty_group_can_be_deleted_and_its_offsets_are_deleted_too() {
    let mut scene = scene();
    assert_eq!(delete_group(&mut scene), Err(GroupError::GroupIdNotFound));
    assert_eq!(delete_offsets(&mut scene, "t"), Err(GroupError::GroupIdNotFound));
    let member = scene.stable(&["a"]).remove(0);
    scene.commit(commit_as(&member, "t", 1)).expect("committed");
    assert_eq!(delete_group(&mut scene), Err(GroupError::NonEmptyGroup));
    scene.leave(&[(&member.member_id, None)]);
    scene.refuse_writes = true;
    assert_eq!(delete_group(&mut scene), Err(GroupError::CoordinatorNotAvailable));
    scene.refuse_writes = false;
    assert_eq!(delete_group(&mut scene), Ok(()));
    assert_eq!(scene.phase(), GroupPhase::Dead);
    scene.restart();
    assert_eq!(scene.phase(), GroupPhase::Dead);
    assert!(fetch(&mut scene, None).is_empty());
    assert!(scene.shard.wakes.is_empty(), "nothing is left to wake up for");
}

#[test]
fn a_member_that_has_left_stays_removed_after_a_coordinator_restart() {
    let mut scene = scene();
    let [leader, member] = <[_; 2]>::try_from(scene.stable(&["a", "b"])).expect("two");
    assert_eq!(scene.leave(&[(&leader.member_id, None)]), [Ok(())]);
    scene.restart();
    let members = scene.describe().expect("there").members;
    assert_eq!(members.iter().map(|member| &member.member_id).collect::<Vec<_>>(), [&member.member_id]);
    assert_eq!(scene.heartbeat(&member), Err(GroupError::RebalanceInProgress));
    let joining = scene.join(rejoin(&member, "b"));
    let joined = scene.joined(joining).expect("nobody else is waited for").expect("joined");
    assert_eq!((joined.generation_id, &joined.leader), (member.generation_id + 1, &member.member_id));
    scene.finish(vec![joined]);
    scene.restart();
    assert_eq!(scene.phase(), GroupPhase::Stable);
}

#[test]
fn members_that_leave_one_after_the_other_take_few_records() {
    let mut scene = scene();
    let members = scene.stable(&["a", "b", "c", "d", "e"]);
    let written = scene.log.len();
    for member in &members[1..] {
        scene.leave(&[(&member.member_id, None)]);
    }
    assert_eq!(scene.log.len(), written + 1);
    scene.advance(100);
    assert_eq!(scene.log.len(), written + 2);
    scene.restart();
    assert_eq!(scene.describe().expect("there").members.len(), 1);
}

#[test]
fn leaving_before_the_first_generation_writes_no_record_and_blocks_no_later_join() {
    let mut scene = scene();
    let (first, _) = scene.join_twice("a");
    scene.join_twice("b");
    let written = scene.log.len();
    scene.leave(&[(&first, None)]);
    scene.advance(200);
    assert_eq!(scene.log.len(), written);
    scene.restart();
    scene.stable(&["c"]);
}

#[test]
fn an_ended_generation_is_not_written_while_a_node_may_run_the_first_release() {
    let mut scene = scene();
    scene.topics = Topics::of_first_release(&["t"]);
    scene.restart();
    let members = scene.stable(&["a", "b"]);
    let written = scene.log.len();
    scene.leave(&[(&members[0].member_id, None)]);
    scene.advance(200);
    assert_eq!(scene.log.len(), written);
    scene.leave(&[(&members[1].member_id, None)]);
    assert_eq!(scene.log.len(), written + 1, "an empty group is known to every release");
}

#[test]
fn offsets_of_a_simple_group_expire_after_their_commit() {
    let mut scene = scene();
    scene.commit(commit("t", 0, 1)).expect("committed");
    scene.advance(6 * DAY_MS);
    scene.commit(commit("t", 1, 1)).expect("committed");
    scene.advance(DAY_MS);
    expire(&mut scene);
    assert_eq!(fetch(&mut scene, None)[0].partition, at("t", 1));
    scene.advance(6 * DAY_MS);
    expire(&mut scene);
    assert_eq!(scene.phase(), GroupPhase::Dead, "the group goes with its last offset");
}

#[test]
fn offsets_of_a_group_with_members_expire_only_for_topics_it_left() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    scene.commit(commit_as(&member, "t", 1)).expect("committed");
    scene.commit(commit_as(&member, "other", 1)).expect("committed");
    for _ in 0..(8 * DAY_MS / 9_000) {
        scene.advance(9_000);
        assert_eq!(scene.heartbeat(&member), Ok(()));
    }
    expire(&mut scene);
    let offsets = fetch(&mut scene, None);
    assert_eq!((offsets.len(), &offsets[0].partition), (1, &at("t", 0)));
}

#[test]
fn offsets_of_a_left_group_expire_after_it_became_empty() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    scene.commit(commit_as(&member, "t", 1)).expect("committed");
    scene.advance(5_000);
    scene.leave(&[(&member.member_id, None)]);
    scene.advance(7 * DAY_MS - 1);
    scene.restart();
    expire(&mut scene);
    assert_eq!(fetch(&mut scene, None).len(), 1);
    scene.advance(1);
    expire(&mut scene);
    assert_eq!(scene.phase(), GroupPhase::Dead);
}

#[test]
fn a_client_may_ask_for_its_own_retention() {
    let mut scene = scene();
    scene.commit(CommitRequest { retention_ms: Some(1_000), ..commit("t", 0, 1) }).expect("committed");
    scene.commit(commit("t", 1, 1)).expect("committed");
    scene.restart();
    scene.advance(1_000);
    expire(&mut scene);
    assert_eq!(fetch(&mut scene, None).len(), 1);
}

#[test]
fn offsets_of_deleted_topics_are_removed() {
    let mut scene = scene();
    scene.commit(commit("t", 0, 1)).expect("committed");
    scene.commit(commit("other", 0, 1)).expect("committed");
    scene.change_topics(|topics| topics.delete("t"));
    scene.restart();
    assert_eq!(fetch(&mut scene, None)[0].partition, at("other", 0));
}

#[test]
fn offsets_of_a_topic_that_was_recreated_while_the_coordinator_was_down_are_removed() {
    let mut scene = scene();
    scene.commit(commit("t", 0, 1)).expect("committed");
    scene.commit(commit("other", 0, 1)).expect("committed");
    scene.topics.delete("t");
    scene.topics.create("t", 2);
    scene.restart();
    assert_eq!(fetch(&mut scene, None).len(), 1);
    assert_eq!(fetch(&mut scene, None)[0].partition, at("other", 0));
}

#[test]
fn offsets_of_a_recreated_topic_are_kept_if_the_deletion_is_seen_late() {
    let mut scene = scene();
    scene.commit(commit("t", 0, 1)).expect("committed");
    let mut again = commit("t", 1, 5);
    again.offsets[0].1.topic_id = topic_id("t", 2);
    scene.commit(again).expect("committed");
    scene.change_topics(|topics| {
        topics.delete("t");
        topics.create("t", 2);
    });
    let left = fetch(&mut scene, None);
    assert_eq!((left.len(), &left[0].partition, left[0].offset), (1, &at("t", 1), 5));
}

#[test]
fn commits_keep_version_4_until_a_rollback_is_impossible_and_a_checkpoint_converts_them() {
    let version = |scene: &Scene| scene.log.last().and_then(|record| Some(record.value.as_ref()?[1]));
    let mut scene = scene();
    scene.topics = topics::Topics::at_level(Level::THROUGHPUT, &["t"]);
    scene.restart();
    scene.commit(commit("t", 0, 1)).expect("committed");
    assert_eq!(version(&scene), Some(4));
    assert!(scene.log.iter().all(|record| record.topic_id.is_none()));
    scene.topics = topics::Topics::new(&["t"]);
    scene.restart();
    scene.log = checkpoint(&scene, 1);
    scene.restart();
    assert_eq!((version(&scene), fetch(&mut scene, None)[0].topic_id), (Some(3), Some(topic_id("t", 1))));
}

#[test]
fn offsets_become_visible_when_they_are_durable() {
    let mut scene = scene();
    scene.durable = Some(0);
    for (partition, offset) in [(0, 10), (0, 20), (1, 5), (0, 30)] {
        scene.commit(commit("t", partition, offset)).expect("taken");
    }
    let log = i64::try_from(scene.log.len()).expect("a few");
    let steps: [&[(i32, i64)]; 5] = [&[], &[(0, 10)], &[(0, 20)], &[(0, 20), (1, 5)], &[(0, 30), (1, 5)]];
    for (missing, expected) in (0..=4).rev().zip(steps) {
        scene.durable = Some(log - missing);
        let all = fetch(&mut scene, None);
        let all: Vec<_> = all.iter().map(|it| (it.partition.partition, it.offset)).collect();
        assert_eq!(all, expected);
        let one = fetch(&mut scene, Some(vec![at("t", 0)]))[0].offset;
        assert_eq!(one, expected.first().map_or(-1, |(_, offset)| *offset));
        assert_eq!(query_offsets(&mut scene, None, true).is_some(), missing == 0, "stable");
    }
    scene.commit(commit("t", 0, 31)).expect("taken");
    assert_eq!(fetch(&mut scene, Some(vec![at("t", 0)]))[0].offset, 30);
}

#[test]
fn replay_reports_unknown_record_types_and_fails_on_unknown_versions() {
    let mut scene = scene();
    let mut replay = |key: &'static [u8], value: &'static [u8]| {
        let record = LogRecord::new(key.into(), Some(value.into()));
        scene.shard.replay(&record, scene.now())
    };
    assert_eq!(replay(b"\x00\x63\x00\x01g", b"?"), Ok(Replayed::Unknown));
    let newer = replay(b"\x00\x02\x00\x01g", b"\x00\x09");
    assert!(matches!(newer, Err(SchemaError::UnknownVersion { version: 9, .. })));
}

/// The checkpoint's slices alone, as a log.
fn checkpoint(scene: &Scene, max_bytes: usize) -> Vec<LogRecord> {
    let (mut records, mut after) = (Vec::new(), None);
    loop {
        let slice = scene.shard.slice(after.as_deref(), max_bytes);
        records.extend(slice.records);
        match slice.last {
            Some(group_id) => after = Some(group_id),
            None => return records,
        }
    }
}

#[test]
fn a_checkpoint_in_the_middle_of_a_rebalance_repeats_the_last_written_generation() {
    let mut scene = scene();
    let old = scene.stable(&["a"]);
    scene.join_twice("b");
    scene.log = checkpoint(&scene, 1);
    scene.restart();
    assert_eq!(scene.heartbeat(&old[0]), Ok(()));
}

proptest! {
    /// For any history, and any changes between the checkpoint's slices, replaying from the checkpoint gives
    /// the same state as replaying the whole log.
    #[test]
    fn a_sliced_checkpoint_replaces_the_log_before_it(
        before in proptest::collection::vec((0..6_u8, 0..3_i32, 0..100_i64), 0..40),
        between in proptest::collection::vec((0..6_u8, 0..3_i32, 0..100_i64), 0..40),
        max_bytes in 1..400_usize,
    ) {
        let mut scene = scene();
        let play = |scene: &mut Scene, (group, partition, offset): (u8, i32, i64)| {
            let group_id = format!("g{group}");
            if offset < 10 {
                scene.call(Request::Delete(group_id));
            } else {
                scene.call(Request::Commit(CommitRequest { group_id, ..commit("t", partition, offset) }));
            }
        };
        for step in before {
            play(&mut scene, step);
        }
        scene.log.clear();
        let mut after = None;
        let mut between = between.into_iter();
        loop {
            let slice = scene.shard.slice(after.as_deref(), max_bytes);
            scene.log.extend(slice.records);
            after = slice.last;
            if after.is_none() {
                break;
            }
            if let Some(step) = between.next() {
                play(&mut scene, step);
            }
        }
        let live = checkpoint(&scene, 1_000_000);
        let bytes: usize = live.iter().map(LogRecord::size).sum();
        let estimate = scene.shard.live_bytes();
        prop_assert!((bytes..=bytes * 2).contains(&estimate), "{} bytes, about {}", bytes, estimate);
        scene.restart();
        prop_assert_eq!(checkpoint(&scene, 1), live);
    }
}

#[test]
fn progress_has_whole_groups_within_a_limit() {
    let mut scene = scene();
    for (group, partitions) in [("a", 1), ("b", 3), ("c", 1)] {
        for partition in 0..partitions {
            let commit = CommitRequest { group_id: group.into(), ..commit("t", partition, 7) };
            assert_eq!(scene.commit(commit), Ok(vec![Ok(())]));
        }
    }
    let progress = |most| match scene.shard.run_query(Query::Progress(most), scene.now()) {
        View::Progress(progress) => progress,
        other => panic!("no progress: {other:?}"),
    };
    let names = |progress: &Progress| {
        let names: Vec<_> = progress.groups.iter().map(|group| group.group_id.clone()).collect();
        (names.concat(), progress.left_out)
    };
    let all = progress(5);
    assert_eq!(names(&all), ("abc".to_owned(), 0));
    assert_eq!((all.groups[1].offsets.len(), all.groups[1].offsets[2].offset), (3, 7));
    assert_eq!(names(&progress(4)), ("ab".to_owned(), 1));
    assert_eq!(names(&progress(2)), ("ac".to_owned(), 1), "a group that is too large is left out alone");
    assert_eq!(names(&Progress::join([progress(2), all], 3)), ("aac".to_owned(), 3));
}
