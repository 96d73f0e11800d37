//! The SASL mechanism OAUTHBEARER: authenticates clients by a JWT from an identity provider.
//!
//! ```text
//!   JWKS (URL or file) ──> KeySource ──> KeySet, reloaded in the background
//!                                           │
//!   client message ──> token ──────> TokenRules ──> user name and expiry time
//!
//!   on the client's side:
//!   token endpoint or file ──> TokenSource ──> AccessToken ──> client message
//!   browser ──> CodeFlow ──> token endpoint ──> AccessToken
//! ```
//!
//! This crate does not know requests or permissions.

mod access_token;
mod bearer;
mod code_flow;
mod endpoint;
mod keys;
mod message;
mod options;
mod ring_provider;
mod rules;
mod source;
#[cfg(test)]
mod testing;
mod token_source;

pub use access_token::{AccessToken, Extensions};
pub use bearer::OAuthBearer;
pub use code_flow::{CodeFlow, CodeFlowOptions};
pub use endpoint::{OAuthClient, ProviderOutage, TokenEndpoint, TokenRequestError};
pub use options::{InvalidOption, OAuthOptions};
pub use token_source::TokenSource;
