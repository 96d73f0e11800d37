//! The parts of the node that the server depends on.

use std::sync::Arc;

use aquifer_access::Authorizer;
use aquifer_audit::Audit;
use aquifer_client::MetadataClient;
use aquifer_coordinator::LinkGateway;
use aquifer_partition::Partitions;
use aquifer_runtime::{Clock, Pool, Random};
use aquifer_share_state::ShareStates;
use aquifer_transactions::Transactions;
use tokio::sync::watch;

use crate::control::{Decommissioner, Loggers};
use crate::health::HealthCheck;
use crate::moves::Forwarder;

/// The parts of the node that handlers use.
#[derive(Clone)]
pub struct Services {
    /// Wall time.
    pub clock: Clock,
    /// Source of random ids.
    pub random: Random,
    /// Reads the cluster metadata and proposes changes.
    pub metadata: MetadataClient,
    /// The partitions that this node leads.
    pub partitions: Partitions,
    /// The share coordinator.
    pub share_states: ShareStates,
    /// The transaction coordinator.
    pub transactions: Transactions,
    /// The log levels of the process.
    pub loggers: Arc<dyn Loggers>,
    /// Removes brokers from the cluster.
    pub decommissioner: Arc<dyn Decommissioner>,
    /// Authorizes requests.
    pub authorizer: Arc<dyn Authorizer>,
    /// Has users and their groups.
    pub directory: Option<Arc<aquifer_ldap::Directory>>,
    /// Records denied requests and changes.
    pub audit: Audit,
    /// Threads for connections that fetch, so that sending records does not delay producers, heartbeats or votes.
    pub readers: Pool,
    /// The threads for consumers that are behind the log cache. They have a lower priority, so that they yield to producers.
    pub replayers: Pool,
    /// Checks this node for `aquifer cluster status` and the console.
    pub health: Option<Arc<dyn HealthCheck>>,
    /// Carries produced batches and fetches to the leaders of partitions. A standalone node has none.
    pub forwarder: Option<Arc<dyn Forwarder>>,
    /// Whether other brokers may have taken over without this broker's knowledge.
    pub is_isolated: watch::Receiver<bool>,
    /// Passes requests to the sources of links.
    pub links: Option<Arc<dyn LinkGateway>>,
}
