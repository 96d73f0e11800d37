//! Which node commands are accepted on client listeners.

use aquifer_options::{FromValue, Value};

/// The values of `admin.remote.access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteAccess {
    /// No admin request is accepted on a client listener.
    None,
    /// Only queries are accepted.
    Read,
    /// Other requests are accepted too, if the client has authenticated and an authorizer permits them.
    Authorized,
    /// All requests are accepted, unless an authorizer denies them.
    All,
}

impl RemoteAccess {
    pub(crate) const NAMES: &[&str] = &["none", "read", "authorized", "all"];
}

impl FromValue for RemoteAccess {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match String::from_value(value)?.as_str() {
            "none" => Ok(Self::None),
            "read" => Ok(Self::Read),
            "authorized" => Ok(Self::Authorized),
            "all" => Ok(Self::All),
            _ => Err(format!("one of {}", Self::NAMES.join(", "))),
        }
    }
}
