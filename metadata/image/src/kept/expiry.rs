//! Decides which claims have ended, and thins the scheduled points with their age.

use aquifer_types::LogIndex;

use crate::{Claim, Image, KeepReason};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// From this age on, only the first point of each period stays. Younger points all stay.
const PERIODS: [(i64, i64); 3] = [(10 * MINUTE_MS, 10 * MINUTE_MS), (HOUR_MS, HOUR_MS), (DAY_MS, DAY_MS)];
/// The keep time has at least this many periods, so that the oldest point is nearly as old as that time.
const MIN_PERIODS: i64 = 7;

/// The length of the period in which one point of this age stays.
fn period_ms(age_ms: i64, keep_ms: i64) -> i64 {
    let period = PERIODS.into_iter().rfind(|(from_ms, _)| age_ms >= *from_ms);
    period.map_or(0, |(_, period_ms)| period_ms).min(keep_ms / MIN_PERIODS).max(1)
}

impl Image {
    /// The claims that have ended, each with its point. A point that a restore uses keeps all its claims.
    pub fn ended_claims(&self, now_ms: i64) -> Vec<(LogIndex, Claim)> {
        let keep_ms = self.keep_ms();
        let mut ended = Vec::new();
        let mut last_scheduled_ms = None::<i64>;
        for kept in self.kept_points() {
            let is_in_use = self.is_restoring_from(kept.point.id);
            for claim in &kept.claims {
                let is_scheduled = claim.reason == KeepReason::Schedule;
                let period_ms = period_ms(now_ms.saturating_sub(claim.at_ms), keep_ms);
                let is_thinned = is_scheduled
                    && last_scheduled_ms
                        .is_some_and(|last_ms| last_ms / period_ms == claim.at_ms / period_ms);
                if !is_in_use && (is_thinned || self.claim_ends_ms(claim) <= now_ms) {
                    ended.push((kept.point.id, *claim));
                } else if is_scheduled {
                    last_scheduled_ms = Some(claim.at_ms);
                }
            }
        }
        ended
    }
}
