//! Combines the findings of the nodes with those that only a tool can make.

use aquifer_guard::LEAVING;

use super::{NodeOverview, Overview, counted};
use crate::conditions::{Condition, Finding, Findings, STALE};
use crate::health::Health;

/// Partitions that a message names; the others are counted.
const MOST_NAMED: usize = 5;
/// With fewer brokers, records have fewer copies. With fewer voters, the quorum survives no failure.
const REDUNDANT_NODES: usize = 3;

impl Overview {
    /// The problems that need attention. A lost quorum comes first.
    pub fn findings(&self) -> Findings {
        let mut recorded: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|node| of_node(node, &self.nodes))
            .chain(self.of_partitions())
            .collect();
        if self.quorum_lost.is_some() {
            recorded.iter_mut().for_each(|finding| finding.message.insert_str(0, STALE));
        }
        // The recorded findings take precedence, because they name partitions, but are displayed last.
        let (count, mut all) = (recorded.len(), Findings(recorded));
        all.0.extend(self.quorum_lost.iter().map(|reason| Condition::QUORUM_LOST.found(reason)));
        self.nodes.iter().for_each(|node| all.merge(self.reported_by(node)));
        all.0.rotate_left(count);
        all
    }

    fn reported_by(&self, node: &NodeOverview) -> Vec<Finding> {
        let report = match &node.health {
            Health::Unchecked => return Vec::new(),
            Health::Unreachable(reason) => {
                let from = if node.address.is_some() { "this host" } else { "the brokers" };
                let message = format!(
                    "unreachable ({reason}); check that the node is running and reachable from {from}"
                );
                return vec![Condition::NODE_UNREACHABLE.found_on(node.id, message)];
            }
            Health::Reported(report) => report,
        };
        let isolated = (report.quorum_lost.is_some() && self.quorum_lost.is_none()).then(|| {
            Condition::NODE_ISOLATED.found_on(node.id, "cut off from the metadata quorum; check its network")
        });
        // A node that has not confirmed the quorum may have stale metadata about the other nodes.
        let is_current = report.quorum_lost.is_none() && node.serves && node.address.is_some();
        let findings =
            report.findings(node.id).into_iter().filter(|it| is_current || it.node == Some(node.id));
        isolated.into_iter().chain(findings).collect()
    }

    fn of_partitions(&self) -> impl Iterator<Item = Finding> {
        let Self { without_leader, incomplete, .. } = self;
        let offline = (!without_leader.is_empty()).then(|| {
            Condition::PARTITIONS_OFFLINE.found(format!(
                "{} without a leader, unavailable to clients: {}; start the offline nodes, or see `aquifer recover --help`",
                counted(without_leader.len()),
                some(without_leader)
            ))
        });
        let incomplete = (!incomplete.is_empty()).then(|| {
            let message =
                format!("{} with out-of-sync replicas: {}", counted(incomplete.len()), some(incomplete));
            Condition::REPLICAS_OUT_OF_SYNC.found(message)
        });
        offline.into_iter().chain(incomplete)
    }
}

/// What needs attention according to the metadata.
fn of_node(node: &NodeOverview, all: &[NodeOverview]) -> Vec<Finding> {
    let (id, [stopping, ..]) = (node.id, LEAVING);
    let mut found = Vec::new();
    let mut add =
        |condition: Condition, text: &str| found.push(condition.found_on(id, format!("node {id} {text}")));
    if node.serves {
        if node.silent {
            add(
                Condition::NODE_ISOLATED,
                "does not respond to the leader of the metadata quorum: check that it is running, and check its network",
            );
        }
        if node.lags {
            add(
                Condition::VOTER_LAGGING,
                "lags behind the metadata quorum: check its load, disk and network",
            );
        }
        found.extend(node.degraded.iter().map(|symptom| Finding::degraded(id, symptom)));
    } else if node.health.report().is_none() {
        let how = match node.leaving {
            Some(how) if how == stopping => "was stopped: start it".to_owned(),
            Some(how) => format!("is {how} and offline: check its log and start it"),
            None => "is offline: check its log and start it".to_owned(),
        };
        add(
            Condition::NODE_DOWN,
            &format!("{how}; if it is permanently lost, {}", remedy_for_loss(node, all)),
        );
    } else if !node.is_unready() {
        add(Condition::NODE_ISOLATED, "is running, but is not in service: check its log and its network");
    }
    found
}

/// A decommission alone is advised only if the cluster stays redundant without the node, or if the operator has begun it.
fn remedy_for_loss(lost: &NodeOverview, all: &[NodeOverview]) -> String {
    let [.., decommissioning] = LEAVING;
    let command = format!("`aquifer node decommission {}`", lost.id);
    let remaining = || all.iter().filter(|node| node.serves && node.leaving != Some(decommissioning));
    let brokers = remaining().filter(|node| node.address.is_some()).count();
    let voters = remaining().filter(|node| node.quorum.is_some()).count();
    let lacks_brokers = lost.address.is_some() && brokers < REDUNDANT_NODES;
    let lacks_voters = lost.quorum.is_some() && voters < REDUNDANT_NODES;
    if lost.leaving == Some(decommissioning) {
        format!("run {command}")
    } else if lacks_brokers || lacks_voters {
        let added = if lacks_brokers { "node" } else { "controller" };
        format!("replace it with a host that has the same node id, or add a {added} before you run {command}")
    } else {
        format!("replace it with a host that has the same node id, or run {command}")
    }
}

fn some(names: &[String]) -> String {
    let shown = names[..names.len().min(MOST_NAMED)].join(", ");
    if names.len() > MOST_NAMED { format!("{shown}, …") } else { shown }
}
