//! Authentication that needs no cluster metadata: SASL mechanisms, JAAS, principals and the rules that map names to principals.
//!
//! ```text
//!   SASL tokens ──> Mechanism ──> Negotiation ──┐
//!   certificate subject ──> TlsNames ───────────┼──> Principal
//!   Kerberos principal ──> KerberosNames ───────┘
//! ```
//!
//! PLAIN and both sides of SCRAM are implemented here; OAUTHBEARER and GSSAPI have their own crates. This crate does not know
//! sockets, requests, ACLs or where credentials are stored.

mod browser;
mod distinguished_name;
mod groups;
mod jaas;
mod java_regex;
mod kerberos_names;
mod mechanism;
mod plain;
mod principal;
mod scram;
mod scram_client;
mod scram_server;
mod tls_names;
mod tokens;

pub use browser::{browser_address, console_client_id};
pub use distinguished_name::fold_group;
pub use groups::{Account, AccountState, GroupName, Membership, PasswordVersion, Refusal, fold_case};
pub use jaas::{JaasError, LoginModule, parse_jaas};
pub use kerberos_names::KerberosNames;
pub use mechanism::{Identity, Mechanism, Negotiation, Preparation, Proof, SaslError, Step};
pub use plain::PlainUsers;
pub use principal::Principal;
pub use scram::{ScramCredential, ScramError, ScramMechanism};
pub use scram_client::{ScramClient, ScramClientError, ScramProof};
pub use scram_server::{ScramBackend, ScramServer, TokenLogin};
pub use tls_names::{RuleError, TlsNames};
pub use tokens::TokenSecret;
