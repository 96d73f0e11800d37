//! The connections of Kafka clients to a simulated cluster, and what the daemon adds to a broker that has links.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_access::{AclAuthorizer, Authorizer, Operation, Requester, Resource, RulesConfig};
use aquifer_coordinator::{
    CreationMode, Forwarded, ForwardedBatch, LinkGateway, OffsetQuery, SourceCreations, SourceOffset,
    SourceRefusal, SourceTransaction, TopicCreation,
};
use aquifer_heartbeat::Port;
use aquifer_kafka_client::{ByteStream, ClientConfig, Dialer};
use aquifer_lifecycle::{Broker, BrokerDeps};
use aquifer_link::{LinkConfig, LinkParts, Links, SourceConfigs};
use aquifer_partition::Partition;
use aquifer_server::ServerConfig;
use futures::future::{BoxFuture, try_join};
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::planted::Planted;
use crate::world::World;

/// A link connects from this host, which makes it a super user.
const LINK_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
const SOCKET_BYTES: usize = 64 << 10;
/// Until the faults end, a connection breaks at one in this many requests and responses.
const BREAK_ONE_IN: u64 = 300;

/// The requests that change nothing.
const READS: [ApiKey; 16] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::FindCoordinator,
    ApiKey::OffsetFetch,
    ApiKey::ListGroups,
    ApiKey::DescribeGroups,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::ShareGroupDescribe,
    ApiKey::DescribeAcls,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeCluster,
    ApiKey::DescribeClientQuotas,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::ListConfigResources,
];
/// Another such request, which [`ApiKey`] lacks.
const STREAMS_GROUP_DESCRIBE: i16 = 89;

/// The network between a cluster and some of its clients.
#[derive(Default)]
pub(super) struct Network {
    /// While it is set, messages are lost without an error.
    pub(super) is_silent: watch::Sender<bool>,
    /// The API key of a link's first request that is not among the [`READS`].
    pub(super) first_write: Mutex<Option<i16>>,
}

/// The configuration of a client that connects to `world` from `host`.
pub(super) fn client_config(world: &Arc<World>, host: IpAddr, network: Arc<Network>) -> ClientConfig {
    let dialer: Arc<dyn Dialer> = Arc::new(Route { world: world.clone(), host, network });
    let mut config = ClientConfig { dialer: Some(dialer), ..ClientConfig::default() };
    config.options.bootstrap_servers =
        world.machines.values().map(|it| format!("{}:9092", it.host())).collect();
    config
}

#[derive(Clone)]
struct Route {
    world: Arc<World>,
    host: IpAddr,
    network: Arc<Network>,
}

impl std::fmt::Debug for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Route").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Dialer for Route {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            self.travel().await?;
            let machine = self.world.machines.values().find(|it| address.starts_with(&it.host()));
            let reachable = machine.filter(|it| !self.world.unreachable().contains(&it.node));
            let process = reachable.and_then(|it| it.process()).ok_or(io::ErrorKind::ConnectionRefused)?;
            let server = process.server.as_ref().expect("the run has servers").connect(self.host);
            let ((near, far), route, dead) = (duplex(SOCKET_BYTES), self.clone(), process.body.dead.clone());
            self.world.spawn("connection", async move {
                dead.run_until_cancelled(route.relay(far, server)).await;
            });
            Ok(Box::new(near) as Box<dyn ByteStream>)
        })
    }
}

impl Route {
    /// Delays a message, or loses it.
    async fn travel(&self) -> io::Result<()> {
        let (world, most) = (&self.world, self.world.scenario.network_delay.as_micros() as u64);
        sleep(Duration::from_micros(world.random.below(most))).await;
        if *self.network.is_silent.borrow() {
            drop(self.network.is_silent.subscribe().wait_for(|is_silent| !is_silent).await);
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let breaks = world.random.below(BREAK_ONE_IN) == 0 && !world.mended.is_cancelled();
        if breaks && world.newest_image().is_some_and(|image| image.topics().count() > 1) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }

    async fn relay(&self, client: DuplexStream, server: DuplexStream) -> io::Result<()> {
        if self.host == LINK_HOST {
            return self.relay_in_turn(client, server).await;
        }
        let ((requests, client), (responses, server)) = (split(client), split(server));
        try_join(self.pass(requests, server), self.pass(responses, client)).await.map(drop)
    }

    async fn pass(
        &self,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        loop {
            let message = frame(&mut from).await?;
            self.travel().await?;
            to.write_all(&message).await?;
        }
    }

    /// As Kafka does, the source reads a connection's next request after it has responded to the previous one.
    async fn relay_in_turn(&self, mut client: DuplexStream, mut server: DuplexStream) -> io::Result<()> {
        loop {
            let request = frame(&mut client).await?;
            let key = i16::from_be_bytes([request[4], request[5]]);
            if key != STREAMS_GROUP_DESCRIBE && READS.iter().all(|read| *read as i16 != key) {
                self.network.first_write.lock().get_or_insert(key);
            }
            let is_markers = key == ApiKey::WriteTxnMarkers as i16;
            if is_markers && self.world.scenario.planted == Some(Planted::RepeatedMarkers) {
                server.write_all(&request).await?;
                frame(&mut server).await?;
            }
            self.travel().await?;
            server.write_all(&request).await?;
            let response = frame(&mut server).await?;
            self.travel().await?;
            client.write_all(&response).await?;
        }
    }
}

/// A request or a response, with its length.
async fn frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await.map(|_| frame)
}

/// A machine's `link.config.dir`.
#[derive(Debug, Default)]
pub(crate) struct LinkSource(OnceLock<ClientConfig>);

impl LinkSource {
    pub(super) fn lead_to(&self, source: &Arc<World>, network: &Arc<Network>) {
        self.0.get_or_init(|| client_config(source, LINK_HOST, network.clone()));
    }
}

impl SourceConfigs for LinkSource {
    fn read(&self, _: &str) -> Result<(ClientConfig, Vec<u8>), String> {
        Ok((self.0.get().cloned().ok_or("the cluster has no source")?, Vec::new()))
    }
}

/// The links and the authorizer of a broker, with their planted bugs.
#[derive(Debug)]
pub(crate) struct LinkedBroker {
    pub(crate) links: Links,
    acls: AclAuthorizer,
    planted: Option<Planted>,
}

impl LinkedBroker {
    pub(crate) fn start(
        sources: Arc<LinkSource>,
        (deps, broker, port): (&BrokerDeps, &Broker, &Port),
        server: &mut ServerConfig,
        planted: Option<Planted>,
    ) -> Self {
        (server.offsets_topic_partitions, server.transactions_topic_partitions) = (2, 2);
        (server.offsets_topic_replication_factor, server.transactions_topic_replication_factor) = (1, 1);
        let options = deps.config.partitions.options.clone();
        let config = LinkConfig { sources, options, offsets_topic: (2, 1), enforces_acls: true };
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
        let links = Links::start(config, parts, Some((&port.peers, &port.listener)), &deps.tasks.serving);
        let (rules, metadata) =
            (RulesConfig { allow_if_none: true, ..RulesConfig::default() }, broker.metadata.clone());
        Self { links, acls: AclAuthorizer::new(rules, Box::new(move || metadata.image())), planted }
    }
}

impl Authorizer for LinkedBroker {
    fn allows(&self, requester: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_unlimited(requester) || self.acls.allows(requester, operation, resource)
    }

    fn keeps_acls(&self) -> bool {
        true
    }

    fn is_unlimited(&self, requester: Requester<'_>) -> bool {
        requester.host == LINK_HOST || self.planted == Some(Planted::IgnoredFence)
    }
}

impl LinkGateway for LinkedBroker {
    fn forward(
        &self,
        batches: Vec<ForwardedBatch>,
        acks: i16,
        limit: Duration,
    ) -> BoxFuture<'_, Vec<Forwarded>> {
        Box::pin(async move {
            let mut results = self.links.forward(batches, acks, limit).await;
            if self.planted == Some(Planted::AssumedForward) {
                for result in results
                    .iter_mut()
                    .filter(|result| matches!(result, Forwarded::Failed(..) | Forwarded::Unavailable(_)))
                {
                    *result =
                        Forwarded::Stored { base_offset: 0, log_append_time_ms: -1, log_start_offset: 0 };
                }
            }
            results
        })
    }

    fn admit_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<(), String>> {
        self.links.admit_group(group)
    }

    fn complete_group<'a>(
        &'a self,
        group: &'a str,
        partitions: Option<&'a [(&'a str, i32)]>,
    ) -> BoxFuture<'a, Result<(), String>> {
        self.links.complete_group(group, partitions)
    }

    fn refresh_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, ()> {
        match self.planted {
            Some(Planted::StalePositions) => Box::pin(async {}),
            _ => self.links.refresh_group(group),
        }
    }

    fn create_topics<'a>(
        &'a self,
        topics: &'a [TopicCreation],
        mode: CreationMode,
    ) -> BoxFuture<'a, SourceCreations> {
        self.links.create_topics(topics, mode)
    }

    fn delete_records<'a>(
        &'a self,
        partition: &'a Partition,
        offset: i64,
    ) -> BoxFuture<'a, Result<i64, SourceRefusal>> {
        self.links.delete_records(partition, offset)
    }

    fn source_offsets(&self, queries: Vec<OffsetQuery>) -> BoxFuture<'_, Vec<SourceOffset>> {
        match self.planted {
            Some(Planted::StaleEnds) => Box::pin(async move { vec![SourceOffset::OnlyCopy; queries.len()] }),
            _ => self.links.source_offsets(queries),
        }
    }

    fn end_transaction<'a>(
        &'a self,
        transaction: SourceTransaction<'a>,
    ) -> BoxFuture<'a, Option<(i16, i64, i16)>> {
        self.links.end_transaction(transaction)
    }
}
