//! The total lag of a consumer group, and what that total leaves out.

use std::collections::{BTreeMap, BTreeSet};

use crate::metadata::{Topic, TopicPartition};

/// A group's lag over several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalLag {
    /// Unread records in the partitions whose lag is known; `None` if there is no such partition.
    pub records: Option<i64>,
    /// Partitions that are not counted because the group has committed no offset for them.
    pub without_commit: usize,
    /// Partitions that are not counted because their end offset is unknown.
    pub without_end: usize,
}

impl TotalLag {
    /// Sums the lag over `partitions`.
    pub fn of(
        partitions: &[TopicPartition],
        committed: &BTreeMap<TopicPartition, i64>,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Self {
        let mut total = Self::default();
        for partition in partitions {
            match (committed.get(partition), ends.get(partition)) {
                (None, _) => total.without_commit += 1,
                (Some(_), None) => total.without_end += 1,
                // A topic that was created again can end before the offset that was committed for its predecessor.
                (Some(offset), Some(end)) => *total.records.get_or_insert(0) += (end - offset).max(0),
            }
        }
        total
    }

    /// What [`Self::records`] leaves out, for people; `None` if it is complete.
    pub fn caveat(&self) -> Option<String> {
        let omitted = [(self.without_commit, "a committed offset"), (self.without_end, "a known end offset")];
        let omitted = omitted.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| {
            format!("{count} {} without {what}", if count == 1 { "partition" } else { "partitions" })
        });
        let omitted: Vec<_> = omitted.collect();
        (!omitted.is_empty()).then(|| format!("not counting {}", omitted.join(" and ")))
    }
}

/// The partitions in `known`, and all other partitions of their topics, in order. `topics` is sorted by name, as in
/// [`crate::Metadata`].
pub fn whole_topics<'a>(
    topics: &[Topic],
    known: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<TopicPartition> {
    let mut all: BTreeSet<TopicPartition> = known.into_iter().cloned().collect();
    let names: BTreeSet<String> = all.iter().map(|partition| partition.topic.clone()).collect();
    for name in names {
        if let Ok(at) = topics.binary_search_by(|topic| topic.name.cmp(&name)) {
            all.extend(
                topics[at].partitions.iter().map(|partition| TopicPartition::new(&name, partition.index)),
            );
        }
    }
    all.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Partition;

    fn offsets(offsets: &[(i32, i64)]) -> BTreeMap<TopicPartition, i64> {
        offsets.iter().map(|(partition, offset)| (TopicPartition::new("t", *partition), *offset)).collect()
    }

    fn topic(name: &str, partitions: i32) -> Topic {
        let partition = |index| Partition { index, leader: None, replicas: Vec::new(), in_sync: Vec::new() };
        Topic {
            name: name.to_owned(),
            id: None,
            is_internal: false,
            partitions: (0..partitions).map(partition).collect(),
        }
    }

    #[test]
    fn the_total_says_which_partitions_it_leaves_out() {
        let committed = offsets(&[(0, 10), (1, 5), (2, 7)]);
        let partitions = whole_topics(&[topic("other", 2), topic("t", 5)], committed.keys());
        let total = TotalLag::of(&partitions, &committed, &offsets(&[(0, 30), (1, 3), (3, 900)]));
        assert_eq!(total, TotalLag { records: Some(20), without_commit: 2, without_end: 1 });
        assert_eq!(
            total.caveat().as_deref(),
            Some(
                "not counting 2 partitions without a committed offset and 1 partition without a known end offset"
            )
        );
        assert_eq!(TotalLag::of(&partitions[..3], &committed, &committed).caveat(), None);
        assert_eq!(TotalLag::of(&partitions, &committed, &offsets(&[])).records, None);
        assert_eq!(TotalLag::of(&partitions, &offsets(&[]), &committed).records, None);
    }
}
