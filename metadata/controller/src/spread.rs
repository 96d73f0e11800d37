//! The limit on how many partitions of one topic a broker leads.
//!
//! The partitions of a topic tend to become busy together, so an even load does not show that a topic is spread well.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use aquifer_image::Image;
use aquifer_types::{NodeId, TopicId};

/// Twice a broker's share of a topic, rounded up.
pub(crate) fn limit(partitions: u64, weight: u64, all_weights: u64) -> u64 {
    (2 * partitions * weight).div_ceil(all_weights)
}

/// How the topics are spread over some brokers, while moves are planned. Brokers are addressed by their position.
pub(crate) struct Spread<'a> {
    image: &'a Image,
    brokers: Vec<Leader>,
    all_weights: u64,
}

struct Leader {
    node: NodeId,
    weight: u64,
    /// Counted on first use, because most plans involve few brokers.
    topics: OnceCell<BTreeMap<TopicId, u64>>,
}

impl<'a> Spread<'a> {
    /// `nodes` is sorted. A partition that is moving counts for both of its brokers, because the move may be cancelled.
    pub(crate) fn new(image: &'a Image, nodes: impl Iterator<Item = NodeId>) -> Self {
        let weight = |node| image.broker(node).map_or(1, |broker| u64::from(broker.weight()));
        let brokers: Vec<_> =
            nodes.map(|node| Leader { node, weight: weight(node), topics: OnceCell::new() }).collect();
        let mut spread = Self { image, all_weights: brokers.iter().map(|it| it.weight).sum(), brokers };
        for ((topic, _), to) in image.moving() {
            if let Some(to) = spread.position(to) {
                spread.add(to, topic, 1);
            }
        }
        spread
    }

    pub(crate) fn position(&self, node: NodeId) -> Option<usize> {
        self.brokers.binary_search_by_key(&node, |broker| broker.node).ok()
    }

    pub(crate) fn led(&self, at: usize, topic: TopicId) -> u64 {
        self.topics(at).get(&topic).copied().unwrap_or(0)
    }

    /// Whether the broker may lead one more partition of the topic.
    pub(crate) fn has_capacity(&self, at: usize, topic: TopicId) -> bool {
        let led = self.led(at, topic);
        led == 0 || led < self.limit(at, topic)
    }

    /// The topics of which the broker leads too many partitions, and how many must leave.
    pub(crate) fn excess(&self, at: usize) -> BTreeMap<TopicId, u64> {
        let several = self.topics(at).iter().filter(|(_, led)| **led > 1);
        let excess = several.map(|(topic, led)| (*topic, led.saturating_sub(self.limit(at, *topic))));
        excess.filter(|(_, excess)| *excess > 0).collect()
    }

    pub(crate) fn shift(&mut self, topic: TopicId, from: usize, to: usize) {
        self.add(from, topic, -1);
        self.add(to, topic, 1);
    }

    pub(crate) fn add(&mut self, at: usize, topic: TopicId, change: i64) {
        let led = self.led(at, topic).saturating_add_signed(change);
        self.brokers[at].topics.get_mut().expect("the topics were just counted").insert(topic, led);
    }

    fn limit(&self, at: usize, topic: TopicId) -> u64 {
        let partitions = self.image.topic(topic).map_or(0, |topic| topic.partition_count.unsigned_abs());
        limit(partitions.into(), self.brokers[at].weight, self.all_weights)
    }

    fn topics(&self, at: usize) -> &BTreeMap<TopicId, u64> {
        let Leader { node, topics, .. } = &self.brokers[at];
        topics.get_or_init(|| {
            let sorted: Vec<TopicId> = self.image.led_by(*node).map(|(topic, _)| topic).collect();
            sorted.chunk_by(TopicId::eq).map(|equal| (equal[0], equal.len() as u64)).collect()
        })
    }
}
