//! A broker's access to the metadata: the current image, change notifications and proposals.
//!
//! [`MetadataClient::start`] replicates the metadata log from a [`Source`], which is either the quorum member in this process or
//! the remote controllers. One task applies the entries, or shares the member's image, and publishes each image atomically. [`MetadataClient::propose`] returns
//! after the local image contains the proposed change, so that a broker reads its own writes. [`MetadataClient::catch_up`]
//! returns after the image contains all committed changes. Out of scope: quorum leadership, the addresses of the members, and the
//! meaning of commands.
//!
//! ```text
//!   Source::pull ──> follower task: Image::apply ──> watch: Arc<Image> ──> image(), changes()
//!                                                         │
//!   propose ──> Source::propose ──> (index, verdict) ──> wait until the image is there ──> verdict
//! ```

mod client;
mod entries;
mod error;
mod follower;
mod source;

pub use aquifer_quorum::{Described, DescribedMember, Effect, Observer, ReadIndexError};
pub use client::{ClientConfig, MetadataClient};
pub use entries::Entries;
pub use error::{Behind, ProposeError};
pub use source::Source;
