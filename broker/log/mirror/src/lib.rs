//! WAL mirroring between brokers, and the takeover of segments whose owner has failed.
//!
//! Each WAL segment has an *owner*, which writes it, and *mirrors*, which store copies of it on their disks. This crate connects
//! layers that are independent of each other: `aquifer-wal` builds frames and stores copies, `aquifer-peer` transfers bytes
//! between nodes, `aquifer-stream` decides what a takeover commits, and the metadata image defines which broker may write each
//! segment.
//!
//! ```text
//!   owner                                             mirror
//!   WAL writer ─> MirrorConnector ═══ WAL_MIRROR ═══> MirrorServer ─> MirrorStore on its disk
//!                                 ═══ WAL_STRIPE ═══>
//!        <──────────── acknowledgements ─────────────
//!
//!   any broker, after the owner's death     mirrors
//!   Takeovers ─> Recoverer ─> PeerCopies ── WAL_SEAL, WAL_READ ──> MirrorServer
//! ```
//!
//! Every broker starts a [`MirrorServer`], then [`Takeovers`] for the segments of failed brokers, and mirrors its own segments
//! through [`MirrorConnector`].

mod channels;
mod connector;
mod copies;
mod damage;
mod own_copies;
mod server;
mod stripes;
mod takeovers;

pub use connector::MirrorConnector;
pub use copies::PeerCopies;
pub use damage::LogDamage;
pub use own_copies::OwnCopies;
pub use server::MirrorServer;
pub use takeovers::{AcceptedLoss, Takeovers};
