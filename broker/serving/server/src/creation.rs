//! Creating topics, for CreateTopics, for Metadata's auto-creation, and for the internal topics of streams groups.

use std::sync::Arc;

use aquifer_client::ProposeError;
use aquifer_controller::place;
use aquifer_coordinator::{CreationMode, OFFSETS_TOPIC, SourceCreations, TopicCreation};
use aquifer_image::{Broker, Command, CreateTopic, Image, MovePartition, MovePartitions, check_topic_name};
use aquifer_partition::config::{ConfigSources, check_topic_configs};
use aquifer_share_state::{SHARE_STATE_TOPIC, state_topic_configs};
use aquifer_transactions::TRANSACTIONS_TOPIC;
use aquifer_types::{NodeId, TopicId};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;

use crate::call::Call;
use crate::config::ServerConfig;
use crate::context::Context;
use crate::errors::{ApiError, NONE, invalid};
use crate::lists::join_bounded;
use crate::view::{METADATA_TOPIC, is_internal};

/// New partitions of one request, over all its topics. It is Kafka's limit, and keeps a mistyped count from overloading the cluster.
const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// Checks the total of the partition `counts` that one request adds. Counts below 1 are errors of their own.
pub fn check_request_size(counts: impl IntoIterator<Item = i32>) -> Result<(), ApiError> {
    let total =
        counts.into_iter().filter_map(|count| usize::try_from(count).ok()).fold(0, usize::saturating_add);
    check_total(total)
}

fn check_total(total: usize) -> Result<(), ApiError> {
    if total <= MAX_PARTITIONS_PER_REQUEST {
        return Ok(());
    }
    let message = format!(
        "The request adds {total} partitions, but the limit is {MAX_PARTITIONS_PER_REQUEST} per request. \
         Create fewer partitions and add the rest in further requests."
    );
    Err(ApiError::new(Code::PolicyViolation, message))
}

/// A topic to create, with the defaults filled in.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The nominal replication factor.
    pub replication_factor: i16,
    /// The replicas of each partition, the preferred leader first, where the creator assigned them.
    pub replicas: Option<Vec<Vec<NodeId>>>,
    /// The topic's own configs.
    pub configs: Vec<(String, String)>,
}

impl NewTopic {
    /// A topic with default settings.
    pub fn with_defaults(name: &str, config: &ServerConfig) -> Self {
        let (partitions, factor) = match name {
            OFFSETS_TOPIC => (config.offsets_topic_partitions, config.offsets_topic_replication_factor),
            TRANSACTIONS_TOPIC => {
                (config.transactions_topic_partitions, config.transactions_topic_replication_factor)
            }
            SHARE_STATE_TOPIC => {
                (config.groups.share_state.num_partitions, config.groups.share_state.replication_factor)
            }
            _ => (config.default_partitions, config.default_replication_factor),
        };
        // Kafka's configs. Offsets and transactions are compacted, because only the newest record of each key matters.
        let configs = match name {
            OFFSETS_TOPIC | TRANSACTIONS_TOPIC => vec![("cleanup.policy".to_owned(), "compact".to_owned())],
            SHARE_STATE_TOPIC => state_topic_configs(),
            _ => vec![],
        };
        Self { name: name.to_owned(), partitions, replication_factor: factor, replicas: None, configs }
    }
}

/// Plans the topics of one request together. The validation and placement of each topic take the preceding topics into account.
pub struct Plan {
    context: Arc<Context>,
    /// The metadata, including the topics planned so far.
    image: Image,
    partitions: usize,
}

/// A topic that can be created.
pub struct PlannedTopic {
    command: CreateTopic,
    replicas: Option<Vec<Vec<NodeId>>>,
}

impl Plan {
    /// An empty plan, based on the current metadata.
    pub fn new(call: &Call) -> Self {
        Self { context: call.context.clone(), image: (*call.image()).clone(), partitions: 0 }
    }

    /// Adds a topic, or returns why it cannot be created. Makes all checks that are possible without the quorum.
    pub fn add(&mut self, topic: NewTopic) -> Result<PlannedTopic, ApiError> {
        let NewTopic { name, partitions, replication_factor, replicas, configs } = topic;
        check_topic_name(&name)
            .map_err(|error| ApiError::new(Code::InvalidTopicException, error.to_string()))?;
        if name == METADATA_TOPIC {
            return Err(invalid(format!("Creation of internal topic {METADATA_TOPIC} is prohibited.")));
        }
        if self.image.topic_by_name(&name).is_some() {
            let message = format!("Topic '{name}' already exists.");
            return Err(ApiError::new(Code::TopicAlreadyExists, message));
        }
        let count = usize::try_from(partitions).ok().filter(|count| *count > 0).ok_or_else(|| {
            let message = "Number of partitions was set to an invalid non-positive value.";
            ApiError::new(Code::InvalidPartitions, message)
        })?;
        if replication_factor <= 0 {
            let message = "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ApiError::new(Code::InvalidReplicationFactor, message));
        }
        check_total(self.partitions.saturating_add(count))?;
        let config = &self.context.config;
        let sources = ConfigSources::new(&self.image, config.node, &config.options, None);
        let given = configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        check_topic_configs(given, |definition| sources.value(definition))?;
        let leaders = match &replicas {
            Some(replicas) => leaders(&self.image, 0, replicas)?,
            None => place(&self.image, count)?,
        };
        let id = TopicId(self.context.services.random.uuid());
        let command = CreateTopic { name, id, replication_factor, configs, leaders };
        self.image.apply(self.image.applied().next(), &command.clone().into())?;
        self.partitions += count;
        Ok(PlannedTopic { command, replicas })
    }
}

impl PlannedTopic {
    /// Creates the topic, and returns when it is in this node's image.
    pub fn create(self, call: &Call) -> BoxFuture<'_, Result<TopicId, ApiError>> {
        Box::pin(async move {
            let Self { command, replicas } = self;
            let (id, leaders) = (command.id, command.leaders.clone());
            // A second command with the same name and id is recognized as a retry.
            repeated(call, command).await?;
            if let Some(replicas) = replicas {
                assign(call, id, 0, leaders, replicas).await?;
            }
            Ok(id)
        })
    }
}

/// Creates those of the topics that belong to the source of a link there. The topics without a result must be created here.
pub fn create_on_sources<'a>(
    call: &'a Call,
    topics: &'a [TopicCreation],
    mode: CreationMode,
) -> BoxFuture<'a, SourceCreations> {
    match &call.services().links {
        Some(links) if call.image().links().next().is_some() => links.create_topics(topics, mode),
        _ => Box::pin(async { SourceCreations::new() }),
    }
}

/// Creates the topics that a Metadata request names, here or on the source of a link. Returns one result for each name.
pub(crate) async fn create_named(call: &Call, names: &[&str]) -> Vec<Result<(), ApiError>> {
    let topics = names.iter().filter(|name| **name != METADATA_TOPIC);
    let topics: Vec<_> =
        topics.map(|name| TopicCreation { name: (*name).to_owned(), ..TopicCreation::default() }).collect();
    let mut on_sources = create_on_sources(call, &topics, CreationMode::Automatic).await;
    let mut results = Vec::with_capacity(names.len());
    for name in names {
        results.push(match on_sources.remove(*name) {
            None => create_on_demand(call, name).await,
            // Kafka creates the topic in the background, so the request that creates the copy finds that the topic exists.
            Some(Err(refusal)) if refusal.code != Code::TopicAlreadyExists.code() => Err(refusal.into()),
            Some(_) => {
                call.audit(NONE, || (format!("topic:{name}"), "created automatically".to_owned()));
                Ok(())
            }
        });
    }
    results
}

/// Creates a topic with the defaults because a request names it. It is no error if another request has just created it.
async fn create_on_demand(call: &Call, name: &str) -> Result<(), ApiError> {
    let topic = NewTopic::with_defaults(name, &call.context.config);
    let created = async {
        let partitions = usize::try_from(topic.partitions).unwrap_or(0);
        let planned = Plan::new(call).add(topic)?;
        // Internal topics are the cluster's own. Every version of a client retries a topic that does not exist yet.
        if !is_internal(name) {
            call.allow_change(partitions, 0)?;
        }
        planned.create(call).await.map(drop)
    };
    let created = created.await;
    let code = created.as_ref().map_or_else(|failure| failure.code, |()| NONE);
    if code == Code::TopicAlreadyExists.code() {
        return Ok(());
    }
    call.audit(code, || (format!("topic:{name}"), "created automatically".to_owned()));
    created
}

/// Creates the internal topic of a coordinator, unless it exists.
pub(crate) async fn ensure_coordinator_topic(call: &Call, name: &str) -> Result<(), ApiError> {
    if call.context.image().topic_by_name(name).is_some() {
        return Ok(());
    }
    let created = create_on_demand(call, name).await;
    created.map_err(|failure| ApiError::new(Code::CoordinatorNotAvailable, failure.message))
}

/// A topic that a handler creates on behalf of its caller.
#[derive(Clone, Debug)]
pub struct RequestedTopic {
    /// The name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor, or `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// The topic's own configs.
    pub configs: Vec<(String, String)>,
}

impl Call {
    /// Creates topics with the caller's permissions and mutation quota, and returns the topics that failed. A topic that exists already is
    /// no failure. If the caller may not create one of the topics, none is created.
    pub fn create_topics(&self, topics: Vec<RequestedTopic>) -> BoxFuture<'_, Vec<(String, ApiError)>> {
        Box::pin(async move {
            let denied =
                |topic: &RequestedTopic| Some((topic.name.clone(), self.allow_creation(&topic.name).err()?));
            let denied: Vec<_> = topics.iter().filter_map(denied).collect();
            if !denied.is_empty() {
                return denied;
            }
            let mut plan = Plan::new(self);
            let (mut plans, mut requests) = (Vec::with_capacity(topics.len()), Vec::new());
            for RequestedTopic { name, partitions, replication_factor, configs } in topics {
                let request = TopicCreation {
                    name: name.clone(),
                    partitions: Some(partitions),
                    replication_factor,
                    configs: configs.clone(),
                };
                let defaults = NewTopic::with_defaults(&name, &self.context.config);
                let replication_factor = replication_factor.unwrap_or(defaults.replication_factor);
                let planned = plan.add(NewTopic { partitions, replication_factor, configs, ..defaults });
                let count = usize::try_from(partitions).unwrap_or(0);
                let planned = planned.and_then(|planned| self.allow_change(count, 0).map(|()| planned));
                requests.extend(planned.is_ok().then_some(request));
                plans.push((name, planned));
            }
            let on_sources = create_on_sources(self, &requests, CreationMode::Explicit).await;
            let creations =
                plans.into_iter().map(|(name, planned)| self.create_planned(name, planned, &on_sources));
            join_bounded(creations.collect()).await.into_iter().flatten().collect()
        })
    }

    async fn create_planned(
        &self,
        name: String,
        planned: Result<PlannedTopic, ApiError>,
        on_sources: &SourceCreations,
    ) -> Option<(String, ApiError)> {
        let failure = match (planned, on_sources.get(&name)) {
            (Ok(_), Some(created)) => created.clone().err().map(ApiError::from),
            (Ok(planned), None) => planned.create(self).await.err(),
            (Err(failure), _) => Some(failure),
        };
        let code = failure.as_ref().map_or(NONE, |failure| failure.code);
        if code == Code::TopicAlreadyExists.code() {
            return None;
        }
        self.audit(code, || (format!("topic:{name}"), "created automatically".to_owned()));
        Some((name, failure?))
    }
}

/// Chooses the first eligible assigned replica as the leader of each new partition. `from` is the index of the first new partition.
pub fn leaders(image: &Image, from: i32, replicas: &[Vec<NodeId>]) -> Result<Vec<NodeId>, ApiError> {
    let able = |node: &NodeId| image.broker(*node).is_some_and(Broker::accepts_partitions);
    let leaders = (from..).zip(replicas).map(|(index, replicas)| {
        replicas.iter().copied().find(able).ok_or_else(|| {
            let message = format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled shutdown."
            );
            ApiError::new(Code::InvalidReplicaAssignment, message)
        })
    });
    leaders.collect()
}

/// Proposes an idempotent command, and retries once if the outcome is unknown.
async fn repeated(call: &Call, command: impl Into<Command>) -> Result<(), ApiError> {
    let (metadata, command) = (&call.services().metadata, command.into());
    let proposed = match metadata.propose(command.clone()).await {
        Err(ProposeError::Unknown { .. }) => metadata.propose(command).await,
        proposed => proposed,
    };
    Ok(proposed.map(drop)?)
}

/// Records the replicas that a user assigned to new partitions. Each partition keeps its initial leader.
pub fn assign(
    call: &Call,
    topic: TopicId,
    from: i32,
    leaders: Vec<NodeId>,
    replicas: Vec<Vec<NodeId>>,
) -> BoxFuture<'_, Result<(), ApiError>> {
    Box::pin(async move {
        let moves = (from..).zip(leaders.into_iter().zip(replicas)).map(|(index, (leader, replicas))| {
            MovePartition { topic, index, to: Some(leader), replicas: Some(replicas) }
        });
        for command in MovePartitions::split(moves) {
            repeated(call, command).await?;
        }
        Ok(())
    })
}
