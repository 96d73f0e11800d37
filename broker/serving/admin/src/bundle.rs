//! The contents of a support bundle that come from running nodes. Each node removes its own secrets before it responds.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::Source;
use aquifer_heartbeat::Port;
use aquifer_image::{Broker, Image, Topic};
use aquifer_options::Secret;
use aquifer_peer::codec::{Empty, Json};
use aquifer_peer::{Declined, Rpc, RpcError, channels};
use aquifer_server::HealthCheck as _;
use aquifer_settings::{Settings, option_of};
use aquifer_types::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::redact::Secrets;
use super::{OpenBroker, OpenLayers, OpenMetadata, Router, routes};
use crate::health::RecentLog;
use crate::self_check::{CHECK_LIMIT, SelfCheck};

const BUNDLE: Rpc<Empty, Json<BundleFiles>> = Rpc::on(&channels::BUNDLE);

/// How long another node may take to respond.
const NODE_LIMIT: Duration = Duration::from_secs(10);
/// The size limit of a node's metrics. With the other files, and escaped as JSON, they fit into a message of [`BUNDLE`].
const MAX_METRICS_BYTES: usize = 4 << 20;
/// The size limit of each other file of a node.
const MAX_FILE_BYTES: usize = 2 << 20;
/// The size limit of the list of topics.
const MAX_TOPICS_BYTES: usize = 32 << 20;
/// Files below `/proc` that describe the host's load.
const HOST_FILES: [&str; 5] = ["meminfo", "loadavg", "diskstats", "pressure/io", "pressure/memory"];
/// An environment variable with one of these words in its name is treated as a secret.
const SECRET_WORDS: [&str; 4] = ["SECRET", "PASSWORD", "TOKEN", "_KEY"];
/// Shorter values of such variables are switches like `false`.
const MIN_SECRET_VARIABLE_BYTES: usize = 8;

/// Texts by file name.
pub type BundleFiles = BTreeMap<String, String>;

/// The part of a bundle that describes the whole cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterBundle {
    /// All registered brokers and all controllers, whether or not they are running.
    pub nodes: Vec<NodeId>,
    /// The cluster's status and its topics.
    pub files: BundleFiles,
}

/// Collects this node's part of a bundle, and requests the parts of other nodes.
pub(super) struct Collector {
    check: SelfCheck,
    port: Option<Port>,
    metadata: OpenMetadata,
    broker: OpenBroker,
    configuration: String,
    secrets: Secrets,
    log: RecentLog,
}

impl Collector {
    /// Also responds to the other nodes from now on.
    pub(super) fn start(
        settings: &Settings,
        check: SelfCheck,
        port: Option<Port>,
        open: &OpenLayers,
        log: RecentLog,
    ) -> Arc<Self> {
        let variables = secret_variables();
        let secrets = settings.secrets.iter().map(Secret::reveal).chain(variables.iter().map(String::as_str));
        let collector = Arc::new(Self {
            check,
            port,
            metadata: open.metadata.clone(),
            broker: open.broker.clone(),
            configuration: settings.listing.clone(),
            secrets: Secrets::of(secrets),
            log,
        });
        if let Some(port) = &collector.port {
            // Weak, because the collector owns the port.
            BUNDLE.serve(&port.listener, Arc::downgrade(&collector), |collector, _, ()| async move {
                let collector =
                    collector.upgrade().ok_or_else(|| Declined("the node is stopping".to_owned()))?;
                collector.own_files().await.map_err(Declined)
            });
        }
        collector
    }

    /// Adds the routes of `aquifer bundle`.
    pub(super) fn handlers(self: Arc<Self>, router: Router) -> Router {
        router.route(routes::CLUSTER_BUNDLE, &self, |it, _| async move { Ok(it.cluster().await?) }).route(
            routes::NODE_BUNDLE,
            &self,
            |collector, call| async move { Ok(collector.files_of(call.node()?).await?) },
        )
    }

    fn image(&self) -> Option<Arc<Image>> {
        match &self.check.source {
            Source::Member(quorum) => Some(Arc::new(quorum.image())),
            Source::Remote(_) => self.metadata.image(),
        }
    }

    async fn cluster(self: Arc<Self>) -> Result<ClusterBundle, String> {
        let image = self.image().ok_or("this node has not joined its cluster yet")?;
        let voters = self.check.voters();
        let mut nodes: Vec<_> = image.brokers().map(|broker| broker.node).collect();
        nodes.extend(voters.iter().copied().chain([self.check.node]));
        nodes.sort_unstable();
        nodes.dedup();
        let quorum_lost = self.check.confirm_quorum(CHECK_LIMIT).await.err();
        let render = move || {
            let status = json!({
                "cluster": image.cluster_id().map(|id| id.to_string()),
                "reported_by": self.check.node,
                "quorum_lost": quorum_lost,
                "voters": voters,
                "feature_level": image.level(),
                "balancing_paused": image.is_balancing_paused(),
                "topics": image.topic_count(),
                "partitions": image.partition_count(),
                "partitions_without_leader": image.partitions_without_leader(),
                "brokers": image.brokers().map(|broker| broker_row(&image, broker)).collect::<Vec<_>>(),
            });
            let topics: String =
                image.topics().map(|topic| format!("{}\n", topic_row(&image, topic))).collect();
            let files = [("status.json", format!("{status:#}")), ("topics.jsonl", topics)];
            let files = files.map(|(name, text)| (name.to_owned(), self.cleaned(&text, MAX_TOPICS_BYTES)));
            ClusterBundle { nodes, files: files.into() }
        };
        spawn_blocking(render).await.map_err(|error| error.to_string())
    }

    async fn files_of(self: Arc<Self>, node: NodeId) -> Result<BundleFiles, String> {
        if node == self.check.node {
            return self.own_files().await;
        }
        let port = self.port.as_ref().ok_or("this node has no connection to other nodes")?;
        if let Some(image) = self.image().filter(|_| port.peers.address(node).is_none()) {
            port.learn_addresses(&image);
        }
        BUNDLE.call(&port.peers, node, &(), NODE_LIMIT).await.map_err(|error| match error {
            error if error.is_unknown_channel() => "the node runs an older release".to_owned(),
            RpcError::Call(error) => format!("the node did not respond ({error})"),
            error @ RpcError::InvalidResponse(_) => error.to_string(),
        })
    }

    async fn own_files(self: Arc<Self>) -> Result<BundleFiles, String> {
        let health = self.check.health().ok_or("the node is stopping")?;
        let (report, groups) = tokio::join!(self.check.run(), self.groups());
        let render = move || {
            let mut files = vec![
                ("version.txt".to_owned(), format!("{} ({})", health.build().version, health.build().commit)),
                ("configuration.txt".to_owned(), self.configuration.clone()),
                ("health.json".to_owned(), String::from_utf8_lossy(&report).into_owned()),
                ("log.txt".to_owned(), (self.log)()),
            ];
            files.extend(groups.map(|groups| ("groups.jsonl".to_owned(), groups)));
            files.extend(HOST_FILES.into_iter().filter_map(|name| {
                let text = std::fs::read_to_string(Path::new("/proc").join(name)).ok()?;
                Some((format!("host-{}.txt", name.replace('/', "-")), text))
            }));
            let metrics = ("metrics.txt".to_owned(), self.cleaned(&health.metrics(), MAX_METRICS_BYTES));
            let files = files.into_iter().map(|(name, text)| (name, self.cleaned(&text, MAX_FILE_BYTES)));
            files.chain([metrics]).collect::<BundleFiles>()
        };
        spawn_blocking(render).await.map_err(|error| error.to_string())
    }

    /// One line for each group that this node coordinates; `None` unless it is a running broker.
    async fn groups(&self) -> Option<String> {
        let broker = self.broker.get().ok()?;
        let failed = |reason: String| format!("{}\n", json!({ "error": reason }));
        Some(match timeout(CHECK_LIMIT, Box::pin(broker.groups.list())).await {
            Ok(Ok(groups)) => {
                let rows = groups.iter().map(|group| {
                    let (kind, state) = (group.kind.name(), group.state.name());
                    let protocol = &group.protocol_type;
                    json!({ "group": group.group_id, "type": kind, "protocol": protocol, "state": state })
                });
                rows.map(|row| format!("{row}\n")).collect()
            }
            Ok(Err(error)) => failed(error.to_string()),
            Err(_) => failed(format!("the coordinator did not respond within {CHECK_LIMIT:?}")),
        })
    }

    /// Removes secrets before the text is truncated, so that no part of a secret remains.
    fn cleaned(&self, text: &str, max_bytes: usize) -> String {
        truncated(self.secrets.hide(text), max_bytes)
    }
}

fn truncated(mut text: String, max_bytes: usize) -> String {
    let bytes = text.len();
    if bytes > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes));
        text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
        text += &format!("# truncated: the complete text has {bytes} bytes\n");
    }
    text
}

/// Credentials that libraries read from the environment, such as `AWS_SECRET_ACCESS_KEY`.
fn secret_variables() -> Vec<String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
        let is_secret = option_of(&name).is_none() && SECRET_WORDS.iter().any(|word| name.contains(word));
        (is_secret && value.len() >= MIN_SECRET_VARIABLE_BYTES).then_some(value)
    });
    variables.collect()
}

fn broker_row(image: &Image, broker: &Broker) -> Value {
    let listeners = broker.endpoints.iter().map(|it| format!("{}://{}:{}", it.listener, it.host, it.port));
    json!({
        "node": broker.node,
        "live": broker.is_live(),
        "leaving": broker.leaving,
        "rack": broker.rack,
        "listeners": listeners.collect::<Vec<_>>(),
        "leads": image.led_count(broker.node),
    })
}

fn topic_row(image: &Image, topic: &Topic) -> Value {
    json!({
        "topic": &*topic.name,
        "id": topic.id.to_string(),
        "partitions": topic.partition_count,
        "replication_factor": topic.replication_factor,
        "configs": topic.configs.iter().collect::<BTreeMap<_, _>>(),
        "leaders": image.partitions_of(topic.id).map(|(_, partition)| partition.leader).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_after_a_line_and_says_so() {
        assert_eq!(truncated("ab\nc\n".to_owned(), 5), "ab\nc\n");
        assert_eq!(truncated("ab\ncé\n".to_owned(), 5), "ab\n# truncated: the complete text has 7 bytes\n");
    }
}
