//! Kept points: which objects they hold, how they are thinned, and their limits.

use aquifer_image::*;
use aquifer_types::{LogIndex, NodeId, ObjectId};

use crate::fixture::*;
use crate::points::publish_at;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;

/// Also checks that the result survives a snapshot and a delta, which rebuild the index of the holds.
pub(crate) fn keep(cluster: &mut Cluster, now_ms: i64, step: KeepStep) {
    let before = cluster.image.clone();
    cluster.ok(KeepPoints { now_ms, step });
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).expect("just encoded"), cluster.image);
    let delta = encode_delta(&cluster.image, &before);
    assert_eq!(decode_delta(&delta, &before).expect("just encoded"), cluster.image);
}

fn declare(cluster: &mut Cluster, node: NodeId, keep_ms: i64, retention_ms: i64) {
    let default_cleanup = Cleanup { retention_ms: Some(retention_ms), ..Cleanup::default() };
    let settings = KeepSettings { writes_points: true, keep_ms, default_cleanup };
    let broker_epoch = cluster.epoch(node);
    keep(cluster, 0, KeepStep::Declare { node, broker_epoch, settings, undo_ms: DAY_MS });
}

pub(crate) fn before_change(cluster: &mut Cluster, topic: &str, reason: KeepReason, now_ms: i64) {
    let changes = vec![(Some(cluster.topic(topic)), reason)];
    keep(cluster, now_ms, KeepStep::BeforeChange { changes, undo_ms: DAY_MS, wait_ms: 3_000 });
}

pub(crate) fn kept(cluster: &Cluster) -> Vec<LogIndex> {
    cluster.image.kept_points().map(|kept| kept.point.id).collect()
}

/// The unreferenced objects that no kept point holds.
pub(crate) fn deletable(cluster: &Cluster) -> Vec<ObjectId> {
    cluster.image.marked_until(i64::MAX).collect()
}

#[test]
fn an_object_is_held_until_the_last_point_that_has_it_ends() {
    let mut cluster = Cluster::new();
    let stream = cluster.data(0);
    declare(&mut cluster, NODE, DAY_MS, DAY_MS);
    let old = cluster.commit(vec![range(stream, 0, 10)]);
    publish_at(&mut cluster, 0);
    let newer = cluster.commit(vec![range(stream, 10, 20)]);
    publish_at(&mut cluster, 2 * HOUR_MS);
    publish_at(&mut cluster, 2 * HOUR_MS + MINUTE_MS);
    let between_points = cluster.commit(vec![range(stream, 20, 30)]);
    cluster.ok(cluster.trim(stream, 30));
    assert_eq!((deletable(&cluster), cluster.image.held_bytes()), (vec![between_points], 20_000));

    // The newest point is thinned out, and hands its objects to the older ones.
    keep(&mut cluster, 4 * HOUR_MS, KeepStep::Expire);
    assert_eq!((kept(&cluster).len(), deletable(&cluster)), (2, vec![between_points]));
    keep(&mut cluster, DAY_MS, KeepStep::Expire);
    assert_eq!((kept(&cluster).len(), deletable(&cluster)), (1, vec![between_points]));
    keep(&mut cluster, 2 * DAY_MS, KeepStep::Expire);
    assert_eq!((deletable(&cluster), cluster.image.held_bytes()), (vec![old, newer, between_points], 0));
}

#[test]
fn a_week_of_points_is_thinned_with_their_age() {
    let mut cluster = Cluster::new();
    declare(&mut cluster, NODE, 7 * DAY_MS, DAY_MS);
    // The lower value of another broker ends no point.
    declare(&mut cluster, OTHER, 0, DAY_MS);
    let end_ms = 9 * DAY_MS;
    for now_ms in (0..=end_ms).step_by(5 * MINUTE_MS as usize) {
        publish_at(&mut cluster, now_ms);
        cluster.ok(KeepPoints { now_ms, step: KeepStep::Expire });
    }
    let ages: Vec<_> = cluster.image.kept_points().rev().map(|kept| end_ms - kept.point.at_ms).collect();
    assert!(ages.len() <= 2 + 6 + 24 + 7 && ages.last() >= Some(&(6 * DAY_MS)), "{ages:?}");
    for pair in ages.windows(2) {
        let period_ms = [10 * MINUTE_MS, HOUR_MS, DAY_MS].into_iter().rfind(|from| pair[1] >= *from);
        assert!(pair[1] - pair[0] <= period_ms.unwrap_or(5 * MINUTE_MS), "{pair:?}");
    }
}

#[test]
fn a_change_keeps_two_points_that_hold_only_the_objects_of_its_topic() {
    let mut cluster = Cluster::new();
    cluster.ok(create_topic("other", &[NODE]));
    let (stream, other) = (cluster.data(0), cluster.partition("other", 0).data);
    let foreign = cluster.commit(vec![range(other, 0, 10)]);
    let published = publish_at(&mut cluster, 0);
    let last_writes = cluster.commit(vec![range(stream, 0, 10)]);
    before_change(&mut cluster, "t", KeepReason::Retention, 1_000);
    let fresh = publish_at(&mut cluster, 1_100);
    publish_at(&mut cluster, 1_200);
    cluster.ok(cluster.trim(stream, 10));
    cluster.ok(cluster.trim(other, 10));
    assert_eq!((kept(&cluster), deletable(&cluster)), (vec![published, fresh], vec![foreign]));

    keep(&mut cluster, DAY_MS, KeepStep::Expire);
    assert!(cluster.image.is_held(last_writes));
    keep(&mut cluster, DAY_MS + 1_000, KeepStep::Expire);
    assert_eq!((kept(&cluster), deletable(&cluster)), (vec![], vec![foreign, last_writes]));
}

#[test]
fn a_point_that_the_change_has_not_waited_for_is_not_kept() {
    let mut cluster = Cluster::new();
    let published = publish_at(&mut cluster, 0);
    before_change(&mut cluster, "t", KeepReason::DeleteRecords, 1_000);
    let topics = [Some(cluster.topic("t"))].into();
    keep(&mut cluster, 1_000, KeepStep::StopWaiting { topics });
    publish_at(&mut cluster, 1_100);
    assert_eq!(kept(&cluster), [published]);
}

#[test]
fn a_default_counts_for_topics_that_inherit_only_a_part_of_it() {
    let compacted = Cleanup { is_compacted: true, ..Cleanup::default() };
    let shorter = Cleanup { retention_ms: Some(1), ..compacted };
    assert_eq!(
        (compacted.loss_by(shorter), compacted.loss_by_default(shorter)),
        (None, Some(KeepReason::Retention))
    );
    let deleting = Cleanup { has_retention: true, ..compacted };
    assert_eq!(compacted.loss_by(deleting), None);
    assert_eq!(compacted.loss_by_default(deleting), Some(KeepReason::CleanupPolicy));
    assert_eq!((shorter.loss_by_default(compacted), deleting.loss_by_default(compacted)), (None, None));
}

#[test]
fn a_claim_holds_what_was_released_between_its_point_and_the_change() {
    let mut cluster = Cluster::new();
    let stream = cluster.data(0);
    let shared = cluster.commit(vec![range(stream, 0, 10), range(cluster.data(1), 0, 10)]);
    let own = cluster.commit(vec![range(stream, 10, 20)]);
    publish_at(&mut cluster, 0);
    cluster.ok(cluster.trim(stream, 20));
    before_change(&mut cluster, "t", KeepReason::DeleteRecords, 1_000);
    assert!(cluster.image.is_held(shared) && cluster.image.is_held(own));
}

#[test]
fn routine_deletions_reach_a_limit_and_leave_room_for_an_administrators_change() {
    let mut cluster = Cluster::new();
    for now_ms in (0..HOUR_MS).step_by(5_000) {
        before_change(&mut cluster, "t", KeepReason::DeleteRecords, now_ms);
        publish_at(&mut cluster, now_ms);
    }
    let routine = kept(&cluster).len();
    assert!((MAX_KEPT_CHANGES..=2 * MAX_KEPT_CHANGES).contains(&routine), "{routine}");
    before_change(&mut cluster, "t", KeepReason::Retention, HOUR_MS);
    publish_at(&mut cluster, HOUR_MS);
    assert_eq!(kept(&cluster).len(), routine + 2);
}

#[test]
fn only_a_broker_that_starts_with_a_lower_default_keeps_the_whole_cluster() {
    let mut cluster = Cluster::new();
    let point = publish_at(&mut cluster, 0);
    declare(&mut cluster, NODE, 0, DAY_MS);
    declare(&mut cluster, NODE, 0, 2 * DAY_MS);
    assert_eq!(kept(&cluster), []);
    declare(&mut cluster, NODE, 0, HOUR_MS);
    assert!(cluster.image.kept_point(point).is_some_and(KeptPoint::is_whole));
}

#[test]
fn the_deletion_of_a_held_object_marks_its_points_as_incomplete() {
    let mut cluster = Cluster::new();
    declare(&mut cluster, NODE, DAY_MS, DAY_MS);
    publish_at(&mut cluster, 0);
    let object = cluster.commit(vec![range(cluster.data(0), 0, 10)]);
    publish_at(&mut cluster, 1_000);
    publish_at(&mut cluster, 2_000);
    cluster.ok(cluster.trim(cluster.data(0), 10));
    cluster.ok(RemoveObjects { objects: vec![object] });
    let erased: Vec<_> = cluster.image.kept_points().map(|kept| kept.erased_objects).collect();
    assert_eq!((erased, cluster.image.held_bytes()), (vec![0, 1, 1], 0));
}

#[test]
fn no_point_is_kept_below_the_level() {
    let mut cluster = Cluster::at_level(Level(Level::KEPT_POINTS.0 - 1));
    cluster.refused(KeepPoints { now_ms: 0, step: KeepStep::Expire });
}
