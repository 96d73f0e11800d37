//! The state of a store's servers.

use crate::store::Store;

/// The key of the small object that identifies a store. Its content is opaque to this crate.
pub const MARKER_KEY: &str = "cluster";

/// One of several servers of an S3 store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    /// Its URL, followed by its address if the URL has a host name.
    pub name: String,
    /// Why it is avoided; `None` if it is in use, or has not been checked yet.
    pub problem: Option<String>,
    /// Whether it belongs to another store than the servers in use.
    pub is_foreign: bool,
}

impl Store {
    /// The servers of an S3 store that has several. Empty for any other store, and before the first request.
    pub fn servers(&self) -> Vec<ServerStatus> {
        self.inner.backend.servers()
    }

    /// Whether the store has recently shown that it lacks too many servers or drives. A failed read then says nothing about its object.
    pub fn is_degraded(&self) -> bool {
        self.inner.backend.is_degraded()
    }
}
