//! The metadata of a consumer group's members, and the indexes that spare a heartbeat from visiting other members.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    assignor::Assignor,
    regexes::{Resolution, SubscribedRegex},
};
use crate::{GroupConfig, Protocol};

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subscription {
    pub(super) topics: BTreeSet<String>,
    /// Empty for none.
    pub(super) regex: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(super) instance_id: Option<String>,
    pub(super) rack_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rebalance_timeout_ms: i32,
    /// Members with equal subscriptions share one value; see [`ConsumerModel::intern`].
    pub(super) subscription: Arc<Subscription>,
    pub(super) assignor: Option<String>,
    /// Present for a member that uses the classic protocol.
    pub(super) classic: Option<ClassicMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClassicMetadata {
    pub(super) session_timeout_ms: i32,
    /// In the member's order of preference. Never empty.
    pub(super) protocols: Vec<Protocol>,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerModel {
    /// The number of members with each subscription.
    subscriptions: BTreeMap<Arc<Subscription>, usize>,
    /// For each topic, the number of distinct subscriptions and regular expressions that include it.
    topics: BTreeMap<String, usize>,
    /// Set when a topic enters or leaves `topics`.
    pub(super) topics_changed: bool,
    pub(super) regexes: BTreeMap<String, SubscribedRegex>,
    /// Regular expressions that have a record but no subscriber.
    pub(super) unused_regexes: Vec<String>,
    /// The number of members that prefer each assignor.
    assignors: BTreeMap<String, usize>,
    pub(super) classic_members: usize,
    /// The number of classic members that support each protocol.
    classic_protocols: BTreeMap<String, usize>,
}

impl ConsumerModel {
    /// Returns the shared value for a subscription that a member already has.
    pub(super) fn intern(&self, subscription: Subscription) -> Arc<Subscription> {
        let known = self.subscriptions.get_key_value(&subscription).map(|(known, _)| Arc::clone(known));
        known.unwrap_or_else(|| Arc::new(subscription))
    }

    /// The names of all subscribed topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// The topics of one subscription. A name may occur twice.
    pub(super) fn topics_of<'a>(&'a self, subscription: &'a Subscription) -> impl Iterator<Item = &'a str> {
        let matched =
            self.resolution(&subscription.regex).into_iter().flat_map(|resolution| &resolution.topics);
        subscription.topics.iter().chain(matched).map(String::as_str)
    }

    pub(super) fn includes(&self, subscription: &Subscription, topic: &str) -> bool {
        subscription.topics.contains(topic)
            || self
                .resolution(&subscription.regex)
                .is_some_and(|resolution| resolution.topics.contains(topic))
    }

    /// A regular expression that has not been resolved yet may match any topic.
    pub(super) fn may_subscribe_to(&self, topic: &str) -> bool {
        self.topics.contains_key(topic) || self.regexes.values().any(|regex| regex.resolution.is_none())
    }

    pub(super) fn resolution(&self, regex: &str) -> Option<&Resolution> {
        self.regexes.get(regex)?.resolution.as_ref()
    }

    /// Stores the topics of a regular expression. If no member subscribes to it, its record is deleted with the next change.
    pub(super) fn set_resolution(&mut self, resolution: Resolution) {
        if !self.regexes.contains_key(&resolution.regex) {
            return self.unused_regexes.push(resolution.regex);
        }
        self.count_topics(&resolution.topics, true);
        let regex = self.regexes.get_mut(&resolution.regex);
        if let Some(before) = regex.and_then(|regex| regex.resolution.replace(resolution)) {
            self.count_topics(&before.topics, false);
        }
    }

    /// The enabled assignor that most members prefer, or the default.
    pub(super) fn assignor(&self, config: &GroupConfig) -> Assignor {
        let votes = |assignor: &Assignor| self.assignors.get(assignor.name()).copied().unwrap_or(0);
        Assignor::enabled(config).min_by_key(|assignor| Reverse(votes(assignor))).unwrap_or(Assignor::Uniform)
    }

    pub(super) fn all_classic_members_support(&self, protocol: &str) -> bool {
        self.classic_protocols.get(protocol).copied().unwrap_or(0) == self.classic_members
    }

    /// Adds a member to the indexes, or removes it.
    pub(super) fn count_member(&mut self, metadata: &Metadata, add: bool) {
        if let Some(assignor) = &metadata.assignor {
            count(&mut self.assignors, assignor, add);
        }
        if let Some(classic) = &metadata.classic {
            self.classic_members = if add { self.classic_members + 1 } else { self.classic_members - 1 };
            for name in classic.protocols.iter().map(|protocol| &protocol.name).collect::<BTreeSet<_>>() {
                count(&mut self.classic_protocols, name, add);
            }
        }
        if count(&mut self.subscriptions, &metadata.subscription, add) {
            self.count_topics(&metadata.subscription.topics, add);
            self.count_regex(&metadata.subscription.regex, add);
        }
    }

    fn count_regex(&mut self, regex: &str, add: bool) {
        if regex.is_empty() {
            return;
        }
        let subscribed = self.regexes.entry(regex.to_owned()).or_default();
        subscribed.subscriptions =
            if add { subscribed.subscriptions + 1 } else { subscribed.subscriptions - 1 };
        if subscribed.subscriptions == 0
            && let Some(resolution) = self.regexes.remove(regex).and_then(|removed| removed.resolution)
        {
            self.count_topics(&resolution.topics, false);
            self.unused_regexes.push(resolution.regex);
        }
    }

    fn count_topics(&mut self, topics: &BTreeSet<String>, add: bool) {
        for topic in topics {
            self.topics_changed |= count(&mut self.topics, topic, add);
        }
    }
}

/// Raises or lowers a count. Returns whether the key has entered or left the map.
fn count<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K, add: bool) -> bool {
    match (counts.get_mut(key), add) {
        (None, true) => return counts.insert(key.clone(), 1).is_none(),
        (None | Some(1), false) => return counts.remove(key).is_some(),
        (Some(count), true) => *count += 1,
        (Some(count), false) => *count -= 1,
    }
    false
}
