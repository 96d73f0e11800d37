//! Finds the brokers that send heartbeats but cannot work, from the results of their own tests.
//!
//! A failed test blames a broker only while other brokers pass the same test. Otherwise the cause is common to all of them, and moving
//! partitions would not help.
//!
//! | Test | Mark | Consequence |
//! |---|---|---|
//! | A large message returns from another broker. | [`Symptom::NoNetwork`] | The broker is fenced. Its next process waits until the tests pass. |
//! | A large message returns from the active controller. | The same | The same |
//! | The broker reads from the object store. | [`Symptom::NoStore`] | The broker hands over its partitions, and is fenced if it cannot. |
//! | The WAL commits the frames that it has sent. | [`Symptom::NoCommits`] | The broker is fenced. |
//!
//! A handover must commit the partition's last records, so only a takeover can relieve a broker that cannot commit.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use aquifer_image::{Broker, FenceBroker, Image, Level, MarkDegraded};
use aquifer_types::{BrokerEpoch, NodeId, Symptom};
use serde::{Deserialize, Serialize};

use crate::probation::Probation;

/// How long a broker must be the exception before it is marked. A passed test is up to 4 s old, so after this time the other brokers
/// have reported a fault that began for all of them together. The interval of the heartbeats is added to all these times.
const MARK_AFTER_MS: u64 = 4_750;
/// How long a marked broker must remain the exception before it is fenced. A report from before the mark has been replaced by then.
const FENCE_AFTER_MS: u64 = 1_250;
/// How long a broker without the store may take to hand over its partitions through the spools.
const HANDOVER_MS: u64 = 10_000;
/// How long a report remains valid.
const FRESH_MS: u64 = 2_000;
/// A broker that has failed a test within this time is no witness. All brokers pass now and then if a common fault is intermittent.
const WITNESS_AFTER_MS: u64 = 10_000;

/// A test that brokers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Test {
    Brokers,
    Controller,
    Store,
    Commits,
}

impl Test {
    /// In the order in which the tests explain each other: a broker without a network cannot commit either.
    const ALL: [Self; 4] = [Self::Brokers, Self::Controller, Self::Store, Self::Commits];

    fn symptom(self) -> Symptom {
        match self {
            Self::Brokers | Self::Controller => Symptom::NoNetwork,
            Self::Store => Symptom::NoStore,
            Self::Commits => Symptom::NoCommits,
        }
    }
}

/// The result of one of a broker's tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TestResult {
    /// The broker has no recent result.
    #[default]
    Unknown,
    /// The last test has passed.
    Passed,
    /// The last test has failed.
    Failed,
}

/// The results that a broker sends with each heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkReport {
    /// Whether a large message reaches another broker, and returns.
    pub brokers: TestResult,
    /// The same for the active controller.
    pub controller: TestResult,
    /// Whether the broker can read from the object store.
    pub store: TestResult,
    /// Whether its WAL commits.
    pub commits: TestResult,
    /// The time until its next report.
    pub interval_ms: u32,
}

impl WorkReport {
    fn result(self, test: Test) -> TestResult {
        match test {
            Test::Brokers => self.brokers,
            Test::Controller => self.controller,
            Test::Store => self.store,
            Test::Commits => self.commits,
        }
    }

    fn fails(self, test: Test) -> bool {
        self.result(test) == TestResult::Failed
    }

    fn shows(self, symptom: Symptom) -> bool {
        Test::ALL.into_iter().any(|test| test.symptom() == symptom && self.fails(test))
    }
}

/// A metadata change that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// Sets or clears a mark.
    Mark(MarkDegraded),
    /// Fences a marked broker.
    Fence(FenceBroker, Symptom),
}

/// The active controller's record of the brokers' reports. Times are milliseconds of a monotonic clock.
///
/// A new controller starts with an empty record, and adopts the marks that it finds in the image.
#[derive(Clone, Debug, Default)]
pub struct Fitness {
    reports: BTreeMap<NodeId, Received>,
    /// When each broker last failed each test.
    failures: BTreeMap<(NodeId, Test), u64>,
    cases: BTreeMap<NodeId, Case>,
}

#[derive(Clone, Copy, Debug)]
struct Received {
    epoch: BrokerEpoch,
    report: WorkReport,
    at_ms: u64,
}

#[derive(Clone, Debug, Default)]
struct Case {
    /// The broker's mark in the image at the last check, if a test has caused it.
    mark: Option<Symptom>,
    /// The symptom that the broker shows as an exception, and since when. A change of the mark restarts the time.
    accusation: Option<(Symptom, u64)>,
    /// Since when the marked broker has served without showing the symptom of its mark.
    working_since_ms: Option<u64>,
    probation: Probation,
}

/// The live brokers that have a valid report.
type Reports<'a> = Vec<(&'a Broker, WorkReport)>;

impl Fitness {
    /// Records the report in a heartbeat.
    pub fn heard(&mut self, node: NodeId, epoch: BrokerEpoch, report: WorkReport, now_ms: u64) {
        self.reports.insert(node, Received { epoch, report, at_ms: now_ms });
        let failed = Test::ALL.into_iter().filter(|test| report.fails(*test));
        self.failures.extend(failed.map(|test| ((node, test), now_ms)));
    }

    /// Drops all accusations. Brokers recover from a common fault at different times, so none may be compared with the others yet.
    pub fn excuse_all(&mut self) {
        self.cases.values_mut().for_each(|case| case.accusation = None);
    }

    /// Whether all brokers should test the store, because one that is not marked for it has failed that test.
    pub fn needs_store_tests(&self, image: &Image, now_ms: u64) -> bool {
        self.valid_reports(image, now_ms).iter().any(|(broker, report)| {
            report.store == TestResult::Failed && image.degraded(broker.node) != Some(Symptom::NoStore)
        })
    }

    /// Whether a broker's heartbeats arrive, while its large messages to this controller do not.
    pub fn is_controller_in_doubt(&self, image: &Image, now_ms: u64) -> bool {
        self.valid_reports(image, now_ms).iter().any(|(_, report)| report.fails(Test::Controller))
    }

    /// The one change that is due now. Call this several times per second.
    pub fn due(&mut self, image: &Image, now_ms: u64) -> Option<Ruling> {
        self.reports.retain(|node, _| image.broker(*node).is_some());
        self.cases.retain(|node, _| image.broker(*node).is_some());
        self.failures.retain(|_, at_ms| now_ms < *at_ms + WITNESS_AFTER_MS);
        if image.level() < Level::FITNESS {
            return None;
        }
        let reports = self.valid_reports(image, now_ms);
        for broker in image.brokers() {
            let report =
                reports.iter().find(|(other, _)| other.node == broker.node).map(|(_, report)| *report);
            let exceptional =
                |test: &Test| report.is_some_and(|own| self.is_exception(image, &reports, own, *test));
            let symptom = Test::ALL.into_iter().find(exceptional).map(Test::symptom);

            let case = self.cases.entry(broker.node).or_default();
            case.follow_mark(image.degraded(broker.node).filter(|mark| mark.prevents_work()), now_ms);
            case.accuse(symptom, now_ms);
            let is_cured = case.mark.zip(report).is_some_and(|(mark, report)| !report.shows(mark));
            let is_working = broker.serves() && is_cured;
            case.working_since_ms = is_working.then(|| case.working_since_ms.unwrap_or(now_ms));
        }
        let interval_ms = reports.iter().map(|(_, report)| u64::from(report.interval_ms)).max().unwrap_or(0);
        let reported_ms = now_ms.saturating_sub(interval_ms);
        image.brokers().find_map(|broker| self.cases[&broker.node].ruling(image, broker, reported_ms))
    }

    fn valid_reports<'a>(&self, image: &'a Image, now_ms: u64) -> Reports<'a> {
        let valid = |broker: &'a Broker| {
            let Received { epoch, report, at_ms } = *self.reports.get(&broker.node)?;
            let is_fresh = now_ms <= at_ms + u64::from(report.interval_ms) + FRESH_MS;
            (epoch == broker.epoch && is_fresh).then_some((broker, report))
        };
        image.brokers().filter(|broker| broker.is_live()).filter_map(valid).collect()
    }

    /// Whether the broker with the report `own` fails a test for a reason of its own, and other brokers can do its work.
    fn is_exception(&self, image: &Image, reports: &Reports<'_>, own: WorkReport, test: Test) -> bool {
        if !own.fails(test) {
            return false;
        }
        let failing = reports.iter().filter(|(_, report)| report.fails(test)).count();
        let unaffected = reports.iter().filter(|(broker, _)| {
            broker.accepts_partitions() && !self.failures.contains_key(&(broker.node, test))
        });
        let passing =
            unaffected.clone().filter(|(_, report)| report.result(test) == TestResult::Passed).count();
        let has_taker = unaffected.clone().any(|(broker, _)| !image.is_unable_to_work(broker.node));
        // A fenced broker is no mirror, so the taker needs another one.
        let has_mirror = test == Test::Store || unaffected.count() > 1;
        // A node without a network also holds up the commits of others, as their mirror or as the quorum's leader.
        let has_other_cause = test == Test::Commits
            && (own.fails(Test::Store) || reports.iter().any(|(_, report)| report.shows(Symptom::NoNetwork)));
        passing >= failing && has_taker && has_mirror && !has_other_cause
    }
}

impl Case {
    fn follow_mark(&mut self, mark: Option<Symptom>, now_ms: u64) {
        self.probation.follow(self.mark.is_some(), mark.is_some(), now_ms);
        if std::mem::replace(&mut self.mark, mark) != mark {
            self.accusation = None;
            self.working_since_ms = None;
        }
    }

    fn accuse(&mut self, symptom: Option<Symptom>, now_ms: u64) {
        if self.accusation.map(|(known, _)| known) != symptom {
            self.accusation = symptom.map(|symptom| (symptom, now_ms));
        }
    }

    /// All brokers have reported their state of the time `reported_ms`.
    fn ruling(&self, image: &Image, broker: &Broker, reported_ms: u64) -> Option<Ruling> {
        let node = broker.node;
        let Some((symptom, since_ms)) = self.accusation else {
            let has_recovered = reported_ms >= self.working_since_ms? + self.probation.recovery_ms();
            return has_recovered.then_some(Ruling::Mark(MarkDegraded { node, symptom: None }));
        };
        if self.mark != Some(symptom) {
            let mark = MarkDegraded { node, symptom: Some(symptom) };
            return (reported_ms >= since_ms + MARK_AFTER_MS).then_some(Ruling::Mark(mark));
        }
        // With `wal.mode=object`, a broker has no segments, and commits only to the store.
        let has_wal = image.segments_of(node).next().is_some();
        let patience_ms = match symptom {
            Symptom::NoStore if image.led_count(node) == 0 => return None,
            Symptom::NoStore if has_wal => HANDOVER_MS,
            _ => FENCE_AFTER_MS,
        };
        let is_due = reported_ms >= since_ms + patience_ms && allows_takeover(image, node);
        is_due.then_some(Ruling::Fence(FenceBroker { node, broker_epoch: broker.epoch }, symptom))
    }
}

/// Whether other brokers can serve the partitions of `node` once it is fenced. An unmirrored segment exists only on its owner's disk.
pub fn allows_takeover(image: &Image, node: NodeId) -> bool {
    image.segments_of(node).all(|segment| !segment.members.is_empty())
}
