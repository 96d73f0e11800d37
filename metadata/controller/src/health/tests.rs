use aquifer_image::{Bootstrap, Command, Endpoint, FenceBroker, RegisterBroker, SecurityProtocol};
use aquifer_types::{ClusterId, TopicId};
use uuid::Uuid;

use super::*;
use crate::{CopyDelay, Usage, Vitals};

const POLL_MS: u64 = 2_000;

/// A controller that polls its brokers and applies every verdict.
struct Cluster {
    image: Image,
    health: Health,
    now_ms: u64,
}

/// A verdict: the seconds since the start of the run, the broker, and its new mark.
type Change = (u64, u32, Option<Symptom>);

impl Cluster {
    /// A cluster that has been healthy for a minute.
    fn new(brokers: u32) -> Self {
        let mut cluster = Self { image: Image::new(), health: Health::default(), now_ms: 0 };
        cluster.apply(Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        for node in 1..=brokers {
            cluster.register(node, node.into());
        }
        assert_eq!(cluster.run(60, |_, _| Some(normal())), []);
        cluster
    }

    /// Three brokers, of which broker 1 has just been marked for its disk.
    fn with_mark() -> Self {
        let mut cluster = Self::new(3);
        assert_eq!(cluster.run(16, first(|_| disk(200))), [(16, 1, Some(Symptom::SlowDisk))]);
        cluster
    }

    fn apply(&mut self, command: impl Into<Command>) {
        self.image.apply(self.image.applied().next(), &command.into()).expect("the command is valid");
    }

    fn register(&mut self, node: u32, incarnation: u128) {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        self.apply(RegisterBroker::new(NodeId(node), Uuid::from_u128(incarnation), vec![endpoint], None));
    }

    /// `report` receives the broker and the seconds since the start of the run.
    fn run(&mut self, seconds: u64, report: impl Fn(u32, u64) -> Option<LoadReport>) -> Vec<Change> {
        let mut changes = Vec::new();
        for second in (2..=seconds).step_by(2) {
            self.now_ms += POLL_MS;
            let nodes = self.image.brokers().map(|broker| broker.node);
            let reports = nodes.filter_map(|node| Some((node, report(node.0, second)?))).collect();
            self.health.observe(&self.image, &reports, self.now_ms);
            if let Some(mark) = self.health.verdict(&self.image, self.now_ms) {
                changes.push((second, mark.node.0, mark.symptom));
                self.apply(mark);
                assert!(self.health.verdict(&self.image, self.now_ms).is_none());
            }
        }
        changes
    }

    /// The seconds of normal vitals after which the mark of broker 1 is cleared.
    fn recovery_seconds(&mut self) -> u64 {
        let cleared = (1..2_000).find(|_| !self.run(2, |_, _| Some(normal())).is_empty());
        cleared.expect("the broker recovers") * 2
    }
}

fn report(disk_latency_us: Option<u64>, stalled_ms: u64) -> LoadReport {
    LoadReport {
        interval_ms: POLL_MS,
        vitals: Vitals { disk_latency_us, stalled_ms },
        ..LoadReport::default()
    }
}

fn normal() -> LoadReport {
    disk(1)
}

fn disk(latency_ms: u64) -> LoadReport {
    report(Some(latency_ms * 1_000), 0)
}

/// A stall of `stalled_ms` every `period` seconds.
fn stalls(stalled_ms: u64, period: u64, second: u64) -> LoadReport {
    report(Some(1_000), if second % period < 2 { stalled_ms } else { 0 })
}

fn writing(bytes_per_second: u64, report: LoadReport) -> LoadReport {
    let usage = Usage { written_bytes: bytes_per_second * 2, ..Usage::default() };
    LoadReport { partitions: vec![(TopicId(Uuid::from_u128(1)), vec![(0, usage)])], ..report }
}

/// Broker 1 sends `report`, and the other brokers are healthy.
fn first(report: impl Fn(u64) -> LoadReport) -> impl Fn(u32, u64) -> Option<LoadReport> {
    move |node, second| Some(if node == 1 { report(second) } else { normal() })
}

#[test]
fn a_slow_disk_stays_marked_until_it_has_been_normal_for_30_seconds() {
    let mut cluster = Cluster::with_mark();
    assert_eq!(cluster.run(300, first(|_| disk(200))), []);
    let vitals = BrokerVitals { disk_latency_ms: Some(200.0), stalled_fraction: 0.0 };
    assert_eq!((cluster.health.vitals(NodeId(1)), cluster.health.all_slow()), (Some(vitals), false));
    assert_eq!(cluster.run(300, first(|_| normal())), [(30, 1, None)]);
}

#[test]
fn a_disk_must_be_slow_both_absolutely_and_relatively() {
    assert_eq!(Cluster::new(3).run(120, first(|_| disk(20))), []);
    assert_eq!(Cluster::new(3).run(120, |node, _| Some(disk(if node == 1 { 60 } else { 20 }))), []);
}

#[test]
fn recurring_stalls_are_marked_until_they_end() {
    for (stalled_ms, period) in [(200, 2), (200, 3), (200, 5), (1_900, 4), (1_000, 6)] {
        let mut cluster = Cluster::new(3);
        let changes = cluster.run(300, first(|second| stalls(stalled_ms, period, second)));
        let due = if stalled_ms == 200 { 74..=84 } else { 14..=24 };
        let is_marked = matches!(changes[..], [(at, 1, Some(Symptom::Stalls))] if due.contains(&at));
        assert!(is_marked, "{period}: {changes:?}");
        assert_eq!(cluster.recovery_seconds(), 30);
    }
}

#[test]
fn a_minute_of_mild_stalls_marks_no_broker() {
    let busy = |second| if second % 120 < 60 { stalls(200, 2, second) } else { normal() };
    assert_eq!(Cluster::new(3).run(600, first(busy)), []);
}

#[test]
fn hiccups_and_one_long_pause_mark_no_broker() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(120, first(|second| disk(if second % 60 < 10 { 900 } else { 1 }))), []);
    assert_eq!(cluster.run(120, first(|second| stalls(1_500, 20, second))), []);
    let pause = |second| match second {
        40 => report(Some(8_000_000), 8_000),
        34 | 46 | 52 => report(Some(1_000), 110),
        _ => normal(),
    };
    assert_eq!(cluster.run(120, first(pause)), []);
}

#[test]
fn no_broker_is_marked_if_most_are_slow() {
    let mut cluster = Cluster::new(5);
    let busy = |node, second| Some(stalls(if node == 1 { 1_500 } else { 200 }, 4, second + u64::from(node)));
    assert_eq!(cluster.run(120, busy), []);
    assert!(cluster.health.all_slow());
    assert_eq!(cluster.run(60, |_, _| Some(normal())), []);
    assert!(!cluster.health.all_slow());
    let disks = |node, _| Some(disk([900, 40, 40, 1, 1][node as usize - 1]));
    assert_eq!(cluster.run(120, disks), []);
    assert!(cluster.health.all_slow());
    assert_eq!(cluster.run(60, |_, _| Some(normal())), []);
}

#[test]
fn a_missing_report_is_no_evidence() {
    let silent = |node, _| (node != 1).then(normal);
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(120, silent), []);
    assert_eq!(cluster.health.vitals(NodeId(1)), None);
    let mut cluster = Cluster::with_mark();
    assert_eq!(cluster.run(120, silent), []);
    assert_eq!(cluster.run(120, first(|_| report(None, 0))), [], "the disk was not measured");
    assert_eq!(cluster.recovery_seconds(), 30);
}

#[test]
fn stalls_are_detected_although_every_other_poll_fails() {
    let stuttering = first(|second| stalls(1_500, 4, second));
    let changes =
        Cluster::new(3).run(60, |node, second| stuttering(node, second).filter(|_| second % 4 == 0));
    assert_eq!(changes, [(20, 1, Some(Symptom::Stalls))]);
}

#[test]
fn a_mark_needs_two_healthy_peers_in_service() {
    assert_eq!(Cluster::new(2).run(120, first(|_| disk(200))), []);
    let mut cluster = Cluster::new(3);
    let broker_epoch = cluster.image.broker_epoch(NodeId(3)).expect("registered");
    cluster.apply(FenceBroker { node: NodeId(3), broker_epoch });
    assert_eq!(cluster.run(120, first(|_| disk(200))), []);
}

#[test]
fn brokers_are_marked_one_at_a_time_and_at_most_one_in_five() {
    let three_slow = |node, _| Some(disk(if node <= 3 { 200 } else { 1 }));
    let slow = Some(Symptom::SlowDisk);
    assert_eq!(Cluster::new(9).run(300, three_slow), [(16, 1, slow)]);
    assert_eq!(Cluster::new(10).run(300, three_slow), [(16, 1, slow), (48, 2, slow)]);
}

#[test]
fn an_overloaded_broker_is_left_to_the_load_balancer_first() {
    let hot = || writing(50_000_000, disk(200));
    let relieved = first(|second| if second < 60 { hot() } else { normal() });
    assert_eq!(Cluster::new(3).run(300, relieved), []);
    let slow = Some(Symptom::SlowDisk);
    assert_eq!(Cluster::new(3).run(300, first(|_| hot())), [(136, 1, slow)]);
    assert_eq!(Cluster::new(3).run(60, first(|_| writing(100_000, disk(200)))), [(16, 1, slow)]);
    let even = |node, _| Some(if node == 1 { hot() } else { writing(40_000_000, normal()) });
    assert_eq!(Cluster::new(3).run(60, even), [(16, 1, slow)]);
}

#[test]
fn the_recovery_time_doubles_after_each_relapse_up_to_an_hour() {
    let mut cluster = Cluster::new(3);
    for expected in [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600] {
        assert_eq!(cluster.run(20, first(|_| disk(200))).len(), 1);
        assert_eq!(cluster.recovery_seconds(), expected);
    }
    assert_eq!(cluster.run(3_700, first(|_| normal())), []);
    assert_eq!(cluster.run(20, first(|_| disk(200))).len(), 1);
    assert_eq!(cluster.recovery_seconds(), 30);
}

#[test]
fn an_isolated_hiccup_does_not_restart_the_recovery() {
    let hiccup = first(|second| if second == 26 { report(Some(500_000), 500) } else { normal() });
    assert_eq!(Cluster::with_mark().run(60, hiccup), [(30, 1, None)]);
}

#[test]
fn a_mark_is_cleared_when_the_peers_are_equally_slow() {
    let changes = Cluster::with_mark().run(120, |_, _| Some(disk(200)));
    assert!(matches!(changes[..], [(30..=44, 1, None)]), "{changes:?}");
}

#[test]
fn a_new_controller_adopts_the_marks_in_the_image() {
    let mut cluster = Cluster::with_mark();
    cluster.health = Health::default();
    assert!(cluster.health.verdict(&cluster.image, cluster.now_ms).is_none());
    assert_eq!(cluster.run(2, first(|_| LoadReport { interval_ms: 600_000, ..normal() })), []);
    assert_eq!(cluster.run(120, first(|_| disk(200))), []);
    cluster.health = Health::default();
    assert_eq!(cluster.recovery_seconds(), 30);
}

#[test]
fn a_mark_that_an_operator_cleared_needs_fresh_evidence() {
    let mut cluster = Cluster::with_mark();
    assert_eq!(cluster.run(60, first(|_| disk(200))), []);
    cluster.apply(MarkDegraded { node: NodeId(1), symptom: None });
    assert!(cluster.health.verdict(&cluster.image, cluster.now_ms).is_none());
    assert_eq!(cluster.run(60, first(|_| disk(200))), [(16, 1, Some(Symptom::SlowDisk))]);
}

#[test]
fn a_restart_discards_the_evidence() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(14, first(|_| disk(200))), []);
    cluster.register(1, 100);
    assert_eq!(cluster.run(60, first(|_| disk(200))), [(16, 1, Some(Symptom::SlowDisk))]);
}

/// A report with the frames and the delay of each copy.
fn delayed(stalled_ms: u64, delays: &[(u32, u64, u64)]) -> Option<LoadReport> {
    let delay = |&(host, frames, delayed_ms)| CopyDelay { host: NodeId(host), frames, delayed_ms };
    Some(LoadReport { delays: delays.iter().map(delay).collect(), ..report(Some(1_000), stalled_ms) })
}

#[test]
fn a_broker_that_holds_up_commits_is_marked_although_its_own_vitals_are_normal() {
    let as_mirror = |node, _| match node {
        2 => delayed(0, &[(1, 400, 800), (2, 400, 0), (3, 400, 0)]),
        3 => delayed(0, &[(1, 2, 0), (3, 2, 0), (4, 2, 0)]),
        _ => Some(normal()),
    };
    assert_eq!(Cluster::new(5).run(60, as_mirror), [(16, 1, Some(Symptom::Stalls))]);
    let as_owner = first(|_| delayed(0, &[(1, 400, 800), (2, 400, 0)]).expect("a report"));
    assert_eq!(Cluster::new(5).run(60, as_owner), [(16, 1, Some(Symptom::Stalls))]);
}

#[test]
fn a_stuttering_owner_cannot_blame_its_mirrors() {
    for (own_ms, seen_ms) in [(1_000, 0), (0, 1_000)] {
        let mut cluster = Cluster::new(10);
        let reports = |node, _| match node {
            5 => delayed(own_ms, &[(1, 400, 700), (2, 400, 0)]),
            6 => delayed(0, &[(5, 400, seen_ms), (7, 400, 0)]),
            _ => Some(normal()),
        };
        assert_eq!(cluster.run(300, reports), [(16, 5, Some(Symptom::Stalls))]);
    }
}

#[test]
fn a_broker_with_less_than_three_times_the_delays_of_its_peers_is_not_marked() {
    let reports = |node, _| {
        let copies = [(1, 400, 280), (2, 400, 100), (3, 400, 100)];
        delayed(0, &Vec::from_iter(copies.into_iter().filter(|(host, ..)| *host != node)))
    };
    assert_eq!(Cluster::new(3).run(300, reports), []);
}

#[test]
fn a_slow_disk_that_holds_up_commits_is_reported_as_a_slow_disk() {
    let delays = delayed(0, &[(1, 400, 1_500)]).expect("a report").delays;
    let reports = first(|_| LoadReport { delays: delays.clone(), ..disk(200) });
    assert_eq!(Cluster::new(5).run(60, reports), [(16, 1, Some(Symptom::SlowDisk))]);
}

#[test]
fn delays_that_all_brokers_cause_mark_none() {
    let reports = |node, _| delayed(0, &[(node % 5 + 1, 400, if node == 1 { 500 } else { 200 })]);
    assert_eq!(Cluster::new(5).run(300, reports), []);
}

#[test]
fn a_broker_that_mostly_stands_still_is_marked_among_slow_peers() {
    let reports = |node, _| Some(report(Some(1_000), if node == 1 { 1_600 } else { 100 }));
    assert_eq!(Cluster::new(5).run(120, reports), [(16, 1, Some(Symptom::Stalls))]);
}
