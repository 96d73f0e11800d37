//! The balancer against a model of a cluster, in which moves take no time and the traffic is a function of the time.

mod counts;
mod load;
mod mirroring;
mod stability;
mod topics;

use std::collections::BTreeMap;

use aquifer_image::{HandOver, HandedOver, Image, MovePartitions, RollSegment, SegmentMember, TakeOver};
use aquifer_types::{BalanceState, MoveReason, NodeId, TopicId};

use super::mirroring::open_segments;
use super::{Balancer, MirrorSwap, SAMPLE_INTERVAL_MS};
use crate::placement::tests::{apply, cluster_of, create, fence};
use crate::report::{LoadReport, Usage};

/// A cluster with the topic `t`.
struct World {
    image: Image,
    topic: TopicId,
    balancer: Balancer,
    now_ms: u64,
    /// Each sample is off by up to this fraction.
    noise: f64,
    random: u64,
    /// Whether the other topics have the same traffic as `t`.
    all_busy: bool,
    /// The time in seconds and the reason of every move.
    moves: Vec<(u64, MoveReason)>,
}

impl World {
    fn new(brokers: u32, leaders: &[u32]) -> Self {
        Self::of(cluster_of(brokers), leaders)
    }

    fn of(mut image: Image, leaders: &[u32]) -> Self {
        let topic = create(&mut image, "t", leaders);
        let balancer = Balancer::new(true);
        Self { image, topic, balancer, now_ms: 0, noise: 0.0, random: 1, all_busy: false, moves: Vec::new() }
    }

    /// Partitions that go round the brokers.
    fn spread(brokers: u32, partitions: u32) -> Self {
        Self::new(brokers, &(0..partitions).map(|index| index % brokers + 1).collect::<Vec<_>>())
    }

    /// A number from 0 to 1.
    fn random(&mut self) -> f64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Runs without traffic, and returns the times at which something moved.
    fn idle(&mut self, seconds: u64) -> Vec<u64> {
        let mut times = self.run(seconds, |_, _| 0.0);
        times.dedup();
        times
    }

    /// Runs with `traffic(second, partition)` kB/s, and returns the time of each move since the start of this run.
    fn run(&mut self, seconds: u64, traffic: impl Fn(u64, i32) -> f64) -> Vec<u64> {
        let (start, first) = (self.now_ms / 1000, self.moves.len());
        for second in 0..seconds {
            if self.now_ms.is_multiple_of(SAMPLE_INTERVAL_MS) {
                let reports = self.reports(|index| traffic(second, index));
                self.balancer.observe(&self.image, &reports, self.now_ms);
                for (swap, moved) in self.balancer.swap_mirrors(&self.image, self.now_ms) {
                    self.roll(swap);
                    self.moves.push((start + second, moved.reason));
                }
            }
            if let Some(round) = self.balancer.decide(&self.image, self.now_ms) {
                self.balancer.record(&self.image, &round, self.now_ms);
                self.moves.extend(round.reasons().map(|reason| (start + second, reason)));
                apply(&mut self.image, MovePartitions { moves: round.moves() });
                self.hand_over();
            }
            self.now_ms += 1000;
        }
        self.moves[first..].iter().map(|(at, _)| at - start).collect()
    }

    fn reports(&mut self, traffic: impl Fn(i32) -> f64) -> BTreeMap<NodeId, LoadReport> {
        let (image, mut reports) = (self.image.clone(), BTreeMap::new());
        for node in image.brokers().filter(|broker| broker.is_live()).map(|broker| broker.node) {
            let (only, all_busy) = (self.topic, self.all_busy);
            let used = image.led_by(node).filter(|key| all_busy || key.0 == only).map(|(topic, index)| {
                let rate = traffic(index) * (1.0 + self.noise * (2.0 * self.random() - 1.0));
                let written_bytes = (rate * SAMPLE_INTERVAL_MS as f64) as u64;
                (topic, vec![(index, Usage { written_bytes, ..Usage::default() })])
            });
            let partitions = used.collect();
            reports.insert(
                node,
                LoadReport { interval_ms: SAMPLE_INTERVAL_MS, partitions, ..LoadReport::default() },
            );
        }
        reports
    }

    fn hand_over(&mut self) {
        for ((topic, index), _) in self.image.clone().moving() {
            let partition = *self.image.partition(topic, index).unwrap();
            let (node, asked_at) = (partition.leader.unwrap(), partition.moving.unwrap().asked_at);
            let broker_epoch = self.image.broker_epoch(node).unwrap();
            let partitions = vec![HandedOver { topic, index, asked_at, end: 0 }];
            if self.image.is_live(node) {
                apply(&mut self.image, HandOver { node, broker_epoch, partitions });
            }
        }
    }

    /// Fences a broker without WAL segments, and lets the first other broker take it over.
    fn crash(&mut self, owner: u32) {
        let digests = self.balancer.digests(&self.image);
        fence(&mut self.image, owner);
        let owner = NodeId(owner);
        let (node, digest) = digests.into_iter().find(|(node, _)| *node != owner).unwrap();
        let (broker_epoch, leaders) =
            (self.image.broker_epoch(node).unwrap(), crate::successors(&self.image, owner, &digest));
        if !leaders.is_empty() {
            let (segments, objects) = (Vec::new(), Vec::new());
            apply(
                &mut self.image,
                TakeOver { node, broker_epoch, owner, segments, objects, leaders, now_ms: 0 },
            );
        }
    }

    fn roll(&mut self, MirrorSwap { owner: node, segment, leaving, joining }: MirrorSwap) {
        let old = self.image.segment(segment).unwrap().clone();
        let mut members = old.members;
        members.retain(|member| member.node != leaving);
        members.push(SegmentMember {
            node: joining,
            disk: self.image.broker(joining).unwrap().mirror_disk.unwrap(),
        });
        let (broker_epoch, disk) = (old.broker_epoch, old.disk);
        apply(
            &mut self.image,
            RollSegment { segment, end_lsn: 1, node, broker_epoch, disk, members, needed: 0 },
        );
        apply(&mut self.image, aquifer_image::ReleaseSegment { segment, node, broker_epoch });
    }

    fn leader(&self, index: i32) -> u32 {
        self.image.partition(self.topic, index).unwrap().leader.unwrap().get()
    }

    /// The number of partitions of all topics on each broker.
    fn counts(&self) -> Vec<usize> {
        self.image.brokers().map(|broker| self.image.led_count(broker.node)).collect()
    }

    /// The number of segments that each broker mirrors.
    fn mirrored(&self) -> Vec<usize> {
        let members = || open_segments(&self.image).flat_map(|segment| &segment.members);
        self.image.brokers().map(|broker| members().filter(|it| it.node == broker.node).count()).collect()
    }

    /// Each broker's traffic relative to its weight's part of it.
    fn ratios(&self, traffic: impl Fn(i32) -> f64) -> Vec<f64> {
        let of = |node| self.image.led_by(node).map(|(_, index)| traffic(index)).sum::<f64>();
        let brokers: Vec<_> = self.image.brokers().map(|it| (of(it.node), f64::from(it.weight()))).collect();
        let (total, weights) = brokers.iter().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        brokers.iter().map(|(load, weight)| load / (total * weight / weights)).collect()
    }

    fn peak(&self, traffic: impl Fn(i32) -> f64) -> f64 {
        self.ratios(traffic).into_iter().fold(0.0, f64::max)
    }

    #[track_caller]
    fn expect_state(&mut self, state: BalanceState, words: &str) {
        let status = self.balancer.status(&self.image, self.now_ms);
        assert!(status.state == state && status.explanation.contains(words), "{}", status.explanation);
    }
}
