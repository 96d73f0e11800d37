//! Who may do what: principals, operations, resources and the authorizer that decides about them.
//!
//! ```text
//!   a connection ──> Principal ─┐
//!   a request ──> Operation ────┼──> Authorizer ──> yes or no
//!   what it names ──> Resource ─┘
//! ```
//!
//! It does not know: sockets, requests, error codes.

mod acl_host;
mod authorizer;
mod browser;
mod bucket;
mod jaas;
mod java_regex;
mod kerberos_names;
mod new_user;
mod operation;
mod principal;
mod quotas;
mod resource;
mod rules;
mod sasl;
mod scram;
mod scram_client;
mod tls_names;
mod tokens;

pub use acl_host::{AclHost, InvalidAclHost};
pub use authorizer::{AllowAll, Asker, Authorizer};
pub use browser::{browser_address, console_client_id};
pub use bucket::{Allowance, Bucket};
pub use jaas::{JaasError, LoginModule, parse_jaas};
pub use kerberos_names::KerberosNames;
pub use new_user::{NewUser, NewUserError, SALT_BYTES};
pub use operation::Operation;
pub use principal::Principal;
pub use quotas::{Limit, Quota, QuotaRules};
pub use resource::Resource;
pub use rules::{AclAuthorizer, Images, RulesConfig, acl};
pub use sasl::{
    Credentials, Identity, Login, Mechanism, Negotiation, PlainUsers, Proven, SaslError, Step, TokenLogin,
};
pub use scram::{Exchange, Greeting, ScramCredential, ScramError, ScramMechanism};
pub use scram_client::{ScramClient, ScramProof, ScramRefusal};
pub use tls_names::{RuleError, TlsNames};
pub use tokens::TokenSecret;
