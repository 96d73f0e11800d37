//! Logins by OAUTHBEARER: a JWT of the site's identity provider says who the client is.
//!
//! ```text
//!   JWKS, a URL or a file ──> KeySource ──> KeySet, read again in the background
//!                                              │
//!   the client's message ──> its token ──> TokenRules ──> a user, until the token ends
//! ```
//!
//! It does not know: requests, what a user may do.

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
pub use options::{OAuthOptions, WrongOption};
