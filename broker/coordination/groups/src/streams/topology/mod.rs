//! The topology of a streams application: its subtopologies and their topics, and the rules that it must follow.

mod layout;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{check_topic_name, is_internal};
use aquifer_messages::RecordValue;
pub use aquifer_messages::records::streams_group_topology::{
    CopartitionGroup, StreamsGroupTopologyValue as TopologySpec, Subtopology, TopicConfig, TopicInfo,
};

pub(super) use layout::{Layout, SubtopologyTasks};

/// The maximum number of subtopologies in a topology.
const MAX_SUBTOPOLOGIES: usize = 1_000;
/// The maximum number of topics in a topology.
const MAX_TOPICS: usize = 10_000;
/// The largest size of a topology's record. It fits into a batch with the default `max.message.bytes`.
const MAX_TOPOLOGY_BYTES: usize = 900 * 1024;
/// The longest id of a subtopology, which every list of tasks repeats.
pub(super) const MAX_SUBTOPOLOGY_ID_BYTES: usize = 255;
/// The maximum number of active tasks in a group. The record of a member that has all of them fits into a
/// batch.
pub const MAX_TASKS: usize = 100_000;

/// A topology with an index of its input topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Topology {
    /// The subtopologies are sorted, so that equal topologies compare equal.
    spec: TopologySpec,
    /// The position of the subtopology that reads each source or repartition topic.
    readers: BTreeMap<String, usize>,
}

impl Topology {
    /// Indexes a topology. Only a topology that has passed [`validate`](Self::validate) may be stored.
    pub(super) fn new(mut spec: TopologySpec) -> Self {
        // Kafka Streams numbers subtopologies from upstream to downstream, so numbers are sorted by their value.
        spec.subtopologies.sort_by(|a, b| {
            let (a, b) = (&a.subtopology_id, &b.subtopology_id);
            (a.len(), a).cmp(&(b.len(), b))
        });
        let readers = spec.subtopologies.iter().enumerate();
        let readers = readers.flat_map(|(at, it)| inputs(it).map(move |topic| (topic.to_owned(), at)));
        Self { readers: readers.collect(), spec }
    }

    pub(super) fn spec(&self) -> &TopologySpec {
        &self.spec
    }

    pub(super) fn epoch(&self) -> i32 {
        self.spec.epoch
    }

    /// The id of the subtopology that reads `topic`.
    pub(super) fn reader_of(&self, topic: &str) -> Option<&str> {
        self.readers.get(topic).map(|at| self.spec.subtopologies[*at].subtopology_id.as_str())
    }

    /// The topics that must exist before tasks are assigned.
    pub(super) fn required_topics(&self) -> BTreeSet<&str> {
        let changelogs = self.spec.subtopologies.iter().flat_map(|it| &it.state_changelog_topics);
        self.readers.keys().chain(changelogs.map(|topic| &topic.name)).map(String::as_str).collect()
    }

    /// Checks everything that does not depend on which topics exist. The error is a message for the client.
    pub(super) fn validate(&self) -> Result<(), String> {
        let subtopologies = &self.spec.subtopologies;
        check_limit("subtopologies", subtopologies.len(), MAX_SUBTOPOLOGIES)?;
        check_limit("topics", topology_topics(&self.spec).len(), MAX_TOPICS)?;
        check_topology_topics(&self.spec)?;
        subtopologies.iter().try_for_each(validate_subtopology)?;
        if let Some(pair) = subtopologies.windows(2).find(|it| it[0].subtopology_id == it[1].subtopology_id) {
            return Err(format!(
                "The topology has two subtopologies with the id {}.",
                pair[0].subtopology_id
            ));
        }
        // The encoder accepts only strings whose length has been checked.
        check_limit("bytes", self.spec.encode().len(), MAX_TOPOLOGY_BYTES)?;
        let counts = layout::repartition_counts(subtopologies, &|_| Some(1));
        let mut repartition_topics = subtopologies.iter().flat_map(|it| &it.repartition_source_topics);
        match repartition_topics.find(|topic| !counts.contains_key(topic.name.as_str())) {
            Some(topic) => Err(format!(
                "The partition count of the repartition topic {} cannot be derived, because no path leads to it from a source topic.",
                topic.name
            )),
            None => Ok(()),
        }
    }
}

/// Every topic that a topology names. A client needs the Describe permission on all of them.
pub fn topology_topics(topology: &TopologySpec) -> BTreeSet<&str> {
    let topics = topology.subtopologies.iter().flat_map(|it| {
        let changelogs = it.state_changelog_topics.iter().map(|topic| &topic.name);
        inputs(it).chain(changelogs.chain(&it.repartition_sink_topics).map(String::as_str))
    });
    topics.collect()
}

/// Checks that a topology names only legal topics, and none of the brokers' internal topics.
///
/// # Errors
/// A message for the client.
pub fn check_topology_topics(topology: &TopologySpec) -> Result<(), String> {
    topology_topics(topology).into_iter().try_for_each(|topic| {
        if is_internal(topic) {
            return Err(format!("A topology must not use the internal topic {topic}."));
        }
        check_topic_name(topic).map_err(|error| format!("The topology is invalid: {error}."))
    })
}

/// The source and repartition topics that a subtopology reads.
fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartition_topics = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartition_topics).map(String::as_str)
}

fn check_limit(unit: &str, count: usize, limit: usize) -> Result<(), String> {
    if count > limit {
        return Err(format!("The topology has {count} {unit}, but the limit is {limit}."));
    }
    Ok(())
}

fn validate_subtopology(subtopology: &Subtopology) -> Result<(), String> {
    let Subtopology { subtopology_id: id, source_topics, repartition_source_topics, .. } = subtopology;
    if id.len() > MAX_SUBTOPOLOGY_ID_BYTES {
        return Err(format!("The id of a subtopology is longer than {MAX_SUBTOPOLOGY_ID_BYTES} bytes."));
    }
    if inputs(subtopology).next().is_none() {
        return Err(format!("Subtopology {id} has no source topic."));
    }
    if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        return Err(format!(
            "The changelog topic {} has the partition count {}, but the count must be 0, because the broker derives it.",
            topic.name, topic.partitions
        ));
    }
    if let Some(topic) = repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
        return Err(format!("The repartition topic {} has a negative partition count.", topic.name));
    }
    let is_too_long = |config: &TopicConfig| config.key.len().max(config.value.len()) > i16::MAX as usize;
    let mut internal_topics = repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
    if let Some(topic) = internal_topics.find(|topic| topic.topic_configs.iter().any(is_too_long)) {
        return Err(format!("A config of the topic {} is longer than 32767 bytes.", topic.name));
    }
    let within = |indexes: &[i16], count: usize| {
        indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < count))
    };
    let is_valid = |group: &CopartitionGroup| {
        within(&group.source_topics, source_topics.len())
            && within(&group.repartition_source_topics, repartition_source_topics.len())
            && group.source_topic_regex.is_empty()
    };
    if !subtopology.copartition_groups.iter().all(is_valid) {
        return Err(format!(
            "A copartition group of subtopology {id} refers to a topic that it does not read."
        ));
    }
    Ok(())
}
