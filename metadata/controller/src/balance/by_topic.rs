//! Plans the moves that take brokers back to their [limit](crate::spread) of a topic. No other plan exceeds that limit, so none undoes
//! these moves.

use std::collections::BTreeSet;

use aquifer_image::{Image, MAX_MOVES_PER_COMMAND};
use aquifer_types::{MoveReason, NodeId};

use super::round::Transfer;
use super::shares::Standing;
use crate::PartitionKey;
use crate::receivers::Receivers;

/// Plans moves between the brokers of `standings`, after those that are `planned` already. The lightest partitions move, because they
/// disturb the load and the clients least.
pub(super) fn plan(
    image: &Image,
    standings: &[Standing],
    planned: &[Transfer],
    load_of: impl Fn(NodeId, PartitionKey) -> f64,
) -> Vec<Transfer> {
    let broker = |it: &Standing| (image.broker(it.node).expect("the standings are of this image"), it.load);
    let mut receivers = Receivers::new(image, standings.iter().map(broker));
    for &Transfer { key, from, to, load, .. } in planned {
        receivers.add(from, key.0, load, -1);
        receivers.add(to, key.0, load, 1);
    }
    let taken: BTreeSet<PartitionKey> = planned.iter().map(|transfer| transfer.key).collect();
    let is_free =
        |key: &PartitionKey| image.assigned_replicas(key.0, key.1).is_none() && !taken.contains(key);

    // All surplus partitions leave before any is placed, so that their brokers count as having room.
    let mut surplus = Vec::new();
    for (at, from) in standings.iter().map(|standing| standing.node).enumerate() {
        let mut excess = receivers.spread().excess(at);
        if excess.is_empty() || surplus.len() >= MAX_MOVES_PER_COMMAND {
            continue;
        }
        let crowded = image.led_by(from).filter(|key| excess.contains_key(&key.0)).filter(is_free);
        let mut crowded: Vec<_> = crowded.map(|key| (key, load_of(from, key))).collect();
        crowded.sort_by(|a, b| a.1.total_cmp(&b.1));
        for (key, load) in crowded {
            if let Some(left @ 1..) = excess.get_mut(&key.0) {
                *left -= 1;
                receivers.add(from, key.0, load, -1);
                surplus.push((key, load, from));
            }
        }
    }
    surplus.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.1.cmp(&b.0.1)));
    let place = |(key, load, from): (PartitionKey, f64, NodeId)| {
        let to = receivers.choose(key.0, load)?;
        receivers.add(to, key.0, load, 1);
        Some(Transfer { key, from, to, load, reason: MoveReason::Count, is_for_topic: true })
    };
    surplus.into_iter().filter_map(place).collect()
}
