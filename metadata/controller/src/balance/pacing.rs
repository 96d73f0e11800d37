//! When an uneven load is corrected.
//!
//! A *step* is an imbalance that every recent sample shows. It is corrected at once, but only a few times in a row, so that waves
//! do not keep partitions moving. Further steps, and smaller ones, must last for a while. A *drift* is an imbalance of the long-term averages, and is corrected after it has lasted.

use std::collections::BTreeMap;

use aquifer_image::{Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::{MoveReason, NodeId};

use super::by_load;
use super::loads::{Loads, Period, RECENT, SAMPLES};
use super::members::Members;
use super::round::{Cause, Round, Transfer};
use super::shares::{Band, Side, Standing, imbalance, shift, standings_over};
use crate::PartitionKey;

/// The number of steps that are followed in a row.
pub(super) const STEPS_IN_A_ROW: u32 = 2;

/// After this time without a step, steps are followed again.
const CALM_MS: u64 = 300_000;

/// For this time after the first step in a row, one more round may correct a smaller imbalance. The load may still have been rising.
const CORRECTION_MS: u64 = 60_000;

/// How long a step must last if it is small, or if too many have preceded it. That exceeds half of the period of a short wave.
const LASTING_STEP_MS: u64 = 80_000;

/// A step of this duration is probably not a wave.
const NEARLY_LASTING_MS: u64 = 46_000;

/// How long the averages must be uneven.
const DRIFT_MS: u64 = 60_000;

/// Steps that follow the crests of waves leave the averages uneven. For this time after the last step in a row, one round may correct
/// a drift of half the usual duration, between two crests.
const SETTLING_MS: u64 = 90_000;

/// How long a partition stays after a move for load. Only a step that cannot be corrected otherwise moves it sooner.
const REST_MS: u64 = 300_000;

/// The time between two attempts to plan while no plan is good enough.
const REPLAN_MS: u64 = 4_000;

/// By how much a plan must lower the [`imbalance`].
const SMALLEST_GAIN: f64 = 0.05;

/// A gain that is more than a rounding error.
const MINUTE_GAIN: f64 = 0.01;

/// A gain that noise does not explain.
const LARGE_GAIN: f64 = 0.5;

/// Why an imbalance was not corrected at the last attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// No permitted move would help.
    NoPlan,
    /// The load has changed too often.
    Unsteady,
}

/// The memory of past rounds.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The number of steps that were followed since the last calm period.
    steps: u32,
    /// When a step was last followed or refused.
    last_step_ms: u64,
    correct_until_ms: u64,
    settle_until_ms: u64,
    /// The brokers that are out of balance in all samples.
    stepping: Spells,
    /// The brokers whose averages are out of balance.
    drifting: Spells,
    replan_at_ms: u64,
    /// When each resting partition was moved.
    moved: BTreeMap<PartitionKey, u64>,
    obstacle: Option<Obstacle>,
}

impl Pacing {
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// The round that the load calls for now, if any. It is called once for each sample.
    pub(super) fn due(
        &mut self,
        image: &Image,
        members: &Members,
        loads: &Loads,
        now_ms: u64,
    ) -> Option<Round> {
        self.moved.retain(|_, at_ms| now_ms < *at_ms + REST_MS);
        if now_ms >= self.last_step_ms + CALM_MS {
            self.steps = 0;
        }
        let is_correction = now_ms < self.correct_until_ms;
        let view = View::of(image, members, loads);
        let band = if is_correction { Band::TOLERATED } else { Band::TOLERATED_BRIEFLY };
        let step_ms = self.stepping.update(view.always_outside(Band::TOLERATED), now_ms);
        let is_lasting = step_ms >= LASTING_STEP_MS;
        let is_step = is_lasting || view.always_outside(band).next().is_some();
        let drifting = view.averages.iter().filter_map(|it| Some((it.node, it.outside(Band::TOLERATED)?)));
        let drift_ms = self.drifting.update(drifting, now_ms);
        // Waves distort the averages, and a small correction of these would not lower the peaks. The wider band does not apply to
        // the whole spell, because the ripple of the averages would interrupt it in every period.
        let is_worthwhile = self.steps < STEPS_IN_A_ROW
            || view.averages.iter().any(|it| it.outside(Band::TOLERATED_BRIEFLY).is_some());
        // The averages lag behind a step that will soon count as lasting, and would correct only a part of it.
        let is_watched = (NEARLY_LASTING_MS..LASTING_STEP_MS).contains(&step_ms);
        let is_settling = now_ms < self.settle_until_ms && drift_ms >= DRIFT_MS / 2 && step_ms == 0;
        let is_drift = is_settling || (drift_ms >= DRIFT_MS && is_worthwhile && !is_watched);
        if !is_step && !is_drift {
            self.obstacle = None;
            return None;
        }
        if now_ms < self.replan_at_ms {
            return None;
        }

        let mut obstacle = Obstacle::NoPlan;
        if is_step && let Some(round) = self.for_step(image, loads, &view) {
            if is_correction || is_lasting || self.steps < STEPS_IN_A_ROW {
                return Some(round);
            }
            (self.last_step_ms, obstacle) = (now_ms, Obstacle::Unsteady);
        }
        if is_drift && let Some(round) = self.for_drift(image, loads, &view, is_settling) {
            return Some(round);
        }
        (self.obstacle, self.replan_at_ms) = (Some(obstacle), now_ms + REPLAN_MS);
        None
    }

    /// Records a round that the quorum has accepted.
    pub(super) fn record(&mut self, round: &Round, now_ms: u64) {
        let for_load = round.transfers.iter().filter(|transfer| transfer.reason == MoveReason::Load);
        let is_partial = for_load.clone().count() >= MAX_MOVES_PER_COMMAND;
        self.moved.extend(for_load.map(|transfer| (transfer.key, now_ms)));
        (self.stepping, self.drifting, self.obstacle) = Default::default();
        if round.cause == Cause::Step {
            let is_correction = now_ms < self.correct_until_ms;
            self.steps += u32::from(!is_correction);
            let may_correct = is_partial || (!is_correction && self.steps == 1);
            self.correct_until_ms = if may_correct { now_ms + CORRECTION_MS } else { 0 };
            self.last_step_ms = now_ms;
        }
        let is_last_step = round.cause == Cause::Step && self.steps == STEPS_IN_A_ROW;
        self.settle_until_ms = if is_last_step { now_ms + SETTLING_MS } else { 0 };
    }

    /// The best plan for the recent load, if it is worth its moves. It prefers partitions that are not resting.
    pub(super) fn best_plan(&self, image: &Image, loads: &Loads, recent: &[Standing]) -> Vec<Transfer> {
        let after = |plan: &[Transfer]| after(recent.to_vec(), plan, loads, Period::Recent);
        let mut plan =
            by_load::plan(image, loads, Period::Recent, recent, |key| !self.moved.contains_key(&key));
        let outcome = after(&plan);
        if !self.moved.is_empty() && outcome.iter().any(|it| it.outside(Band::TOLERATED).is_some()) {
            let with_resting = by_load::plan(image, loads, Period::Recent, recent, |_| true);
            if imbalance(&after(&with_resting)) <= imbalance(&outcome) - SMALLEST_GAIN {
                plan = with_resting;
            }
        }
        if gain(recent, &plan, loads, Period::Recent) >= SMALLEST_GAIN { plan } else { Vec::new() }
    }

    /// A burst can distort the recent load, so the plan must have helped in each of the recent samples. While an imbalance cannot
    /// be corrected, plans are tried again and again, and noise would sooner or later make one of them look good. A plan must then
    /// have a large gain, or the averages must confirm it.
    fn for_step(&self, image: &Image, loads: &Loads, view: &View) -> Option<Round> {
        let transfers = Some(self.best_plan(image, loads, &view.recent)).filter(|plan| !plan.is_empty())?;
        let gain = |standings, period| gain(standings, &transfers, loads, period);
        let is_significant = || {
            let recent = gain(&view.recent, Period::Recent);
            recent >= LARGE_GAIN || gain(&view.averages, Period::Average) >= recent / 2.0
        };
        let helps = (0..RECENT).all(|age| gain(&view.samples[age], Period::Sample(age)) > MINUTE_GAIN)
            && (self.obstacle != Some(Obstacle::NoPlan) || is_significant());
        helps.then(|| Round { cause: Cause::Step, transfers, before: view.recent.clone() })
    }

    /// The averages remember load that has ended, so the plan must help with the recent load too, except between two crests.
    fn for_drift(&self, image: &Image, loads: &Loads, view: &View, is_settling: bool) -> Option<Round> {
        let is_rested = |key| !self.moved.contains_key(&key);
        let transfers = by_load::plan(image, loads, Period::Average, &view.averages, is_rested);
        let helps = gain(&view.averages, &transfers, loads, Period::Average) >= SMALLEST_GAIN
            && (is_settling || gain(&view.recent, &transfers, loads, Period::Recent) > MINUTE_GAIN);
        helps.then(|| Round { cause: Cause::Drift, transfers, before: view.averages.clone() })
    }
}

/// The standings over all periods.
struct View {
    recent: Vec<Standing>,
    averages: Vec<Standing>,
    /// By age.
    samples: [Vec<Standing>; SAMPLES],
}

impl View {
    fn of(image: &Image, members: &Members, loads: &Loads) -> Self {
        let periods: [Period; SAMPLES + 2] = std::array::from_fn(|at| match at {
            0 => Period::Recent,
            1 => Period::Average,
            _ => Period::Sample(at - 2),
        });
        let [recent, averages, samples @ ..] = standings_over(image, members, loads, periods);
        Self { recent, averages, samples }
    }

    /// The brokers that have been outside the band, on the same side, in every sample.
    fn always_outside(&self, band: Band) -> impl Iterator<Item = (NodeId, Side)> {
        self.samples[0].iter().enumerate().filter_map(move |(at, newest)| {
            let side = newest.outside(band)?;
            self.samples
                .iter()
                .all(|sample| sample[at].outside(band) == Some(side))
                .then_some((newest.node, side))
        })
    }
}

/// Since when brokers have been out of balance on the same side.
#[derive(Debug, Default)]
struct Spells(BTreeMap<NodeId, (Side, u64)>);

impl Spells {
    /// Records the brokers that are out of balance now, and returns the duration of the longest spell.
    fn update(&mut self, outside: impl Iterator<Item = (NodeId, Side)>, now_ms: u64) -> u64 {
        let spells = outside.map(|(node, side)| {
            let earlier = self.0.get(&node).filter(|(earlier, _)| *earlier == side);
            (node, earlier.copied().unwrap_or((side, now_ms)))
        });
        self.0 = spells.collect();
        self.0.values().map(|(_, since_ms)| now_ms - since_ms).max().unwrap_or(0)
    }
}

/// The standings of a period, if the partitions had been moved before it.
pub(super) fn after(
    mut standings: Vec<Standing>,
    transfers: &[Transfer],
    loads: &Loads,
    period: Period,
) -> Vec<Standing> {
    for &Transfer { key, from, to, .. } in transfers {
        shift(&mut standings, from, to, loads.partition(from, key, period));
    }
    standings
}

fn gain(standings: &[Standing], transfers: &[Transfer], loads: &Loads, period: Period) -> f64 {
    imbalance(standings) - imbalance(&after(standings.to_vec(), transfers, loads, period))
}
