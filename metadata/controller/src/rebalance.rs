//! When partitions change their leaders without anybody asking for each.

use aquifer_image::{Broker, Changed, Image, MAX_MOVES_PER_COMMAND, MovePartition};
use aquifer_types::{LogIndex, NodeId};

use crate::balance::{anything_moves, balance};
use crate::evacuation::evacuate;
use crate::placement::may_lead;

/// The active controller's memory of how long the cluster has been at rest. A new active controller begins a new one.
#[derive(Debug)]
pub struct Rebalance {
    /// How long nothing must have happened before partitions move for balance; `None`: they never do.
    quiet_ms: Option<u64>,
    rest: Option<QuietPeriod>,
    /// The last changes of topics and of brokers for which no urgent move was found. Moves depend on nothing else in the image.
    checked: Option<(LogIndex, LogIndex)>,
    /// Whether balancing found nothing to move since `checked` was set.
    balanced: bool,
}

#[derive(Debug, Clone, Copy)]
struct QuietPeriod {
    /// When a broker last came, went or changed.
    brokers: LogIndex,
    since_ms: u64,
}

impl Rebalance {
    /// Balances after `quiet_ms` at rest, or never.
    pub fn new(quiet_ms: Option<u64>) -> Self {
        Self { quiet_ms, rest: None, checked: None, balanced: false }
    }

    /// What shall move now. Brokers that leave come first, then reassignments that a failure interrupted; neither waits. `now_ms`
    /// never goes back.
    ///
    /// After a call that found nothing to move, further calls take constant time until a topic, a partition or a broker changes.
    pub fn due(&mut self, image: &Image, now_ms: u64) -> Vec<MovePartition> {
        let Changed { topics, brokers, .. } = image.changed();
        if self.checked != Some((topics, brokers)) {
            let moves = urgent_moves(image);
            if !moves.is_empty() {
                self.rest = None;
                return moves;
            }
            let rest = self.rest.filter(|rest| rest.brokers == brokers);
            self.rest = at_rest(image).then(|| rest.unwrap_or(QuietPeriod { brokers, since_ms: now_ms }));
            (self.checked, self.balanced) = (Some((topics, brokers)), false);
        }
        let (Some(quiet_ms), Some(rest)) = (self.quiet_ms, self.rest) else { return Vec::new() };
        if self.balanced || now_ms.saturating_sub(rest.since_ms) < quiet_ms {
            return Vec::new();
        }
        let moves = balance(image);
        self.balanced = moves.is_empty();
        moves
    }
}

/// The moves that do not wait for a quiet period.
fn urgent_moves(image: &Image) -> Vec<MovePartition> {
    let leaving = image.brokers().filter(|broker| broker.is_live() && broker.leaving.is_some());
    // If no other broker can lead them, the partitions stay until one can.
    let mut evacuations = leaving.filter_map(|broker| evacuate(image, broker.node).ok());
    evacuations.find(|moves| !moves.is_empty()).unwrap_or_else(|| continue_reassignments(image))
}

/// Moves for reassignments that lost theirs, or whose next leader died: to the first of the assigned replicas that can lead. With
/// none of them in service they wait.
fn continue_reassignments(image: &Image) -> Vec<MovePartition> {
    let can_lead = |node: &NodeId| image.broker(*node).is_some_and(may_lead);
    let stuck = image.reassignments().filter_map(|((topic, index), _)| {
        let partition = image.partition(topic, index)?;
        let is_led = partition.leader.and_then(|leader| image.broker(leader)).is_some_and(Broker::is_live);
        let goes_on = partition.moving.is_some_and(|moving| can_lead(&moving.to));
        let to = image.assigned_replicas(topic, index)?.iter().copied().find(can_lead)?;
        (is_led && !goes_on).then_some(MovePartition { topic, index, to: Some(to), replicas: None })
    });
    stuck.take(MAX_MOVES_PER_COMMAND).collect()
}

/// Nothing moves, and nobody holds partitions who will not keep them: whoever is expected back soon shall find the
/// others as they were.
fn at_rest(image: &Image) -> bool {
    let holds = |node| image.led_count(node) > 0;
    !anything_moves(image) && image.brokers().all(|broker| broker.takes_more() || !holds(broker.node))
}

#[cfg(test)]
mod tests {
    use aquifer_image::{
        CreateTopic, DrainBroker, ExpirePrepared, FenceBroker, HandOver, HandedOver, MovePartitions,
        RegisterBroker, ResumeBroker,
    };
    use aquifer_types::{NodeId, TopicId};
    use uuid::Uuid;

    use super::*;
    use crate::placement::tests::{apply, cluster_of};

    const QUIET_MS: u64 = 10_000;

    fn cluster(leaders: &[u32]) -> Image {
        let mut image = cluster_of(3);
        let create = CreateTopic {
            name: "t".to_owned(),
            id: TopicId(Uuid::from_u128(3)),
            replication_factor: 1,
            configs: Vec::new(),
            leaders: leaders.iter().copied().map(NodeId).collect(),
        };
        apply(&mut image, create);
        image
    }

    fn hand_over_all(image: &mut Image) {
        let moving: Vec<_> = image.moving().map(|(key, _)| key).collect();
        for (topic, index) in moving {
            let partition = *image.partition(topic, index).expect("it moves");
            let (node, moving) = (partition.leader.expect("led"), partition.moving.expect("it moves"));
            let broker_epoch = image.broker_epoch(node).expect("registered");
            let partitions = vec![HandedOver { topic, index, asked_at: moving.asked_at, end: 0 }];
            apply(image, HandOver { node, broker_epoch, partitions });
        }
    }

    fn counts(image: &Image) -> [usize; 3] {
        [1, 2, 3].map(|node| image.led_count(NodeId(node)))
    }

    fn register_again(image: &mut Image, node: u32, incarnation: u128) {
        let node = NodeId(node);
        let endpoints = image.broker(node).expect("registered").endpoints.clone();
        let incarnation = Uuid::from_u128(incarnation);
        apply(image, RegisterBroker::new(node, incarnation, endpoints, None));
    }

    /// Looks every second from `from`; when something moved, carries it out. The moments at which something did.
    fn watch(rebalance: &mut Rebalance, image: &mut Image, from: u64, until: u64) -> Vec<u64> {
        let mut moments = Vec::new();
        for now_ms in (from..until).step_by(1_000) {
            let moves = rebalance.due(image, now_ms);
            if !moves.is_empty() {
                moments.push(now_ms);
                apply(image, MovePartitions { moves });
                hand_over_all(image);
            }
        }
        moments
    }

    #[test]
    fn balance_waits_for_rest_and_then_there_is_peace() {
        let mut image = cluster(&[1, 1, 1, 1, 2, 2]);
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        assert_eq!(watch(&mut rebalance, &mut image, 0, 100_000), [QUIET_MS]);
        assert_eq!(counts(&image), [2, 2, 2]);
    }

    #[test]
    fn partitions_are_not_examined_again_until_topics_or_brokers_change() {
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        assert_eq!(watch(&mut rebalance, &mut cluster(&[1, 2, 3]), 0, 2 * QUIET_MS), []);
        // This image has the same change indexes, so only a scan of its partitions would find the imbalance.
        let mut uneven = cluster(&[1, 1, 1]);
        apply(&mut uneven, ExpirePrepared { now_ms: 0 });
        assert_eq!(rebalance.due(&uneven, 2 * QUIET_MS), []);
        apply(&mut uneven, MovePartitions { moves: Vec::new() });
        assert_eq!(rebalance.due(&uneven, 2 * QUIET_MS).len(), 2);
    }

    #[test]
    fn moves_that_were_not_applied_are_due_again() {
        let mut image = cluster(&[1, 1, 1]);
        let mut rebalance = Rebalance::new(Some(0));
        assert_eq!([0, 1].map(|now_ms| rebalance.due(&image, now_ms).len()), [2, 2]);
        apply(&mut image, DrainBroker { node: NodeId(1), for_good: false });
        assert_eq!([2, 3].map(|now_ms| rebalance.due(&image, now_ms).len()), [3, 3]);
    }

    #[test]
    fn who_leaves_is_emptied_at_once_even_if_balance_is_off() {
        let mut image = cluster(&[1, 1, 2, 2, 3, 3]);
        let mut rebalance = Rebalance::new(None);
        apply(&mut image, DrainBroker { node: NodeId(1), for_good: false });
        assert_eq!(watch(&mut rebalance, &mut image, 0, 60_000), [0]);
        assert_eq!(counts(&image), [0, 3, 3]);
        apply(&mut image, ResumeBroker { node: NodeId(1) });
        assert_eq!(watch(&mut rebalance, &mut image, 60_000, 120_000), []);
    }

    #[test]
    fn a_drain_and_its_end_are_two_events_and_no_more() {
        let mut image = cluster(&[1, 1, 2, 2, 3, 3]);
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        apply(&mut image, DrainBroker { node: NodeId(1), for_good: false });
        assert_eq!(watch(&mut rebalance, &mut image, 0, 100_000), [0]);
        apply(&mut image, ResumeBroker { node: NodeId(1) });
        assert_eq!(watch(&mut rebalance, &mut image, 100_000, 200_000), [100_000 + QUIET_MS]);
        assert_eq!(counts(&image), [2, 2, 2]);
    }

    #[test]
    fn while_a_dead_broker_is_waited_for_nothing_moves() {
        let mut image = cluster(&[1, 1, 1, 1, 2, 3]);
        let broker_epoch = image.broker_epoch(NodeId(3)).expect("registered");
        apply(&mut image, FenceBroker { node: NodeId(3), broker_epoch });
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        assert_eq!(watch(&mut rebalance, &mut image, 0, 60_000), []);
        register_again(&mut image, 3, 33);
        assert_eq!(watch(&mut rebalance, &mut image, 60_000, 120_000), [60_000 + QUIET_MS]);
    }

    #[test]
    fn who_restarts_again_and_again_gets_nothing() {
        let mut image = cluster(&[1, 1, 2, 2]);
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        for turn in 0..20_u64 {
            register_again(&mut image, 3, 100 + u128::from(turn));
            let from = turn * 5_000;
            assert_eq!(watch(&mut rebalance, &mut image, from, from + 5_000), []);
        }
        assert_eq!(watch(&mut rebalance, &mut image, 100_000, 200_000).len(), 1);
    }

    #[test]
    fn a_reassignment_outlives_the_brokers_that_it_meets() {
        let mut image = cluster(&[1]);
        let mut rebalance = Rebalance::new(None);
        let topic = TopicId(Uuid::from_u128(3));
        let replicas = Some(vec![NodeId(2), NodeId(3)]);
        let moves = vec![MovePartition { topic, index: 0, to: Some(NodeId(2)), replicas }];
        apply(&mut image, MovePartitions { moves });
        assert_eq!(rebalance.due(&image, 0), [], "it is under way");
        let next = |image: &Image, rebalance: &mut Rebalance| -> Vec<_> {
            rebalance.due(image, 0).into_iter().map(|one| one.to).collect()
        };
        apply(&mut image, DrainBroker { node: NodeId(2), for_good: false });
        assert_eq!(next(&image, &mut rebalance), [Some(NodeId(3))]);
        let broker_epoch = image.broker_epoch(NodeId(3)).expect("registered");
        apply(&mut image, FenceBroker { node: NodeId(3), broker_epoch });
        assert_eq!(next(&image, &mut rebalance), [], "nobody can take it");
        assert!(image.reassignment(topic, 0).is_some(), "it waits");
        register_again(&mut image, 3, 33);
        assert_eq!(watch(&mut rebalance, &mut image, 0, 3_000), [0]);
        assert_eq!(image.partition(topic, 0).and_then(|partition| partition.leader), Some(NodeId(3)));
        assert_eq!(image.reassignments().count(), 0);
    }

    #[test]
    fn a_move_that_somebody_asked_for_begins_the_wait_anew() {
        let mut image = cluster(&[1, 1, 2, 2, 3, 3]);
        let mut rebalance = Rebalance::new(Some(QUIET_MS));
        assert_eq!(watch(&mut rebalance, &mut image, 0, 60_000), []);
        // Kept where the user wants it; the others make up for it.
        let topic = TopicId(Uuid::from_u128(3));
        let wish =
            |index| MovePartition { topic, index, to: Some(NodeId(1)), replicas: Some(vec![NodeId(1)]) };
        apply(&mut image, MovePartitions { moves: vec![wish(2), wish(3)] });
        assert_eq!(rebalance.due(&image, 60_000), []);
        hand_over_all(&mut image);
        assert_eq!(watch(&mut rebalance, &mut image, 61_000, 200_000), [61_000 + QUIET_MS]);
        assert_eq!(counts(&image), [2, 2, 2]);
        for index in [2, 3] {
            assert_eq!(image.partition(topic, index).and_then(|partition| partition.leader), Some(NodeId(1)));
        }
    }
}
