//! The effective value of a config, and the source of that value.

use std::collections::BTreeMap;

use aquifer_image::{ConfigResource, Configs, Image, is_internal};
use aquifer_options::Texts;
use aquifer_types::NodeId;

use super::definition::{BrokerDefault, Definition, TOPIC_CONFIGS};

/// The source of a value, as DescribeConfigs names it, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    /// DYNAMIC_TOPIC_CONFIG
    Topic,
    /// DYNAMIC_BROKER_CONFIG
    Broker,
    /// DYNAMIC_DEFAULT_BROKER_CONFIG
    DefaultBroker,
    /// STATIC_BROKER_CONFIG
    StaticBroker,
    /// DEFAULT_CONFIG
    Default,
}

/// A candidate for the effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SynonymValue {
    /// Name under which it was set.
    pub name: String,
    /// The value as it was set, without unit conversion.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
}

/// The effective value of a config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveConfig {
    /// The value, in the unit of the topic config.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
    /// The synonyms that DescribeConfigs lists, in order of precedence.
    pub synonyms: Vec<SynonymValue>,
}

impl EffectiveConfig {
    /// The source that DescribeConfigs reports. As in Kafka, it is that of the first synonym. A default in
    /// another unit, such as `log.retention.hours`, is not listed, so it does not make every topic appear
    /// configured.
    pub fn described_source(&self) -> ConfigSource {
        self.synonyms.first().map_or(ConfigSource::Default, |first| first.source)
    }
}

/// The options set in the properties file, by their Kafka names.
pub type BrokerOptions = BTreeMap<String, String>;

/// All places where a topic's configs may be set.
#[derive(Clone, Copy, Debug)]
pub struct ConfigSources<'a> {
    topic: Option<&'a Configs>,
    broker: Option<&'a Configs>,
    default_broker: Option<&'a Configs>,
    options: &'a BrokerOptions,
}

impl<'a> ConfigSources<'a> {
    /// Collects this node's sources for a topic with the given configs. Pass `None` for a topic that does not
    /// exist yet.
    pub fn new(
        image: &'a Image,
        node: NodeId,
        options: &'a BrokerOptions,
        topic: Option<&'a Configs>,
    ) -> Self {
        Self {
            topic,
            broker: image.configs(&ConfigResource::Broker(Some(node))),
            default_broker: image.configs(&ConfigResource::Broker(None)),
            options,
        }
    }

    /// The configs of a topic that clients are shown. Those without a built-in default are listed only if they have a value, which an
    /// internal topic does not inherit.
    pub fn listed(&self, topic: &str) -> impl Iterator<Item = &'static Definition> + use<'a> {
        let (sources, inherits) = (*self, !is_internal(topic));
        TOPIC_CONFIGS.iter().filter(move |definition| {
            definition.option.default.is_some()
                || sources.topic.is_some_and(|own| own.contains_key(definition.option.name))
                || (inherits && sources.of_brokers(definition).next().is_some())
        })
    }

    /// Returns the effective value, without its synonyms.
    pub fn value(&self, definition: &Definition) -> String {
        if let Some(value) = self.topic.and_then(|configs| configs.get(definition.option.name)) {
            return definition.shown(value);
        }
        let given = self.of_brokers(definition).next();
        given.map_or_else(
            || definition.default().to_owned(),
            |(by, value, _)| converted(definition, by, value),
        )
    }

    /// Returns the effective value and all its synonyms.
    pub fn describe(&self, definition: &Definition) -> EffectiveConfig {
        let name = definition.option.name;
        let own = self.topic.and_then(|configs| configs.get(name)).map(|value| SynonymValue {
            name: name.to_owned(),
            value: definition.shown(value),
            source: ConfigSource::Topic,
        });
        let given = self.of_brokers(definition).next().map(|(.., source)| source);
        let source = own.as_ref().map(|own| own.source).or(given).unwrap_or(ConfigSource::Default);
        // As in Kafka, a default that the properties file sets in another unit is not listed.
        let main = definition.brokers.first().map(|main| main.name);
        let is_aside =
            |value: &SynonymValue| value.source >= ConfigSource::StaticBroker && Some(&*value.name) != main;
        let synonyms = own.into_iter().chain(self.considered(definition).skip_while(is_aside)).collect();
        EffectiveConfig { value: self.value(definition), source, synonyms }
    }

    /// The synonyms that DescribeConfigs lists for the broker option `name`: those of its topic config,
    /// starting at the first entry with this name.
    pub fn synonyms(&self, definition: &Definition, name: &str) -> Vec<SynonymValue> {
        self.considered(definition).skip_while(|value| value.name != name).collect()
    }

    /// The broker-level values in order of precedence, followed by the defaults.
    fn considered(&self, definition: &Definition) -> impl Iterator<Item = SynonymValue> {
        let defaults = definition.brokers.iter().filter_map(|broker| {
            let value = definition.default_of(broker)?;
            Some((*broker, value, ConfigSource::Default))
        });
        self.of_brokers(definition).chain(defaults).map(|(broker, value, source)| SynonymValue {
            name: broker.name.to_owned(),
            value: value.to_owned(),
            source,
        })
    }

    /// The values set for the broker option `name`, in order of precedence.
    pub fn set(&self, name: &str) -> impl Iterator<Item = (&'a str, ConfigSource)> + use<'a> {
        let (broker, default_broker, options) = (self.broker, self.default_broker, self.options);
        let broker = broker.and_then(|configs| configs.get(name)).map(|value| (value, ConfigSource::Broker));
        let all = default_broker.and_then(|configs| configs.get(name));
        let all = all.map(|value| (value, ConfigSource::DefaultBroker));
        let fixed = options.get(name).map(|value| (value, ConfigSource::StaticBroker));
        [broker, all, fixed].into_iter().flatten().map(|(value, source)| (value.as_str(), source))
    }

    /// Returns the broker-level values in order of precedence: by source first, then by name.
    fn of_brokers<'d>(
        &self,
        definition: &'d Definition,
    ) -> impl Iterator<Item = (BrokerDefault, &'a str, ConfigSource)> + use<'a, 'd> {
        let mut set: Vec<_> = definition
            .brokers
            .iter()
            .flat_map(|broker| self.set(broker.name).map(|(value, source)| (*broker, value, source)))
            .collect();
        // The sort is stable, so values from the same source keep their order.
        set.sort_by_key(|(.., source)| *source);
        set.into_iter()
    }
}

impl Texts for ConfigSources<'_> {
    /// The broker's current options, including dynamic changes.
    fn text(&self, name: &str) -> Option<&str> {
        self.set(name).next().map(|(value, _)| value)
    }
}

/// Converts the value of a broker option to the unit of its topic config.
fn converted(definition: &Definition, by: BrokerDefault, value: &str) -> String {
    match value.trim().parse::<i64>() {
        // Negative means "no limit", whatever the unit.
        Ok(number) if by.factor != 1 && number >= 0 => number.saturating_mul(by.factor).to_string(),
        _ => definition.shown(value),
    }
}
