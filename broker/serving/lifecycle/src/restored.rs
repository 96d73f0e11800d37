//! The first start after a restore, in which the brokers begin to answer clients together.
//!
//! Running clients reach the first broker that answers. If the others are still starting, these clients find that brokers have left
//! the cluster and that coordinators are unavailable. A transactional librdkafka producer recovers from neither response while it
//! commits offsets: it stops looking for the group coordinator, and waits forever.

use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Broker, Image};
use aquifer_types::NodeId;
use tokio::time::timeout;
use tracing::{info, warn};

/// The longest time for which missing brokers keep the others from their clients.
const LIMIT: Duration = Duration::from_secs(15);

/// Whether the node's registration is the one that a restore has created, and has not expired.
pub(crate) fn is_awaited(image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.incarnation.is_nil() && broker.is_live())
}

/// Waits until all brokers are announced, or for [`LIMIT`].
pub(crate) async fn until_all_announced(metadata: &MetadataClient) {
    info!("waiting for all brokers of the restored cluster before answering clients");
    let mut changes = metadata.changes();
    if timeout(LIMIT, changes.wait_for(|image| image.brokers().all(Broker::serves))).await.is_err() {
        let image = metadata.image();
        let missing: Vec<_> = image.brokers().filter(|it| !it.serves()).map(|it| it.node.0).collect();
        warn!(?missing, "answering clients although some brokers of the restored cluster have not started");
    }
}
