//! The recent rebalances of a group, for operators. The history is kept in memory only, and no decision depends on it.

use std::collections::VecDeque;

/// The rebalances that are kept for each group.
const MAX_REBALANCES: usize = 16;
/// A longer reason is truncated. Clients choose member ids, and the reasons of classic groups.
const MAX_REASON_CHARS: usize = 160;

/// The time from a change in a group until all members have their assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    /// When it began, in milliseconds since 1970.
    pub began_ms: i64,
    /// When the group became stable or empty; `None` while the rebalance is in progress.
    pub ended_ms: Option<i64>,
    /// The change that began it.
    pub reason: String,
    /// The last further change that occurred before it ended.
    pub last_reason: Option<String>,
}

/// The rebalances that the current coordinator of a group has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalanceHistory {
    /// The history is complete from this time on, in milliseconds since 1970.
    pub since_ms: i64,
    /// The oldest is first.
    pub rebalances: VecDeque<Rebalance>,
}

impl RebalanceHistory {
    pub(crate) fn new(now_ms: i64) -> Self {
        Self { since_ms: now_ms, rebalances: VecDeque::new() }
    }

    /// Begins a rebalance, or extends the one that is in progress.
    pub(crate) fn begin(&mut self, reason: &str, now_ms: i64) {
        let reason = reason.chars().take(MAX_REASON_CHARS).collect();
        if let Some(current) = self.in_progress() {
            current.last_reason = Some(reason);
            return;
        }
        if self.rebalances.len() == MAX_REBALANCES {
            self.since_ms = self.rebalances.pop_front().and_then(|oldest| oldest.ended_ms).unwrap_or(now_ms);
        }
        self.rebalances.push_back(Rebalance { began_ms: now_ms, ended_ms: None, reason, last_reason: None });
    }

    /// Ends the rebalance that is in progress if the group has settled. `phase` is called only if there is such a rebalance.
    pub(crate) fn observe(&mut self, phase: impl FnOnce() -> crate::GroupPhase, now_ms: i64) {
        use crate::GroupPhase::{Empty, Stable};
        if let Some(current) = self.in_progress()
            && matches!(phase(), Stable | Empty)
        {
            current.ended_ms = Some(now_ms);
        }
    }

    fn in_progress(&mut self) -> Option<&mut Rebalance> {
        self.rebalances.back_mut().filter(|last| last.ended_ms.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupPhase;

    #[test]
    fn changes_during_a_rebalance_extend_it() {
        let mut history = RebalanceHistory::new(0);
        history.begin("first", 10);
        history.observe(|| GroupPhase::Reconciling, 11);
        history.begin(&"é".repeat(1000), 12);
        history.observe(|| GroupPhase::Stable, 13);
        history.observe(|| GroupPhase::Stable, 14);
        let last_reason = Some("é".repeat(MAX_REASON_CHARS));
        let expected =
            Rebalance { began_ms: 10, ended_ms: Some(13), reason: "first".to_owned(), last_reason };
        assert_eq!(history.rebalances, [expected]);
    }

    #[test]
    fn a_full_history_reports_since_when_it_is_complete() {
        let mut history = RebalanceHistory::new(0);
        for round in 1..=MAX_REBALANCES as i64 + 2 {
            history.begin("joined", round * 10);
            history.observe(|| GroupPhase::Empty, round * 10 + 1);
        }
        assert_eq!((history.rebalances.len(), history.since_ms), (MAX_REBALANCES, 21));
    }
}
