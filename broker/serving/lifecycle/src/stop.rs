//! The shutdown of a node: graceful, immediate, or after a failure.

use std::time::Duration;

use aquifer_image::FenceBroker;
use aquifer_quorum::Quorum;
use aquifer_rebalancing::{depart, until_others_have_stopped};
use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::Result;
use crate::start::Broker;
use crate::tasks::{STOP_LIMIT, Tasks};

/// How long a graceful shutdown tries to upload. The remaining records stay in the WAL for the next start.
const UPLOAD_LIMIT: Duration = Duration::from_secs(90);
/// The time limit of each step by which a node leaves the cluster, such as the transfer of the quorum's leadership.
const LEAVING_LIMIT: Duration = Duration::from_secs(3);
/// How long a failed broker tries to fence itself.
const SELF_FENCE_LIMIT: Duration = Duration::from_secs(1);
/// How long requests in progress may take to finish in an immediate shutdown.
const IMMEDIATE_LIMIT: Duration = Duration::from_millis(300);

/// How a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The other brokers continue. They take the node's partitions, and its WAL is uploaded completely.
    Graceful,
    /// The whole cluster stops. Nothing is moved or uploaded; acknowledged records stay in the WAL for the next start.
    Immediate,
}

/// The running layers of a node.
#[derive(Debug)]
pub struct Layers {
    /// The tasks of all layers.
    pub tasks: Tasks,
    /// The quorum member of a controller.
    pub quorum: Option<Quorum>,
    /// `None` on a node that is only a controller.
    pub broker: Option<Broker>,
}

impl Layers {
    /// Stops the node.
    ///
    /// # Errors
    /// A graceful shutdown could not upload all records. They stay in the WAL for the next start.
    pub fn stop(&self, how: Stop) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match how {
                Stop::Graceful => self.stop_gracefully().await,
                Stop::Immediate => {
                    self.stop_immediately().await;
                    Ok(())
                }
            }
        })
    }

    /// Disconnects a failed node from clients and peers. They would otherwise wait for it while its process cannot exit: the kernel
    /// keeps the ports open for as long as a disk does not respond.
    pub fn abandon(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Tasks that do not finish in time end with the process.
            let _ = self.tasks.serving.shutdown(IMMEDIATE_LIMIT).await;
            if let Some(broker) = &self.broker
                && let Some(heartbeats) = &broker.heartbeats
            {
                // The fence starts the takeover before the broker's session expires.
                let _ = heartbeats.shutdown(IMMEDIATE_LIMIT).await;
                // Without the WAL, no task may be left that learns of the result.
                match timeout(SELF_FENCE_LIMIT, broker.metadata.propose(broker.fence())).await {
                    Ok(Err(error)) => {
                        info!(%error, "other brokers take over when this broker's session expires");
                    }
                    Ok(Ok(_)) | Err(_) => info!("requested a takeover by the other brokers"),
                }
            }
            let _ = self.tasks.deciding.shutdown(IMMEDIATE_LIMIT).await;
        })
    }

    /// Resolves when the cluster has removed this node permanently, and no longer needs its vote.
    pub async fn decommissioned(&self) {
        if let Some(broker) = &self.broker {
            let mut changes = broker.metadata.changes();
            let removed = changes.wait_for(|image| image.is_decommissioned(broker.node)).await.is_ok();
            if !removed {
                // The metadata feed ends only with the process.
                std::future::pending::<()>().await;
            }
        } else if let Some(quorum) = &self.quorum {
            quorum.forgotten().await;
        }
    }

    /// Moves the partitions away, answers the requests in progress, and uploads the whole WAL.
    async fn stop_gracefully(&self) -> Result<()> {
        let Tasks { serving, storing, deciding } = &self.tasks;
        if let Some(broker) = self.broker.as_ref().filter(|broker| broker.heartbeats.is_some())
            && !depart(&broker.metadata, broker.node, broker.epoch, storing.stopping()).await
        {
            self.stop_immediately().await;
            return Ok(broker.streams.all_offloaded()?);
        }
        if let Some(broker) = &self.broker {
            broker.forwarding.until_finished(storing.stopping()).await;
        }
        if let Err(left) = serving.shutdown(STOP_LIMIT).await {
            warn!(left, "aborted requests that did not finish in time");
        }
        let mut uploaded = Ok(());
        if let Some(broker) = &self.broker {
            uploaded = broker.streams.shutdown(UPLOAD_LIMIT).await;
            if broker.metadata.image().is_decommissioned(broker.node) {
                // Other brokers already have all its records, so nothing that is left in its WAL is needed.
                uploaded = Ok(());
            }
            broker.leave().await;
        }
        if let Err(left) = storing.shutdown(STOP_LIMIT).await {
            warn!(left, "aborted storage tasks that did not finish in time");
        }
        if let Some(quorum) = &self.quorum {
            quorum.resign(LEAVING_LIMIT).await;
        }
        if let Err(left) = deciding.shutdown(STOP_LIMIT).await {
            warn!(left, "aborted quorum tasks that did not finish in time");
        }
        info!("stopped");
        Ok(uploaded?)
    }

    /// Closes the layers without waiting for other nodes.
    async fn stop_immediately(&self) {
        let serving = self.tasks.serving.shutdown(IMMEDIATE_LIMIT).await;
        // The WAL writes what was appended, and waits for mirrors only while they respond.
        let storing = self.tasks.storing.shutdown(STOP_LIMIT).await;
        let deciding = self.tasks.deciding.shutdown(STOP_LIMIT).await;
        let left: usize = [serving, storing, deciding].into_iter().filter_map(std::result::Result::err).sum();
        info!(left, "stopped immediately; records that are not in the object store remain in the WAL");
    }
}

impl Broker {
    fn fence(&self) -> FenceBroker {
        FenceBroker { node: self.node, broker_epoch: self.epoch }
    }

    /// Fences this broker, so that the others need not wait for its session to expire.
    async fn leave(&self) {
        let Some(heartbeats) = &self.heartbeats else { return };
        // The heartbeat task would treat the fence as a failure.
        let _ = heartbeats.shutdown(LEAVING_LIMIT).await;
        if self.metadata.image().is_decommissioned(self.node) {
            return;
        }
        match timeout(LEAVING_LIMIT, self.metadata.propose(self.fence())).await {
            Ok(Ok(_)) => info!("left the cluster"),
            Ok(Err(error)) => warn!(%error, "could not notify the controllers that this broker is leaving"),
            Err(_) => warn!("could not notify the controllers that this broker is leaving: no response"),
        }
        until_others_have_stopped(&self.metadata, self.node).await;
        // The copies stay available until their owners have switched to other mirrors.
        if let Some(mirror) = &self.mirror {
            mirror.server.leave(LEAVING_LIMIT).await;
        }
    }
}
