//! Spreads the work of mirroring, by asking the owners of WAL segments to replace one mirror each.
//!
//! Two thirds of the writes to a WAL disk are copies for other brokers. Owners choose their mirrors only when they open a segment, so
//! a new broker would otherwise mirror for nobody.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Image, Segment, SegmentState};
use aquifer_types::{NodeId, SegmentId};
use serde::{Deserialize, Serialize};

use super::loads::Loads;
use super::members::Members;
use super::shares::NEGLIGIBLE_LOAD;
use crate::health::Health;
use crate::mirrors::{Slots, offered};

/// After a swap, the new mirror must be this much further below its share of disk writes than the old one was before.
const MARGIN: f64 = 0.15;

/// A segment below this fraction of a mirror's share is not worth a roll.
const SMALLEST_WORK: f64 = 0.05;

/// The time between two rolls of one owner. The previous segment must be uploaded first.
const OWNER_REST_MS: u64 = 3_000;

/// The time before an owner is offered the same mirror a second time. It doubles with each offer: an owner ignores a request while it
/// is busy with an earlier roll, but also if it has found that mirror unreachable or slow.
const FIRST_REPEAT_MS: u64 = 6_000;

/// The longest such time.
const LONGEST_REPEAT_MS: u64 = 600_000;

/// A request to the owner of a WAL segment to continue with another mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSwap {
    /// The broker that writes the segment.
    pub owner: NodeId,
    /// Its open segment.
    pub segment: SegmentId,
    /// The mirror that is replaced.
    pub leaving: NodeId,
    /// The mirror that replaces it.
    pub joining: NodeId,
}

/// The segments that live brokers are writing.
pub(super) fn open_segments(image: &Image) -> impl Iterator<Item = &Segment> {
    image.segments().filter(|segment| segment.state == SegmentState::Open && image.is_live(segment.owner))
}

/// The swaps that were requested recently.
#[derive(Debug, Default)]
pub(super) struct Swaps {
    /// By owner and offered mirror.
    offers: BTreeMap<(NodeId, NodeId), Offer>,
}

#[derive(Debug, Clone, Copy)]
struct Offer {
    at_ms: u64,
    repeat_after_ms: u64,
}

impl Swaps {
    /// Plans swaps in which no broker takes part twice as an owner, or twice as a mirror.
    pub(super) fn plan(
        &self,
        image: &Image,
        members: &Members,
        loads: &Loads,
        health: &Health,
        now_ms: u64,
    ) -> Vec<MirrorSwap> {
        let (disks, slots) = (Disks::new(image, members, loads), Slots::of(image));
        let open: Vec<&Segment> = open_segments(image).collect();
        let offers: BTreeMap<_, _> =
            self.offers.iter().filter(|(_, it)| now_ms < it.at_ms + it.repeat_after_ms).collect();
        let resting = offers.iter().filter(|(_, offer)| now_ms < offer.at_ms + OWNER_REST_MS);
        let mut busy_owners: BTreeSet<NodeId> = resting.map(|((owner, _), _)| *owner).collect();

        let mut receivers = disks.least_loaded_first(image);
        let degraded = image.degraded_brokers().map(|(node, _)| node);
        let donors: Vec<NodeId> = degraded.chain(receivers.iter().rev().copied()).collect();
        // Owners drop a slow mirror before it is marked as degraded, which makes it look idle.
        receivers.retain(|node| !health.looks_slow(*node));
        let mut swaps: Vec<MirrorSwap> = Vec::new();
        for leaving in donors {
            if swaps.iter().any(|swap| swap.joining == leaving) {
                continue;
            }
            let is_mirrored =
                |segment: &&Segment| segment.members.iter().any(|member| member.node == leaving);
            let segments = open.iter().copied().filter(is_mirrored);
            let segments: Vec<_> = segments.filter(|segment| !busy_owners.contains(&segment.owner)).collect();
            let found = receivers.iter().find_map(|&joining| {
                let segment = segments.iter().find(|segment| {
                    (image.degraded(leaving).is_some() || disks.improves(segment.owner, leaving, joining))
                        && !offers.contains_key(&(segment.owner, joining))
                        && slots.may_replace(segment, leaving, joining)
                })?;
                Some(MirrorSwap { owner: segment.owner, segment: segment.id, leaving, joining })
            });
            if let Some(swap) = found {
                busy_owners.insert(swap.owner);
                receivers.retain(|node| ![swap.leaving, swap.joining].contains(node));
                swaps.push(swap);
            }
        }
        swaps
    }

    pub(super) fn record(&mut self, swaps: &[MirrorSwap], now_ms: u64) {
        self.offers.retain(|_, offer| now_ms < offer.at_ms + 2 * LONGEST_REPEAT_MS);
        for pair in swaps.iter().map(|swap| (swap.owner, swap.joining)) {
            let doubled = self.offers.get(&pair).map(|earlier| 2 * earlier.repeat_after_ms);
            let repeat_after_ms = doubled.unwrap_or(FIRST_REPEAT_MS).min(LONGEST_REPEAT_MS);
            self.offers.insert(pair, Offer { at_ms: now_ms, repeat_after_ms });
        }
    }
}

/// The writes to the brokers' WAL disks, as fractions of what producers write.
struct Disks {
    /// What each owner writes to each copy of its WAL.
    work: BTreeMap<NodeId, f64>,
    /// Each healthy broker's own and mirrored writes, and its share of the sum.
    writes: BTreeMap<NodeId, (f64, f64)>,
}

impl Disks {
    /// An owner's work is the mean of its measured and its expected part of the writes. The expectation spreads the mirrors of an
    /// idle cluster too, and damps changes of the traffic.
    fn new(image: &Image, members: &Members, loads: &Loads) -> Self {
        let measure = |node| loads.broker(node).average.written;
        let brokers = members.brokers(image).map(|it| (it.node, f64::from(it.weight()), measure(it.node)));
        let brokers: Vec<(NodeId, f64, f64)> = brokers.collect();
        let all_weights: f64 = brokers.iter().map(|(_, weight, _)| weight).sum();
        let all_written: f64 = brokers.iter().map(|(.., written)| written).sum();
        let part = |weight: f64, written: f64| match all_written >= NEGLIGIBLE_LOAD * brokers.len() as f64 {
            true => f64::midpoint(weight / all_weights, written / all_written),
            false => weight / all_weights,
        };
        let work: BTreeMap<NodeId, f64> =
            brokers.iter().map(|(node, weight, written)| (*node, part(*weight, *written))).collect();

        let mut loads = work.clone();
        for segment in open_segments(image) {
            for member in &segment.members {
                loads.entry(member.node).and_modify(|load| *load += work.get(&segment.owner).unwrap_or(&0.0));
            }
        }
        let per_weight = loads.values().sum::<f64>() / all_weights;
        let writes = brokers.iter().map(|(node, weight, _)| (*node, (loads[node], per_weight * weight)));
        Self { work, writes: writes.collect() }
    }

    /// The healthy brokers that keep mirrors.
    fn least_loaded_first(&self, image: &Image) -> Vec<NodeId> {
        let ratio = |node: &NodeId| self.writes[node].0 / self.writes[node].1;
        let mirrors = self.writes.keys().filter(|node| image.broker(**node).and_then(offered).is_some());
        let mut nodes: Vec<NodeId> = mirrors.copied().collect();
        nodes.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        nodes
    }

    fn improves(&self, owner: NodeId, leaving: NodeId, joining: NodeId) -> bool {
        let work = self.work.get(&owner).copied().unwrap_or(0.0);
        let ((old_load, old_share), (new_load, new_share)) = (self.writes[&leaving], self.writes[&joining]);
        work >= SMALLEST_WORK * old_share && (new_load + work) / new_share <= old_load / old_share - MARGIN
    }
}
