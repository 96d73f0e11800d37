//! The SASL mechanism GSSAPI: authenticates clients by their Kerberos tickets.
//!
//! ```text
//!   sasl.jaas.config: keytab, principal ──> Gssapi ── begin ──> Negotiation: verifies the ticket, agrees on no security layer
//!                                             │
//!   libgssapi_krb5.so.2, loaded only if a listener enables GSSAPI ──> library
//! ```
//!
//! The only `unsafe` is in `library`. This crate does not know requests or permissions.

mod keytab;
mod library;
mod mechanism;
mod negotiation;
mod options;

pub use mechanism::{Gssapi, GssapiError};
pub use options::{KerberosOptions, ServiceKey, ServiceKeyError};
