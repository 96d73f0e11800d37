//! One node: binds its ports, starts its layers, and connects them to the server, the admin API and the HTTP port.

use std::sync::{Arc, OnceLock};

use aquifer_access::{AclAuthorizer, AllowAll};
use aquifer_admin::{
    BuildInfo, JournalMonitor, NodeOperations, OpenBroker, OpenLayers, RemoteAdmin, SelfCheck, ServingBroker,
    TakeoverWatch,
};
use aquifer_admin_apis::ADMIN_APIS;
use aquifer_audit::{Audit, Event};
use aquifer_client::{MetadataClient, Source};
use aquifer_console::{Catalog, Registry};
use aquifer_disk::Drives;
use aquifer_group_apis::{GROUP_APIS, SHARE_APIS, ShareSessions};
use aquifer_heartbeat::Port;
use aquifer_ldap::Directory;
use aquifer_lifecycle::clocks::{self, ClockWatch};
use aquifer_lifecycle::{Broker, BrokerDeps, Layers, Result, Tasks, logging_waits, open_broker, quorum};
use aquifer_link::{ConfigDirectory, LinkConfig, LinkParts, Links};
use aquifer_runtime::{Clock, OnEnd, Pool, Random, Resolver, TaskGroup, boxed};
use aquifer_server::{ApiTable, Server, Services};
use aquifer_settings::{ClusterSettings, Settings};
use aquifer_tables::Tables;
use aquifer_types::tables::TableAccess;
use tokio::sync::watch;
use tracing::info;

use crate::conditions::Monitor;
use crate::console::{ConsoleHost, access_mode};
use crate::disks::DiskWatch;
use crate::health::{BrokerHealth, NodeHealth, StartedLayers, watch_conditions, watch_readiness};
use crate::host::Machine;
use crate::listeners::{Bound, bind_http};
use crate::log_levels::LogLevels;
use crate::metrics::{BrokerLayers, Certificate, Page};
use crate::{forwarding, http, lag, port};

/// A running node.
pub struct Node {
    pub(crate) layers: Layers,
    disks: DiskWatch,
    kafka: Option<String>,
    http: Option<String>,
    /// Lives as long as the node: the last uploads use store connections that reads opened on these threads.
    _consumer_threads: [Pool; 2],
}

/// What the Kafka server needs apart from the broker's layers.
struct ServerDeps {
    audit: Audit,
    readers: Pool,
    replayers: Pool,
    log_levels: LogLevels,
    operations: NodeOperations,
    remote_admin: RemoteAdmin,
    check: SelfCheck,
    registry: Option<Registry>,
    table_access: TableAccess,
}

impl Node {
    /// Starts a node, and returns when it serves clients.
    ///
    /// # Errors
    /// The error of the first layer that cannot start. No task is left running.
    pub(crate) async fn start(build: BuildInfo, settings: Settings, log_levels: LogLevels) -> Result<Self> {
        let (tasks, disks) = (Tasks::default(), OnceLock::new());
        let started = tokio::select! {
            started = Box::pin(Self::start_in(build, &settings, log_levels, &tasks, &disks)) => started,
            // For example, the controllers fence a node while it waits for mirrors.
            failure = tasks.failed() => Err(failure.to_string().into()),
        };
        if started.is_err() {
            if let Some(disks) = disks.get() {
                disks.send_last_findings().await;
                disks.write_last_findings().await;
            }
            tasks.shut_down().await;
        }
        started
    }

    async fn start_in(
        build: BuildInfo,
        settings: &Settings,
        log_levels: LogLevels,
        tasks: &Tasks,
        disks: &OnceLock<DiskWatch>,
    ) -> Result<Self> {
        let Tasks { serving, deciding, .. } = tasks;
        let (clock, random) = (Clock::system(), Random::from_os());
        let (node, incarnation) = (settings.node, random.uuid());
        // The audit log stops after every task that writes to it.
        let audit = Audit::start(&settings.audit, node.get(), clock.clone(), deciding)?;
        // The sockets come first, so that a port in use is reported before anything has changed.
        let clients = Bound::to(&settings.listeners).await?;
        let http_socket = bind_http(&settings.http, &settings.listeners).await?;
        if let Some(storage) = &settings.storage {
            crate::host::free_space_for_start(storage).await;
        }
        let mut certificates = certificates(&clients, http_socket.as_ref().map(|(_, how)| how));
        let identity_providers = clients.identity_providers();
        let (takeovers, takeover_watch) = watch::channel(None);
        let health = Arc::new(NodeHealth::new(build, monitor(settings, takeover_watch.clone())));
        watch_conditions(health.clone(), serving);
        watch_name_servers(serving);
        let disks = disks.get_or_init(|| DiskWatch::start(settings, health.monitor.clone(), tasks));
        let registry = crate::console::schema_registry(settings)?;
        let endpoints = clients.endpoints();
        let host = ConsoleHost::new(
            settings,
            &endpoints,
            clock.clone(),
            health.clone(),
            audit.clone(),
            registry.clone(),
        );
        let access = access_mode(&settings.listeners, &endpoints, settings.http.anonymous_changes);
        let applications = http::Applications {
            console: settings.http.console.then(|| host.console(access.clone())),
            catalog: settings
                .has_warehouse()
                .then(|| Catalog::new(access.clone(), host.clone(), clock.clone())),
        };
        let http = http_socket
            .map(|(socket, protection)| {
                http::serve(socket, health.clone(), applications, protection, audit.clone(), serving)
            })
            .transpose()?;
        let table_access = crate::tables::access(settings, &access, http, &endpoints);
        let (port, internal_tls) = port::open(settings, incarnation, deciding).await?;
        port.iter().for_each(|port| aquifer_admin::serve_conditions(port, health.clone()));
        let clock = clock.guarded();
        port.iter().for_each(|port| clocks::serve(port, &clock));
        let internal_name = port.as_ref().map(|port| port.endpoint.listener.clone());
        certificates.extend(internal_name.zip(internal_tls.map(Certificate::Internal)));

        let source = port::start_quorum(settings, &random, port.as_ref(), deciding);
        let source = logging_waits("the metadata log and the other controllers", String::new, source).await?;
        disks.connect(port.as_ref(), &source, &random, tasks);
        let quorum = match &source {
            Source::Member(quorum) => Some(quorum.clone()),
            Source::Remote(_) => None,
        };
        let ClusterSettings { session, rebalance, .. } = settings.cluster;
        let balancer = (port.as_ref().zip(quorum.as_ref()))
            .map(|(port, member)| quorum::start_controller(port, member, session, rebalance, deciding));
        let open = OpenLayers {
            audit: audit.clone(),
            health: Some(health.clone()),
            balancer: balancer.clone(),
            broker: OpenBroker::new(settings.storage.is_some()),
            ..OpenLayers::default()
        };
        let check = SelfCheck::new(node, source.clone(), health.clone(), open.store.clone(), port.clone());
        let recent = log_levels.recent.clone();
        let log = Box::new(move || recent.text());
        let (operations, remote_admin) = aquifer_admin::start(
            settings,
            &check,
            port.as_ref(),
            takeover_watch,
            open.clone(),
            log,
            serving,
        )?;
        host.start(operations.clone(), port.clone(), serving);
        let consumer_threads = [Pool::start("aquifer-read")?, Pool::background("aquifer-replay")?];

        let (mut broker, mut measured, mut kafka) = (None, None, None);
        let wal_device = &OnceLock::new();
        if let Some(storage) = &settings.storage {
            let (clock, random) = (&clock, &random);
            let drives = Drives::default();
            let machine =
                Machine { settings, storage, clock, random, open, takeovers, wal_device, disks, drives };
            let config = machine.config(clients.endpoints());
            kafka = config.endpoints.first().map(|first| format!("{}:{}", first.host, first.port));
            let (clock, random, port, tasks) = (clock.clone(), random.clone(), port.clone(), tasks.clone());
            let deps = BrokerDeps { config, clock, random, incarnation, port, source, tasks };
            let [readers, replayers] = consumer_threads.clone();
            let server = ServerDeps {
                audit,
                readers,
                replayers,
                log_levels,
                operations,
                remote_admin,
                check,
                registry,
                table_access,
            };
            let (started, layers) = Box::pin(start_broker(&deps, &machine, clients, server)).await?;
            disks.check_mounts(&started.metadata.image());
            measured = Some(layers);
            broker = Some(started);
        } else if let Some(quorum) = quorum.clone() {
            let (clock, port, image) =
                (clock.clone(), port.clone(), Box::new(move || Arc::new(quorum.image())));
            ClockWatch { clock, port, source, image, hold: clocks::JUMP_HOLD }.start(serving).await;
        }
        let scraped = broker.as_ref().filter(|_| http.is_some());
        let lags = scraped.map(|broker| lag_monitor(broker, port, clock.clone()).start(serving));
        let options = settings.http.metrics.clone();
        health.complete(StartedLayers {
            page: Arc::new(Page {
                broker: measured,
                wal_device: wal_device.get().cloned(),
                quorum: quorum.clone(),
                balancer,
                certificates,
                identity_providers,
                lags,
                clock,
                options,
            }),
            broker: broker.as_ref().map(|broker| BrokerHealth {
                partitions: broker.partitions.clone(),
                groups: broker.groups.clone(),
                share_states: broker.share_states.clone(),
                transactions: broker.transactions.clone(),
                streams: broker.streams.clone(),
            }),
            quorum: quorum.clone(),
            serving: serving.clone(),
        });
        watch_readiness(health, serving);
        info!(%node, kafka = kafka.as_deref().unwrap_or("none"), "serving");
        let layers = Layers { tasks: tasks.clone(), quorum, broker };
        Ok(Self {
            layers,
            disks: disks.clone(),
            kafka,
            http: http.map(|address| address.to_string()),
            _consumer_threads: consumer_threads,
        })
    }

    /// The address of the first client listener, if the node is a broker.
    pub fn kafka_address(&self) -> Option<String> {
        self.kafka.clone()
    }

    /// The address of the HTTP port, if the node has one.
    pub fn http_address(&self) -> Option<String> {
        self.http.clone()
    }

    /// Records a failure of a disk, and disconnects a failed node from its clients and peers.
    #[boxed]
    pub async fn abandon(self) {
        // The takeover need not wait for the disk, but the findings need the internal port.
        self.disks.send_last_findings().await;
        tokio::join!(self.layers.abandon(), self.disks.write_last_findings());
    }
}

/// Starts the broker's layers, and the Kafka server on top of them.
async fn start_broker(
    deps: &BrokerDeps,
    machine: &Machine<'_>,
    clients: Bound,
    server: ServerDeps,
) -> Result<(Broker, BrokerLayers)> {
    let (settings, serving) = (machine.settings, &deps.tasks.serving);
    let journal = JournalMonitor::new(machine.storage, deps.clock.clone());
    let directory = start_directory(settings, &deps.clock, serving)?;
    let open = open_broker(deps, machine).await?;
    let listeners = clients.listen(serving)?;
    let broker = open.announce().await?;
    let links = start_links(settings, deps, &broker);
    let tables = crate::tables::start(machine, deps, &broker, server.registry);
    let authorizer = authorizer(settings, &broker.metadata);
    machine.open.broker.set(ServingBroker {
        authorizer: authorizer.clone(),
        directory: directory.clone(),
        links: links.clone(),
        tables: tables.clone(),
        table_access: server.table_access,
        recovery: broker.recovery.clone(),
        restorer: broker.restorer.clone(),
        eraser: broker.eraser.clone(),
        metadata: broker.metadata.clone(),
        groups: broker.groups.clone(),
        journal: journal.clone(),
        clock: deps.clock.clone(),
    });
    audit_erasures(&broker, server.audit.clone());
    recheck_damaged_objects(&broker, serving);
    let services = Services {
        clock: deps.clock.clone(),
        random: deps.random.clone(),
        metadata: broker.metadata.clone(),
        partitions: broker.partitions.clone(),
        share_states: broker.share_states.clone(),
        transactions: broker.transactions.clone(),
        loggers: Arc::new(server.log_levels),
        decommissioner: Arc::new(server.operations),
        authorizer: match authorizer {
            Some(authorizer) => authorizer,
            None => Arc::new(AllowAll),
        },
        directory: directory.clone(),
        audit: server.audit,
        readers: server.readers,
        replayers: server.replayers,
        health: Some(Arc::new(server.check)),
        is_isolated: broker.is_isolated.clone(),
        links: Some(Arc::new(links.clone())),
        forwarder: deps.port.as_ref().map(|port| forwarding::forwarder(port, broker.forwarding.clone())),
    };
    let share_sessions = ShareSessions::new(broker.shares.clone());
    let apis = ApiTable::core()
        .with(ADMIN_APIS, Some(Arc::new(server.remote_admin)))
        .with(GROUP_APIS, broker.groups.clone())
        .with(SHARE_APIS, share_sessions.clone());
    let server = Server::start(settings.server.clone(), apis, listeners, services, serving);
    if let Some(port) = &deps.port {
        forwarding::serve(port, server.clone());
    }
    let measured = measured_layers(&broker, server, share_sessions, journal, links, tables, directory);
    Ok((broker, measured))
}

fn monitor(settings: &Settings, takeovers: TakeoverWatch) -> Monitor {
    let storage = settings.storage.as_ref();
    let is_mirrored = storage.is_some_and(|storage| storage.mode.copies_and_needed().is_some());
    let directories = storage.map(|storage| &storage.wal_dir).into_iter().chain([&settings.metadata_dir]);
    Monitor::new(settings.node, is_mirrored, directories.cloned().collect(), takeovers)
}

fn watch_name_servers(tasks: &TaskGroup) {
    let stopping = tasks.stopping().clone();
    tasks.spawn("name servers", OnEnd::Continue, async move {
        stopping.run_until_cancelled(Resolver::system().monitor()).await;
        Ok::<_, std::convert::Infallible>(())
    });
}

fn recheck_damaged_objects(broker: &Broker, tasks: &TaskGroup) {
    let (recovery, stopping) = (broker.recovery.clone(), tasks.stopping().clone());
    tasks.spawn("damaged objects", OnEnd::Continue, async move {
        stopping.run_until_cancelled(recovery.recheck_damaged_objects()).await;
        Ok::<_, std::convert::Infallible>(())
    });
}

/// Records each erasure that this broker completes.
fn audit_erasures(broker: &Broker, audit: Audit) {
    broker.eraser.on_erased(move |topic, erased| {
        audit.record(|| Event::erased(topic, erased.removed_ms, erased.deadline_ms));
    });
}

fn start_links(settings: &Settings, deps: &BrokerDeps, broker: &Broker) -> Links {
    let config = LinkConfig {
        sources: Arc::new(ConfigDirectory(settings.link_dir.clone())),
        options: settings.partitions.options.clone(),
        offsets_topic: (
            settings.server.offsets_topic_partitions,
            settings.server.offsets_topic_replication_factor,
        ),
        enforces_acls: settings.access.is_some(),
    };
    let parts = LinkParts {
        node: broker.node,
        epoch: broker.epoch,
        metadata: broker.metadata.clone(),
        partitions: broker.partitions.clone(),
        streams: broker.streams.clone(),
        groups: broker.groups.clone(),
        clock: deps.clock.clone(),
        random: deps.random.clone(),
    };
    let port = deps.port.as_ref().map(|port| (&port.peers, &port.listener));
    Links::start(config, parts, port, &deps.tasks.serving)
}

/// The authorizer, if the cluster's ACLs are enforced.
fn authorizer(settings: &Settings, metadata: &MetadataClient) -> Option<Arc<AclAuthorizer>> {
    let metadata = metadata.clone();
    Some(Arc::new(AclAuthorizer::new(settings.access.clone()?, Box::new(move || metadata.image()))))
}

/// The directory, if one is configured. A broker starts even while it is unavailable.
fn start_directory(settings: &Settings, clock: &Clock, tasks: &TaskGroup) -> Result<Option<Arc<Directory>>> {
    if !settings.ldap.is_on() {
        return Ok(None);
    }
    let directory = Arc::new(Directory::new(&settings.ldap, clock.clone())?);
    let (refreshed, stopping) = (Arc::clone(&directory), tasks.stopping().clone());
    tasks.spawn("directory", OnEnd::StopGroup, async move {
        stopping.run_until_cancelled(refreshed.keep_current()).await;
        Ok::<_, std::convert::Infallible>(())
    });
    Ok(Some(directory))
}

/// The layers that the metrics page reads.
fn measured_layers(
    broker: &Broker,
    server: Server,
    share_sessions: ShareSessions,
    journal: JournalMonitor,
    links: Links,
    tables: Tables,
    directory: Option<Arc<Directory>>,
) -> BrokerLayers {
    BrokerLayers {
        node: broker.node,
        groups: broker.groups.clone(),
        directory,
        links,
        tables,
        metadata: broker.metadata.clone(),
        server,
        share_sessions,
        streams: broker.streams.clone(),
        partitions: broker.partitions.clone(),
        eraser: broker.eraser.clone(),
        transactions: broker.transactions.clone(),
        journal,
        recovery: broker.recovery.clone(),
        takeovers: broker.takeovers.clone(),
    }
}

/// The task that computes the lag of the groups that this broker coordinates.
fn lag_monitor(broker: &Broker, port: Option<Port>, clock: aquifer_runtime::Clock) -> lag::LagMonitor {
    lag::LagMonitor {
        node: broker.node,
        groups: broker.groups.clone(),
        partitions: broker.partitions.clone(),
        metadata: broker.metadata.clone(),
        port,
        clock,
    }
}

/// The certificates that the node presents to clients, by listener.
fn certificates(clients: &Bound, http: Option<&http::Protection>) -> Vec<(String, Certificate)> {
    let http = http.and_then(|how| Some(("http".to_owned(), how.tls.clone()?)));
    let all = clients.certificates().into_iter().chain(http);
    all.map(|(name, tls)| (name, Certificate::Listener(tls))).collect()
}
