//! Executes the admin requests about nodes on the active controller.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_controller::stop_hazards;
use aquifer_image::{Broker, Command, DrainBroker, Image, Leaving, ResumeBroker, UnregisterBroker};
use aquifer_quorum::Quorum;
use aquifer_rebalancing::{HandoverCheck, voters};
use aquifer_types::{Counted, NodeId};
use tokio::time::sleep;
use tracing::info;

use super::request::{Action, Answer, NodeReport, Request, State, Verdict};

/// The time needed to detect that a dead voter lags, or that a broker has died if its host reports the failure.
const FAILURE_DETECTION: Duration = Duration::from_secs(2);
/// The maximum number of reasons in a response. Further reasons are only counted.
const MOST_REASONS: usize = 1_000;

/// Executes requests while this node leads the quorum.
pub(crate) struct NodeAdmin {
    pub(crate) quorum: Quorum,
    /// The number of brokers that the WAL mode needs to acknowledge a write.
    pub(crate) min_copies: usize,
    /// Absent on a node without an internal port.
    pub(crate) handover: Option<HandoverCheck>,
}

impl NodeAdmin {
    pub(crate) async fn answer(&self, request: Request) -> Result<Answer, String> {
        let Request { node, action } = request;
        if action != Action::Resume {
            self.check_known(node)?;
        }
        match action {
            Action::Describe => {}
            Action::SafeToStop => return Ok(Answer::Verdict(self.lasting_verdict(node).await)),
            Action::Resume => self.resume(node).await?,
            Action::Drain | Action::Decommission => self.drain(node, action == Action::Decommission).await?,
        }
        let mut report = self.report(node);
        let is_last_step = report.state == State::Decommissioning && report.left.is_empty();
        if let Some(check) = self.handover.as_ref().filter(|_| is_last_step) {
            report.left.extend(check(self.quorum.image(), node).await.err());
        }
        Ok(Answer::Node(report))
    }

    fn check_known(&self, node: NodeId) -> Result<(), String> {
        let image = self.quorum.image();
        let members = self.quorum.members();
        let known = image.broker(node).is_some()
            || image.is_decommissioned(node)
            || members.iter().any(|member| member.node == node);
        if known {
            return Ok(());
        }
        let names =
            |nodes: BTreeSet<NodeId>| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let brokers = names(image.brokers().map(|broker| broker.node).collect());
        let members = names(members.iter().map(|member| member.node).collect());
        let brokers = if brokers.is_empty() { "none".to_owned() } else { brokers };
        Err(format!("there is no node {node} in this cluster (brokers: {brokers}; controllers: {members})"))
    }

    async fn drain(&self, node: NodeId, for_good: bool) -> Result<(), String> {
        let (image, voters) = (self.quorum.image(), voters(&self.quorum));
        if for_good && voters.all.len() == 1 && voters.all.contains(&node) {
            return Err(format!(
                "node {node} is the only voter of the metadata quorum: first start another controller (process.roles=controller), and add it to controller.quorum.bootstrap.servers on all nodes"
            ));
        }
        let Some(broker) = image.broker(node) else {
            return match for_good {
                // A dedicated controller has no partitions. Once unregistered, it cannot become a voter again, and then loses its vote.
                true => self.propose(UnregisterBroker { node }).await,
                false => Err(format!("node {node} is not a broker, so it has no partitions to drain")),
            };
        };
        let takers = image.brokers().filter(|other| other.node != node && other.accepts_partitions()).count();
        let led = image.led_count(broker.node);
        if takers == 0 && (led > 0 || broker.leaving.is_none()) {
            return Err(format!(
                "no other broker is in service to take over from broker {node}, which leads {}: start another broker, or resume a drained one with `aquifer node resume ID`",
                Counted(led, "partition")
            ));
        }
        self.propose(DrainBroker { node, for_good }).await
    }

    /// Succeeds for an unknown node, so that retries are safe: resuming a decommissioned node removes its last trace from the metadata.
    async fn resume(&self, node: NodeId) -> Result<(), String> {
        let image = self.quorum.image();
        match image.broker(node).is_some() || image.is_decommissioned(node) {
            true => self.propose(ResumeBroker { node }).await,
            false => Ok(()),
        }
    }

    pub(super) async fn propose(&self, command: impl Into<Command>) -> Result<(), String> {
        let command = command.into();
        info!(?command, "proposing a command that an operator requested");
        match self.quorum.propose(command).await {
            Ok((_, Ok(_))) => Ok(()),
            Ok((_, Err(rejection))) => Err(rejection.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// A recent failure may not be detected yet, so a safe verdict is checked again after the detection time.
    async fn lasting_verdict(&self, node: NodeId) -> Verdict {
        let verdict = self.verdict(node);
        if !verdict.safe || voters(&self.quorum).all.len() == 1 {
            return verdict;
        }
        sleep(FAILURE_DETECTION).await;
        self.verdict(node)
    }

    fn verdict(&self, node: NodeId) -> Verdict {
        let hazards = stop_hazards(&self.quorum.image(), node, &voters(&self.quorum), self.min_copies);
        let reasons = hazards.iter().map(ToString::to_string).collect();
        Verdict { node, safe: hazards.is_empty(), reasons: at_most(reasons) }
    }

    fn report(&self, node: NodeId) -> NodeReport {
        let (image, voters) = (self.quorum.image(), voters(&self.quorum));
        let voter = voters.all.contains(&node);
        let state = state(&image, node, voter);
        let leaves = state == State::Decommissioning;
        let mut left = if leaves { image.left_of(node) } else { Vec::new() };
        if leaves && voter {
            let stays = if voters.lose(node) {
                ""
            } else {
                ", and the remaining live voters would not form a majority without it"
            };
            left.push(format!("it is a voter of the metadata quorum{stays}"));
        }
        let live = image.broker(node).map_or(voters.current.contains(&node), Broker::is_live);
        NodeReport { live, left: at_most(left), ..recorded(&image, node, voter) }
    }
}

/// A report about a node that is based only on `image`.
pub(super) fn recorded(image: &Image, node: NodeId, voter: bool) -> NodeReport {
    let leads = |(topic, index)| image.partition(topic, index).is_some_and(|it| it.leader == Some(node));
    NodeReport {
        node,
        state: state(image, node, voter),
        live: image.broker(node).is_some_and(Broker::is_live),
        voter,
        leads: image.led_count(node),
        moving: image.moving().filter(|(key, _)| leads(*key)).count(),
        left: Vec::new(),
        degraded: image.degraded(node),
        backlog: None,
        spool: None,
        not_ready: None,
        quorum_lost: None,
    }
}

fn state(image: &Image, node: NodeId, voter: bool) -> State {
    let leads = image.led_count(node) > 0;
    match image.broker(node).map(|broker| broker.leaving) {
        Some(None) => State::InService,
        Some(Some(Leaving::Stop)) => State::Stopping,
        Some(Some(Leaving::Drain)) if leads => State::Draining,
        Some(Some(Leaving::Drain)) => State::Drained,
        Some(Some(Leaving::Decommission)) => State::Decommissioning,
        None if !image.is_decommissioned(node) && voter => State::Controller,
        None if !image.is_decommissioned(node) => State::Absent,
        None if voter => State::Decommissioning,
        None => State::Decommissioned,
    }
}

fn at_most(mut reasons: Vec<String>) -> Vec<String> {
    let more = reasons.len().saturating_sub(MOST_REASONS);
    if more > 0 {
        reasons.truncate(MOST_REASONS);
        reasons.push(format!("and {more} more"));
    }
    reasons
}
