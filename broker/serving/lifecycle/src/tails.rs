//! Connects the streams to the internal port, so that a partition's next leader can read from the memory of its former leader.

use std::sync::Arc;
use std::time::Duration;

use aquifer_heartbeat::Port;
use aquifer_peer::channels::MOVED_TAIL;
use aquifer_peer::{Caller, Declined};
use aquifer_stream::{CallFormerLeader, Streams, TailServer};
use bytes::Bytes;

const _: () = assert!(TailServer::MAX_RESPONSE_BYTES <= MOVED_TAIL.max_bytes);

/// An upper bound for a call. The streams give up earlier.
const CALL_LIMIT: Duration = Duration::from_secs(1);

/// Serves this broker's tails, and lets its streams read those of other brokers.
pub(crate) fn exchange(streams: &Streams, port: &Port) {
    let peers = port.peers.clone();
    let call: CallFormerLeader = Arc::new(move |former, request| {
        let peers = peers.clone();
        Box::pin(async move {
            peers.call(former, &MOVED_TAIL, request, CALL_LIMIT).await.map_err(|error| error.to_string())
        })
    });
    let server = streams.exchange_tails(call);
    port.listener.serve(&MOVED_TAIL, move |_: Caller, request: Bytes| {
        std::future::ready(server.respond(&request).map_err(Declined))
    });
}
