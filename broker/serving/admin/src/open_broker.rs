//! The broker's layers that the store commands, the commands for deleted topics and support bundles use.

use std::sync::{Arc, OnceLock};

use aquifer_client::MetadataClient;
use aquifer_groups::Groups;
use aquifer_link::Links;
use aquifer_recovery::Recovery;
use aquifer_runtime::Clock;

use crate::journal::JournalMonitor;

/// A broker that has started.
pub struct ServingBroker {
    /// Verifies and changes the store.
    pub recovery: Recovery,
    /// Restores topics from kept points.
    pub restorer: aquifer_restore::Restorer,
    /// Reports the erasures of removed records.
    pub eraser: aquifer_erasure::Eraser,
    /// The broker's access to the metadata.
    pub metadata: MetadataClient,
    /// Absent if ACLs are not enforced.
    pub authorizer: Option<Arc<aquifer_access::AclAuthorizer>>,
    /// The directory of users and groups.
    pub directory: Option<Arc<aquifer_ldap::Directory>>,
    /// The group coordinator.
    pub groups: Groups,
    /// The links to other clusters.
    pub links: Links,
    /// The tables of topics.
    pub tables: aquifer_tables::Tables,
    /// How query engines reach these tables through this broker.
    pub table_access: aquifer_types::tables::TableAccess,
    /// The age of the newest restore point.
    pub journal: JournalMonitor,
    /// The node's clock.
    pub clock: Clock,
}

/// This node's broker, if it has one and that has started. Cheap to clone.
#[derive(Clone, Default)]
pub struct OpenBroker {
    has_role: bool,
    broker: Arc<OnceLock<Arc<ServingBroker>>>,
}

impl OpenBroker {
    /// `has_role` is false on a dedicated controller, which never starts a broker.
    pub fn new(has_role: bool) -> Self {
        Self { has_role, broker: Arc::default() }
    }

    /// Makes the started broker available to requests.
    pub fn set(&self, broker: ServingBroker) {
        // A node starts its broker once.
        let _ = self.broker.set(Arc::new(broker));
    }

    /// The error is a message for the operator.
    pub(super) fn get(&self) -> Result<Arc<ServingBroker>, String> {
        self.broker.get().cloned().ok_or_else(|| {
            let reason = match self.has_role {
                true => "this broker is still starting; wait until it is ready, or run the command on another broker",
                false => "this node is a dedicated controller; run the command on a broker",
            };
            reason.to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_and_a_starting_broker_give_different_advice() {
        assert!(
            OpenBroker::new(false).get().is_err_and(|error| error.ends_with("run the command on a broker"))
        );
        assert!(OpenBroker::new(true).get().is_err_and(|error| error.contains("still starting")));
    }
}
