//! The GROUP resources of DescribeConfigs. A group need not exist to have configs.

use aquifer_group_configs::{GroupKey, KEYS};
use aquifer_image::{ConfigResource, Image};
use aquifer_partition::config::{ConfigSource, ConfigSources, SynonymValue};
use aquifer_server::handler::{ApiError, Call, invalid};
use aquifer_server::view;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};

use crate::describe_configs::{Include, documented, line, synonym};

/// Kafka's number for the source `DYNAMIC_GROUP_CONFIG`.
const GROUP_SOURCE: i8 = 8;
/// The only config whose broker option has another type: a list of assignors, of which the first is the default.
const ASSIGNOR_NAME: &str = "streams.assignor.name";

/// The resource that holds the configs of a group.
pub(crate) fn resource(group_id: &str) -> Result<ConfigResource, ApiError> {
    match group_id.is_empty() {
        true => {
            Err(invalid("The group name must not be empty. The defaults of all groups are broker options."))
        }
        false => Ok(ConfigResource::Group(group_id.to_owned())),
    }
}

pub(crate) fn describe(
    call: &Call,
    image: &Image,
    group_id: &str,
    include: Include,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let configs = image.configs(&resource(group_id)?);
    let config = call.config();
    let sources = ConfigSources::new(image, config.node, &config.options, None);
    let first_assignor = config.groups.streams.assignors.first().map(String::as_str);
    let lines = KEYS.iter().filter_map(|key| {
        let name = key.spec.name;
        let own = configs.and_then(|configs| configs.get(name));
        let inherited = inherited(key, &sources, key.spec.default.or(first_assignor));
        let from = inherited.first().map_or(ConfigSource::Default, |first| first.source);
        if key.is_internal && own.is_none() && from == ConfigSource::Default {
            return None;
        }
        let fallback = match name {
            ASSIGNOR_NAME => first_assignor,
            _ => inherited.first().map(|first| first.value.as_str()),
        };
        let mut line = line(name, own.map(String::as_str).or(fallback).map(str::to_owned), from);
        if own.is_some() {
            line.config_source = GROUP_SOURCE;
        }
        if include.synonyms {
            let own = own.map(|value| {
                DescribeConfigsSynonym::default()
                    .with_name(view::text(name))
                    .with_value(Some(view::text(value.as_str())))
                    .with_source(GROUP_SOURCE)
            });
            line.synonyms =
                own.into_iter().chain(inherited.into_iter().map(|value| synonym(value, false))).collect();
        }
        Some(documented(call, line, &key.spec, include))
    });
    Ok(lines.collect())
}

/// The values that apply if the group does not set a config, in order of precedence.
fn inherited(key: &GroupKey, sources: &ConfigSources<'_>, default: Option<&str>) -> Vec<SynonymValue> {
    let name = key.synonym.unwrap_or(key.spec.name);
    let value = |value: &str, source| SynonymValue { name: name.to_owned(), value: value.to_owned(), source };
    let set = key.synonym.into_iter().flat_map(|option| sources.set(option));
    let set = set.map(|(text, source)| value(text, source));
    set.chain(default.map(|text| value(text, ConfigSource::Default))).collect()
}
