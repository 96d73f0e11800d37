//! The group `production`: a selection from the other groups that covers the paths of a typical site.

use super::SCENARIOS;
use crate::scenario::Scenario;

/// The group's name on the command line.
pub(crate) const NAME: &str = "production";

/// The scenarios and their labels in the chart, in the order of measurement. Aquifer deletes the records of a bulk load
/// with a delay, so scenarios that write little precede the two plain latency scenarios.
const MEMBERS: [(&str, &str); 15] = [
    ("produce-1", "1 partition"),
    ("produce-idempotent", "Idempotent producer"),
    ("produce-8", "8 partitions"),
    ("tls-produce-8", "TLS, 8 partitions"),
    ("prebuilt-tls-8", "Prebuilt batches, TLS"),
    ("prebuilt-1", "Prebuilt batches"),
    ("perf-test", "Java producer, defaults"),
    ("replay-2gb", "Replay of a backlog"),
    ("replay-4", "1 000 records/s during replay"),
    ("latency-20000", "20 000 records/s"),
    ("latency-1000", "1 000 records/s"),
    ("latency-after-burst", "1 000 records/s after a burst"),
    ("compaction", "1 000 records/s during compaction"),
    ("cluster-produce-16", "Three nodes"),
    ("cluster-prebuilt-16", "Three nodes, prebuilt batches"),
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
