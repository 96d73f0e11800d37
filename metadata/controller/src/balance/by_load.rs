//! Plans the moves that even out the load.
//!
//! The planner repeatedly takes the largest suitable partition from the most loaded broker to the least loaded one. If every
//! partition of that broker is too large for all others, it *displaces*: it moves one nevertheless, and passes smaller partitions of
//! the receiver on. A swap is the simplest displacement. No partition moves twice in one plan.
//!
//! No move takes a broker past its [limit](crate::spread) of a topic. A broker at that limit can still *exchange* a light partition of
//! the topic for a busy one.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::MoveReason;

use super::loads::{Loads, Period};
use super::round::Transfer;
use super::shares::{Band, Mobility, Standing};
use crate::PartitionKey;
use crate::spread::Spread;

/// A move may take a broker past its share by this fraction of the share.
const OVERSHOOT: f64 = 0.05;

/// Nothing moves between two brokers whose ratios are closer than this, and a displacement must gain as much.
const SMALLEST_GAP: f64 = 0.05;

/// Displacements cost several moves, so they relieve only brokers above this ratio.
const DISPLACE_ABOVE: f64 = 1.08;

/// A partition displaces only partitions of at most this fraction of its size.
const DISPLACED_SIZE: f64 = 0.8;

/// A partition is worth a move if this many like it would close the gap, or if no larger one can move.
const MOST_MOVES_PER_GAP: f64 = 50.0;

/// A broker in the donor's rack receives a partition if its ratio is at most this much above the lowest one.
const RACK_PREFERENCE: f64 = 0.1;

/// The number of partitions of about the right size among which one is sought whose topic the receiver has room for.
const CHOICES: usize = 32;

/// The number of times that one plan searches a receiver's partitions for an exchange.
const MOST_EXCHANGES: usize = 200;

/// Plans at most one command of moves. `may_move` restricts the partitions further.
pub(super) fn plan(
    image: &Image,
    loads: &Loads,
    period: Period,
    standings: &[Standing],
    may_move: impl Fn(PartitionKey) -> bool,
) -> Vec<Transfer> {
    let mobility = Mobility::new(image);
    let bin = |standing: &Standing| {
        let oversized = standing.oversized.map(|(key, _)| key);
        let mut items: Vec<Item> = (loads.of(standing.node))
            .map(|(key, track)| Item { key, load: track.over(period).load() })
            .filter(|item| item.load >= 1.0 && Some(item.key) != oversized)
            .filter(|item| mobility.allows(item.key) && may_move(item.key))
            .collect();
        items.sort_unstable_by(|a, b| a.load.total_cmp(&b.load));
        let rack = image.broker(standing.node).and_then(|broker| broker.rack.as_deref());
        Bin { load: standing.counted(), share: standing.share, rack, items }
    };
    let movable = |at: usize| {
        let node = standings[at].node;
        let keys = image.led_by(node).filter(|key| mobility.allows(*key) && may_move(*key));
        keys.map(|key| Item { key, load: loads.partition(node, key, period) }).collect()
    };
    let mut planner = Planner {
        bins: standings.iter().map(bin).collect(),
        spread: Spread::new(image, standings.iter().map(|standing| standing.node)),
        movable: &movable,
        exchanges: 0,
        steps: Vec::new(),
    };
    planner.run();

    let transfer = |step: &Step| Transfer {
        key: step.item.key,
        from: standings[step.from].node,
        to: standings[step.to].node,
        load: step.item.load,
        reason: MoveReason::Load,
        is_for_topic: false,
    };
    planner.steps.iter().take(MAX_MOVES_PER_COMMAND).map(transfer).collect()
}

/// Whether moving `load` leaves the receiver clearly below the donor's present ratio. Without that margin, noise would send one of
/// two equal partitions back and forth.
pub(super) fn improves(load: f64, donor_ratio: f64, receiver_load: f64, receiver_share: f64) -> bool {
    let margin = (0.3 * load / receiver_share).min(0.2);
    (receiver_load + load) / receiver_share <= donor_ratio - margin
}

#[derive(Clone, Copy)]
struct Item {
    key: PartitionKey,
    load: f64,
}

/// A broker.
struct Bin<'a> {
    load: f64,
    share: f64,
    rack: Option<&'a str>,
    /// The partitions that may still move, smallest first.
    items: Vec<Item>,
}

impl Bin<'_> {
    fn ratio(&self) -> f64 {
        self.load / self.share
    }

    /// The load whose move would give both brokers the same ratio.
    fn equalizing(&self, receiver: &Self) -> f64 {
        (self.ratio() - receiver.ratio()) / (1.0 / self.share + 1.0 / receiver.share)
    }

    /// The number of items of at most this load.
    fn up_to(&self, load: f64) -> usize {
        self.items.partition_point(|item| item.load <= load)
    }

    /// The lowest ratio that the broker can reach if it receives `load` and gives up smaller partitions.
    fn ratio_after_displacement(&self, load: f64) -> f64 {
        let mut after = self.load + load;
        for item in self.items[..self.up_to(load * DISPLACED_SIZE)].iter().rev() {
            if after <= self.share {
                break;
            }
            after -= item.load;
        }
        (after / self.share).max(1.0)
    }
}

/// A planned move between two bins.
struct Step {
    item: Item,
    from: usize,
    to: usize,
}

struct Planner<'a> {
    bins: Vec<Bin<'a>>,
    spread: Spread<'a>,
    /// Lists the partitions of a bin that could move at the start of the plan, including the idle ones.
    movable: &'a dyn Fn(usize) -> Vec<Item>,
    exchanges: usize,
    steps: Vec<Step>,
}

impl Planner<'_> {
    fn run(&mut self) {
        let mut donors: Vec<usize> = (0..self.bins.len()).collect();
        while self.steps.len() < MAX_MOVES_PER_COMMAND {
            let ratio = |at: &usize| self.bins[donors[*at]].ratio();
            let Some(at) = (0..donors.len()).max_by(|a, b| ratio(a).total_cmp(&ratio(b))) else { return };
            let from = donors[at];
            if !self.give(from, f64::INFINITY) && !self.displace(from) && !self.exchange(from) {
                donors.remove(at);
            }
        }
    }

    /// Moves one partition of at most `largest` away from a broker. Returns whether there was a useful move.
    fn give(&mut self, from: usize, largest: f64) -> bool {
        let choice = |to: usize| Some((self.choose(from, to, largest)?, to));
        // With unequal weights, a partition may fit a broker other than the least loaded one.
        let any = || self.least_loaded_first().into_iter().find_map(choice);
        let Some((item, to)) = self.preferred_receiver(from).and_then(choice).or_else(any) else {
            return false;
        };
        self.transfer(from, item, to);
        true
    }

    /// The least loaded broker, or one that is nearly as idle in the donor's rack. A move within a rack changes neither how a topic
    /// is spread over the racks nor the traffic between them.
    fn preferred_receiver(&self, from: usize) -> Option<usize> {
        let least = self.least_loaded(|to| to != from)?;
        let (rack, limit) = (self.bins[from].rack, self.bins[least].ratio() + RACK_PREFERENCE);
        if rack.is_none() || self.bins[least].rack == rack {
            return Some(least);
        }
        let is_near = |bin: &Bin<'_>| bin.ratio() <= limit.min(1.0) && bin.rack == rack;
        self.least_loaded(|to| to != from && is_near(&self.bins[to])).or(Some(least))
    }

    fn least_loaded_first(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.bins.len()).collect();
        order.sort_by(|a, b| self.bins[*a].ratio().total_cmp(&self.bins[*b].ratio()));
        order
    }

    fn least_loaded(&self, is_eligible: impl Fn(usize) -> bool) -> Option<usize> {
        let ratios = (0..self.bins.len()).filter(|at| is_eligible(*at)).map(|at| (at, self.bins[at].ratio()));
        ratios.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(at, _)| at)
    }

    /// The position of the donor's best partition for this receiver: the largest one that takes neither broker past its share, or
    /// else the smallest one that does.
    fn choose(&self, from: usize, to: usize, largest: f64) -> Option<usize> {
        let (donor, receiver) = (&self.bins[from], &self.bins[to]);
        let is_needed = donor.ratio() > Band::TARGET.high || receiver.ratio() < Band::TARGET.low;
        if !is_needed || donor.ratio() - receiver.ratio() < SMALLEST_GAP {
            return None;
        }
        let excess = donor.load - donor.share * (1.0 - OVERSHOOT);
        let room = receiver.share * (1.0 + OVERSHOOT) - receiver.load;
        let wanted = if excess > 0.0 && room > 0.0 { excess.min(room) } else { donor.equalizing(receiver) };

        let fits = |item: &Item| {
            item.load <= largest && improves(item.load, donor.ratio(), receiver.load, receiver.share)
        };
        let (fitting, within) = (donor.items.partition_point(fits), donor.up_to(wanted));
        let has_room = |at: &usize| self.spread.has_capacity(to, donor.items[*at].key.0);
        let smaller = (0..within.min(fitting)).rev().take(CHOICES).find(has_room);
        let larger = (within..fitting).take(CHOICES).find(has_room);
        let is_worthwhile = |at: &usize| donor.items[*at].load * MOST_MOVES_PER_GAP >= wanted;
        smaller.filter(is_worthwhile).or(larger).or(smaller)
    }

    /// Moves a partition to a broker that has no room for it, and makes room. Changes nothing unless all brokers involved end up
    /// clearly below the donor's present ratio.
    fn displace(&mut self, from: usize) -> bool {
        let donor = &self.bins[from];
        if donor.ratio() <= DISPLACE_ABOVE || donor.items.is_empty() {
            return false;
        }
        let limit = donor.ratio() - SMALLEST_GAP;
        let item = donor.up_to(donor.load - donor.share).saturating_sub(1);
        let Item { key: (topic, _), load } = donor.items[item];
        let outcome = |to: usize| (self.bins[to].ratio_after_displacement(load), self.bins[to].ratio(), to);
        let outcomes = (0..self.bins.len())
            .filter(|to| *to != from && self.spread.has_capacity(*to, topic))
            .map(outcome);
        let best = outcomes.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
        let Some((_, _, to)) = best.filter(|(after, ..)| *after <= limit) else { return false };

        let first = self.steps.len();
        self.transfer(from, item, to);
        while self.bins[to].ratio() > Band::TARGET.high && self.give(to, load * DISPLACED_SIZE) {}
        let is_gain = self.steps[first..].iter().all(|step| self.bins[step.to].ratio() <= limit);
        if !is_gain {
            self.undo(first);
        }
        is_gain
    }

    /// Exchanges a partition for a lighter one of the same topic, with a broker that has room for more load but not for that topic.
    fn exchange(&mut self, from: usize) -> bool {
        for to in self.least_loaded_first() {
            let (donor, receiver) = (&self.bins[from], &self.bins[to]);
            let is_needed = donor.ratio() > DISPLACE_ABOVE || receiver.ratio() < Band::TOLERATED.low;
            if !is_needed
                || receiver.ratio() >= Band::TARGET.low.min(donor.ratio())
                || self.exchanges == MOST_EXCHANGES
            {
                break;
            }
            if donor.items.iter().rev().take(CHOICES).all(|item| self.spread.has_capacity(to, item.key.0)) {
                continue;
            }
            self.exchanges += 1;
            if let Some((item, light)) = self.choose_pair(from, to) {
                self.transfer(from, item, to);
                self.bins[to].items.retain(|item| item.key != light.key);
                self.record(light, to, from);
                return true;
            }
        }
        false
    }

    /// The position of the donor's partition, and the receiver's partition, whose exchange brings the two brokers closest together.
    fn choose_pair(&self, from: usize, to: usize) -> Option<(usize, Item)> {
        let (donor, receiver) = (&self.bins[from], &self.bins[to]);
        let gone: BTreeSet<_> = self.steps.iter().filter(|it| it.from == to).map(|it| it.item.key).collect();
        let mut lightest = BTreeMap::new();
        for item in (self.movable)(to).into_iter().filter(|item| !gone.contains(&item.key)) {
            let light = lightest.entry(item.key.0).or_insert(item);
            if item.load < light.load {
                *light = item;
            }
        }
        let wanted = donor.equalizing(receiver);
        let pairs = donor.items.iter().enumerate().filter_map(|(at, item)| {
            let light = *lightest.get(&item.key.0)?;
            let net = item.load - light.load;
            let helps = light.load <= item.load * DISPLACED_SIZE
                && net * MOST_MOVES_PER_GAP >= wanted
                && improves(net, donor.ratio(), receiver.load, receiver.share);
            helps.then_some((at, light, (net - wanted).abs()))
        });
        pairs.min_by(|a, b| a.2.total_cmp(&b.2)).map(|(at, light, _)| (at, light))
    }

    fn transfer(&mut self, from: usize, item: usize, to: usize) {
        let item = self.bins[from].items.remove(item);
        self.record(item, from, to);
    }

    fn record(&mut self, item: Item, from: usize, to: usize) {
        self.spread.shift(item.key.0, from, to);
        self.bins[from].load -= item.load;
        self.bins[to].load += item.load;
        self.steps.push(Step { item, from, to });
    }

    /// Takes back all steps from `first` on.
    fn undo(&mut self, first: usize) {
        for Step { item, from, to } in self.steps.drain(first..) {
            self.spread.shift(item.key.0, to, from);
            self.bins[to].load -= item.load;
            let donor = &mut self.bins[from];
            donor.load += item.load;
            donor.items.insert(donor.up_to(item.load), item);
        }
    }
}
