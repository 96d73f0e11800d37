use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Backoff, boxed};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::apis::{AnyRequest, Api};
use crate::config::ClientConfig;
use crate::connection::{Connector, RawResponse};
use crate::error::{ClientError, accepted};
use crate::metadata::{Metadata, Node, TopicPartition, address};
use crate::pool::Pool;

/// How long a new topic may take to reach every broker. An unknown topic is reported only after this time.
const NEW_TOPIC_LIMIT: Duration = Duration::from_millis(500);

/// Head start of each address over the next one when several are tried concurrently.
const STAGGER: Duration = Duration::from_millis(150);
/// After so many head starts all remaining addresses are tried together.
const MAX_STAGGERS: u32 = 4;

/// The leader of each partition; `None` while there is none.
type Leaders = BTreeMap<TopicPartition, Option<i32>>;

/// A client of a Kafka cluster. Calls can run concurrently, and can be cancelled.
pub struct Client {
    config: ClientConfig,
    pub(crate) pool: Pool,
    /// The most recently reported brokers.
    nodes: Mutex<Vec<Node>>,
    /// The cached leaders of the most recently requested partitions. A failure clears the cache.
    leaders: Mutex<Arc<Leaders>>,
    /// The address that responded last. It is tried first, because detecting a dead broker is slow. Until a broker has responded,
    /// failures are not retried: a wrong address is then more likely than a restart.
    answered: Mutex<Option<String>>,
    /// The error that caused the most recent retry.
    retried: Mutex<Option<String>>,
}

impl Client {
    /// A client that has not connected yet.
    ///
    /// # Errors
    /// The configuration cannot be used.
    pub fn new(config: &ClientConfig) -> Result<Self, ClientError> {
        let mut config = config.clone();
        for server in &mut config.options.bootstrap_servers {
            *server = host_and_port(server).to_owned();
        }
        Ok(Self {
            pool: Pool::new(Connector::new(&config)?),
            config,
            nodes: Mutex::default(),
            leaders: Mutex::default(),
            answered: Mutex::default(),
            retried: Mutex::default(),
        })
    }

    /// Another client of the same cluster, with connections of its own.
    ///
    /// # Errors
    /// A file of the configuration can no longer be read.
    pub fn with_own_connections(&self) -> Result<Self, ClientError> {
        Self::new(&self.config)
    }

    /// The `client.id` of its configuration.
    pub fn id(&self) -> &str {
        &self.config.options.client_id
    }

    /// The name of its user, if it logs in with a password.
    pub fn user(&self) -> Option<String> {
        match self.config.login() {
            Ok(Some(crate::login::SaslCredentials::Password(login))) => Some(login.user),
            _ => None,
        }
    }

    /// The `sasl.mechanism` of its configuration.
    pub fn sasl_mechanism(&self) -> &str {
        &self.config.options.mechanism
    }

    /// Whether its configuration has `isolation.level=read_committed`.
    pub fn reads_committed(&self) -> bool {
        self.config.options.isolation_level == "read_committed"
    }

    /// The brokers, and the topics with these names; all topics for `None`.
    ///
    /// # Errors
    /// No broker responds, a topic does not exist, or the user may not describe it.
    #[boxed]
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, ClientError> {
        let topics = topics.map(|names| {
            names
                .iter()
                .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))))
                .collect()
        });
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            for topic in answer.topics.iter().filter(|_| request.topics.is_some()) {
                let name = topic.name.as_deref().map_or("", |name| name);
                accepted(format_args!("topic '{name}'"), topic.error_code, None)?;
            }
            let metadata = Metadata::from_response(&answer);
            self.learn(&metadata.nodes);
            Ok(metadata)
        })
        .await
    }

    /// Repeats `attempt` after retriable errors, until `default.api.timeout.ms` expires.
    pub(crate) async fn with_retries<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let begun = Instant::now();
        let mut backoff =
            Backoff::new(self.config.options.retry_backoff, self.config.options.retry_backoff_max);
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => self.before_retry(error, begun, &mut backoff).await?,
            }
        }
    }

    /// Waits until the next attempt is due, or returns `error` if there must be none.
    #[boxed]
    async fn before_retry(
        &self,
        error: ClientError,
        begun: Instant,
        backoff: &mut Backoff,
    ) -> Result<(), ClientError> {
        if !error.is_retriable() || self.answered().is_none() {
            return Err(error);
        }
        *self.leaders.lock() = Arc::default();
        let limit = if error.is_unknown_topic() { NEW_TOPIC_LIMIT } else { self.config.options.api_timeout };
        let pause = backoff.next_delay();
        if begun.elapsed() + pause > limit {
            return Err(error);
        }
        *self.retried.lock() = Some(error.to_string());
        sleep(pause).await;
        Ok(())
    }

    /// Returns and forgets the error that caused the most recent retry, so that a caller can explain a delay.
    pub fn take_retried_error(&self) -> Option<String> {
        self.retried.lock().take()
    }

    /// How long a call is retried: `default.api.timeout.ms`.
    pub fn retry_limit(&self) -> Duration {
        self.config.options.api_timeout
    }

    /// Sends `request` to the first broker that answers, once.
    ///
    /// # Errors
    /// No broker responds. Error codes in the response are left to the caller.
    pub async fn any<R: Api>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.send_to_any(request).await?.decode()
    }

    #[boxed]
    pub(crate) async fn send_to_any(&self, request: &dyn AnyRequest) -> Result<RawResponse, ClientError> {
        let mut failed = None;
        for address in self.candidates() {
            match self.pool.send(&address, request).await {
                Err(error @ (ClientError::Connection { .. } | ClientError::Timeout { .. })) => {
                    failed.get_or_insert(error);
                }
                answer => {
                    self.prefer(address);
                    return answer;
                }
            }
        }
        Err(failed.unwrap_or_else(|| ClientError::Missing("bootstrap.servers".to_owned())))
    }

    /// The live brokers according to the first broker that answers. Addresses are tried concurrently, so that a host that is switched off
    /// does not cost a whole `request.timeout.ms`.
    pub(crate) async fn live_brokers(&self) -> Result<Vec<Node>, ClientError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let (request, mut attempts) = (&request, FuturesUnordered::new());
        for (turn, address) in (0..).zip(self.candidates()) {
            attempts.push(async move {
                sleep(STAGGER * MAX_STAGGERS.min(turn)).await;
                let answer = self.to(&address, request).await;
                (address, answer)
            });
        }
        let mut failed = None;
        while let Some((address, answer)) = attempts.next().await {
            match answer {
                Err(error @ (ClientError::Connection { .. } | ClientError::Timeout { .. })) => {
                    failed.get_or_insert(error);
                }
                answer => {
                    let nodes = Metadata::from_response(&answer?).nodes;
                    self.prefer(address);
                    self.learn(&nodes);
                    return Ok(nodes);
                }
            }
        }
        Err(failed.unwrap_or_else(|| ClientError::Missing("bootstrap.servers".to_owned())))
    }

    /// The addresses where a broker may answer, the likeliest first.
    fn candidates(&self) -> Vec<String> {
        let known = self.nodes().into_iter().map(|node| node.address);
        let all =
            self.answered().into_iter().chain(known).chain(self.config.options.bootstrap_servers.clone());
        let mut seen = BTreeSet::new();
        all.filter(|address| seen.insert(address.clone())).collect()
    }

    /// Sends requests that any broker can answer to `address` first from now on.
    pub fn prefer(&self, address: String) {
        *self.answered.lock() = Some(address);
    }

    /// Sends `request` to one broker.
    pub(crate) async fn at<R: Api>(&self, node: i32, request: &R) -> Result<R::Response, ClientError> {
        self.pool.send(&self.address(node).await?, request).await?.decode()
    }

    /// Sends `request` to the broker at `address`, once.
    ///
    /// # Errors
    /// The broker does not respond. Error codes in the response are left to the caller.
    pub async fn to<R: Api>(&self, address: &str, request: &R) -> Result<R::Response, ClientError> {
        self.pool.send(address, request).await?.decode()
    }

    /// Sends `request` to each live broker, and returns the responses by broker id.
    pub(crate) async fn each<R: Api>(
        &self,
        request: &R,
    ) -> Result<Vec<(i32, Result<R::Response, ClientError>)>, ClientError> {
        let responses = self.send_to_each(request).await?.into_iter();
        Ok(responses.map(|(node, response)| (node, response.and_then(RawResponse::decode))).collect())
    }

    #[boxed]
    async fn send_to_each(
        &self,
        request: &dyn AnyRequest,
    ) -> Result<Vec<(i32, Result<RawResponse, ClientError>)>, ClientError> {
        let nodes = self.metadata(Some(&[])).await?.nodes;
        let asked =
            nodes.iter().map(|node| async move { (node.id, self.pool.send(&node.address, request).await) });
        Ok(join_all(asked).await)
    }

    /// The address of a group's coordinator.
    ///
    /// # Errors
    /// The coordinator is not available, or the user may not describe the group.
    #[boxed]
    pub async fn coordinator(&self, group: &str) -> Result<String, ClientError> {
        let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_owned()));
        let answer = self.any(&request).await?;
        let message = answer.error_message.as_deref();
        accepted(format_args!("the coordinator of group '{group}'"), answer.error_code, message)?;
        Ok(address(&answer.host, answer.port))
    }

    /// The address of a partition's leader.
    ///
    /// # Errors
    /// The partition does not exist, or has no leader until the timeout.
    #[boxed]
    pub async fn leader_address(&self, partition: &TopicPartition) -> Result<String, ClientError> {
        self.with_retries(|| async {
            self.learn_leaders(std::slice::from_ref(partition)).await?;
            let leaders = self.by_leader(std::slice::from_ref(partition)).await?;
            self.address(leaders.into_keys().next().unwrap_or_default()).await
        })
        .await
    }

    /// Groups partitions by their leader. A partition without a leader causes a retriable error.
    pub(crate) async fn by_leader(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<i32, Vec<TopicPartition>>, ClientError> {
        let known = self.leaders.lock().clone();
        let known = match partitions.iter().all(|partition| known.contains_key(partition)) {
            true => known,
            false => self.learn_leaders(partitions).await?,
        };
        let mut sorted = BTreeMap::<i32, Vec<TopicPartition>>::new();
        for partition in partitions {
            let code = match known.get(partition) {
                Some(Some(leader)) => {
                    sorted.entry(*leader).or_default().push(partition.clone());
                    continue;
                }
                Some(None) => ResponseError::LeaderNotAvailable,
                None => ResponseError::UnknownTopicOrPartition,
            };
            return Err(ClientError::Refused { what: partition.to_string(), code, message: None });
        }
        Ok(sorted)
    }

    /// Queries the leaders of all partitions of the topics in `partitions`.
    async fn learn_leaders(&self, partitions: &[TopicPartition]) -> Result<Arc<Leaders>, ClientError> {
        let names: BTreeSet<&str> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
        let names: Vec<&str> = names.into_iter().collect();
        let topics = self.metadata(Some(&names)).await?.topics;
        let leaders = topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|found| (TopicPartition::new(&topic.name, found.index), found.leader))
        });
        let leaders = Arc::new(leaders.collect());
        *self.leaders.lock() = Arc::clone(&leaders);
        Ok(leaders)
    }

    async fn address(&self, node: i32) -> Result<String, ClientError> {
        let known =
            |nodes: &[Node]| nodes.iter().find(|known| known.id == node).map(|node| node.address.clone());
        if let Some(address) = known(&self.nodes()) {
            return Ok(address);
        }
        let nodes = self.metadata(Some(&[])).await?.nodes;
        known(&nodes).ok_or_else(|| ClientError::Missing(format!("node {node}")))
    }

    fn answered(&self) -> Option<String> {
        self.answered.lock().clone()
    }

    fn nodes(&self) -> Vec<Node> {
        self.nodes.lock().clone()
    }

    fn learn(&self, nodes: &[Node]) {
        nodes.iter().for_each(|node| self.pool.prefetch(&node.address));
        *self.nodes.lock() = nodes.to_vec();
    }
}

/// A bootstrap server without the listener name that Kafka's clients allow before it, as in `PLAINTEXT://host:9092`. As for them, only
/// `security.protocol` decides how to connect.
fn host_and_port(server: &str) -> &str {
    let server = server.trim();
    server.split_once("://").map_or(server, |(_, address)| address).trim_end_matches('/')
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
