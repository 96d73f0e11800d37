//! The lag of a group on each partition, its total, and the partitions that the total leaves out.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_runtime::boxed;

use super::{Group, GroupKind, GroupOffsets, Member};
use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::{Topic, TopicPartition};
use crate::offsets::At;

type Ends = BTreeMap<TopicPartition, i64>;

/// A group's progress on all partitions of the topics that it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLag<'a> {
    /// Sorted by topic and partition.
    pub partitions: Vec<PartitionLag<'a>>,
    /// The sum over these partitions.
    pub total: TotalLag,
}

/// A group's progress on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag<'a> {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, or the start offset of a share group.
    pub offset: Option<i64>,
    /// The end offset, if the leader has responded.
    pub end: Option<i64>,
    /// The records that the group has not finished.
    pub lag: Option<i64>,
    /// The members that read the partition. Only a share group has more than one.
    pub members: Vec<&'a Member>,
}

/// A group's lag over several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalLag {
    /// Unread records in the partitions whose lag is known; `None` if there is no such partition.
    pub records: Option<i64>,
    /// Partitions that are not counted because the group has no offset for them.
    pub without_commit: usize,
    /// Partitions that are not counted because their end offset is unknown, or a share group's lag is not reported.
    pub without_end: usize,
    is_share: bool,
}

impl Client {
    /// The offsets, the lag and the readers of each partition of a group.
    ///
    /// # Errors
    /// The client may not describe the group, or its coordinator does not respond.
    #[boxed]
    pub async fn group_lag<'a>(&self, group: &'a Group) -> Result<GroupLag<'a>, ClientError> {
        let offsets = self.group_offsets(&group.id, group.kind == GroupKind::Share).await?;
        let topics = self.metadata(None).await?.topics;
        let partitions = group.partitions(&offsets, &topics);
        let ends = self.known_offsets(&topics, &partitions, At::End).await;
        Ok(group.lag(partitions, &offsets, &ends))
    }
}

impl Group {
    /// All partitions of the topics that the group has offsets for, is assigned, or has in its topology.
    fn partitions(&self, offsets: &GroupOffsets, topics: &[Topic]) -> Vec<TopicPartition> {
        let mut known = offsets.partitions();
        if self.kind == GroupKind::Streams {
            let inputs = topics.iter().filter(|topic| self.subtopologies.contains_key(&topic.name));
            known.extend(inputs.map(|topic| TopicPartition::new(&topic.name, 0)));
        } else {
            for (topic, indexes) in self.members.iter().flat_map(|member| member.assignment.active()) {
                known.extend(indexes.iter().map(|index| TopicPartition::new(topic, *index)));
            }
        }
        whole_topics(topics, known)
    }

    fn lag(&self, partitions: Vec<TopicPartition>, offsets: &GroupOffsets, ends: &Ends) -> GroupLag<'_> {
        let mut readers = BTreeMap::<(&str, i32), Vec<&Member>>::new();
        for member in &self.members {
            for (name, indexes) in member.assignment.active() {
                for index in indexes {
                    readers.entry((name.as_str(), *index)).or_default().push(member);
                }
            }
        }
        let total = offsets.sum(&partitions, ends);
        let partitions = partitions.into_iter().map(|partition| {
            // A task reads the partitions with its number of all input topics of its subtopology.
            let name = match self.kind {
                GroupKind::Streams => self.subtopologies.get(&partition.topic),
                _ => Some(&partition.topic),
            };
            let members = name.and_then(|name| readers.get(&(name.as_str(), partition.partition)).cloned());
            PartitionLag {
                offset: offsets.offsets.get(&partition).copied(),
                end: ends.get(&partition).copied(),
                lag: offsets.lag(&partition, ends),
                members: members.unwrap_or_default(),
                partition,
            }
        });
        GroupLag { partitions: partitions.collect(), total }
    }
}

impl GroupOffsets {
    /// The lag over the topics that the group has offsets for. `topics` is sorted by name, as in [`crate::Metadata`].
    pub fn total_lag(&self, topics: &[Topic], ends: &BTreeMap<TopicPartition, i64>) -> TotalLag {
        self.sum(&whole_topics(topics, self.partitions()), ends)
    }

    fn lag(&self, partition: &TopicPartition, ends: &Ends) -> Option<i64> {
        let offset = self.offsets.get(partition)?;
        match &self.share_lags {
            Some(lags) => *lags.get(partition)?,
            // A topic that was created again can end before the offset that was committed for its predecessor.
            None => Some((ends.get(partition)? - offset).max(0)),
        }
    }

    fn sum(&self, partitions: &[TopicPartition], ends: &Ends) -> TotalLag {
        let mut total = TotalLag { is_share: self.is_share(), ..TotalLag::default() };
        for partition in partitions {
            match self.lag(partition, ends) {
                Some(lag) => *total.records.get_or_insert(0) += lag,
                None if self.offsets.contains_key(partition) => total.without_end += 1,
                None => total.without_commit += 1,
            }
        }
        total
    }
}

impl TotalLag {
    /// Describes the partitions that [`Self::records`] omits; `None` if it is complete.
    pub fn caveat(&self) -> Option<String> {
        let (offset, end) = match self.is_share {
            true => ("a start offset", "a known lag"),
            false => ("a committed offset", "a known end offset"),
        };
        let omitted = [(self.without_commit, offset), (self.without_end, end)];
        let omitted = omitted.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| {
            format!("{count} {} without {what}", if count == 1 { "partition" } else { "partitions" })
        });
        let omitted: Vec<_> = omitted.collect();
        (!omitted.is_empty()).then(|| format!("not counting {}", omitted.join(" and ")))
    }
}

/// The partitions in `known`, and all other partitions of their topics, in order. `topics` is sorted by name.
fn whole_topics(topics: &[Topic], known: Vec<TopicPartition>) -> Vec<TopicPartition> {
    let mut all: BTreeSet<TopicPartition> = known.into_iter().collect();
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
    use crate::Assignment;
    use crate::metadata::Partition;

    fn offsets<T: Copy>(offsets: &[(i32, T)]) -> BTreeMap<TopicPartition, T> {
        offsets.iter().map(|(partition, offset)| (TopicPartition::new("t", *partition), *offset)).collect()
    }

    fn committed(committed: &[(i32, i64)]) -> GroupOffsets {
        GroupOffsets { offsets: offsets(committed), share_lags: None }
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

    fn group(kind: GroupKind, assignments: Vec<Assignment>) -> Group {
        let member = |assignment| Member { assignment, ..Member::default() };
        Group {
            id: "g".to_owned(),
            kind,
            state: "Stable".to_owned(),
            assignor: String::new(),
            group_epoch: None,
            assignment_epoch: None,
            members: assignments.into_iter().map(member).collect(),
            subtopologies: BTreeMap::new(),
        }
    }

    #[test]
    fn the_total_says_which_partitions_it_leaves_out() {
        let group = committed(&[(0, 10), (1, 5), (2, 7)]);
        let topics = [topic("other", 2), topic("t", 5)];
        let total = group.total_lag(&topics, &offsets(&[(0, 30), (1, 3), (3, 900)]));
        assert_eq!((total.records, total.without_commit, total.without_end), (Some(20), 2, 1));
        assert_eq!(
            total.caveat().as_deref(),
            Some(
                "not counting 2 partitions without a committed offset and 1 partition without a known end offset"
            )
        );
        assert_eq!(group.total_lag(&[topic("t", 3)], &group.offsets).caveat(), None);
        assert_eq!(group.total_lag(&topics, &Ends::new()).records, None);
        assert_eq!(committed(&[]).sum(&group.partitions(), &group.offsets).records, None);
    }

    #[test]
    fn lag_is_the_distance_to_the_end_offset_and_never_negative() {
        let lag =
            |ends: &[(i32, i64)]| committed(&[(0, 10)]).lag(&TopicPartition::new("t", 0), &offsets(ends));
        assert_eq!([lag(&[(0, 30)]), lag(&[(0, 3)]), lag(&[])], [Some(20), Some(0), None]);
    }

    #[test]
    fn a_share_group_has_the_reported_lag_and_several_readers_for_a_partition() {
        let first = Assignment::of_partitions([("t", &vec![0])].into_iter());
        let group = group(GroupKind::Share, vec![first.clone(), first]);
        let share_lags = Some(offsets(&[(0, Some(4)), (1, None), (2, None)]));
        let starts = GroupOffsets { offsets: offsets(&[(0, 10), (1, 0)]), share_lags };
        let partitions = group.partitions(&starts, &[topic("t", 3)]);
        let lag = group.lag(partitions, &starts, &offsets(&[(0, 30), (1, 30), (2, 30)]));
        let rows: Vec<_> = lag.partitions.iter().map(|row| (row.lag, row.members.len())).collect();
        assert_eq!(rows, [(Some(4), 2), (None, 0), (None, 0)]);
        assert_eq!(
            lag.total.caveat().as_deref(),
            Some("not counting 1 partition without a start offset and 1 partition without a known lag")
        );
    }

    #[test]
    fn active_tasks_read_the_existing_partitions_of_their_input_topics() {
        let tasks = |index| BTreeMap::from([("0".to_owned(), BTreeSet::from([index]))]);
        let assignment = Assignment::Tasks {
            active_tasks: tasks(1),
            standby_tasks: tasks(0),
            warmup_tasks: BTreeMap::new(),
        };
        let mut group = group(GroupKind::Streams, vec![assignment]);
        group.subtopologies = ["missing", "s", "t"].map(|topic| (topic.to_owned(), "0".to_owned())).into();
        let none = GroupOffsets::default();
        let partitions = group.partitions(&none, &[topic("other", 1), topic("s", 1), topic("t", 2)]);
        let lag = group.lag(partitions, &none, &Ends::new());
        let rows: Vec<_> =
            lag.partitions.iter().map(|row| format!("{} {}", row.partition, row.members.len())).collect();
        assert_eq!(rows, ["s-0 0", "t-0 0", "t-1 1"]);
    }
}
