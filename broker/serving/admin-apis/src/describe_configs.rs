//! DescribeConfigs for topics, groups, brokers and their loggers. Client metrics have no configs.

use aquifer_access::{Operation, Resource};
use aquifer_image::{ConfigResource, Image, REPLICATION_FACTOR_CONFIG, check_topic_name};
use aquifer_options::{Spec, Update};
use aquifer_partition::config::{ConfigSource, ConfigSources, Definition, SynonymValue};
use aquifer_server::handler::{Answer, ApiError, Call, distinct, invalid, unknown_partition};
use aquifer_server::{BrokerOption, view};
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

/// Kafka's resource types.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// The throttles of reassignments. Kafka lists them only while they are set, and tools take a listed one for an active throttle.
const LISTED_WHILE_SET: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// The optional parts of the response that a request includes.
#[derive(Clone, Copy)]
pub(crate) struct Include {
    pub(crate) synonyms: bool,
    documentation: bool,
}

pub(crate) fn handle(call: Call) -> Answer {
    call.now(|call, request: DescribeConfigsRequest| {
        let include =
            Include { synonyms: request.include_synonyms, documentation: request.include_documentation };
        // "1" and "01" name the same broker, whose configs are returned only once.
        let name = |asked: &DescribeConfigsResource| match asked.resource_name.parse::<i32>() {
            Ok(id) if matches!(asked.resource_type, BROKER | BROKER_LOGGER) => {
                (asked.resource_type, view::text(id.to_string()))
            }
            _ => (asked.resource_type, asked.resource_name.clone()),
        };
        let results = distinct(request.resources, name)
            .map(|resource| {
                let result = DescribeConfigsResult::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone());
                match describe(call, &resource, include) {
                    Ok(configs) => result.with_configs(configs).with_error_message(None),
                    Err(failure) => result.with_error_code(failure.code).with_error_message(failure.text()),
                }
            })
            .collect();
        DescribeConfigsResponse::default().with_results(results)
    })
}

fn describe(
    call: &Call,
    resource: &DescribeConfigsResource,
    include: Include,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let image = call.image();
    call.allow(Operation::DescribeConfigs, accessed(resource.resource_type, &resource.resource_name))?;
    let mut configs = match resource.resource_type {
        TOPIC => topic(call, &image, resource, include)?,
        BROKER => match broker(call, &resource.resource_name)? {
            Some(node) => broker_configs(call, &image, node, include),
            None => default_broker_configs(call, &image, include),
        },
        BROKER_LOGGER => crate::broker_loggers::describe(call, &resource.resource_name)?,
        GROUP => crate::group_configs::describe(call, &image, &resource.resource_name, include)?,
        // Client metrics have no configs.
        CLIENT_METRICS => Vec::new(),
        other => return Err(unsupported(other)),
    };
    // As in Kafka, an empty list requests all configs.
    if let Some(keys) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        configs.retain(|config| keys.contains(&config.name));
    }
    Ok(configs)
}

/// The ACL resource that controls access to the configs of a resource.
pub(crate) fn accessed(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

/// The error for an unsupported resource type.
pub(crate) fn unsupported(resource_type: i8) -> ApiError {
    invalid(format!(
        "Unsupported resource type {resource_type}: only topics, groups, brokers and broker loggers have configs."
    ))
}

/// Parses the name of a broker resource: the id of this broker, or an empty name for the cluster-wide defaults.
pub(crate) fn broker(call: &Call, name: &str) -> Result<Option<NodeId>, ApiError> {
    if name.is_empty() {
        return Ok(None);
    }
    let node = name.parse().ok().and_then(NodeId::from_kafka);
    let node = node.ok_or_else(|| invalid(format!("Broker id must be an integer, but it is: {name}")))?;
    let this = call.config().node;
    if node == this {
        Ok(Some(node))
    } else {
        Err(invalid(format!("Unexpected broker id, expected {this}, but received {node}")))
    }
}

/// Kafka's code for a config source.
pub(crate) fn source(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::Broker => 2,
        ConfigSource::DefaultBroker => 3,
        ConfigSource::StaticBroker => 4,
        ConfigSource::Default => 5,
    }
}

fn topic(
    call: &Call,
    image: &Image,
    resource: &DescribeConfigsResource,
    include: Include,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let name = &*resource.resource_name;
    check_topic_name(name).map_err(|error| ApiError::new(Code::InvalidTopicException, error.to_string()))?;
    let topic = image.topic_by_name(name).ok_or_else(unknown_partition)?;
    let config = call.config();
    let sources = ConfigSources::new(image, config.node, &config.options, Some(&topic.configs));
    let mut lines: Vec<_> = sources
        .listed(&topic.name)
        .map(|definition| {
            let effective = sources.describe(definition);
            let from = effective.described_source();
            let mut line = line(definition.option.name, Some(effective.value), from);
            if include.synonyms {
                line.synonyms = effective.synonyms.into_iter().map(|value| synonym(value, false)).collect();
            }
            documented(call, line, &definition.option, include)
        })
        .collect();
    // Tools copy the listed configs to other clusters, or remove those that they do not manage, so the factor is listed only by name.
    if resource.configuration_keys.iter().flatten().any(|key| **key == *REPLICATION_FACTOR_CONFIG) {
        let factor = topic.replication_factor.to_string();
        lines.push(line(REPLICATION_FACTOR_CONFIG, Some(factor), ConfigSource::Topic));
    }
    Ok(lines)
}

/// The options of this process, overridden by the dynamic configs of this broker and of the cluster.
fn broker_configs(
    call: &Call,
    image: &Image,
    node: NodeId,
    include: Include,
) -> Vec<DescribeConfigsResourceResult> {
    let config = call.config();
    let sources = ConfigSources::new(image, node, &config.options, None);
    // An option with a listener's prefix may be set only dynamically.
    let dynamic =
        image.configs(&ConfigResource::Broker(Some(node))).into_iter().flat_map(|configs| configs.keys());
    let dynamic: Vec<_> = dynamic
        .filter(|name| config.broker_options.iter().all(|option| option.name != **name))
        .filter_map(|name| {
            Some(BrokerOption { name: name.clone(), ..BrokerOption::unset(find_broker_option(call, name)?) })
        })
        .collect();
    let options = config.broker_options.iter().chain(&dynamic);
    let mut lines: Vec<_> = options.map(|option| broker_option(call, option, &sources, include)).collect();
    let is_unset = |line: &DescribeConfigsResourceResult| line.config_source == source(ConfigSource::Default);
    lines.retain(|line| !(is_unset(line) && LISTED_WHILE_SET.contains(&line.name.as_str())));
    lines.sort_by(|a, b| a.name.cmp(&b.name));
    lines
}

fn broker_option(
    call: &Call,
    option: &BrokerOption,
    sources: &ConfigSources<'_>,
    include: Include,
) -> DescribeConfigsResourceResult {
    // Options such as `log.retention.{ms,minutes,hours}` are listed together.
    let synonyms = match Definition::given_by(&option.name) {
        Some((definition, _)) => sources.synonyms(definition, &option.name),
        None => considered(option, sources),
    };
    let value = synonyms.first().map(|first| first.value.clone());
    let from = synonyms.first().map_or(ConfigSource::Default, |first| first.source);
    let mut line = line(&option.name, value.filter(|_| !option.spec.is_secret()), from);
    line.is_sensitive = option.spec.is_secret();
    line.read_only = option.spec.update == Update::ReadOnly;
    if include.synonyms {
        line.synonyms = synonyms.into_iter().map(|value| synonym(value, line.is_sensitive)).collect();
    }
    documented(call, line, &option.spec, include)
}

/// The values that are set for an option in order of precedence, followed by its default.
fn considered(option: &BrokerOption, sources: &ConfigSources<'_>) -> Vec<SynonymValue> {
    let dynamic = sources.set(&option.name).filter(|(_, source)| *source != ConfigSource::StaticBroker);
    let set = option.set.as_deref().map(|value| (value, ConfigSource::StaticBroker));
    let default = option.default.as_deref().map(|value| (value, ConfigSource::Default));
    let all = dynamic.chain(set).chain(default);
    let name = || option.name.clone();
    all.map(|(value, source)| SynonymValue { name: name(), value: value.to_owned(), source }).collect()
}

fn default_broker_configs(
    call: &Call,
    image: &Image,
    include: Include,
) -> Vec<DescribeConfigsResourceResult> {
    let configs = image.configs(&ConfigResource::Broker(None)).into_iter().flatten();
    // A stored config that this release does not know has no effect.
    let known = configs.filter_map(|(name, value)| Some((name, value, find_broker_option(call, name)?)));
    let lines = known.map(|(name, value, spec)| {
        let source = ConfigSource::DefaultBroker;
        let mut line = line(name, Some(value.clone()).filter(|_| !spec.is_secret()), source);
        line.is_sensitive = spec.is_secret();
        if include.synonyms {
            let value = SynonymValue { name: name.clone(), value: value.clone(), source };
            line.synonyms.push(synonym(value, line.is_sensitive));
        }
        documented(call, line, &spec, include)
    });
    lines.collect()
}

/// The definition of an option of brokers, with or without a listener's prefix.
pub(crate) fn find_broker_option(call: &Call, name: &str) -> Option<Spec> {
    aquifer_options::find(call.config().broker_options.iter().map(|option| option.spec), name)
}

pub(crate) fn line(name: &str, value: Option<String>, from: ConfigSource) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(view::text(name))
        .with_value(value.map(view::text))
        .with_config_source(source(from))
}

/// Type and documentation, which only newer versions have.
pub(crate) fn documented(
    call: &Call,
    line: DescribeConfigsResourceResult,
    spec: &Spec,
    include: Include,
) -> DescribeConfigsResourceResult {
    const TYPES_FROM: i16 = 3;
    if call.version() < TYPES_FROM {
        return line;
    }
    let doc = include.documentation.then(|| view::text(spec.documentation()));
    line.with_config_type(spec.kind.kafka_type() as i8).with_documentation(doc)
}

pub(crate) fn synonym(value: SynonymValue, is_secret: bool) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(view::text(value.name))
        .with_value(Some(view::text(value.value)).filter(|_| !is_secret))
        .with_source(source(value.source))
}

/// Looks up the definition of a topic config.
pub(crate) fn topic_config(name: &str) -> Result<&'static Definition, ApiError> {
    Definition::named(name)
        .ok_or_else(|| ApiError::new(Code::InvalidConfig, format!("Unknown topic config name: {name}")))
}
