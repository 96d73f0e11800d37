//! The group `production`: a selection from the other groups that covers the paths of a typical site.

use super::SCENARIOS;
use crate::scenario::Scenario;

/// The group's name on the command line.
pub(crate) const NAME: &str = "production";

/// The scenarios and their labels in the chart, in the order of measurement. Aquifer deletes the records of a bulk load
/// with a delay, so scenarios that write little precede the two plain latency scenarios.
const MEMBERS: [(&str, &str); 15] = [
    ("cluster-java-500", "Cluster, 500 records/s"),
    ("cluster-java-10000", "Cluster, 10 000 records/s"),
    ("cluster-commits", "Cluster, transactions"),
    ("cluster-commits-5", "Cluster, 5 transactions/s"),
    ("cluster-replay-300", "Replay, small batches"),
    ("cluster-replay-12", "Replay, large batches"),
    ("cluster-replay-12-by-4", "The same, four consumers"),
    ("cluster-replay-12-cold", "Replay, empty page cache"),
    ("cluster-downloads", "Downloads from the store"),
    ("cluster-produce-16", "Cluster, bulk producer"),
    ("produce-1", "One node, bulk producer"),
    ("produce-idempotent-256", "One node, idempotent"),
    ("replay-4", "One node, during a replay"),
    ("latency-1000", "One node, 1 000 records/s"),
    ("latency-after-burst", "One node, after a burst"),
];

/// Each scenario of the group, with its label.
pub(crate) fn members() -> impl Iterator<Item = (&'static Scenario, &'static str)> {
    MEMBERS.into_iter().map(|(name, label)| {
        let scenario = SCENARIOS.iter().find(|scenario| scenario.name == name);
        (scenario.expect("the group lists only scenarios of the table"), label)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Goal;

    #[test]
    fn the_group_contains_every_scenario_that_its_goals_refer_to() {
        for goal in members().flat_map(|(scenario, _)| scenario.goals) {
            if let Goal::AgainstScenario(_, _, other) | Goal::AgainstSystemIn(_, _, _, other) = goal {
                assert!(MEMBERS.iter().any(|(name, _)| name == other), "{goal}");
            }
        }
    }
}
