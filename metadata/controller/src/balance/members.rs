//! Which brokers take part in balancing, and how long balancing waits after a change.

use std::collections::BTreeMap;

use aquifer_image::{Broker, Image, Level};
use aquifer_types::{BrokerEpoch, Exclusion, NodeId};

use super::loads::Loads;
use crate::placement::healthy_takers;

/// How long balancing waits after a change, so that one round covers a restart, or several brokers that join together.
const QUIET_MS: u64 = 10_000;

/// How long a series of changes can delay balancing. After that, only the brokers that have just changed wait.
const LONGEST_DELAY_MS: u64 = 60_000;

/// A broker is unstable when this many of its processes have ended, without a run of [`STABLE_MS`] between them.
const UNSTABLE_EXITS: u32 = 3;

/// A process that has run for this long is stable, whatever preceded it.
const STABLE_MS: u64 = 300_000;

/// An unstable broker must run twice as long as its previous process, and at least this long.
const SHORTEST_PROBATION_MS: u64 = 30_000;

/// What [`Members::follow`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// A stable broker has entered or left service, or has restarted.
    Service,
    /// Only the exclusions have changed.
    Exclusions,
}

/// The brokers' recent history, as far as this controller has seen it.
#[derive(Debug, Default)]
pub(super) struct Members {
    runs: BTreeMap<NodeId, Runs>,
    /// The processes that are in service, healthy and stable, and since when.
    serving: BTreeMap<(NodeId, BrokerEpoch), u64>,
    excluded: BTreeMap<NodeId, Exclusion>,
    /// The start of the current series of changes.
    disturbed_ms: u64,
    quiet_at_ms: u64,
}

/// The processes of one broker.
#[derive(Debug, Default)]
struct Runs {
    live: Option<BrokerEpoch>,
    /// When `live` last changed.
    since_ms: u64,
    exits: u32,
    probation_ms: u64,
}

impl Runs {
    fn follow(&mut self, live: Option<BrokerEpoch>, now_ms: u64) {
        if self.live == live {
            return;
        }
        if self.live.is_some() {
            let run_ms = now_ms.saturating_sub(self.since_ms);
            self.exits = if run_ms < STABLE_MS { self.exits.saturating_add(1) } else { 1 };
            self.probation_ms = (2 * run_ms).clamp(SHORTEST_PROBATION_MS, STABLE_MS);
        }
        (self.live, self.since_ms) = (live, now_ms);
    }

    fn is_unstable(&self, now_ms: u64) -> bool {
        let duration_ms = if self.live.is_some() { self.probation_ms } else { STABLE_MS };
        self.exits >= UNSTABLE_EXITS && now_ms < self.since_ms + duration_ms
    }
}

impl Members {
    /// Updates the history and the exclusions. The cost is proportional to the number of brokers.
    pub(super) fn follow(&mut self, image: &Image, loads: &Loads, now_ms: u64) -> Option<Change> {
        self.runs.retain(|node, _| image.broker(*node).is_some());
        let mut excluded = BTreeMap::new();
        for broker in image.brokers() {
            let runs = self.runs.entry(broker.node).or_default();
            runs.follow(broker.is_live().then_some(broker.epoch), now_ms);
            if runs.is_unstable(now_ms) {
                excluded.insert(broker.node, Exclusion::Unstable);
            }
        }
        // Restarts of most brokers have a common cause, such as an operator's rolling restarts.
        if 2 * excluded.len() > self.runs.len() {
            self.runs.values_mut().for_each(|runs| runs.exits = 0);
            excluded.clear();
        }
        let stable: Vec<_> = healthy_takers(image).filter(|it| !excluded.contains_key(&it.node)).collect();
        let processes = stable.iter().map(|broker| (broker.node, broker.epoch));
        let has_changed = !processes.clone().eq(self.serving.keys().copied());
        if has_changed {
            self.serving =
                processes.map(|it| (it, self.serving.get(&it).copied().unwrap_or(now_ms))).collect();
            self.disturb(now_ms);
        }
        for (broker, since_ms) in stable.iter().zip(self.serving.values()) {
            let is_new = now_ms < since_ms + QUIET_MS;
            let is_unheard = loads.is_complete() && !loads.has_heard(broker.node);
            if is_new && self.delay_ms(now_ms) == 0 {
                excluded.insert(broker.node, Exclusion::Settling);
            } else if !is_new && is_unheard && broker.supports(Level::BALANCING) {
                excluded.insert(broker.node, Exclusion::Silent);
            }
        }
        let exclusions = (excluded != self.excluded).then_some(Change::Exclusions);
        self.excluded = excluded;
        has_changed.then_some(Change::Service).or(exclusions)
    }

    /// Starts or extends the wait after a change.
    pub(super) fn disturb(&mut self, now_ms: u64) {
        if now_ms >= self.quiet_at_ms {
            self.disturbed_ms = now_ms;
        }
        self.quiet_at_ms = now_ms + QUIET_MS;
    }

    /// The remainder of that wait.
    pub(super) fn delay_ms(&self, now_ms: u64) -> u64 {
        self.quiet_at_ms.min(self.disturbed_ms + LONGEST_DELAY_MS).saturating_sub(now_ms)
    }

    /// The brokers that give and receive partitions and mirrors for balance, by node id.
    pub(super) fn brokers<'a>(&self, image: &'a Image) -> impl Iterator<Item = &'a Broker> {
        healthy_takers(image).filter(|broker| self.exclusion(broker.node).is_none())
    }

    pub(super) fn exclusion(&self, node: NodeId) -> Option<Exclusion> {
        self.excluded.get(&node).copied()
    }

    /// Whether a broker can be expected to do its part of a move.
    pub(super) fn is_reliable(&self, image: &Image, node: NodeId) -> bool {
        image.broker(node).is_some_and(Broker::serves) && self.exclusion(node).is_none()
    }

    /// Whether partitions are moving. Nothing waits for a move from or to an unreliable broker.
    pub(super) fn are_moving(&self, image: &Image) -> bool {
        image.moving().any(|((topic, index), to)| {
            let from = || image.partition(topic, index)?.leader;
            self.is_reliable(image, to) && from().is_some_and(|from| self.is_reliable(image, from))
        })
    }

    /// A member whose release does not report its load.
    pub(super) fn older_release(&self, image: &Image) -> Option<NodeId> {
        self.brokers(image).find(|broker| !broker.supports(Level::BALANCING)).map(|broker| broker.node)
    }
}
