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
mod http;
mod java;
mod jks;
mod material;
mod options;
mod overrides;
mod pem;
mod protocols;
mod remedy;
mod renewal;
mod store;
mod tls;

pub use aquifer_pki::RejectedCertificate;
pub use client::{ClientTls, https_client_config};
pub use error::{Concern, Place, TlsError};
pub use http::{http_client, http_failure};
pub use java::JAVA_TLS_OPTIONS;
pub use material::{Certificate, first_certificate};
pub use options::TlsOptions;
pub use overrides::StoreOverrides;
pub use remedy::remedy;
pub use renewal::{Renewable, keep_current};
pub use store::StoreError;
pub use tls::Tls;
