//! The conditions that decide whether a cluster is healthy, and their findings.
//!
//! ```text
//!   list ──> the probes of each node ──> Finding ──> metric, `node safe-to-stop`, `node conditions`
//!                                           └──> HealthReport ──> Overview ──> `cluster status`, console
//! ```

mod list;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::list::Condition;
pub use self::uploads::{backlog_finding, blocking_backlog, rejection_finding, spool_findings};

/// The lines that are displayed for one condition; the others are counted.
const MAX_LINES: usize = 20;
/// The prefix of a message that is based on the metadata of a lost quorum.
pub(crate) const STALE: &str = "stale: ";
const NOT_READY: &str = "not ready: ";

/// A condition that holds. It describes itself, so that a tool can display the conditions of later releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finding {
    /// See [`Condition::name`].
    pub condition: String,
    /// See [`Condition::severity`].
    pub severity: String,
    /// The affected node, which need not be the reporting one. `None` for the whole cluster.
    pub node: Option<i32>,
    /// What is wrong, and what to do.
    pub message: String,
    /// See [`Condition::manual`].
    pub manual: String,
    /// The nodes that are not safe to stop meanwhile. It never includes a node whose restart may be the remedy.
    pub blocks_stop_of: Vec<i32>,
}

impl Condition {
    /// A finding about the whole cluster.
    pub fn found(self, message: impl Into<String>) -> Finding {
        Finding {
            condition: self.name.to_owned(),
            severity: self.severity.to_owned(),
            message: message.into(),
            manual: self.manual.to_owned(),
            ..Finding::default()
        }
    }

    /// A finding about one node.
    pub fn found_on(self, node: i32, message: impl Into<String>) -> Finding {
        Finding { node: Some(node), ..self.found(message) }
    }
}

impl Finding {
    /// Whether this is a finding of `condition`.
    pub fn is(&self, condition: Condition) -> bool {
        self.condition == condition.name
    }

    /// The condition, unless a later release has added it.
    pub fn definition(&self) -> Option<Condition> {
        Condition::ALL.iter().copied().find(|condition| self.is(*condition))
    }

    /// A node that has started and is not ready.
    pub fn not_ready(node: i32, reason: &str) -> Self {
        Condition::NODE_NOT_READY.found_on(node, format!("{NOT_READY}{reason}"))
    }

    /// Why the node is not ready, if that is what the finding reports.
    pub fn unready_reason(&self) -> Option<&str> {
        let is_unready = self.is(Condition::NODE_STARTING) || self.is(Condition::NODE_NOT_READY);
        is_unready.then(|| self.message.trim_start_matches(NOT_READY))
    }

    /// A broker that is marked as degraded.
    pub fn degraded(node: i32, symptom: &str) -> Self {
        let message = format!(
            "node {node} is degraded ({symptom}): run `aquifer doctor` on its host; the mark lasts for at least 30 s \
             after the repair"
        );
        Condition::BROKER_DEGRADED.found_on(node, message)
    }

    /// The node, unless the message already names it as its subject.
    fn unnamed_node(&self) -> Option<i32> {
        let sentence = self.message.trim_start_matches(STALE);
        self.node.filter(|node| !sentence.starts_with(&format!("node {node} ")))
    }
}

/// The findings of a cluster, which is healthy if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings(pub Vec<Finding>);

impl Findings {
    /// Adds the findings of one observer. If an earlier observer has found a condition on a node, its words are kept.
    pub fn merge(&mut self, mut findings: Vec<Finding>) {
        findings
            .retain(|new| !self.0.iter().any(|old| old.node == new.node && old.condition == new.condition));
        self.0.append(&mut findings);
    }

    /// The messages. Nodes with the same message share a line.
    pub fn lines(&self) -> Vec<String> {
        let mut groups = Vec::<(&Finding, Vec<i32>)>::new();
        for finding in &self.0 {
            match groups.iter_mut().find(|(first, _)| first.message == finding.message) {
                Some((_, nodes)) => nodes.extend(finding.unnamed_node()),
                None => groups.push((finding, finding.unnamed_node().into_iter().collect())),
            }
        }
        let (all, mut counts) = (groups.len(), BTreeMap::<&str, usize>::new());
        groups.retain(|(first, _)| {
            *counts.entry(&first.condition).and_modify(|count| *count += 1).or_insert(1) <= MAX_LINES
        });
        let more = all - groups.len();
        let lines = groups.into_iter().map(|(Finding { message, .. }, nodes)| match nodes.is_empty() {
            true => message.clone(),
            false => format!("{}: {message}", node_list(&nodes)),
        });
        lines.chain((more > 0).then(|| format!("and {more} more problems of the same kinds"))).collect()
    }

    /// One line for each condition, with its severity and its section of the manual. Critical conditions come first.
    pub fn references(&self) -> BTreeSet<String> {
        self.0.iter().map(|it| format!("{}: {}, see {}", it.severity, it.condition, it.manual)).collect()
    }
}

pub(crate) fn node_list(nodes: &[i32]) -> String {
    let ids: Vec<_> = BTreeSet::from_iter(nodes).iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_of_many_nodes_does_not_hide_another_condition() {
        let many = (0..100).map(|node| Condition::STORE_UNAVAILABLE.found_on(node, format!("reason {node}")));
        let lines = Findings(many.chain([Condition::ERASURE_LATE.found("late")]).collect()).lines();
        assert_eq!(lines[MAX_LINES..], ["late", "and 80 more problems of the same kinds"]);
    }
}
