//! The topics that a link selects, and their states in the image. Pure.

use aquifer_image::{
    Image, LINK_PRODUCER_IDS, Link, LinkState, SwitchStage, Topic, TopicLink, TopicStep, is_internal,
};
use aquifer_partition::config::TopicConfig;

use crate::text::listed;
use crate::view::{SourceTopic, View};
use crate::{ErrorKind, Result};

/// A shorter `delete.retention.ms` would stop every copy that takes more than a few fetches.
const MIN_TOMBSTONE_LIFETIME_MS: i64 = 60_000;

pub(crate) type Linked<'a> = (&'a Topic, &'a TopicLink);

/// Whether the link copies a topic of the source that it does not have yet.
pub(crate) fn is_selected(link: &Link, name: &str, topic: &SourceTopic) -> bool {
    !topic.is_internal && selects(link, name)
}

/// Whether the link would copy a topic of this name.
pub(crate) fn selects(link: &Link, name: &str) -> bool {
    !is_internal(name)
        && link.settings.topics.contains(name)
        && !link.skipped.contains(name)
        && link.failover.is_none()
        && link.switch_stage() != Some(SwitchStage::Promoted)
}

/// Whether Kafka Streams deletes the records of a topic as soon as it has processed them.
pub(crate) fn is_repartition(name: &str) -> bool {
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"]
        .iter()
        .any(|it| name.ends_with(it))
}

fn selected<'a>(link: &'a Link, view: &'a View) -> impl Iterator<Item = &'a String> {
    view.topics.iter().filter(|(name, topic)| is_selected(link, name, topic)).map(|(name, _)| name)
}

/// The number of selected topics that this cluster lacks.
pub(crate) fn pending(image: &Image, link: &Link, view: &View) -> usize {
    selected(link, view).filter(|name| image.topic_by_name(name).is_none()).count()
}

/// The selected topics that cannot be copied, because this cluster has other topics of their names.
pub(crate) fn clashes(image: &Image, link: &Link, view: &View) -> Vec<String> {
    uncopied(image, link, view).filter(|name| image.topic_by_name(name).is_some()).cloned().collect()
}

/// The selected topics that have no copy, for either reason.
pub(crate) fn uncopied<'a>(
    image: &'a Image,
    link: &'a Link,
    view: &'a View,
) -> impl Iterator<Item = &'a String> {
    selected(link, view).filter(|name| {
        image.topic_by_name(name).and_then(|it| it.link.as_ref()).is_none_or(|it| it.link != link.name)
    })
}

/// Fails if there are [`clashes`].
pub(crate) fn check_clashes(names: &[String]) -> Result<()> {
    match names {
        [] => Ok(()),
        _ => Err(ErrorKind::NameClash.error(format!(
            "these topics are not copied, because this cluster has other topics of the same names: {}",
            listed(names)
        ))),
    }
}

/// How long the copy of a compacted topic may be behind before the source may have removed tombstones that it lacks.
pub(crate) fn tombstone_lifetime_ms(config: &TopicConfig) -> Option<i64> {
    config.compact.then_some(config.compaction.delete_retention_ms.max(MIN_TOMBSTONE_LIFETIME_MS))
}

/// Whether no broker has seen the topic current since it was created or resumed.
pub(crate) fn is_first_copy(link: &TopicLink) -> bool {
    link.synced_ms == link.resumed_ms
}

/// Whether a topic is failing over, or has done so.
pub(crate) fn lost_source(topic: &Topic) -> bool {
    topic.link_state() == Some(LinkState::FailingOver) || !topic.failover_offsets.is_empty()
}

/// The topics of a link that are failing over.
pub(crate) fn failing<'a>(image: &'a Image, link: &'a str) -> Vec<Linked<'a>> {
    image.linked_topics(link).filter(|(_, it)| it.state == LinkState::FailingOver).collect()
}

/// Whether this cluster had another link before this one. Only a link moves the counter of producer ids that far.
pub(crate) fn had_earlier_link(link: &Link) -> bool {
    link.earlier_producers >= LINK_PRODUCER_IDS
}

/// Whether the failures of the link's tasks matter. The source may be switched off once all topics are promoted.
pub(crate) fn needs_source(image: &Image, link: &str) -> bool {
    let mut topics = image.linked_topics(link).peekable();
    image.link(link).is_some_and(|it| it.failover.is_some())
        || topics.peek().is_none()
        || topics.any(|(_, link)| link.state != LinkState::Promoted)
}

/// The change that takes a topic from its present state to the state `to`.
pub(crate) fn step((topic, link): Linked<'_>, to: LinkState) -> TopicStep {
    TopicStep { keeps_current: link.keeps_current, ..TopicStep::new((topic.id, link.since), to) }
}
