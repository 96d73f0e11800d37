use aquifer_image::features::newest_levels;
use aquifer_image::{
    Bootstrap, Command, CreateTopic, Endpoint, OpenSegment, RegisterBroker, SecurityProtocol,
};
use aquifer_types::{ClusterId, DiskId, TopicId};
use uuid::Uuid;

use super::TestResult::{Failed, Passed, Unknown};
use super::*;

const WORKING: WorkReport =
    WorkReport { brokers: Passed, controller: Passed, store: Passed, commits: Passed, interval_ms: 250 };
const IDLE: WorkReport = WorkReport { store: Unknown, commits: Unknown, ..WORKING };
const NO_NETWORK: WorkReport = WorkReport { brokers: Failed, commits: Failed, ..WORKING };
const NO_CONTROLLER: WorkReport = WorkReport { controller: Failed, ..WORKING };
const NO_STORE: WorkReport = WorkReport { store: Failed, ..WORKING };
const NO_COMMITS: WorkReport = WorkReport { commits: Failed, ..WORKING };

/// A controller that receives heartbeats and applies every ruling.
struct Cluster {
    image: Image,
    fitness: Fitness,
    now_ms: u64,
}

impl Cluster {
    fn new(brokers: u32) -> Self {
        Self::at_levels(brokers, newest_levels())
    }

    fn at_levels(brokers: u32, features: Vec<(String, i16)>) -> Self {
        let mut cluster = Self { image: Image::new(), fitness: Fitness::default(), now_ms: 0 };
        cluster.apply(Bootstrap { features, ..Bootstrap::new(ClusterId(Uuid::from_u128(1))) });
        (1..=brokers).for_each(|node| cluster.register(node));
        cluster
    }

    fn apply(&mut self, command: impl Into<Command>) {
        self.image.apply(self.image.applied().next(), &command.into()).expect("the command is valid");
    }

    fn register(&mut self, node: u32) {
        let (listener, host) = ("PLAINTEXT".to_owned(), "localhost".to_owned());
        let endpoint = Endpoint { listener, host, port: 9092, security: SecurityProtocol::Plaintext };
        let incarnation = Uuid::from_u128(self.image.applied().get().into());
        self.apply(RegisterBroker::new(NodeId(node), incarnation, vec![endpoint], None));
    }

    /// The brokers send these reports, in the order of their ids. Returns the rulings, each with its second.
    fn run(&mut self, seconds: u64, reports: &[WorkReport]) -> Vec<String> {
        let mut rulings = Vec::new();
        for elapsed_ms in (0..seconds * 1_000).step_by(250) {
            self.now_ms += 250;
            for (broker, report) in self.image.brokers().zip(reports) {
                if elapsed_ms % u64::from(report.interval_ms) == 0 {
                    self.fitness.heard(broker.node, broker.epoch, *report, self.now_ms);
                }
            }
            let second = elapsed_ms / 1_000;
            match self.fitness.due(&self.image, self.now_ms) {
                Some(Ruling::Mark(mark)) => {
                    rulings.push(format!("{second} s: mark {} {:?}", mark.node, mark.symptom));
                    self.apply(mark);
                }
                Some(Ruling::Fence(fence, _)) => {
                    rulings.push(format!("{second} s: fence {}", fence.node));
                    self.apply(fence);
                }
                None => {}
            }
        }
        rulings
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_broker_without_a_network_is_marked_then_fenced_and_returns_after_its_probation() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(60, &[NO_NETWORK, IDLE, IDLE]), ["5 s: mark 1 Some(NoNetwork)", "6 s: fence 1"]);
    assert_eq!(cluster.run(60, &[WORKING; 3]), NOTHING, "the fenced process proves nothing");
    cluster.register(1);
    assert_eq!(cluster.run(60, &[WORKING; 3]), ["30 s: mark 1 None"]);
}

#[test]
fn a_broker_without_the_store_is_marked_but_not_fenced_and_each_relapse_doubles_its_probation() {
    let mut cluster = Cluster::new(2);
    for seconds in [30, 60, 120] {
        assert_eq!(cluster.run(60, &[NO_STORE, WORKING]), ["5 s: mark 1 Some(NoStore)"]);
        assert_eq!(cluster.run(200, &[WORKING; 2]), [format!("{seconds} s: mark 1 None")]);
    }
}

#[test]
fn a_fault_that_comes_and_goes_keeps_the_mark() {
    let mut cluster = Cluster::new(3);
    cluster.run(10, &[NO_STORE, WORKING, WORKING]);
    for _ in 0..10 {
        assert_eq!(cluster.run(20, &[WORKING; 3]), NOTHING);
        assert_eq!(cluster.run(1, &[NO_STORE, WORKING, WORKING]), NOTHING);
    }
}

#[test]
fn no_broker_is_blamed_for_a_fault_that_most_brokers_have() {
    for fault in [NO_NETWORK, NO_CONTROLLER, NO_STORE, NO_COMMITS] {
        assert_eq!(Cluster::new(3).run(60, &[fault; 3]), NOTHING);
        assert_eq!(Cluster::new(5).run(60, &[fault, fault, fault, WORKING, WORKING]), NOTHING);
    }
}

#[test]
fn no_broker_is_blamed_for_a_fault_that_the_others_have_now_and_then() {
    let mut cluster = Cluster::new(3);
    for _ in 0..10 {
        assert_eq!(cluster.run(1, &[NO_STORE; 3]), NOTHING);
        assert_eq!(cluster.run(9, &[NO_STORE, WORKING, WORKING]), NOTHING);
    }
}

#[test]
fn a_broker_that_reaches_only_other_brokers_is_fenced_also_with_rare_heartbeats() {
    let reports = [NO_CONTROLLER, WORKING, WORKING].map(|report| WorkReport { interval_ms: 3_000, ..report });
    assert_eq!(Cluster::new(3).run(60, &reports), ["7 s: mark 1 Some(NoNetwork)", "12 s: fence 1"]);
}

#[test]
fn a_broker_without_the_store_and_without_a_wal_is_fenced_if_it_leads_partitions() {
    let mut cluster = Cluster::new(3);
    let (name, id) = ("t".to_owned(), TopicId(Uuid::from_u128(7)));
    cluster.apply(CreateTopic {
        name,
        id,
        replication_factor: 1,
        configs: Vec::new(),
        leaders: vec![NodeId(1)],
    });
    assert_eq!(cluster.run(60, &[NO_STORE, WORKING, WORKING]), ["5 s: mark 1 Some(NoStore)", "6 s: fence 1"]);
}

#[test]
fn a_broker_without_the_store_still_counts_as_a_mirror() {
    let mut cluster = Cluster::new(3);
    cluster.run(10, &[NO_STORE, WORKING, WORKING]);
    assert_eq!(
        cluster.run(10, &[NO_STORE, NO_NETWORK, WORKING]),
        ["5 s: mark 2 Some(NoNetwork)", "6 s: fence 2"]
    );
}

#[test]
fn a_minority_is_blamed_together() {
    let rulings = Cluster::new(5).run(60, &[NO_STORE, NO_STORE, WORKING, WORKING, WORKING]);
    assert_eq!(rulings, ["5 s: mark 1 Some(NoStore)", "5 s: mark 2 Some(NoStore)"]);
}

#[test]
fn idle_brokers_are_no_evidence_and_are_asked_to_test_the_store() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(60, &[NO_COMMITS, IDLE, IDLE]), NOTHING);
    assert!(!cluster.fitness.needs_store_tests(&cluster.image, cluster.now_ms));
    assert_eq!(cluster.run(60, &[NO_STORE, IDLE, IDLE]), NOTHING);
    assert!(cluster.fitness.needs_store_tests(&cluster.image, cluster.now_ms));
    cluster.run(10, &[NO_STORE, WORKING, WORKING]);
    assert!(!cluster.fitness.needs_store_tests(&cluster.image, cluster.now_ms), "the broker is marked");
}

#[test]
fn a_broker_that_cannot_commit_is_fenced_unless_another_fault_explains_it() {
    let rulings = Cluster::new(3).run(60, &[NO_COMMITS, WORKING, IDLE]);
    assert_eq!(rulings, ["5 s: mark 1 Some(NoCommits)", "6 s: fence 1"]);
    assert_eq!(Cluster::new(2).run(60, &[NO_COMMITS, WORKING]), NOTHING, "the other broker needs a mirror");

    let in_outage = [WorkReport { commits: Failed, ..NO_STORE }, NO_STORE, NO_STORE];
    assert_eq!(Cluster::new(3).run(60, &in_outage), NOTHING);
    let beside_sick_mirror = [NO_COMMITS, NO_NETWORK, WORKING, WORKING, WORKING];
    assert_eq!(Cluster::new(5).run(10, &beside_sick_mirror), ["5 s: mark 2 Some(NoNetwork)", "6 s: fence 2"]);
}

#[test]
fn a_broker_with_the_only_copy_of_its_wal_is_not_fenced() {
    let mut cluster = Cluster::new(3);
    let (node, disk) = (NodeId(1), DiskId(Uuid::from_u128(1)));
    let broker_epoch = cluster.image.broker_epoch(node).expect("it is registered");
    cluster.apply(OpenSegment { node, broker_epoch, disk, members: Vec::new(), needed: 1 });
    assert_eq!(cluster.run(60, &[NO_NETWORK, WORKING, WORKING]), ["5 s: mark 1 Some(NoNetwork)"]);
}

#[test]
fn an_excuse_restarts_the_time_and_earlier_levels_have_no_marks() {
    let mut cluster = Cluster::new(3);
    for _ in 0..5 {
        assert_eq!(cluster.run(4, &[NO_NETWORK, WORKING, WORKING]), NOTHING);
        cluster.fitness.excuse_all();
    }
    assert_eq!(Cluster::at_levels(3, Vec::new()).run(60, &[NO_NETWORK, WORKING, WORKING]), NOTHING);
}
