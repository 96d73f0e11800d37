//! Creating and deleting topics, adding partitions, and the permission to read topics.

use std::collections::BTreeSet;

use aquifer_runtime::boxed;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};

/// How long a broker may take to carry out a change, in milliseconds.
const CHANGE_LIMIT_MS: i32 = 30_000;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// How many partitions; `None` for the cluster's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the cluster's default.
    pub replication_factor: Option<i16>,
    /// Options with their values.
    pub configs: Vec<(String, String)>,
}

impl Client {
    /// Those of the names that the user has Read permission on, whether or not they exist. For `None`, all such topics.
    ///
    /// # Errors
    /// No broker responds.
    #[boxed]
    pub async fn readable_topics(&self, names: Option<&[&str]>) -> Result<BTreeSet<String>, ClientError> {
        const READ: i32 = 1 << 3;
        let named = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default()
            .with_topics(names.map(|names| names.iter().map(named).collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true);
        let topics = self.with_retries(|| self.any(&request)).await?.topics;
        let readable = topics.into_iter().filter(|topic| topic.topic_authorized_operations & READ != 0);
        Ok(readable.filter_map(|topic| Some(topic.name?.to_string())).collect())
    }

    /// Creates a topic. With `validate_only`, only checks whether the creation would succeed.
    ///
    /// # Errors
    /// The broker rejects the request, for example because the topic exists.
    #[boxed]
    pub async fn create_topic(&self, topic: &NewTopic, validate_only: bool) -> Result<(), ClientError> {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let configs = topic.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        });
        let wanted = CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_num_partitions(topic.partitions.unwrap_or(-1))
            .with_replication_factor(topic.replication_factor.unwrap_or(-1))
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(CHANGE_LIMIT_MS)
            .with_validate_only(validate_only);
        let what = about(&topic.name);
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let result = answer.topics.first().ok_or_else(|| ClientError::Missing(what.clone()))?;
            accepted(&what, result.error_code, result.error_message.as_deref())
        })
        .await
    }

    /// The names of the options that a new topic with this name would have. The list is empty if the topic could not be created.
    ///
    /// # Errors
    /// No broker responds.
    #[boxed]
    pub async fn new_topic_options(&self, name: &str) -> Result<Vec<String>, ClientError> {
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(CHANGE_LIMIT_MS)
            .with_validate_only(true);
        let topics = self.any(&request).await?.topics.into_iter();
        Ok(topics.flat_map(|topic| topic.configs.unwrap_or_default()).map(|it| it.name.to_string()).collect())
    }

    /// Increases a topic's partition count to `count`.
    ///
    /// # Errors
    /// The broker rejects the request, for example because the topic already has that many partitions.
    #[boxed]
    pub async fn grow_topic(&self, name: &str, count: i32) -> Result<(), ClientError> {
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(count)
            .with_assignments(None);
        let request =
            CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_LIMIT_MS);
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let result = answer.results.first().ok_or_else(|| ClientError::Missing(about(name)))?;
            accepted(about(name), result.error_code, result.error_message.as_deref())
        })
        .await
    }

    /// Deletes a topic with all its records.
    ///
    /// # Errors
    /// The broker rejects the request, for example because the topic does not exist.
    #[boxed]
    pub async fn delete_topic(&self, name: &str) -> Result<(), ClientError> {
        // A new topic takes time to reach all brokers. Waits for it with Metadata requests, because each failed deletion would add
        // an event to the audit log.
        self.metadata(Some(&[name])).await?;
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(CHANGE_LIMIT_MS);
        let deleted = self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let result = answer.responses.first().ok_or_else(|| ClientError::Missing(about(name)))?;
            match accepted(about(name), result.error_code, result.error_message.as_deref()) {
                // Another client deleted the topic first.
                Err(error) if error.is_unknown_topic() => Ok(Err(error)),
                deleted => deleted.map(Ok),
            }
        });
        deleted.await?
    }
}

fn about(topic: &str) -> String {
    format!("topic '{topic}'")
}
