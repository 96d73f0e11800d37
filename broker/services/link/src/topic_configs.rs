//! Reads the configs of the source's topics and groups, and translates those of topics.

use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, ConfigSource, ResourceKind, accepted};
use aquifer_partition::config::Definition;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::protocol::StrBytes;

use crate::{LinkError, Result};

const RESOURCES_PER_REQUEST: usize = 200;
/// These configs concern only how the source stores and replicates records.
const SOURCE_ONLY: [&str; 7] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.",
    "remote.",
    "message.format.version",
    "message.downconversion.enable",
    "internal.",
];
/// Kafka 3.6 replaced this config with the two that follow.
const TIMESTAMP_LIMITS: [&str; 3] = [
    "message.timestamp.difference.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
];

/// The effective value of each config, and whether the resource itself sets it.
pub(crate) type Described = BTreeMap<String, (String, bool)>;

/// The configs of each of these resources.
pub(crate) async fn describe(
    client: &Client,
    kind: ResourceKind,
    names: &[&str],
) -> Result<BTreeMap<String, Result<Described>>> {
    let mut all = BTreeMap::new();
    for names in names.chunks(RESOURCES_PER_REQUEST) {
        let resource =
            DescribeConfigsResource::default().with_resource_type(kind.code()).with_configuration_keys(None);
        let resources = names
            .iter()
            .map(|name| resource.clone().with_resource_name(StrBytes::from_string((*name).to_owned())));
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        for found in client.any(&request).await?.results {
            let configs = found.configs.iter().filter_map(|it| {
                let is_own = matches!(
                    ConfigSource::from_code(it.config_source),
                    Some(ConfigSource::Topic | ConfigSource::Group)
                );
                Some((it.name.to_string(), (it.value.as_ref()?.to_string(), is_own)))
            });
            let what = format!("the configs of {kind} '{}'", found.resource_name.as_str());
            let result = accepted(what, found.error_code, found.error_message.as_deref());
            all.insert(
                found.resource_name.to_string(),
                result.map(|()| configs.collect()).map_err(LinkError::from),
            );
        }
    }
    Ok(all)
}

/// A topic's configs as this cluster would store them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Translated {
    /// Sorted by name.
    pub(crate) configs: Vec<(String, String)>,
    /// The topic's own configs that this cluster lacks, as `name=value`.
    pub(crate) omitted: Vec<String>,
}

/// The copy behaves like the original, so it also gets those defaults of the source that differ from the `local` ones.
pub(crate) fn translate(described: &Described, local: impl Fn(&Definition) -> String) -> Translated {
    let (mut described, mut translated) = (described.clone(), Translated::default());
    if let Some(limit) = described.remove(TIMESTAMP_LIMITS[0]) {
        for name in &TIMESTAMP_LIMITS[1..] {
            let known = described.entry((*name).to_owned()).or_insert_with(|| limit.clone());
            if !known.1 && limit.1 {
                known.clone_from(&limit);
            }
        }
    }
    for (name, (value, is_own)) in described {
        let definition =
            Definition::named(&name).filter(|_| !SOURCE_ONLY.iter().any(|prefix| name.starts_with(prefix)));
        match definition.map(|definition| (definition, definition.check(&value))) {
            Some((definition, Ok(value)))
                if is_own || definition.check(&local(definition)).as_ref() != Ok(&value) =>
            {
                translated.configs.push((name, value));
            }
            Some((_, Ok(_))) => {}
            _ if is_own => translated.omitted.push(format!("{name}={value}")),
            _ => {}
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_topics_own_configs_and_the_defaults_that_differ() {
        let described = [
            ("cleanup.policy", "delete", true),
            ("retention.ms", "-1", false),
            ("retention.bytes", "-1", false),
            ("message.timestamp.difference.max.ms", "5000", true),
            ("message.format.version", "0.10.2", true),
            ("confluent.tier.enable", "false", false),
        ];
        let described =
            described.map(|(name, value, is_own)| (name.to_owned(), (value.to_owned(), is_own))).into();
        let translated = translate(&described, |definition| definition.default().to_owned());
        let configs: Vec<_> =
            translated.configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "cleanup.policy=delete",
            "message.timestamp.after.max.ms=5000",
            "message.timestamp.before.max.ms=5000",
            "retention.ms=-1",
        ];
        assert_eq!(configs, expected);
        assert_eq!(translated.omitted, ["message.format.version=0.10.2"]);
    }
}
