//! Scenarios that spread the single-broker loads over three nodes with three replicas.

use super::{CLUSTER, CPU_OVER_MODEL, FLAT, NODE_MEMORY, PLAIN};
use crate::broker::System::{KafkaRf3, Model};
use crate::figures::Metric::{BrokerCpu, FetchThroughput, LatencyP99, Throughput};
use crate::layout::Layout;
use crate::scenario::Goal::{self, Against, AgainstSystemIn};
use crate::scenario::{Produce, Scenario, Work};

const THREE: Scenario = Scenario { group: CLUSTER, layout: Layout::Three, ..PLAIN };
const TWICE_FOR_HALF: &[Goal] = &[Against(Throughput, 2.0, KafkaRf3), Against(BrokerCpu, 0.5, KafkaRf3)];

const fn over(partitions: i32) -> Produce {
    Produce { partitions, ..FLAT }
}

pub(super) const PRODUCE_1: Scenario = Scenario {
    name: "cluster-produce-1",
    what: "maximum rate on 1 partition; CPU is the sum of the three nodes, and memory is that of the largest node",
    work: Work::Produce(over(1)),
    goals: TWICE_FOR_HALF,
    ..THREE
};

pub(super) const PRODUCE_16: Scenario = Scenario {
    name: "cluster-produce-16",
    what: "maximum rate on 16 partitions, spread over the three nodes; CPU is their sum, and memory is that of the largest node",
    work: Work::Produce(over(16)),
    goals: &[
        Against(Throughput, 2.0, KafkaRf3),
        AgainstSystemIn(BrokerCpu, 3.5 * CPU_OVER_MODEL, Model, "produce-1"),
        NODE_MEMORY,
    ],
    ..THREE
};

pub(super) const PRODUCE_100: Scenario = Scenario {
    name: "cluster-produce-100",
    what: "maximum rate on 100 partitions",
    work: Work::Produce(over(100)),
    goals: TWICE_FOR_HALF,
    ..THREE
};

pub(super) const LATENCY_1000: Scenario = Scenario {
    name: "cluster-latency-1000",
    what: "acknowledgement latency at 1 000 records/s on 16 partitions, linger.ms=0",
    work: Work::Produce(Produce { rate: Some(1_000), ..over(16) }),
    goals: &[Against(LatencyP99, 1.0, KafkaRf3)],
    ..THREE
};

pub(super) const FOLLOW: Scenario = Scenario {
    name: "cluster-follow",
    what: "maximum rate on 16 partitions while a consumer reads the newest records",
    work: Work::Follow(over(16)),
    goals: &[Against(Throughput, 2.0, KafkaRf3), Against(FetchThroughput, 2.0, KafkaRf3)],
    ..THREE
};
