//! `aquifer cluster …`

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use aquifer_kafka_client::{
    Client, ClientError, Condition, Finding, Findings, Health, NodeOverview, backlog_finding,
    blocking_backlog, spool_findings,
};
use aquifer_runtime::{Clock, boxed};
use aquifer_types::Counted;
use clap::{Args, Subcommand};
use futures::future::{join, join_all};
use indicatif::BinaryBytes;
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::connect::ConnectionArgs;
use crate::features::LowFeatures;
use crate::node_page::{NodeHttpClient, NodePage};
use crate::table::{NONE, Table, cell};

/// The exit code of `cluster status` when the cluster needs attention.
const NEEDS_ATTENTION: u8 = 3;
/// The outcome of a health check that found the node ready.
const READY: &str = "ready";

/// The arguments of `aquifer cluster`.
#[derive(Debug, Args)]
pub struct ClusterArguments {
    #[command(subcommand)]
    command: ClusterCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the health of the cluster, with advice for each problem. Exits with 3 if the cluster needs attention.
    Status {
        /// HTTP addresses (`http.listen`) of nodes to query as well. Adds each node's upload backlog and WAL copies.
        ///
        /// Prefix an address with `https://` to use TLS. The certificate is verified with ssl.truststore.* from the
        /// --command-config file.
        #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
        http: Vec<String>,
        /// File whose first line is the nodes' `http.password`, or `-` for standard input.
        #[arg(long, value_name = "FILE", requires = "http")]
        http_password_file: Option<PathBuf>,
    },
}

/// A snapshot of a cluster's state.
#[derive(Debug, Default, Serialize)]
struct Status {
    well: bool,
    /// The messages of `conditions`.
    attention: Vec<String>,
    conditions: Findings,
    /// Whether the metadata quorum is lost, so that nodes, topics and partitions are only the last recorded state.
    stale: bool,
    /// What `well` and `attention` cover.
    checked: Vec<String>,
    /// What they do not cover, each with the reason.
    not_checked: Vec<String>,
    /// States that an operator has requested, such as a drained node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(flatten)]
    features: LowFeatures,
    cluster: Option<String>,
    nodes: Vec<NodeStatus>,
    topics: usize,
    partitions: usize,
    without_leader: Vec<String>,
    incomplete: Vec<String>,
    /// The information that the user has no permission to see.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<&'static str>,
    /// Absent if the user has no permission to see sizes.
    bytes: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pages: Vec<NodePage>,
    /// Whether every live broker returned a health check, and one of them reported a problem with the object store.
    #[serde(skip)]
    store_problem_reported: bool,
}

#[derive(Debug, Serialize)]
struct NodeStatus {
    node: i32,
    address: Option<String>,
    rack: Option<String>,
    serves: bool,
    /// The state of a node that is leaving service, such as `drained`.
    #[serde(skip_serializing_if = "Option::is_none")]
    leaving: Option<&'static str>,
    /// The symptom for which it is marked as degraded.
    #[serde(skip_serializing_if = "Option::is_none")]
    degraded: Option<String>,
    leads: usize,
    /// The node's role in the metadata quorum: leader, voter, or none.
    quorum: Option<&'static str>,
    /// Whether the node has lagged behind the metadata log for a long time.
    lags: bool,
    /// The outcome of its health check: `ready`, `not ready` or `no answer`; absent if it was not checked.
    health: Option<&'static str>,
    /// The version of its binary; absent if it returned no health check, or runs a release before 0.3.0.
    version: Option<String>,
    /// The commit that its binary was built from; absent when `version` is.
    commit: Option<String>,
}

/// Runs a subcommand of `aquifer cluster`.
#[boxed(?Send)]
pub async fn run(arguments: &ClusterArguments) -> Result<ExitCode, Box<dyn Error>> {
    let ClusterCommand::Status { http, http_password_file } = &arguments.command;
    let client = arguments.connect.client()?;
    let http_client = NodeHttpClient::new(&arguments.connect, http, http_password_file.as_deref())?;
    let pages = join_all(http.iter().map(|address| http_client.read(address)));
    let (status, pages) = join(Box::pin(Status::query_cluster(&client, &arguments.connect)), pages).await;
    let status = status?.with_pages(pages);
    arguments.connect.print_result(&status, status.text());
    Ok(if status.well { ExitCode::SUCCESS } else { ExitCode::from(NEEDS_ATTENTION) })
}

impl Status {
    async fn query_cluster(client: &Client, connect: &ConnectionArgs) -> Result<Self, ClientError> {
        let overview = client.overview(Clock::system().wall_ms()).await?;
        let mut hidden = Vec::new();
        if overview.hides_quorum {
            hidden.push("the metadata quorum");
        }
        let sizes = match overview.is_responsive() {
            true => seen(client.sizes().await, "sizes", &mut hidden),
            false => None,
        };
        let address =
            overview.nodes.iter().filter(|node| node.serves).find_map(|node| node.address.as_deref());
        let features = match address.filter(|_| overview.is_responsive()) {
            Some(address) => {
                LowFeatures::new(client.features().await.unwrap_or_default(), &connect.flags_for(address)?)
            }
            None => LowFeatures::default(),
        };
        let conditions = overview.findings();
        let mut brokers = overview.nodes.iter().filter(|node| node.serves && node.address.is_some());
        let of_store = |it: &Finding| {
            it.is(Condition::STORE_UNAVAILABLE)
                || it.is(Condition::STORE_REJECTED)
                || it.is(Condition::SPOOL_UNREADABLE)
        };
        let store_problem_reported =
            brokers.all(|node| node.health.report().is_some()) && conditions.0.iter().any(of_store);
        Ok(Self {
            conditions,
            stale: overview.quorum_lost.is_some(),
            checked: overview.checked(),
            not_checked: overview.unchecked(),
            notes: overview.notes(),
            features,
            cluster: overview.cluster_id,
            nodes: overview.nodes.into_iter().map(NodeStatus::from).collect(),
            topics: overview.topics,
            partitions: overview.partitions,
            without_leader: overview.without_leader,
            incomplete: overview.incomplete,
            hidden,
            bytes: sizes.map(|sizes| sizes.values().sum()),
            store_problem_reported,
            ..Self::default()
        })
    }

    /// Adds the findings of the HTTP ports, and decides whether the cluster is healthy.
    fn with_pages(mut self, pages: Vec<NodePage>) -> Self {
        // The health checks include the same spool figures.
        self.conditions.0.extend(pages.iter().flat_map(|page| findings(page, !self.store_problem_reported)));
        self.checked.extend(pages.iter().map(|page| format!("the HTTP port {}", page.address)));
        Self { well: self.conditions.0.is_empty(), attention: self.conditions.lines(), pages, ..self }
    }

    fn verdict(&self) -> &'static str {
        match self {
            Self { stale: true, .. } => "the metadata quorum is lost",
            Self { well: false, .. } => "needs attention",
            _ if self.not_checked.is_empty() => "healthy",
            _ => "no problems found, but some checks could not run",
        }
    }

    fn text(&self) -> String {
        let mut text = format!("cluster {}: {}\n", self.cluster.as_deref().unwrap_or(NONE), self.verdict());
        for line in self.attention.iter().chain(&self.notes) {
            text.push_str(&format!("  - {line}\n"));
        }
        for reference in self.conditions.references() {
            text.push_str(&format!("{reference}\n"));
        }
        if self.stale {
            text.push_str("\nstale, as last recorded before the quorum was lost:");
        }
        let mut nodes =
            Table::new(["NODE", "ADDRESS", "RACK", "STATE", "LEADS", "QUORUM", "VERSION", "COMMIT"]);
        for node in &self.nodes {
            nodes.row([
                node.node.to_string(),
                cell(node.address.as_ref()),
                cell(node.rack.as_ref()),
                node.state(self.stale).to_owned(),
                node.leads.to_string(),
                cell(node.quorum),
                cell(node.version.as_ref()),
                cell(node.commit.as_ref()),
            ]);
        }
        let (topics, partitions) = (Counted(self.topics, "topic"), Counted(self.partitions, "partition"));
        text.push_str(&format!("\n{nodes}\n{topics}, {partitions}"));
        if let Some(bytes) = self.bytes.and_then(|bytes| u64::try_from(bytes).ok()) {
            text.push_str(&format!(", {}", BinaryBytes(bytes)));
        }
        text.push_str(&format!("\nchecked: {}", self.checked.join("; ")));
        if !self.not_checked.is_empty() {
            text.push_str(&format!("\nnot checked: {}", self.not_checked.join("; ")));
        }
        if !self.hidden.is_empty() {
            text.push_str(&format!(
                "\nnot shown: {} (requires Describe permission on the cluster), and topics that you are not authorized to describe",
                self.hidden.join(", ")
            ));
        }
        text.push_str(&self.features.to_string());
        if !self.pages.is_empty() {
            let mut pages = Table::new(["HTTP PORT", "UPLOAD BACKLOG", "PRODUCERS BLOCKED AT", "WAL COPIES"]);
            for page in &self.pages {
                pages.row([
                    page.address.clone(),
                    cell(page.waiting_bytes.map(BinaryBytes)),
                    cell(page.waiting_limit_bytes.map(blocking_backlog)),
                    cell(page.log_copies),
                ]);
            }
            text.push_str(&format!("\n\n{pages}"));
        }
        text
    }
}

/// The result of a query; `None` if it failed. If the user lacks the permission, `what` is added to `hidden`.
fn seen<T>(answer: Result<T, ClientError>, what: &'static str, hidden: &mut Vec<&'static str>) -> Option<T> {
    if answer.as_ref().is_err_and(|error| error.code() == Some(ResponseError::ClusterAuthorizationFailed)) {
        hidden.push(what);
    }
    answer.ok()
}

impl From<NodeOverview> for NodeStatus {
    fn from(node: NodeOverview) -> Self {
        let health = match node.health {
            Health::Unchecked => None,
            Health::Unreachable(_) => Some("no answer"),
            Health::Reported(_) if node.is_unready() => Some("not ready"),
            Health::Reported(_) => Some(READY),
        };
        let report = node.health.report();
        let version = report.and_then(|report| report.version.clone());
        let commit = report.and_then(|report| report.commit.clone());
        let NodeOverview { id, address, rack, serves, leaving, degraded, leads, quorum, lags, .. } = node;
        Self {
            node: id,
            address,
            rack,
            serves,
            leaving,
            degraded,
            leads,
            quorum,
            lags,
            health,
            version,
            commit,
        }
    }
}

impl NodeStatus {
    fn state(&self, stale: bool) -> &'static str {
        if let Some(failed) = self.health.filter(|health| *health != READY) {
            return failed;
        }
        match self.leaving {
            _ if !self.serves => "down",
            _ if stale => "unknown",
            Some(how) => how,
            None if self.degraded.is_some() => "degraded",
            None if self.address.is_none() => "controller",
            None => "in service",
        }
    }
}

/// The problems that a node reports on its HTTP port.
fn findings(page: &NodePage, with_spool: bool) -> Vec<Finding> {
    let backlog = page.waiting_bytes.zip(page.waiting_limit_bytes);
    let mut found = Vec::from_iter(backlog.and_then(|(bytes, limit)| backlog_finding(None, bytes, limit)));
    if with_spool {
        let [away_s, room_bytes, unreadable] =
            [page.store_away_s, page.spool_room_bytes, page.unreadable_objects]
                .map(Option::unwrap_or_default);
        found.extend(spool_findings(None, away_s > 0, room_bytes, unreadable));
    }
    let address = &page.address;
    let not_ready = |reason| Condition::NODE_NOT_READY.found(format!("{address} is not ready: {reason}"));
    let found = found.into_iter().map(|it| Finding { message: format!("{address}: {}", it.message), ..it });
    page.not_ready.iter().map(not_ready).chain(found).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_topic_is_counted_in_the_singular() {
        let text = Status { topics: 1, partitions: 1, ..Status::default() }.text();
        assert!(text.contains("\n1 topic, 1 partition\n"), "{text}");
    }

    #[test]
    fn low_features_leave_the_cluster_healthy() {
        let feature =
            aquifer_kafka_client::Feature { name: "aquifer.version".to_owned(), level: 5, supported: 9 };
        let features = LowFeatures::new(vec![feature], "-b a:9092");
        let status = Status { features, ..Status::default() }.with_pages(Vec::new());
        let (text, json) = (status.text(), serde_json::json!(status));
        assert!(text.contains(": healthy\n") && text.contains("aquifer.version 5 of 9"), "{text}");
        assert!(json["well"] == true && json["low_features"][0]["level"] == 5, "{json}");
    }

    #[test]
    fn a_store_outage_is_reported_once() {
        let page =
            || NodePage { address: "a:9644".to_owned(), store_away_s: Some(30), ..NodePage::default() };
        let conditions = Findings(vec![Condition::STORE_UNAVAILABLE.found_on(1, "no store")]);
        let checked = Status { conditions, store_problem_reported: true, ..Status::default() };
        assert_eq!(checked.with_pages(vec![page()]).attention, ["node 1: no store"]);

        let unchecked = Status::default().with_pages(vec![page()]);
        assert!(!unchecked.well && unchecked.attention[0].starts_with("a:9644: "), "{unchecked:?}");
    }
}
