//! Broker loggers (KIP-412): the log levels of this process, as a resource of DescribeConfigs and IncrementalAlterConfigs.

use aquifer_server::handler::{ApiError, Call, invalid};
use aquifer_server::{ROOT_LOGGER, view};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use tracing::level_filters::LevelFilter;
use tracing::warn;

use crate::alter_configs::Change;
use crate::describe_configs;

/// Kafka's config source DYNAMIC_BROKER_LOGGER_CONFIG.
const SOURCE: i8 = 6;
/// The longest logger name that can be set.
const MAX_NAME_BYTES: usize = 200;
/// The most loggers that can be listed. Each module that is set adds one.
const MAX_LOGGERS: usize = 1_000;

/// Kafka's levels. Nothing is logged above ERROR here.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

pub(crate) fn describe(call: &Call, broker: &str) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_broker(call, broker)?;
    let lines = call.services().loggers.levels().into_iter().map(|(logger, level)| {
        let name = LEVELS.iter().find(|(_, known)| *known == level).map(|(name, _)| view::text(*name));
        DescribeConfigsResourceResult::default()
            .with_name(view::text(logger))
            .with_value(name)
            .with_config_source(SOURCE)
    });
    Ok(lines.collect())
}

/// Applies all changes, or none if one is invalid.
pub(crate) fn alter(
    call: &Call,
    broker: &str,
    changes: &[(String, Change)],
    validate_only: bool,
) -> Result<(), ApiError> {
    check_broker(call, broker)?;
    let loggers = &call.services().loggers;
    let known = loggers.levels();
    let mut count = known.len();
    let mut levels = Vec::new();
    for (logger, change) in changes {
        let parent = logger.split("::").next().filter(|parent| *parent != ROOT_LOGGER);
        let is_module = is_module_path(logger) && parent.is_some_and(|parent| known.contains_key(parent));
        if !is_module && !known.contains_key(logger) {
            let message =
                format!("Logger {logger} does not exist. Describe the broker's loggers to list them.");
            return Err(ApiError::new(Code::InvalidConfig, message));
        }
        let level = level(logger, change)?;
        count += usize::from(level.is_some() && !known.contains_key(logger));
        if count > known.len().max(MAX_LOGGERS) {
            return Err(invalid(format!(
                "At most {MAX_LOGGERS} loggers can have a log level. Delete the level of another logger first."
            )));
        }
        levels.push((logger, level));
    }
    for (logger, level) in levels.into_iter().filter(|_| !validate_only) {
        let to = level.map_or_else(|| "its level at startup".to_owned(), |level| level.to_string());
        warn!(target: "aquifer_server::handlers::broker_loggers", logger, to, "changing a log level at the request of a client");
        loggers.set(logger, level);
    }
    Ok(())
}

fn check_broker(call: &Call, broker: &str) -> Result<(), ApiError> {
    describe_configs::broker(call, broker)?.map(drop).ok_or_else(|| invalid("Broker id must not be empty"))
}

fn is_module_path(name: &str) -> bool {
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    name.len() <= MAX_NAME_BYTES && name.split("::").all(is_word)
}

fn level(logger: &str, change: &Change) -> Result<Option<LevelFilter>, ApiError> {
    match change {
        Change::Set(value) => match LEVELS.iter().find(|(name, _)| *name == value.as_str()) {
            Some((_, level)) => Ok(Some(*level)),
            None => {
                let names = LEVELS.map(|(name, _)| name).join(", ");
                let message = format!("{value} is not a log level. Set {logger} to one of {names}.");
                Err(ApiError::new(Code::InvalidConfig, message))
            }
        },
        Change::Delete if logger == ROOT_LOGGER => {
            Err(invalid("The level of the root logger cannot be removed."))
        }
        Change::Delete => Ok(None),
        Change::Append(_) | Change::Subtract(_) => Err(invalid("A log level can only be set or deleted.")),
    }
}
