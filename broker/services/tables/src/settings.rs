//! The topic configs that describe a table.

use std::time::Duration;

use aquifer_image::{Image, Topic};
use aquifer_partition::config::{ConfigSources, Definition, TopicConfig};
use aquifer_types::TopicId;

use crate::TablesParts;

/// The configs of a table's topic, or the defaults if the topic was deleted.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The topic, unless it was deleted.
    pub(crate) topic: Option<Topic>,
    pub(crate) format: String,
    pub(crate) columns: String,
    pub(crate) interval: Duration,
    pub(crate) history_ms: i64,
    /// `table.retention.ms`
    pub(crate) retention_ms: Option<i64>,
    /// `retention.ms`, if the topic deletes records by their age.
    pub(crate) topic_retention_ms: Option<i64>,
    pub(crate) has_erasure_deadline: bool,
}

impl Settings {
    /// `topic` is the first id of the topic.
    pub(crate) fn of(parts: &TablesParts, image: &Image, topic: TopicId) -> Self {
        let topic = image.topic(image.present_topic_id(topic));
        let sources =
            ConfigSources::new(image, parts.node, &parts.topic_defaults, topic.map(|topic| &topic.configs));
        let definition = |name| Definition::named(name).expect("every test of a table reads these configs");
        let text = |name| sources.value(definition(name));
        let number =
            |name| text(name).parse::<i64>().or(definition(name).default().parse()).unwrap_or_default();
        let config = TopicConfig::new(&sources);
        Self {
            topic: topic.cloned(),
            format: text("table.value.format"),
            columns: text("table.columns"),
            interval: Duration::from_millis(number("table.commit.interval.ms").unsigned_abs()),
            history_ms: number("table.history.ms"),
            retention_ms: Some(number("table.retention.ms")).filter(|ms| *ms >= 0),
            topic_retention_ms: config.cleanup().retention().ms,
            has_erasure_deadline: config.has_erasure_deadline(),
        }
    }

    /// The topic, if its new records are appended.
    pub(crate) fn feeding_topic(&self) -> Option<&Topic> {
        self.topic.as_ref().filter(|topic| topic.feeds_table())
    }
}
