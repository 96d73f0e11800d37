//! The uniform assignor balances the number of partitions per member, and moves as few partitions as it can.
//!
//! Members first keep their partitions. Each remaining partition goes to the subscriber with the fewest. Then partitions move from
//! one member to another for as long as a subscriber of a partition has at least two partitions fewer than its owner.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use super::{PartitionId, Pool, Problem};

/// Balancing ends after the round in which it has visited this many subscribers. Only long chains of overlapping subscriptions need
/// so many rounds, and the next assignment continues from the result.
const MAX_VISITS: usize = 10_000_000;

/// The partitions of one pool that each of its subscribers has. The last partition of a subscriber moves first.
type Shares = Vec<Vec<PartitionId>>;

pub(super) fn assign(problem: &Problem<'_>) -> Vec<Vec<PartitionId>> {
    // Pools with few subscribers leave the least choice, so they go first.
    let mut pools: Vec<&Pool> = problem.pools.iter().collect();
    pools.sort_by_key(|pool| pool.subscribers.len());
    let mut shares: Vec<Shares> = pools.iter().map(|pool| vec![Vec::new(); pool.subscribers.len()]).collect();
    let mut loads = vec![0; problem.members.len()];

    let mut topics = BTreeMap::new();
    for (position, pool) in pools.iter().enumerate() {
        topics.extend(
            pool.topics
                .iter()
                .map(|&(id, count)| (id, (position, vec![false; count.unsigned_abs() as usize]))),
        );
    }
    for (member, candidate) in problem.members.iter().enumerate() {
        for partition in candidate.previous {
            if let Some((position, taken)) = topics.get_mut(&partition.topic_id)
                && let Ok(slot) = pools[*position].subscribers.binary_search(&member)
                && let Some(taken @ false) =
                    usize::try_from(partition.index).ok().and_then(|index| taken.get_mut(index))
            {
                *taken = true;
                shares[*position][slot].push(*partition);
                loads[member] += 1;
            }
        }
    }
    for (pool, shares) in pools.iter().zip(&mut shares) {
        // In this order a member gives up partitions of all its topics evenly.
        shares.iter_mut().for_each(|share| share.sort_unstable_by_key(|it| (it.index, it.topic_id)));
        let unassigned = pool.topics.iter().flat_map(|&(topic_id, _)| {
            let indexes = (0..).zip(&topics[&topic_id].1).filter(|(_, taken)| !**taken);
            indexes.map(move |(index, _)| PartitionId { topic_id, index })
        });
        distribute(pool, unassigned, shares, &mut loads);
    }

    let visits_per_round = pools.iter().map(|pool| pool.subscribers.len()).sum::<usize>().max(1);
    for _ in 0..MAX_VISITS.div_ceil(visits_per_round) {
        let moves: usize =
            pools.iter().zip(&mut shares).map(|(pool, shares)| balance(pool, shares, &mut loads)).sum();
        if moves == 0 {
            break;
        }
    }

    let mut targets = vec![Vec::new(); problem.members.len()];
    for (pool, shares) in pools.iter().zip(shares) {
        pool.subscribers.iter().zip(shares).for_each(|(member, share)| targets[*member].extend(share));
    }
    targets
}

/// Gives each partition to the subscriber that has the fewest.
fn distribute(
    pool: &Pool,
    partitions: impl Iterator<Item = PartitionId>,
    shares: &mut Shares,
    loads: &mut [usize],
) {
    let mut by_load: BinaryHeap<_> =
        pool.subscribers.iter().enumerate().map(|(slot, member)| Reverse((loads[*member], slot))).collect();
    for partition in partitions {
        let mut least = by_load.peek_mut().expect("a pool has subscribers");
        let Reverse((load, slot)) = &mut *least;
        shares[*slot].push(partition);
        loads[pool.subscribers[*slot]] += 1;
        *load += 1;
    }
}

/// Moves partitions of one pool from its most loaded owners to its least loaded subscribers. Returns the number of moves.
fn balance(pool: &Pool, shares: &mut Shares, loads: &mut [usize]) -> usize {
    let subscribers = pool.subscribers.iter().enumerate().map(|(slot, member)| (loads[*member], slot));
    let least = subscribers.clone().min().map_or(0, |(load, _)| load);
    // Loads only converge, so a subscriber never has to give up a partition that it receives here.
    let mut donors: BinaryHeap<_> =
        subscribers.clone().filter(|(load, slot)| *load > least + 1 && !shares[*slot].is_empty()).collect();
    if donors.is_empty() {
        return 0;
    }
    let mut by_load: BTreeSet<_> = subscribers.collect();
    let mut moves = 0;
    while let Some((high, from)) = donors.pop()
        && let Some(&(low, to)) = by_load.first().filter(|(low, _)| high > low + 1)
    {
        let partition = shares[from].pop().expect("a donor has partitions");
        shares[to].push(partition);
        for (slot, before, after) in [(from, high, high - 1), (to, low, low + 1)] {
            by_load.remove(&(before, slot));
            by_load.insert((after, slot));
            loads[pool.subscribers[slot]] = after;
        }
        if !shares[from].is_empty() {
            donors.push((high - 1, from));
        }
        moves += 1;
    }
    moves
}
