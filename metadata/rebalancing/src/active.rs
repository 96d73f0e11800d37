//! The active controller's task for leaving brokers and load balancing.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use aquifer_controller::Voters;
use aquifer_heartbeat::Port;
use aquifer_image::{Command, Image, Leaving, MovePartitions, UnregisterBroker};
use aquifer_quorum::{Quorum, Role};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::NodeId;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{debug, info, warn};

use crate::handle::BalancerHandle;
use crate::sampling::Sampler;

/// The polling interval, which bounds how long a stopping broker waits for its moves to start.
const LOOK: Duration = Duration::from_millis(200);
/// A member that is silent for this long is considered unavailable.
const SILENCE: Duration = Duration::from_secs(2);
/// The number of entries by which a current voter may lag, to allow for entries in flight.
const LAG: u64 = 500;
/// The time that a new leader needs to contact all members.
const SETTLING: Duration = Duration::from_secs(10);
/// How long a voter's removal may take to be committed.
const REMOVE_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a leaving node to transfer leadership.
const RESIGN_LIMIT: Duration = Duration::from_secs(3);

/// Checks that a decommissioned broker has handed over what the metadata does not list. An error says what is still missing.
pub type HandoverCheck =
    Box<dyn Fn(Image, NodeId) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;

/// The voters as the leader of the quorum sees them.
pub fn voters(quorum: &Quorum) -> Voters {
    let all = quorum.status().voters.into_iter().collect();
    let current = quorum.current_voters(SILENCE, LAG).into_iter().collect();
    Voters { all, current }
}

/// Measures the load, moves partitions and forgets nodes while `quorum` leads. Without `balance`, partitions move only off brokers
/// that leave, and for reassignments.
pub fn start(
    quorum: &Quorum,
    port: &Port,
    balance: bool,
    handover: HandoverCheck,
    tasks: &TaskGroup,
) -> BalancerHandle {
    let balancer = BalancerHandle::new(quorum.clone(), balance);
    let rebalancer = Rebalancer { quorum: quorum.clone(), balancer: balancer.clone(), handover };
    spawn(tasks, "rebalancing", rebalancer.run());
    spawn(tasks, "load-sampling", Sampler::new(quorum.clone(), port.clone(), balancer.clone()).run());
    balancer
}

fn spawn(tasks: &TaskGroup, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
    let stopping = tasks.stopping().clone();
    tasks.spawn(name, OnEnd::Continue, async move {
        stopping.run_until_cancelled(work).await;
        Ok::<_, Infallible>(())
    });
}

struct Rebalancer {
    quorum: Quorum,
    balancer: BalancerHandle,
    handover: HandoverCheck,
}

impl Rebalancer {
    async fn run(self) {
        let mut leads_since = Instant::now();
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            if self.quorum.status().role != Role::Leader {
                leads_since = Instant::now();
                continue;
            }
            self.move_partitions().await;
            let settled = leads_since.elapsed() > SETTLING;
            self.retire(&self.quorum.image(), settled).await;
        }
    }

    async fn move_partitions(&self) {
        let due = self
            .balancer
            .with(|balancer, image, now_ms| Some((balancer.decide(image, now_ms)?, image.clone())));
        let Some((round, image)) = due.flatten() else { return };
        let moves = round.moves();
        let reason = round.largest(&image).into_iter().next().map(|largest| largest.detail);
        info!(partitions = moves.len(), reason, "reassigning partitions");
        if propose(&self.quorum, MovePartitions { moves }).await {
            self.balancer.count(round.reasons());
            self.balancer.with(|balancer, _, now_ms| balancer.record(&image, &round, now_ms));
        }
    }

    /// Advances the decommission of each node that leads no partition. The node becomes a learner, is
    /// unregistered, exits when it sees that entry, and is finally removed from the quorum.
    async fn retire(&self, image: &Image, settled: bool) {
        let leaves = image.brokers().filter(|broker| broker.leaving == Some(Leaving::Decommission));
        let empty = leaves.map(|broker| broker.node).filter(|node| image.led_count(*node) == 0);
        // A node without a broker is unregistered first, so that it cannot become a voter again.
        let nodes: Vec<NodeId> = empty.chain(image.decommissioned()).collect();
        for node in nodes {
            let voters = voters(&self.quorum);
            if voters.all.contains(&node) {
                if voters.lose(node) {
                    self.demote_voter(node).await;
                }
            } else if image.broker(node).is_some() {
                if image.left_of(node).is_empty() && self.has_handed_over(image, node).await {
                    info!(%node, "unregistering a decommissioned node that no longer holds any partitions or data");
                    propose(&self.quorum, UnregisterBroker { node }).await;
                }
            } else if settled && self.quorum.silent_learners(SILENCE).contains(&node) {
                match self.quorum.remove_learner(node, REMOVE_LIMIT).await {
                    Ok(()) => info!(%node, "removed the node from the metadata quorum"),
                    Err(error) => {
                        warn!(%node, %error, "could not remove the node from the metadata quorum yet");
                    }
                }
            }
        }
    }

    async fn has_handed_over(&self, image: &Image, node: NodeId) -> bool {
        let checked = (self.handover)(image.clone(), node).await;
        checked
            .inspect_err(|reason| debug!(%node, reason, "cannot unregister the decommissioned node yet"))
            .is_ok()
    }

    async fn demote_voter(&self, node: NodeId) {
        if node == self.quorum.node() {
            info!(%node, "this node is being decommissioned; resigning as the leader of the metadata quorum");
            self.quorum.resign(RESIGN_LIMIT).await;
            return;
        }
        match self.quorum.demote_voter(node, REMOVE_LIMIT).await {
            Ok(()) => info!(%node, "removed the node from the voters"),
            Err(error) => warn!(%node, %error, "could not remove the node from the voters yet"),
        }
    }
}

/// Returns whether the command was applied.
pub(crate) async fn propose(quorum: &Quorum, command: impl Into<Command>) -> bool {
    match quorum.propose(command.into()).await {
        Ok((_, Ok(_))) => return true,
        Ok((_, Err(rejection))) => {
            info!(%rejection, "a rebalancing change was rejected because the brokers have changed; planning again");
        }
        // The next check retries, on this leader or its successor.
        Err(error) => warn!(%error, "could not propose a rebalancing change; retrying"),
    }
    false
}
