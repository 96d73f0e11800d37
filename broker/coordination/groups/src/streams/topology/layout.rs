//! Derives the tasks of a topology, and the partition counts of its internal topics, from the topics that exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{CopartitionGroup, MAX_TASKS, Subtopology, TopicInfo, Topology, TopologySpec, inputs};
use crate::streams::{StatusCode, StreamsStatus};

/// How many topics a status names.
const TOPICS_IN_STATUS: usize = 3;

/// Returns the partition count of a topic that exists.
type Existing<'a> = &'a dyn Fn(&str) -> Option<i32>;
/// Partition counts of internal topics.
type Counts<'a> = BTreeMap<&'a str, i32>;

/// A topology applied to the topics of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Layout {
    /// All topics exist with suitable partition counts, so tasks can be assigned.
    Ready(BTreeMap<Arc<str>, SubtopologyTasks>),
    /// No tasks can be assigned.
    NotReady {
        /// The reason, which is reported to the members.
        status: StreamsStatus,
        /// The internal topics to create, with their partition counts.
        missing: Vec<TopicInfo>,
    },
}

/// The tasks of one subtopology.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubtopologyTasks {
    /// The tasks have the partition numbers `0..count`.
    pub(crate) count: i32,
    /// Whether the subtopology has changelog topics. Only then do its tasks get standby replicas.
    pub(crate) is_stateful: bool,
    /// The topics that it reads, with their partition counts.
    pub(crate) inputs: Vec<(String, i32)>,
}

impl Topology {
    pub(in crate::streams) fn layout(&self, existing: Existing<'_>) -> Layout {
        self.try_layout(existing).unwrap_or_else(|status| Layout::NotReady { status, missing: Vec::new() })
    }

    /// The topology with the actual partition counts of its internal topics.
    pub(in crate::streams) fn with_counts(&self, existing: Existing<'_>) -> TopologySpec {
        let mut spec = self.spec.clone();
        for it in &mut spec.subtopologies {
            for topic in it.repartition_source_topics.iter_mut().chain(&mut it.state_changelog_topics) {
                topic.partitions = existing(&topic.name).unwrap_or(topic.partitions);
            }
        }
        spec
    }

    fn try_layout(&self, existing: Existing<'_>) -> Result<Layout, StreamsStatus> {
        let subtopologies = &self.spec.subtopologies;
        let sources = subtopologies.iter().flat_map(|it| &it.source_topics).map(String::as_str);
        let mut absent: Vec<_> = sources.filter(|topic| existing(topic).is_none()).collect();
        if !absent.is_empty() {
            absent.sort_unstable();
            absent.dedup();
            let detail = format!("These source topics do not exist: {}.", summary(&absent));
            return Err(StreamsStatus { code: StatusCode::MissingSourceTopics, detail });
        }
        let mut counts = repartition_counts(subtopologies, existing);
        for subtopology in subtopologies {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, existing, &mut counts)?;
            }
        }
        let mut tasks = BTreeMap::new();
        for it in subtopologies {
            let inputs = inputs(it).map(|topic| (topic.to_owned(), count_of(topic, existing, &counts)));
            let inputs: Vec<_> = inputs.collect();
            let count = inputs.iter().map(|(_, count)| *count).max().unwrap_or(0);
            counts.extend(it.state_changelog_topics.iter().map(|topic| (topic.name.as_str(), count)));
            let is_stateful = !it.state_changelog_topics.is_empty();
            tasks.insert(it.subtopology_id.as_str().into(), SubtopologyTasks { count, is_stateful, inputs });
        }
        let total: i64 = tasks.values().map(|it| i64::from(it.count)).sum();
        if total > MAX_TASKS as i64 {
            return Err(mismatch(format!("The topology has {total} tasks, but the limit is {MAX_TASKS}.")));
        }
        let missing = missing_topics(subtopologies, existing, &counts)?;
        if missing.is_empty() {
            return Ok(Layout::Ready(tasks));
        }
        let names: Vec<_> = missing.iter().map(|topic| topic.name.as_str()).collect();
        let detail = format!("These internal topics do not exist yet: {}.", summary(&names));
        let status = StreamsStatus { code: StatusCode::MissingInternalTopics, detail };
        Ok(Layout::NotReady { status, missing })
    }
}

/// A repartition topic without a count of its own gets the highest count among the inputs of the subtopology that writes it. Topics that
/// no source topic leads to are left out.
pub(super) fn repartition_counts<'a>(subtopologies: &'a [Subtopology], existing: Existing<'_>) -> Counts<'a> {
    let declared = subtopologies.iter().flat_map(|it| &it.repartition_source_topics);
    let fixed = declared.filter(|topic| topic.partitions > 0);
    let mut counts: Counts<'a> = fixed.map(|topic| (topic.name.as_str(), topic.partitions)).collect();
    let input_count = |it: &Subtopology, counts: &Counts<'_>| {
        let sources = it.source_topics.iter().filter_map(|topic| existing(topic));
        let upstream = it.repartition_source_topics.iter();
        sources.chain(upstream.filter_map(|topic| counts.get(topic.name.as_str()).copied())).max()
    };
    // A subtopology is ready once the count of any input is known. The others are indexed by the topics that they wait for.
    let (mut ready, mut readers) = (BTreeSet::new(), BTreeMap::<&str, Vec<usize>>::new());
    let mut is_waiting = vec![false; subtopologies.len()];
    for (at, it) in subtopologies.iter().enumerate() {
        if input_count(it, &counts).is_some() {
            ready.insert(at);
            continue;
        }
        is_waiting[at] = true;
        for topic in &it.repartition_source_topics {
            readers.entry(topic.name.as_str()).or_default().push(at);
        }
    }
    while let Some(at) = ready.pop_first() {
        let Some(count) = input_count(&subtopologies[at], &counts) else { continue };
        for sink in &subtopologies[at].repartition_sink_topics {
            counts.entry(sink.as_str()).or_insert(count);
            let woken = readers.remove(sink.as_str()).into_iter().flatten();
            ready.extend(woken.filter(|reader| std::mem::take(&mut is_waiting[*reader])));
        }
    }
    counts
}

fn count_of(topic: &str, existing: Existing<'_>, counts: &Counts<'_>) -> i32 {
    existing(topic).or_else(|| counts.get(topic).copied()).unwrap_or(0)
}

/// Gives the topics of a join the same partition count. Only repartition topics without a count of their own can adapt.
fn copartition<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
    existing: Existing<'_>,
    counts: &mut Counts<'a>,
) -> Result<(), StreamsStatus> {
    let (mut fixed, mut flexible) = (Counts::new(), Counts::new());
    for topic in select(&subtopology.source_topics, &group.source_topics) {
        fixed.insert(topic, count_of(topic, existing, counts));
    }
    for topic in select(&subtopology.repartition_source_topics, &group.repartition_source_topics) {
        match topic.partitions {
            0 => flexible.insert(&topic.name, count_of(&topic.name, existing, counts)),
            count => fixed.insert(&topic.name, count),
        };
    }
    let Some(&common) = fixed.values().next().or_else(|| flexible.values().max()) else { return Ok(()) };
    if let Some(((first, _), (other, count))) =
        fixed.iter().next().zip(fixed.iter().find(|it| *it.1 != common))
    {
        return Err(mismatch(format!(
            "Topics that are joined must have the same number of partitions, but {first} has {common} and {other} has {count}."
        )));
    }
    counts.extend(flexible.into_keys().map(|topic| (topic, common)));
    Ok(())
}

fn select<'a, T>(items: &'a [T], indexes: &[i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(move |index| items.get(usize::try_from(*index).ok()?))
}

/// The internal topics that do not exist. Those that exist must have the derived partition count.
fn missing_topics(
    subtopologies: &[Subtopology],
    existing: Existing<'_>,
    counts: &Counts<'_>,
) -> Result<Vec<TopicInfo>, StreamsStatus> {
    let mut missing = BTreeMap::new();
    for it in subtopologies {
        for topic in it.repartition_source_topics.iter().chain(&it.state_changelog_topics) {
            let partitions = counts.get(topic.name.as_str()).copied().unwrap_or(0);
            match existing(&topic.name) {
                None => drop(missing.insert(&topic.name, TopicInfo { partitions, ..topic.clone() })),
                Some(actual) if actual == partitions => {}
                Some(actual) => {
                    return Err(mismatch(format!(
                        "The internal topic {} has {actual} partitions, but the topology needs {partitions}. \
                         Reset the application with kafka-streams-application-reset.sh.",
                        topic.name
                    )));
                }
            }
        }
    }
    Ok(missing.into_values().collect())
}

fn mismatch(detail: String) -> StreamsStatus {
    StreamsStatus { code: StatusCode::IncorrectlyPartitionedTopics, detail }
}

fn summary(topics: &[&str]) -> String {
    match topics.split_at_checked(TOPICS_IN_STATUS) {
        Some((named, others)) if !others.is_empty() => {
            format!("{} and {} more", named.join(", "), others.len())
        }
        _ => topics.join(", "),
    }
}
