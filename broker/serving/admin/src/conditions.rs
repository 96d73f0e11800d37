//! Collects the findings of other nodes over the internal port.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_heartbeat::Port;
use aquifer_image::{Broker, Image};
use aquifer_kafka_client::{Condition, Finding, Findings, Health, HealthReport};
use aquifer_peer::codec::{Empty, Json};
use aquifer_peer::{Declined, Rpc, channels};
use aquifer_types::NodeId;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{Diagnostics, SelfCheck, Verdict};

const HEALTH: Rpc<Empty, Json<HealthReport>> = Rpc::on(&channels::HEALTH);

/// How long another node may take to respond. It responds from memory.
const QUERY_LIMIT: Duration = Duration::from_secs(2);
/// The number of brokers whose health checks include the nodes that tools cannot reach.
const RELAYS: usize = 3;

/// The result of `aquifer node conditions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConditionsReport {
    /// The findings of all nodes.
    pub conditions: Findings,
    /// The nodes that could not be checked, each with the reason.
    pub not_checked: Vec<String>,
}

/// Responds to the other nodes from now on. Call it before any step of the start that can wait.
pub fn serve_conditions(port: &Port, health: Arc<dyn Diagnostics>) {
    // Weak, because the node's layers own the port.
    HEALTH.serve(&port.listener, Arc::downgrade(&health), |health, _, ()| async move {
        let health = health.upgrade().ok_or_else(|| Declined("the node is stopping".to_owned()))?;
        Ok(observed(&*health))
    });
}

/// What a node knows about itself without any request.
pub(crate) fn observed(health: &dyn Diagnostics) -> HealthReport {
    let conditions = health.findings();
    HealthReport {
        // Derived from the findings, because a second check could have another result.
        not_ready: conditions.iter().find_map(Finding::unready_reason).map(str::to_owned),
        conditions: Some(conditions),
        version: Some(health.build().version.to_owned()),
        commit: Some(health.build().commit.to_owned()),
        ..HealthReport::default()
    }
}

impl SelfCheck {
    /// The reports of the dedicated controllers and of the brokers that do not serve, if this broker is a relay.
    pub(crate) async fn relayed(&self) -> BTreeMap<i32, Health> {
        let Some(image) = self.image() else { return BTreeMap::new() };
        let is_relay = image.brokers().filter(|it| it.serves()).take(RELAYS).any(|it| it.node == self.node);
        self.query(&image, |node| is_relay && !image.broker(node).is_some_and(Broker::serves)).await
    }

    /// The findings of the whole cluster.
    pub(crate) async fn conditions(&self) -> ConditionsReport {
        let (mut all, image) = (ConditionsReport::default(), self.image());
        let image = image.filter(|image| image.cluster_id().is_some()).unwrap_or_else(|| {
            all.not_checked.push("the other brokers (this node is starting)".to_owned());
            Arc::new(Image::new())
        });
        let (own, others) = tokio::join!(self.report(), self.query(&image, |_| true));
        all.conditions.0.extend(own.quorum_lost.iter().map(|reason| Condition::QUORUM_LOST.found(reason)));
        all.conditions.merge(own.conditions.unwrap_or_default());
        for (node, health) in others {
            match health {
                Health::Reported(report) => all.conditions.merge(report.findings(node)),
                Health::Unchecked => {
                    all.not_checked.push(format!("node {node} (it runs an earlier release)"));
                }
                Health::Unreachable(reason) => {
                    let is_fenced = image.broker(NodeId(node.unsigned_abs())).is_some_and(|it| !it.is_live());
                    let condition =
                        if is_fenced { Condition::NODE_DOWN } else { Condition::NODE_UNREACHABLE };
                    let message = format!("unreachable ({reason}); check that the node is running");
                    all.conditions.0.push(condition.found_on(node, message));
                    all.not_checked.push(format!("node {node} (unreachable)"));
                }
            }
        }
        all
    }

    /// Adds the conditions that forbid the stop to the verdict of the active controller.
    pub(crate) fn with_obstacles(&self, Verdict { node, safe, reasons }: Verdict) -> Verdict {
        let obstacles = self.health().map(|health| health.stop_obstacles(node)).unwrap_or_default();
        Verdict {
            node,
            safe: safe && obstacles.is_empty(),
            reasons: [reasons, Findings(obstacles).lines()].concat(),
        }
    }

    /// Queries the selected ones of the other brokers and controllers concurrently.
    async fn query(&self, image: &Image, is_selected: impl Fn(NodeId) -> bool) -> BTreeMap<i32, Health> {
        let Some(port) = &self.port else { return BTreeMap::new() };
        let mut nodes: BTreeSet<_> = image.brokers().map(|broker| broker.node).chain(self.voters()).collect();
        nodes.retain(|node| *node != self.node && !image.is_decommissioned(*node) && is_selected(*node));
        if image.broker(self.node).is_none() {
            // A dedicated controller does not follow the brokers' addresses.
            port.learn_addresses(image);
        }
        let queries = nodes.into_iter().map(|node| async move {
            let health = match HEALTH.call(&port.peers, node, &(), QUERY_LIMIT).await {
                Ok(report) => Health::Reported(report),
                Err(error) if error.is_unknown_channel() => Health::Unchecked,
                Err(error) => Health::Unreachable(error.to_string()),
            };
            (node.get().cast_signed(), health)
        });
        join_all(queries).await.into_iter().collect()
    }
}
