//! Mirroring of the WAL between brokers, and the takeover of segments whose owner died.
//!
//! Each WAL segment has an *owner*, which writes it, and *mirrors*, which keep copies of it on their disks. This crate connects layers
//! that do not know each other: `aquifer-wal` makes frames and keeps copies, `aquifer-peer` carries bytes between nodes,
//! `aquifer-stream` decides what a takeover commits, and the metadata image says who may write which segment.
//!
//! ```text
//!   owner                                   mirror
//!   WAL writer ─> Links ═══ WAL_MIRROR ═══> MirrorServer ─> MirrorStore on its disk
//!        <─────── acknowledgements ────────
//!
//!   any broker, after the owner's death     mirrors
//!   Takeovers ─> Recoverer ─> PeerCopies ── WAL_SEAL, WAL_READ ──> MirrorServer
//! ```
//!
//! Every broker starts a [`MirrorServer`], then [`Takeovers`] for segments that were left, and mirrors its own segments through
//! [`Links`].

mod channels;
mod copies;
mod link;
mod server;
mod takeovers;

pub use channels::CHANNELS;
pub use copies::{OwnCopies, PeerCopies};
pub use link::Links;
pub use server::MirrorServer;
pub use takeovers::{AcceptedLoss, Takeovers};
