//! Offsets of topics that are deleted with a grace period.

use aquifer_coordinator::TransactionalProducer;
use aquifer_partition::VerificationGuard;
use proptest::prelude::*;

use super::{
    scene::{GROUP, Scene, at, commit, commit_as},
    topics::{Topics, topic_id},
    *,
};
use crate::{CommitRequest, DeleteOffsetsRequest, FetchOffsetsRequest, GroupPhase, retained::retained_key};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// A group with offset 5 for `t-0`.
fn scene() -> Scene {
    let mut scene = Scene::new(GroupConfig::default());
    scene.commit(commit("t", 0, 5)).expect("committed");
    scene
}

/// A commit for partition 0 of the topic that was created as `t` for the `life`th time, and is now called `name`.
fn commit_to(name: &str, life: u8, offset: i64) -> CommitRequest {
    let mut request = commit(name, 0, offset);
    request.offsets[0].1.topic_id = topic_id("t", life);
    request
}

fn stored(scene: &Scene) -> usize {
    scene.shard.groups.values().map(|group| group.offsets.len()).sum()
}

fn is_listed(scene: &Scene) -> bool {
    matches!(scene.shard.run_query(Query::List, scene.now()), View::List(groups) if !groups.is_empty())
}

#[test]
fn offsets_are_hidden_during_the_grace_period_and_return_under_any_name() {
    for (name, restarts) in [("t", false), ("t", true), ("u", false), ("u", true)] {
        let mut scene = scene();
        scene.change_topics(|topics| topics.soft_delete("t"));
        if restarts {
            scene.restart();
        }
        assert_eq!((scene.offset("t"), scene.offsets()), (-1, vec![]));
        assert_eq!(scene.shard.progress(0).groups[0].offsets, []);
        scene.change_topics(|topics| topics.undelete(topic_id("t", 1), name));
        if restarts {
            scene.restart();
        }
        assert_eq!((scene.offset(name), scene.offsets()), (5, vec![(name.to_owned(), 5)]));
        assert_eq!(scene.shard.progress(1).groups[0].offsets[0].partition, at(name, 0));
        assert_eq!(stored(&scene), 1);
    }
}

#[test]
fn offsets_without_a_topic_id_in_their_record_return() {
    for is_running in [false, true] {
        let mut scene = scene();
        scene.commit(CommitRequest { retention_ms: Some(DAY_MS), ..commit("t", 0, 6) }).expect("committed");
        scene.log.iter_mut().for_each(|record| record.topic_id = None);
        scene.restart();
        if is_running {
            scene.change_topics(|topics| topics.soft_delete("t"));
        } else {
            scene.topics.soft_delete("t");
        }
        scene.restart();
        scene.change_topics(|topics| topics.create("t", 2));
        scene.change_topics(|topics| topics.undelete(topic_id("t", 1), "u"));
        scene.restart();
        assert_eq!(scene.offsets(), [("u".to_owned(), 6)]);
    }
}

#[test]
fn a_checkpoint_contains_the_retained_offsets() {
    let mut scene = scene();
    scene.change_topics(|topics| topics.soft_delete("t"));
    scene.log = scene.shard.slice(None, usize::MAX).records;
    scene.topics.undelete(topic_id("t", 1), "t");
    scene.restart();
    assert_eq!(scene.offset("t"), 5);
}

#[test]
fn a_purge_removes_the_offsets_from_the_log() {
    for is_running in [false, true] {
        let mut scene = scene();
        scene.change_topics(|topics| topics.soft_delete("t"));
        let in_grace = Arc::clone(&scene.topics.image);
        if is_running {
            scene.change_topics(|topics| topics.purge(topic_id("t", 1)));
        } else {
            scene.topics.purge(topic_id("t", 1));
            scene.restart();
        }
        assert_eq!(stored(&scene), 0);
        scene.topics.image = in_grace;
        scene.restart();
        assert_eq!(stored(&scene), 0, "the log has the tombstone");
    }
}

/// Two topics exchange their names, while the coordinator sees only the last image.
fn exchange(scene: &mut Scene) {
    scene.change_topics(|topics| {
        topics.soft_delete("t");
        topics.soft_delete("other");
        topics.undelete(topic_id("t", 1), "other");
        topics.undelete(topic_id("other", 1), "t");
    });
}

#[test]
fn a_move_that_is_torn_at_any_record_loses_no_offset() {
    for (torn, restarts) in (0..8).flat_map(|torn| [(torn, false), (torn, true)]) {
        let mut scene = scene();
        scene.commit(commit("other", 0, 9)).expect("committed");
        (scene.refuse_writes, scene.torn_records) = (true, torn);
        exchange(&mut scene);
        assert_eq!((scene.offset("t"), scene.offset("other")), (9, 5), "before the move is repeated");
        scene.refuse_writes = false;
        if restarts {
            scene.restart();
        } else {
            scene.shard.next_expiry_ms = 0;
            scene.advance(1);
            assert_eq!(scene.shard.progress(2).groups[0].offsets[0].offset, 5, "the move was repeated");
        }
        assert_eq!((scene.offset("t"), scene.offset("other"), stored(&scene)), (9, 5, 2), "{torn}");
    }
}

#[test]
fn fetches_follow_the_image_before_a_move_is_durable() {
    let mut scene = scene();
    scene.durable = Some(1);
    scene.change_topics(|topics| topics.soft_delete("t"));
    assert_eq!((scene.offset("t"), scene.offsets()), (-1, vec![]));
    scene.durable = Some(3);
    scene.change_topics(|topics| topics.undelete(topic_id("t", 1), "u"));
    assert_eq!((scene.offset("u"), scene.offsets()), (5, vec![("u".to_owned(), 5)]));
}

#[test]
fn a_commit_that_races_with_the_deletion_is_retained() {
    let mut scene = scene();
    scene.change_topics(|topics| topics.soft_delete("t"));
    scene.change_topics(|topics| topics.create("t", 2));
    scene.commit(commit_to("t", 2, 1)).expect("committed");
    scene.commit(commit_to("t", 1, 6)).expect("committed");
    scene.change_topics(|topics| topics.undelete(topic_id("t", 1), "u"));
    assert_eq!((scene.offset("t"), scene.offset("u")), (1, 6));
}

#[test]
fn a_move_to_a_new_id_that_is_torn_at_any_record_loses_no_offset() {
    for (torn, sees_deletion) in (0..5).flat_map(|torn| [(torn, false), (torn, true)]) {
        let mut scene = scene();
        match sees_deletion {
            true => scene.change_topics(|topics| topics.soft_delete("t")),
            false => scene.topics.soft_delete("t"),
        }
        (scene.refuse_writes, scene.torn_records) = (true, torn);
        scene.change_topics(|topics| topics.rename(topic_id("t", 1), "u", topic_id("u", 1)));
        assert_eq!((scene.offset("t"), scene.offset("u")), (-1, 5), "before the move is repeated");
        scene.refuse_writes = false;
        scene.restart();
        assert_eq!((scene.offset("u"), stored(&scene)), (5, 1), "{torn}");
        assert_eq!(scene.shard.progress(1).groups[0].offsets[0].topic_id, Some(topic_id("u", 1)));
    }
}

#[test]
fn a_late_commit_for_a_former_id_does_not_replace_the_offset_of_a_namesake() {
    let mut scene = scene();
    scene.change_topics(|topics| {
        topics.soft_delete("t");
        topics.create("t", 2);
        topics.rename(topic_id("t", 1), "u", topic_id("u", 1));
    });
    scene.commit(commit_to("t", 2, 1)).expect("committed");
    scene.advance(1);
    scene.commit(commit_to("t", 1, 6)).expect("committed");
    scene.restart();
    assert_eq!((scene.offset("t"), scene.offset("u"), stored(&scene)), (1, 6, 2));
}

#[test]
fn offsets_of_an_open_transaction_follow_the_topic_to_its_new_id() {
    for (commit_it, expected) in [(true, 9), (false, 5)] {
        let mut scene = scene();
        scene.advance(1);
        let producer = TransactionalProducer { id: 7, epoch: 0, admitted: VerificationGuard::default() };
        scene.commit(CommitRequest { transaction: Some(producer), ..commit("t", 0, 9) }).expect("taken");
        scene.change_topics(|topics| topics.soft_delete("t"));
        scene.change_topics(|topics| topics.rename(topic_id("t", 1), "u", topic_id("u", 1)));
        let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, commit: commit_it };
        scene.call(Request::EndTransaction { marker, transaction_version: 1 });
        scene.restart();
        assert_eq!((scene.offset("u"), stored(&scene)), (expected, 1));
    }
}

#[test]
fn a_client_cannot_read_or_delete_a_retained_offset_by_its_key() {
    let mut scene = scene();
    scene.change_topics(|topics| topics.soft_delete("t"));
    let key = retained_key(topic_id("t", 1), 0);
    assert!(aquifer_image::check_topic_name(&key.topic).is_err());
    assert_eq!(scene.offset(&key.topic), -1);
    scene
        .call(Request::DeleteOffsets(DeleteOffsetsRequest { group_id: GROUP.into(), partitions: vec![key] }));
    assert_eq!(stored(&scene), 1);
}

#[test]
fn offsets_of_an_open_transaction_follow_its_outcome() {
    for (commits, ends_in_grace) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut scene = scene();
        let producer = TransactionalProducer { id: 7, epoch: 0, admitted: VerificationGuard::default() };
        scene.commit(CommitRequest { transaction: Some(producer), ..commit("t", 0, 9) }).expect("taken");
        let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, commit: commits };
        let end = |scene: &mut Scene| scene.call(Request::EndTransaction { marker, transaction_version: 1 });
        scene.change_topics(|topics| topics.soft_delete("t"));
        scene.restart();
        if ends_in_grace {
            end(&mut scene);
            assert_eq!((scene.offset("t"), stored(&scene)), (-1, 1));
        }
        scene.change_topics(|topics| topics.undelete(topic_id("t", 1), "t"));
        end(&mut scene);
        let expected = if commits { 9 } else { 5 };
        assert_eq!(scene.offset("t"), expected);
        scene.restart();
        assert_eq!((scene.offset("t"), stored(&scene)), (expected, 1));
    }
}

#[test]
fn deleting_the_group_deletes_its_retained_offsets() {
    let mut scene = scene();
    scene.change_topics(|topics| topics.soft_delete("t"));
    assert_eq!(scene.call(Request::Delete(GROUP.into())), Response::Delete(Ok(())));
    scene.topics.undelete(topic_id("t", 1), "t");
    scene.restart();
    assert_eq!((scene.offset("t"), stored(&scene)), (-1, 0));
}

#[test]
fn a_group_with_only_retained_offsets_disappears_at_the_expiry_check_and_returns_with_the_topic() {
    let mut scene = Scene::new(GroupConfig::default());
    scene.restart();
    let member = scene.stable(&["a"]).remove(0);
    scene.commit(commit_as(&member, "t", 5)).expect("committed");
    scene.leave(&[(&member.member_id, None)]);
    scene.change_topics(|topics| topics.soft_delete("t"));
    assert_eq!((is_listed(&scene), scene.phase()), (true, GroupPhase::Empty));
    scene.advance(8 * DAY_MS);
    assert_eq!((is_listed(&scene), scene.phase()), (false, GroupPhase::Dead));
    assert_eq!(scene.shard.progress(9).groups, []);
    scene.change_topics(|topics| topics.undelete(topic_id("t", 1), "t"));
    assert_eq!((is_listed(&scene), scene.phase(), scene.offset("t")), (true, GroupPhase::Empty, 5));
    scene.advance(DAY_MS);
    assert!(scene.shard.groups.is_empty(), "the retention applies again");
}

impl Scene {
    /// The offset that a fetch returns for partition 0 of a topic.
    pub(crate) fn offset(&self, topic: &str) -> i64 {
        self.fetch(Some(vec![at(topic, 0)]))[0].1
    }

    /// The topics and offsets that a fetch of all partitions returns.
    pub(crate) fn offsets(&self) -> Vec<(String, i64)> {
        self.fetch(None)
    }

    fn fetch(&self, partitions: Option<Vec<crate::TopicPartition>>) -> Vec<(String, i64)> {
        let request =
            FetchOffsetsRequest { group_id: GROUP.into(), partitions, require_stable: false, member: None };
        match self.shard.run_query(Query::Offsets(request), self.now()) {
            View::Offsets(Some(all)) => all.into_iter().map(|it| (it.partition.topic, it.offset)).collect(),
            other => panic!("not offsets: {other:?}"),
        }
    }
}

/// Applies a change to a topic, if it is possible.
fn change(topics: &mut Topics, (kind, name, life): (u8, &str, u8), created: &mut BTreeSet<u8>) {
    let id = topics.image.present_topic_id(topic_id("t", life));
    let (is_free, is_deleted) =
        (topics.image.topic_by_name(name).is_none(), topics.image.deleted_topic(id).is_some());
    match kind {
        0 | 1 if !is_free => topics.soft_delete(name),
        2 if is_free && created.insert(life) => topics.create_as(name, id),
        3 | 4 if is_free && is_deleted => topics.undelete(id, name),
        5 if is_deleted => topics.purge(id),
        6 | 7 if is_free && is_deleted => {
            let new_id = aquifer_types::TopicId(uuid::Uuid::from_u128(topics.image.applied().get().into()));
            topics.rename(id, name, new_id);
        }
        _ => {}
    }
}

proptest! {
    #[test]
    fn offsets_follow_their_topic_whichever_images_the_coordinator_sees(
        rounds in prop::collection::vec(
            (prop::collection::vec((0..8_u8, prop::sample::select(vec!["t", "u"]), 1..4_u8), 0..12), any::<bool>()),
            1..12,
        ),
    ) {
        let mut scene = scene();
        let (mut created, mut expected) = (BTreeSet::from([1]), BTreeMap::from([(topic_id("t", 1), 5)]));
        for (round, (changes, restarts)) in (10..).zip(rounds) {
            let apply = |topics: &mut Topics| changes.into_iter().for_each(|it| change(topics, it, &mut created));
            if restarts {
                apply(&mut scene.topics);
                scene.restart();
            } else {
                scene.change_topics(apply);
            }
            expected.retain(|id, _| crate::retained::knows(&scene.topics.image, *id));
            prop_assert_eq!(stored(&scene), expected.len());
            for (name, offset) in [("t", round), ("u", round + 100)] {
                let id = scene.topics.image.topic_by_name(name).map(|topic| topic.id);
                let first_id = id.map(|id| scene.topics.image.first_topic_id(id));
                prop_assert_eq!(scene.offset(name), first_id.and_then(|id| expected.get(&id).copied()).unwrap_or(-1));
                if let Some((id, first_id)) = id.zip(first_id) {
                    let mut request = commit(name, 0, offset);
                    request.offsets[0].1.topic_id = id;
                    scene.commit(request).expect("committed");
                    expected.insert(first_id, offset);
                }
            }
        }
    }
}
