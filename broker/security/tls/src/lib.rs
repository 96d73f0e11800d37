//! TLS for client listeners and for Kafka clients, configured with Kafka's `ssl.*` options.
//!
//! ```text
//!   ssl.* options ──> keystore: key and certificate chain ──┐
//!                     truststore: CA certificates ──────────┼──> Tls ── accept ──> stream, principal of the client certificate
//!   changed files are reloaded ─────────────────────────────┘
//! ```
//!
//! This crate does not know requests or permissions.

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

pub use aquifer_pki::{Reason, RejectedCertificate, Revocations, Truststore, serial_from};
pub use client::{ClientTls, https_client_config};
pub use error::{StoreSource, TlsError, ValidityProblem};
pub use http::{HttpResolver, http_client, http_failure};
pub use java::JAVA_TLS_OPTIONS;
pub use material::{Certificate, first_certificate, pem_certificate};
pub use options::TlsOptions;
pub use overrides::StoreOverrides;
pub use remedy::{is_tls_failure, remedy};
pub use renewal::{Renewable, keep_current};
pub use store::StoreError;
pub use tls::Tls;
