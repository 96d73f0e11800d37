//! Whether a cluster is well, and what to do if not.

use std::collections::BTreeMap;

use aquifer_guard::LEAVING;
use kafka_protocol::error::ResponseError;

use crate::client::Client;
use crate::cluster::{Broker, Quorum};
use crate::error::ClientError;
use crate::metadata::{Partition, Topic, TopicPartition};

/// A voter of the metadata quorum that lacked entries for so long lags.
const LAG_LIMIT_MS: i64 = 30_000;
/// Partitions that a message names; the others are counted.
const MOST_NAMED: usize = 5;

/// All that the brokers tell of a cluster at one moment.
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
    /// Partitions that nobody serves.
    pub without_leader: Vec<String>,
    /// Partitions that lack copies.
    pub incomplete: Vec<String>,
    /// Whether this user lacks the right to see the metadata quorum.
    pub hides_quorum: bool,
}

/// How a node stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOverview {
    /// Its `node.id`.
    pub id: i32,
    /// Where clients reach it; absent if it is no broker.
    pub address: Option<String>,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether it serves.
    pub serves: bool,
    /// How it is on its way out of service, as [`Broker::leaving`] has it.
    pub leaving: Option<&'static str>,
    /// Partitions that it leads.
    pub leads: usize,
    /// Its part in the metadata quorum: leader, voter, or none.
    pub quorum: Option<&'static str>,
    /// Whether it lacked entries of the quorum's log for long.
    pub lags: bool,
}

impl Client {
    /// How the cluster stands at `now_ms`, in milliseconds since 1970.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn overview(&self, now_ms: i64) -> Result<Overview, ClientError> {
        let metadata = self.metadata(None).await?;
        let brokers = self.brokers().await?;
        // Who may not see the cluster's inside still sees the rest.
        let quorum = self.quorum().await;
        let denied = |error: &ClientError| error.code() == Some(ResponseError::ClusterAuthorizationFailed);
        let hides_quorum = quorum.as_ref().is_err_and(denied);
        let topics = &metadata.topics;
        Ok(Overview {
            cluster_id: metadata.cluster_id,
            nodes: nodes(&brokers, quorum.ok().as_ref(), topics, now_ms),
            topics: topics.len(),
            partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
            without_leader: named(topics, |partition| partition.leader.is_none()),
            incomplete: named(topics, |partition| {
                partition.leader.is_some() && partition.in_sync.len() < partition.replicas.len()
            }),
            hides_quorum,
        })
    }
}

impl Overview {
    /// What somebody wanted to be so, and may have forgotten.
    pub fn notes(&self) -> Vec<String> {
        let [stopping, draining, drained, _] = LEAVING;
        let nodes = self.nodes.iter().filter(|node| node.serves);
        let leaving = nodes.filter_map(|node| Some((node.id, node.leads, node.leaving?)));
        let told = leaving.map(|(id, leads, how)| match how {
            how if how == stopping => format!("node {id} is stopping: others take over what it leads"),
            how if how == draining => {
                format!("node {id} is draining: {} left that it leads", counted(leads))
            }
            how if how == drained => {
                format!("node {id} is drained: it leads nothing until `aquifer node resume {id}`")
            }
            _ => format!(
                "node {id} is on its way out for good: `aquifer node status {id}` says what is left, \
                 `aquifer node resume {id}` keeps it"
            ),
        });
        told.collect()
    }

    /// What needs attention, each with what to do.
    pub fn concerns(&self) -> Vec<String> {
        let [stopping, ..] = LEAVING;
        let mut found = Vec::new();
        for NodeOverview { id, serves, lags, leaving, .. } in &self.nodes {
            if !serves {
                let how = match leaving {
                    Some(how) if *how == stopping => "was stopped: start it".to_owned(),
                    Some(how) => format!("is {how} and does not serve: look at its log and start it"),
                    None => "does not serve: look at its log and start it".to_owned(),
                };
                found.push(format!(
                    "node {id} {how}; if it will not come back, `aquifer node decommission {id}`"
                ));
            }
            if *lags {
                found.push(format!(
                    "node {id} lags in the metadata quorum: look at its load, its disk and its network"
                ));
            }
        }
        if !self.without_leader.is_empty() {
            found.push(format!(
                "{} without a leader, whose clients wait: {}; start the nodes that do not serve, and see `aquifer recover`",
                counted(self.without_leader.len()),
                some(&self.without_leader)
            ));
        }
        if !self.incomplete.is_empty() {
            found.push(format!(
                "{} with copies missing: {}",
                counted(self.incomplete.len()),
                some(&self.incomplete)
            ));
        }
        found
    }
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
        let quorum = None;
        nodes.insert(id, NodeOverview { id, address, rack, serves, leaving, leads, quorum, lags: false });
    }
    for voter in quorum.iter().flat_map(|quorum| &quorum.voters) {
        // A controller that is no broker has no address for clients.
        let node = nodes.entry(voter.id).or_insert_with(|| NodeOverview {
            id: voter.id,
            address: None,
            rack: None,
            serves: true,
            leaving: None,
            leads: 0,
            quorum: None,
            lags: false,
        });
        let is_leader = quorum.is_some_and(|quorum| quorum.leader == voter.id);
        node.quorum = Some(if is_leader { "leader" } else { "voter" });
        let silent = voter.caught_up_ms.is_some_and(|ms| now_ms - ms > LAG_LIMIT_MS);
        node.lags = !is_leader && node.serves && voter.behind > 0 && silent;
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

fn some(names: &[String]) -> String {
    let shown = names[..names.len().min(MOST_NAMED)].join(", ");
    if names.len() > MOST_NAMED { format!("{shown}, …") } else { shown }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::QuorumMember;

    fn topic(leaders: &[Option<i32>]) -> Topic {
        let partitions = leaders.iter().zip(0..).map(|(leader, index)| Partition {
            index,
            leader: *leader,
            replicas: vec![1, 2],
            in_sync: vec![1, 2],
        });
        Topic { name: "t".to_owned(), id: None, is_internal: false, partitions: partitions.collect() }
    }

    fn broker(id: i32, serves: bool) -> Broker {
        Broker { id, address: format!("host-{id}:9092"), rack: None, serves, leaving: None }
    }

    fn overview(brokers: &[Broker], quorum: &Quorum, topics: &[Topic]) -> Overview {
        Overview {
            cluster_id: None,
            nodes: nodes(brokers, Some(quorum), topics, 100_000),
            topics: topics.len(),
            partitions: 0,
            without_leader: named(topics, |partition| partition.leader.is_none()),
            incomplete: Vec::new(),
            hides_quorum: false,
        }
    }

    fn voter(id: i32, behind: i64, caught_up_ms: i64) -> QuorumMember {
        QuorumMember { id, behind, caught_up_ms: Some(caught_up_ms) }
    }

    #[test]
    fn a_healthy_cluster_needs_nothing() {
        let quorum = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), voter(2, 1, 99_000)] };
        let overview = overview(&[broker(1, true), broker(2, true)], &quorum, &[topic(&[Some(1), Some(1)])]);
        assert_eq!(overview.concerns(), Vec::<String>::new());
        assert_eq!(overview.nodes[0].leads, 2);
        assert_eq!(overview.nodes[1].quorum, Some("voter"));
    }

    #[test]
    fn each_trouble_is_told_with_what_to_do() {
        let quorum = Quorum { leader: 1, voters: vec![voter(1, 0, 100_000), voter(3, 900, 1_000)] };
        let leaders = [None; 7];
        let found = overview(&[broker(1, true), broker(2, false)], &quorum, &[topic(&leaders)]).concerns();
        assert!(found[0].starts_with("node 2 does not serve") && found[0].contains("decommission 2"));
        assert!(found[1].starts_with("node 3 lags"), "{found:?}");
        assert!(found[2].starts_with("7 partitions without a leader") && found[2].contains("t-4, …"));
        assert_eq!(found.len(), 3);
    }

    #[test]
    fn who_is_leaving_is_told_and_needs_attention_only_when_down() {
        let quorum = Quorum { leader: 1, voters: Vec::new() };
        let leaving = |id, serves, how| Broker { leaving: Some(how), ..broker(id, serves) };
        let [stopping, draining, drained, _] = LEAVING;
        let brokers = [leaving(1, true, draining), leaving(2, true, drained), leaving(3, false, stopping)];
        let overview = overview(&brokers, &quorum, &[topic(&[Some(1)])]);
        assert_eq!(
            overview.notes(),
            [
                "node 1 is draining: 1 partition left that it leads",
                "node 2 is drained: it leads nothing until `aquifer node resume 2`"
            ]
        );
        let concerns = overview.concerns();
        assert!(
            concerns.len() == 1 && concerns[0].starts_with("node 3 was stopped: start it"),
            "{concerns:?}"
        );
    }
}
