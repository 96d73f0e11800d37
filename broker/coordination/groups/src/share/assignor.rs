//! The `simple` assignor of share groups.
//!
//! Topics with the same subscribers form a pool. All partitions of a pool get the same number of members: one, or the fewest that leave
//! no member idle. The numbers of partitions that the pool's members get differ by at most one, and members keep their previous
//! partitions where these rules allow it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use aquifer_types::TopicId;

use crate::PartitionId;

pub(super) const NAME: &str = "simple";

pub(super) struct Subscriber<'a> {
    pub(super) topics: &'a BTreeSet<String>,
    /// The previous target assignment.
    pub(super) previous: &'a BTreeSet<PartitionId>,
}

#[derive(Clone, Copy)]
pub(super) struct AssignableTopic<'a> {
    pub(super) id: TopicId,
    pub(super) name: &'a str,
    pub(super) partitions: &'a BTreeSet<i32>,
}

/// Returns the partitions of each member.
pub(super) fn assign(
    members: &[Subscriber<'_>],
    topics: &[AssignableTopic<'_>],
) -> Vec<BTreeSet<PartitionId>> {
    let mut subscribers: BTreeMap<&str, Vec<usize>> =
        topics.iter().map(|topic| (topic.name, Vec::new())).collect();
    for (member, subscriber) in members.iter().enumerate() {
        for name in subscriber.topics {
            if let Some(list) = subscribers.get_mut(name.as_str()) {
                list.push(member);
            }
        }
    }
    let mut pools: BTreeMap<&[usize], Vec<AssignableTopic<'_>>> = BTreeMap::new();
    for topic in
        topics.iter().filter(|topic| !topic.partitions.is_empty() && !subscribers[topic.name].is_empty())
    {
        pools.entry(subscribers[topic.name].as_slice()).or_default().push(*topic);
    }
    let mut targets = vec![BTreeSet::new(); members.len()];
    for (pool_members, topics) in pools {
        let seats = pool_members.iter().map(|member| Seat {
            previous: previous_in(&topics, members[*member].previous),
            load: targets[*member].len(),
            ..Seat::default()
        });
        let mut seats: Vec<_> = seats.collect();
        assign_pool(&mut seats, &topics);
        for (member, seat) in pool_members.iter().zip(seats) {
            targets[*member].extend(seat.assigned);
        }
    }
    targets
}

/// A member within one pool.
#[derive(Default)]
struct Seat {
    previous: Vec<PartitionId>,
    /// The number of partitions from earlier pools.
    load: usize,
    quota: usize,
    assigned: BTreeSet<PartitionId>,
}

impl Seat {
    fn is_full(&self) -> bool {
        self.assigned.len() == self.quota
    }
}

fn previous_in(topics: &[AssignableTopic<'_>], previous: &BTreeSet<PartitionId>) -> Vec<PartitionId> {
    let of_topic = topics.iter().flat_map(|topic| {
        let at = |index| PartitionId { topic_id: topic.id, index };
        previous.range(at(0)..=at(i32::MAX)).filter(|partition| topic.partitions.contains(&partition.index))
    });
    of_topic.copied().collect()
}

fn assign_pool(seats: &mut [Seat], topics: &[AssignableTopic<'_>]) {
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| PartitionId { topic_id: topic.id, index: *index })
    });
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let sharing = seats.len().div_ceil(count);
    // The number of members that each partition still needs.
    let mut needed: BTreeMap<_, _> = partitions.map(|partition| (partition, sharing)).collect();

    let (base, extra) = (count * sharing / seats.len(), count * sharing % seats.len());
    let mut order: Vec<_> = (0..seats.len()).collect();
    order.sort_by_key(|at| (seats[*at].previous.len() <= base, seats[*at].load));
    for (rank, at) in order.into_iter().enumerate() {
        seats[at].quota = base + usize::from(rank < extra);
    }

    for seat in seats.iter_mut() {
        for partition in std::mem::take(&mut seat.previous) {
            if let Some(needed) = needed.get_mut(&partition).filter(|needed| **needed > 0 && !seat.is_full())
            {
                *needed -= 1;
                seat.assigned.insert(partition);
            }
        }
    }

    // Taking turns spreads each topic over the members.
    let mut open: VecDeque<_> = (0..seats.len()).filter(|at| !seats[*at].is_full()).collect();
    for partition in needed.into_iter().flat_map(|(partition, needed)| std::iter::repeat_n(partition, needed))
    {
        let turn = open.iter().position(|at| !seats[*at].assigned.contains(&partition));
        let at =
            open.remove(turn.unwrap_or(0)).expect("the quotas add up to the members that partitions need");
        let partition = if turn.is_some() { partition } else { exchange(seats, partition) };
        seats[at].assigned.insert(partition);
        if !seats[at].is_full() {
            open.push_back(at);
        }
    }
}

/// Gives `partition` to a full member, because all others have it already, and returns a partition that this member gives up.
///
/// This happens only if partitions are shared. Quotas are then 1 or 2, so a member that is not full has no other partition.
fn exchange(seats: &mut [Seat], partition: PartitionId) -> PartitionId {
    let seat = seats.iter_mut().find(|seat| !seat.assigned.contains(&partition));
    let seat = seat.expect("a partition needs at most all members");
    let released = seat.assigned.pop_last().expect("a full member has at least one partition");
    seat.assigned.insert(partition);
    released
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    type Targets = Vec<BTreeSet<PartitionId>>;

    fn id(topic: usize) -> TopicId {
        TopicId(Uuid::from_u128(topic as u128))
    }

    /// Topic `n` has `counts[n]` partitions.
    fn run(counts: &[i32], subscriptions: &[BTreeSet<usize>], previous: &Targets) -> Targets {
        let names: Vec<_> = (0..counts.len()).map(|topic| topic.to_string()).collect();
        let partitions: Vec<BTreeSet<_>> = counts.iter().map(|count| (0..*count).collect()).collect();
        let topics = (0..counts.len()).map(|n| AssignableTopic {
            id: id(n),
            name: &names[n],
            partitions: &partitions[n],
        });
        let subscribed: Vec<BTreeSet<_>> =
            subscriptions.iter().map(|topics| topics.iter().map(usize::to_string).collect()).collect();
        let none = BTreeSet::new();
        let members = subscribed.iter().enumerate();
        let members: Vec<_> = members
            .map(|(n, topics)| Subscriber { topics, previous: previous.get(n).unwrap_or(&none) })
            .collect();
        assign(&members, &topics.collect::<Vec<_>>())
    }

    fn sharers(targets: &Targets) -> BTreeMap<PartitionId, usize> {
        let mut sharers = BTreeMap::new();
        for partition in targets.iter().flatten() {
            *sharers.entry(*partition).or_default() += 1;
        }
        sharers
    }

    fn any_targets() -> impl Strategy<Value = Targets> {
        let partition =
            (0..4_usize, 0..5).prop_map(|(topic, index)| PartitionId { topic_id: id(topic), index });
        prop::collection::vec(prop::collection::btree_set(partition, 0..6), 0..14)
    }

    #[test]
    fn a_new_member_takes_only_its_own_part() {
        let all = vec![BTreeSet::from([0, 1]); 4];
        let before = run(&[7, 5], &all[..3], &Vec::new());
        let after = run(&[7, 5], &all, &before);
        assert!(after.iter().all(|target| target.len() == 3));
        assert!(before.iter().zip(&after).all(|(before, after)| after.is_subset(before)));
    }

    proptest! {
        #[test]
        fn equal_subscriptions_are_balanced(
            counts in prop::collection::vec(1..5_i32, 1..4),
            members in 1..14_usize,
            previous in any_targets(),
        ) {
            let subscriptions = vec![(0..counts.len()).collect::<BTreeSet<_>>(); members];
            let targets = run(&counts, &subscriptions, &previous);
            let total = counts.iter().sum::<i32>().unsigned_abs() as usize;
            let sharers: Vec<_> = sharers(&targets).into_values().collect();
            prop_assert_eq!(sharers, vec![members.div_ceil(total); total]);
            let sizes: BTreeSet<_> = targets.iter().map(BTreeSet::len).collect();
            let (least, most) = (*sizes.first().unwrap(), *sizes.last().unwrap());
            prop_assert!(least > 0 && most - least <= 1, "{:?}", sizes);
        }

        #[test]
        fn any_assignment_is_complete_and_stable(
            counts in prop::collection::vec(0..5_i32, 3),
            subscriptions in prop::collection::vec(prop::collection::btree_set(0..4_usize, 0..4), 0..14),
            previous in any_targets(),
        ) {
            let targets = run(&counts, &subscriptions, &previous);
            let mut all = BTreeSet::new();
            for (topics, target) in subscriptions.iter().zip(&targets) {
                let count = |topic: usize| counts.get(topic).copied().unwrap_or(0);
                let of = |topic: usize| (0..count(topic)).map(move |index| PartitionId { topic_id: id(topic), index });
                let allowed: BTreeSet<_> = topics.iter().copied().flat_map(of).collect();
                prop_assert!(target.is_subset(&allowed));
                prop_assert_eq!(target.is_empty(), allowed.is_empty());
                all.extend(allowed);
            }
            prop_assert_eq!(sharers(&targets).into_keys().collect::<BTreeSet<_>>(), all);
            prop_assert_eq!(run(&counts, &subscriptions, &targets), targets);
        }
    }
}
