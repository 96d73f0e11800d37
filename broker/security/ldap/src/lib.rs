//! Users and groups from an LDAP directory or from Active Directory.
//!
//! ```text
//!   PLAIN login ──> Directory::log_in ──> search with the service account ──> bind as the user
//!   any login ────> Directory::membership ──> the principal's groups <── refreshed in the background
//! ```
//!
//! The authorizer answers from memory, so a user's groups are resolved at the login. This crate does not know requests or ACLs.

mod account;
mod connection;
mod directory;
mod entry;
mod history;
mod options;
mod passwords;
mod servers;
mod service_password;

pub use directory::Directory;
pub use options::LdapOptions;
pub use servers::LdapError;
