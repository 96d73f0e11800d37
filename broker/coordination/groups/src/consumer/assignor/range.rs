//! The range assignor gives each subscriber of a topic a contiguous range of its partitions. Topics with equal subscribers and equal
//! partition counts are assigned alike, so that an application can join them.

use super::{PartitionId, Problem};

pub(super) fn assign(problem: &Problem<'_>) -> Vec<Vec<PartitionId>> {
    let mut targets = vec![Vec::new(); problem.members.len()];
    for pool in &problem.pools {
        // Static members are ordered by instance id, so that they keep their ranges when their member ids change.
        let mut subscribers = pool.subscribers.clone();
        subscribers.sort_by_key(|member| {
            let instance_id = problem.members[*member].instance_id;
            (instance_id.is_none(), instance_id)
        });
        for &(topic_id, count) in &pool.topics {
            let mut partitions = (0..count).map(|index| PartitionId { topic_id, index });
            let count = partitions.len();
            let (quota, extra) = (count / subscribers.len(), count % subscribers.len());
            for (rank, member) in subscribers.iter().enumerate().take(count) {
                targets[*member].extend(partitions.by_ref().take(quota + usize::from(rank < extra)));
            }
        }
    }
    targets
}
