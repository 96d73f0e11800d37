//! The node under test.

use std::future::ready;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{AllowAll, Authorizer};
use aquifer_admin_apis::ADMIN_APIS;
use aquifer_audit::{Audit, AuditOptions};
use aquifer_client::MetadataClient;
use aquifer_coordinator::Parts;
use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_fixture::{Fixture, open_wal, register, start_streams};
pub(crate) use aquifer_fixture::{LISTENER, NODE, START_MS as NOW_MS};
use aquifer_group_apis::{GROUP_APIS, SHARE_APIS, ShareSessions};
use aquifer_groups::{GroupConfig, Groups};
use aquifer_image::features::newest_levels;
use aquifer_objects::{Store, StoreOptions};
use aquifer_partition::{Partitions, PartitionsConfig, describe};
use aquifer_peer::{Listener, Peers, SimulatedNetwork};
use aquifer_runtime::{Clock, Pool, Random, TaskGroup};
use aquifer_server::{ApiTable, Forwarder, Server, ServerConfig, Services};
use aquifer_share_state::ShareStates;
use aquifer_shares::{Shares, SharesConfig};
use aquifer_stream::{StreamsConfig, StreamsParts};
use aquifer_transactions::{TransactionConfig, Transactions};
use aquifer_types::{DiskId, NodeId};
use aquifer_wal::Identity;

use crate::client::Client;
use crate::control::{Drainer, StoredLevels};

/// A node that test clients can connect to.
pub(crate) struct Node {
    pub(crate) server: Server,
    pub(crate) groups: Groups,
    pub(crate) share_states: ShareStates,
    pub(crate) metadata: MetadataClient,
    pub(crate) partitions: Partitions,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) tasks: TaskGroup,
    pub(crate) is_isolated: tokio::sync::watch::Sender<bool>,
    /// The disk of its WAL.
    pub(crate) disk: SimulatedDisk,
}

/// The configuration of a test node. The default is a new cluster with an in-memory store and no access control.
pub(crate) struct Setup {
    /// Levels that its cluster was founded with.
    pub(crate) features: Vec<(String, i16)>,
    pub(crate) store: Option<Store>,
    pub(crate) config: ServerConfig,
    pub(crate) streams: StreamsConfig,
    pub(crate) shares: SharesConfig,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) audit: AuditOptions,
    /// The metadata of the cluster that it joins.
    pub(crate) cluster: Option<MetadataClient>,
    pub(crate) forwarder: Option<Arc<dyn Forwarder>>,
    /// Connects the share coordinators and share partitions of the nodes 1 to 3.
    pub(crate) network: Option<SimulatedNetwork>,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            features: newest_levels(),
            store: None,
            config: ServerConfig::new(NODE),
            streams: StreamsConfig::default(),
            shares: SharesConfig::default(),
            authorizer: Arc::new(AllowAll),
            audit: AuditOptions::default(),
            cluster: None,
            forwarder: None,
            network: None,
        }
    }
}

impl Node {
    pub(crate) async fn start() -> Self {
        Self::start_as(Setup::default()).await
    }

    pub(crate) async fn start_with(config: ServerConfig) -> Self {
        Self::start_as(Setup { config, ..Setup::default() }).await
    }

    pub(crate) async fn start_on(config: ServerConfig, streams: StreamsConfig) -> Self {
        Self::start_as(Setup { config, streams, ..Setup::default() }).await
    }

    /// With the store at `url`.
    pub(crate) async fn start_over(url: &str, config: ServerConfig, streams: StreamsConfig) -> Self {
        let store = Some(open_store(url).await);
        Self::start_as(Setup { store, config, streams, ..Setup::default() }).await
    }

    pub(crate) async fn start_as(setup: Setup) -> Self {
        let Setup {
            features,
            store,
            config,
            streams,
            shares,
            authorizer,
            audit,
            cluster,
            forwarder,
            network,
        } = setup;
        let store = match store {
            Some(store) => store,
            None => open_store("memory://").await,
        };
        let tasks = TaskGroup::new();
        let node = config.node;
        let fixture = Fixture { store, features, ..Fixture::new(6 + u64::from(node.0)).await };
        let metadata = match cluster {
            Some(metadata) => metadata,
            None => fixture.follow(fixture.start_quorum(&tasks).await, &tasks).await,
        };
        register(&metadata, node, &fixture.random).await;
        let disk = SimulatedDisk::new(1, SimulatedFaults::default());
        let wal = open_wal(&disk, Identity { cluster: 1, disk: 2, owner: node.0 }, 64 << 20).await;
        let parts = fixture.parts(node, wal, &metadata, &tasks);
        let Fixture { clock, random, .. } = fixture;
        let streams =
            start_streams(streams, StreamsParts { disk: DiskId(random.uuid()), describe, ..parts }).await;
        let partitions =
            Partitions::start(PartitionsConfig::new(node), streams, metadata.clone(), clock.clone(), &tasks);
        let parts = Parts {
            node,
            partitions: partitions.clone(),
            metadata: metadata.clone(),
            clock: clock.clone(),
            random: random.clone(),
        };
        let port = network.map(|network| internal_port(&network, node, &tasks));
        let port = port.as_ref().map(|(peers, listener)| (peers, listener));
        let share_states = ShareStates::start(config.groups.share_state.clone(), parts.clone(), port, &tasks);
        let group_config = GroupConfig { options: Arc::clone(&config.groups), ..GroupConfig::default() };
        let groups = Groups::start(group_config, parts.clone(), share_states.clone(), None, &tasks);
        let shares = SharesConfig { options: config.groups.clone(), ..shares };
        let share_sessions =
            ShareSessions::new(Shares::start(shares, parts.clone(), share_states.clone(), port, &tasks));
        let transactions =
            Transactions::start(TransactionConfig::default(), parts, groups.clone(), None, &tasks);
        let metadata_client = metadata.clone();
        let audit = Audit::start(&audit, node.get(), clock.clone(), &tasks).expect("it can be written");
        let is_isolated = tokio::sync::watch::Sender::new(false);
        let services = Services {
            is_isolated: is_isolated.subscribe(),
            directory: None,
            clock,
            random,
            metadata: metadata_client,
            partitions: partitions.clone(),
            share_states: share_states.clone(),
            transactions,
            loggers: Arc::new(StoredLevels::default()),
            decommissioner: Arc::new(Drainer(metadata.clone())),
            authorizer,
            readers: Pool::none(),
            replayers: Pool::none(),
            health: None,
            links: None,
            forwarder,
            audit,
        };
        let apis = ApiTable::core()
            .with(ADMIN_APIS, None)
            .with(GROUP_APIS, groups.clone())
            .with(SHARE_APIS, share_sessions.clone());
        let server = Server::start(config, apis, Vec::new(), services, &tasks);
        Self { server, groups, metadata, partitions, share_states, share_sessions, tasks, is_isolated, disk }
    }

    /// A client with a connection of its own.
    pub(crate) fn client(&self) -> Client {
        self.client_over(1 << 20)
    }

    /// A client whose pipe buffers `pipe_bytes` bytes.
    pub(crate) fn client_over(&self, pipe_bytes: usize) -> Client {
        let (ours, theirs) = tokio::io::duplex(pipe_bytes);
        let opening = ready(Ok(tokio::io::split(theirs)));
        self.server.serve(Arc::from(LISTENER), IpAddr::V4(Ipv4Addr::LOCALHOST), opening);
        Client::new(ours)
    }

    pub(crate) async fn stop(self) {
        self.tasks.shutdown(Duration::from_secs(30)).await.expect("all tasks end");
        assert!(self.tasks.failure().is_none(), "{:?}", self.tasks.failure());
    }
}

pub(crate) async fn open_store(url: &str) -> Store {
    let (clock, _) = Clock::simulated(NOW_MS);
    aquifer_objects::open(url, &StoreOptions::default(), clock, Random::seeded(8)).await.expect("opens")
}

fn internal_port(network: &SimulatedNetwork, node: NodeId, tasks: &TaskGroup) -> (Peers, Listener) {
    let address = |node: NodeId| format!("node-{node}:9093");
    let peers =
        Peers::new(node, 1, aquifer_peer::channels::ALL, network.transport(node, &address(node)), tasks);
    (1..=3).map(NodeId).for_each(|other| peers.set_address(other, &address(other)));
    let listener = Listener::start(&peers);
    (peers, listener)
}
