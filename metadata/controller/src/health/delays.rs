//! The delay that each broker causes to commits, according to the owners of the WALs that it has a copy of.

use std::collections::BTreeMap;

use aquifer_types::NodeId;

use super::samples::median;
use crate::{CopyDelay, LoadReport};

/// An owner that pauses while it waits for a copy blames that copy. If an owner stalls this many times as long as most brokers, only
/// delays count that are this many times as long as its own stalls.
const FACTOR: f64 = 2.0;

/// The fraction of the time for which each broker has held up commits. `known_stalls` returns the fraction of the recent past for
/// which a broker was stalled.
pub(super) fn caused(
    reports: &BTreeMap<NodeId, LoadReport>,
    known_stalls: impl Fn(NodeId) -> f64,
) -> BTreeMap<NodeId, f64> {
    let blamed = by_host(reports, |_, _| 0.0);
    let stalls = |owner, report: &LoadReport| {
        let blamed = blamed.get(&owner).copied().unwrap_or(0.0);
        fraction(report.vitals.stalled_ms, report).max(blamed).max(known_stalls(owner))
    };
    let usual = median(reports.iter().map(|(owner, report)| stalls(*owner, report))).unwrap_or(0.0);
    by_host(reports, |owner, report| match stalls(owner, report) {
        stalls if stalls > FACTOR * usual => FACTOR * stalls,
        _ => 0.0,
    })
}

/// For each host, the delay of its own disk, or the mean delay that its peers report if that is longer. The mean is weighted by
/// frames, because a nearly idle owner notices few pauses. A peer's delays below its `floor` are left out. Counted as zero, they
/// would lower the means with which that peer is then compared.
fn by_host(
    reports: &BTreeMap<NodeId, LoadReport>,
    floor: impl Fn(NodeId, &LoadReport) -> f64,
) -> BTreeMap<NodeId, f64> {
    let (mut longest, mut sums) = (BTreeMap::new(), BTreeMap::<_, (f64, f64)>::new());
    for (&owner, report) in reports {
        let floor = floor(owner, report);
        for &CopyDelay { host, frames, delayed_ms } in &report.delays {
            let delay = fraction(delayed_ms, report);
            if host == owner {
                longest.insert(owner, delay);
            } else if delay >= floor {
                let (weighted, weights) = sums.entry(host).or_default();
                *weighted += delay * frames as f64;
                *weights += frames as f64;
            }
        }
    }
    for (host, (weighted, weights)) in sums {
        let delay = longest.entry(host).or_insert(0.0);
        *delay = delay.max(weighted / weights.max(1.0));
    }
    longest
}

fn fraction(ms: u64, report: &LoadReport) -> f64 {
    (ms as f64 / report.interval_ms.max(1) as f64).min(1.0)
}
