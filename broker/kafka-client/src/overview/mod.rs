//! The health of a cluster, with advice for each problem.

mod findings;

use std::collections::BTreeMap;

use aquifer_guard::LEAVING;
use aquifer_runtime::boxed;
use kafka_protocol::error::ResponseError;
use tokio::time::timeout;

use crate::client::Client;
use crate::cluster::{Broker, Quorum};
use crate::conditions::node_list;
use crate::error::ClientError;
use crate::health::{CHECK_LIMIT, Health, HealthReport};
use crate::metadata::{Metadata, Partition, Topic, TopicPartition};

/// A voter that has not caught up for this long counts as lagging.
const LAG_LIMIT_MS: i64 = 30_000;
/// A voter that the leader has not heard from for this long is down or cut off.
const SILENCE_LIMIT_MS: i64 = 5_000;

/// A snapshot of a cluster's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// Brokers and voters, by id.
    pub nodes: Vec<NodeOverview>,
    /// How many topics there are.
    pub topics: usize,
    /// How many partitions they have.
    pub partitions: usize,
    /// The partitions without a leader.
    pub without_leader: Vec<String>,
    /// The under-replicated partitions.
    pub incomplete: Vec<String>,
    /// Whether the user lacks permission to describe the metadata quorum.
    pub hides_quorum: bool,
    /// Why the metadata quorum is considered lost. If set, everything except [`NodeOverview::health`] is stale.
    pub quorum_lost: Option<String>,
    /// Whether a broker has reported that balancing is paused.
    pub balancing_paused: bool,
}

/// The state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOverview {
    /// Its `node.id`.
    pub id: i32,
    /// The address for clients; absent if the node is not a broker.
    pub address: Option<String>,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether it serves.
    pub serves: bool,
    /// The state of a node that is leaving service. See [`Broker::leaving`].
    pub leaving: Option<&'static str>,
    /// The number of partitions that the node leads.
    pub leads: usize,
    /// The node's role in the metadata quorum: leader, voter, or none.
    pub quorum: Option<&'static str>,
    /// Whether the node has lagged behind the metadata log for a long time.
    pub lags: bool,
    /// Whether it is a voter that does not answer the quorum's leader.
    pub silent: bool,
    /// The symptom for which it is marked as degraded, as any broker has reported it.
    pub degraded: Option<String>,
    /// The result of its own health check.
    pub health: Health,
}

impl NodeOverview {
    /// Whether it is recorded as serving and did not fail to answer.
    pub fn is_up(&self) -> bool {
        self.serves && !matches!(self.health, Health::Unreachable(_))
    }

    /// Whether it reported that it is not ready.
    pub fn is_unready(&self) -> bool {
        self.health.report().is_some_and(|report| report.not_ready.is_some())
    }
}

impl Client {
    /// The state of the cluster at `now_ms`, in milliseconds since 1970. Dead brokers and a lost quorum delay it by seconds only.
    ///
    /// # Errors
    /// No broker answers.
    #[boxed]
    pub async fn overview(&self, now_ms: i64) -> Result<Overview, ClientError> {
        let live = self.with_retries(|| self.live_brokers()).await?;
        let health = self.health(&live).await;
        if reported_loss(&health).is_some() {
            // A broker that is cut off has stale metadata.
            let current = live.iter().find(|node| health.get(&node.id).is_some_and(Health::confirms_quorum));
            current.into_iter().for_each(|node| self.prefer(node.address.clone()));
        }
        let quorum = match reported_loss(&health) {
            Some(reason) if !health.values().any(Health::confirms_quorum) => QuorumState::Lost(reason),
            _ => self.quorum_state().await,
        };
        let metadata = self.metadata(None).await?;
        Ok(Overview::new(metadata, &self.brokers().await?, &quorum, health, now_ms))
    }

    async fn quorum_state(&self) -> QuorumState {
        match timeout(CHECK_LIMIT, self.quorum()).await {
            Ok(Ok(quorum)) => QuorumState::Described(quorum),
            // A user without Describe permission on the cluster still gets the rest of the overview.
            Ok(Err(error)) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
                QuorumState::Hidden
            }
            Ok(Err(error)) if error.is_retriable() => QuorumState::lost(&error.to_string()),
            Ok(Err(_)) => QuorumState::Unknown,
            Err(_) => QuorumState::lost(&format!("no leader responded within {CHECK_LIMIT:?}")),
        }
    }
}

/// What could be learned about the metadata quorum.
enum QuorumState {
    Described(Quorum),
    Lost(String),
    /// The user may not describe the cluster.
    Hidden,
    /// The brokers do not offer DescribeQuorum.
    Unknown,
}

impl QuorumState {
    fn lost(evidence: &str) -> Self {
        Self::Lost(loss(evidence))
    }
}

fn loss(evidence: &str) -> String {
    format!(
        "the metadata quorum is lost: {evidence}. Start a majority of the controllers, or repair the network between them"
    )
}

fn reported_loss(health: &BTreeMap<i32, Health>) -> Option<String> {
    health.values().find_map(|health| health.report()?.quorum_lost.clone())
}

impl Overview {
    fn new(
        metadata: Metadata,
        brokers: &[Broker],
        state: &QuorumState,
        mut health: BTreeMap<i32, Health>,
        now_ms: i64,
    ) -> Self {
        let topics = &metadata.topics;
        let quorum = if let QuorumState::Described(quorum) = state { Some(quorum) } else { None };
        let mut nodes = nodes(brokers, quorum, topics, now_ms);
        // A broker that is cut off has stale metadata, and a degraded broker may not respond itself.
        let current: Vec<&HealthReport> =
            health.values().filter(|health| health.confirms_quorum()).filter_map(Health::report).collect();
        let balancing_paused = current.iter().any(|report| report.balancing_paused);
        for node in &mut nodes {
            node.degraded = current.iter().find_map(|report| report.degraded.get(&node.id).cloned());
        }
        for node in nodes.iter_mut().filter(|node| node.serves) {
            node.health = health.remove(&node.id).unwrap_or_default();
        }
        let silent = nodes.iter().filter(|node| node.silent).count();
        let quorum_lost = match state {
            _ if nodes.iter().any(|node| node.health.confirms_quorum()) => None,
            QuorumState::Lost(reason) => Some(reason.clone()),
            // A leader that is cut off still describes the quorum.
            QuorumState::Described(Quorum { voters, .. }) if silent > 0 && 2 * silent >= voters.len() => {
                Some(loss(&format!("{silent} of its {} voters do not respond to the leader", voters.len())))
            }
            _ => None,
        };
        // Relayed reports come last, because they do not confirm the quorum.
        let reports = nodes.iter().filter_map(|node| node.health.report());
        let relays: Vec<_> = reports.filter(|report| !report.relayed.is_empty()).cloned().collect();
        for node in nodes.iter_mut().filter(|node| node.health == Health::Unchecked) {
            node.health = relayed(&relays, node);
        }
        Self {
            nodes,
            topics: topics.len(),
            partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
            without_leader: named(topics, |partition| partition.leader.is_none()),
            incomplete: named(topics, |partition| {
                partition.leader.is_some() && partition.in_sync.len() < partition.replicas.len()
            }),
            hides_quorum: matches!(state, QuorumState::Hidden),
            quorum_lost,
            balancing_paused,
            cluster_id: metadata.cluster_id,
        }
    }

    /// What [`Self::findings`] covers.
    pub fn checked(&self) -> Vec<String> {
        let reports = self.brokers_where(|health| health.report().is_some());
        let quorum = self.quorum_lost.is_some() || self.knows_voters() || !reports.is_empty();
        let complete: Vec<_> = self.nodes_with_conditions(true).map(|node| node.id).collect();
        let checked = [
            quorum.then(|| "the metadata quorum".to_owned()),
            self.quorum_lost.is_none().then(|| "partition leaders and replicas".to_owned()),
            (!reports.is_empty())
                .then(|| format!("readiness and the object store on {}", node_list(&reports))),
            (!complete.is_empty()).then(|| format!("the conditions of {}", node_list(&complete))),
        ];
        checked.into_iter().flatten().collect()
    }

    /// What [`Self::findings`] does not cover, each with the reason.
    pub fn unchecked(&self) -> Vec<String> {
        const DENIED: &str = "needs Describe permission on the cluster";
        let reason = |otherwise| if self.hides_quorum { DENIED } else { otherwise };
        let of_brokers = |nodes: Vec<i32>, reason: &str| {
            (!nodes.is_empty())
                .then(|| format!("readiness and the object store on {} ({reason})", node_list(&nodes)))
        };
        // The brokers without any report have their own entries.
        let others = self
            .nodes_with_conditions(false)
            .filter(|it| it.address.is_none() || it.health.report().is_some());
        let others: Vec<_> = others.map(|node| node.id).collect();
        let unchecked = [
            (self.quorum_lost.is_none() && !self.knows_voters()).then(|| {
                format!("the voters of the metadata quorum ({})", reason("not reported by the brokers"))
            }),
            self.quorum_lost.as_ref().map(|_| "partition leaders and replicas (stale)".to_owned()),
            of_brokers(
                self.brokers_where(|health| *health == Health::Unchecked),
                reason("no health check in Apache Kafka or in earlier Aquifer releases"),
            ),
            of_brokers(self.brokers_where(|health| matches!(health, Health::Unreachable(_))), "unreachable"),
            (!others.is_empty()).then(|| {
                format!("the conditions of {} (unreachable, or not reported by Apache Kafka and earlier Aquifer releases)", node_list(&others))
            }),
        ];
        unchecked.into_iter().flatten().collect()
    }

    /// Whether requests that go to every broker, such as those for sizes, can be expected to return soon.
    pub fn is_responsive(&self) -> bool {
        self.quorum_lost.is_none() && self.nodes.iter().all(|node| node.serves == node.is_up())
    }

    fn knows_voters(&self) -> bool {
        self.nodes.iter().any(|node| node.quorum.is_some())
    }

    fn brokers_where(&self, is_meant: impl Fn(&Health) -> bool) -> Vec<i32> {
        let brokers = self.nodes.iter().filter(|node| node.serves && node.address.is_some());
        brokers.filter(|node| is_meant(&node.health)).map(|node| node.id).collect()
    }

    /// The nodes that are running, as far as is known, and have or have not reported their conditions.
    fn nodes_with_conditions(&self, are_reported: bool) -> impl Iterator<Item = &NodeOverview> {
        self.nodes.iter().filter(move |node| match node.health.report() {
            Some(report) => report.conditions.is_some() == are_reported,
            None => node.serves && !are_reported,
        })
    }

    /// What an operator has requested and may have forgotten: nodes that are out of service, and a pause of balancing.
    pub fn notes(&self) -> Vec<String> {
        let [stopping, draining, drained, _] = LEAVING;
        let nodes = self.nodes.iter().filter(|node| node.serves);
        let leaving = nodes.filter_map(|node| Some((node.id, node.leads, node.leaving?)));
        let notes = leaving.map(|(id, leads, how)| match how {
            how if how == stopping => {
                format!("node {id} is stopping: other nodes are taking over its partitions")
            }
            how if how == draining => {
                format!("node {id} is draining: it still leads {}", counted(leads))
            }
            how if how == drained => {
                format!(
                    "node {id} is drained: it leads no partitions until you run `aquifer node resume {id}`"
                )
            }
            _ => format!(
                "node {id} is being decommissioned: run `aquifer node status {id}` to see the remaining \
                 steps, or `aquifer node resume {id}` to cancel"
            ),
        });
        let paused = "balancing is paused until you run `aquifer balance resume`";
        notes.chain(self.balancing_paused.then(|| paused.to_owned())).collect()
    }
}

/// What the brokers have learned about a node that this client has not reached itself.
fn relayed(reports: &[HealthReport], node: &NodeOverview) -> Health {
    let mut results = reports.iter().filter_map(|report| report.relayed.get(&node.id));
    let answered = results.clone().find(|health| !matches!(health, Health::Unreachable(_)));
    let is_controller = node.serves && node.address.is_none();
    answered.or(results.next().filter(|_| is_controller)).cloned().unwrap_or_default()
}

fn nodes(brokers: &[Broker], quorum: Option<&Quorum>, topics: &[Topic], now_ms: i64) -> Vec<NodeOverview> {
    let mut leads = BTreeMap::<i32, usize>::new();
    for leader in topics.iter().flat_map(|topic| &topic.partitions).filter_map(|partition| partition.leader) {
        *leads.entry(leader).or_default() += 1;
    }
    let mut nodes = BTreeMap::new();
    for Broker { id, address, rack, serves, leaving } in brokers.iter().cloned() {
        let leads = leads.get(&id).copied().unwrap_or(0);
        let address = Some(address);
        nodes.insert(
            id,
            NodeOverview { id, address, rack, serves, leaving, leads, ..NodeOverview::default() },
        );
    }
    // The leader's own entry carries its clock. Old versions of DescribeQuorum have no times.
    let leader = quorum.and_then(|quorum| quorum.voters.iter().find(|voter| voter.id == quorum.leader));
    let leader_ms = leader.and_then(|leader| leader.heard_ms);
    for voter in quorum.iter().flat_map(|quorum| &quorum.voters) {
        // A dedicated controller has no address for clients.
        let node = nodes.entry(voter.id).or_insert_with(|| NodeOverview {
            id: voter.id,
            serves: true,
            ..NodeOverview::default()
        });
        let is_leader = quorum.is_some_and(|quorum| quorum.leader == voter.id);
        node.quorum = Some(if is_leader { "leader" } else { "voter" });
        node.silent =
            leader_ms.is_some_and(|now| voter.heard_ms.is_none_or(|ms| now - ms > SILENCE_LIMIT_MS));
        // Only the quorum shows whether a dedicated controller is running.
        node.serves &= node.address.is_some() || !node.silent;
        let is_late = voter.caught_up_ms.is_some_and(|ms| now_ms - ms > LAG_LIMIT_MS);
        node.lags = !is_leader && node.serves && !node.silent && voter.behind > 0 && is_late;
    }
    nodes.into_values().collect()
}

fn named(topics: &[Topic], is_meant: impl Fn(&Partition) -> bool) -> Vec<String> {
    let partitions = topics.iter().flat_map(|topic| {
        let meant = topic.partitions.iter().filter(|partition| is_meant(partition));
        meant.map(|partition| TopicPartition::new(&topic.name, partition.index).to_string())
    });
    partitions.collect()
}

fn counted(partitions: usize) -> String {
    if partitions == 1 { "1 partition".to_owned() } else { format!("{partitions} partitions") }
}

#[cfg(test)]
mod tests;
