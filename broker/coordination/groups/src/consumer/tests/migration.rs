use aquifer_coordinator::Writer;
use aquifer_group_configs::MigrationPolicy;
use bytes::Bytes;

use super::*;
use crate::{
    JoinRequest, Joined, Protocol, SyncRequest,
    shard::scene::{commit_as, join, rejoin, static_join, sync},
};

/// Partitions of the topic `t`, as subscriptions and assignments list them.
fn write_partitions(out: &mut Writer, partitions: &[i32]) {
    out.count(1);
    out.string("t");
    out.count(partitions.len());
    partitions.iter().for_each(|index| out.int32(*index));
}

fn assignment(partitions: &[i32], user_data: &[u8]) -> Bytes {
    let mut out = Writer::default();
    out.int16(0);
    write_partitions(&mut out, partitions);
    out.byte_array(user_data);
    out.finish()
}

/// The JoinGroup of a cooperative member that owns `partitions`.
fn rejoin_owning(member: &Joined, partitions: &[i32]) -> JoinRequest {
    let mut out = Writer::default();
    out.int16(1);
    out.count(1);
    out.string("t");
    out.int32(-1);
    write_partitions(&mut out, partitions);
    JoinRequest {
        protocols: vec![Protocol { name: "range".into(), metadata: out.finish() }],
        ..rejoin(member, "old")
    }
}

/// A stable classic group with one member.
fn classic_group(scene: &mut Scene, assignment: Bytes) -> Joined {
    let (_, waiting) = scene.join_twice("old");
    scene.advance(3_000);
    let old = scene.joined(waiting).expect("formed").expect("joined");
    let request = SyncRequest { assignments: vec![(old.member_id.clone(), assignment)], ..sync(&old) };
    scene.sync(request).expect("answered").expect("synced");
    old
}

/// Joins and syncs. Also returns the assigned partitions.
fn rebalance(scene: &mut Scene, request: JoinRequest) -> (Joined, Vec<i32>) {
    let reply = scene.join(request);
    let joined = scene.joined(reply).expect("answered").expect("joined");
    let synced = scene.sync(sync(&joined)).expect("answered").expect("synced");
    let assignment =
        embedded::decode_assignment(&synced.assignment, &scene.topics.image).expect("well-formed");
    (joined, assignment.partitions.iter().map(|partition| partition.index).collect())
}

#[test]
fn a_group_is_upgraded_and_downgraded_while_it_has_members() {
    let scene = &mut scene();
    let old = classic_group(scene, assignment(&[0, 1, 2], b""));
    let mut new = Client::joined("new", scene);
    assert_eq!((new.epoch, new.owned.len()), (2, 0));
    scene.restart();
    assert_eq!(scene.heartbeat(&old), Err(GroupError::RebalanceInProgress));
    assert_eq!(scene.commit(commit_as(&old, "t", 5)), Ok(vec![Ok(())]));

    let (old, kept) = rebalance(scene, rejoin_owning(&old, &[0, 1, 2]));
    assert_eq!((old.generation_id, &kept[..], new.heartbeat(scene)), (1, &[0, 1][..], Ok((2, 0))));
    let (old, _) = rebalance(scene, rejoin_owning(&old, &kept));
    assert_eq!((old.generation_id, scene.heartbeat(&old), new.heartbeat(scene)), (2, Ok(()), Ok((2, 1))));

    new.leave(scene, -1).expect("left");
    for _ in 0..2 {
        assert_eq!((describe(scene), scene.phase()), (None, GroupPhase::PreparingRebalance));
        assert_eq!(scene.heartbeat(&old), Err(GroupError::RebalanceInProgress));
        scene.restart();
    }
}

#[test]
fn an_incomplete_conversion_has_no_effect_or_its_whole_effect() {
    let scene = &mut scene();
    classic_group(scene, assignment(&[0, 1, 2], b""));
    let classic = scene.log.len();
    let new = Client::joined("new", scene);
    let upgraded = scene.log.len();
    new.leave(scene, -1).expect("left");
    let log = scene.log.clone();
    for end in classic..=log.len() {
        scene.log = log[..end].to_vec();
        scene.restart();
        match describe(scene) {
            Some(group) => {
                assert!(end >= upgraded && group.members.iter().any(|it| it.assignment.len() == 3));
            }
            None => {
                assert_eq!(scene.describe().expect("classic").members.len(), 1);
                scene.advance(60_000);
                assert_eq!(scene.call(Request::Delete(GROUP.into())), Response::Delete(Ok(())));
                scene.restart();
                assert_eq!(scene.shard.live_bytes(), 0, "the leftovers are deleted");
            }
        }
    }
}

#[test]
fn an_upgrade_answers_waiting_members_only_if_it_is_stored() {
    let scene = &mut scene();
    classic_group(scene, assignment(&[0, 1, 2], b""));
    let (_, waiting) = scene.join_twice("second");
    scene.refuse_writes = true;
    assert_eq!(Client::new("new").heartbeat(scene), Err(GroupError::CoordinatorNotAvailable));
    assert_eq!((scene.phase(), scene.joined(waiting)), (GroupPhase::PreparingRebalance, None));
    scene.refuse_writes = false;
    scene.advance(1_000);
    assert_eq!(Client::joined("new", scene).owned.len(), 0);
    assert_eq!(
        scene.joined(waiting).expect("answered").expect_err("rejected").error,
        GroupError::RebalanceInProgress
    );
}

#[test]
fn user_data_and_the_policy_prevent_conversions() {
    for (policy, user_data) in
        [(MigrationPolicy::Bidirectional, &b"state"[..]), (MigrationPolicy::Downgrade, b"")]
    {
        let scene = &mut scene_with(|options| options.migration_policy = policy);
        let old = classic_group(scene, assignment(&[0], user_data));
        assert_eq!(Client::new("new").heartbeat(scene), Err(GroupError::GroupIdNotFound));
        assert_eq!(scene.heartbeat(&old), Ok(()));
    }
    let scene = &mut scene_with(|options| options.migration_policy = MigrationPolicy::Upgrade);
    let old = classic_group(scene, assignment(&[0, 1, 2], b""));
    Client::joined("new", scene).leave(scene, -1).expect("left");
    assert_eq!(scene.heartbeat(&old), Err(GroupError::RebalanceInProgress));
    assert_eq!(rebalance(scene, rejoin(&old, "old")).1, [0, 1, 2]);
    assert_eq!(state(scene), (GroupPhase::Stable, 3));
}

#[test]
fn a_static_classic_member_downgrades_the_group_without_a_rebalance() {
    let scene = &mut scene();
    Client::with_instance("new", "i").heartbeat(scene).expect("joined");
    let (old, partitions) = rebalance(scene, static_join("i"));
    assert_eq!((partitions.len(), scene.phase(), scene.heartbeat(&old)), (3, GroupPhase::Stable, Ok(())));
}

#[test]
fn an_empty_group_changes_its_kind_and_keeps_its_offsets() {
    let scene = &mut scene_with(|options| options.migration_policy = MigrationPolicy::Disabled);
    scene.commit(commit("t", 0, 5)).expect("committed");
    let new = Client::joined("new", scene);
    let refused = scene.join(join("old"));
    assert_eq!(
        scene.joined(refused).expect("answered").expect_err("rejected").error,
        GroupError::InconsistentGroupProtocol
    );
    new.leave(scene, -1).expect("left");
    scene.stable(&["old"]);
    scene.restart();
    let View::Progress(progress) = scene.shard.run_query(Query::Progress(9), scene.now()) else {
        panic!("no progress")
    };
    assert_eq!((progress.groups[0].kind, progress.groups[0].offsets.len()), (GroupKind::Classic, 1));
}

#[test]
fn an_oversized_classic_member_is_rejected_without_a_write() {
    let scene = &mut scene();
    Client::joined("new", scene);
    let written = scene.log.len();
    let mut out = Writer::default();
    out.int16(0);
    out.count(0);
    out.byte_array(&vec![0; 1 << 20]);
    let protocols = vec![Protocol { name: "range".into(), metadata: out.finish() }];
    let reply = scene.join(JoinRequest { protocols, ..static_join("old") });
    let refused = scene.joined(reply).expect("answered").expect_err("too large");
    assert_eq!((refused.error, scene.log.len()), (GroupError::RecordTooLarge, written));
}
