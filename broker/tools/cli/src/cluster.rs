//! `aquifer cluster …`

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use aquifer_kafka_client::{Client, ClientError, Health, NodeOverview};
use aquifer_runtime::Clock;
use clap::{Args, Subcommand};
use futures::future::{join, join_all};
use indicatif::BinaryBytes;
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::connect::Connect;
use crate::node_page::{NodePage, Visitor};
use crate::table::{NONE, Table, cell};

/// What `cluster status` exits with when something needs attention.
const NOT_WELL: u8 = 3;
/// The outcome of a health check that found the node ready.
const READY: &str = "ready";

/// The arguments of `aquifer cluster`.
#[derive(Debug, Args)]
pub struct ClusterArguments {
    #[command(subcommand)]
    command: ClusterCommand,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Whether all is well, and what to do if not. Exits with 3 if something needs attention.
    Status {
        /// The `http.listen` of nodes: adds what waits for upload, and the readiness of controllers that are no brokers.
        ///
        /// With `https://` before it a port is reached over TLS, and trusted by ssl.truststore.* of the --command-config file.
        #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
        http: Vec<String>,
        /// The file with their `http.password`, its first line; `-` for standard input.
        #[arg(long, value_name = "FILE", requires = "http")]
        http_password_file: Option<PathBuf>,
    },
}

/// All that is known of a cluster at one moment.
#[derive(Debug, Serialize)]
struct Status {
    well: bool,
    attention: Vec<String>,
    /// Whether the metadata quorum is lost, so that nodes, topics and partitions are only the last recorded state.
    stale: bool,
    /// What `well` and `attention` cover.
    checked: Vec<String>,
    /// What they do not cover, each with the reason.
    not_checked: Vec<String>,
    /// What somebody wanted to be so, such as a drained node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    cluster: Option<String>,
    nodes: Vec<NodeStatus>,
    topics: usize,
    partitions: usize,
    without_leader: Vec<String>,
    incomplete: Vec<String>,
    /// What the user lacks the right to see.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<&'static str>,
    /// Absent if it may not be seen.
    bytes: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pages: Vec<NodePage>,
}

#[derive(Debug, Serialize)]
struct NodeStatus {
    node: i32,
    address: Option<String>,
    rack: Option<String>,
    serves: bool,
    /// How it is on its way out of service, as in `drained`.
    #[serde(skip_serializing_if = "Option::is_none")]
    leaving: Option<&'static str>,
    leads: usize,
    /// Its part in the metadata quorum: leader, voter, or none.
    quorum: Option<&'static str>,
    /// Whether it lacked entries of the quorum's log for long.
    lags: bool,
    /// The outcome of its health check: `ready`, `not ready` or `no answer`; absent if it was not checked.
    health: Option<&'static str>,
}

/// Runs a subcommand of `aquifer cluster`.
pub async fn run(arguments: &ClusterArguments) -> Result<ExitCode, Box<dyn Error>> {
    let ClusterCommand::Status { http, http_password_file } = &arguments.command;
    let client = arguments.connect.client()?;
    let visitor = Visitor::new(&arguments.connect, http, http_password_file.as_deref())?;
    let pages = join_all(http.iter().map(|address| visitor.read(address)));
    let (status, pages) = join(Box::pin(Status::look(&client)), pages).await;
    let status = status?.with_pages(pages);
    arguments.connect.say(&status, status.text());
    Ok(if status.well { ExitCode::SUCCESS } else { ExitCode::from(NOT_WELL) })
}

impl Status {
    async fn look(client: &Client) -> Result<Self, ClientError> {
        let overview = client.overview(Clock::system().wall_ms()).await?;
        let mut hidden = Vec::new();
        if overview.hides_quorum {
            hidden.push("the metadata quorum");
        }
        let sizes = match overview.is_responsive() {
            true => seen(client.sizes().await, "sizes", &mut hidden),
            false => None,
        };
        let attention = overview.concerns();
        Ok(Self {
            well: attention.is_empty(),
            attention,
            stale: overview.quorum_lost.is_some(),
            checked: overview.checked(),
            not_checked: overview.unchecked(),
            notes: overview.notes(),
            cluster: overview.cluster_id,
            nodes: overview.nodes.into_iter().map(NodeStatus::from).collect(),
            topics: overview.topics,
            partitions: overview.partitions,
            without_leader: overview.without_leader,
            incomplete: overview.incomplete,
            hidden,
            bytes: sizes.map(|sizes| sizes.values().sum()),
            pages: Vec::new(),
        })
    }

    fn with_pages(mut self, pages: Vec<NodePage>) -> Self {
        self.attention.extend(pages.iter().flat_map(concerns));
        self.checked.extend(pages.iter().map(|page| format!("the HTTP port {}", page.address)));
        Self { well: self.attention.is_empty(), pages, ..self }
    }

    fn verdict(&self) -> &'static str {
        match self {
            Self { stale: true, .. } => "the metadata quorum is lost",
            Self { well: false, .. } => "needs attention",
            _ if self.not_checked.is_empty() => "all is well",
            _ => "no problem found, but not everything was checked",
        }
    }

    fn text(&self) -> String {
        let mut text = format!("cluster {}: {}\n", self.cluster.as_deref().unwrap_or(NONE), self.verdict());
        for line in self.attention.iter().chain(&self.notes) {
            text.push_str(&format!("  - {line}\n"));
        }
        if self.stale {
            text.push_str("\nstale, as last recorded before the quorum was lost:");
        }
        let mut nodes = Table::new(["NODE", "ADDRESS", "RACK", "STATE", "LEADS", "QUORUM"]);
        for node in &self.nodes {
            nodes.row([
                node.node.to_string(),
                cell(node.address.as_ref()),
                cell(node.rack.as_ref()),
                node.state(self.stale).to_owned(),
                node.leads.to_string(),
                cell(node.quorum),
            ]);
        }
        text.push_str(&format!("\n{nodes}\n{} topics, {} partitions", self.topics, self.partitions));
        if let Some(bytes) = self.bytes.and_then(|bytes| u64::try_from(bytes).ok()) {
            text.push_str(&format!(", {}", BinaryBytes(bytes)));
        }
        text.push_str(&format!("\nchecked: {}", self.checked.join("; ")));
        if !self.not_checked.is_empty() {
            text.push_str(&format!("\nnot checked: {}", self.not_checked.join("; ")));
        }
        if !self.hidden.is_empty() {
            text.push_str(&format!(
                "\nnot shown: {}, and topics that you may not see. An ACL would have to allow you Describe on the cluster",
                self.hidden.join(", ")
            ));
        }
        if !self.pages.is_empty() {
            let mut pages =
                Table::new(["HTTP PORT", "WAITS FOR UPLOAD", "PRODUCERS WAIT FROM", "LOG COPIES"]);
            for page in &self.pages {
                pages.row([
                    page.address.clone(),
                    cell(page.waiting_bytes.map(BinaryBytes)),
                    cell(page.waiting_limit_bytes.map(BinaryBytes)),
                    cell(page.log_copies),
                ]);
            }
            text.push_str(&format!("\n\n{pages}"));
        }
        text
    }
}

/// What was answered. If a right is missing, that is noted.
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
        let NodeOverview { id, address, rack, serves, leaving, leads, quorum, lags, .. } = node;
        Self { node: id, address, rack, serves, leaving, leads, quorum, lags, health }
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
            None if self.address.is_none() => "controller",
            None => "in service",
        }
    }
}

/// What needs attention on a node, by its own word.
fn concerns(page: &NodePage) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(reason) = &page.not_ready {
        found.push(format!("{} is not ready: {reason}", page.address));
    }
    if let (Some(bytes), Some(limit)) = (page.waiting_bytes, page.waiting_limit_bytes)
        && bytes > limit / 2
    {
        found.push(format!(
            "{}: {} wait for upload, and from {} on producers wait: look at the object store",
            page.address,
            BinaryBytes(bytes),
            BinaryBytes(limit)
        ));
    }
    let [away_s, room_bytes, unreadable] =
        [page.store_away_s, page.spool_room_bytes, page.unreadable_objects].map(Option::unwrap_or_default);
    let of_spool = aquifer_kafka_client::spool_concerns(away_s > 0, room_bytes, unreadable);
    found.extend(of_spool.iter().map(|concern| format!("{}: {concern}", page.address)));
    found
}
