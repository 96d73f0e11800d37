mod application;
mod random;

use aquifer_coordinator::{Shard, TransactionalProducer};
use aquifer_partition::VerificationGuard;

use super::{
    StatusCode::*,
    TaskRole::{Active, Standby},
    topology::tests::word_count,
    *,
};
use crate::{
    CommitRequest, DeleteOffsetsRequest, FetchOffsetsRequest, FetchingMember, GroupError, GroupPhase,
    event::{Request, Response},
    shard::scene::{self, GROUP},
};
use application::{Application, heartbeat, join};

fn codes(response: &StreamsHeartbeat) -> Vec<StatusCode> {
    response.statuses.iter().map(|status| status.code).collect()
}

/// The number of committed offsets, as seen by `member`.
fn offsets(application: &mut Application, member: Option<(&str, i32)>) -> Result<usize, GroupError> {
    let member = member.map(|(id, epoch)| FetchingMember { member_id: id.into(), epoch });
    let request =
        FetchOffsetsRequest { group_id: GROUP.into(), partitions: None, require_stable: false, member };
    let Response::FetchOffsets(offsets) = application.scene.call(Request::FetchOffsets(request)) else {
        panic!()
    };
    offsets.map(|offsets| offsets.len())
}

#[test]
fn members_that_join_during_the_initial_delay_share_the_first_assignment() {
    let mut application = Application::new(|options| options.initial_rebalance_delay_ms = 3_000);
    for id in ["a", "b"] {
        let joined = application.beat(id);
        assert_eq!((joined.member_epoch, codes(&joined)), (1, vec![AssignmentDelayed]));
        assert_eq!(joined.assignment, Some(Tasks::new()));
    }
    assert_eq!(application.describe().state, GroupPhase::Assigning);
    application.scene.advance(3_000);
    assert_eq!(application.describe().state, GroupPhase::Reconciling);
    for id in ["a", "b"] {
        let response = application.beat(id);
        assert_eq!((response.member_epoch, codes(&response), application.count(id, Active)), (3, vec![], 3));
    }
}

#[test]
fn the_assignor_runs_once_per_interval() {
    let mut application = Application::new(|options| options.assignment_interval_ms = 1_000);
    application.settle(&["a"]);
    assert_eq!(codes(&application.beat("b")), [AssignmentDelayed]);
    application.scene.advance(1_000);
    application.settle(&[]);
    assert_eq!(application.count("b", Active), 3);
}

#[test]
fn missing_internal_topics_are_handed_to_one_heartbeat_at_a_time() {
    let mut application = Application::new(|_| {});
    application.settle(&["a", "b"]);
    application.scene.change_topics(|topics| topics.delete("store-log"));
    let first = application.beat("a");
    assert_eq!((codes(&first), first.create_topics.len()), (vec![MissingInternalTopics], 1));
    assert_eq!((first.assignment, application.describe().state), (Some(Tasks::new()), GroupPhase::NotReady));
    let report = |application: &mut Application, failure: Option<&str>| {
        let failure = failure.map(str::to_owned);
        application.scene.call(Request::StreamsTopicsCreated { group_id: GROUP.into(), failure })
    };
    report(&mut application, Some("It failed."));
    let second = application.beat("b");
    assert!(second.create_topics.is_empty() && second.statuses[0].detail.ends_with("It failed."));
    application.scene.advance(10_000);
    assert_eq!(application.beat("b").create_topics[0].partitions, 3);
    report(&mut application, None);
    assert_eq!(application.beat("a").create_topics.len(), 1);
    application.scene.change_topics(|topics| topics.create("store-log", 2));
    application.settle(&[]);
    assert_eq!(application.count("a", Active), 3);
}

#[test]
fn a_task_changes_its_role_without_leaving_the_member() {
    let mut application = Application::new(|options| options.num_standby_replicas = 1);
    application.settle(&["a"]);
    let stateful = |application: &Application, id: &str| {
        application.clients[id].tasks.iter().filter(|task| &*task.id.subtopology == "1").count()
    };
    for id in ["b", "a", "a", "b"] {
        application.beat(id);
        assert_eq!(stateful(&application, "a"), 3);
    }
    assert_eq!((application.count("b", Active), stateful(&application, "b")), (3, 3));
    application.leave("a", |_| {});
    application.beat("b");
    assert_eq!((application.count("b", Active), application.count("b", Standby)), (6, 0));
}

#[test]
fn a_member_is_removed_if_it_does_not_revoke_in_time() {
    let mut application = Application::new(|_| {});
    application.settle(&["a"]);
    application.beat("b");
    application.beat("a");
    application.scene.advance(29_999);
    assert_eq!((application.beat("b").assignment, application.describe().members.len()), (None, 2));
    application.scene.advance(1);
    application.beat("b");
    assert_eq!(application.count("b", Active), 6);
    assert_eq!(application.exchange("a", false), Err(GroupError::UnknownMemberId));
}

#[test]
fn moves_checkpoints_and_idle_heartbeats_change_nothing() {
    let mut application = Application::new(|options| options.num_standby_replicas = 1);
    application.settle(&["a1", "a2", "b1"]);
    let before = application.describe();
    application.scene.log = application.scene.shard.slice(None, usize::MAX).records;
    application.scene.change_topics(|topics| topics.create("unrelated", 1));
    application.scene.restart();
    let (length, endpoints) = (application.scene.log.len(), application.clients["b1"].endpoints.clone());
    assert_eq!(application.describe(), before);
    assert_eq!(application.beat("b1").endpoints.as_deref(), Some(&endpoints[..]));
    let idle = application.beat("b1");
    assert_eq!((idle.assignment, idle.endpoints, idle.statuses), (None, None, vec![]));
    assert_eq!((application.describe(), application.scene.log.len()), (before, length));
}

#[test]
fn the_threads_of_a_process_share_one_endpoint() {
    let mut application = Application::new(|_| {});
    application.settle(&["a1", "a2", "b1"]);
    let partitions = |it: &EndpointPartitions| it.active.iter().map(|(_, partitions)| partitions.len()).sum();
    let endpoints =
        application.clients["b1"].endpoints.iter().map(|it| (it.endpoint.host.as_str(), partitions(it)));
    assert_eq!(endpoints.collect::<Vec<(_, usize)>>(), [("a", 4), ("b", 2)]);
    application.leave("b1", |_| {});
    assert_eq!(application.beat("a1").endpoints.map(|endpoints| endpoints.len()), Some(1));
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let mut application = Application::new(|options| options.max_size = 1);
    let join_static = |id| StreamsHeartbeatRequest { instance_id: Some("i".into()), ..join(id) };
    let first = application.send(join_static("a1")).unwrap();
    assert_eq!(application.send(join_static("a2")), Err(GroupError::UnreleasedInstanceId));
    assert_eq!(application.send(join("b")), Err(GroupError::GroupMaxSizeReached));
    let left = application.leave("a1", |it| (it.epoch, it.instance_id) = (-2, Some("i".into())));
    assert_eq!(left, Response::Done);
    application.scene.restart();
    let second =
        application.send(StreamsHeartbeatRequest { client_id: "new".into(), ..join_static("a2") }).unwrap();
    assert_eq!((second.member_epoch, second.assignment), (first.member_epoch, first.assignment));
    let stale =
        StreamsHeartbeatRequest { instance_id: Some("i".into()), ..heartbeat("a1", first.member_epoch) };
    assert_eq!(application.send(stale), Err(GroupError::FencedInstanceId));
}

#[test]
fn a_shutdown_request_holds_until_the_group_is_empty() {
    let mut application = Application::new(|_| {});
    application.settle(&["a", "b"]);
    application.leave("a", |it| it.shutdown_application = true);
    assert_eq!(codes(&application.beat("b")), [ShutdownApplication]);
    application.leave("b", |_| {});
    assert_eq!(codes(&application.beat("c")), []);
}

#[test]
fn heartbeats_are_checked_against_the_group() {
    let mut application =
        Application::new(|options| options.rack_aware_assignment_tags = vec!["zone".into()]);
    assert_eq!(application.send(heartbeat("a", 1)), Err(GroupError::GroupIdNotFound));
    let with_epoch = |id, epoch| StreamsHeartbeatRequest {
        topology: Some(TopologySpec { epoch, ..word_count() }),
        ..join(id)
    };
    assert_eq!(codes(&application.send(with_epoch("a", 1)).unwrap()), [MissingClientTags]);
    let length = application.scene.log.len();
    assert_eq!(application.send(with_epoch("b", 2)), Err(GroupError::InvalidRequest));
    assert_eq!(application.send(heartbeat("b", 2)), Err(GroupError::UnknownMemberId));
    assert_eq!(application.send(heartbeat("a", 3)), Err(GroupError::FencedMemberEpoch));
    let owned = Some([Task::new(Active, "0", 3)].into());
    assert_eq!(
        application.send(StreamsHeartbeatRequest { owned, ..heartbeat("a", 2) }),
        Err(GroupError::InvalidRequest)
    );
    assert_eq!(application.scene.log.len(), length);
    let tagged =
        StreamsHeartbeatRequest { client_tags: Some(vec![("zone".into(), "1".into())]), ..join("b") };
    assert_eq!(codes(&application.send(tagged).unwrap()), [StaleTopology]);
}

#[test]
fn task_offsets_are_kept_until_the_member_replaces_them() {
    let mut application = Application::new(|_| {});
    let reported = |offset| Some(vec![(Task::new(Active, "1", 0).id, offset)]);
    let first =
        StreamsHeartbeatRequest { task_offsets: reported(5), task_end_offsets: reported(9), ..join("a") };
    application.send(first).unwrap();
    application.send(StreamsHeartbeatRequest { task_offsets: reported(7), ..heartbeat("a", 2) }).unwrap();
    let member = application.describe().members.remove(0);
    assert_eq!((Some(member.task_offsets), Some(member.task_end_offsets)), (reported(7), reported(9)));
}

#[test]
fn an_older_epoch_commits_only_for_tasks_held_since_then() {
    let mut application = Application::new(|_| {});
    application.settle(&["a"]);
    let old = application.clients["a"].epoch;
    application.settle(&["b"]);
    let moved = application.clients["b"].tasks.first().unwrap().id.partition;
    let kept = application.clients["a"].tasks.first().unwrap().id.partition;
    application.scene.restart();
    let producer = TransactionalProducer { id: 7, epoch: 0, admitted: VerificationGuard::default() };
    for transaction in [None, Some(producer)] {
        let mut commit = |id: &str, generation_id, topic, partition| {
            let anonymous = scene::commit(topic, partition, 1);
            application
                .scene
                .commit(CommitRequest { member_id: id.into(), generation_id, transaction, ..anonymous })
                .map(drop)
        };
        assert_eq!(commit("a", old, "lines", kept), Ok(()));
        assert_eq!(commit("a", old, "lines", moved), Err(GroupError::StaleMemberEpoch));
        assert_eq!(commit("b", old, "lines", moved), Err(GroupError::StaleMemberEpoch));
        assert_eq!(commit("a", old, "other", kept), Err(GroupError::StaleMemberEpoch));
        assert_eq!(commit("b", old + 1, "lines", moved), Ok(()));
        assert_eq!(commit("b", old + 2, "lines", moved), Err(GroupError::StaleMemberEpoch));
        assert_eq!(commit("c", old, "lines", kept), Err(GroupError::UnknownMemberId));
        assert_eq!(commit("", -1, "lines", kept).is_ok(), transaction.is_some());
    }
    assert_eq!(offsets(&mut application, Some(("a", old))), Err(GroupError::StaleMemberEpoch));
    assert_eq!(offsets(&mut application, Some(("a", old + 1))), Ok(2));
}

#[test]
fn offsets_of_input_topics_are_kept_while_the_group_has_members() {
    let mut application = Application::new(|options| {
        (options.session_timeout_ms, options.max_session_timeout_ms) = (i32::MAX, i32::MAX);
    });
    for topic in ["re-words", "other"] {
        application.scene.commit(scene::commit(topic, 0, 1)).unwrap();
    }
    application.settle(&["a"]);
    application.scene.restart();
    let delete = DeleteOffsetsRequest { group_id: GROUP.into(), partitions: vec![scene::at("re-words", 0)] };
    let Response::DeleteOffsets(Ok(results)) = application.scene.call(Request::DeleteOffsets(delete)) else {
        panic!()
    };
    assert_eq!(results[0].1, Err(GroupError::GroupSubscribedToTopic));
    const EIGHT_DAYS_MS: i64 = 8 * 24 * 3_600_000;
    application.scene.advance(EIGHT_DAYS_MS);
    assert_eq!(offsets(&mut application, None), Ok(1));
    application.leave("a", |_| {});
    application.scene.advance(EIGHT_DAYS_MS);
    application.scene.restart();
    assert_eq!((offsets(&mut application, None), application.try_describe()), (Ok(0), None));
}

#[test]
fn an_empty_group_converts_in_both_directions_and_keeps_its_offsets() {
    let mut application = Application::new(|_| {});
    let classic = application.scene.stable(&["c"]).remove(0);
    application.scene.commit(scene::commit_as(&classic, "lines", 1)).unwrap();
    assert_eq!(application.send(join("a")), Err(GroupError::GroupIdNotFound));
    application.scene.leave(&[(&classic.member_id, None)]);
    application.settle(&["a"]);
    application.scene.restart();
    assert_eq!((application.describe().state, offsets(&mut application, None)), (GroupPhase::Stable, Ok(1)));

    let rejected = application.scene.join(scene::join("c"));
    let rejected = application.scene.joined(rejected).unwrap().unwrap_err();
    assert_eq!(rejected.error, GroupError::InconsistentGroupProtocol);
    application.leave("a", |_| {});
    application.scene.stable(&["c"]);
    application.scene.restart();
    assert_eq!((application.try_describe(), application.scene.phase()), (None, GroupPhase::Stable));
    assert_eq!(offsets(&mut application, None), Ok(1));
}

#[test]
fn the_offsets_of_an_undeleted_input_topic_return() {
    let mut application = Application::new(|_| {});
    application.scene.commit(scene::commit("lines", 0, 4)).unwrap();
    application.settle(&["a"]);
    application.scene.change_topics(|topics| topics.soft_delete("lines"));
    application.scene.restart();
    assert_eq!(offsets(&mut application, None), Ok(0));
    let id = crate::shard::topics::topic_id("lines", 1);
    application.scene.change_topics(|topics| topics.undelete(id, "lines"));
    assert_eq!(application.scene.offset("lines"), 4);
}

#[test]
fn a_restore_fences_all_members() {
    for kept_records in [usize::MAX, 0] {
        let mut application = Application::new(|_| {});
        application.settle(&["a"]);
        let epoch = application.beat("a").member_epoch;
        application.scene.log.truncate(kept_records);
        application.scene.restore();
        assert_eq!(offsets(&mut application, Some(("a", epoch))), Ok(0));
        assert_eq!(application.send(heartbeat("a", epoch)).err(), Some(GroupError::UnknownMemberId));
        let new_epoch = application.send(join("a")).expect("joined").member_epoch;
        assert!(new_epoch > epoch + 100);
        application.scene.restart();
        assert_eq!(application.send(heartbeat("a", new_epoch)).err(), None);
    }
}
