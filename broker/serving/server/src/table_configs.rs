//! Checks the configs of a topic's table, so that a mistake fails the request instead of pausing the table later.

use aquifer_access::{Operation, Resource};
use aquifer_image::{Configs, Image, TABLE_ENABLE_CONFIG, is_internal};
use aquifer_partition::config::{ConfigSources, Definition, InvalidConfig, TopicConfig};
use aquifer_schemas::rows::parse_columns;

use crate::handler::{ApiError, Call};

/// Checks the configs that a new or existing topic would have after a request.
///
/// # Errors
/// The configs conflict with each other or with this broker, or the user may not read the records that the table would expose.
pub fn check(call: &Call, image: &Image, name: &str, configs: &Configs) -> Result<(), ApiError> {
    let (config, topic) = (call.config(), image.topic_by_name(name));
    let sources = ConfigSources::new(image, config.node, &config.options, Some(configs));
    let text = |name| Definition::named(name).map(|definition| sources.value(definition)).unwrap_or_default();
    let has_option = |name| {
        config
            .broker_options
            .iter()
            .any(|it| it.name == name && it.set.as_ref().is_some_and(|value| !value.is_empty()))
    };
    // A topic whose table already has a problem must remain able to change its other configs.
    let changes = |name| configs.get(name) != topic.and_then(|topic| topic.configs.get(name));
    let refuse = |reason: &str| Err(InvalidConfig::Table(reason.to_owned()).into());

    let (format, columns) = (text("table.value.format"), text("table.columns"));
    match (&*format, &*columns) {
        ("json", "") => {
            return refuse("table.value.format=json requires table.columns, such as `id long, name string`.");
        }
        (_, "") => {}
        ("json" | "registry", _) => {
            parse_columns(&columns).map_err(|error| {
                InvalidConfig::Table(format!("Invalid value for configuration table.columns: {error}"))
            })?;
        }
        _ => return refuse("table.columns requires table.value.format=json or registry."),
    }

    let is_enabled = text(TABLE_ENABLE_CONFIG) == "true";
    let enables = is_enabled && changes(TABLE_ENABLE_CONFIG);
    let changes_columns = changes("table.value.format") || changes("table.columns");
    if enables || (is_enabled && changes_columns) {
        let message =
            "A table exposes the records of its topic, so enabling or changing it requires Read permission."
                .to_owned();
        call.allow(Operation::Read, Resource::Topic(name))
            .map_err(|denied| ApiError { message, ..denied })?;
    }
    if enables {
        if is_internal(name) {
            return refuse("An internal topic cannot have a table.");
        }
        if !has_option("table.store.url") {
            return refuse(
                "Tables require a warehouse. Set table.store.url on all brokers, and restart them.",
            );
        }
    }
    let needs_registry = is_enabled && format == "registry" && (enables || changes("table.value.format"));
    if needs_registry && !has_option("console.schema.registry.url") {
        return refuse("table.value.format=registry requires console.schema.registry.url on all brokers.");
    }

    let has_deadline = |configs| {
        TopicConfig::new(&ConfigSources::new(image, config.node, &config.options, Some(configs)))
            .has_erasure_deadline()
    };
    let has_table = is_enabled || topic.is_some_and(|topic| image.table(topic.id).is_some());
    if has_table
        && has_deadline(configs)
        && (enables || !topic.is_some_and(|topic| has_deadline(&topic.configs)))
    {
        return refuse(
            "A topic cannot have both a table and an erasure deadline (erase.max.delay.ms, or max.compaction.lag.ms with compaction), \
             because the table keeps removed records. Remove the deadline, or disable the table and run `aquifer table drop`.",
        );
    }
    Ok(())
}
