//! One node: opens the layers from the bottom up, and stops them from the top down.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use aquifer_audit::Audit;
use aquifer_client::{MetadataClient, Source};
use aquifer_groups::Groups;
use aquifer_heartbeat::Port;
use aquifer_partition::Partitions;
use aquifer_quorum::Quorum;
use aquifer_runtime::{Clock, Failure, Pool, Random, TaskGroup};
use aquifer_stream::Streams;
use aquifer_transactions::Transactions;
use aquifer_types::{BrokerEpoch, NodeId};
use tokio::sync::watch;
use tracing::info;

use crate::admin::{self, OpenLayers};
use crate::console::ConsoleHost;
use crate::health::{BrokerHealth, GrowingHealth, NodeHealth, watch_readiness};
use crate::http;
use crate::lag;
use crate::listeners::{Bound, bind_http};
use crate::log_levels::LogLevels;
use crate::metrics::{Certificate, Page};
use crate::mirrors::Mirrors;
use crate::options::Settings;
use crate::port;
use crate::self_check::SelfCheck;
use crate::start::Ground;
use crate::waiting::told;

/// How long requests in progress may take to end after the stop began.
pub(crate) const SERVING_STOP_LIMIT: Duration = Duration::from_secs(10);

pub(crate) type Attempt<T> = Result<T, Box<dyn Error>>;

/// A running node.
pub(crate) struct Node {
    /// Server, groups and HTTP: what clients see.
    pub(crate) serving: TaskGroup,
    /// Partitions, streams, WAL and the metadata follower.
    pub(crate) storing: TaskGroup,
    /// The quorum's member.
    pub(crate) deciding: TaskGroup,
    /// The member of the quorum, on a controller.
    pub(crate) quorum: Option<Quorum>,
    /// Absent on a node that is a controller only.
    pub(crate) broker: Option<Broker>,
    http: Option<String>,
    /// To the end: connections of the store that a read made are of these threads, and the last uploads use them.
    _readers: Pool,
}

/// What a broker has beside the quorum.
pub(crate) struct Broker {
    pub(crate) node: u32,
    pub(crate) streams: Streams,
    /// Kept until the streams are offloaded: a stream is cut at its partition's checkpoint.
    pub(crate) partitions: Partitions,
    pub(crate) groups: Groups,
    pub(crate) transactions: Transactions,
    pub(crate) metadata: MetadataClient,
    pub(crate) epoch: BrokerEpoch,
    /// Copies that it keeps for others, in a cluster.
    pub(crate) mirrors: Option<Mirrors>,
    /// Its heartbeats, in a cluster.
    pub(crate) beating: Option<TaskGroup>,
    /// Where clients connect first.
    pub(crate) kafka: String,
}

impl Broker {
    /// Who tells how far groups are behind.
    fn watch_lag(&self, port: Option<Port>) -> lag::Watch {
        lag::Watch {
            node: NodeId(self.node),
            groups: self.groups.clone(),
            partitions: self.partitions.clone(),
            metadata: self.metadata.clone(),
            port,
        }
    }
}

impl Node {
    /// Starts a node and returns when clients are served.
    ///
    /// # Errors
    /// The first layer that refuses, with what to do. Nothing is left running.
    pub(crate) async fn start(settings: Settings, log_levels: LogLevels) -> Attempt<Self> {
        let groups = [TaskGroup::new(), TaskGroup::new(), TaskGroup::new()];
        let started = tokio::select! {
            started = Box::pin(Self::start_in(settings, log_levels, &groups)) => started,
            // As when the controllers take a node for dead that waits for mirrors.
            failure = any_failure(&groups) => Err(failure.to_string().into()),
        };
        match started {
            Ok(node) => Ok(node),
            Err(error) => {
                for group in &groups {
                    let _ = group.shutdown(SERVING_STOP_LIMIT).await;
                }
                Err(error)
            }
        }
    }

    async fn start_in(
        settings: Settings,
        log_levels: LogLevels,
        [serving, storing, deciding]: &[TaskGroup; 3],
    ) -> Attempt<Self> {
        let (clock, random) = (Clock::system(), Random::from_os());
        let node = settings.node;
        let incarnation = random.uuid();
        // It ends after all who tell it something.
        let audit = Audit::start(&settings.audit, node.get(), clock.clone(), deciding)?;
        // Sockets first: a port in use should be told before anything was changed.
        let clients = Bound::to(&settings.listeners).await?;
        let http_socket = bind_http(&settings.http).await?;
        let mut certificates = certificates(&clients, http_socket.as_ref().map(|(_, how)| how));
        let metrics = settings.http.metrics.clone();
        let health = Arc::new(GrowingHealth::default());
        let host = ConsoleHost::new(node, clock.clone(), health.clone(), audit.clone());
        let console = settings.http.console.then(|| host.console(&settings.listeners, &clients.endpoints()));
        let http = http_socket
            .map(|(socket, protection)| {
                http::serve(socket, health.clone(), console, protection, audit.clone(), serving)
            })
            .transpose()?;
        let (port, internal_tls) = port::open(&settings, incarnation, deciding).await?;
        let internal_name = port.as_ref().map(|port| port.endpoint.listener.clone());
        certificates.extend(internal_name.zip(internal_tls.map(Certificate::Internal)));

        let source = port::start_quorum(&settings, &random, port.as_ref(), deciding);
        let source = told("the metadata log and the other controllers", String::new, source).await?;
        let quorum = match &source {
            Source::Member(quorum) => Some(quorum.clone()),
            Source::Remote(_) => None,
        };
        if let (Some(port), Some(quorum)) = (&port, &quorum) {
            aquifer_heartbeat::start_controller(port, quorum, settings.cluster.session, deciding);
            aquifer_rebalancing::start(
                quorum,
                settings.cluster.rebalance,
                port::handover_check(port),
                deciding,
            );
        }
        let (tell_takeovers, looks) = watch::channel(None);
        let open = OpenLayers { audit: audit.clone(), health: Some(health.clone()), ..OpenLayers::default() };
        let (dir, copies) = (&settings.metadata_dir, settings.min_copies);
        let check = SelfCheck::new(node, source.clone(), &health, open.store.clone());
        let operators = admin::start(dir, &check, port.as_ref(), copies, looks, open.clone(), serving)?;
        host.start(operators.clone(), port.clone(), serving);
        let is_broker = settings.roles.broker;
        let readers = Pool::start("aquifer-read")?;
        let ground = Ground {
            settings,
            clock,
            random,
            audit,
            incarnation,
            port: port.clone(),
            source,
            readers: readers.clone(),
            log_levels: Arc::new(log_levels),
            operators,
            tell_takeovers,
            open,
            check,
            serving: serving.clone(),
            storing: storing.clone(),
        };
        let (broker, layers) = if is_broker {
            let (broker, layers) = Box::pin(ground.start_broker(clients)).await?;
            (Some(broker), Some(layers))
        } else {
            (None, None)
        };
        let scraped = broker.as_ref().filter(|_| http.is_some());
        let lags = scraped.map(|broker| broker.watch_lag(port).start(serving));
        health.complete(NodeHealth {
            page: Page { broker: layers, quorum: quorum.clone(), certificates, lags, options: metrics },
            broker: broker.as_ref().map(|broker| BrokerHealth {
                partitions: broker.partitions.clone(),
                groups: broker.groups.clone(),
                transactions: broker.transactions.clone(),
                streams: broker.streams.clone(),
            }),
            quorum: quorum.clone(),
            serving: serving.clone(),
        });
        watch_readiness(health, serving);
        info!(%node, kafka = broker.as_ref().map_or("none", |broker| broker.kafka.as_str()), "serving");
        Ok(Self {
            serving: serving.clone(),
            storing: storing.clone(),
            deciding: deciding.clone(),
            quorum,
            broker,
            http: http.map(|address| address.to_string()),
            _readers: readers,
        })
    }

    /// Where Kafka clients connect first, if this is a broker.
    pub(crate) fn kafka_address(&self) -> Option<String> {
        self.broker.as_ref().map(|broker| broker.kafka.clone())
    }

    /// Where the HTTP port is, if there is one.
    pub(crate) fn http_address(&self) -> Option<String> {
        self.http.clone()
    }

    /// Resolves when an essential part has failed.
    pub(crate) async fn failed(&self) -> Failure {
        any_failure(&[self.serving.clone(), self.storing.clone(), self.deciding.clone()]).await
    }

    /// Resolves when the cluster has forgotten this node for good, and needs its vote no more.
    pub(crate) async fn forgotten(&self) {
        if let Some(broker) = &self.broker {
            let mut changes = broker.metadata.changes();
            if changes.wait_for(|image| image.is_decommissioned(NodeId(broker.node))).await.is_err() {
                std::future::pending::<()>().await;
            }
        } else if let Some(quorum) = &self.quorum {
            quorum.forgotten().await;
        }
    }
}

/// The certificates that the node presents to clients, by listener.
fn certificates(clients: &Bound, http: Option<&http::Protection>) -> Vec<(String, Certificate)> {
    let http = http.and_then(|how| Some(("http".to_owned(), how.tls.clone()?)));
    let all = clients.certificates().into_iter().chain(http);
    all.map(|(name, tls)| (name, Certificate::Listener(tls))).collect()
}

/// Resolves when one of the node's groups stops: why.
async fn any_failure([serving, storing, deciding]: &[TaskGroup; 3]) -> Failure {
    tokio::select! {
        () = serving.stopping().cancelled() => {}
        () = storing.stopping().cancelled() => {}
        () = deciding.stopping().cancelled() => {}
    }
    let stopped = || Failure { task: "node", reason: "a part of the node stopped".to_owned() };
    [storing, deciding, serving].iter().find_map(|group| group.failure()).unwrap_or_else(stopped)
}
