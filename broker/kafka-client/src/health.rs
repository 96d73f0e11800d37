//! Each broker's own health check, requested through a tagged field of DescribeCluster.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_guard::HEALTH_TAG;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::client::Client;
use crate::conditions::{Condition, Finding};
use crate::error::ClientError;
use crate::metadata::Node;

/// How long a broker may take to answer. Its own checks end a second earlier.
pub(crate) const CHECK_LIMIT: Duration = Duration::from_secs(4);

/// What a broker found when it checked itself. It travels as JSON, so that later releases can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthReport {
    /// Why the broker cannot reach a majority of the metadata quorum; `None` if it just did.
    pub quorum_lost: Option<String>,
    /// Why the broker is not ready; `None` if it is.
    pub not_ready: Option<String>,
    /// The problems that no other field of release 0.4.0 has, one sentence each, for the tools of that release.
    pub store: Vec<String>,
    /// All brokers of the cluster that are marked as degraded, by node id, each with its symptom.
    pub degraded: BTreeMap<i32, String>,
    /// Whether an operator has paused balancing.
    pub balancing_paused: bool,
    /// The version of the broker's binary. Releases before 0.3.0 do not report it.
    pub version: Option<String>,
    /// The commit that the broker's binary was built from. Releases before 0.3.0 do not report it.
    pub commit: Option<String>,
    /// The conditions that the node observes. Releases up to 0.4.0 do not report them.
    pub conditions: Option<Vec<Finding>>,
    /// The reports of the nodes that serve no clients, by node id. Only some brokers collect them.
    pub relayed: BTreeMap<i32, Health>,
}

impl HealthReport {
    /// The findings in this report of `node`, whichever release it runs.
    pub fn findings(&self, node: i32) -> Vec<Finding> {
        self.conditions.clone().unwrap_or_else(|| {
            let store = self.store.iter().map(|problem| Condition::STORE_UNAVAILABLE.found_on(node, problem));
            self.not_ready.iter().map(|reason| Finding::not_ready(node, reason)).chain(store).collect()
        })
    }
}

/// The outcome of requesting a node's health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Not checked: the node is down, does not offer the check, or the user may not describe the cluster.
    #[default]
    Unchecked,
    /// The node did not answer, for this reason.
    Unreachable(String),
    /// The node answered.
    Reported(HealthReport),
}

impl Health {
    /// The report, if there is one.
    pub fn report(&self) -> Option<&HealthReport> {
        match self {
            Self::Reported(report) => Some(report),
            Self::Unchecked | Self::Unreachable(_) => None,
        }
    }

    /// Whether the broker has just reached a majority of the metadata quorum.
    pub(crate) fn confirms_quorum(&self) -> bool {
        self.report().is_some_and(|report| report.quorum_lost.is_none())
    }
}

impl Client {
    /// Requests the health checks of all `nodes` concurrently. Returns within [`CHECK_LIMIT`].
    pub(crate) async fn health(&self, nodes: &[Node]) -> BTreeMap<i32, Health> {
        let checks = nodes.iter().map(|node| async move { (node.id, self.health_at(&node.address).await) });
        join_all(checks).await.into_iter().collect()
    }

    async fn health_at(&self, address: &str) -> Health {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(HEALTH_TAG, Bytes::new());
        let check = async {
            match self.to(address, &request).await {
                // A pooled connection may be from before the broker's restart.
                Err(ClientError::Connection { .. }) => self.to(address, &request).await,
                answer => answer,
            }
        };
        match timeout(CHECK_LIMIT, check).await {
            Err(_) => Health::Unreachable(format!("{address}: no response within {CHECK_LIMIT:?}")),
            Ok(Err(ClientError::Unsupported { .. })) => Health::Unchecked,
            Ok(Err(error)) => Health::Unreachable(error.to_string()),
            Ok(Ok(answer)) => {
                let report = answer.unknown_tagged_fields.get(&HEALTH_TAG);
                let report = report.and_then(|json| serde_json::from_slice(json).ok());
                report.map_or(Health::Unchecked, Health::Reported)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_older_and_newer_brokers_are_accepted() {
        let older = r#"{"quorum_lost":null,"not_ready":null,"store":[]}"#;
        assert_eq!(serde_json::from_str::<HealthReport>(older).expect("valid"), HealthReport::default());
        let newer: HealthReport = serde_json::from_str(r#"{"version":"9.0.0","added":1}"#).expect("valid");
        assert_eq!(newer.version.as_deref(), Some("9.0.0"));
    }
}
