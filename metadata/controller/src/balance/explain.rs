//! The balancer's status reports: the observed load, the planned moves, and the reasons for waiting.

use std::collections::{BTreeMap, VecDeque};

use aquifer_image::{Broker, Image, Level};
use aquifer_types::{
    BalancePlan, BalanceState, BalanceStatus, BrokerLoad, Exclusion, LoadSample, NodeId, PartitionLoad,
    PlannedBroker, Rates,
};

use super::loads::{Loads, Period};
use super::mirroring::open_segments;
use super::pacing::{self, Obstacle, STEPS_IN_A_ROW};
use super::round::Transfer;
use super::shares::{Band, NEGLIGIBLE_LOAD, Side, Standing};
use super::{Balancer, Hold, required};
use crate::placement::healthy_takers;

/// The time between two entries of the history.
const HISTORY_INTERVAL_MS: u64 = 5_000;

/// How far back the history goes.
const HISTORY_MS: u64 = 900_000;

/// The number of oversized partitions that the status lists.
const MOST_OVERSIZED: usize = 20;

/// The brokers' load over time, oldest first.
#[derive(Debug, Default)]
pub(super) struct History(VecDeque<(u64, Vec<(NodeId, f64)>)>);

impl History {
    pub(super) fn add(&mut self, image: &Image, loads: &Loads, now_ms: u64) {
        let is_due = self.0.back().is_none_or(|(at_ms, _)| now_ms >= at_ms + HISTORY_INTERVAL_MS);
        if is_due && loads.is_complete() {
            let nodes = image.brokers().map(|broker| broker.node).filter(|node| loads.has_heard(*node));
            let entry = nodes.map(|node| (node, loads.broker(node).recent.load().round()));
            self.0.push_back((now_ms, entry.collect()));
            self.0.retain(|(at_ms, _)| now_ms <= at_ms + HISTORY_MS);
        }
    }

    fn samples(&self, now_ms: u64) -> Vec<LoadSample> {
        let sample = |(at_ms, loads): &(u64, Vec<_>)| LoadSample {
            age_ms: now_ms.saturating_sub(*at_ms),
            loads: loads.clone(),
        };
        self.0.iter().map(sample).collect()
    }
}

impl Balancer {
    /// The state of the balancer, and the load that it sees.
    pub fn status(&mut self, image: &Image, now_ms: u64) -> BalanceStatus {
        self.refresh(image, now_ms);
        let standings = self.recent_standings(image);
        let (state, cause) = match (self.hold(image, now_ms), self.members.older_release(image)) {
            (Some(hold), _) => explain_hold(image, hold),
            (None, Some(node)) => (BalanceState::Constrained, explain_older_release(node)),
            (None, None) => self.explain_load(image, &standings),
        };
        let explanation = [cause].into_iter().chain(self.explain_health(image)).collect::<Vec<_>>().join(" ");
        BalanceStatus {
            state,
            explanation,
            brokers: self.brokers(image, &standings),
            oversized: self.oversized(image, &standings),
            recent_moves: self.journal.recent(now_ms),
            history: self.history.samples(now_ms),
        }
    }

    /// The moves that the recent load calls for, whether or not they are due.
    pub fn plan(&mut self, image: &Image, now_ms: u64) -> BalancePlan {
        self.refresh(image, now_ms);
        let before = self.recent_standings(image);
        let transfers = self.plan_transfers(image, &before);
        let after = pacing::after(before.clone(), &transfers, &self.loads, Period::Recent);
        let planned = |(before, after): (&Standing, &Standing)| {
            let (node, partitions) = (before.node, image.led_count(before.node));
            let gained = transfers.iter().filter(|transfer| transfer.to == node).count();
            let lost = transfers.iter().filter(|transfer| transfer.from == node).count();
            let (ratio, planned_ratio) = (fair_ratio(before), fair_ratio(after));
            PlannedBroker {
                node,
                ratio,
                planned_ratio,
                partitions,
                planned_partitions: partitions + gained - lost,
            }
        };
        let brokers: Vec<PlannedBroker> = before.iter().zip(&after).map(planned).collect();
        let mut moves: Vec<_> = transfers.iter().map(|transfer| transfer.describe(image, &before)).collect();
        moves.extend(self.plan_swaps(image, now_ms).into_iter().map(|(_, moved)| moved));

        let now = self.status(image, now_ms).explanation;
        let highest = |standings: &[Standing]| standings.iter().filter_map(fair_ratio).reduce(f64::max);
        let explanation = match (moves.is_empty(), highest(&before).zip(highest(&after))) {
            (true, _) => format!("No move is planned. {now}"),
            (false, Some((before, after))) if (before - after).abs() >= 0.01 => format!(
                "These moves would take the highest load from {before:.2} to {after:.2} times a broker's share. {now}"
            ),
            (false, _) => format!("These moves would not change the highest load. {now}"),
        };
        BalancePlan { explanation, brokers, moves }
    }

    /// The moves for the strongest goal that needs any.
    fn plan_transfers(&self, image: &Image, recent: &[Standing]) -> Vec<Transfer> {
        let mut transfers = required::urgent(image, &self.members, &self.loads, true);
        if transfers.is_empty() {
            transfers = required::preferred_leaders(image, &self.members, &self.loads);
        }
        if transfers.is_empty() {
            transfers = self.spread_topics(image);
        }
        if transfers.is_empty() {
            let is_uneven = recent.iter().any(|standing| standing.outside(Band::TOLERATED).is_some());
            if is_uneven && self.loads.is_complete() && self.members.older_release(image).is_none() {
                transfers = self.pacing.best_plan(image, &self.loads, recent);
            }
            if self.has_new_layout || !transfers.is_empty() {
                transfers.extend(self.even_out_counts(image, &transfers));
            }
        }
        transfers
    }

    fn explain_load(&self, image: &Image, standings: &[Standing]) -> (BalanceState, String) {
        let outside =
            |side| standings.iter().filter(move |it| it.outside_of_fair(Band::TOLERATED) == Some(side));
        let by_ratio =
            |a: &&Standing, b: &&Standing| (a.load / a.fair_share).total_cmp(&(b.load / b.fair_share));
        let worst = outside(Side::Above).max_by(by_ratio).or_else(|| outside(Side::Below).min_by(by_ratio));
        let Some(worst) = worst else { return (BalanceState::Balanced, explain_balance(standings)) };

        let fact =
            format!("Broker {} is at {:.2} times its share.", worst.node, worst.load / worst.fair_share);
        let is_unavoidable = Band::TOLERATED.high * worst.fair_share < worst.share + worst.exempt
            || standings.iter().all(|standing| standing.outside(Band::TOLERATED).is_none());
        let (state, reason) = match self.pacing.obstacle() {
            Some(Obstacle::Unsteady) => (
                BalanceState::Waiting,
                format!(
                    "The load has shifted {STEPS_IN_A_ROW} times within a few minutes, so an imbalance must now last \
                     90 s before partitions move."
                ),
            ),
            Some(Obstacle::NoPlan) => (BalanceState::Constrained, explain_constraint(image, worst, standings)),
            None if is_unavoidable => (BalanceState::Constrained, explain_constraint(image, worst, standings)),
            None => (
                BalanceState::Waiting,
                "Partitions move if a broker stays above 1.25 or below 0.70 for 12 s, or above 1.15 or below \
                 0.80 for 90 s."
                    .to_owned(),
            ),
        };
        (state, format!("{fact} {reason}"))
    }

    fn explain_health(&self, image: &Image) -> Vec<String> {
        let degraded = image.degraded_brokers().map(|(node, symptom)| {
            format!(
                "Broker {node} is degraded ({symptom}), and receives no partitions until it has recovered."
            )
        });
        let all_slow =
            "Most brokers are slow, so a broker is emptied only if it stalls for half of the time.";
        let unmarked =
            format!("Degraded brokers are detected only from aquifer.version {} on.", Level::BALANCING.0);
        let down = image.brokers().filter(|broker| !broker.is_live());
        let excluded = image
            .brokers()
            .filter_map(|it| Some(explain_exclusion(it.node, self.members.exclusion(it.node)?)));
        degraded
            .chain(excluded)
            .chain(down.map(|broker| format!("Broker {} is down.", broker.node)))
            .chain(self.health.all_slow().then(|| all_slow.to_owned()))
            .chain((image.level() < Level::BALANCING).then_some(unmarked))
            .collect()
    }

    fn brokers(&self, image: &Image, standings: &[Standing]) -> Vec<BrokerLoad> {
        let recent: BTreeMap<_, _> =
            image.brokers().map(|broker| (broker.node, self.loads.broker(broker.node).recent)).collect();
        let mut pinned = BTreeMap::<NodeId, usize>::new();
        for leader in image.assigned_partitions().filter_map(|(topic, at)| image.partition(topic, at)?.leader)
        {
            *pinned.entry(leader).or_default() += 1;
        }
        let describe = |broker: &Broker| {
            let (node, work) = (broker.node, recent[&broker.node]);
            let mirrored =
                open_segments(image).filter(|it| it.members.iter().any(|member| member.node == node));
            let mirrored: Vec<f64> = mirrored.map(|segment| recent[&segment.owner].written).collect();
            let is_measured = self.loads.is_complete() && self.loads.has_heard(node);
            let rates = is_measured.then(|| Rates {
                load: work.load(),
                written_bytes: work.written,
                read_bytes: work.read,
                store_bytes: work.store,
                requests: work.requests,
                mirrored_bytes: mirrored.iter().fold(0.0, |sum, written| sum + written),
            });
            let standing = standings.iter().find(|standing| is_measured && standing.node == node);
            BrokerLoad {
                node,
                rack: broker.rack.clone(),
                weight: broker.weight(),
                in_service: broker.accepts_partitions(),
                degraded: image.degraded(node),
                excluded: self.members.exclusion(node),
                partitions: image.led_count(node),
                pinned: pinned.get(&node).copied().unwrap_or(0),
                mirrored_brokers: mirrored.len(),
                rates,
                ratio: standing.and_then(fair_ratio),
                vitals: self.health.vitals(node),
            }
        };
        image.brokers().map(describe).collect()
    }

    fn oversized(&self, image: &Image, standings: &[Standing]) -> Vec<PartitionLoad> {
        let overloaded = standings.iter().filter(|it| it.outside_of_fair(Band::TARGET) == Some(Side::Above));
        let of_broker = |&Standing { node, fair_share, .. }| {
            self.loads.of(node).filter_map(move |((topic, partition), track)| {
                let load = Some(track.over(Period::Recent).load()).filter(|load| *load > fair_share)?;
                Some(PartitionLoad { topic: image.topic(topic)?.name.to_string(), partition, node, load })
            })
        };
        let mut oversized: Vec<PartitionLoad> = overloaded.flat_map(of_broker).collect();
        oversized.sort_by(|a, b| b.load.total_cmp(&a.load));
        oversized.truncate(MOST_OVERSIZED);
        oversized
    }
}

/// A broker's load relative to its weight's part of the total, unless there is almost no traffic.
fn fair_ratio(standing: &Standing) -> Option<f64> {
    (standing.fair_share >= NEGLIGIBLE_LOAD / 4.0).then(|| standing.load.max(0.0) / standing.fair_share)
}

fn explain_hold(image: &Image, hold: Hold) -> (BalanceState, String) {
    use BalanceState::{Balanced, Disabled, Moving, Paused, Waiting};
    match hold {
        Hold::Disabled => (
            Disabled,
            "Balancing is disabled, because auto.leader.rebalance.enable is false on the active controller."
                .to_owned(),
        ),
        Hold::Paused => (Paused, "Balancing is paused. Run `aquifer balance resume` to continue.".to_owned()),
        Hold::Moving => match image.moving().count() {
            1 => (Moving, "One partition is moving.".to_owned()),
            count => (Moving, format!("{count} partitions are moving.")),
        },
        Hold::TooFewBrokers if healthy_takers(image).nth(1).is_some() => {
            (Waiting, "Fewer than two brokers take part in balancing.".to_owned())
        }
        Hold::TooFewBrokers => (
            Balanced,
            "Fewer than two healthy brokers are in service, so there is nothing to balance.".to_owned(),
        ),
        Hold::Settling { left_ms } => (
            Waiting,
            format!(
                "A broker or the active controller has changed, or partitions were reassigned. Balancing continues in {} s.",
                left_ms.div_ceil(1000)
            ),
        ),
        Hold::Measuring => (Waiting, "The active controller is taking its first measurements.".to_owned()),
    }
}

fn explain_exclusion(node: NodeId, exclusion: Exclusion) -> String {
    match exclusion {
        Exclusion::Unstable => format!(
            "Broker {node} has restarted repeatedly, and is excluded from balancing until it stays up. Check its log."
        ),
        Exclusion::Silent => format!(
            "Broker {node} has not reported its load for 10 s, and is excluded from balancing. Check that the active \
             controller can reach its internal port."
        ),
        Exclusion::Settling => {
            format!("Broker {node} has just entered service, and is excluded from balancing for 10 s.")
        }
    }
}

fn explain_older_release(node: NodeId) -> String {
    format!(
        "Broker {node} runs a release that does not report its load. Until it is upgraded, only the number of partitions is \
         balanced."
    )
}

fn explain_balance(standings: &[Standing]) -> String {
    let highest = standings.iter().filter_map(fair_ratio).reduce(f64::max);
    match highest.filter(|ratio| *ratio <= Band::TOLERATED.high) {
        Some(ratio) => format!("The load is even: the busiest broker is at {ratio:.2} times its share."),
        None => format!(
            "There is too little traffic to balance: no broker is more than {} kB/s above its share.",
            NEGLIGIBLE_LOAD / 1000.0
        ),
    }
}

/// Names no topic, because a user who may see the cluster's state need not be allowed to see all topics.
fn explain_constraint(image: &Image, worst: &Standing, standings: &[Standing]) -> String {
    let busiest = standings.iter().max_by(|a, b| (a.load / a.fair_share).total_cmp(&(b.load / b.fair_share)));
    let Standing { node, load, fair_share, immovable, oversized, .. } = *busiest.unwrap_or(worst);
    let has_pins = image.led_by(node).any(|(topic, index)| image.assigned_replicas(topic, index).is_some());
    let excess = load - fair_share;
    match oversized {
        Some((_, load)) => format!(
            "A single partition on broker {node} carries {:.2} times that broker's share. Spread its traffic over more \
             partitions.",
            load / fair_share
        ),
        None if immovable > excess && has_pins => format!(
            "Pinned partitions carry {:.0} % of the load of broker {node}. `aquifer balance unpin` lets them move.",
            100.0 * immovable / load
        ),
        None if immovable > fair_share => format!(
            "Internal topics carry {:.0} % of the load of broker {node}, and coordinators are not moved for load.",
            100.0 * immovable / load
        ),
        None => "No move would clearly improve that, because the busy partitions are too few or too large, and no broker \
                 may lead more than twice its share of a topic. More partitions would allow a finer distribution."
            .to_owned(),
    }
}
