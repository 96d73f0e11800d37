//! The process of a simulated node. It starts and stops through `aquifer-lifecycle`, as the real daemon does.

use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_groups::Groups;
use aquifer_heartbeat::Port;
use aquifer_image::features::{AQUIFER_VERSION, newest_levels};
use aquifer_lifecycle::{BrokerDeps, Layers, Result, Stop, Tasks, open_broker, quorum};
use aquifer_objects::{RetryLimits, Store, StoreOptions};
use aquifer_partition::Partitions;
use aquifer_peer::{Channel, Listener, Peers, channels};
use aquifer_quorum::{PeerNetwork, Quorum, QuorumConfig, Role, Storage};
use aquifer_recovery::Recovery;
use aquifer_restore::Restorer;
use aquifer_runtime::{CancellationToken, Clock, Random, TaskGroup};
use aquifer_share_state::ShareStates;
use aquifer_shares::Shares;
use aquifer_stream::Streams;
use aquifer_transactions::Transactions;
use aquifer_types::{BrokerEpoch, NodeId};

use crate::forwarding::KafkaServer;
use crate::host::SimulatedHost;
use crate::machine::Machine;
use crate::planted::Planted;
use crate::{planted_points, tables};

/// `broker.session.timeout.ms`
const SESSION: Duration = Duration::from_millis(2_000);

/// The tasks of a process, and the handles that disconnect it when it is killed.
#[derive(Clone, Debug)]
pub(crate) struct Body {
    pub(crate) tasks: Tasks,
    /// Cancelled when the process dies, so that a pending request gets no response.
    pub(crate) dead: CancellationToken,
    pub(crate) store: Store,
    /// Identifies this process to the simulated store.
    pub(crate) store_process: u64,
}

/// A process that serves. Simulated clients call its layers directly.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) node: NodeId,
    pub(crate) epoch: BrokerEpoch,
    pub(crate) first_release: bool,
    /// The broker's clock. Unlike the machine's, it follows the other nodes after a jump.
    pub(crate) clock: Clock,
    pub(crate) partitions: Partitions,
    pub(crate) groups: Groups,
    pub(crate) shares: Shares,
    pub(crate) share_states: ShareStates,
    pub(crate) transactions: Transactions,
    pub(crate) metadata: MetadataClient,
    pub(crate) quorum: Option<Quorum>,
    pub(crate) streams: Streams,
    pub(crate) recovery: Recovery,
    pub(crate) restorer: Restorer,
    pub(crate) server: Option<KafkaServer>,
    pub(crate) body: Body,
    pub(crate) layers: Layers,
}

impl Body {
    pub(crate) fn new(machine: &Machine, random: &Random) -> Self {
        let options = StoreOptions {
            time_limit: Duration::from_secs(3),
            retry: RetryLimits { within: Duration::from_secs(20), ..RetryLimits::default() },
            // A merge that is behind has up to three lanes.
            background_upload_bytes_in_flight: 384 << 20,
            ..StoreOptions::default()
        };
        let (store, store_process) = machine.store.attach(&options, machine.clock.clone(), random.clone());
        machine.attached_to_store(store_process);
        Self { tasks: Tasks::default(), dead: CancellationToken::new(), store, store_process }
    }
}

/// Starts a process, and returns when it serves clients.
pub(crate) async fn start(
    machine: &Machine,
    servers: &[String],
    body: Body,
    random: Random,
) -> Result<Process> {
    let (node, first_release) = (machine.node, machine.runs_first_release());
    machine.releases.started(node, first_release);
    let (incarnation, tasks) = (random.uuid(), body.tasks.clone());
    let port = open_port(machine, aquifer_heartbeat::instance(incarnation), &tasks.deciding);
    let clock = if first_release { machine.clock.clone() } else { machine.clock.guarded() };
    aquifer_lifecycle::clocks::serve(&port, &clock);
    let quorum = match machine.controller {
        true => Some(start_controller(machine, servers, &port, &random, &tasks.deciding).await?),
        false => None,
    };
    let source = quorum.clone().map_or_else(|| quorum::connect(&port, servers.to_vec()), Into::into);
    let host = SimulatedHost { machine, store: &body.store, random: &random, first_release };
    let deps = BrokerDeps {
        config: host.config(),
        clock,
        random: random.clone(),
        incarnation,
        port: Some(port.clone()),
        source,
        tasks: tasks.clone(),
    };
    let opened = open_broker(&deps, &host).await?;
    // A release that overstates its features must be detected through the metadata that it cannot read.
    if first_release && machine.planted != Some(Planted::BoastfulRelease) {
        machine.releases.decline_newer_channels(node, &port.listener);
    }
    let broker = opened.announce().await?;
    if let Some(warehouse) = machine.warehouse.get() {
        tables::start_owner(warehouse, &deps, &broker, &port, &body);
    }
    Ok(Process {
        node,
        epoch: broker.epoch,
        first_release,
        clock: deps.clock.clone(),
        partitions: broker.partitions.clone(),
        groups: broker.groups.clone(),
        shares: broker.shares.clone(),
        share_states: broker.share_states.clone(),
        transactions: broker.transactions.clone(),
        metadata: broker.metadata.clone(),
        quorum: quorum.clone(),
        streams: broker.streams.clone(),
        recovery: broker.recovery.clone(),
        restorer: broker.restorer.clone(),
        server: machine.has_server.then(|| KafkaServer::start(&deps, &broker, &port, machine)),
        body,
        layers: Layers { tasks, quorum, broker: Some(broker) },
    })
}

impl Process {
    /// Whether its controller leads the quorum.
    pub(crate) fn leads_quorum(&self) -> bool {
        self.quorum.as_ref().is_some_and(|quorum| quorum.status().role == Role::Leader)
    }

    /// Stops gracefully, as after SIGTERM.
    pub(crate) async fn stop(&self) -> std::result::Result<(), String> {
        self.layers.stop(Stop::Graceful).await.map_err(|error| error.to_string())
    }
}

fn open_port(machine: &Machine, instance: u64, tasks: &TaskGroup) -> Port {
    let transport = machine.network.transport(machine.node, &machine.address());
    let lacks = |channel: &Channel| {
        machine.runs_first_release() && (channel.name.starts_with("spool-") || channel.name == "clock")
    };
    let channels: Vec<_> = channels::ALL.iter().copied().filter(|channel| !lacks(channel)).collect();
    let peers = Peers::new(machine.node, instance, &channels, transport, tasks);
    let listener = Listener::start(&peers);
    Port { peers, listener, endpoint: machine.endpoint() }
}

async fn start_controller(
    machine: &Machine,
    servers: &[String],
    port: &Port,
    random: &Random,
    tasks: &TaskGroup,
) -> Result<Quorum> {
    let formation = quorum::formation(port, servers, !machine.storage.is_blank()).await;
    let mut config = QuorumConfig {
        // Often enough that a lagging follower receives a snapshot.
        snapshot_every: 200,
        log_keep: 50,
        // A snapshot is sent in several parts, and a lagging broker is served from the log.
        snapshot_part_bytes: 1 << 10,
        feed_bytes: 8 << 10,
        features: if machine.founds_first_release { Vec::new() } else { newest_levels() },
        ..QuorumConfig::new(machine.node, Storage::Memory(machine.storage.clone()), formation)
    };
    if let Some(lag) = machine.lag {
        // The slow broker would never catch up with the small sizes above.
        config = QuorumConfig::new(machine.node, config.storage, config.formation);
        config.features.retain(|(feature, _)| feature != AQUIFER_VERSION);
        config.features.push((AQUIFER_VERSION.to_owned(), lag.first_level.0));
    }
    let network = machine.releases.watch(PeerNetwork::new(port.peers.clone()));
    let network = planted_points::rewrite_reports(network, machine.planted);
    let member = quorum::start_member(config, network, port, servers.to_vec(), random, tasks).await?;
    match machine.planted {
        Some(Planted::IdleController) => aquifer_heartbeat::start_controller(port, &member, SESSION, tasks),
        _ => _ = quorum::start_controller(port, &member, SESSION, true, tasks),
    }
    Ok(member)
}
