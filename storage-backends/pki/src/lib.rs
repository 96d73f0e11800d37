//! X.509 support for all TLS ports: truststores, signing keys, and the names in certificates.
//!
//! ```text
//!   truststore entries ──> Truststore ── CAs: trust anchors ────────┬──> verifiers for rustls
//!                                     └─ all: trusted byte for byte ┘
//!   key and chain ──> certified_key ──> what a port presents
//! ```
//!
//! `webpki` builds and validates every chain. This crate adds what Java accepts and `webpki` with `ring` does not: version 1
//! certificates, the curve P-521, and ECDSA with SHA-512.
//!
//! Out of scope: options, keystore formats, and opening sockets.

mod algorithms;
mod chain;
mod common_name;
mod connections;
mod file_version;
mod key;
mod names;
mod pss;
mod rejection;
mod revocation;
mod scope;
mod signer;
mod truststore;
mod verifier;
mod version1;

pub use algorithms::provider;
pub use chain::{Chain, ChainFlaw, KnownRoots};
pub use connections::{Connections, Revocable, Switch};
pub use file_version::FileVersion;
pub use key::{KeyError, certified_key};
pub use names::{hosts, subject, validity};
pub use rejection::{Reason, RejectedCertificate};
pub use revocation::{CrlError, Revocations, serial_from};
pub use truststore::{Role, Truststore, UnusableEntry};
pub use verifier::{ClientVerifier, ServerVerifier};
