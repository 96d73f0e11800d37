//! The start of a broker, phase by phase.
//!
//! Each phase is made from the one before it, so that no step can come too early:
//!
//! ```text
//!   Joined       knows the metadata, and keeps copies for others
//!   Recovered    has read its WAL: damage is told before anything is changed. Others read from its spool
//!   Registered   its earlier processes are fenced; nobody sends clients here yet, and nothing new is given to this one
//!   Writable     has ended what they left in the WAL, and writes a segment of its own
//!   Open         its partitions and groups answer
//!   Broker       listens, and only then clients are told of it
//! ```

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{AclAuthorizer, AllowAll, Authorizer};
use aquifer_audit::Audit;
use aquifer_client::{ClientConfig, MetadataClient, Source};
use aquifer_coordinator::Parts;
use aquifer_disk::{Disk, DiskOptions};
use aquifer_groups::Groups;
use aquifer_heartbeat::{Heart, Port};
use aquifer_image::{Image, Outcome, RegisterBroker};
use aquifer_mirror::{OwnCopies, PeerCopies, Takeovers};
use aquifer_objects::Store;
use aquifer_partition::Partitions;
use aquifer_runtime::{Clock, OnEnd, Pool, Random, TaskGroup};
use aquifer_server::{Server, Services};
use aquifer_spool::{Spool, SpoolFiles, SpoolParts};
use aquifer_stream::{LostSpool, Streams, StreamsParts};
use aquifer_transactions::Transactions;
use aquifer_types::{BrokerEpoch, ClusterId, DiskId};
use aquifer_wal::{Identity, WalConfig};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;
use uuid::Uuid;

use crate::admin::{OpenLayers, Operators};
use crate::disk_id;
use crate::listeners::Bound;
use crate::log_levels::LogLevels;
use crate::metrics::BrokerLayers;
use crate::mirrors::{Mirrors, identity};
use crate::node::{Attempt, Broker};
use crate::options::{Settings, StorageSettings, WalMode};
use crate::port;
use crate::self_check::SelfCheck;
use crate::waiting::told;

/// How long recovery of the partitions may take before the others are served all the same.
const OPENING_LIMIT: Duration = Duration::from_secs(30);

/// Below `wal.dir`.
const SPOOL: &str = "spool";

/// What a broker is made from.
pub(crate) struct Ground {
    pub(crate) settings: Settings,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) audit: Audit,
    /// Tells this process from the node's others.
    pub(crate) incarnation: Uuid,
    /// The way to the other nodes, in a cluster.
    pub(crate) port: Option<Port>,
    pub(crate) source: Source,
    /// Threads of connections that fetch.
    pub(crate) readers: Pool,
    pub(crate) log_levels: Arc<LogLevels>,
    pub(crate) operators: Operators,
    /// For the operator's way in, which is open before the broker serves.
    pub(crate) tell_takeovers: watch::Sender<Option<Takeovers<PeerCopies>>>,
    pub(crate) open: OpenLayers,
    pub(crate) check: SelfCheck,
    /// Server and groups.
    pub(crate) serving: TaskGroup,
    /// Everything below them.
    pub(crate) storing: TaskGroup,
}

struct Joined {
    metadata: MetadataClient,
    cluster: ClusterId,
    mirrors: Option<Mirrors>,
}

struct Recovered {
    joined: Joined,
    store: Store,
    spool: Option<SpoolFiles>,
    disk: Arc<dyn Disk>,
    disk_id: DiskId,
    identity: Identity,
    /// Absent if acknowledged records do not depend on it: then it is opened when it is known whether it is needed.
    wal: Option<aquifer_wal::Opened>,
}

struct Registered {
    joined: Joined,
    store: Store,
    spool: Option<SpoolFiles>,
    disk_id: DiskId,
    epoch: BrokerEpoch,
    beating: Option<TaskGroup>,
    wal: aquifer_wal::Opened,
}

struct Writable {
    joined: Joined,
    store: Store,
    epoch: BrokerEpoch,
    beating: Option<TaskGroup>,
    takeovers: Option<Takeovers<PeerCopies>>,
    streams: Streams,
}

struct Open {
    writable: Writable,
    partitions: Partitions,
    groups: Groups,
    transactions: Transactions,
}

impl Ground {
    /// Starts the broker; it serves clients when this returns.
    ///
    /// # Errors
    /// The first layer that refuses, with what to do.
    pub(crate) async fn start_broker(self, bound: Bound) -> Attempt<(Broker, BrokerLayers)> {
        let joined = Joined::start(&self).await?;
        let recovered = joined.recover(&self).await?;
        let registered = recovered.register(&self, &bound).await?;
        let writable = registered.open_streams(&self).await?;
        let open = writable.open_partitions(&self).await;
        open.serve(self, bound).await
    }

    fn storage(&self) -> &StorageSettings {
        self.settings.storage.as_ref().expect("a broker's settings have it")
    }

    /// What is known of the way to the quorum, for who waits for it.
    fn standing(&self) -> String {
        port::standing(&self.source)
    }

    /// Registers this process. Alone, what stands in the way is an error; in a cluster it is waited out, as when the other
    /// controllers are still starting. Repeating it changes nothing: the incarnation tells.
    async fn register(
        &self,
        metadata: &MetadataClient,
        registration: RegisterBroker,
    ) -> Attempt<BrokerEpoch> {
        const WHAT: &str = "the registration of this broker";
        let registered = async {
            Attempt::Ok(match &self.port {
                None => metadata.propose(registration).await?,
                Some(_) => metadata.propose_until_known(registration, WHAT).await?,
            })
        };
        match told(WHAT, || self.standing(), registered).await? {
            Outcome::BrokerRegistered { epoch } => Ok(epoch),
            other => Err(format!("the quorum answered the registration with {other:?}").into()),
        }
    }

    /// Opens the spool's directory, and serves it to other brokers. One whose disk may be lost takes nothing new, and has a spool only if
    /// an earlier process began it, in another mode.
    async fn open_spool(&self, cluster: ClusterId) -> Attempt<Option<SpoolFiles>> {
        let storage = self.storage();
        let directory = storage.wal_dir.join(SPOOL);
        let mut config = storage.spool.clone().with_reserve_for(storage.streams.unoffloaded_max_bytes);
        if storage.mode == WalMode::Object {
            if !directory.exists() {
                return Ok(None);
            }
            config.size_bytes = Some(0);
        }
        let disk = aquifer_disk::open(&directory, &DiskOptions { engine: storage.engine }).await?;
        let files = SpoolFiles::open(&config, disk, cluster).await?;
        if let Some(port) = &self.port {
            aquifer_spool::serve(&files, &port.listener);
        }
        Ok(Some(files))
    }

    async fn open_wal(
        &self,
        disk: Arc<dyn Disk>,
        identity: Identity,
        metadata: &MetadataClient,
        disposable: bool,
    ) -> Attempt<aquifer_wal::Opened> {
        let config = WalConfig {
            disposable,
            needed: aquifer_stream::not_offloaded(&metadata.image()),
            ..self.storage().wal.clone()
        };
        Ok(aquifer_wal::open(config, disk, identity).await?)
    }
}

impl Joined {
    async fn start(ground: &Ground) -> Attempt<Self> {
        let Ground { settings, random, port, source, storing, .. } = ground;
        let defaults = ClientConfig::default();
        let config = ClientConfig { form_limit: defaults.form_limit.filter(|_| port.is_none()), ..defaults };
        let metadata = MetadataClient::start(source.clone(), config, random, storing);
        let metadata =
            told("the metadata, as the quorum's leader has it", || ground.standing(), metadata).await?;
        let cluster = metadata.image().cluster_id().expect("the client waits until there is a cluster");
        tell_strangers(settings, &metadata.image());
        ground.open.metadata.set(metadata.clone());
        let mirrors = match port {
            Some(port) => {
                let who = (settings.node, cluster);
                let opening = Mirrors::open(port, who, ground.storage(), &metadata, random, storing);
                Some(told("the copies that are kept for others", String::new, opening).await?)
            }
            None => None,
        };
        Ok(Self { metadata, cluster, mirrors })
    }

    async fn recover(self, ground: &Ground) -> Attempt<Recovered> {
        let Ground { settings, clock, random, open, .. } = ground;
        let storage = ground.storage();
        let store =
            aquifer_objects::open(&storage.url, &storage.store, clock.clone(), random.clone()).await?;
        open.store.set(store.clone());
        let disk = aquifer_disk::open(&storage.wal_dir, &DiskOptions { engine: storage.engine }).await?;
        let disk_id = disk_id::of(&storage.wal_dir, random)?;
        let identity = identity(self.cluster, disk_id, settings.node);
        let wal = match storage.mode {
            WalMode::Local | WalMode::Mirror | WalMode::MirrorFast => {
                let opening = ground.open_wal(disk.clone(), identity, &self.metadata, false);
                Some(told("the recovery of the WAL", String::new, opening).await?)
            }
            WalMode::Object => None,
        };
        // After the WAL, which refuses the directory of another node or cluster.
        let spool = ground.open_spool(self.cluster).await?;
        if wal.as_ref().is_none_or(|wal| wal.blank) {
            let limit = storage.streams.store_wait;
            match spool.as_ref().is_some_and(|files| files.limit_bytes() > 0) {
                true => _ = aquifer_stream::until_answered_or_missed(&store, &self.metadata, limit).await?,
                false => aquifer_stream::until_answered(&store, limit).await?,
            }
        }
        Ok(Recovered { joined: self, store, spool, disk, disk_id, identity, wal })
    }
}

impl Recovered {
    async fn register(self, ground: &Ground, bound: &Bound) -> Attempt<Registered> {
        let Self { joined, store, spool, disk, disk_id, identity, wal } = self;
        let Ground { settings, incarnation, source, storing, .. } = ground;
        let metadata = &joined.metadata;
        // Alone there is nobody who could send clients here.
        let reached_at = match &ground.port {
            Some(port) => vec![port.endpoint.clone()],
            None => bound.endpoints(),
        };
        let starting = RegisterBroker::new(settings.node, *incarnation, reached_at, settings.rack.clone());
        let epoch = ground.register(metadata, starting.starting()).await?;
        let beating = ground.port.clone().map(|port| {
            let tasks = storing.child();
            let (source, metadata, interval) = (source.clone(), metadata.clone(), settings.cluster.heartbeat);
            Heart { port, source, metadata, epoch, interval }.start(&tasks);
            stop_with(&tasks, storing);
            tasks
        });
        let wal = match wal {
            Some(wal) => wal,
            None => {
                // Earlier processes may have run in another mode: what they list, they acknowledged.
                let disposable = metadata.image().segments_of(settings.node).next().is_none();
                ground.open_wal(disk, identity, metadata, disposable).await?
            }
        };
        Ok(Registered { joined, store, spool, disk_id, epoch, beating, wal })
    }
}

impl Registered {
    async fn open_streams(self, ground: &Ground) -> Attempt<Writable> {
        let Self { joined, store, spool, disk_id, epoch, beating, wal } = self;
        let Ground { settings, clock, storing, tell_takeovers, .. } = ground;
        let (storage, metadata) = (ground.storage(), &joined.metadata);
        aquifer_stream::accept_store_state(&storage.streams, &store, metadata, (settings.node, epoch)).await;
        let accepts_loss = storage.streams.accept_blank_wal;
        let spool = Spool::start(SpoolParts {
            files: spool,
            peers: ground.port.as_ref().map(|port| port.peers.clone()),
            metadata: metadata.clone(),
            node: settings.node,
            broker_epoch: epoch,
            min_copies: if storage.mode == WalMode::Local { 1 } else { storage.min_copies },
            accept_missing: accepts_loss,
            tasks: storing.clone(),
        });
        let spool = spool.await?;
        let (mut takeovers, mut mirroring) = (None, None);
        if let Some(mirrors) = &joined.mirrors {
            mirrors.offer(storage, metadata, epoch).await?;
            let left = OwnCopies::new(settings.node, disk_id, &wal.recovered);
            // With one copy it would make the records of mirrored segments less safe than they were.
            let parks = (storage.mode != WalMode::Local).then_some(&spool);
            let ending =
                mirrors.take_over(left, (metadata, &store, parks, clock), epoch, tell_takeovers, storing);
            takeovers =
                Some(told("the end of what its last process left in the WAL", String::new, ending).await?);
            mirroring = mirrors.mirroring(storage, storing);
        }
        let parts = StreamsParts {
            mirroring,
            wal,
            store: store.clone(),
            spool: Some(spool),
            metadata: metadata.clone(),
            node: settings.node,
            broker_epoch: epoch,
            disk: disk_id,
            describe: aquifer_partition::describe,
            clock: clock.clone(),
            tasks: storing.clone(),
        };
        let opening = Streams::open(storage.streams.clone(), parts);
        let streams =
            told("the store and its first segment of the WAL", || ground.standing(), opening).await?;
        if accepts_loss {
            streams.give_up(LostSpool::Own, aquifer_partition::filler).await?;
        }
        ground.open.store.set_streams(streams.clone());
        Ok(Writable { joined, store, epoch, beating, takeovers, streams })
    }
}

impl Writable {
    async fn open_partitions(self, ground: &Ground) -> Open {
        let Ground { settings, clock, random, serving, storing, .. } = ground;
        let metadata = &self.joined.metadata;
        let partitions = Partitions::start(
            settings.partitions.clone(),
            self.streams.clone(),
            metadata.clone(),
            clock.clone(),
            storing,
        );
        let parts = Parts {
            node: settings.node,
            partitions: partitions.clone(),
            metadata: metadata.clone(),
            clock: clock.clone(),
            random: random.clone(),
        };
        let port = ground.port.as_ref().map(|port| (&port.peers, &port.listener));
        let groups = Groups::start(settings.groups.clone(), parts.clone(), port, serving);
        let transactions =
            Transactions::start(settings.transactions.clone(), parts, groups.clone(), port, serving);
        told("the partitions that it leads", String::new, until_open(&partitions)).await;
        Open { writable: self, partitions, groups, transactions }
    }
}

impl Open {
    async fn serve(self, ground: Ground, bound: Bound) -> Attempt<(Broker, BrokerLayers)> {
        let Self { writable, partitions, groups, transactions } = self;
        let Writable { joined: Joined { metadata, mirrors, .. }, store, epoch, beating, takeovers, streams } =
            writable;
        let services = Services {
            clock: ground.clock.clone(),
            random: ground.random.clone(),
            metadata: metadata.clone(),
            partitions: partitions.clone(),
            groups: groups.clone(),
            transactions: transactions.clone(),
            loggers: ground.log_levels.clone(),
            decommissioner: Arc::new(ground.operators.clone()),
            authorizer: authorizer(&ground.settings, &metadata),
            audit: ground.audit.clone(),
            readers: ground.readers.clone(),
            health: Some(Arc::new(ground.check.clone())),
        };
        let (settings, endpoints) = (&ground.settings, bound.endpoints());
        // Whoever connects now waits a moment. Answered before the cluster knows that this broker serves, it would be told of a cluster
        // without brokers, and some clients believe that for a minute.
        let listeners = bound.listen(&ground.serving)?;
        let kafka = format!("{}:{}", endpoints[0].host, endpoints[0].port);
        let reached_at = endpoints.into_iter().chain(ground.port.as_ref().map(|port| port.endpoint.clone()));
        let (node, rack) = (settings.node, settings.rack.clone());
        let serving = RegisterBroker::new(node, ground.incarnation, reached_at.collect(), rack);
        ground.register(&metadata, serving).await?;
        let server = Server::start(settings.server.clone(), listeners, services, &ground.serving);
        let layers = BrokerLayers {
            metadata: metadata.clone(),
            server,
            streams: streams.clone(),
            partitions: partitions.clone(),
            transactions: transactions.clone(),
            store,
            takeovers,
        };
        let node = node.get();
        let broker = Broker {
            node,
            streams,
            partitions,
            groups,
            transactions,
            metadata,
            epoch,
            mirrors,
            beating,
            kafka,
        };
        Ok((broker, layers))
    }
}

/// Says which of `cluster.first.users` cannot log in, because the cluster was there before them.
fn tell_strangers(settings: &Settings, image: &Image) {
    let scram = &image.security().scram;
    for user in &settings.first_users {
        if !scram.contains_key(&(user.name.clone(), user.mechanism as i8)) {
            warn!(
                user = user.name,
                "cluster.first.users names somebody whom this cluster does not have: it is read only when a cluster is founded; \
                 `aquifer access apply` makes users later"
            );
        }
    }
}

/// Decides by the cluster's ACLs, if the operator wants that.
fn authorizer(settings: &Settings, metadata: &MetadataClient) -> Arc<dyn Authorizer> {
    let Some(rules) = &settings.access else { return Arc::new(AllowAll) };
    let metadata = metadata.clone();
    Arc::new(AclAuthorizer::new(rules.clone(), Box::new(move || metadata.image())))
}

/// Carries a failure of `tasks` over to `group`: a node whose heart fails stops.
fn stop_with(tasks: &TaskGroup, group: &TaskGroup) {
    let (tasks, stopping) = (tasks.clone(), group.stopping().clone());
    group.spawn("heartbeats watch", OnEnd::StopGroup, async move {
        tokio::select! {
            () = stopping.cancelled() => Ok(()),
            () = tasks.stopping().cancelled() => tasks.failure().map_or(Ok(()), |failure| Err(failure.reason)),
        }
    });
}

/// Waits until every partition is open, or until waiting would only keep the healthy ones from their clients.
async fn until_open(partitions: &Partitions) {
    let mut changes = partitions.changes();
    let all_open = async { while !partitions.all_open() && changes.changed().await.is_ok() {} };
    if timeout(OPENING_LIMIT, all_open).await.is_err() {
        warn!("serving although some partitions are not open yet; their clients are told to retry");
    }
}
