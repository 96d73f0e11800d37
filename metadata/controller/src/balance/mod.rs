//! Decides when partitions and mirrors move without a request from a user.
//!
//! ```text
//!   reports ──> observe ──> loads ──> shares ──> pacing ──> by_load ──┐
//!                  └──> Health                              by_count ─┼──> Round ──> MovePartitions
//!   image ────> decide ───────────────────────────────────> required ─┘
//!               swap_mirrors ─────────────────────────────> mirroring ───> MirrorSwap
//! ```
//!
//! The goals, strongest first: empty brokers that leave or are degraded, follow manual assignments, even out the load, and even out
//! the number of partitions.

mod by_count;
mod by_load;
mod explain;
mod loads;
mod mirroring;
mod pacing;
mod required;
mod round;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use aquifer_image::{Broker, Image, Level, MarkDegraded};
use aquifer_types::{LogIndex, Move, MoveReason, NodeId};

use self::explain::History;
use self::loads::{Loads, Period};
pub use self::mirroring::MirrorSwap;
use self::mirroring::Swaps;
use self::pacing::Pacing;
pub use self::round::Round;
use self::round::{Cause, Journal, Transfer, describe_swap};
pub(crate) use self::shares::NEGLIGIBLE_LOAD;
use self::shares::{Standing, standings};
use crate::evacuation::LoadDigest;
use crate::health::Health;
use crate::placement::healthy_takers;
use crate::report::LoadReport;

/// The time between two calls of [`Balancer::observe`].
pub const SAMPLE_INTERVAL_MS: u64 = 2_000;

/// How long the brokers must have been unchanged before anything moves for balance. A broker in a restart
/// loop never runs for this long.
const QUIET_MS: u64 = 10_000;

/// The active controller's knowledge of the load, and its memory of past moves. A new active controller starts a new one.
///
/// `now_ms` is a monotonic clock in all methods.
#[derive(Debug)]
pub struct Balancer {
    enabled: bool,
    loads: Loads,
    health: Health,
    pacing: Pacing,
    swaps: Swaps,
    journal: Journal,
    history: History,
    /// What the image was like when no urgent move was found. Urgent moves depend on nothing else.
    checked: Option<Layout>,
    /// Since when no broker has changed and no partition has moved, apart from the balancer's own moves.
    quiet_since_ms: Option<u64>,
    /// Whether the moves in progress are the balancer's own.
    is_moving: bool,
    /// Whether a sample has arrived since the load was last examined.
    has_new_sample: bool,
    /// Whether the assignments and the counts must be examined.
    has_new_layout: bool,
    /// The number of pinned partitions.
    pins: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layout {
    topics: LogIndex,
    brokers: LogIndex,
    is_paused: bool,
}

/// Why nothing moves for balance, whatever the load is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hold {
    Disabled,
    Paused,
    Moving,
    /// This broker has partitions that it will not keep.
    Absent(NodeId),
    TooFewBrokers,
    Settling {
        left_ms: u64,
    },
    Measuring,
    /// This broker does not report its load.
    Silent(NodeId),
}

impl Balancer {
    /// A balancer without measurements. Unless it is `enabled`, it only empties brokers that leave and continues reassignments.
    pub fn new(enabled: bool) -> Self {
        Self {
            enabled,
            loads: Loads::default(),
            health: Health::default(),
            pacing: Pacing::default(),
            swaps: Swaps::default(),
            journal: Journal::default(),
            history: History::default(),
            checked: None,
            quiet_since_ms: None,
            is_moving: false,
            has_new_sample: false,
            has_new_layout: true,
            pins: 0,
        }
    }

    /// Takes a sample from the reports that have arrived since the previous call.
    pub fn observe(&mut self, image: &Image, reports: &BTreeMap<NodeId, LoadReport>, now_ms: u64) {
        self.loads.observe(image, reports);
        self.health.observe(image, reports, now_ms);
        self.history.add(image, &self.loads, now_ms);
        self.has_new_sample = true;
    }

    /// The change of a broker's degraded mark that is due, if the cluster's level allows marks.
    pub fn diagnose(&self, image: &Image, now_ms: u64) -> Option<MarkDegraded> {
        self.health.verdict(image, now_ms).filter(|_| image.level() >= Level::BALANCING)
    }

    /// What a broker needs to place the partitions of a failed broker.
    pub fn digest(&self, image: &Image) -> LoadDigest {
        required::digest(image, &self.loads, |_| false)
    }

    /// The partition moves that are due. The caller proposes them, and calls [`record`](Self::record) if they are accepted.
    ///
    /// The call does no planning unless there is a new sample, or a topic, a partition or a broker has changed.
    pub fn decide(&mut self, image: &Image, now_ms: u64) -> Option<Round> {
        self.loads.follow(image);
        let changed = image.changed();
        let is_paused = image.is_balancing_paused();
        let layout = Layout { topics: changed.topics, brokers: changed.brokers, is_paused };
        if self.checked != Some(layout) {
            let transfers = required::urgent(image, &self.loads, self.enabled && !is_paused);
            if !transfers.is_empty() {
                self.quiet_since_ms = None;
                return Some(Round { cause: Cause::Urgent, transfers, before: Vec::new() });
            }
            self.follow(image, layout, now_ms);
        }
        if self.hold(image, now_ms).is_some() {
            return None;
        }
        if self.has_new_layout {
            let transfers = required::preferred_leaders(image, &self.loads);
            if !transfers.is_empty() {
                return Some(Round { cause: Cause::Layout, transfers, before: Vec::new() });
            }
        }
        if std::mem::take(&mut self.has_new_sample)
            && older_release(image).is_none()
            && let Some(mut round) = self.pacing.due(image, &self.loads, now_ms)
        {
            round.transfers.extend(self.even_out_counts(image, &round.transfers));
            round.transfers.truncate(aquifer_image::MAX_MOVES_PER_COMMAND);
            return Some(round);
        }
        if !self.has_new_layout {
            return None;
        }
        let transfers = self.even_out_counts(image, &[]);
        self.has_new_layout = !transfers.is_empty();
        self.has_new_layout.then_some(Round { cause: Cause::Layout, transfers, before: Vec::new() })
    }

    /// Records a round that the quorum has accepted. `image` is the one that the round was planned from.
    pub fn record(&mut self, image: &Image, round: &Round, now_ms: u64) {
        self.journal.add(round.largest(image), now_ms);
        if round.cause == Cause::Urgent {
            return;
        }
        self.is_moving = true;
        // Counting again after a complete round would let noise in the load move one partition after another.
        let of = |wanted| round.reasons().filter(|reason| *reason == wanted).count();
        self.has_new_layout = of(MoveReason::Assignment) > 0
            || of(MoveReason::Count) >= by_count::MOST_MOVES
            || round.transfers.len() >= aquifer_image::MAX_MOVES_PER_COMMAND;
        if round.cause == Cause::Step {
            self.loads.restart_averages();
        }
        if round.cause != Cause::Layout {
            self.pacing.record(round, now_ms);
        }
    }

    /// The mirror swaps that are due, with their descriptions. They count as requested.
    pub fn swap_mirrors(&mut self, image: &Image, now_ms: u64) -> Vec<(MirrorSwap, Move)> {
        let is_followed = self.checked.is_some_and(|layout| layout.brokers == image.changed().brokers);
        if !is_followed || self.hold(image, now_ms).is_some() {
            return Vec::new();
        }
        let swaps = self.plan_swaps(image, now_ms);
        let (requests, moves): (Vec<_>, Vec<_>) = swaps.iter().cloned().unzip();
        self.swaps.record(image, &requests, now_ms);
        self.journal.add(moves, now_ms);
        swaps
    }

    fn plan_swaps(&self, image: &Image, now_ms: u64) -> Vec<(MirrorSwap, Move)> {
        if older_release(image).is_some() {
            return Vec::new();
        }
        let describe = |swap: MirrorSwap| {
            (swap, describe_swap(image, &swap, self.loads.broker(swap.owner, Period::Recent).written))
        };
        self.swaps.plan(image, &self.loads, &self.health, now_ms).into_iter().map(describe).collect()
    }

    /// Takes note of a changed image that needs no urgent move.
    fn follow(&mut self, image: &Image, layout: Layout, now_ms: u64) {
        let has_same_brokers = self.checked.is_some_and(|checked| checked.brokers == layout.brokers);
        if !has_same_brokers {
            // The past rounds were planned for another cluster.
            (self.pacing, self.quiet_since_ms, self.is_moving) = (Pacing::default(), None, false);
        }
        let pins = image.assigned_partitions().count();
        if pins < std::mem::replace(&mut self.pins, pins) {
            // An operator who unpins partitions expects them to move, whatever has happened before.
            self.pacing = Pacing::default();
        }
        if !self.is_moving {
            self.has_new_layout = true;
            let is_quiet = !anything_moves(image) && absent(image).is_none();
            self.quiet_since_ms = is_quiet.then(|| self.quiet_since_ms.unwrap_or(now_ms));
        }
        self.is_moving &= anything_moves(image);
        self.checked = Some(layout);
    }

    fn hold(&self, image: &Image, now_ms: u64) -> Option<Hold> {
        let quiet_ms = self.quiet_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
        let is_silent = |it: &&Broker| it.supports(Level::BALANCING) && !self.loads.has_heard(it.node);
        let has_peers = healthy_takers(image).nth(1).is_some();
        (!self.enabled)
            .then_some(Hold::Disabled)
            .or_else(|| image.is_balancing_paused().then_some(Hold::Paused))
            .or_else(|| anything_moves(image).then_some(Hold::Moving))
            .or_else(|| absent(image).map(Hold::Absent))
            .or_else(|| (!has_peers).then_some(Hold::TooFewBrokers))
            .or_else(|| (quiet_ms < QUIET_MS).then(|| Hold::Settling { left_ms: QUIET_MS - quiet_ms }))
            .or_else(|| (!self.loads.is_complete()).then_some(Hold::Measuring))
            .or_else(|| healthy_takers(image).find(is_silent).map(|broker| Hold::Silent(broker.node)))
    }

    /// The moves that even out the counts after the `planned` ones. Beside an older release, the load is unknown and is ignored.
    fn even_out_counts(&self, image: &Image, planned: &[Transfer]) -> Vec<Transfer> {
        let unknown = Loads::default();
        let loads = if older_release(image).is_some() { &unknown } else { &self.loads };
        let after = pacing::after(standings(image, loads, Period::Recent), planned, loads, Period::Recent);
        by_count::plan(image, &after, planned, |node, key| loads.partition(node, key, Period::Recent))
    }

    fn recent_standings(&self, image: &Image) -> Vec<Standing> {
        standings(image, &self.loads, Period::Recent)
    }
}

/// Whether partitions are moving. A move to a dead broker waits for that broker, and nothing waits for such a
/// move.
fn anything_moves(image: &Image) -> bool {
    image.moving().any(|(_, to)| image.is_live(to))
}

/// A broker that has partitions although it is not in service. If it returns soon, it should find the others as they were.
fn absent(image: &Image) -> Option<NodeId> {
    let mut brokers = image.brokers();
    brokers.find(|broker| !broker.takes_more() && image.led_count(broker.node) > 0).map(|broker| broker.node)
}

/// A broker in service whose release does not report its load.
fn older_release(image: &Image) -> Option<NodeId> {
    healthy_takers(image).find(|broker| !broker.supports(Level::BALANCING)).map(|broker| broker.node)
}
