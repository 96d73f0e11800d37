//! Decides whether a broker without contact to the active controller may have been replaced without its knowledge.
//!
//! | Observation | Isolated? |
//! |---|---|
//! | The broker has the only copy of its WAL. | No. No other broker can take over. |
//! | At least half of the controllers respond, or refuse connections. | No. The others cannot form a quorum of their own. |
//! | All of its mirrors respond, or refuse connections. | No. It can commit, it learns of a fence from them, or they have exited. |
//! | Otherwise | Yes |
//!
//! The broker cannot tell whether the silent hosts are switched off, so isolation is no reason to exit.

use aquifer_controller::allows_takeover;
use aquifer_image::{Image, SegmentState};
use aquifer_peer::{Peers, Probe};
use aquifer_types::NodeId;
use futures::future::{join, join_all};

use crate::active::PROBE_LIMIT;
use crate::echo::sample_of_brokers;

pub(crate) async fn is_isolated(peers: &Peers, image: &Image, controllers: &[NodeId]) -> bool {
    let node = peers.node();
    if !allows_takeover(image, node) {
        return false;
    }
    let open = image.segments_of(node).filter(|segment| segment.state == SegmentState::Open);
    let mut mirrors: Vec<NodeId> =
        open.flat_map(|segment| &segment.members).map(|member| member.node).collect();
    if mirrors.is_empty() {
        // With `wal.mode=object`, any broker can take over.
        mirrors = sample_of_brokers(image, node, 0);
    }
    let (silent_controllers, silent_mirrors) =
        join(count_silent(peers, controllers), count_silent(peers, &mirrors)).await;
    2 * silent_controllers > controllers.len() && silent_mirrors > 0
}

async fn count_silent(peers: &Peers, nodes: &[NodeId]) -> usize {
    let others = nodes.iter().filter(|node| **node != peers.node());
    let probes = others.map(|&node| async move {
        let address = peers.address(node)?;
        Some(peers.probe(node, &address, PROBE_LIMIT).await)
    });
    join_all(probes).await.into_iter().filter(|probe| *probe == Some(Probe::Silent)).count()
}
