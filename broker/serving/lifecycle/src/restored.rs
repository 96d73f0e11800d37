//! The first start after a restore, in which the brokers begin to answer clients together.
//!
//! Running clients reach the first broker that answers. If the others are still starting, these clients find that brokers have left
//! the cluster and that coordinators are unavailable. A transactional librdkafka producer recovers from neither response while it
//! commits offsets: it stops looking for the group coordinator, and waits forever.

use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Broker, Image};
use tokio::time::timeout;
use tracing::{info, warn};

/// The longest time that a broker waits for the other brokers before it answers clients.
const LIMIT: Duration = Duration::from_secs(15);

/// Whether a restore has registered the broker, and no process has replaced that registration yet.
pub(crate) fn has_never_started(broker: &Broker) -> bool {
    broker.incarnation.is_nil()
}

/// Waits until all brokers are announced, or for [`LIMIT`].
pub(crate) async fn until_all_announced(metadata: &MetadataClient) {
    info!("waiting for all brokers of the restored cluster before answering clients");
    let mut changes = metadata.changes();
    if timeout(LIMIT, changes.wait_for(|image| awaited(image).next().is_none())).await.is_err() {
        let missing: Vec<_> = awaited(&metadata.image()).map(|broker| broker.node.0).collect();
        warn!(?missing, "answering clients although some brokers of the restored cluster have not started");
    }
}

/// A broker that has never started counts even if it is fenced, because the session timeout is shorter than many starts.
fn awaited(image: &Image) -> impl Iterator<Item = &Broker> {
    image.brokers().filter(|broker| has_never_started(broker) || (broker.is_live() && !broker.serves()))
}
