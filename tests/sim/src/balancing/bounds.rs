//! The bounds that the balancer must meet after an event. Each check returns a description of the bound that
//! was missed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aquifer_types::NodeId;

use super::ledger::{Move, Span};
use super::traffic::Traffic;
use crate::event;
use crate::world::World;

pub(super) type Checked = Result<(), String>;

/// The highest load of a balanced broker, relative to its share.
pub(super) const PEAK: f64 = 1.15;
/// The lowest load of a balanced broker, relative to its share.
const TROUGH: f64 = 0.7;
/// The length of the spans over which the load is measured.
const WINDOW: Duration = Duration::from_secs(10);
/// The newest batches may not have been acknowledged yet.
const IN_FLIGHT: Duration = Duration::from_secs(2);

/// The time from an event until now.
pub(super) struct Phase<'a> {
    world: &'a World,
    traffic: &'a Traffic,
    name: &'static str,
    began: Duration,
}

impl<'a> Phase<'a> {
    pub(super) fn begin(world: &'a World, traffic: &'a Traffic, name: &'static str) -> Self {
        event!(world.trace, "phase: {name}");
        Self { world, traffic, name, began: world.trace.elapsed() }
    }

    pub(super) fn require(&self, holds: bool, otherwise: impl FnOnce() -> String) -> Checked {
        if holds { Ok(()) } else { Err(format!("{}: {}", self.name, otherwise())) }
    }

    pub(super) fn moves(&self) -> Vec<Move> {
        self.traffic.ledger().moves_since(self.began)
    }

    /// At most `most` partition moves have happened, and at most `each` for one partition.
    pub(super) fn moved_at_most(&self, most: usize, each: usize) -> Checked {
        let moves = self.moves();
        let last = moves.last().map_or(Duration::ZERO, |last| last.at - self.began);
        event!(
            self.world.trace,
            "phase: {}: {} moves, the last one after {last:.1?}",
            self.name,
            moves.len()
        );
        self.require(moves.len() <= most, || format!("{} moves instead of at most {most}", moves.len()))?;
        moves.iter().try_for_each(|&Move { partition, .. }| {
            let times = moves.iter().filter(|moved| moved.partition == partition).count();
            self.require(times <= each, || format!("partition {partition} moved {times} times"))
        })
    }

    /// No partition has moved later than `seconds` after the event.
    pub(super) fn at_rest_after(&self, seconds: u64) -> Checked {
        let moves = self.traffic.ledger().moves_since(self.began + Duration::from_secs(seconds));
        moves.last().map_or(Ok(()), |Move { at, partition }| {
            let after = *at - self.began;
            self.require(false, || {
                format!("partition {partition} moved after {after:.1?}, not within {seconds} s")
            })
        })
    }

    /// From `seconds` after the event, no partition has moved and each of the brokers has acknowledged its share of their traffic.
    pub(super) fn balanced_after(&self, seconds: u64, brokers: &[NodeId]) -> Checked {
        self.windows(seconds).try_for_each(|span| {
            let led = self.traffic.ledger().led(span.clone());
            self.within("traffic", &span, &self.ratios(&led, brokers), TROUGH..=PEAK)
        })?;
        self.at_rest_after(seconds)
    }

    /// From `seconds` after the event, `node` has acknowledged and mirrored these multiples of its share among the brokers.
    pub(super) fn carries_after(
        &self,
        seconds: u64,
        (node, brokers): (NodeId, &[NodeId]),
        range: RangeInclusive<f64>,
    ) -> Checked {
        self.windows(seconds).try_for_each(|span| {
            let ledger = self.traffic.ledger();
            let sums = [("traffic", ledger.led(span.clone())), ("mirroring", ledger.mirrored(span.clone()))];
            sums.into_iter().try_for_each(|(what, bytes)| {
                let mut ratios = self.ratios(&bytes, brokers);
                ratios.retain(|other, _| *other == node);
                self.within(what, &span, &ratios, range.clone())
            })
        })
    }

    /// No batch has waited longer than `limit` for its acknowledgement.
    pub(super) fn waited_at_most(&self, limit: Duration) -> Checked {
        let ledger = self.traffic.ledger();
        let waits =
            ledger.entries(self.began..Duration::MAX).map(|it| it.acknowledged.saturating_sub(it.due));
        let longest = waits.max().unwrap_or_default();
        event!(self.world.trace, "phase: {}: the longest wait was {longest:.1?}", self.name);
        self.require(longest <= limit, || format!("a producer waited for {longest:.1?}"))
    }

    /// The consecutive windows from `seconds` after the event until now.
    pub(super) fn windows(&self, seconds: u64) -> impl Iterator<Item = Span> {
        let first = self.began + Duration::from_secs(seconds);
        let count = (self.world.trace.elapsed() - IN_FLIGHT - first).div_duration_f64(WINDOW) as u32;
        assert!(count > 0, "the phase '{}' is too short to be measured", self.name);
        (0..count).map(move |number| first + WINDOW * number..first + WINDOW * (number + 1))
    }

    /// Each broker's bytes, relative to its weight's part of the bytes of all these brokers.
    fn ratios(&self, bytes: &BTreeMap<NodeId, f64>, brokers: &[NodeId]) -> BTreeMap<NodeId, f64> {
        let of = |node: &NodeId| bytes.get(node).copied().unwrap_or(0.0);
        let weight = |node: &NodeId| f64::from(self.world.scenario.weight(*node));
        let per_weight = brokers.iter().map(of).sum::<f64>() / brokers.iter().map(weight).sum::<f64>();
        brokers.iter().map(|node| (*node, of(node) / (per_weight * weight(node)))).collect()
    }

    fn within(
        &self,
        what: &str,
        span: &Span,
        ratios: &BTreeMap<NodeId, f64>,
        range: RangeInclusive<f64>,
    ) -> Checked {
        let shown: Vec<_> =
            ratios.iter().map(|(node, ratio)| format!("{ratio:.2} on broker {node}")).collect();
        let after = (span.start - self.began).as_secs();
        let text = format!("after {after} s, the {what} relative to the share is {}", shown.join(", "));
        event!(self.world.trace, "phase: {}: {text}", self.name);
        self.require(ratios.values().all(|ratio| range.contains(ratio)), || format!("{text}, not {range:?}"))
    }
}
