//! Decides when partitions and mirrors move without a request from a user.
//!
//! ```text
//!   reports ──> observe ──> loads ──> shares ──> pacing ──> by_load ──┐
//!                  └──> Health                              by_count ─┼──> Round ──> MovePartitions
//!                                                           by_topic ─┤
//!   image ────> decide ───────────────────────────────────> required ─┘
//!               swap_mirrors ─────────────────────────────> mirroring ───> MirrorSwap
//! ```
//!
//! The goals, strongest first: empty brokers that leave or are degraded, follow manual assignments, spread each topic, even out the
//! load, and even out the number of partitions.

mod by_count;
mod by_load;
mod by_topic;
mod explain;
mod loads;
mod members;
mod mirroring;
mod pacing;
mod required;
mod round;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use aquifer_image::{Image, Level, MAX_MOVES_PER_COMMAND, MarkDegraded};
use aquifer_types::{LogIndex, Move, MoveReason, NodeId};

use self::explain::History;
use self::loads::{Loads, Period};
use self::members::{Change, Members};
pub use self::mirroring::MirrorSwap;
use self::mirroring::Swaps;
use self::pacing::Pacing;
pub use self::round::Round;
use self::round::{Cause, Journal, Transfer, describe_swap};
pub(crate) use self::shares::NEGLIGIBLE_LOAD;
use self::shares::{Band, Standing, standings};
use crate::digest::LoadDigest;
use crate::health::Health;
use crate::report::LoadReport;

/// The time between two calls of [`Balancer::observe`].
pub const SAMPLE_INTERVAL_MS: u64 = 2_000;

/// The time between two examinations of all partitions that find nothing to move, however often topics change.
const EXAMINATION_INTERVAL_MS: u64 = 1_000;

/// The active controller's knowledge of the load, and its memory of past moves. A new active controller starts a new one.
///
/// `now_ms` is a monotonic clock in all methods.
#[derive(Debug)]
pub struct Balancer {
    enabled: bool,
    loads: Loads,
    members: Members,
    health: Health,
    pacing: Pacing,
    swaps: Swaps,
    journal: Journal,
    history: History,
    /// What the image was like when no urgent move was found. Urgent moves depend on nothing else.
    checked: Option<Layout>,
    /// Whether partitions are moving for another reason than balance.
    is_reassigning: bool,
    /// Whether the moves in progress are the balancer's own.
    is_moving: bool,
    /// Whether a sample has arrived since the load was last examined.
    has_new_sample: bool,
    /// Whether the assignments and the counts must be examined.
    has_new_layout: bool,
    /// Whether the spread of the topics must be examined.
    may_be_crowded: bool,
    examine_at_ms: u64,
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
    TooFewBrokers,
    Settling { left_ms: u64 },
    Measuring,
}

impl Balancer {
    /// A balancer without measurements. Unless it is `enabled`, it only empties brokers that leave and continues reassignments.
    pub fn new(enabled: bool) -> Self {
        Self {
            enabled,
            loads: Loads::default(),
            members: Members::default(),
            health: Health::default(),
            pacing: Pacing::default(),
            swaps: Swaps::default(),
            journal: Journal::default(),
            history: History::default(),
            checked: None,
            is_reassigning: false,
            is_moving: false,
            has_new_sample: false,
            has_new_layout: true,
            may_be_crowded: true,
            examine_at_ms: 0,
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

    /// The brokers that report their load, each with the digest that it needs to place the partitions of a failed broker.
    pub fn digests(&self, image: &Image) -> Vec<(NodeId, LoadDigest)> {
        required::digest(image, &self.members, &self.loads, |_| false).divide(image)
    }

    /// The partition moves that are due. The caller proposes them, and calls [`record`](Self::record) if they are accepted.
    ///
    /// The call does no planning unless there is a new sample, or a topic, a partition or a broker has changed.
    pub fn decide(&mut self, image: &Image, now_ms: u64) -> Option<Round> {
        self.refresh(image, now_ms);
        let changed = image.changed();
        let is_paused = image.is_balancing_paused();
        let layout = Layout { topics: changed.topics, brokers: changed.brokers, is_paused };
        if self.checked != Some(layout) {
            let transfers = required::urgent(image, &self.members, &self.loads, self.enabled && !is_paused);
            if !transfers.is_empty() {
                self.members.disturb(now_ms);
                return Some(Round { cause: Cause::Urgent, transfers, before: Vec::new() });
            }
            self.follow(image, layout, now_ms);
        }
        let examines = self.has_new_layout || self.may_be_crowded;
        if self.hold(image, now_ms).is_some() || (examines && now_ms < self.examine_at_ms) {
            return None;
        }
        let mut round = self.next_round(image, now_ms);
        match &mut round {
            Some(round) => round.transfers.truncate(MAX_MOVES_PER_COMMAND),
            None if examines => self.examine_at_ms = now_ms + EXAMINATION_INTERVAL_MS,
            None => {}
        }
        round
    }

    /// The round for the strongest goal that is not urgent and needs one.
    fn next_round(&mut self, image: &Image, now_ms: u64) -> Option<Round> {
        if self.has_new_layout {
            let transfers = required::preferred_leaders(image, &self.members, &self.loads);
            if !transfers.is_empty() {
                return Some(Round { cause: Cause::Layout, transfers, before: Vec::new() });
            }
        }
        if self.may_be_crowded {
            let transfers = self.spread_topics(image);
            if !transfers.is_empty() {
                return Some(Round { cause: Cause::Crowding, transfers, before: Vec::new() });
            }
            self.may_be_crowded = false;
        }
        if std::mem::take(&mut self.has_new_sample)
            && self.members.older_release(image).is_none()
            && let Some(mut round) = self.pacing.due(image, &self.members, &self.loads, now_ms)
        {
            round.transfers.extend(self.even_out_counts(image, &round.transfers));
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
        self.has_new_layout = round.cause == Cause::Crowding
            || of(MoveReason::Assignment) > 0
            || of(MoveReason::Count) >= by_count::MOST_MOVES
            || round.transfers.len() >= MAX_MOVES_PER_COMMAND;
        if round.cause == Cause::Step {
            self.loads.restart_averages();
        }
        if matches!(round.cause, Cause::Step | Cause::Drift) {
            self.pacing.record(round, now_ms);
        }
    }

    /// The mirror swaps that are due, with their descriptions. They count as requested.
    pub fn swap_mirrors(&mut self, image: &Image, now_ms: u64) -> Vec<(MirrorSwap, Move)> {
        self.refresh(image, now_ms);
        if self.hold(image, now_ms).is_some() {
            return Vec::new();
        }
        let swaps = self.plan_swaps(image, now_ms);
        let (requests, moves): (Vec<_>, Vec<_>) = swaps.iter().cloned().unzip();
        self.swaps.record(&requests, now_ms);
        self.journal.add(moves, now_ms);
        swaps
    }

    fn plan_swaps(&self, image: &Image, now_ms: u64) -> Vec<(MirrorSwap, Move)> {
        if self.members.older_release(image).is_some() {
            return Vec::new();
        }
        let describe = |swap: MirrorSwap| {
            (swap, describe_swap(image, &swap, self.loads.broker(swap.owner).recent.written))
        };
        self.swaps
            .plan(image, &self.members, &self.loads, &self.health, now_ms)
            .into_iter()
            .map(describe)
            .collect()
    }

    /// Takes note of changed leaders and brokers.
    fn refresh(&mut self, image: &Image, now_ms: u64) {
        self.loads.follow(image);
        let Some(change) = self.members.follow(image, &self.loads, now_ms) else { return };
        (self.checked, self.has_new_layout) = (None, true);
        if change == Change::Service {
            // The past rounds were planned for another cluster.
            (self.pacing, self.swaps, self.is_moving) = (Pacing::default(), Swaps::default(), false);
        }
    }

    /// Takes note of a changed image that needs no urgent move.
    fn follow(&mut self, image: &Image, layout: Layout, now_ms: u64) {
        let pins = image.assigned_partitions().count();
        if pins < std::mem::replace(&mut self.pins, pins) {
            // An operator who unpins partitions expects them to move, whatever has happened before.
            self.pacing = Pacing::default();
        }
        let has_changed = self.checked.is_none_or(|it| Layout { brokers: layout.brokers, ..it } != layout);
        self.may_be_crowded |= has_changed;
        self.has_new_layout |= has_changed && !self.is_moving;
        let are_moving = self.members.are_moving(image);
        if std::mem::replace(&mut self.is_reassigning, are_moving && !self.is_moving) {
            self.members.disturb(now_ms);
        }
        self.is_moving &= are_moving;
        self.checked = Some(layout);
    }

    fn hold(&self, image: &Image, now_ms: u64) -> Option<Hold> {
        let left_ms = self.members.delay_ms(now_ms);
        let has_peers = self.members.brokers(image).nth(1).is_some();
        (!self.enabled)
            .then_some(Hold::Disabled)
            .or_else(|| image.is_balancing_paused().then_some(Hold::Paused))
            .or_else(|| self.members.are_moving(image).then_some(Hold::Moving))
            .or_else(|| (!has_peers).then_some(Hold::TooFewBrokers))
            .or_else(|| (left_ms > 0).then_some(Hold::Settling { left_ms }))
            .or_else(|| (!self.loads.is_complete()).then_some(Hold::Measuring))
    }

    /// The moves away from brokers that lead too much of a topic. The counts join that round unless the load must come first.
    fn spread_topics(&self, image: &Image) -> Vec<Transfer> {
        let unknown = Loads::default();
        let loads = self.known_loads(image).unwrap_or(&unknown);
        let before = standings(image, &self.members, loads, Period::Recent);
        let mut transfers = by_count::coordinators(image, &before);
        let load_of = |node, key| loads.partition(node, key, Period::Recent);
        transfers.extend(by_topic::plan(image, &before, &transfers, load_of));
        let after = pacing::after(before, &transfers, loads, Period::Recent);
        if !transfers.is_empty() && after.iter().all(|it| it.outside(Band::TOLERATED).is_none()) {
            transfers.extend(by_count::plan(image, &after, &transfers, load_of));
        }
        transfers
    }

    /// The moves that even out the counts after the `planned` ones.
    fn even_out_counts(&self, image: &Image, planned: &[Transfer]) -> Vec<Transfer> {
        let unknown = Loads::default();
        let loads = self.known_loads(image).unwrap_or(&unknown);
        let before = standings(image, &self.members, loads, Period::Recent);
        let after = pacing::after(before, planned, loads, Period::Recent);
        by_count::plan(image, &after, planned, |node, key| loads.partition(node, key, Period::Recent))
    }

    /// Beside an older release, the load is unknown and is ignored.
    fn known_loads(&self, image: &Image) -> Option<&Loads> {
        self.members.older_release(image).is_none().then_some(&self.loads)
    }

    fn recent_standings(&self, image: &Image) -> Vec<Standing> {
        standings(image, &self.members, &self.loads, Period::Recent)
    }
}
