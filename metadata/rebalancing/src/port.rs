//! The load-balancing requests from the active controller to the brokers.

use std::future::ready;

use aquifer_controller::{CopyDelay, LoadDigest, LoadReport, MirrorSwap};
use aquifer_peer::codec::{Empty, PackedArray, PackedMap};
use aquifer_peer::{Listener, Rpc, channels};
use tokio::sync::watch;

pub(crate) const LOAD: Rpc<PackedArray<LoadDigest>, PackedArray<LoadReport>> = Rpc::on(&channels::LOAD);
pub(crate) const COPY_DELAYS: Rpc<Empty, PackedMap<Vec<CopyDelay>>> = Rpc::on(&channels::COPY_DELAYS);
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
    // The controller requests the delays of a report after it has received the rest.
    let delays = watch::Sender::new(Vec::new());
    LOAD.serve(listener, delays.clone(), move |delays, _, digest| {
        digests.send_replace(digest);
        let mut report = report();
        delays.send_replace(std::mem::take(&mut report.delays));
        ready(Ok(report))
    });
    COPY_DELAYS.serve(listener, delays, |delays, _, ()| ready(Ok(delays.send_replace(Vec::new()))));
    SWAP_MIRROR.serve(listener, (), move |(), _, swap| {
        swap_mirror(swap);
        ready(Ok(()))
    });
}
