//! Describing and changing the configs of topics, brokers and groups.

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

use crate::apis::Api;
use crate::client::Client;
use crate::codes::codes;
use crate::error::{ClientError, accepted};

codes! {
    /// The type of a resource that has configs.
    ResourceKind {
        /// A topic.
        Topic = 2 "topic",
        /// A broker by its id, or with an empty name the default of all brokers.
        Broker = 4 "broker",
        /// The log levels of a broker, by its id.
        BrokerLogger = 8 "broker-logger",
        /// Subscriptions to metrics of clients.
        ClientMetrics = 16 "client-metrics",
        /// A group of any kind.
        Group = 32 "group",
    }
}

codes! {
    /// Where a value comes from.
    ConfigSource {
        /// It was set for this topic.
        Topic = 1 "topic",
        /// A dynamic config of this broker.
        Broker = 2 "broker",
        /// A dynamic default for all brokers.
        AllBrokers = 3 "all-brokers",
        /// The broker's configuration file.
        File = 4 "file",
        /// The built-in default.
        Default = 5 "default",
        /// It was set for this broker's log levels.
        Logger = 6 "logger",
        /// It was set for this subscription.
        ClientMetrics = 7 "client-metrics",
        /// It was set for this group.
        Group = 8 "group",
    }
}

/// The config by which Aquifer changes the replication factor of a topic. Brokers list it only if a request names it.
pub const REPLICATION_FACTOR: &str = "replication.factor";

/// A resource that has configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Its kind.
    pub kind: ResourceKind,
    /// Its name.
    pub name: String,
}

/// An option with its value in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// Its value; absent if it is a secret.
    pub value: Option<String>,
    /// The source of the value; absent if this client does not know the source's code.
    pub source: Option<ConfigSource>,
    /// Whether only a restart changes it.
    pub read_only: bool,
}

/// An option with all values that apply to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigValues {
    /// The value in force.
    pub entry: ConfigEntry,
    /// The values of the option and of its synonyms, including the overridden ones, in order of precedence.
    pub synonyms: Vec<ConfigEntry>,
}

impl ConfigValues {
    fn of(config: DescribeConfigsResourceResult) -> Self {
        let entry = |name: StrBytes, value: Option<StrBytes>, source| ConfigEntry {
            name: name.to_string(),
            value: value.filter(|_| !config.is_sensitive).map(|value| value.to_string()),
            source: ConfigSource::from_code(source),
            read_only: config.read_only,
        };
        Self {
            entry: entry(config.name, config.value, config.config_source),
            synonyms: config.synonyms.into_iter().map(|it| entry(it.name, it.value, it.source)).collect(),
        }
    }
}

impl Resource {
    /// Whether a value was set for just this resource.
    pub fn sets(&self, entry: &ConfigEntry) -> bool {
        let own = match self.kind {
            ResourceKind::Topic => ConfigSource::Topic,
            ResourceKind::Broker if self.name.is_empty() => ConfigSource::AllBrokers,
            ResourceKind::Broker => ConfigSource::Broker,
            ResourceKind::BrokerLogger => ConfigSource::Logger,
            ResourceKind::ClientMetrics => ConfigSource::ClientMetrics,
            ResourceKind::Group => ConfigSource::Group,
        };
        entry.source == Some(own)
    }

    fn about(&self) -> String {
        match (self.kind, self.name.as_str()) {
            (ResourceKind::Broker, "") => "all brokers".to_owned(),
            (kind, name) => format!("{kind} '{name}'"),
        }
    }
}

impl Client {
    /// The options of a resource, by name.
    ///
    /// # Errors
    /// The resource does not exist, or the user may not describe its configs.
    #[boxed]
    pub async fn configs(&self, resource: &Resource) -> Result<Vec<ConfigEntry>, ClientError> {
        self.describe_configs(resource, None).await
    }

    /// A topic's [`REPLICATION_FACTOR`]. `None` if the cluster has no such config, as Apache Kafka.
    ///
    /// # Errors
    /// The topic does not exist, or the user may not describe its configs.
    #[boxed]
    pub async fn replication_factor(&self, topic: &Resource) -> Result<Option<ConfigEntry>, ClientError> {
        let keys = vec![StrBytes::from_static_str(REPLICATION_FACTOR)];
        let entries = self.describe_configs(topic, Some(keys)).await?;
        Ok(entries.into_iter().find(|entry| entry.name == REPLICATION_FACTOR))
    }

    async fn describe_configs(
        &self,
        resource: &Resource,
        keys: Option<Vec<StrBytes>>,
    ) -> Result<Vec<ConfigEntry>, ClientError> {
        let wanted = DescribeConfigsResource::default()
            .with_resource_type(resource.kind.code())
            .with_resource_name(StrBytes::from_string(resource.name.clone()))
            .with_configuration_keys(keys);
        let request = DescribeConfigsRequest::default().with_resources(vec![wanted]);
        self.with_retries(|| async {
            let answer = self.of(resource, &request).await?;
            let found = answer.results.into_iter().next();
            let found = found.ok_or_else(|| ClientError::Missing(resource.about()))?;
            accepted(resource.about(), found.error_code, found.error_message.as_deref())?;
            let mut entries: Vec<_> =
                found.configs.into_iter().map(|config| ConfigValues::of(config).entry).collect();
            entries.sort_by(|one, other| one.name.cmp(&other.name));
            Ok(entries)
        })
        .await
    }

    /// These options of several topics, or of one broker, by the name of the resource. An empty list selects all options.
    /// Omits the resources that fail.
    ///
    /// # Errors
    /// No broker responds.
    #[boxed]
    pub async fn known_configs(
        &self,
        resources: &[Resource],
        options: &[&str],
    ) -> Result<BTreeMap<String, Vec<ConfigValues>>, ClientError> {
        let Some(first) = resources.first() else { return Ok(BTreeMap::new()) };
        let keys: Vec<_> = options.iter().map(|option| StrBytes::from_string((*option).to_owned())).collect();
        let keys = if keys.is_empty() { None } else { Some(keys) };
        let wanted = resources.iter().map(|resource| {
            DescribeConfigsResource::default()
                .with_resource_type(resource.kind.code())
                .with_resource_name(StrBytes::from_string(resource.name.clone()))
                .with_configuration_keys(keys.clone())
        });
        let request =
            DescribeConfigsRequest::default().with_resources(wanted.collect()).with_include_synonyms(true);
        let results = self.with_retries(|| self.of(first, &request)).await?.results;
        let described = results.into_iter().filter(|result| result.error_code == 0).map(|result| {
            (result.resource_name.to_string(), result.configs.into_iter().map(ConfigValues::of).collect())
        });
        Ok(described.collect())
    }

    /// Sets options of a resource. `None` restores an option's default. Other options are unchanged.
    ///
    /// # Errors
    /// The broker rejects the request, and changes no option.
    #[boxed]
    pub async fn alter_configs(
        &self,
        resource: &Resource,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![alteration(resource, changes)])
            .with_validate_only(validate_only);
        self.with_retries(|| async {
            let answer = self.of(resource, &request).await?;
            let result = answer.responses.first().ok_or_else(|| ClientError::Missing(resource.about()))?;
            accepted(resource.about(), result.error_code, result.error_message.as_deref())
        })
        .await
    }

    /// Sets the same options of several topics in one request, without retries. Returns the names of the topics that were changed.
    ///
    /// # Errors
    /// No broker responds.
    #[boxed]
    pub async fn alter_topic_configs(
        &self,
        topics: &[Resource],
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<String>, ClientError> {
        let resources = topics.iter().map(|topic| alteration(topic, changes)).collect();
        let answer = self.any(&IncrementalAlterConfigsRequest::default().with_resources(resources)).await?;
        let changed = answer.responses.iter().filter(|result| result.error_code == 0);
        Ok(changed.map(|result| result.resource_name.to_string()).collect())
    }

    /// Sends a request about a broker to that broker, which alone knows its options. Other requests go to any broker.
    pub(crate) async fn of<R: Api>(
        &self,
        resource: &Resource,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        match (resource.kind, resource.name.parse()) {
            (ResourceKind::Broker | ResourceKind::BrokerLogger, Ok(node)) => self.at(node, request).await,
            _ => self.any(request).await,
        }
    }
}

fn alteration(resource: &Resource, changes: &[(String, Option<String>)]) -> AlterConfigsResource {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let text = |text: &String| StrBytes::from_string(text.clone());
    let configs = changes.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.as_ref().map(text))
    });
    AlterConfigsResource::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(text(&resource.name))
        .with_configs(configs.collect())
}
