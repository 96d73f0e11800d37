//! Scenarios that spread the single-broker loads over three nodes with three replicas.

use super::{CLUSTER, CLUSTER_JAVA, CLUSTER_REPLAYS, CPU_OVER_MODEL, FLAT, NODE_MEMORY, PLAIN};
use crate::broker::System::{
    AquiferMirrorHdd, AquiferMirrorHdfs, AquiferMirrorHdfsNoCache, AquiferMirrorMinioNoCache, KafkaRf3,
    KafkaRf3Tls, Model,
};
use crate::figures::Metric::{
    BrokerCores, BrokerCpu, Commits, DownloadThroughput, Downloaded, FetchThroughput, LatencyP50, LatencyP99,
    PeakMemory, Throughput, TotalCpu, Uploaded,
};
use crate::layout::Layout;
use crate::scenario::Goal::{self, Against, AgainstMetric, AgainstScenario, AgainstSystemIn, AtMost, On};
use crate::scenario::{Produce, Scenario, Shape, Work};

const THREE: Scenario = Scenario { group: CLUSTER, layout: Layout::Three, ..PLAIN };
const TWICE_FOR_HALF: &[Goal] = &[Against(Throughput, 2.0, KafkaRf3), Against(BrokerCpu, 0.5, KafkaRf3)];
const KAFKAS_RATE: Goal = Against(Throughput, 1.0, KafkaRf3);
const KAFKAS_RATE_ON_HDFS: Goal = On(AquiferMirrorHdfs, &KAFKAS_RATE);
const KAFKAS_RATE_ON_HDD: Goal = On(AquiferMirrorHdd, &KAFKAS_RATE);
const STORES_RATE: Goal = On(AquiferMirrorMinioNoCache, &AgainstMetric(Throughput, 0.8, DownloadThroughput));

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
        Against(Throughput, 1.25, KafkaRf3Tls),
        On(AquiferMirrorHdfs, &Against(Throughput, 1.25, KafkaRf3Tls)),
        Against(Throughput, 0.95, AquiferMirrorMinioNoCache),
        On(AquiferMirrorHdfs, &Against(Throughput, 0.95, AquiferMirrorHdfsNoCache)),
        AgainstSystemIn(BrokerCpu, 3.5 * CPU_OVER_MODEL, Model, "produce-1"),
        NODE_MEMORY,
    ],
    ..THREE
};

pub(super) const PRODUCE_36: Scenario = Scenario {
    name: "cluster-produce-36",
    what: "maximum rate on 12 partitions of each node, with all uploads and merges",
    work: Work::Produce(over(36)),
    goals: &[
        AtMost(Uploaded, 1.1),
        Against(TotalCpu, 0.7, KafkaRf3),
        On(AquiferMirrorHdfs, &Against(TotalCpu, 1.2, KafkaRf3)),
        Against(Throughput, 1.4, KafkaRf3),
        KAFKAS_RATE_ON_HDFS,
    ],
    ..THREE
};

pub(super) const TLS_PRODUCE_36: Scenario = Scenario {
    name: "cluster-tls-produce-36",
    what: "the same with TLS for the client",
    tls: true,
    goals: &[Against(Throughput, 1.4, KafkaRf3Tls), Against(BrokerCpu, 0.5, KafkaRf3Tls)],
    ..PRODUCE_36
};

pub(super) const PRODUCE_1000: Scenario = Scenario {
    name: "cluster-produce-1000",
    what: "maximum rate on 1 000 partitions, whose small ranges are merged",
    work: Work::Produce(over(1_000)),
    goals: &[KAFKAS_RATE],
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

pub(super) const LATENCY_BESIDE_REPLAYS: Scenario = Scenario {
    name: "cluster-latency-replay-4",
    what: "the same while 4 consumers with the lowest CPU priority read a partition from the beginning",
    work: Work::Replay { produce: Produce { rate: Some(1_000), ..over(16) }, consumers: 4 },
    goals: &[
        AgainstScenario(LatencyP50, 3.0, LATENCY_1000.name),
        AgainstScenario(LatencyP99, 3.0, LATENCY_1000.name),
    ],
    ..THREE
};

pub(super) const FOLLOW: Scenario = Scenario {
    name: "cluster-follow",
    what: "maximum rate on 16 partitions while a consumer reads the newest records",
    work: Work::Follow(over(16)),
    goals: &[Against(Throughput, 2.0, KafkaRf3), Against(FetchThroughput, 2.0, KafkaRf3)],
    ..THREE
};

pub(super) const REPLAY_300: Scenario = Scenario {
    name: "cluster-replay-300",
    group: CLUSTER_REPLAYS,
    what: "one consumer repeatedly reads 0.5 GB in 300 partitions, with one record in each batch; Kafka reads from its page cache",
    work: Work::Backlog { shape: Shape::SmallBatches, consumers: 1, is_cold: false },
    goals: &[KAFKAS_RATE, KAFKAS_RATE_ON_HDFS, KAFKAS_RATE_ON_HDD, STORES_RATE],
    ..THREE
};

pub(super) const REPLAY_12: Scenario = Scenario {
    name: "cluster-replay-12",
    what: "one consumer repeatedly reads 1 GB of large batches in 12 partitions; Kafka reads from its page cache",
    work: Work::Backlog { shape: Shape::LargeBatches, consumers: 1, is_cold: false },
    goals: &[
        KAFKAS_RATE,
        KAFKAS_RATE_ON_HDFS,
        KAFKAS_RATE_ON_HDD,
        STORES_RATE,
        Against(BrokerCpu, 0.9, KafkaRf3),
        On(AquiferMirrorMinioNoCache, &AtMost(BrokerCpu, 1.47)),
        On(AquiferMirrorHdfsNoCache, &Against(BrokerCpu, 1.25, AquiferMirrorMinioNoCache)),
    ],
    ..REPLAY_300
};

pub(super) const TLS_REPLAY_12: Scenario = Scenario {
    name: "cluster-tls-replay-12",
    what: "the same with TLS for the consumer",
    tls: true,
    goals: &[Against(Throughput, 1.0, KafkaRf3Tls), Against(BrokerCpu, 0.5, KafkaRf3Tls)],
    ..REPLAY_12
};

pub(super) const REPLAY_12_BY_4: Scenario = Scenario {
    name: "cluster-replay-12-by-4",
    what: "the same without TLS and with four consumers, each of which reads all records",
    work: Work::Backlog { shape: Shape::LargeBatches, consumers: 4, is_cold: false },
    goals: &[KAFKAS_RATE, KAFKAS_RATE_ON_HDFS],
    ..REPLAY_300
};

pub(super) const REPLAY_12_COLD: Scenario = Scenario {
    name: "cluster-replay-12-cold",
    what: "one consumer reads the large batches once, after the files of the brokers and of the store were dropped from the page cache",
    work: Work::Backlog { shape: Shape::LargeBatches, consumers: 1, is_cold: true },
    ..REPLAY_12_BY_4
};

pub(super) const DOWNLOADS: Scenario = Scenario {
    name: "cluster-downloads",
    what: "downloads of a new cluster for 512 MB in 300 partitions that are written, merged and replayed once, with store.merge.min.uploads=4",
    work: Work::Downloads,
    goals: &[AtMost(Downloaded, 50.0)],
    ..REPLAY_300
};

const HALF_A_REPLAY: Goal = AgainstMetric(Throughput, 0.5, FetchThroughput);

pub(super) const RESTORE_SMALL: Scenario = Scenario {
    name: "cluster-restore-small",
    what: "a new cluster without a disk cache restores a topic of 0.2 GB in 12 partitions; the fetched MB/s are a replay from the store",
    work: Work::Restore { bytes: 200_000_000 },
    goals: &[HALF_A_REPLAY, On(AquiferMirrorHdfs, &HALF_A_REPLAY)],
    ..REPLAY_300
};

pub(super) const RESTORE_LARGE: Scenario = Scenario {
    name: "cluster-restore-large",
    what: "the same with 2 GB",
    work: Work::Restore { bytes: 2_000_000_000 },
    goals: &[
        HALF_A_REPLAY,
        On(AquiferMirrorHdfs, &HALF_A_REPLAY),
        AgainstScenario(PeakMemory, 1.5, "cluster-restore-small"),
    ],
    ..REPLAY_300
};

pub(super) const JAVA_500: Scenario = Scenario {
    name: "cluster-java-500",
    group: CLUSTER_JAVA,
    what: "500 keyed records/s on 300 partitions, with one consumer; the latency includes the producer's linger.ms of 5",
    work: Work::Java { rate: 500 },
    main: Some(BrokerCores),
    goals: &[Against(BrokerCores, 0.2, KafkaRf3)],
    ..THREE
};

pub(super) const JAVA_10000: Scenario = Scenario {
    name: "cluster-java-10000",
    what: "the same at 10 000 records/s",
    work: Work::Java { rate: 10_000 },
    main: None,
    goals: &[AgainstMetric(LatencyP99, 3.0, LatencyP50)],
    ..JAVA_500
};

pub(super) const COMMITS: Scenario = Scenario {
    name: "cluster-commits",
    group: CLUSTER_JAVA,
    what: "one producer commits one transaction after another, each with a record for 6 partitions",
    work: Work::Commits { rate: None },
    goals: &[Against(Commits, 1.0, KafkaRf3)],
    ..THREE
};

pub(super) const COMMITS_5: Scenario = Scenario {
    name: "cluster-commits-5",
    what: "the duration of these transactions at 5 per second",
    work: Work::Commits { rate: Some(5) },
    goals: &[Against(LatencyP50, 1.0, KafkaRf3)],
    ..COMMITS
};
