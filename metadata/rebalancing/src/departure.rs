//! Hands all of a broker's partitions over to other brokers before it shuts down.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{Broker, Image, Leaving, Rejection, StopBroker};
use aquifer_runtime::CancellationToken;
use aquifer_types::{BrokerEpoch, NodeId};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

/// Time limit for announcing the shutdown to the controllers.
const ASK_LIMIT: Duration = Duration::from_secs(5);
/// The pause before the announcement is retried.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// Time limit for the handovers. Any remaining partitions are unavailable until a takeover, or until this
/// broker returns.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// How long the broker waits for other brokers that are also stopping.
const TOGETHER_LIMIT: Duration = Duration::from_secs(30);
/// How long the broker keeps responding, so that clients learn the new leaders from it.
const LINGER_AFTER_HANDOVER: Duration = Duration::from_secs(1);
/// How long after the last forwarded request the broker assumes that its clients have found the new leaders.
const FORWARDING_SILENCE: Duration = Duration::from_secs(3);
/// How long the broker stays at most to forward requests. It covers clients that refresh their metadata on a short timer.
const FORWARDING_LIMIT: Duration = Duration::from_secs(20);

/// When a broker last forwarded records for a client that could lose them if the broker stopped. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ForwardingActivity(Arc<watch::Sender<Option<Instant>>>);

impl ForwardingActivity {
    /// Records that such records are being forwarded now.
    pub fn note(&self) {
        self.0.send_replace(Some(Instant::now()));
    }

    /// When the forwarding counts as finished, unless it already does.
    fn active_until(&self) -> Option<Instant> {
        self.0.borrow().map(|at| at + FORWARDING_SILENCE).filter(|until| Instant::now() < *until)
    }

    /// Waits until the clients have switched to the new leaders, for a limited time. `failed` ends the wait.
    pub fn until_finished<'a>(&'a self, failed: &'a CancellationToken) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.active_until().is_none() {
                return;
            }
            info!(limit = ?FORWARDING_LIMIT, "forwarding produce requests until their clients have found the new leaders");
            let finished = async {
                while let Some(until) = self.active_until() {
                    sleep_until(until).await;
                }
            };
            failed.run_until_cancelled(timeout(FORWARDING_LIMIT, finished)).await;
        })
    }
}

/// Moves the partitions of `node` to other brokers while it keeps serving.
///
/// Returns when no more partitions can be moved, or on `failed`. Returns false if the controllers did not
/// respond, in which case neither a handover nor an offload is possible.
pub fn depart<'a>(
    metadata: &'a MetadataClient,
    node: NodeId,
    broker_epoch: BrokerEpoch,
    failed: &'a CancellationToken,
) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let began_with = metadata.image().led_count(node);
        let asking = async {
            loop {
                match metadata.propose(StopBroker { node, broker_epoch }).await {
                    // The quorum's leader may have just changed. The command is idempotent.
                    Err(ProposeError::Unavailable { .. } | ProposeError::Unknown { .. }) => {
                        sleep(ASK_AGAIN).await;
                    }
                    answer => break answer,
                }
            }
        };
        match timeout(ASK_LIMIT, asking).await {
            Ok(Ok(_)) => {}
            Ok(Err(ProposeError::Rejected(Rejection::UnknownBroker { .. }))) => return true,
            Ok(Err(error)) => {
                warn!(%error, partitions = began_with, "the controlled shutdown request failed; partitions remain assigned to this broker");
                return true;
            }
            Err(_) => {
                warn!(
                    partitions = began_with,
                    "the controllers did not respond to the controlled shutdown request within {ASK_LIMIT:?}; partitions remain assigned to this broker"
                );
                return false;
            }
        }
        let image = metadata.image();
        if image.led_count(node) > 0 && has_takers(&image, node) {
            let (partitions, limit) = (image.led_count(node), DRAIN_LIMIT);
            info!(
                partitions,
                ?limit,
                "waiting for other brokers to become the leaders of this broker's partitions"
            );
        }
        let mut changes = metadata.changes();
        let rid = changes.wait_for(|image| image.led_count(node) == 0 || !has_takers(image, node));
        tokio::select! {
            _ = timeout(DRAIN_LIMIT, rid) => {}
            () = failed.cancelled() => {}
        }
        let image = metadata.image();
        match image.led_count(node) {
            0 if began_with == 0 => {}
            0 => {
                info!(partitions = began_with, "handed over all partitions to other brokers");
                sleep(LINGER_AFTER_HANDOVER).await;
            }
            stayed if !has_takers(&image, node) => {
                warn!(stayed, "no other broker is in service; partitions remain assigned to this broker");
            }
            stayed => {
                warn!(stayed, limit = ?DRAIN_LIMIT, "some partitions were not handed over in time and remain assigned to this broker");
            }
        }
        true
    })
}

/// Waits for other brokers that are stopping, as in a cluster shutdown. They need this node's vote and WAL
/// mirrors to finish their uploads.
pub fn until_others_have_stopped(metadata: &MetadataClient, node: NodeId) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let stopping = |image: &Image| -> Vec<NodeId> {
            let stops = |broker: &&Broker| broker.is_live() && broker.leaving == Some(Leaving::Stop);
            let others = image.brokers().filter(|broker| broker.node != node).filter(stops);
            others.map(|broker| broker.node).collect()
        };
        let others = stopping(&metadata.image());
        if others.is_empty() {
            return;
        }
        info!(?others, limit = ?TOGETHER_LIMIT, "waiting for other brokers that are also shutting down (SIGQUIT stops a node immediately)");
        let mut changes = metadata.changes();
        let stopped = changes.wait_for(|image| stopping(image).is_empty());
        if timeout(TOGETHER_LIMIT, stopped).await.is_err() {
            warn!(limit = ?TOGETHER_LIMIT, "other brokers that are also shutting down did not finish in time; records that they have not uploaded remain in their WALs");
        }
    })
}

fn has_takers(image: &Image, node: NodeId) -> bool {
    image.brokers().any(|broker| broker.node != node && broker.accepts_partitions())
}
