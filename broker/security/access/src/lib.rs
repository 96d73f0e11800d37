//! Authorization and quotas: ACLs, the authorizer that evaluates them, client quotas, and SCRAM users as the metadata stores them.
//!
//! ```text
//!   connection ──> Principal ──┐
//!   request ──> Operation ─────┼──> Authorizer ──> allowed or denied
//!   request ──> Resource ──────┘
//! ```
//!
//! This crate does not know sockets, requests or error codes. Authentication is in `aquifer-sasl`.

mod acl_host;
mod authorizer;
mod bucket;
mod new_user;
mod operation;
mod quotas;
mod resource;
mod rules;

pub use acl_host::{AclHost, InvalidAclHost};
pub use authorizer::{AllowAll, Authorizer, Requester};
pub use bucket::{Allowance, Bucket};
pub use new_user::{NewUser, NewUserError, SALT_BYTES, scram_keys};
pub use operation::Operation;
pub use quotas::{Limit, Quota, QuotaRules};
pub use resource::Resource;
pub use rules::{AclAuthorizer, DecisionBasis, Images, RulesConfig, acl};
