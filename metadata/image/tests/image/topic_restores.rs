//! The steps of the restore of topics.

use aquifer_image::*;
use aquifer_types::{LeaderEpoch, LogIndex, ObjectId, TopicId};
use uuid::Uuid;

use crate::fixture::*;
use crate::kept::{DAY_MS, before_change, deletable, keep, kept};
use crate::points::publish_at;

fn command(step: RestoreStep) -> RestoreTopics {
    RestoreTopics { now_ms: 40, step }
}

/// Restores `t` as a topic with one partition, which starts at offset 5.
fn begin(cluster: &Cluster, point: LogIndex, name: &str) -> RestoreTopics {
    let copy = NewCopy {
        source: cluster.topic("t"),
        source_name: "t".to_owned(),
        id: TopicId(Uuid::from_u128(u128::from(cluster.image.applied().get()) << 64)),
        name: name.to_owned(),
        replication_factor: 3,
        configs: vec![("retention.ms".to_owned(), "-1".to_owned())],
        starts: vec![(5, 0)],
        bytes: 100,
    };
    command(RestoreStep::Begin { point, topics: vec![copy], accepts_missing: false })
}

struct Running {
    cluster: Cluster,
    point: LogIndex,
    restore: LogIndex,
    partition: Partition,
}

impl Running {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let point = publish_at(&mut cluster, 0);
        before_change(&mut cluster, "t", KeepReason::Retention, 0);
        publish_at(&mut cluster, 10_000);
        let begin = begin(&cluster, point, "copy");
        cluster.ok(begin.clone());
        let restore = cluster.image.applied();
        cluster.ok(begin);
        assert_eq!(cluster.image.running_restores().count(), 1, "a repeated step has no effect");
        let partition = cluster.image.running_restore(restore).expect("it has begun").copies[0].partitions[0];
        Self { cluster, point, restore, partition }
    }

    fn copied(&mut self, range: StreamRange) -> (ObjectId, RestoreTopics) {
        let object = self.cluster.prepare();
        let (restore, commit) = (self.restore, self.cluster.commit_of(object, vec![range]));
        (object, command(RestoreStep::Copied { restore, commit, leader_epoch: LeaderEpoch(7) }))
    }

    fn copy(&mut self, range: StreamRange) -> ObjectId {
        let (object, step) = self.copied(range);
        self.cluster.ok(step.clone());
        self.cluster.ok(step);
        assert_eq!(decode_snapshot(&encode_snapshot(&self.cluster.image)).as_ref(), Ok(&self.cluster.image));
        object
    }

    fn finish(&self) -> RestoreTopics {
        command(RestoreStep::Finish { restore: self.restore, leaders: vec![OTHER] })
    }

    fn state(&self) -> &RestoreState {
        &self.cluster.image.topic_restores().next().expect("it is remembered").1.state
    }
}

#[test]
fn a_topic_appears_only_when_its_copy_is_complete() {
    let mut running = Running::new();
    let Partition { data, meta, .. } = running.partition;
    // The first batch may begin before the start.
    running.copy(range(data, 3, 10));
    for offsets in [(3, 10), (11, 20)] {
        let (_, step) = running.copied(range(data, offsets.0, offsets.1));
        assert!(matches!(running.cluster.refused(step), Rejection::NotContinuous { .. }));
    }
    running.cluster.refused(running.finish());
    let taken = running.cluster.refused(create_topic("copy", &[NODE]));
    assert!(matches!(taken, Rejection::TopicBeingRestored { .. }), "{taken}");
    assert!(running.cluster.image.topic_by_name("copy").is_none());

    running.copy(range(meta, 0, 1));
    let (_, late) = running.copied(range(data, 10, 20));
    running.cluster.refused(late);
    for _ in 0..2 {
        running.cluster.ok(running.finish());
    }
    let (served, stream) = (running.cluster.partition("copy", 0), running.cluster.stream(data));
    assert_eq!((served.leader, served.leader_epoch), (Some(OTHER), LeaderEpoch(8)));
    assert_eq!((stream.start, stream.end, running.state()), (5, 10, &RestoreState::Done));
}

#[test]
fn a_restore_keeps_its_point_and_releases_everything_when_it_is_cancelled() {
    let mut running = Running::new();
    let object = running.copy(range(running.partition.data, 5, 10));
    let through = running.point;
    for step in [KeepStep::Expire, KeepStep::GiveUp { through }, KeepStep::Drop { through, topic: None }] {
        keep(&mut running.cluster, 2 * DAY_MS, step);
        assert_eq!(kept(&running.cluster), [through]);
    }
    running.cluster.ok(command(RestoreStep::Abort { restore: running.restore, reason: None }));
    keep(&mut running.cluster, 2 * DAY_MS, KeepStep::Expire);
    assert_eq!((kept(&running.cluster), deletable(&running.cluster)), (vec![], vec![object]));
    assert_eq!(running.state(), &RestoreState::Cancelled);
    running.cluster.refused(begin(&running.cluster, through, "again"));
    running.cluster.ok(create_topic("copy", &[NODE]));
}

#[test]
fn an_erasure_deadline_of_the_original_aborts_its_restore() {
    let mut running = Running::new();
    let object = running.copy(range(running.partition.data, 5, 10));
    let step = EraseStep::SetDelays(vec![(running.cluster.topic("t"), Some(80_000))]);
    running.cluster.ok(Erase { node: NODE, broker_epoch: running.cluster.epoch(NODE), now_ms: 50, step });
    assert!(matches!(running.state(), RestoreState::Failed(reason) if reason.contains("erasure")));
    assert_eq!(deletable(&running.cluster), [object]);
}

#[test]
fn a_restore_needs_a_free_name_that_is_not_internal() {
    let mut running = Running::new();
    for name in ["t", "copy", "__consumer_offsets", "no spaces"] {
        running.cluster.refused(begin(&running.cluster, running.point, name));
    }
}
