//! Finds or creates a dead-letter topic, and appends to it on whichever broker leads the partition.

use std::time::Duration;

use aquifer_controller::place;
use aquifer_group_configs::DeadLetterSettings;
use aquifer_image::{CreateTopic, check_topic_name};
use aquifer_partition::config::{ConfigSources, TopicConfig};
use aquifer_partition::{AppendError, AppendRequest, Partitions};
use aquifer_peer::codec::Raw;
use aquifer_peer::{Declined, Listener, Rpc, channels};
use aquifer_types::{NodeId, TopicId};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::time::timeout;
use tracing::info;
use uuid::Uuid;

use super::WriteError::{self, Permanent, Transient};
use crate::shares::Inner;

/// The topic config by which the owner of a topic allows brokers to write dead letters to it.
const ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The largest batch of dead letters, whatever the topic allows.
const MAX_BATCH_BYTES: usize = channels::DEAD_LETTERS.max_bytes - PREFIX_BYTES;
/// A request is the topic id, the partition and the batch.
const PREFIX_BYTES: usize = 16 + 4;
const APPEND_LIMIT: Duration = Duration::from_secs(10);

/// The response is empty after a durable append, and otherwise has the reason for a permanent failure. A transient failure declines
/// the call.
const DEAD_LETTERS: Rpc<Raw, Raw> = Rpc::on(&channels::DEAD_LETTERS);

/// The partition that receives the dead letters of a share partition.
pub(super) struct Target {
    topic: TopicId,
    index: i32,
    leader: NodeId,
    pub(super) max_batch_bytes: usize,
    /// A compacted topic rejects records without a key.
    pub(super) needs_keys: bool,
}

/// Checks the dead-letter topic, creates it if that is allowed, and chooses the partition for `source_index`.
pub(super) async fn resolve(
    shares: &Inner,
    settings: &DeadLetterSettings,
    source_index: i32,
) -> Result<Target, WriteError> {
    let DeadLetterSettings { topic_name: name, topic_name_prefix: prefix, .. } = settings;
    if name.starts_with("__") || check_topic_name(name).is_err() {
        return Err(Permanent(format!("`{name}` is not a valid name for a dead-letter topic")));
    }
    if !name.starts_with(prefix) {
        return Err(Permanent(format!(
            "the name of topic `{name}` does not begin with `{prefix}` (errors.deadletterqueue.topic.name.prefix)"
        )));
    }
    let metadata = &shares.parts.metadata;
    if metadata.image().topic_by_name(name).is_none() {
        if !settings.auto_create_topics_enable {
            return Err(Permanent(format!(
                "topic `{name}` does not exist, and errors.deadletterqueue.auto.create.topics.enable is false"
            )));
        }
        create(shares, name).await?;
    }
    let image = metadata.image();
    let topic = image.topic_by_name(name).ok_or_else(|| Transient(format!("topic `{name}` was deleted")))?;
    if !topic.configs.get(ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        return Err(Permanent(format!("topic `{name}` does not have {ENABLE}=true")));
    }
    let index = source_index % topic.partition_count;
    let leader = image.partition(topic.id, index).and_then(|partition| partition.leader);
    let leader =
        leader.ok_or_else(|| Transient(format!("partition {index} of topic `{name}` has no leader")))?;
    let sources =
        ConfigSources::new(&image, shares.parts.node, &shares.config.topic_defaults, Some(&topic.configs));
    let rules = TopicConfig::new(&sources).rules;
    let max_batch_bytes = rules.max_message_bytes.min(MAX_BATCH_BYTES);
    Ok(Target { topic: topic.id, index, leader, max_batch_bytes, needs_keys: rules.compacted })
}

async fn create(shares: &Inner, name: &str) -> Result<(), WriteError> {
    let (config, metadata) = (&shares.config, &shares.parts.metadata);
    let failed =
        |error: &dyn std::fmt::Display| Transient(format!("could not create topic `{name}`: {error}"));
    let partitions = usize::try_from(config.default_partitions).unwrap_or(1);
    let configs = [(ENABLE, "true"), ("message.timestamp.type", "CreateTime")];
    let command = CreateTopic {
        name: name.to_owned(),
        id: TopicId(shares.parts.random.uuid()),
        replication_factor: config.default_replication_factor,
        configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        leaders: place(&metadata.image(), partitions).map_err(|error| failed(&error))?,
    };
    match metadata.propose(command).await {
        Ok(_) => info!(topic = name, "created a dead-letter topic"),
        // Another share partition has created it first.
        Err(_) if metadata.image().topic_by_name(name).is_some() => {}
        Err(error) => return Err(failed(&error)),
    }
    Ok(())
}

/// Returns when the batch is durable.
pub(super) async fn append(shares: &Inner, target: &Target, batch: BytesMut) -> Result<(), WriteError> {
    let peers = shares.peers.as_ref().filter(|_| target.leader != shares.parts.node);
    let Some(peers) = peers else {
        return append_here(&shares.parts.partitions, target.topic, target.index, batch).await;
    };
    let mut request = BytesMut::with_capacity(PREFIX_BYTES + batch.len());
    request.put_u128(target.topic.0.as_u128());
    request.put_i32(target.index);
    request.put_slice(&batch);
    match DEAD_LETTERS.call_encoded(peers, target.leader, request.freeze(), APPEND_LIMIT).await {
        Ok(response) if response.is_empty() => Ok(()),
        Ok(reason) => Err(Permanent(String::from_utf8_lossy(&reason).into_owned())),
        Err(error) => Err(Transient(error.to_string())),
    }
}

/// Appends the dead letters of other brokers from now on.
pub(crate) fn serve(listener: &Listener, partitions: Partitions) {
    DEAD_LETTERS.serve(listener, partitions, |partitions, _, mut request| async move {
        if request.len() < PREFIX_BYTES {
            return Err(Declined("the request is too short".to_owned()));
        }
        let (topic, index) = (TopicId(Uuid::from_u128(request.get_u128())), request.get_i32());
        match append_here(&partitions, topic, index, BytesMut::from(&request[..])).await {
            Ok(()) => Ok(Bytes::new()),
            Err(Permanent(reason)) => Ok(Bytes::from(reason)),
            Err(Transient(reason)) => Err(Declined(reason)),
        }
    });
}

async fn append_here(
    partitions: &Partitions,
    topic: TopicId,
    index: i32,
    batch: BytesMut,
) -> Result<(), WriteError> {
    let appended = async {
        partitions.appendable(topic, index).await;
        let room = partitions.reserve_wal_space(1, batch.len()).await;
        let partition = partitions.get(topic, index).map_err(|error| Transient(error.to_string()))?;
        // The topic's rules and `min.insync.replicas` apply as they do to a producer.
        let request = AppendRequest { reserved_bytes: batch.len(), ..AppendRequest::client() };
        let appended = partition.append(batch, &request).map_err(|error| match error {
            AppendError::Batch(error) => {
                Permanent(format!("the dead-letter topic rejected the batch: {error}"))
            }
            error => Transient(error.to_string()),
        })?;
        drop(room);
        appended.ticket.wait().await.map_err(|error| Transient(error.to_string()))
    };
    let late = || Transient(format!("the append took longer than {APPEND_LIMIT:?}"));
    timeout(APPEND_LIMIT, appended).await.unwrap_or_else(|_| Err(late()))
}
