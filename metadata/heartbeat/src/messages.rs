//! The heartbeat and its reply.

use aquifer_controller::WorkReport;
use aquifer_image::Image;
use aquifer_peer::codec::Json;
use aquifer_peer::{Rpc, channels};
use aquifer_types::{BrokerEpoch, NodeId};
use serde::{Deserialize, Serialize};

pub(crate) const HEARTBEAT: Rpc<Json<HeartbeatRequest>, Json<Reply>> = Rpc::on(&channels::HEARTBEAT);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct HeartbeatRequest {
    pub(crate) epoch: BrokerEpoch,
    /// Earlier releases neither send nor read it, and know only the first two kinds of [`Reply`].
    #[serde(default)]
    pub(crate) work: Option<WorkReport>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Heard,
    /// This node is not the active controller. Carries the active controller, if known.
    NotActive(Option<NodeId>),
    /// Like `Heard`. Another broker cannot read the store, so the recipient should test whether it can.
    TestStore,
    /// The registration has been fenced. A broker with a faulty network may never receive that entry of the metadata.
    Fenced,
}

/// Whether `image` proves that a registration has ended. An image from before the registration proves nothing.
pub(crate) fn is_fenced(image: &Image, node: NodeId, epoch: BrokerEpoch) -> bool {
    image
        .broker(node)
        .is_some_and(|broker| broker.epoch > epoch || (broker.epoch == epoch && !broker.is_live()))
}
