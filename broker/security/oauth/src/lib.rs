//! The SASL mechanism OAUTHBEARER: authenticates clients by a JWT from an identity provider.
//!
//! ```text
//!   JWKS (URL or file) ──> KeySource ──> KeySet, reloaded in the background
//!                                           │
//!   client message ──> token ──────> TokenRules ──> user name and expiry time
//! ```
//!
//! This crate does not know requests or permissions.

mod bearer;
mod keys;
mod message;
mod options;
mod ring_provider;
mod rules;
mod source;
#[cfg(test)]
mod testing;

pub use bearer::OAuthBearer;
pub use options::{InvalidOption, OAuthOptions};
