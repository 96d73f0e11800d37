//! The verdict on each goal for which a run has figures.

use crate::outcome::Outcome;
use crate::table::SCENARIOS;

/// The heading and one row for each goal.
pub(super) fn table(outcome: &Outcome) -> Vec<Vec<String>> {
    let mut rows = vec![["scenario", "goal", "measured", "limit", "result"].map(str::to_owned).to_vec()];
    for scenario in SCENARIOS {
        for goal in scenario.goals {
            let Some((measured, limit)) = goal.figures(scenario, outcome) else { continue };
            let is_met = goal.met(scenario, outcome) == Some(true);
            let [measured, limit] = [measured, limit].map(|value| goal.metric().show(value));
            let result = if is_met { "met" } else { "MISSED" };
            rows.push(vec![scenario.name.to_owned(), goal.to_string(), measured, limit, result.to_owned()]);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::System::{Aquifer, AquiferMinio, AquiferMirrorMinio, Model};
    use crate::figures::Metric::{BrokerCpu, LatencyP99};

    #[test]
    fn a_goal_for_another_system_uses_only_the_figures_of_that_system() {
        let rows = table(&Outcome::of(&[
            ("latency-1000", Aquifer, LatencyP99, 9.0),
            ("latency-1000", AquiferMinio, LatencyP99, 1.0),
            ("latency-after-burst", AquiferMinio, LatencyP99, 3.0),
        ]));
        assert_eq!(rows[1][1..], ["aquifer-minio: p99 ms ≤ 2 × latency-1000", "3.00", "2.00", "MISSED"]);
    }

    #[test]
    fn goals_can_refer_to_the_model_in_another_scenario() {
        let rows = table(&Outcome::of(&[
            ("produce-1", Model, BrokerCpu, 0.6),
            ("cluster-produce-16", AquiferMirrorMinio, BrokerCpu, 5.4),
            ("latency-1000", Aquifer, LatencyP99, 1.2),
            ("compaction", Aquifer, LatencyP99, 2.0),
        ]));
        assert_eq!(rows.len(), 3);
        assert_eq!(rows[1], ["compaction", "p99 ms ≤ 2 × latency-1000", "2.00", "2.40", "met"]);
        assert_eq!(rows[2][1..], ["broker CPU-s/GB ≤ 5.25 × model in produce-1", "5.40", "3.15", "MISSED"]);
    }
}
