//! The assignors of consumer groups.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use aquifer_image::Image;
use aquifer_types::TopicId;

use super::{PartitionId, model::ConsumerModel};
use crate::{GroupConfig, epochs::EpochGroup};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignors in `group.consumer.assignors`. The first one is the default.
    pub(super) fn enabled(config: &GroupConfig) -> impl Iterator<Item = Self> {
        config.options.consumer.assignors.iter().filter_map(|name| {
            [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
        })
    }

    /// Returns the target of each member of `problem`.
    pub(super) fn assign(self, problem: &Problem<'_>) -> Vec<BTreeSet<PartitionId>> {
        let targets = match self {
            Self::Uniform => uniform::assign(problem),
            Self::Range => range::assign(problem),
        };
        targets.into_iter().map(BTreeSet::from_iter).collect()
    }
}

/// The input of an assignor.
pub(super) struct Problem<'a> {
    members: Vec<Candidate<'a>>,
    pools: Vec<Pool>,
}

struct Candidate<'a> {
    instance_id: Option<&'a str>,
    /// The member's previous target. It may overlap with others, and have partitions that no longer exist.
    previous: &'a BTreeSet<PartitionId>,
}

/// Topics that have the same subscribers. If all members have the same subscription, there is only one pool.
struct Pool {
    /// Sorted by id, each with its partition count.
    topics: Vec<(TopicId, i32)>,
    /// Sorted indexes into [`Problem::members`].
    subscribers: Vec<usize>,
}

/// The members that share one subscription.
struct Class {
    topics: BTreeSet<(TopicId, i32)>,
    members: Vec<usize>,
}

impl<'a> Problem<'a> {
    pub(super) fn of_group(group: &'a EpochGroup<ConsumerModel>, image: &Image) -> Self {
        let mut classes: Vec<Class> = Vec::new();
        // Equal subscriptions share their address, which is cheaper to compare than their topics.
        let mut class_by_address = BTreeMap::new();
        let mut members = Vec::with_capacity(group.members().len());
        for (index, member) in group.members().values().enumerate() {
            let subscription = &member.metadata.subscription;
            let class = *class_by_address.entry(Arc::as_ptr(subscription)).or_insert_with(|| {
                let topics = group.model.topics_of(subscription).filter_map(|name| image.topic_by_name(name));
                let topics = topics.map(|topic| (topic.id, topic.partition_count)).collect();
                classes.push(Class { topics, members: Vec::new() });
                classes.len() - 1
            });
            classes[class].members.push(index);
            members.push(Candidate {
                instance_id: member.metadata.instance_id.as_deref(),
                previous: &member.target,
            });
        }
        Self::new(members, &classes)
    }

    fn new(members: Vec<Candidate<'a>>, classes: &[Class]) -> Self {
        let mut classes_by_topic: BTreeMap<(TopicId, i32), Vec<usize>> = BTreeMap::new();
        for (index, class) in classes.iter().enumerate() {
            class.topics.iter().for_each(|topic| classes_by_topic.entry(*topic).or_default().push(index));
        }
        let mut topics_by_classes: BTreeMap<Vec<usize>, Vec<(TopicId, i32)>> = BTreeMap::new();
        for (topic, indexes) in classes_by_topic {
            topics_by_classes.entry(indexes).or_default().push(topic);
        }
        let pools = topics_by_classes.into_iter().map(|(indexes, topics)| {
            let mut subscribers: Vec<_> =
                indexes.iter().flat_map(|index| &classes[*index].members).copied().collect();
            subscribers.sort_unstable();
            Pool { topics, subscribers }
        });
        Self { members, pools: pools.collect() }
    }
}
