//! How much load each broker should carry, and how far it is from that.

use aquifer_image::Image;
use aquifer_types::NodeId;

use super::loads::{Loads, Period};
use super::members::Members;
use crate::PartitionKey;
use crate::placement::InternalTopics;

/// A broker that is closer to its share than this is never out of balance, in bytes per second.
pub(crate) const NEGLIGIBLE_LOAD: f64 = 20_000.0;

/// An oversized partition stays on its broker unless another broker's weight is at least this much higher.
const MUCH_HEAVIER: f64 = 1.2;

/// A range of a broker's load, relative to its share.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Band {
    pub(super) low: f64,
    pub(super) high: f64,
}

impl Band {
    /// The band that a plan aims for.
    pub(super) const TARGET: Self = Self { low: 0.95, high: 1.05 };

    /// The band that is tolerated indefinitely.
    pub(super) const TOLERATED: Self = Self { low: 0.8, high: 1.15 };

    /// The band that is tolerated for a minute or two.
    pub(super) const TOLERATED_BRIEFLY: Self = Self { low: 0.7, high: 1.25 };

    /// How far `ratio` lies outside the band.
    pub(super) fn distance(self, ratio: f64) -> f64 {
        (ratio - self.high).max(self.low - ratio).max(0.0)
    }
}

/// The side on which a load has left a band.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Above,
    Below,
}

/// The load of a broker that may receive partitions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Standing {
    pub(super) node: NodeId,
    pub(super) load: f64,
    /// Its part of the total load, in proportion to its weight.
    pub(super) fair_share: f64,
    /// Its part of the load that is not exempt. Always positive.
    pub(super) share: f64,
    /// By how much the partitions that cannot move exceed `share`. No plan can remove this load, so plans ignore it.
    pub(super) exempt: f64,
    /// The load of its pinned partitions and of its partitions of internal topics.
    pub(super) immovable: f64,
    /// Its largest partition, if that would overload every other broker too.
    pub(super) oversized: Option<(PartitionKey, f64)>,
}

impl Standing {
    /// The load that is compared with the share.
    pub(super) fn counted(&self) -> f64 {
        self.load - self.exempt
    }

    pub(super) fn ratio(&self) -> f64 {
        self.counted() / self.share
    }

    pub(super) fn outside(&self, band: Band) -> Option<Side> {
        side(self.counted(), self.share, band)
    }

    /// Like [`outside`](Self::outside), without an allowance for partitions that cannot move.
    pub(super) fn outside_of_fair(&self, band: Band) -> Option<Side> {
        side(self.load, self.fair_share, band)
    }
}

fn side(load: f64, share: f64, band: Band) -> Option<Side> {
    let is_outside = (load - share).abs() >= NEGLIGIBLE_LOAD && band.distance(load / share) > 0.0;
    is_outside.then_some(if load > share { Side::Above } else { Side::Below })
}

/// Determines which partitions may move for balance.
pub(super) struct Mobility<'a> {
    image: &'a Image,
    internal: InternalTopics,
}

impl<'a> Mobility<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        Self { image, internal: InternalTopics::of(image) }
    }

    pub(super) fn allows(&self, (topic, index): PartitionKey) -> bool {
        !self.internal.contains(topic) && self.image.assigned_replicas(topic, index).is_none()
    }
}

/// The standings of the brokers that may receive partitions, by node id.
pub(super) fn standings(image: &Image, members: &Members, loads: &Loads, period: Period) -> Vec<Standing> {
    let [standings] = standings_over(image, members, loads, [period]);
    standings
}

/// The same for several periods, in one pass over the partitions.
pub(super) fn standings_over<const N: usize>(
    image: &Image,
    members: &Members,
    loads: &Loads,
    periods: [Period; N],
) -> [Vec<Standing>; N] {
    let mobility = Mobility::new(image);
    let weights: Vec<f64> = members.brokers(image).map(|broker| f64::from(broker.weight())).collect();
    let sums: Vec<[Standing; N]> =
        members.brokers(image).map(|broker| measure(broker.node, loads, periods, &mobility)).collect();
    std::array::from_fn(|period| with_shares(sums.iter().map(|sums| sums[period]).collect(), &weights))
}

fn with_shares(mut standings: Vec<Standing>, weights: &[f64]) -> Vec<Standing> {
    let total: f64 = standings.iter().map(|standing| standing.load).sum();
    let per_weight = total / weights.iter().sum::<f64>();
    let heaviest = weights.iter().copied().fold(0.0, f64::max);
    for (standing, weight) in standings.iter_mut().zip(weights) {
        standing.fair_share = per_weight * weight;
        let fits_nowhere = |load: f64| load > per_weight * heaviest && weight * MUCH_HEAVIER > heaviest;
        standing.oversized = standing.oversized.filter(|(_, load)| fits_nowhere(*load));
    }
    fill(&mut standings, weights, total);
    standings
}

/// Sums a broker's partitions. `oversized` is its largest movable partition so far.
fn measure<const N: usize>(
    node: NodeId,
    loads: &Loads,
    periods: [Period; N],
    mobility: &Mobility<'_>,
) -> [Standing; N] {
    let empty = Standing {
        node,
        load: 0.0,
        fair_share: 0.0,
        share: 0.0,
        exempt: 0.0,
        immovable: 0.0,
        oversized: None,
    };
    let mut sums = [empty; N];
    for (key, track) in loads.of(node) {
        let may_move = mobility.allows(key);
        for (sum, period) in sums.iter_mut().zip(periods) {
            let load = track.over(period).load();
            sum.load += load;
            if !may_move {
                sum.immovable += load;
            } else if sum.oversized.is_none_or(|(_, largest)| load > largest) {
                sum.oversized = Some((key, load));
            }
        }
    }
    sums
}

/// Sets the shares. A broker whose fixed load exceeds its part keeps just that load, and the others divide the rest by weight.
fn fill(standings: &mut [Standing], weights: &[f64], total: f64) {
    let fixed = |standing: &Standing| standing.immovable + standing.oversized.map_or(0.0, |(_, load)| load);
    let mut fullest_first: Vec<(f64, f64)> =
        standings.iter().map(fixed).zip(weights.iter().copied()).collect();
    fullest_first.sort_by(|a, b| (b.0 / b.1).total_cmp(&(a.0 / a.1)));

    let (mut rest, mut rest_weight) = (total, weights.iter().sum::<f64>());
    for (load, weight) in fullest_first {
        if rest_weight <= weight || load / weight <= rest / rest_weight {
            break;
        }
        (rest, rest_weight) = (rest - load, rest_weight - weight);
    }
    for (standing, weight) in standings.iter_mut().zip(weights) {
        // Without a floor, the least traffic beside an oversized partition would look like a large imbalance.
        standing.share = (rest / rest_weight * weight).max(standing.fair_share / 10.0).max(1.0);
        standing.exempt = (fixed(standing) - standing.share).max(0.0);
    }
}

/// The sum of the brokers' distances from the target band. A plan is judged by how much it lowers this number.
pub(super) fn imbalance(standings: &[Standing]) -> f64 {
    standings.iter().map(|standing| Band::TARGET.distance(standing.ratio())).sum()
}

/// Moves `load` from one broker to another.
pub(super) fn shift(standings: &mut [Standing], from: NodeId, to: NodeId, load: f64) {
    for (node, change) in [(from, -load), (to, load)] {
        if let Ok(at) = standings.binary_search_by_key(&node, |standing| standing.node) {
            standings[at].load += change;
        }
    }
}
