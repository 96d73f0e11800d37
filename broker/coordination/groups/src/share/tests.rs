//! Share groups in a shard on simulated time. The tests report the results of the share coordinator themselves.

use std::collections::BTreeMap;

use aquifer_coordinator::Shard;

use super::{
    work::{Start, TopicWork},
    *,
};
use crate::{
    GroupConfig, PartitionId,
    event::{Query, Request, Response, View},
    shard::{
        scene::{GROUP, Scene, commit},
        topics::topic_id,
    },
};

type Beat = Result<(ShareHeartbeatResponse, Option<Work>), GroupError>;

fn t() -> TopicId {
    topic_id("t", 1)
}

fn scene() -> Scene {
    let mut options = aquifer_group_configs::GroupOptions::default();
    (options.share.assignment_interval_ms, options.share.max_size) = (0, 4);
    Scene::new(GroupConfig { options: Arc::new(options), ..GroupConfig::default() })
}

fn beat(scene: &mut Scene, member: &str, epoch: i32, topics: Option<&[&str]>) -> Beat {
    let request = ShareHeartbeat {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        topics: topics.map(|topics| topics.iter().map(|name| (*name).to_owned()).collect()),
        ..ShareHeartbeat::default()
    };
    match scene.call(Request::ShareHeartbeat(Box::new(request))) {
        Response::ShareHeartbeat { response, work } => Ok((response, work)),
        Response::Failed(failure) => Err(failure.error),
        other => panic!("{other:?}"),
    }
}

fn join(scene: &mut Scene, member: &str) -> Beat {
    beat(scene, member, 0, Some(&["t"]))
}

fn leave(scene: &mut Scene, member: &str) {
    let request = LeaveHeartbeat {
        kind: GroupKind::Share,
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        instance_id: None,
        epoch: -1,
        shutdown_application: false,
    };
    assert_eq!(scene.call(Request::LeaveHeartbeat(request)), Response::Done);
}

fn act(scene: &mut Scene, action: ShareAction) -> Result<Option<Work>, GroupError> {
    match scene.call(Request::Share { group_id: GROUP.to_owned(), action }) {
        Response::ShareWork(work) => Ok(work),
        Response::Failed(failure) => Err(failure.error),
        other => panic!("{other:?}"),
    }
}

fn finish(scene: &mut Scene, work: Option<Work>) -> Result<Option<Work>, GroupError> {
    let work = work.expect("there is work");
    let completed = work.topics.iter().map(|topic| topic.id).collect();
    act(scene, ShareAction::Finish { work, completed })
}

/// Member `a` has the three partitions of `t`, with epoch 3.
fn consuming() -> Scene {
    let mut scene = scene();
    let (response, work) = join(&mut scene, "a").unwrap();
    assert_eq!((response.member_epoch, response.assignment), (2, Some(BTreeSet::new())));
    finish(&mut scene, work).unwrap();
    assert_eq!(sizes(beat(&mut scene, "a", 2, None)), (3, Some(3)));
    scene
}

fn sizes(beat: Beat) -> (i32, Option<usize>) {
    let (response, _) = beat.unwrap();
    (response.member_epoch, response.assignment.map(|partitions| partitions.len()))
}

fn describe(scene: &Scene) -> ShareDescription {
    match scene.shard.run_query(Query::DescribeShare(GROUP.to_owned()), scene.now()) {
        View::DescribeShare(description) => description,
        other => panic!("{other:?}"),
    }
}

fn created(deleted_partitions: i32, indexes: &[i32], offset: i64) -> Vec<TopicWork> {
    let starts = indexes.iter().map(|index| (*index, Start::Create(offset))).collect();
    vec![TopicWork { id: t(), deleted_partitions, starts }]
}

#[test]
fn an_idle_heartbeat_writes_nothing_and_a_move_changes_nothing() {
    let mut scene = consuming();
    let (before, records) = (describe(&scene), scene.log.len());
    scene.restart();
    let (response, work) = beat(&mut scene, "a", 3, None).unwrap();
    assert_eq!((response.member_epoch, response.assignment, work), (3, None, None));
    assert_eq!((describe(&scene), scene.log.len()), (before, records));
}

#[test]
fn members_are_fenced_limited_and_expired() {
    let mut scene = consuming();
    assert_eq!(sizes(join(&mut scene, "b")), (4, Some(1)));
    assert_eq!(sizes(beat(&mut scene, "a", 3, None)), (4, Some(2)));
    assert_eq!(sizes(beat(&mut scene, "a", 3, Some(&["t"]))), (4, Some(2)));
    for epoch in [2, 5] {
        assert_eq!(beat(&mut scene, "a", epoch, None), Err(GroupError::FencedMemberEpoch));
    }
    assert_eq!(beat(&mut scene, "x", 4, None), Err(GroupError::UnknownMemberId));
    join(&mut scene, "c").unwrap();
    assert_eq!(sizes(join(&mut scene, "d")), (6, Some(1)));
    assert_eq!(join(&mut scene, "e"), Err(GroupError::GroupMaxSizeReached));
    scene.advance(30_000);
    beat(&mut scene, "a", 4, None).unwrap();
    scene.advance(30_000);
    assert_eq!(sizes(beat(&mut scene, "a", 6, None)), (7, Some(3)));
    scene.advance(1_000_000_000);
    assert_eq!(describe(&scene).state, GroupPhase::Empty, "a share group does not expire");
}

#[test]
fn an_initialization_resumes_after_a_failure_a_lost_caller_and_a_move() {
    let mut scene = scene();
    let work = join(&mut scene, "a").unwrap().1.unwrap();
    assert_eq!(work.topics, created(0, &[0, 1, 2], -1));
    assert_eq!(beat(&mut scene, "a", 2, None).unwrap().1, None, "the first work is still running");
    act(&mut scene, ShareAction::Finish { work, completed: BTreeSet::new() }).unwrap();
    let lost = beat(&mut scene, "a", 2, None).unwrap().1;
    scene.advance(30_000);
    assert!(beat(&mut scene, "a", 2, None).unwrap().1.is_some());
    assert_eq!(finish(&mut scene, lost), Err(GroupError::CoordinatorNotAvailable));
    scene.restart();
    let (response, work) = beat(&mut scene, "a", 2, Some(&["t"])).unwrap();
    assert_eq!(response.assignment, Some(BTreeSet::new()));
    assert_eq!(work.unwrap().topics, created(0, &[0, 1, 2], -1));
}

#[test]
fn every_prefix_of_the_log_leads_to_a_complete_assignment() {
    let log = consuming().log;
    for length in 0..=log.len() {
        let mut scene = scene();
        scene.log = log[..length].to_vec();
        scene.restart();
        if let (_, work @ Some(_)) = join(&mut scene, "a").unwrap() {
            finish(&mut scene, work).unwrap();
        }
        assert_eq!(sizes(join(&mut scene, "a")).1, Some(3), "{length}");
    }
}

#[test]
fn a_recreated_topic_is_initialized_again() {
    let mut scene = consuming();
    scene.change_topics(|topics| {
        topics.delete("t");
        topics.create("t", 2);
    });
    let (response, work) = beat(&mut scene, "a", 3, None).unwrap();
    assert_eq!(response.assignment, Some(BTreeSet::new()));
    finish(&mut scene, work).unwrap();
    let assignment = beat(&mut scene, "a", 4, None).unwrap().0.assignment.unwrap();
    assert_eq!(PartitionId::by_topic(&assignment), [(topic_id("t", 2), vec![0, 1, 2])]);
}

#[test]
fn further_partitions_of_a_known_topic_start_at_the_beginning() {
    let mut scene = scene();
    let offsets = BTreeMap::from([(PartitionId { topic_id: t(), index: 1 }, 7)]);
    let work = act(&mut scene, ShareAction::Alter(offsets.clone())).unwrap();
    assert_eq!(work.as_ref().unwrap().topics[0].starts, [(1, Start::Reset(7))]);
    assert_eq!(act(&mut scene, ShareAction::Delete(None)), Err(GroupError::CoordinatorLoadInProgress));
    finish(&mut scene, work).unwrap();
    assert_eq!(join(&mut scene, "a").unwrap().1.unwrap().topics, created(0, &[0, 2], 0));
    assert_eq!(act(&mut scene, ShareAction::Alter(offsets)), Err(GroupError::NonEmptyGroup));
}

#[test]
fn an_interrupted_deletion_is_finished_before_the_topic_is_used_again() {
    let mut scene = consuming();
    leave(&mut scene, "a");
    assert!(act(&mut scene, ShareAction::Delete(None)).unwrap().is_some());
    scene.restart();
    let (response, work) = join(&mut scene, "a").unwrap();
    assert_eq!((response.assignment, work), (Some(BTreeSet::new()), None));
    scene.advance(super::work::LIMIT_MS);
    assert_eq!(join(&mut scene, "a").unwrap().1.unwrap().topics, created(3, &[0, 1, 2], -1));
}

#[test]
fn a_group_is_deleted_only_after_its_state() {
    let mut scene = consuming();
    let delete = |scene: &mut Scene| scene.call(Request::Delete(GROUP.to_owned()));
    assert_eq!(delete(&mut scene), Response::Delete(Err(GroupError::NonEmptyGroup)));
    leave(&mut scene, "a");
    assert_eq!(delete(&mut scene), Response::HasShareState);
    let work = act(&mut scene, ShareAction::Delete(None)).unwrap();
    assert_eq!(delete(&mut scene), Response::HasShareState);
    finish(&mut scene, work).unwrap();
    assert_eq!(delete(&mut scene), Response::Delete(Ok(())));
    scene.restart();
    assert_eq!(beat(&mut scene, "a", 1, None), Err(GroupError::GroupIdNotFound));
}

#[test]
fn share_groups_and_committed_offsets_exclude_each_other() {
    let mut committed = scene();
    assert!(matches!(committed.call(Request::Commit(commit("t", 0, 1))), Response::Commit(Ok(_))));
    assert_eq!(join(&mut committed, "a"), Err(GroupError::GroupIdNotFound));
    let response = consuming().call(Request::Commit(commit("t", 0, 1)));
    assert_eq!(response, Response::Commit(Err(GroupError::GroupIdNotFound)));
}

#[test]
fn an_undeleted_topic_is_assigned_again_with_the_state_that_it_had() {
    let mut scene = consuming();
    scene.change_topics(|topics| topics.soft_delete("t"));
    assert_eq!(sizes(beat(&mut scene, "a", 3, None)), (4, Some(0)));
    scene.restart();
    scene.change_topics(|topics| topics.undelete(t(), "u"));
    let (response, work) = beat(&mut scene, "a", 4, Some(&["u"])).unwrap();
    assert_eq!(work.clone().unwrap().topics, created(0, &[0, 1, 2], -1), "no state is deleted or reset");
    finish(&mut scene, work).unwrap();
    assert_eq!(sizes(beat(&mut scene, "a", response.member_epoch, None)).1, Some(3));
}

#[test]
fn a_group_finds_its_state_of_a_topic_that_has_got_a_new_id() {
    let mut scene = consuming();
    leave(&mut scene, "a");
    let id = topic_id("u", 1);
    scene.change_topics(|topics| topics.soft_delete("t"));
    scene.change_topics(|topics| topics.rename(t(), "u", id));
    scene.restart();
    let work = act(&mut scene, ShareAction::Delete(None)).unwrap();
    assert_eq!(work.unwrap().topics, [TopicWork { id, deleted_partitions: 3, starts: Vec::new() }]);
}

#[test]
fn deleting_a_group_deletes_its_state_of_a_topic_in_the_grace_period() {
    let mut scene = consuming();
    leave(&mut scene, "a");
    scene.change_topics(|topics| topics.soft_delete("t"));
    let work = act(&mut scene, ShareAction::Delete(None)).unwrap();
    assert_eq!(work.clone().unwrap().topics, created(3, &[], -1));
    finish(&mut scene, work).unwrap();
    assert_eq!(scene.call(Request::Delete(GROUP.to_owned())), Response::Delete(Ok(())));
}

#[test]
fn a_restore_fences_all_members() {
    for kept_records in [usize::MAX, 0] {
        let mut scene = scene();
        let epoch = join(&mut scene, "a").expect("joined").0.member_epoch;
        scene.log.truncate(kept_records);
        scene.restore();
        assert_eq!(beat(&mut scene, "a", epoch, None).err(), Some(GroupError::UnknownMemberId));
        let new_epoch = join(&mut scene, "a").expect("joined").0.member_epoch;
        assert!(new_epoch > epoch + 100);
        scene.restart();
        assert_eq!(beat(&mut scene, "a", new_epoch, None).err(), None);
    }
}
