//! A node's active check of itself: the metadata quorum, readiness and the object store.
//!
//! The metadata image cannot show that the quorum is lost, because nothing is committed to it any more. Tools therefore confirm the quorum
//! first, and mark what they read from the image as stale if that fails.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_client::Source;
use aquifer_kafka_client::HealthReport;
use aquifer_server::HealthCheck;
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{BuildInfo, Diagnostics, OpenStore};

/// How long a check may take: longer than an election, and short enough for a tool to answer within five seconds.
pub(crate) const CHECK_LIMIT: Duration = Duration::from_secs(3);
/// A controller that has had no contact with a majority for this long is not merely waiting for an election.
const LOST_AFTER: Duration = Duration::from_secs(5);
/// Pause before a failed check is repeated.
const RETRY: Duration = Duration::from_millis(200);

/// Checks this node. Cheap to clone.
#[derive(Clone)]
pub struct SelfCheck {
    pub(crate) node: NodeId,
    pub(crate) source: Source,
    /// Weak, because the health owns the server, which owns this check.
    health: Weak<dyn Diagnostics>,
    store: OpenStore,
    build: BuildInfo,
}

impl SelfCheck {
    /// Creates the check, which keeps only a weak reference to `health`.
    pub fn new(node: NodeId, source: Source, health: Arc<dyn Diagnostics>, store: OpenStore) -> Self {
        Self { node, source, health: Arc::downgrade(&health), store, build: health.build() }
    }

    /// Confirms within `limit` that a majority of the voters follows a leader. The error is a message for the operator.
    pub(crate) async fn confirm_quorum(&self, limit: Duration) -> Result<(), String> {
        let confirmed = async {
            loop {
                let index = match &self.source {
                    Source::Member(quorum) => Box::pin(quorum.read_index()).await,
                    Source::Remote(quorum) => Box::pin(quorum.read_index()).await,
                };
                if index.is_ok() || self.long_silence().is_some() {
                    return index.is_ok();
                }
                sleep(RETRY).await;
            }
        };
        if timeout_at(Instant::now() + limit, confirmed).await == Ok(true) {
            return Ok(());
        }
        Err(quorum_lost(self.node, &self.voters(), self.long_silence()))
    }

    /// The voters of the metadata quorum as this node last knew them, in order.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let mut voters = match &self.source {
            Source::Member(quorum) => quorum.status().voters,
            Source::Remote(quorum) => quorum.controllers(),
        };
        voters.sort_unstable();
        voters
    }

    /// The node's running layers; `None` after the node has stopped.
    pub(crate) fn health(&self) -> Option<Arc<dyn Diagnostics>> {
        self.health.upgrade()
    }

    /// Why this node is not ready at this moment.
    pub(crate) fn not_ready(&self) -> Option<String> {
        self.health.upgrade().map_or_else(|| Some("stopping".to_owned()), |health| health.ready().err())
    }

    fn long_silence(&self) -> Option<Duration> {
        match &self.source {
            Source::Member(quorum) => Some(quorum.silence()).filter(|silence| *silence >= LOST_AFTER),
            Source::Remote(_) => None,
        }
    }

    async fn report(&self) -> HealthReport {
        let deadline = Instant::now() + CHECK_LIMIT;
        let node = async {
            let quorum_lost = self.confirm_quorum(CHECK_LIMIT).await.err();
            // A healthy broker is unready for a moment whenever it opens a partition.
            while quorum_lost.is_none() && self.not_ready().is_some() && Instant::now() + RETRY < deadline {
                sleep(RETRY).await;
            }
            (quorum_lost, self.not_ready())
        };
        let ((quorum_lost, not_ready), probe) = tokio::join!(node, self.store.probe(CHECK_LIMIT));
        let spool = self.health.upgrade().map(|health| health.concerns()).unwrap_or_default();
        let image = self.health.upgrade().and_then(|health| health.image());
        let degraded = image.iter().flat_map(|image| image.degraded_brokers());
        HealthReport {
            degraded: degraded
                .map(|(node, symptom)| (node.get().cast_signed(), symptom.to_string()))
                .collect(),
            balancing_paused: image.as_ref().is_some_and(|image| image.is_balancing_paused()),
            quorum_lost,
            not_ready,
            store: probe.err().into_iter().chain(spool).collect(),
            version: Some(self.build.version.to_owned()),
            commit: Some(self.build.commit.to_owned()),
        }
    }
}

impl HealthCheck for SelfCheck {
    fn run(&self) -> BoxFuture<'_, Bytes> {
        Box::pin(async { serde_json::to_vec(&self.report().await).expect("texts always encode").into() })
    }
}

/// A node cannot tell dead controllers from its own isolation, so the message names both remedies.
fn quorum_lost(node: NodeId, voters: &[NodeId], silence: Option<Duration>) -> String {
    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    let voters = if voters.is_empty() { String::new() } else { format!(" ({})", voters.join(", ")) };
    let since = silence.map(|silence| format!(", for {} s now", silence.as_secs())).unwrap_or_default();
    format!(
        "the metadata quorum is lost: node {node} cannot reach a majority of the controllers{voters}{since}. \
         Start the controllers that are down, or repair the network between them and node {node}"
    )
}
