//! IncrementalAlterConfigs and the older AlterConfigs, for topics, groups, brokers and their loggers.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_access::Operation;
use aquifer_client::ProposeError;
use aquifer_group_configs::GroupKey;
use aquifer_image::{
    AlterConfigs, ConfigResource, Configs, ERASE_DELAY_CONFIG, Image, Level, REPLICATION_FACTOR_CONFIG,
    Rejection, is_internal,
};
use aquifer_options::{KafkaType, Kind, Update, entries};
use aquifer_partition::config::{ConfigSources, InvalidConfig, check_topic_configs};
use aquifer_server::handler::{
    Answer, ApiError, Call, NONE, Occurrence, Occurrences, invalid, unknown_partition,
};
use aquifer_server::table_configs;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;

use crate::describe_configs::{self, BROKER, BROKER_LOGGER, GROUP, TOPIC};
use crate::{broker_loggers, dynamic, group_configs, undo};

/// A change of one config. The variants are Kafka's operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

type Changes = Vec<(String, Change)>;
/// The type and the name of a resource.
type Key = (i8, StrBytes);

/// The maximum number of attempts to change a list that other requests change concurrently.
const MAX_ATTEMPTS: usize = 100;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: AlterConfigsRequest| async move {
        let requested = request.resources.into_iter().map(|resource| {
            let entries = resource.configs.into_iter().map(|config| (config.name, config.value));
            ((resource.resource_type, resource.resource_name), all_set(entries))
        });
        let results = alter_all(&call, requested.collect(), true, request.validate_only).await;
        let responses = results.into_iter().map(|(key, changed)| {
            let (code, message) = outcome(changed);
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(key.0)
                .with_resource_name(key.1)
        });
        AlterConfigsResponse::default().with_responses(responses.collect())
    })
}

pub(crate) fn handle_incremental(call: Call) -> Answer {
    call.later(|call, request: IncrementalAlterConfigsRequest| async move {
        let requested = request.resources.into_iter().map(|resource| {
            let entries = resource.configs.into_iter().map(|c| (c.name, c.config_operation, c.value));
            ((resource.resource_type, resource.resource_name), operations(entries))
        });
        let results = alter_all(&call, requested.collect(), false, request.validate_only).await;
        let responses = results.into_iter().map(|(key, changed)| {
            let (code, message) = outcome(changed);
            incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(key.0)
                .with_resource_name(key.1)
        });
        IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
    })
}

/// Returns one result for each distinct resource.
async fn alter_all(
    call: &Call,
    mut requested: Vec<(Key, Result<Changes, ApiError>)>,
    replace: bool,
    validate_only: bool,
) -> Vec<(Key, Result<(), ApiError>)> {
    let mut occurrences: Occurrences<_> = requested.iter().map(|(key, _)| key.clone()).collect();
    requested.retain_mut(|(key, changes)| {
        let occurrence = occurrences.next(key);
        if occurrence != Occurrence::Only {
            *changes = Err(invalid("Each resource must appear at most once."));
        }
        occurrence != Occurrence::Again
    });
    if !validate_only {
        let commands =
            requested.iter().filter_map(|(key, changes)| preview(call, key, changes.as_ref().ok()?, replace));
        Box::pin(undo::before_configs(call, commands.collect())).await;
    }
    let mut results = Vec::with_capacity(requested.len());
    for (key, changes) in requested {
        let changed = match changes {
            Ok(changes) => alter(call, &key, changes, replace, validate_only).await,
            Err(failure) => Err(failure),
        };
        results.push((key, changed));
    }
    results
}

/// The command for a change that is permitted and valid.
fn preview(call: &Call, key: &Key, changes: &Changes, replace: bool) -> Option<AlterConfigs> {
    let is_permitted = call.may(Operation::AlterConfigs, describe_configs::accessed(key.0, &key.1));
    is_permitted.then(|| command(call, &call.image(), key, changes, replace).ok())?
}

fn outcome(changed: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    match changed {
        Ok(()) => (NONE, None),
        Err(failure) => (failure.code, failure.text()),
    }
}

fn all_set(entries: impl Iterator<Item = (StrBytes, Option<StrBytes>)>) -> Result<Changes, ApiError> {
    operations(entries.map(|(name, value)| (name, 0, value)))
}

fn operations(entries: impl Iterator<Item = (StrBytes, i8, Option<StrBytes>)>) -> Result<Changes, ApiError> {
    let (mut changes, mut names) = (Changes::new(), BTreeSet::new());
    for (name, operation, value) in entries {
        if !names.insert(name.clone()) {
            return Err(invalid(format!("Error due to duplicate config keys: {name}")));
        }
        let value = value.map(|value| value.to_string());
        let change = match (operation, value) {
            (1, _) => Change::Delete,
            (0, Some(value)) => Change::Set(value),
            (2, Some(value)) => Change::Append(value),
            (3, Some(value)) => Change::Subtract(value),
            (0 | 2 | 3, None) => return Err(invalid(format!("Null value not supported for : {name}"))),
            (other, _) => return Err(invalid(format!("Unknown config operation {other} for {name}"))),
        };
        changes.push((name.to_string(), change));
    }
    Ok(changes)
}

async fn alter(
    call: &Call,
    resource: &Key,
    changes: Changes,
    replace: bool,
    validate_only: bool,
) -> Result<(), ApiError> {
    let details =
        if call.services().audit.is_on() { shown(call, resource.0, &changes) } else { String::new() };
    let altered = carry_out(call, resource, changes, replace, validate_only).await;
    if !validate_only {
        let code = altered.as_ref().map_or_else(|failure| failure.code, |()| NONE);
        call.audit(code, || {
            let kind = match resource.0 {
                TOPIC => "topic",
                BROKER => "broker",
                BROKER_LOGGER => "broker-logger",
                GROUP => "group",
                _ => "resource",
            };
            (format!("{kind}:{}", &*resource.1), details)
        });
    }
    altered
}

/// Formats changes for the audit log, without the values of unknown or secret options.
fn shown(call: &Call, resource_type: i8, changes: &Changes) -> String {
    let is_open = |name: &str| {
        let option = describe_configs::find_broker_option(call, name);
        describe_configs::topic_config(name).is_ok()
            || name == REPLICATION_FACTOR_CONFIG
            || GroupKey::find(name).is_some()
            || option.is_some_and(|option| !option.is_secret())
    };
    let shown = changes.iter().map(|(name, change)| {
        let (sign, value) = match change {
            Change::Delete => return format!("{name} removed"),
            Change::Set(value) => ("=", value),
            Change::Append(value) => ("+=", value),
            Change::Subtract(value) => ("-=", value),
        };
        let value = &describe_configs::find_broker_option(call, name)
            .map_or(value.clone(), |spec| spec.redacted(value));
        format!(
            "{name}{sign}{}",
            if resource_type == BROKER_LOGGER || is_open(name) { value } else { "(hidden)" }
        )
    });
    shown.collect::<Vec<_>>().join(", ")
}

async fn carry_out(
    call: &Call,
    key @ (resource_type, name): &Key,
    changes: Changes,
    replace: bool,
    validate_only: bool,
) -> Result<(), ApiError> {
    call.allow(Operation::AlterConfigs, describe_configs::accessed(*resource_type, name))?;
    match *resource_type {
        BROKER_LOGGER if replace => {
            return Err(invalid("Log levels can be changed only with IncrementalAlterConfigs."));
        }
        BROKER_LOGGER => return broker_loggers::alter(call, name, &changes, validate_only),
        _ => {}
    }
    for _ in 0..MAX_ATTEMPTS {
        let image = call.image();
        let command = command(call, &image, key, &changes, replace)?;
        let listeners = call.keystores().check(image.configs(&command.resource), &command.changes).await?;
        if command.changes.is_empty() {
            return Ok(());
        }
        if validate_only {
            return try_on_copy(&image, command);
        }
        match call.services().metadata.propose(command).await {
            // This broker's image has the other change by now.
            Err(ProposeError::Rejected(Rejection::ConfigChanged { .. })) => {}
            proposed => {
                proposed?;
                listeners.reload().await;
                return Ok(());
            }
        }
    }
    let message = format!(
        "The update conflicted {MAX_ATTEMPTS} times with concurrent changes to the same list configs. Retry the request."
    );
    Err(ApiError::new(Code::RequestTimedOut, message))
}

/// Validates the changes of a resource whose configs are in the metadata, and resolves them against `image`.
fn command(
    call: &Call,
    image: &Image,
    (resource_type, name): &Key,
    requested: &Changes,
    replace: bool,
) -> Result<AlterConfigs, ApiError> {
    let (resource, changes) = match *resource_type {
        TOPIC => {
            let changes = topic(call, image, name, requested.clone(), replace)?;
            (ConfigResource::Topic(name.to_string()), changes)
        }
        BROKER => {
            let resource = ConfigResource::Broker(describe_configs::broker(call, name)?);
            let changes = broker(call, image, &resource, requested.clone(), replace)?;
            (resource, changes)
        }
        GROUP => {
            let resource = group_configs::resource(name)?;
            let changes = group(call, image, &resource, requested.clone(), replace)?;
            (resource, changes)
        }
        other => return Err(describe_configs::unsupported(other)),
    };
    let expected = expected(image, &resource, &lists(requested));
    Ok(AlterConfigs { resource, changes, expected })
}

/// Fails if the quorum would reject the command.
fn try_on_copy(image: &Image, command: AlterConfigs) -> Result<(), ApiError> {
    let command = command.into();
    image.check_level(&command)?;
    image.clone().apply(image.applied().next(), &command)?;
    Ok(())
}

/// The values that the lists must still have when a change that was computed from them is applied.
fn expected(image: &Image, resource: &ConfigResource, lists: &[String]) -> Vec<(String, Option<String>)> {
    if image.level() < Level::TRANSACTIONS {
        // Older releases ignore the expected values.
        return Vec::new();
    }
    let present = image.configs(resource);
    let value = |name: &String| present.and_then(|present| present.get(name)).cloned();
    lists.iter().map(|name| (name.clone(), value(name))).collect()
}

/// The names of the lists that are appended to or subtracted from. Their new values depend on their current values.
fn lists(changes: &Changes) -> Vec<String> {
    let is_list = |change: &Change| matches!(change, Change::Append(_) | Change::Subtract(_));
    changes.iter().filter(|(_, change)| is_list(change)).map(|(name, _)| name.clone()).collect()
}

/// Resolves the changes of a topic's configs to values and deletions. Validates the resulting configs.
fn topic(
    call: &Call,
    image: &Image,
    name: &str,
    changes: Changes,
    replace: bool,
) -> Result<Vec<(String, Option<String>)>, ApiError> {
    let topic = image.topic_by_name(name).ok_or_else(unknown_partition)?;
    let (factor, changes): (Changes, Changes) =
        changes.into_iter().partition(|(name, _)| name == REPLICATION_FACTOR_CONFIG);
    let config = call.config();
    let present = ConfigSources::new(image, config.node, &config.options, Some(&topic.configs));
    let mut plain = removed(&topic.configs, &changes, replace);
    for (name, change) in changes {
        // As in Kafka, deleting a config that is not set succeeds, even if its name is unknown.
        if change == Change::Delete && !topic.configs.contains_key(&name) {
            continue;
        }
        let definition = describe_configs::topic_config(&name)?;
        let value = resolve(definition.option.kind, &name, change, || present.value(definition))?;
        let value = value.map(|value| definition.check(&value)).transpose()?;
        plain.push((name, value));
    }
    let mut after: BTreeMap<&str, &str> =
        topic.configs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    for (name, value) in &plain {
        match value {
            Some(value) => after.insert(name, value),
            None => after.remove(name.as_str()),
        };
    }
    if let Some(value) = after.get(ERASE_DELAY_CONFIG).filter(|_| is_internal(&topic.name)) {
        let (name, value) = (ERASE_DELAY_CONFIG.to_owned(), (*value).to_owned());
        let expected = "an internal topic cannot have an erasure deadline".to_owned();
        return Err(aquifer_partition::config::InvalidConfig::Value { name, value, expected }.into());
    }
    let defaults = ConfigSources::new(image, config.node, &config.options, None);
    check_topic_configs(after.clone(), |definition| defaults.value(definition))?;
    table_configs::check(call, image, &topic.name, &after.into_iter().collect())?;
    // The quorum validates the replication factor, and rejects every other operation than setting it.
    plain.extend(factor.into_iter().map(|(name, change)| match change {
        Change::Set(value) => (name, Some(value)),
        Change::Delete | Change::Append(_) | Change::Subtract(_) => (name, None),
    }));
    Ok(plain)
}

/// Resolves the changes of a group's configs to values and deletions. Validates the resulting configs.
fn group(
    call: &Call,
    image: &Image,
    resource: &ConfigResource,
    changes: Changes,
    replace: bool,
) -> Result<Vec<(String, Option<String>)>, ApiError> {
    let invalid_config = |message: String| ApiError::new(Code::InvalidConfig, message);
    let present = image.configs(resource).cloned().unwrap_or_default();
    let mut plain = removed(&present, &changes, replace);
    let mut after: BTreeMap<String, String> = present.into_iter().filter(|_| !replace).collect();
    for (name, change) in changes {
        let value = match change {
            Change::Set(value) => value,
            Change::Delete => {
                plain.extend(after.remove(&name).map(|_| (name, None)));
                continue;
            }
            // Kafka rejects both operations for groups too.
            Change::Append(_) | Change::Subtract(_) => {
                let message = format!(
                    "APPEND and SUBTRACT do not apply to group configs. Set the whole value of {name}."
                );
                return Err(invalid_config(message));
            }
        };
        let key = GroupKey::require(&name).map_err(invalid_config)?;
        // The stored text is canonical. A text that does not parse is rejected below.
        plain.push((name.clone(), key.spec.kind.check(&value).ok().map(|value| value.to_string())));
        after.insert(name, value);
    }
    call.config().groups.check_group(&after).map_err(invalid_config)?;
    Ok(plain)
}

/// Resolves the changes of the configs of one broker, or of all brokers, to values and deletions.
fn broker(
    call: &Call,
    image: &Image,
    resource: &ConfigResource,
    changes: Changes,
    replace: bool,
) -> Result<Vec<(String, Option<String>)>, ApiError> {
    let empty = Configs::new();
    let present = image.configs(resource).unwrap_or(&empty);
    let mut plain = removed(present, &changes, replace);
    for (name, change) in changes {
        if change == Change::Delete && !present.contains_key(&name) {
            continue;
        }
        if matches!(&change, Change::Set(value) if call.keystores().repeats_password(&name, value)) {
            continue;
        }
        let spec = describe_configs::find_broker_option(call, &name);
        let spec = spec.filter(|spec| spec.update != Update::ReadOnly).ok_or_else(|| {
            invalid(format!(
                "Cannot update these configs dynamically: {name}. Set it in the broker's properties file and \
                 restart the broker."
            ))
        })?;
        if spec.update == Update::PerBroker && *resource == ConfigResource::Broker(None) {
            return Err(invalid(format!(
                "Cannot update these configs at default cluster level, broker id must be specified: {name}"
            )));
        }
        let now = || present.get(&name).cloned().or(spec.default.map(str::to_owned)).unwrap_or_default();
        let value = match resolve(spec.kind, &name, change, now)? {
            Some(value) => Some(checked(spec.kind, &name, value)?),
            None => None,
        };
        if let Some(value) = &value {
            dynamic::check(call.config(), &name, &spec, value).map_err(invalid)?;
        }
        plain.push((name, value));
    }
    Ok(plain)
}

/// Returns the value in its stored form. As in Kafka, an invalid value of a broker config is an invalid request.
fn checked(kind: Kind, name: &str, value: String) -> Result<String, ApiError> {
    let wrong = |expected| InvalidConfig::Value { name: name.to_owned(), value: value.clone(), expected };
    kind.check(&value).map(|value| value.to_string()).map_err(|expected| invalid(wrong(expected).to_string()))
}

/// The configs that AlterConfigs deletes because the request does not name them.
fn removed(present: &Configs, changes: &Changes, replace: bool) -> Vec<(String, Option<String>)> {
    let named = |name: &str| changes.iter().any(|(other, _)| other == name);
    let gone = present.keys().filter(|name| replace && !named(name));
    gone.map(|name| (name.clone(), None)).collect()
}

/// The new value of a config; `None` deletes the config. `present` returns the current value of a list.
fn resolve(
    kind: Kind,
    name: &str,
    change: Change,
    present: impl FnOnce() -> String,
) -> Result<Option<String>, ApiError> {
    let operation = match &change {
        Change::Set(value) => return Ok(Some(value.clone())),
        Change::Delete => return Ok(None),
        Change::Append(_) => "APPEND",
        Change::Subtract(_) => "SUBTRACT",
    };
    if kind.kafka_type() != KafkaType::List {
        let message = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err(ApiError::new(Code::InvalidConfig, message));
    }
    let present = present();
    let mut kept: Vec<&str> = entries(&present).collect();
    match &change {
        Change::Append(more) => {
            for entry in entries(more) {
                if !kept.contains(&entry) {
                    kept.push(entry);
                }
            }
        }
        Change::Subtract(less) => kept.retain(|entry| !entries(less).any(|gone| gone == *entry)),
        Change::Set(_) | Change::Delete => {}
    }
    Ok(Some(kept.join(",")))
}

#[cfg(test)]
mod tests {
    use aquifer_options::{MILLIS, POSITIVE};

    use super::*;

    fn resolved(change: Change) -> Result<Option<String>, ApiError> {
        resolve(Kind::List, "cleanup.policy", change, || "delete".to_owned())
    }

    #[test]
    fn append_and_subtract_work_on_lists_only() {
        assert_eq!(resolved(Change::Append("compact,delete".into())), Ok(Some("delete,compact".into())));
        assert_eq!(resolved(Change::Subtract("delete".into())), Ok(Some(String::new())));
        let failure = resolve(MILLIS, "retention.ms", Change::Append("1".into()), String::new);
        let failure = failure.expect_err("not a list");
        assert_eq!(failure.code, Code::InvalidConfig.code());
        assert_eq!(failure.message, "Can't APPEND to key retention.ms because its type is not LIST.");
    }

    #[test]
    fn a_value_of_a_broker_is_kept_as_it_is_shown() {
        assert_eq!(checked(POSITIVE, "max.connections", " 20 ".to_owned()), Ok("20".to_owned()));
        let refused = checked(POSITIVE, "max.connections", "-1".to_owned()).expect_err("no count");
        assert_eq!(refused.code, Code::InvalidRequest.code());
        assert_eq!(
            refused.message,
            "Invalid value -1 for configuration max.connections: Value must be at least 1"
        );
    }

    #[test]
    fn a_key_may_come_once_and_needs_a_value() {
        let text = |text: &'static str| StrBytes::from_static_str(text);
        let twice = [(text("a"), 0, Some(text("1"))), (text("a"), 1, None)];
        assert_eq!(operations(twice.into_iter()).expect_err("twice").code, Code::InvalidRequest.code());
        let null = [(text("a"), 0, None)];
        assert_eq!(
            operations(null.into_iter()).expect_err("null").message,
            "Null value not supported for : a"
        );
        let unknown = [(text("a"), 9, Some(text("1")))];
        assert!(operations(unknown.into_iter()).is_err());
    }
}
