//! Confirms with the metadata quorum that this node still leads a partition, because the local image may be
//! stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::Image;
use aquifer_types::NodeId;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::info;

use crate::partition::Partition;

/// The timeout of a query to the quorum, and the pause after a failed query. An election may take longer, in
/// which case clients retry.
const ASK_LIMIT: Duration = Duration::from_secs(1);

/// Confirms with the metadata quorum that this node still leads its partitions. Concurrent callers share one request.
#[derive(Debug)]
pub(crate) struct LeadershipCheck {
    node: NodeId,
    metadata: MetadataClient,
    /// The number of queries started so far.
    asked: AtomicU64,
    last: Mutex<CheckResult>,
}

#[derive(Debug, Default)]
struct CheckResult {
    /// The number of the query that this result belongs to.
    question: u64,
    /// When the query failed, if it did.
    failed: Option<Instant>,
}

impl LeadershipCheck {
    pub(crate) fn new(node: NodeId, metadata: MetadataClient) -> Self {
        Self { node, metadata, asked: AtomicU64::new(0), last: Mutex::default() }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The metadata as this node knows it now.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// Whether the image has everything that was committed when this was called.
    pub(crate) async fn catch_up(&self) -> bool {
        let before = self.asked.load(Ordering::Relaxed);
        let mut last = self.last.lock().await;
        // Reuse the result of a query that started after this call. A recent failure can be reused too,
        // because reporting a failure is always safe.
        if last.question > before || last.failed.is_some_and(|at| at.elapsed() < ASK_LIMIT) {
            return last.failed.is_none();
        }
        let question = self.asked.fetch_add(1, Ordering::Relaxed) + 1;
        let caught_up = self.metadata.catch_up(ASK_LIMIT).await;
        if let Err(error) = &caught_up {
            info!(%error, "could not confirm that this broker is still the leader of its partitions");
        }
        *last = CheckResult { question, failed: caught_up.is_err().then(Instant::now) };
        caught_up.is_ok()
    }
}

impl Partition {
    /// Waits while a restore point is being cut. A coordinator holds the returned guard during each append.
    pub async fn coordinator_permit(&self) -> tokio::sync::RwLockReadGuard<'_, ()> {
        self.stream().coordinator_permit().await
    }

    /// Whether this node certainly led the partition at the time of the call. An isolated node may have been
    /// replaced without knowing it, so check this before returning an error that makes a client reset its
    /// position.
    #[aquifer_runtime::boxed]
    pub async fn confirm_leadership(&self) -> bool {
        let lead = self.lead_of();
        if !lead.catch_up().await {
            return false;
        }
        let (image, epoch) = (lead.image(), self.leader_epoch());
        let now = image.partition(self.id().topic_id, self.id().index);
        !self.is_closed()
            && now.is_some_and(|now| now.leader == Some(lead.node) && now.leader_epoch.get() == epoch)
    }
}
