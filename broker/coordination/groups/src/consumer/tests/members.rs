use super::*;
use crate::{DeleteOffsetsRequest, FetchOffsetsRequest, shard::scene::at};

#[test]
fn a_partition_moves_only_after_its_revocation_is_confirmed() {
    let scene = &mut scene();
    let (mut a, mut b) = (Client::joined("a", scene), Client::joined("b", scene));
    assert_eq!((a.epoch, a.owned.len(), b.epoch, b.owned.len()), (2, 3, 3, 0));
    let unconfirmed = a.request();
    assert_eq!(a.heartbeat(scene), Ok((2, 2)));
    for owned in [None, unconfirmed.owned.clone()] {
        send(scene, ConsumerHeartbeat { owned, ..unconfirmed.clone() }).expect("valid");
        scene.restart();
        assert_eq!(b.heartbeat(scene), Ok((3, 0)));
    }
    assert_eq!(state(scene), (GroupPhase::Reconciling, 3));
    assert_eq!([a.heartbeat(scene), b.heartbeat(scene)], [Ok((3, 2)), Ok((3, 1))]);
    assert_eq!(state(scene), (GroupPhase::Stable, 3));
}

#[test]
fn the_previous_epoch_is_valid_only_without_revoked_partitions() {
    let scene = &mut scene();
    let (a, b) = pair(scene);
    let mut epoch_for = |member_epoch, owned| {
        send(scene, ConsumerHeartbeat { member_epoch, owned, ..a.request() })
            .map(|(response, _)| response.member_epoch)
    };
    assert_eq!(epoch_for(2, Some(a.owned.clone())), Ok(3));
    for (epoch, owned) in
        [(2, None), (2, Some(b.owned)), (1, Some(a.owned.clone())), (4, Some(a.owned.clone()))]
    {
        assert_eq!(epoch_for(epoch, owned), Err(GroupError::FencedMemberEpoch));
    }
    assert_eq!(Client { id: "c".into(), ..a }.heartbeat(scene), Err(GroupError::UnknownMemberId));
}

#[test]
fn members_that_miss_a_deadline_are_removed() {
    let scene = &mut scene();
    let (mut a, mut b) = (Client::joined("a", scene), Client::joined("b", scene));
    a.heartbeat(scene).expect("asked to revoke");
    scene.restart();
    scene.advance(REBALANCE_MS.into());
    assert_eq!([a.heartbeat(scene), b.heartbeat(scene)], [Err(GroupError::UnknownMemberId), Ok((4, 3))]);
    scene.advance(SESSION_MS - 1);
    assert_eq!(state(scene), (GroupPhase::Stable, 4));
    scene.advance(1);
    assert_eq!(state(scene), (GroupPhase::Empty, 5));
}

#[test]
fn the_assignor_runs_once_per_interval() {
    let scene = &mut scene_with(|options| options.assignment_interval_ms = 1_000);
    let mut clients: Vec<_> = ["a", "b", "c"].map(|id| Client::joined(id, scene)).into();
    assert_eq!((state(scene), clients[2].epoch), ((GroupPhase::Assigning, 4), 2));
    clients[0].topics.clear();
    assert_eq!(
        clients[0].heartbeat(scene),
        Ok((2, 0)),
        "an unsubscribed topic is revoked without a new assignment"
    );
    scene.advance(1_000);
    assert_eq!(clients[0].heartbeat(scene), Ok((5, 0)));
    assert_eq!(clients[1].heartbeat(scene), Ok((5, 2)));
}

#[test]
fn a_static_member_is_replaced_without_a_rebalance() {
    let scene = &mut scene_with(|options| options.max_size = 1);
    let (mut old, mut new) = (Client::with_instance("old", "i"), Client::with_instance("new", "i"));
    assert_eq!(old.clone().heartbeat(scene), Ok((2, 3)));
    assert_eq!(old.heartbeat(scene), Ok((2, 3)), "a join may be repeated");
    assert_eq!(new.heartbeat(scene), Err(GroupError::UnreleasedInstanceId));
    assert_eq!(Client::new("other").heartbeat(scene), Err(GroupError::GroupMaxSizeReached));
    old.leave(scene, -2).expect("left");
    scene.restart();
    assert_eq!([new.heartbeat(scene), old.heartbeat(scene)], [Ok((2, 3)), Err(GroupError::FencedInstanceId)]);
    assert_eq!(scene.leave(&[("", Some("i")), ("", Some("j"))]), [Ok(()), Err(GroupError::UnknownMemberId)]);
    assert_eq!(state(scene), (GroupPhase::Empty, 3));
}

#[test]
fn only_changes_of_subscribed_topics_raise_the_epoch() {
    let scene = &mut scene();
    let mut a = Client::joined("a", scene);
    scene.change_topics(|topics| topics.create("unrelated", 1));
    assert_eq!(a.heartbeat(scene), Ok((2, 3)));
    scene.change_topics(|topics| topics.delete("t"));
    scene.change_topics(|topics| topics.create("t", 2));
    assert_eq!([a.heartbeat(scene), a.heartbeat(scene)], [Ok((2, 0)), Ok((3, 3))]);
}

#[test]
fn a_regular_expression_is_resolved_again_when_topics_change() {
    let scene = &mut scene();
    let mut a = Client { topics: Vec::new(), ..Client::new("a") };
    let resolve = |scene: &mut Scene, topics: &[&str]| {
        let (topics, version) =
            (topics.iter().map(|name| (*name).into()).collect(), scene.topics.image.applied());
        let resolution = Resolution { regex: "t.*".into(), topics, version, timestamp_ms: 0 };
        assert_eq!(scene.call(Request::RegexResolved { group_id: GROUP.into(), resolution }), Response::Done);
    };
    let (joined, wanted) =
        send(scene, ConsumerHeartbeat { regex: Some("t.*".into()), ..a.request() }).expect("joined");
    assert_eq!((joined.member_epoch, wanted.as_deref()), (1, Some("t.*")));
    resolve(scene, &["t"]);
    scene.restart();
    a.epoch = 1;
    assert_eq!(a.heartbeat(scene), Ok((2, 3)));
    assert_eq!(send(scene, a.request()).expect("valid").1, None);

    scene.change_topics(|topics| topics.create("t2", 1));
    let wanted = [(); 2].map(|()| send(scene, a.request()).expect("valid").1);
    assert_eq!(wanted, [Some("t.*".into()), None], "one caller resolves it at a time");
    resolve(scene, &["t", "t2"]);
    assert_eq!(a.heartbeat(scene), Ok((3, 6)));
    let written = scene.log.len();
    resolve(scene, &["t", "t2"]);
    assert_eq!(scene.log.len(), written);
    send(scene, ConsumerHeartbeat { regex: Some(String::new()), ..a.request() }).expect("valid");
    assert_eq!([a.heartbeat(scene), a.heartbeat(scene)], [Ok((3, 0)), Ok((4, 0))]);
}

#[test]
fn an_older_epoch_commits_only_partitions_held_since_then() {
    let scene = &mut scene();
    let (a, b) = pair(scene);
    let stale = Err(GroupError::StaleMemberEpoch);
    for (request, expected) in [
        (a.commit(3, 2), Ok(())),
        (a.commit(2, 0), Ok(())),
        (a.commit(2, 2), stale),
        (a.commit(4, 0), stale),
        (b.commit(2, 2), stale),
        (
            CommitRequest { understands_group_id_not_found: false, ..a.commit(3, 0) },
            Err(GroupError::UnsupportedVersion),
        ),
        (commit("t", 0, 1), Err(GroupError::UnknownMemberId)),
    ] {
        assert_eq!(scene.commit(request.clone()).map(drop), expected, "{request:?}");
        scene.restart();
    }
    for (epoch, is_valid) in [(3, true), (2, false)] {
        let member = Some(FetchingMember { member_id: a.id.clone(), epoch });
        let request =
            FetchOffsetsRequest { group_id: GROUP.into(), partitions: None, require_stable: true, member };
        assert_eq!(
            matches!(scene.shard.run_query(Query::Offsets(request), scene.now()), View::Offsets(_)),
            is_valid
        );
    }
    let request =
        DeleteOffsetsRequest { group_id: GROUP.into(), partitions: vec![at("t", 0), at("other", 0)] };
    let results = vec![(at("t", 0), Err(GroupError::GroupSubscribedToTopic)), (at("other", 0), Ok(()))];
    assert_eq!(scene.call(Request::DeleteOffsets(request)), Response::DeleteOffsets(Ok(results)));
}

#[test]
fn a_transaction_commits_with_the_member_epoch_or_without_a_member() {
    let scene = &mut scene();
    let (a, _) = pair(scene);
    let transaction =
        Some(aquifer_coordinator::TransactionalProducer { id: 7, epoch: 0, admitted: Default::default() });
    let mut result = |request, is_new| {
        scene
            .commit(CommitRequest { transaction, understands_group_id_not_found: is_new, ..request })
            .map(drop)
    };
    assert_eq!([result(a.commit(2, 0), false), result(commit("t", 0, 1), false)], [Ok(()), Ok(())]);
    assert_eq!(result(a.commit(2, 2), false), Err(GroupError::IllegalGeneration));
    assert_eq!(result(a.commit(2, 2), true), Err(GroupError::StaleMemberEpoch));
}

#[test]
fn invalid_heartbeats_are_rejected() {
    let error = |change: fn(&mut ConsumerHeartbeat)| {
        let mut request = Client::new("a").request();
        change(&mut request);
        handle::validate(&request, &GroupConfig::default()).map_err(GroupError::from).err()
    };
    let invalid: [fn(&mut ConsumerHeartbeat); 9] = [
        |it| it.group_id = " ".into(),
        |it| it.instance_id = Some(String::new()),
        |it| it.rebalance_timeout_ms = None,
        |it| it.owned = None,
        |it| it.topics = None,
        |it| it.member_epoch = -2,
        |it| it.member_epoch = -3,
        |it| it.member_id = "m".repeat(40_000),
        |it| it.topics = Some(vec!["t".repeat(200); 3_000]),
    ];
    assert_eq!(invalid.map(error), [Some(GroupError::InvalidRequest); 9]);
    assert_eq!(error(|it| it.assignor = Some("range".into())), None);
    assert_eq!(error(|it| it.assignor = Some("sticky".into())), Some(GroupError::UnsupportedAssignor));
    assert_eq!(error(|it| it.regex = Some("(".into())), Some(GroupError::InvalidRegularExpression));
}
