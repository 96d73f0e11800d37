//! The internal port: communication between the nodes of a cluster, over mutual TLS.
//!
//! [`Peers`] addresses the other nodes by id: [`Peers::call`] sends a request and returns the response, [`Peers::open`] opens a
//! stream on a dedicated connection, [`Peers::gone`] immediately reports broken connections, and [`Peers::probe`] checks whether
//! a node's process is running. [`Listener`] serves incoming requests with one handler per [`Channel`]. [`channels`] is the table
//! of all channels with their encodings and per-connection limits. An [`Rpc`] adds the message types to a channel.
//!
//! ```text
//!   call ──> Class::Control ──────┐                        ┌──> Handler of the channel
//!   call ──> Class::Bulk    ──────┤  Transport:            ├──> Handler of the channel
//!   call ──> Class::Wal     ──────┤  TCP + TLS, plain TCP, │
//!   open ──> one connection each ─┘  SimulatedNetwork      └──> StreamHandler of the channel
//!                     │                                                │
//!                     └──────────> Gone { node, instance, end } <──────┘
//! ```
//!
//! Connection classes never block each other, so a snapshot does not delay a heartbeat. A [`CallError`] indicates whether the
//! other node may have processed the request. A node is identified by the URI `aquifer://node/ID` among the subject alternative
//! names of a certificate that the cluster's CA signed; a certificate without this name is rejected. This crate does not know
//! the meaning of any message.
//!
//! # A stream, as the WAL's mirrors use it
//!
//! ```no_run
//! # use std::time::Duration;
//! # use aquifer_peer::{Caller, Declined, Listener, Peers, Serve, StreamReceiver, StreamSender};
//! # use aquifer_types::NodeId;
//! # use bytes::Bytes;
//! use aquifer_peer::channels::WAL_MIRROR;
//!
//! # async fn owner(peers: Peers, header: Bytes, body: Bytes) -> Result<(), Box<dyn std::error::Error>> {
//! // The owner: frames out, acks back, from two tasks if it likes.
//! let opening = Bytes::from_static(b"segment 7");
//! let (mut frames, mut acks) = peers.open(NodeId(2), &WAL_MIRROR, opening, Duration::from_millis(300)).await?;
//! frames.send(&[header, body]).await?; // one frame of two pieces, not copied together
//! while let Some(ack) = acks.receive().await? {
//!     // A broken stream is an error here, at once if the mirror's process died.
//! #   drop(ack);
//! }
//! # Ok(()) }
//!
//! # fn mirror(listener: &Listener) {
//! // The mirror.
//! listener.serve_streams(&WAL_MIRROR, |_caller: Caller, opening: Bytes| async move {
//!     if opening.is_empty() {
//!         return Err(Declined("no such segment".to_owned()));
//!     }
//!     let serve: Serve = Box::new(|mut acks: StreamSender, mut frames: StreamReceiver| {
//!         Box::pin(async move {
//!             while let Ok(Some(frame)) = frames.receive().await {
//!                 // Write and sync it, then:
//!                 let _ = acks.send(&[frame.slice(..8)]).await;
//!             }
//!         })
//!     });
//!     Ok(serve)
//! });
//! # }
//! ```

mod addresses;
mod channel;
pub mod channels;
pub mod codec;
mod connection;
mod error;
mod frame;
mod gone;
mod hello;
mod peers;
mod rpc;
mod serve;
mod simulated;
mod stream;
mod tcp;
mod tls;
mod transport;

pub use channel::{Channel, Class, MAX_PAYLOAD_BYTES};
pub use error::{CallError, Declined, DialError, RpcError, SetupError, StreamError};
pub use gone::{End, Gone};
pub use peers::{Peers, Probe};
pub use rpc::Rpc;
pub use serve::{Caller, Handler, Listener, Serve, StreamHandler};
pub use simulated::SimulatedNetwork;
pub use stream::{StreamReceiver, StreamSender};
pub use tcp::{Reserved, Security, TcpTransport, listen_on, reserve};
pub use tls::{NodeTls, TlsFiles, node_uri};
pub use transport::{Arrival, Io, Transport, Wire};
