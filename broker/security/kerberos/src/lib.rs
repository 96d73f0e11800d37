//! The SASL mechanism GSSAPI: authenticates clients by their Kerberos tickets, on the broker's side and on the client's.
//!
//! ```text
//!   sasl.jaas.config: keytab, principal ──> Gssapi ── begin ──> Negotiation: verifies the ticket, agrees on no security layer
//!                                             │
//!   libgssapi_krb5.so.2, loaded only if GSSAPI is used ──> library
//!                                             │
//!   ticket cache, keytab or password ──> ClientCredentials ── begin ──> GssapiClient: presents the ticket
//! ```
//!
//! The only `unsafe` is in `library`. This crate does not know requests or permissions.

mod client;
mod credentials;
mod keytab;
mod library;
mod mechanism;
mod negotiation;
mod options;

pub use client::{ClientStep, GssapiClient};
pub use credentials::{ClientCredentials, KerberosUser, PasswordLogin, TicketError, TicketSource};
pub use mechanism::{Gssapi, GssapiError};
pub use options::{KerberosOptions, ServiceKey, ServiceKeyError};
