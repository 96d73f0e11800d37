//! Detection of degraded brokers, by comparing each broker's vitals with those of its peers.
//!
//! A broker is a *suspect* while one of its vitals has been both bad in absolute terms and several times worse than the median of
//! its peers for about 15 s. A broker is *stalled* while its process is paused, or while the commits of a WAL wait for it alone.
//!
//! Only reports that arrived are evidence, because a missing report may be the controller's own fault.

mod delays;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use aquifer_image::{Broker, Image, MarkDegraded};
use aquifer_types::{BrokerEpoch, BrokerVitals, NodeId, Symptom};

use self::samples::{Samples, WINDOW_MS, median};
use crate::LoadReport;
use crate::probation::Probation;

/// The limits from which a broker is a suspect.
const SUSPECT: Limits = Limits { disk_us: 25_000.0, stalled_fraction: 0.03, times_peers: 4.0 };
/// The limits below which a degraded broker recovers. They are lower, so that a broker near a limit does not flap.
const RECOVERED: Limits = Limits { disk_us: 20_000.0, stalled_fraction: 0.02, times_peers: 3.0 };
/// The number of healthy brokers that must remain in service.
const MIN_HEALTHY_PEERS: usize = 2;
/// One in this many brokers may be marked, and always at least one.
const BROKERS_PER_MARK: usize = 5;
/// The time between two marks, in which the other brokers show how they cope with the additional load.
const MARK_INTERVAL_MS: u64 = 30_000;
/// How long a broker's newest report remains valid.
const FRESH_MS: u64 = 10_000;

/// A broker is overloaded if it writes at least this many bytes per second, and [`OVERLOAD_TIMES_PEERS`] times as much as its peers.
const OVERLOAD_BYTES_PER_SECOND: f64 = 1e6;
const OVERLOAD_TIMES_PEERS: f64 = 3.0;
/// How long the load balancer has to relieve an overloaded suspect.
const OVERLOAD_GRACE_MS: u64 = 120_000;

/// Stalls below this fraction of the time also occur on a healthy broker while its host is busy for a moment.
const MILD_STALLS: f64 = 0.15;

/// A suspect that stalls for this fraction of the time is marked even while most brokers are slow.
const SEVERE_STALLS: f64 = 0.5;

/// How long a broker with mild stalls must have been a suspect.
const MILD_STALLS_GRACE_MS: u64 = 60_000;

/// The active controller's record of the brokers' health. Times are milliseconds of a monotonic clock.
///
/// A new controller starts with an empty record, and adopts the marks that it finds in the image.
#[derive(Debug, Clone, Default)]
pub struct Health {
    brokers: BTreeMap<NodeId, BrokerHealth>,
    observed_ms: u64,
    last_mark_ms: Option<u64>,
}

#[derive(Debug, Clone, Default)]
struct BrokerHealth {
    /// The process that the samples describe.
    epoch: Option<BrokerEpoch>,
    in_service: bool,
    samples: Samples,
    /// The mark in the image at the last observation.
    mark: Option<Symptom>,
    /// The symptom of a suspect, and the time at which it became a suspect.
    suspect: Option<(Symptom, u64)>,
    overloaded_ms: Option<u64>,
    /// How long the vitals of a marked broker have been normal.
    normal_ms: u64,
    probation: Probation,
}

/// A vital is bad if it reaches both its absolute limit and a multiple of the peers' median.
struct Limits {
    disk_us: f64,
    stalled_fraction: f64,
    times_peers: f64,
}

impl Health {
    /// Records one round of reports. Brokers that did not respond are missing from `reports`.
    pub fn observe(&mut self, image: &Image, reports: &BTreeMap<NodeId, LoadReport>, now_ms: u64) {
        self.observed_ms = now_ms;
        self.brokers.retain(|node, _| image.broker(*node).is_some());
        let known_stalls = |node| self.brokers.get(&node)?.samples.stalled_fraction(WINDOW_MS);
        let delays = delays::caused(reports, |node| known_stalls(node).unwrap_or(0.0));
        let mut reported = Vec::new();
        for broker in image.brokers() {
            let health = self.brokers.entry(broker.node).or_default();
            let mark = image.degraded(broker.node);
            if mark.is_some() && health.mark.is_none() {
                self.last_mark_ms = Some(now_ms);
            }
            health.follow_image(broker, mark, now_ms);
            health.samples.expire(now_ms);
            if let Some(report) = reports.get(&broker.node).filter(|_| broker.serves())
                && health.samples.push(report, delays.get(&broker.node).copied().unwrap_or(0.0), now_ms)
            {
                reported.push((broker.node, report.interval_ms));
            }
        }
        for broker in image.brokers() {
            self.update_suspicion(broker.node);
        }
        for (node, interval_ms) in reported {
            self.update_recovery(node, interval_ms);
        }
    }

    /// The one mark that should be set or cleared now.
    pub fn verdict(&self, image: &Image, now_ms: u64) -> Option<MarkDegraded> {
        // A mark that changed after the last observation invalidates the evidence.
        if self.brokers.iter().any(|(node, health)| health.mark != image.degraded(*node)) {
            return None;
        }
        let current = || {
            self.brokers.iter().filter(|(node, health)| {
                health.is_fresh(now_ms) && image.broker(**node).map(|broker| broker.epoch) == health.epoch
            })
        };
        let recovered = current().find(|(_, health)| health.has_recovered());
        if let Some((&node, _)) = recovered {
            return Some(MarkDegraded { node, symptom: None });
        }
        let marked = self.brokers.values().filter(|health| health.mark.is_some()).count();
        let in_service = image.brokers().filter(|broker| broker.accepts_partitions()).count();
        let candidates = || {
            current().filter(|(node, health)| {
                health.mark.is_none() && image.broker(**node).is_some_and(Broker::accepts_partitions)
            })
        };
        if marked >= (in_service / BROKERS_PER_MARK).max(1)
            || self.last_mark_ms.is_some_and(|at_ms| now_ms < at_ms + MARK_INTERVAL_MS)
            || candidates().filter(|(_, health)| health.suspect.is_none()).count() < MIN_HEALTHY_PEERS
        {
            return None;
        }
        let all_slow = self.all_slow();
        let is_severe = |health: &BrokerHealth| {
            health.samples.sustained_stalls().is_some_and(|(fraction, _)| fraction >= SEVERE_STALLS)
        };
        let due = candidates().filter(|(_, health)| !all_slow || is_severe(health)).filter_map(
            |(&node, health)| {
                let (symptom, since_ms) = health.suspect?;
                (now_ms >= since_ms + health.grace_ms(symptom, now_ms)).then_some((since_ms, node, symptom))
            },
        );
        let (_, node, symptom) = due.min()?;
        // A slow disk holds up commits, and may therefore be noticed by these stalls first.
        let is_disk = self.brokers[&node].samples.stalls_are_due_to_disk(self.disk_limit_us(node));
        Some(MarkDegraded { node, symptom: Some(if is_disk { Symptom::SlowDisk } else { symptom }) })
    }

    /// A broker's vitals over the last 20 s, unless it has not reported recently.
    pub fn vitals(&self, node: NodeId) -> Option<BrokerVitals> {
        let samples = &self.brokers.get(&node).filter(|health| health.is_fresh(self.observed_ms))?.samples;
        Some(BrokerVitals {
            disk_latency_ms: samples.disk_us().map(|micros| micros / 1e3),
            stalled_fraction: samples.stalled_fraction(WINDOW_MS).unwrap_or(0.0),
        })
    }

    /// Whether a broker is a suspect, or its disk has just become much slower than its peers' disks.
    pub(crate) fn looks_slow(&self, node: NodeId) -> bool {
        let limit_us = self.disk_limit_us(node);
        let health = self.brokers.get(&node);
        health.is_some_and(|health| health.suspect.is_some() || health.samples.disk_is_slow_again(limit_us))
    }

    /// The latency from which a broker's disk counts as slow.
    fn disk_limit_us(&self, node: NodeId) -> f64 {
        SUSPECT.disk_us.max(self.peer_median(node, Samples::disk_us).unwrap_or(0.0) * SUSPECT.times_peers)
    }

    /// Whether more than half of the brokers in service, and at least two, are slow in absolute terms.
    pub fn all_slow(&self) -> bool {
        let reporting =
            || self.brokers.values().filter(|health| health.in_service && health.is_fresh(self.observed_ms));
        let slow = reporting().filter(|health| {
            health.samples.disk_us().is_some_and(|micros| micros >= SUSPECT.disk_us)
                || health.samples.stalls_repeatedly(SUSPECT.stalled_fraction)
        });
        slow.count() > (reporting().count() / 2).max(1)
    }

    /// The median of a measurement among the unmarked brokers in service, apart from `node`.
    fn peer_median(&self, node: NodeId, measure: impl Fn(&Samples) -> Option<f64>) -> Option<f64> {
        let peers = self.brokers.iter().filter(|(peer, health)| {
            **peer != node && health.in_service && health.mark.is_none() && health.is_fresh(self.observed_ms)
        });
        median(peers.filter_map(|(_, health)| measure(&health.samples)))
    }

    /// Stalls are checked first, because a paused process also measures long disk writes.
    fn symptom(&self, node: NodeId, samples: &Samples) -> Option<Symptom> {
        if let Some((fraction, span_ms)) = samples.sustained_stalls()
            && let Some(peers) = self.peer_median(node, |peer| peer.stalled_fraction(span_ms))
            && fraction >= SUSPECT.stalled_fraction.max(peers * SUSPECT.times_peers)
        {
            return Some(Symptom::Stalls);
        }
        let is_slow = samples.has_sustained_disk_latency(SUSPECT.disk_us)
            && samples
                .has_sustained_disk_latency(self.peer_median(node, Samples::disk_us)? * SUSPECT.times_peers);
        is_slow.then_some(Symptom::SlowDisk)
    }

    fn update_suspicion(&mut self, node: NodeId) {
        let now_ms = self.observed_ms;
        let Some(health) = self.brokers.get(&node) else { return };
        let symptom = self.symptom(node, &health.samples);
        let overloaded = health.samples.write_rate().is_some_and(|rate| {
            rate >= OVERLOAD_BYTES_PER_SECOND
                && rate >= self.peer_median(node, Samples::write_rate).unwrap_or(0.0) * OVERLOAD_TIMES_PEERS
        });
        let Some(health) = self.brokers.get_mut(&node) else { return };
        let since_ms = health.suspect.map_or(now_ms, |(_, since_ms)| since_ms);
        health.suspect = symptom.map(|symptom| (symptom, since_ms));
        if overloaded {
            health.overloaded_ms = Some(now_ms);
        }
    }

    /// Counts a marked broker's newest report towards its recovery. An isolated hiccup does not restart the recovery.
    fn update_recovery(&mut self, node: NodeId, interval_ms: u64) {
        let Some(BrokerHealth { samples, mark: Some(mark), .. }) = self.brokers.get(&node) else { return };
        let limit =
            |absolute: f64, peers: Option<f64>| absolute.max(peers.unwrap_or(0.0) * RECOVERED.times_peers);
        let disk_limit = limit(RECOVERED.disk_us, self.peer_median(node, Samples::disk_us));
        let peer_stalls = self.peer_median(node, |peer| peer.stalled_fraction(WINDOW_MS));
        let stall_limit = limit(RECOVERED.stalled_fraction, peer_stalls);
        let is_bad = samples.disk_is_slow_again(disk_limit)
            || (samples.has_just_stalled() && samples.stalls_repeatedly(stall_limit));
        let is_measured = *mark != Symptom::SlowDisk || samples.disk_us().is_some();
        let Some(health) = self.brokers.get_mut(&node) else { return };
        if is_bad {
            health.normal_ms = 0;
        } else if is_measured {
            health.normal_ms += interval_ms;
        }
    }
}

impl BrokerHealth {
    /// Discards the evidence that a restart or a changed mark has outdated.
    fn follow_image(&mut self, broker: &Broker, mark: Option<Symptom>, now_ms: u64) {
        self.in_service = broker.accepts_partitions();
        let was_cleared = self.mark.is_some() && mark.is_none();
        if was_cleared || self.epoch != Some(broker.epoch) {
            (self.samples, self.suspect, self.normal_ms) = (Samples::default(), None, 0);
        }
        self.probation.follow(self.mark.is_some(), mark.is_some(), now_ms);
        (self.epoch, self.mark) = (Some(broker.epoch), mark);
    }

    /// How long the broker may be a suspect before it is marked.
    fn grace_ms(&self, symptom: Symptom, now_ms: u64) -> u64 {
        let is_mild = || self.samples.sustained_stalls().is_none_or(|(fraction, _)| fraction < MILD_STALLS);
        match symptom {
            _ if self.overloaded_ms.is_some_and(|at_ms| now_ms < at_ms + WINDOW_MS) => OVERLOAD_GRACE_MS,
            Symptom::Stalls if is_mild() => MILD_STALLS_GRACE_MS,
            _ => 0,
        }
    }

    fn is_fresh(&self, now_ms: u64) -> bool {
        self.samples.newest_ms().is_some_and(|at_ms| now_ms <= at_ms + FRESH_MS)
    }

    fn has_recovered(&self) -> bool {
        // `Fitness` clears the marks that it has set.
        self.mark.is_some_and(|mark| !mark.prevents_work()) && self.normal_ms >= self.probation.recovery_ms()
    }
}
