//! The identity and the services of a broker process.

use aquifer_client::MetadataClient;
use aquifer_image::Image;
use aquifer_runtime::{CancellationToken, Clock, TaskGroup};
use aquifer_types::{BrokerEpoch, ClusterId, NodeId};

use crate::{StreamsConfig, Unfinished};

/// The values that all storage tasks of a broker share. It gives no access to records.
#[derive(Debug)]
pub struct Context {
    /// The options, adjusted to the size of the WAL.
    pub config: StreamsConfig,
    /// The broker's view of the metadata.
    pub metadata: MetadataClient,
    /// The wall clock.
    pub clock: Clock,
    /// Runs the storage tasks.
    pub tasks: TaskGroup,
    /// Ends the storage tasks. It is cancelled when a shutdown has closed the WAL, or when `tasks` stops.
    pub stop: CancellationToken,
    /// `node.id`
    pub node: NodeId,
    /// The epoch of this process's registration.
    pub broker_epoch: BrokerEpoch,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The objects whose writing has failed.
    pub unfinished: Unfinished,
}

/// Whether `node` is responsible for this share of the work that belongs to no partition leader. Shares rotate among the serving brokers.
pub fn is_responsible(image: &Image, node: NodeId, share: u64) -> bool {
    let serving = || image.brokers().filter(|broker| broker.serves());
    let turn = share.checked_rem(serving().count() as u64);
    turn.and_then(|turn| serving().nth(turn as usize)).is_some_and(|broker| broker.node == node)
}
