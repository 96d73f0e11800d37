//! The topics of subscribed regular expressions.
//!
//! Matching all topic names is slow and needs the member's permissions, so the shard does not do it. It asks the caller of a
//! heartbeat to resolve that member's expression, and receives the result in a separate request.

use std::collections::BTreeSet;

use aquifer_types::LogIndex;

use super::{ConsumerGroup, records::regex_record};
use crate::{DetailedError, GroupError, epochs::Step};

/// The maximum number of different regular expressions in one group.
const MAX_REGEXES: usize = 256;
/// The minimum time between two requests to resolve the same expression.
const REQUEST_INTERVAL_MS: i64 = 1_000;

/// The topics that match a regular expression and that a subscriber may describe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resolution {
    pub(crate) regex: String,
    pub(crate) topics: BTreeSet<String>,
    /// The index of the metadata from which the topics were taken.
    pub(crate) version: LogIndex,
    /// The wall time at which the shard received the result.
    pub(crate) timestamp_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct SubscribedRegex {
    /// The number of distinct subscriptions that have it.
    pub(super) subscriptions: usize,
    pub(super) resolution: Option<Resolution>,
    /// When a caller was last asked to resolve it, on the monotonic clock.
    requested_ms: Option<i64>,
}

impl ConsumerGroup {
    pub(super) fn check_regex_capacity(&self, regex: &str) -> Result<(), DetailedError> {
        let regexes = &self.core.model.regexes;
        if regex.is_empty() || regexes.len() < MAX_REGEXES || regexes.contains_key(regex) {
            return Ok(());
        }
        let message =
            format!("A group can subscribe to at most {MAX_REGEXES} different regular expressions.");
        Err(GroupError::InvalidRegularExpression.with(message))
    }

    /// Returns `regex` if its topics may be outdated and no other caller has just been asked to resolve it.
    pub(super) fn request_resolution(&mut self, regex: &str, step: &Step<'_>) -> Option<String> {
        let subscribed = self.core.model.regexes.get_mut(regex)?;
        let refresh_ms = i64::from(step.config.options.consumer.regex_refresh_interval_ms);
        let is_current = subscribed.resolution.as_ref().is_some_and(|resolution| {
            resolution.version >= step.visibility_changed
                && step.now.wall_ms - resolution.timestamp_ms < refresh_ms
        });
        if is_current
            || subscribed.requested_ms.is_some_and(|at_ms| step.now.timer_ms < at_ms + REQUEST_INTERVAL_MS)
        {
            return None;
        }
        subscribed.requested_ms = Some(step.now.timer_ms);
        Some(regex.to_owned())
    }

    /// Takes the result of a resolution. Writes nothing if the topics are unchanged.
    pub(crate) fn resolved(&mut self, mut resolution: Resolution, step: &mut Step<'_>) {
        let Some(subscribed) = self.core.model.regexes.get(&resolution.regex) else { return };
        let before = subscribed.resolution.as_ref();
        if before.is_some_and(|before| before.version > resolution.version) {
            return;
        }
        resolution.timestamp_ms = step.now.wall_ms;
        let changed =
            before.map_or(!resolution.topics.is_empty(), |before| before.topics != resolution.topics);
        let record = (changed || before.is_none())
            .then(|| regex_record(step.group_id, &resolution.regex, Some(&resolution)));
        self.core.model.set_resolution(resolution);
        self.refresh_epoch(changed, step);
        step.records.extend(record);
    }

    pub(super) fn delete_unused_regexes(&mut self, step: &mut Step<'_>) {
        for regex in std::mem::take(&mut self.core.model.unused_regexes) {
            step.write(regex_record(step.group_id, &regex, None));
        }
    }
}
