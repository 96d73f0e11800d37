use proptest::prelude::*;
use uuid::Uuid;

use super::*;

type Targets = Vec<BTreeSet<PartitionId>>;

fn topic(index: usize) -> TopicId {
    TopicId(Uuid::from_u128(index as u128 + 1))
}

/// `subscriptions` has a bit for each topic in `counts`.
fn assign(assignor: Assignor, counts: &[i32], subscriptions: &[u8], previous: &Targets) -> Targets {
    let mut members_by_mask: BTreeMap<u8, Vec<usize>> = BTreeMap::new();
    subscriptions
        .iter()
        .enumerate()
        .for_each(|(member, mask)| members_by_mask.entry(*mask).or_default().push(member));
    let classes = members_by_mask.into_iter().map(|(mask, members)| {
        let topics = counts.iter().enumerate().filter(|(index, _)| mask >> index & 1 == 1);
        Class { topics: topics.map(|(index, count)| (topic(index), *count)).collect(), members }
    });
    let none = BTreeSet::new();
    let members = (0..subscriptions.len())
        .map(|member| Candidate { instance_id: None, previous: previous.get(member).unwrap_or(&none) });
    assignor.assign(&Problem::new(members.collect(), &classes.collect::<Vec<_>>()))
}

fn subscribes(mask: u8, partition: &PartitionId) -> bool {
    mask >> (partition.topic_id.0.as_u128() - 1) & 1 == 1
}

fn assert_complete(counts: &[i32], subscriptions: &[u8], targets: &Targets) {
    let mut assigned: Vec<_> = targets.iter().flatten().copied().collect();
    assigned.sort_unstable();
    let all = counts
        .iter()
        .enumerate()
        .flat_map(|(at, count)| (0..*count).map(move |index| PartitionId { topic_id: topic(at), index }));
    let any = subscriptions.iter().fold(0, |any, mask| any | mask);
    assert_eq!(assigned, all.filter(|partition| subscribes(any, partition)).collect::<Vec<_>>());
    assert!(
        targets.iter().zip(subscriptions).all(|(target, mask)| target.iter().all(|it| subscribes(*mask, it)))
    );
}

fn moved(before: &Targets, after: &Targets) -> usize {
    before.iter().zip(after).map(|(before, after)| before.difference(after).count()).sum()
}

fn arbitrary_targets() -> impl Strategy<Value = Targets> {
    let partition = (0..6_usize, -1..14).prop_map(|(at, index)| PartitionId { topic_id: topic(at), index });
    prop::collection::vec(prop::collection::btree_set(partition, 0..20), 0..8)
}

proptest! {
    #[test]
    fn any_input_gives_a_complete_balanced_and_stable_assignment(
        counts in prop::collection::vec(1..13, 1..6),
        subscriptions in prop::collection::vec(0..32_u8, 1..8),
        previous in arbitrary_targets(),
    ) {
        assert_complete(&counts, &subscriptions, &assign(Assignor::Range, &counts, &subscriptions, &previous));
        let targets = assign(Assignor::Uniform, &counts, &subscriptions, &previous);
        assert_complete(&counts, &subscriptions, &targets);
        for owner in &targets {
            for (other, mask) in targets.iter().zip(&subscriptions) {
                prop_assert!(owner.len() <= other.len() + 1 || !owner.iter().any(|it| subscribes(*mask, it)));
            }
        }
        prop_assert_eq!(assign(Assignor::Uniform, &counts, &subscriptions, &targets), targets);
    }

    #[test]
    fn equal_subscriptions_move_the_minimum(
        counts in prop::collection::vec(1..30, 1..4),
        before in 1..9_usize,
        after in 1..9_usize,
    ) {
        let old = assign(Assignor::Uniform, &counts, &vec![7; before], &Vec::new());
        let new = assign(Assignor::Uniform, &counts, &vec![7; after], &old);
        let total: usize = new.iter().map(BTreeSet::len).sum();
        let (quota, extra) = (total / after, total % after);
        let surplus: Vec<_> = old.iter().take(after).map(|it| it.len().saturating_sub(quota)).filter(|it| *it > 0).collect();
        prop_assert_eq!(moved(&old, &new), surplus.iter().sum::<usize>() - surplus.len().min(extra));
    }
}

#[test]
fn a_new_member_receives_partitions_of_every_topic() {
    let old = assign(Assignor::Uniform, &[4, 4], &[3], &Vec::new());
    let new = assign(Assignor::Uniform, &[4, 4], &[3, 3], &old);
    assert_eq!(PartitionId::by_topic(&new[1]), [(topic(0), vec![2, 3]), (topic(1), vec![2, 3])]);
}

#[test]
fn ranges_are_copartitioned_and_ordered_by_instance_id() {
    let none = BTreeSet::new();
    let members = [None, Some("b"), Some("a")].map(|instance_id| Candidate { instance_id, previous: &none });
    let class = Class { topics: [(topic(0), 4), (topic(1), 4)].into(), members: vec![0, 1, 2] };
    let targets = Assignor::Range.assign(&Problem::new(members.into(), &[class]));
    for (target, indexes) in targets.iter().zip([vec![3], vec![2], vec![0, 1]]) {
        assert_eq!(PartitionId::by_topic(target), [(topic(0), indexes.clone()), (topic(1), indexes)]);
    }
}

#[test]
fn ten_thousand_members_share_a_hundred_thousand_partitions() {
    let counts = [20_000; 5];
    let subscriptions: Vec<u8> = (0..10_000).map(|member| [31, 3, 28, 17][member % 4]).collect();
    let old = assign(Assignor::Uniform, &counts, &subscriptions[..500], &Vec::new());
    let new = assign(Assignor::Uniform, &counts, &subscriptions, &old);
    assert_complete(&counts, &subscriptions, &new);
    assert!(new.iter().all(|target| (9..=11).contains(&target.len())));
}
