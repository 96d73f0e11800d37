//! TLS for the clients of a listener, configured as Kafka's brokers are; and for clients, configured as Kafka's are.
//!
//! ```text
//!   ssl.* options ──> keystore: a chain with its key ──┐
//!                     truststore: CAs ─────────────────┼──> Tls ── accept ──> a stream, and whom its certificate names
//!   files that change are read again ──────────────────┘
//! ```
//!
//! It does not know: requests, what a name may do.

mod client;
mod error;
mod java;
mod jks;
mod names;
mod options;
mod remedy;
mod store;
mod tls;

pub use client::ClientTls;
pub use error::{Concern, Place, TlsError};
pub use java::JAVA_TLS_OPTIONS;
pub use options::TlsOptions;
pub use remedy::remedy;
pub use store::StoreError;
pub use tls::{Certificate, Tls, authorities, first_certificate};
