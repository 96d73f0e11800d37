//! Restore points: what they contain, and which objects they protect.

use std::sync::Arc;

use aquifer_image::*;
use aquifer_types::{LogIndex, NodeId};

use crate::fixture::*;

pub(crate) fn step(cluster: &Cluster, node: NodeId, step: PointStep) -> Command {
    TakePoint { node, broker_epoch: cluster.epoch(node), step }.into()
}

fn begin(cluster: &mut Cluster) -> LogIndex {
    cluster.ok(step(cluster, NODE, PointStep::Begin { now_ms: 5 }));
    cluster.image.applied()
}

fn reach(cluster: &mut Cluster, id: LogIndex, stage: Stage) {
    for node in [NODE, OTHER] {
        cluster.ok(step(cluster, node, PointStep::Reached(id, stage)));
    }
}

/// Takes a point while nothing else happens.
pub(crate) fn publish(cluster: &mut Cluster) -> LogIndex {
    publish_at(cluster, 5)
}

/// The same for a point that begins at this time.
pub(crate) fn publish_at(cluster: &mut Cluster, now_ms: i64) -> LogIndex {
    cluster.ok(step(cluster, NODE, PointStep::Begin { now_ms }));
    let id = cluster.image.applied();
    reach(cluster, id, Stage::Uploaded(Boundary { trims: id, commits: id }));
    cluster.ok(step(cluster, NODE, PointStep::Publish(id)));
    id
}

/// A cluster with an open point, whose entries are replayed as by the journal's writer.
struct Recorded {
    cluster: Cluster,
    id: LogIndex,
    replay: PointReplay,
}

impl Recorded {
    fn begin(mut cluster: Cluster) -> Self {
        let id = begin(&mut cluster);
        Self { replay: PointReplay::new(id, cluster.image.clone()), id, cluster }
    }

    fn ok(&mut self, command: impl Into<Command>) -> LogIndex {
        let command = command.into();
        self.cluster.ok(command.clone());
        self.replay.push(self.cluster.image.applied(), Arc::new(command));
        self.cluster.image.applied()
    }

    fn reach(&mut self, stage: Stage) {
        for node in [NODE, OTHER] {
            self.ok(step(&self.cluster, node, PointStep::Reached(self.id, stage)));
        }
    }

    /// Moves the empty partition 0 of `t`.
    fn hand_over(&mut self, node: NodeId, to: NodeId) {
        let topic = self.cluster.topic("t");
        let moves = vec![MovePartition { topic, index: 0, to: Some(to), replicas: None }];
        let asked_at = self.ok(MovePartitions { moves });
        let partitions = vec![HandedOver { topic, index: 0, asked_at, end: 0 }];
        self.ok(HandOver { node, broker_epoch: self.cluster.epoch(node), partitions });
    }

    fn commit(&mut self, first: u64, end: u64) -> LogIndex {
        let (object, broker_epoch) = (self.cluster.image.next_object(), self.cluster.epoch(NODE));
        self.ok(PrepareObjects { node: NODE, broker_epoch, count: 1, now_ms: 0, time_limit_ms: 1_000 });
        self.ok(self.cluster.commit_of(object, vec![range(self.cluster.data(0), first, end)]))
    }
}

#[test]
fn a_point_leaves_out_the_commits_and_trims_after_a_brokers_cut() {
    let mut cluster = Cluster::new();
    let stream = cluster.data(0);
    let oldest = cluster.commit(vec![range(stream, 0, 10)]);
    let mut recorded = Recorded::begin(cluster);
    let id = recorded.id;
    recorded.reach(Stage::Held);
    let commits = recorded.commit(10, 20);
    recorded.commit(20, 30);
    recorded.ok(recorded.cluster.trim(stream, 25));
    recorded.reach(Stage::Uploaded(Boundary { trims: id, commits }));

    let (running, point) = (&recorded.cluster.image, recorded.replay.finish().unwrap());
    point.check().unwrap();
    assert_eq!(point.stream(stream).map(|it| (it.start, it.end)), Some((0, 20)));
    assert_eq!(point.restore_point(), Some(Point { id, at_ms: 5 }));
    assert!(point.is_stored(oldest) && recorded.cluster.is_marked(oldest) && running.is_protected(oldest));
}

#[test]
fn a_released_object_is_protected_until_a_later_point_is_published() {
    let mut cluster = Cluster::new();
    let stream = cluster.data(0);
    let [first, second, third] = [0, 10, 20].map(|at| cluster.commit(vec![range(stream, at, at + 10)]));
    cluster.ok(cluster.trim(stream, 10));
    assert!(!cluster.image.is_protected(first), "no point needs it");

    publish(&mut cluster);
    cluster.ok(cluster.trim(stream, 20));
    let abandoned = begin(&mut cluster);
    cluster.ok(step(&cluster, NODE, PointStep::Publish(abandoned)));
    cluster.ok(step(&cluster, OTHER, PointStep::Abandon(abandoned)));
    assert!(cluster.image.is_protected(second), "an incomplete point replaces no other");
    publish(&mut cluster);
    assert!(!cluster.image.is_protected(second));

    cluster.ok(cluster.trim(stream, 30));
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
    assert!(cluster.image.is_protected(third));
    cluster.ok(step(&cluster, NODE, PointStep::Disable));
    assert!(!cluster.image.is_protected(third) && cluster.image.restore_point().is_none());
}

#[test]
fn a_point_stays_broken_until_a_later_point_is_published() {
    let mut cluster = Cluster::new();
    let (older, newest) = (publish(&mut cluster), publish(&mut cluster));
    cluster.ok(step(&cluster, NODE, PointStep::Broken(older)));
    assert!(!cluster.image.is_point_broken(), "a late report names a replaced point");

    let broken = step(&cluster, NODE, PointStep::Broken(newest));
    assert_eq!(broken.level(), Level::STORE_SAFETY);
    cluster.ok(broken);
    let abandoned = begin(&mut cluster);
    cluster.ok(step(&cluster, NODE, PointStep::Abandon(abandoned)));
    assert!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap().is_point_broken());
    publish(&mut cluster);
    assert!(!cluster.image.is_point_broken());
}

#[test]
fn at_level_10_a_handover_abandons_a_point_only_until_all_brokers_have_cut() {
    for (stage, survives) in [(Stage::Held, false), (Stage::Cut, true)] {
        let features = vec![(features::AQUIFER_VERSION.to_owned(), Level::RECOVERY.0)];
        let mut recorded =
            Recorded::begin(Cluster::begun_by(Bootstrap { features, ..Bootstrap::new(CLUSTER) }, register));
        let ready = step(&recorded.cluster, NODE, PointStep::Reached(recorded.id, Stage::Ready));
        assert!(recorded.cluster.image.check_level(&ready).is_err());
        recorded.reach(stage);
        recorded.hand_over(NODE, OTHER);
        assert_eq!(recorded.cluster.image.open_point().is_some(), survives, "{stage:?}");
    }
}

#[test]
fn a_point_has_the_records_of_a_new_leader_only_if_the_handover_preceded_the_barrier() {
    for (stage, is_before_cut, end) in
        [(Stage::Ready, true, Some(10)), (Stage::Held, false, Some(0)), (Stage::Held, true, None)]
    {
        let mut recorded = Recorded::begin(Cluster::new());
        recorded.hand_over(NODE, OTHER);
        recorded.reach(stage);
        recorded.hand_over(OTHER, NODE);
        recorded.reach(Stage::Held);
        let (before, after) = (recorded.cluster.image.applied(), recorded.commit(0, 10));
        recorded.reach(Stage::Uploaded(Boundary {
            trims: before,
            commits: if is_before_cut { after } else { before },
        }));
        let point = recorded.replay.finish().ok();
        assert_eq!(point.map(|point| point.stream(recorded.cluster.data(0)).unwrap().end), end);
    }
}

#[test]
fn a_replay_that_waits_for_a_slow_broker_does_not_keep_the_later_commits_of_others() {
    let mut recorded = Recorded::begin(Cluster::new());
    recorded.reach(Stage::Held);
    recorded.ok(step(
        &recorded.cluster,
        NODE,
        PointStep::Reached(recorded.id, Stage::Uploaded(Boundary::default())),
    ));
    let (object, broker_epoch) = (recorded.cluster.image.next_object(), recorded.cluster.epoch(NODE));
    let prepared =
        recorded.ok(PrepareObjects { node: NODE, broker_epoch, count: 1, now_ms: 0, time_limit_ms: 1_000 });
    let commit = Arc::new(Command::from(
        recorded.cluster.commit_of(object, vec![range(recorded.cluster.data(0), 0, 10)]),
    ));
    recorded.replay.push(prepared.next(), Arc::clone(&commit));
    assert!(recorded.replay.running().is_stored(object));
    assert_eq!(Arc::strong_count(&commit), 1);
}

#[test]
fn a_point_needs_every_leader() {
    let mut cluster = Cluster::new();
    let id = begin(&mut cluster);
    cluster.ok(register(NodeId(3), 33));
    cluster.ok(create_topic("late", &[NodeId(3)]));
    reach(&mut cluster, id, Stage::Cut);
    assert!(cluster.image.open_point().is_none(), "nobody has cut the new partition");

    cluster.ok(FenceBroker { node: NodeId(3), broker_epoch: cluster.epoch(NodeId(3)) });
    let refused = cluster.refused(step(&cluster, NODE, PointStep::Begin { now_ms: 0 }));
    assert_eq!(refused.to_string(), "there is no serving leader for 1 partition");
}

#[test]
fn a_restarted_broker_cannot_complete_the_part_of_its_previous_process() {
    let mut cluster = Cluster::new();
    let id = begin(&mut cluster);
    cluster.ok(register(OTHER, 99));
    reach(&mut cluster, id, Stage::Uploaded(Boundary::default()));
    assert!(!cluster.image.open_point().unwrap().is_complete());
}
