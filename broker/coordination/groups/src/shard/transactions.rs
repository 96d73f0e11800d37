//! Offsets that are committed as part of a transaction.

use aquifer_coordinator::TransactionalProducer;
use aquifer_partition::VerificationGuard;
use aquifer_record::EndMarker;

use super::{
    scene::{GROUP, Scene, at, commit, commit_as},
    *,
};
use crate::{CommitRequest, FetchOffsetsRequest};

const PRODUCER: i64 = 7;

fn scene() -> Scene {
    Scene::new(GroupConfig::default())
}

fn in_transaction(request: CommitRequest) -> CommitRequest {
    in_transaction_of(PRODUCER, request)
}

fn in_transaction_of(id: i64, request: CommitRequest) -> CommitRequest {
    let producer = TransactionalProducer { id, epoch: 0, admitted: VerificationGuard::default() };
    CommitRequest { transaction: Some(producer), ..request }
}

fn end(scene: &mut Scene, commit: bool) -> Result<(), Refusal> {
    end_of(scene, PRODUCER, commit)
}

fn end_of(scene: &mut Scene, producer_id: i64, commit: bool) -> Result<(), Refusal> {
    let marker = EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit };
    match scene.call(Request::EndTransaction { marker, transaction_version: 1 }) {
        Response::EndTransaction(ended) => ended,
        other => panic!("not the end of a transaction: {other:?}"),
    }
}

/// The offset of `t-0`, and whether a fetch of stable offsets reports it as unstable.
fn offset(scene: &Scene) -> (i64, bool) {
    let partitions = Some(vec![at("t", 0)]);
    let request =
        FetchOffsetsRequest { group_id: GROUP.into(), partitions, require_stable: true, member: None };
    match scene.shard.run_query(Query::Offsets(request), scene.now()) {
        View::Offsets(Some(offsets)) => (offsets[0].offset, offsets[0].unstable),
        other => panic!("not offsets: {other:?}"),
    }
}

#[test]
fn offsets_of_a_transaction_count_once_it_is_committed() {
    for restarts in [false, true] {
        let mut scene = scene();
        scene.commit(commit("t", 0, 5)).expect("committed");
        assert_eq!(scene.commit(in_transaction(commit("t", 0, 9))), Ok(vec![Ok(())]));
        if restarts {
            scene.restart();
        }
        assert_eq!(offset(&scene), (5, true));
        assert_eq!(end(&mut scene, true), Ok(()));
        assert_eq!(offset(&scene), (9, false));
        scene.restart();
        assert_eq!(offset(&scene), (9, false));
    }
}

#[test]
fn offsets_of_an_aborted_transaction_are_forgotten() {
    let mut scene = scene();
    scene.commit(in_transaction(commit("t", 0, 9))).expect("taken");
    assert_eq!(offset(&scene), (-1, true));
    assert_eq!(end(&mut scene, false), Ok(()));
    assert_eq!(offset(&scene), (-1, false));
    scene.restart();
    assert_eq!(offset(&scene), (-1, false));
}

#[test]
fn a_transaction_stays_open_if_the_log_rejects_its_end() {
    let mut scene = scene();
    scene.commit(in_transaction(commit("t", 0, 9))).expect("taken");
    scene.refuse_writes = true;
    assert_eq!(end(&mut scene, true), Err(Refusal::NotAvailable));
    assert_eq!(offset(&scene), (-1, true));
    scene.refuse_writes = false;
    assert_eq!(end(&mut scene, true), Ok(()));
    assert_eq!(offset(&scene), (9, false));
}

#[test]
fn a_transactional_offset_does_not_override_a_later_commit_or_group_deletion() {
    let mut scene = scene();
    scene.commit(in_transaction(commit("t", 0, 9))).expect("taken");
    scene.advance(10);
    scene.commit(commit("t", 0, 20)).expect("committed");
    end(&mut scene, true).expect("ended");
    assert_eq!(offset(&scene), (20, false));
    scene.commit(in_transaction(commit("t", 0, 30))).expect("taken");
    assert_eq!(scene.call(Request::Delete(GROUP.into())), Response::Delete(Ok(())));
    end(&mut scene, true).expect("ended");
    assert_eq!(offset(&scene), (-1, false));
    scene.restart();
    assert_eq!(offset(&scene), (-1, false));
}

#[test]
fn the_newest_record_of_a_partition_has_its_newest_offset_although_a_checkpoint_came_between() {
    for checkpoint in 0..=2 {
        let mut scene = scene();
        scene.commit(commit("t", 0, 5)).expect("committed");
        scene.commit(in_transaction(commit("t", 0, 9))).expect("taken");
        let before = scene.log.len();
        scene.checkpoint = checkpoint;
        end(&mut scene, true).expect("ended");
        assert_eq!(
            scene.log.len() - before,
            usize::from(checkpoint > 0),
            "written again only if it has to be"
        );
        assert_eq!(offset(&scene), (9, false));
    }
}

#[test]
fn the_later_of_two_transactional_offsets_in_one_millisecond_wins_in_any_commit_order() {
    for (order, restarts) in [([1, 2], false), ([2, 1], false), ([1, 2], true), ([2, 1], true)] {
        let mut scene = scene();
        scene.commit(in_transaction_of(1, commit("t", 0, 9))).expect("taken");
        scene.commit(in_transaction_of(2, commit("t", 0, 12))).expect("taken");
        for producer_id in order {
            if restarts {
                scene.restart();
            }
            end_of(&mut scene, producer_id, true).expect("ended");
        }
        assert_eq!(offset(&scene), (12, false), "{order:?}");
        scene.restart();
        assert_eq!(offset(&scene), (12, false), "{order:?}");
    }
}

#[test]
fn a_later_offset_is_rewritten_after_an_earlier_one_so_that_compaction_keeps_it() {
    let mut scene = scene();
    scene.commit(in_transaction_of(1, commit("t", 0, 9))).expect("taken");
    scene.checkpoint = 2;
    scene.commit(in_transaction_of(2, commit("t", 0, 12))).expect("taken");
    for producer_id in [1, 2] {
        let before = scene.log.len();
        end_of(&mut scene, producer_id, true).expect("ended");
        assert_eq!(scene.log.len() - before, 1, "compaction keeps the last record");
    }
    assert_eq!(offset(&scene), (12, false));
}

#[test]
fn a_group_with_an_open_transaction_does_not_expire() {
    let mut scene = scene();
    scene.commit(in_transaction(commit("t", 0, 9))).expect("taken");
    scene.advance(30 * 24 * 60 * 60 * 1000);
    assert_eq!(offset(&scene), (-1, true));
}

#[test]
fn members_commit_in_a_transaction_in_their_generation_and_old_producers_without_one() {
    let mut scene = scene();
    let member = scene.stable(&["a"]).remove(0);
    assert_eq!(scene.commit(in_transaction(commit_as(&member, "t", 5))), Ok(vec![Ok(())]));
    assert_eq!(scene.commit(in_transaction(commit("t", 0, 6))), Ok(vec![Ok(())]), "it names no member");
    let stale = CommitRequest { generation_id: 0, ..commit_as(&member, "t", 7) };
    assert_eq!(scene.commit(in_transaction(stale)), Err(GroupError::IllegalGeneration));
}
