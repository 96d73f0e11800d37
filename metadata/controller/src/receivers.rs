//! Chooses a broker for each partition that must leave its leader.

use aquifer_image::{Broker, Image};
use aquifer_types::{NodeId, TopicId};

use crate::placement::InternalTopics;
use crate::spread::Spread;

/// The brokers that can receive partitions, with the effect of the moves that are planned or in progress.
pub(crate) struct Receivers<'a> {
    brokers: Vec<Receiver>,
    internal: InternalTopics,
    spread: Spread<'a>,
}

struct Receiver {
    node: NodeId,
    weight: f64,
    load: f64,
    internal_partitions: f64,
    other_partitions: f64,
}

impl Receiver {
    fn partitions(&mut self, is_internal: bool) -> &mut f64 {
        if is_internal { &mut self.internal_partitions } else { &mut self.other_partitions }
    }

    /// How full the broker would be with one more partition. Coordinators and idle partitions are spread by their number.
    fn fill_with(&self, is_internal: bool, load: f64) -> f64 {
        let fill = match is_internal {
            true => self.internal_partitions + 1.0,
            false if load < 1.0 => self.other_partitions + 1.0,
            false => self.load + load,
        };
        fill / self.weight
    }
}

impl<'a> Receivers<'a> {
    /// `loads` has each broker with its load, by node id.
    pub(crate) fn new(image: &'a Image, loads: impl Iterator<Item = (&'a Broker, f64)>) -> Self {
        let internal = InternalTopics::of(image);
        let coordinators = internal.leaders(image);
        let receiver = |(broker, load): (&Broker, f64)| {
            let (node, weight) = (broker.node, f64::from(broker.weight()));
            let internal_partitions = coordinators.get(&node).copied().unwrap_or(0) as f64;
            let other_partitions = image.led_count(node) as f64 - internal_partitions;
            Receiver { node, weight, load, internal_partitions, other_partitions }
        };
        let mut brokers: Vec<Receiver> = loads.map(receiver).collect();
        let spread = Spread::new(image, brokers.iter().map(|broker| broker.node));
        for ((topic, _), to) in image.moving() {
            if let Some(at) = spread.position(to) {
                *brokers[at].partitions(internal.contains(topic)) += 1.0;
            }
        }
        Self { brokers, internal, spread }
    }

    pub(crate) fn spread(&self) -> &Spread<'a> {
        &self.spread
    }

    /// The broker that is the least full with the partition, among those that may lead more of its topic. The limits add up to twice
    /// the topic, so there is one for every partition of a broker that is not a receiver, unless there are no receivers.
    pub(crate) fn choose(&self, topic: TopicId, load: f64) -> Option<NodeId> {
        let is_internal = self.internal.contains(topic);
        let mut best = None;
        for (at, broker) in self.brokers.iter().enumerate() {
            let fill = broker.fill_with(is_internal, load);
            if best.is_none_or(|(_, least)| fill < least) && self.spread.has_capacity(at, topic) {
                best = Some((broker.node, fill));
            }
        }
        best.map(|(node, _)| node)
    }

    /// Records that a broker gains (1) or loses (-1) a partition. The broker need not be a receiver.
    pub(crate) fn add(&mut self, node: NodeId, topic: TopicId, load: f64, change: i32) {
        let Some(at) = self.spread.position(node) else { return };
        self.spread.add(at, topic, change.into());
        self.brokers[at].load += f64::from(change) * load;
        *self.brokers[at].partitions(self.internal.contains(topic)) += f64::from(change);
    }
}
