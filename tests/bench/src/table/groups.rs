//! The group protocols of Kafka 4.

use super::{GROUP_PROTOCOLS, PLAIN};
use crate::broker::System::{Kafka, KafkaFsync};
use crate::figures::Metric::{Throughput, Took};
use crate::scenario::Goal::Against;
use crate::scenario::{Scenario, Work};

const SHARE: Scenario = Scenario {
    group: GROUP_PROTOCOLS,
    goals: &[Against(Throughput, 1.0, KafkaFsync), Against(Throughput, 1.0, Kafka)],
    ..PLAIN
};
const JOIN: Scenario = Scenario { group: GROUP_PROTOCOLS, goals: &[Against(Took, 1.0, Kafka)], ..PLAIN };

pub(super) const SHARE_1: Scenario = Scenario {
    name: "share-1",
    what: "kafka-share-consumer-perf-test reads and acknowledges 1 KiB records with 1 consumer on 1 partition",
    work: Work::Share { consumers: 1, partitions: 1 },
    ..SHARE
};

pub(super) const SHARE_4: Scenario = Scenario {
    name: "share-4",
    what: "4 share consumers on 1 partition",
    work: Work::Share { consumers: 4, partitions: 1 },
    ..SHARE
};

pub(super) const SHARE_4_ON_16: Scenario = Scenario {
    name: "share-4-on-16",
    what: "4 share consumers on 16 partitions",
    work: Work::Share { consumers: 4, partitions: 16 },
    ..SHARE
};

pub(super) const JOIN_500: Scenario = Scenario {
    name: "join-500",
    what: "500 members join a consumer group (KIP-848) concurrently: time until each has 2 of 1 000 partitions, with the default \
           heartbeat interval of 5 s",
    work: Work::Join { members: 500, heartbeat_interval_ms: 5_000 },
    ..JOIN
};

pub(super) const JOIN_500_FAST: Scenario = Scenario {
    name: "join-500-fast",
    what: "the same with a heartbeat interval of 200 ms",
    work: Work::Join { members: 500, heartbeat_interval_ms: 200 },
    ..JOIN
};
