//! The start of a broker, phase by phase.
//!
//! Each phase is built from the previous one, so that no step can run too early:
//!
//! ```text
//!   Joined       has the metadata, and serves the WAL copies that it keeps for other brokers
//!   Recovered    has read its WAL, so damage is reported before anything changes; serves its spool; is no clone of a running broker
//!   Registered   has fenced its earlier processes; gets neither clients nor new partitions yet
//!   Writable     has recovered what those processes left in the WAL, and writes a segment of its own
//!   OpenBroker   has opened its partitions and coordinators
//!   Broker       is announced to clients
//! ```

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient, Source};
use aquifer_controller::{LoadDigest, MirrorSwap};
use aquifer_coordinator::Parts;
use aquifer_disk::Disk;
use aquifer_erasure::Eraser;
use aquifer_groups::Groups;
use aquifer_heartbeat::{Heart, Port, Pulse, serve_echo, until_network_works, until_node_id_is_free};
use aquifer_image::{Endpoint, OfferMirror, Outcome, RegisterBroker};
use aquifer_mirror::{MirrorConnector, OwnCopies, PeerCopies, Takeovers};
use aquifer_partition::Partitions;
use aquifer_rebalancing::ForwardingActivity;
use aquifer_recovery::{Recovery, RecoveryParts};
use aquifer_restore::{Restorer, RestorerParts};
use aquifer_runtime::{Clock, OnEnd, Random, TaskGroup};
use aquifer_share_state::ShareStates;
use aquifer_shares::Shares;
use aquifer_spool::{DiskCache, Spool, SpoolFiles, SpoolParts};
use aquifer_stream::{LostSpool, Mirroring, Recoverer, StoreSet, Streams, StreamsParts};
use aquifer_tier::generation::accept_store_state;
use aquifer_tier::marker::{until_answered, until_answered_or_missed};
use aquifer_transactions::Transactions;
use aquifer_types::{BrokerEpoch, ClusterId, NodeId};
use futures::future::{BoxFuture, try_join};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;
use uuid::Uuid;

use crate::clocks::ClockWatch;
use crate::config::{BrokerConfig, WalMode};
use crate::host::{Directory, Host, Opened};
use crate::load_meter::LoadMeter;
use crate::mirrors::Mirror;
use crate::progress::logging_waits;
use crate::repair::{LogDirectory, OpenLog};
use crate::self_test::SelfTest;
use crate::tasks::Tasks;
use crate::{Result, quorum, restored, unmirrored};

/// How long a start waits for all partitions to open before it serves those that are open.
const OPENING_LIMIT: Duration = Duration::from_secs(30);

/// What a broker is built from, apart from its [`Host`].
pub struct BrokerDeps {
    /// The configuration of the layers.
    pub config: BrokerConfig,
    /// The wall clock.
    pub clock: Clock,
    /// The source of randomness.
    pub random: Random,
    /// Distinguishes this process from the node's other processes.
    pub incarnation: Uuid,
    /// The internal port. A standalone node has none.
    pub port: Option<Port>,
    /// The metadata quorum.
    pub source: Source,
    /// The task groups that the layers run in.
    pub tasks: Tasks,
}

/// The layers of a running broker.
#[derive(Debug)]
pub struct Broker {
    /// `node.id`
    pub node: NodeId,
    /// The epoch of this process's registration.
    pub epoch: BrokerEpoch,
    /// The broker's view of the metadata.
    pub metadata: MetadataClient,
    /// Restore points, and the verification and change of the store.
    pub recovery: Recovery,
    /// Restores topics from kept points.
    pub restorer: Restorer,
    /// Erases removed records before their deadline.
    pub eraser: Eraser,
    /// Takeovers of dead brokers. A standalone node has none.
    pub takeovers: Option<Takeovers<PeerCopies>>,
    /// The streams that the broker writes.
    pub streams: Streams,
    /// The partitions that the broker leads. They outlive the last upload, because a stream is cut at its partition's checkpoint.
    pub partitions: Partitions,
    /// The group coordinator.
    pub groups: Groups,
    /// The share coordinator.
    pub share_states: ShareStates,
    /// The records that share groups have in flight.
    pub shares: Shares,
    /// The transaction coordinator.
    pub transactions: Transactions,
    /// Measures the broker's load and health for the active controller.
    pub load_meter: LoadMeter,
    /// The Kafka server reports forwarded requests here, and a graceful shutdown waits for them to cease.
    pub forwarding: ForwardingActivity,
    /// Whether other brokers may have taken over without this broker's knowledge.
    pub is_isolated: watch::Receiver<bool>,
    pub(crate) mirror: Option<Mirror>,
    /// A standalone node sends no heartbeats.
    pub(crate) heartbeats: Option<TaskGroup>,
}

/// A broker whose layers are open, and that clients do not know of yet.
pub struct OpenBroker<'a> {
    start: Start<'a>,
    broker: Broker,
    follows_restore: bool,
}

/// Opens the layers of a broker.
///
/// # Errors
/// The error of the first layer that cannot be opened.
pub fn open_broker<'a>(deps: &'a BrokerDeps, host: &'a dyn Host) -> BoxFuture<'a, Result<OpenBroker<'a>>> {
    Box::pin(async move {
        let start = Start { deps, host, pulse: Pulse::default() };
        let joined = start.join().await?;
        let follows_restore =
            joined.metadata.image().broker(deps.config.node).is_some_and(restored::has_never_started);
        let metadata = joined.metadata.clone();
        let (recovered, ()) = try_join(start.recover(joined), start.until_fit_to_register(&metadata)).await?;
        let registered = start.register(recovered).await?;
        let writable = start.open_streams(registered).await?;
        let broker = start.open_partitions(writable).await;
        Ok(OpenBroker { start, broker, follows_restore })
    })
}

impl<'a> OpenBroker<'a> {
    /// Registers the broker as serving, so that clients are sent to it.
    ///
    /// The caller listens before this call, and answers requests only after it. An earlier Metadata response could list no brokers,
    /// and some clients cache that for a minute.
    ///
    /// # Errors
    /// The quorum rejected the registration.
    pub fn announce(self) -> BoxFuture<'a, Result<Broker>> {
        Box::pin(async move {
            let BrokerDeps { config, port, .. } = self.start.deps;
            let endpoints = config.endpoints.iter().chain(port.as_ref().map(|port| &port.endpoint));
            let serving = self.start.registration(endpoints.cloned().collect());
            self.start.propose_registration(&self.broker.metadata, serving).await?;
            if self.follows_restore {
                restored::until_all_announced(&self.broker.metadata).await;
            }
            Ok(self.broker)
        })
    }
}

struct Start<'a> {
    deps: &'a BrokerDeps,
    host: &'a dyn Host,
    pulse: Pulse,
}

struct Joined {
    metadata: MetadataClient,
    cluster: ClusterId,
    mirror: Option<Mirror>,
}

struct Recovered {
    joined: Joined,
    stores: StoreSet,
    spool: Option<SpoolFiles>,
    cache: Option<DiskCache>,
    disk: Arc<dyn Disk>,
    /// `None` if acknowledged records do not depend on the WAL. It is then opened once the metadata shows whether it is needed.
    wal: Option<OpenLog<aquifer_wal::Opened>>,
}

struct Registered {
    joined: Joined,
    stores: StoreSet,
    spool: Option<SpoolFiles>,
    cache: Option<DiskCache>,
    epoch: BrokerEpoch,
    heartbeats: Option<TaskGroup>,
    wal: OpenLog<aquifer_wal::Opened>,
}

struct Writable {
    joined: Joined,
    disk: Arc<dyn Disk>,
    epoch: BrokerEpoch,
    heartbeats: Option<TaskGroup>,
    takeovers: Option<Takeovers<PeerCopies>>,
    streams: Streams,
    digests: watch::Sender<LoadDigest>,
}

/// The phases.
impl Start<'_> {
    async fn join(&self) -> Result<Joined> {
        let BrokerDeps { random, port, source, tasks, .. } = self.deps;
        let defaults = ClientConfig::default();
        let config = ClientConfig { form_limit: defaults.form_limit.filter(|_| port.is_none()), ..defaults };
        let metadata = MetadataClient::start(source.clone(), config, random, &tasks.storing);
        let metadata =
            self.waiting_for_quorum("the current metadata from the quorum leader", metadata).await?;
        let cluster = metadata.image().cluster_id().expect("the client waits until there is a cluster");
        self.host.opened(Opened::Metadata(&metadata));
        let mirror = match port {
            Some(port) => {
                let client = metadata.clone();
                serve_echo(port, move || client.image());
                let opening = Mirror::open(self.deps, self.host, port, &metadata);
                logging_waits("the recovery of the WAL mirror", String::new, opening).await?
            }
            None => None,
        };
        self.watch_clock(metadata.clone()).await;
        Ok(Joined { metadata, cluster, mirror })
    }

    async fn recover(&self, joined: Joined) -> Result<Recovered> {
        let config = &self.deps.config;
        let (stores, image) = (self.host.open_stores().await?, joined.metadata.image());
        stores.check_complete(&image)?;
        stores.identify(&image).await;
        self.host.opened(Opened::Stores(&stores));
        let disk = self.host.open_disk(Directory::Wal).await?;
        let wal = match config.mode {
            WalMode::Local | WalMode::Mirror | WalMode::MirrorFast => {
                let opening = self.open_wal(&joined, disk.clone(), false);
                Some(logging_waits("the recovery of the WAL", String::new, opening).await?)
            }
            WalMode::Object => None,
        };
        // The WAL comes first, because it rejects the directory of another node or cluster.
        let cache = crate::spool::open_cache(self.deps, self.host).await;
        let spool = crate::spool::open(self.deps, self.host, joined.cluster, &image, cache.clone()).await?;
        if wal.as_ref().is_none_or(|wal| wal.log.blank) {
            let (store, limit) = (stores.current(&image), config.streams.store_wait);
            match spool.as_ref().is_some_and(|files| files.limit_bytes() > 0) {
                true => _ = until_answered_or_missed(store, &joined.metadata, limit).await?,
                false => until_answered(store, limit).await?,
            }
        }
        Ok(Recovered { joined, stores, spool, cache, disk, wal })
    }

    async fn register(&self, recovered: Recovered) -> Result<Registered> {
        let Recovered { joined, stores, spool, cache, disk, wal } = recovered;
        let BrokerDeps { config, port, source, tasks, .. } = self.deps;
        let metadata = &joined.metadata;
        // A standalone node has no peer that could send clients here too early.
        let endpoints = match port {
            Some(port) => vec![port.endpoint.clone()],
            None => config.endpoints.clone(),
        };
        let epoch = self.propose_registration(metadata, self.registration(endpoints).starting()).await?;
        let heartbeats = port.clone().map(|port| {
            let heartbeats = tasks.storing.child();
            let (source, metadata, interval) = (source.clone(), metadata.clone(), config.heartbeat_interval);
            Heart { port, source, metadata, epoch, interval, pulse: self.pulse.clone() }.start(&heartbeats);
            propagate_failure(&heartbeats, &tasks.storing);
            heartbeats
        });
        // Before the registration, the image may still list replicas that were deleted after their upload.
        if let Some(files) = &spool
            && wal.as_ref().is_some_and(|wal| !wal.log.blank)
        {
            files.report_lost(&metadata.image(), config.node).await;
        }
        let wal = match wal {
            Some(wal) => wal,
            None => {
                // An earlier process may have run in another mode, and acknowledged the records of the segments that it listed.
                let disposable = metadata.image().segments_of(config.node).next().is_none();
                self.open_wal(&joined, disk, disposable).await?
            }
        };
        Ok(Registered { joined, stores, spool, cache, epoch, heartbeats, wal })
    }

    async fn open_streams(&self, registered: Registered) -> Result<Writable> {
        let Registered { joined, stores, spool, cache, epoch, heartbeats, wal } = registered;
        let OpenLog { log: wal, disk, disk_id, damage } = wal;
        let BrokerDeps { config, clock, port, tasks, .. } = self.deps;
        let (node, metadata) = (config.node, &joined.metadata);
        accept_store_state(&config.streams, &stores, metadata, (node, epoch)).await;
        let spool = self.start_spool(spool, cache, metadata, epoch).await?;
        let (mut takeovers, digests) = (None, watch::Sender::default());
        if let Some(port) = port {
            self.offer_mirror(&joined, epoch).await?;
            let left = OwnCopies::new(node, disk_id, &wal, damage);
            let recoverer = Recoverer {
                copies: PeerCopies::new(port.peers.clone(), left.clone()),
                metadata: metadata.clone(),
                stores: stores.clone(),
                // A single spool replica would make the records of mirrored segments less durable than they were.
                spool: spool.clone().filter(|_| config.mode != WalMode::Local),
                clock: clock.clone(),
                node,
                broker_epoch: epoch,
                describe: aquifer_partition::describe,
                partitions_per_entry: config.streams.takeover_partitions,
                loads: digests.subscribe(),
            };
            let started = takeovers.insert(Takeovers::start(recoverer, &tasks.storing));
            self.host.opened(Opened::Takeovers(started));
            let what = "the recovery of the WAL segments of its previous process";
            logging_waits(what, String::new, started.recover_own()).await?;
            left.forget();
        }
        let parts = StreamsParts {
            mirroring: self.mirroring(),
            wal,
            stores,
            spool,
            metadata: metadata.clone(),
            node,
            broker_epoch: epoch,
            disk: disk_id,
            describe: aquifer_partition::describe,
            clock: clock.clone(),
            tasks: tasks.storing.clone(),
        };
        let opening = Streams::open(config.streams.clone(), parts);
        let streams = self.waiting_for_quorum("the object store and its first WAL segment", opening).await?;
        aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
        if config.streams.accept_blank_wal {
            streams.give_up(LostSpool::Own, aquifer_partition::filler).await?;
        }
        if let Some(port) = port {
            crate::tails::exchange(&streams, port);
        }
        self.host.opened(Opened::Streams(&streams));
        Ok(Writable { joined, disk, epoch, heartbeats, takeovers, streams, digests })
    }

    async fn open_partitions(&self, writable: Writable) -> Broker {
        let Writable {
            joined: Joined { metadata, mirror, .. },
            disk,
            epoch,
            heartbeats,
            takeovers,
            streams,
            digests,
        } = writable;
        let BrokerDeps { config, clock, random, port, tasks, .. } = self.deps;
        let node = config.node;
        let partitions = Partitions::start(
            config.partitions.clone(),
            streams.clone(),
            metadata.clone(),
            clock.clone(),
            &tasks.storing,
        );
        let parts = Parts {
            node,
            partitions: partitions.clone(),
            metadata: metadata.clone(),
            clock: clock.clone(),
            random: random.clone(),
        };
        let port = port.as_ref().map(|port| (&port.peers, &port.listener));
        let share_states = ShareStates::start(
            config.groups.options.share_state.clone(),
            parts.clone(),
            port,
            &tasks.serving,
        );
        let groups =
            Groups::start(config.groups.clone(), parts.clone(), share_states.clone(), port, &tasks.serving);
        let shares =
            Shares::start(config.shares.clone(), parts.clone(), share_states.clone(), port, &tasks.serving);
        let transactions =
            Transactions::start(config.transactions.clone(), parts, groups.clone(), port, &tasks.serving);
        logging_waits("its partitions to open", String::new, until_open(&partitions)).await;
        let load_meter = LoadMeter::new(metadata.clone(), partitions.clone(), streams.clone());
        if let Some((_, listener)) = port {
            load_meter.watch_vitals(disk, &tasks.serving);
            SelfTest { streams: streams.clone(), metadata: metadata.clone(), pulse: self.pulse.clone() }
                .start(&tasks.serving);
            let (meter, owner) = (load_meter.clone(), streams.clone());
            let swap = move |swap: MirrorSwap| owner.replace_mirror(swap.segment, swap.leaving, swap.joining);
            aquifer_rebalancing::serve(listener, digests, move || meter.report(), swap);
        }
        let recovery = RecoveryParts {
            journal: config.journal.clone(),
            streams_config: config.streams.clone(),
            streams: streams.clone(),
            metadata: metadata.clone(),
            clock: clock.clone(),
            random: random.clone(),
        };
        let recovery = Recovery::start(recovery, &tasks.serving);
        let restorer = RestorerParts {
            journal: config.journal.clone(),
            partitions: config.partitions.clone(),
            tier: streams.tier().clone(),
            recovery: recovery.clone(),
            random: random.clone(),
        };
        let restorer = Restorer::start(restorer, &tasks.serving);
        let copies = mirror.as_ref().map(|mirror| mirror.server.store().clone());
        let eraser = Eraser::start(
            streams.clone(),
            partitions.clone(),
            copies,
            self.host.set_aside_paths(),
            &tasks.serving,
        );
        Broker {
            node,
            epoch,
            metadata,
            recovery,
            restorer,
            eraser,
            takeovers,
            streams,
            partitions,
            groups,
            share_states,
            shares,
            transactions,
            load_meter,
            forwarding: ForwardingActivity::default(),
            is_isolated: self.pulse.is_isolated.subscribe(),
            mirror,
            heartbeats,
        }
    }
}

/// The steps of the phases.
impl Start<'_> {
    async fn waiting_for_quorum<F: Future>(&self, what: &str, step: F) -> F::Output {
        logging_waits(what, || quorum::describe(&self.deps.source), step).await
    }

    async fn until_fit_to_register(&self, metadata: &MetadataClient) -> Result<()> {
        const UNIQUE: &str =
            "the fencing of another process with this node.id, which does not respond to this host";
        const NETWORK: &str = "large messages to reach the other nodes again (check the MTU, the routes and the firewall of this host)";
        let Some(port) = &self.deps.port else { return Ok(()) };
        self.waiting_for_quorum("the current metadata from the quorum leader", metadata.wait_until_current())
            .await;
        logging_waits(NETWORK, String::new, until_network_works(port, &self.deps.source, metadata)).await;
        Ok(logging_waits(UNIQUE, String::new, until_node_id_is_free(port, metadata)).await?)
    }

    /// No layer may read the clock before it has been compared with those of other nodes.
    async fn watch_clock(&self, metadata: MetadataClient) {
        let BrokerDeps { config, clock, port, source, tasks, .. } = self.deps;
        let (clock, port, source) = (clock.clone(), port.clone(), source.clone());
        let image = Box::new(move || metadata.image());
        ClockWatch { clock, port, source, image, hold: config.clock_hold }.start(&tasks.storing).await;
    }

    fn registration(&self, endpoints: Vec<Endpoint>) -> RegisterBroker {
        let BrokerDeps { config, incarnation, .. } = self.deps;
        RegisterBroker::new(config.node, *incarnation, endpoints, config.rack.clone())
            .with_weight(config.weight)
    }

    /// On a standalone node, a failed proposal is an error. In a cluster it is retried, because the other controllers may still be
    /// starting. The incarnation makes a retry harmless.
    async fn propose_registration(
        &self,
        metadata: &MetadataClient,
        registration: RegisterBroker,
    ) -> Result<BrokerEpoch> {
        const WHAT: &str = "the registration of this broker";
        let registration = self.host.registration(registration);
        let registered = async {
            Result::Ok(match &self.deps.port {
                None => metadata.propose(registration).await?,
                Some(_) => {
                    metadata.wait_until_current().await;
                    metadata.propose_until_known(registration, WHAT).await?
                }
            })
        };
        match self.waiting_for_quorum(WHAT, registered).await? {
            Outcome::BrokerRegistered { epoch } => Ok(epoch),
            other => Err(format!("unexpected response to the registration of this broker: {other:?}").into()),
        }
    }

    async fn open_wal(
        &self,
        joined: &Joined,
        disk: Arc<dyn Disk>,
        disposable: bool,
    ) -> Result<OpenLog<aquifer_wal::Opened>> {
        let (deps, host, metadata) = (self.deps, self.host, &joined.metadata);
        let config = unmirrored::wal_config(deps, metadata, disposable).await?;
        let directory = LogDirectory { directory: Directory::Wal, deps, host, metadata };
        let mut wal = directory
            .open(disk, |disk, identity| Box::pin(aquifer_wal::open(config.clone(), disk, identity)))
            .await?;
        unmirrored::check(deps, metadata, &mut wal.log)?;
        if let Some(finding) = &wal.log.damage {
            wal.damage.report(finding);
        }
        Ok(wal)
    }

    async fn start_spool(
        &self,
        files: Option<SpoolFiles>,
        cache: Option<DiskCache>,
        metadata: &MetadataClient,
        broker_epoch: BrokerEpoch,
    ) -> Result<Option<Spool>> {
        let BrokerDeps { config, port, tasks, .. } = self.deps;
        let Some(settings) = &config.spool else { return Ok(None) };
        let parts = SpoolParts {
            files,
            cache,
            peers: port.as_ref().map(|port| port.peers.clone()),
            metadata: metadata.clone(),
            node: config.node,
            broker_epoch,
            min_copies: if config.mode == WalMode::Local { 1 } else { settings.min_copies },
            accept_missing: config.streams.accept_blank_wal,
            tasks: tasks.storing.clone(),
        };
        Ok(Some(Spool::start(parts).await?))
    }

    /// Lets other brokers choose this broker's disk for their segments, unless the disk may be lost.
    async fn offer_mirror(&self, joined: &Joined, broker_epoch: BrokerEpoch) -> Result<()> {
        let config = &self.deps.config;
        if let Some(mirror) = &joined.mirror
            && config.mode != WalMode::Object
        {
            mirror.server.registered(broker_epoch);
            let offer = OfferMirror { node: config.node, broker_epoch, disk: mirror.disk };
            joined
                .metadata
                .propose_until_known(offer, "the registration of this broker as a WAL mirror")
                .await?;
        }
        Ok(())
    }

    /// How this broker's own segments are mirrored.
    fn mirroring(&self) -> Option<Mirroring> {
        let BrokerDeps { config, port, tasks, .. } = self.deps;
        let (copies, needed) = config.mode.copies_and_needed()?;
        let connector = MirrorConnector::new(port.as_ref()?.peers.clone(), tasks.storing.clone());
        let probes = connector.clone();
        let connect = Arc::new(move |segment, member, acks| connector.connect(segment, member, acks));
        let responds = Arc::new(move |member| probes.responds(member));
        Some(Mirroring { copies, min_copies: config.min_copies, needed, connect, responds: Some(responds) })
    }
}

/// Stops `parent` when `heartbeats` fail: a broker that is fenced must not continue.
fn propagate_failure(heartbeats: &TaskGroup, parent: &TaskGroup) {
    let (heartbeats, stopping) = (heartbeats.clone(), parent.stopping().clone());
    parent.spawn("heartbeats watch", OnEnd::StopGroup, async move {
        tokio::select! {
            biased;
            () = stopping.cancelled() => Ok(()),
            () = heartbeats.stopping().cancelled() => heartbeats.failure().map_or(Ok(()), |failure| Err(failure.reason)),
        }
    });
}

/// Waits until every partition is open, or until waiting longer would only keep the healthy partitions from their clients.
async fn until_open(partitions: &Partitions) {
    let mut changes = partitions.changes();
    let all_open = async { while !partitions.all_open() && changes.changed().await.is_ok() {} };
    if timeout(OPENING_LIMIT, all_open).await.is_err() {
        warn!(
            "starting to serve although some partitions are not open yet; their clients receive retriable errors"
        );
    }
}
