use super::*;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

#[test]
fn a_move_and_idle_heartbeats_write_nothing() {
    let scene = &mut scene();
    let (mut a, mut b) = pair(scene);
    let (before, written) = (describe(scene), scene.log.len());
    scene.restart();
    assert_eq!([a.heartbeat(scene), b.heartbeat(scene)], [Ok((3, 2)), Ok((3, 1))]);
    assert_eq!((describe(scene), scene.log.len()), (before, written));
}

#[test]
fn a_rejected_request_creates_no_group() {
    let scene = &mut scene();
    let mut stranger = Client { epoch: 1, ..Client::new("a") };
    assert_eq!(
        [stranger.heartbeat(scene).map(drop), stranger.leave(scene, -1)],
        [Err(GroupError::GroupIdNotFound); 2]
    );
    assert_eq!(scene.shard.run_query(Query::List, scene.now()), View::List(Vec::new()));
}

#[test]
fn a_change_that_the_log_rejects_is_undone() {
    let scene = &mut scene();
    let (mut a, b) = pair(scene);
    let before = describe(scene);
    scene.refuse_writes = true;
    assert_eq!(b.leave(scene, -1), Err(GroupError::CoordinatorNotAvailable));
    scene.advance(2 * SESSION_MS + 1_000);
    assert_eq!(describe(scene), before);
    scene.refuse_writes = false;
    b.leave(scene, -1).expect("left");
    assert_eq!(a.heartbeat(scene), Ok((4, 3)));
}

#[test]
fn deletion_leaves_no_record() {
    let scene = &mut scene();
    let (a, b) = pair(scene);
    scene.commit(a.commit(3, 0)).expect("committed");
    assert_eq!(scene.call(Request::Delete(GROUP.into())), Response::Delete(Err(GroupError::NonEmptyGroup)));
    assert_eq!([a.leave(scene, -1), b.leave(scene, -1)], [Ok(()); 2]);
    assert_eq!(scene.call(Request::Delete(GROUP.into())), Response::Delete(Ok(())));
    scene.restart();
    assert_eq!(scene.shard.run_query(Query::List, scene.now()), View::List(Vec::new()));
}

#[test]
fn retention_counts_from_when_the_group_became_empty() {
    let scene = &mut scene_with(|options| {
        (options.session_timeout_ms, options.max_session_timeout_ms) = (i32::MAX, i32::MAX);
    });
    // Offsets expire only on a shard that has been loaded.
    scene.restart();
    let a = Client::joined("a", scene);
    scene.commit(a.commit(2, 0)).expect("committed");
    scene.advance(8 * DAY_MS);
    a.leave(scene, -1).expect("left");
    scene.advance(6 * DAY_MS);
    assert_eq!(state(scene), (GroupPhase::Empty, 3));
    scene.advance(2 * DAY_MS);
    scene.restart();
    assert_eq!(describe(scene), None);
}

#[test]
fn the_offsets_of_an_undeleted_topic_return() {
    let scene = &mut scene();
    let mut a = Client::joined("a", scene);
    scene.commit(a.commit(a.epoch, 0)).expect("committed");
    scene.change_topics(|topics| topics.soft_delete("t"));
    a.heartbeat(scene).expect("it stays");
    a.leave(scene, -1).expect("it leaves");
    scene.restart();
    scene.advance(DAY_MS);
    assert_eq!((scene.offset("t"), describe(scene)), (-1, None));
    scene.change_topics(|topics| topics.undelete(crate::shard::topics::topic_id("t", 1), "t"));
    assert_eq!((scene.offset("t"), state(scene).0), (1, GroupPhase::Empty));
}

#[test]
fn a_restore_fences_all_members_and_their_epochs() {
    for (loses_group, refuses_writes) in [(false, false), (false, true), (true, false)] {
        let mut scene = scene();
        let (mut a, mut b) = pair(&mut scene);
        if loses_group {
            scene.log.clear();
        }
        (scene.refuse_writes, scene.torn_records) = (refuses_writes, 1);
        scene.restore();
        assert!(scene.commit(a.commit(a.epoch, 0)).is_err());
        scene.refuse_writes = false;
        scene.restart();
        assert_eq!([a.heartbeat(&mut scene), b.heartbeat(&mut scene)], [Err(GroupError::UnknownMemberId); 2]);

        let mut again = Client::joined("a", &mut scene);
        for lost_epoch in 1..100 {
            assert!(scene.commit(again.commit(lost_epoch, 0)).is_err(), "{lost_epoch}");
        }
        scene.restart();
        let epoch = again.epoch;
        assert_eq!(again.heartbeat(&mut scene), Ok((epoch, 3)), "a new member survives the next load");
    }
}

#[test]
fn a_member_that_an_earlier_release_kept_in_a_restore_leaves_no_assignment() {
    let mut scene = scene();
    let mut kept = Client::joined("kept", &mut scene);
    let restored_at = scene.log.len();
    let mut new = Client::joined("new", &mut scene);
    for _ in 0..2 {
        kept.heartbeat(&mut scene).expect("a member");
    }
    assert!(scene.log[restored_at..].iter().any(|record| record.key.ends_with(b"kept")));
    scene.restore_at(restored_at);

    assert_eq!(kept.heartbeat(&mut scene), Err(GroupError::UnknownMemberId));
    new.heartbeat(&mut scene).expect("it joined after the restore");
    let newest: std::collections::BTreeMap<_, _> = scene.log.iter().map(|it| (&it.key, &it.value)).collect();
    assert!(newest.iter().all(|(key, value)| value.is_none() || !key.ends_with(b"kept")), "{newest:?}");
}
