//! The load-balancing requests from the active controller to the brokers.

use std::future::ready;

use aquifer_controller::{LoadDigest, LoadReport, MirrorSwap};
use aquifer_peer::codec::{Empty, PackedArray};
use aquifer_peer::{Listener, Rpc, channels};
use tokio::sync::watch;

pub(crate) const LOAD: Rpc<PackedArray<LoadDigest>, PackedArray<LoadReport>> = Rpc::on(&channels::LOAD);
/// The metadata shows whether the swap took place.
pub(crate) const SWAP_MIRROR: Rpc<PackedArray<MirrorSwap>, Empty> = Rpc::on(&channels::SWAP_MIRROR);

/// Answers the active controller on a broker. `digests` receives each new digest of the cluster's load.
pub fn serve(
    listener: &Listener,
    digests: watch::Sender<LoadDigest>,
    report: impl Fn() -> LoadReport + Send + Sync + 'static,
    swap_mirror: impl Fn(MirrorSwap) + Send + Sync + 'static,
) {
    serve_boxed(listener, digests, Box::new(report), Box::new(swap_mirror));
}

fn serve_boxed(
    listener: &Listener,
    digests: watch::Sender<LoadDigest>,
    report: Box<dyn Fn() -> LoadReport + Send + Sync>,
    swap_mirror: Box<dyn Fn(MirrorSwap) + Send + Sync>,
) {
    LOAD.serve(listener, (), move |(), _, digest| {
        digests.send_replace(digest);
        ready(Ok(report()))
    });
    SWAP_MIRROR.serve(listener, (), move |(), _, swap| {
        swap_mirror(swap);
        ready(Ok(()))
    });
}
