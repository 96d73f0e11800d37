//! Logins by GSSAPI: a ticket of the site's Kerberos says who the client is.
//!
//! ```text
//!   sasl.jaas.config: keytab, principal ──> Gssapi ── begin ──> Negotiation: ticket, then the layer, which is none
//!                                             │
//!   libgssapi_krb5.so.2, loaded only if a listener offers GSSAPI ──> library
//! ```
//!
//! The only `unsafe` is in `library`. The crate does not know: requests, what a user may do.

mod keytab;
mod library;
mod mechanism;
mod negotiation;
mod options;

pub use mechanism::{Gssapi, GssapiError};
pub use options::{KerberosOptions, ServiceKey, ServiceKeyError};
