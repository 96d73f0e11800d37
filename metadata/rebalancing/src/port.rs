//! The conversation between the active controller and the brokers about load.

use std::time::Duration;

use aquifer_controller::{LoadDigest, LoadReport, MirrorSwap};
use aquifer_peer::{Caller, Channel, Class, Declined, Listener, Peers};
use aquifer_types::NodeId;
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::watch;

/// Sends a broker the digest of the cluster's load, and asks for its own report.
const LOAD: Channel = Channel {
    id: 41,
    name: "load",
    class: Class::Bulk,
    max_bytes: 64 << 20,
    in_flight_bytes: 64 << 20,
    in_flight_calls: 4,
};

/// Asks a broker to replace one of its mirrors.
const SWAP_MIRROR: Channel = Channel { id: 42, name: "swap-mirror", max_bytes: 1 << 10, ..LOAD };

/// The channels that the active controller and the brokers use for balancing.
pub const CHANNELS: [Channel; 2] = [LOAD, SWAP_MIRROR];

/// How long a broker may take to respond. The late report of a stalled broker is the evidence of its stall, so it is worth the wait.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// Answers the active controller on a broker. `digests` receives each new digest of the cluster's load.
pub fn serve(
    listener: &Listener,
    digests: watch::Sender<LoadDigest>,
    report: impl Fn() -> LoadReport + Send + Sync + 'static,
    swap_mirror: impl Fn(MirrorSwap) + Send + Sync + 'static,
) {
    let declined = |error: rmp_serde::decode::Error| Declined(error.to_string());
    listener.serve(&LOAD, move |_: Caller, request: Bytes| {
        let digest = rmp_serde::from_slice(&request).map_err(declined);
        std::future::ready(digest.map(|digest| {
            digests.send_replace(digest);
            encode(&report())
        }))
    });
    listener.serve(&SWAP_MIRROR, move |_: Caller, request: Bytes| {
        let swap = rmp_serde::from_slice(&request).map_err(declined);
        std::future::ready(swap.map(&swap_mirror).map(|()| Bytes::new()))
    });
}

/// Structs are encoded as arrays, so a later release can add fields only under a new channel.
pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec(message).expect("numbers and ids always encode").into()
}

/// Asks a broker for its report. `digest` is an encoded [`LoadDigest`].
pub(crate) async fn ask_for_report(peers: &Peers, node: NodeId, digest: Bytes) -> Result<LoadReport, String> {
    let response = peers.call(node, &LOAD, digest, CALL_LIMIT).await.map_err(|error| error.to_string())?;
    rmp_serde::from_slice(&response).map_err(|error| error.to_string())
}

/// Delivers a swap to the owner of the segment. The metadata shows whether it took place.
pub(crate) async fn ask_for_swap(peers: &Peers, swap: MirrorSwap, limit: Duration) -> Result<(), String> {
    let called = peers.call(swap.owner, &SWAP_MIRROR, encode(&swap), limit).await;
    called.map(drop).map_err(|error| error.to_string())
}
