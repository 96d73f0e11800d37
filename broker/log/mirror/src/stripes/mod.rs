//! Spreads the large frames of one copy over several connections, and restores their order on the mirror.
//!
//! One task encrypts, and one decrypts, all bytes of a connection. A single connection would therefore limit a broker to the speed of
//! one core, and to one port of a bonded network interface.
//!
//! The *main* connection of a copy determines the order. It carries small frames, and a one-byte *reference* for each large frame. The
//! reference names the *stripe*, the additional connection, on which that frame is the next one.
//!
//! ```text
//!   main      ── frame 1 ── ref 0 ── ref 1 ── frame 4 ── ref 2 ── ref 0 ──>
//!   stripe 0  ──────────── frame 2 ───────────────────────────── frame 6 ──>
//!   stripe 1  ───────────────────── frame 3 ───────────────────────────────>
//!   stripe 2  ───────────────────────────────────────── frame 5 ───────────>
//! ```
//!
//! The owner opens the stripes when it has the first large frame, and uses each one only after the mirror has accepted it. A mirror of
//! an earlier release declines them, and receives all frames on the main connection.

mod receive;
mod send;
#[cfg(test)]
mod tests;

use aquifer_peer::codec::{Json, Raw};
use aquifer_peer::{Rpc, channels};
use aquifer_types::SegmentId;
use serde::{Deserialize, Serialize};

pub(crate) use receive::{Frames, StripeServer};
pub(crate) use send::StripedSender;

/// The number of stripes of a copy.
const STRIPES: u8 = 3;
/// Smaller frames cost less to send on the main connection than their references would.
const STRIPED_BYTES: usize = 64 << 10;

const WAL_STRIPE: Rpc<Json<Stripe>, Raw> = Rpc::on(&channels::WAL_STRIPE);

/// The message that opens a stripe. The segment's owner is the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stripe {
    segment: SegmentId,
    index: u8,
}
