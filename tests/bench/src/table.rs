mod cluster;
mod groups;
mod interruptions;
mod prebuilt;
mod stutters;

use std::time::Duration;

use crate::broker::System::{AquiferMinio, Kafka, KafkaFsync, Model};
use crate::figures::Metric::{
    BrokerCpu, FetchThroughput, IdleCpu, LatencyP50, LatencyP99, Memory, PartitionMemory, PeakMemory,
    Restart, Throughput, Took,
};
use crate::layout::Layout;
use crate::scenario::Curve::{LatencyOverRate, ThroughputOverPartitions};
use crate::scenario::Goal::{self, Against, AgainstScenario, AtMost, On};
use crate::scenario::{Produce, Scenario, Work};

const FLAT: Produce = Produce::FLAT_OUT;

const PLAIN: Scenario = Scenario {
    name: "",
    group: "",
    what: "",
    layout: Layout::One,
    work: Work::Produce(FLAT),
    tls: false,
    main: None,
    goals: &[],
    point: None,
};

const FIRST: &str = "Produce and fetch";
const LATENCY: &str = "Latency by record rate";
const SCALE: &str = "Partitions, record sizes and producers";
const MIXED: &str = "Concurrent reads and writes";
const FEATURES: &str = "TLS, transactions, compaction";
const LIFE: &str = "Startup, shutdown and memory";
const TOOLS: &str = "Java producer";
const PREBUILT: &str = "Prebuilt batches";
const GROUP_PROTOCOLS: &str = "Share groups and consumer groups";
const CLUSTER: &str = "Three nodes";
const CLUSTER_REPLAYS: &str = "Replays on three nodes";
const CLUSTER_JAVA: &str = "Java clients with their defaults on three nodes";
const STUTTERS: &str = "A stuttering broker";
const INTERRUPTIONS: &str = "Failover and partition moves";

/// Name on the command line, and title.
pub const GROUPS: &[(&str, &str)] = &[
    ("first", FIRST),
    ("shapes", SCALE),
    ("latency", LATENCY),
    ("mixed", MIXED),
    ("features", FEATURES),
    ("tools", TOOLS),
    ("prebuilt", PREBUILT),
    ("groups", GROUP_PROTOCOLS),
    ("life", LIFE),
    ("cluster", CLUSTER),
    ("replays", CLUSTER_REPLAYS),
    ("java", CLUSTER_JAVA),
    ("stutters", STUTTERS),
    ("interruptions", INTERRUPTIONS),
];

/// The goal for throughput per CPU second.
const TWICE_PER_CPU: &[Goal] = &[Against(BrokerCpu, 0.5, Kafka)];

/// The CPU per byte of one node, as a multiple of the model's.
const CPU_OVER_MODEL: f64 = 1.5;
const NODE_MEMORY: Goal = AtMost(PeakMemory, 300.0);
/// Background work must not delay acknowledgements.
const UNDISTURBED_P99: Goal = AgainstScenario(LatencyP99, 2.0, "latency-1000");

const fn at_rate(rate: u32) -> Work {
    Work::Produce(Produce { rate: Some(rate), ..FLAT })
}

const fn compressed(compression: &'static str) -> Work {
    Work::Produce(Produce { compression, ..FLAT })
}

/// Everything that can be measured, in the order of the report.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "produce-1",
        group: FIRST,
        what: "1 KiB records with acks=all to 1 partition, at the maximum rate",
        goals: &[
            Against(Throughput, 2.0, KafkaFsync),
            Against(Throughput, 1.0, Kafka),
            Against(Throughput, 0.85, Model),
            Against(BrokerCpu, CPU_OVER_MODEL, Model),
            NODE_MEMORY,
        ],
        point: Some((ThroughputOverPartitions, 1.0)),
        ..PLAIN
    },
    Scenario {
        name: "produce-16",
        group: FIRST,
        what: "the same load on 16 partitions",
        work: Work::Produce(Produce { partitions: 16, ..FLAT }),
        goals: &[
            Against(Throughput, 1.0, KafkaFsync),
            Against(Throughput, 1.0, Kafka),
            Against(Throughput, 0.85, Model),
        ],
        point: Some((ThroughputOverPartitions, 16.0)),
        ..PLAIN
    },
    Scenario {
        name: "latency-1000",
        group: FIRST,
        what: "acknowledgement latency at 1 000 records/s of 1 KiB, linger.ms=0",
        work: at_rate(1_000),
        goals: &[
            AtMost(LatencyP50, 1.5),
            Against(LatencyP50, 1.5, Model),
            Against(LatencyP99, 2.0, Model),
            Against(LatencyP99, 1.0, KafkaFsync),
        ],
        point: Some((LatencyOverRate, 1_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "fetch-tail",
        group: FIRST,
        what: "one consumer reads the newest 48 MiB repeatedly",
        work: Work::FetchTail,
        goals: &[Against(Throughput, 1.0, Kafka), AtMost(BrokerCpu, 0.35)],
        ..PLAIN
    },
    Scenario {
        name: "fetch-cold",
        group: FIRST,
        what: "one consumer reads a partition after a restart, with empty caches",
        work: Work::FetchCold { consumers: 1 },
        goals: &[Against(Throughput, 1.0, Kafka), AtMost(BrokerCpu, 0.6)],
        ..PLAIN
    },
    Scenario {
        name: "produce-8",
        group: SCALE,
        what: "maximum rate on 8 partitions",
        work: Work::Produce(Produce { partitions: 8, ..FLAT }),
        ..PLAIN
    },
    Scenario {
        name: "produce-100",
        group: SCALE,
        what: "maximum rate on 100 partitions",
        work: Work::Produce(Produce { partitions: 100, ..FLAT }),
        goals: &[Against(Throughput, 1.0, Kafka)],
        point: Some((ThroughputOverPartitions, 100.0)),
        ..PLAIN
    },
    Scenario {
        name: "produce-1000",
        group: SCALE,
        what: "maximum rate on 1 000 partitions",
        work: Work::Produce(Produce { partitions: 1_000, ..FLAT }),
        goals: &[Against(Throughput, 1.0, Kafka), Against(Throughput, 0.9, Model)],
        point: Some((ThroughputOverPartitions, 1_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "produce-10000",
        group: SCALE,
        what: "maximum rate on 10 000 partitions",
        work: Work::Produce(Produce { partitions: 10_000, ..FLAT }),
        goals: &[Against(Throughput, 1.0, Kafka), Against(Throughput, 0.9, Model)],
        point: Some((ThroughputOverPartitions, 10_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "produce-idempotent",
        group: SCALE,
        what: "maximum rate of an idempotent librdkafka producer on 1 partition",
        work: Work::Produce(Produce { idempotent: true, ..FLAT }),
        goals: &[Against(Throughput, 1.0, Kafka), NODE_MEMORY],
        ..PLAIN
    },
    Scenario {
        name: "produce-idempotent-256",
        group: SCALE,
        what: "an idempotent librdkafka producer on 1 partition, with a queue of 256 MiB",
        work: Work::Produce(Produce { idempotent: true, queue_kib: 256 << 10, ..FLAT }),
        goals: &[Against(Throughput, 0.95, Model)],
        ..PLAIN
    },
    Scenario {
        name: "produce-100b",
        group: SCALE,
        what: "records of 100 bytes",
        work: Work::Produce(Produce { record_bytes: 100, ..FLAT }),
        ..PLAIN
    },
    Scenario {
        name: "produce-100k",
        group: SCALE,
        what: "records of 100 KiB",
        work: Work::Produce(Produce { record_bytes: 100 << 10, ..FLAT }),
        ..PLAIN
    },
    Scenario {
        name: "produce-gzip",
        group: SCALE,
        what: "gzip compression; MB/s counts uncompressed bytes",
        work: compressed("gzip"),
        ..PLAIN
    },
    Scenario {
        name: "produce-snappy",
        group: SCALE,
        what: "snappy compression",
        work: compressed("snappy"),
        ..PLAIN
    },
    Scenario { name: "produce-lz4", group: SCALE, what: "lz4 compression", work: compressed("lz4"), ..PLAIN },
    Scenario {
        name: "produce-zstd",
        group: SCALE,
        what: "zstd compression",
        work: compressed("zstd"),
        ..PLAIN
    },
    Scenario {
        name: "produce-100-connections",
        group: SCALE,
        what: "100 producers, 16 partitions",
        work: Work::Produce(Produce { partitions: 16, connections: 100, ..FLAT }),
        ..PLAIN
    },
    Scenario {
        name: "latency-100",
        group: LATENCY,
        what: "acknowledgement latency at 100 records/s",
        work: at_rate(100),
        point: Some((LatencyOverRate, 100.0)),
        ..PLAIN
    },
    Scenario {
        name: "latency-5000",
        group: LATENCY,
        what: "acknowledgement latency at 5 000 records/s",
        work: at_rate(5_000),
        point: Some((LatencyOverRate, 5_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "latency-20000",
        group: LATENCY,
        what: "acknowledgement latency at 20 000 records/s",
        work: at_rate(20_000),
        main: Some(LatencyP50),
        goals: &[Against(LatencyP50, 1.5, Model)],
        point: Some((LatencyOverRate, 20_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "latency-50000",
        group: LATENCY,
        what: "acknowledgement latency at 50 000 records/s",
        work: at_rate(50_000),
        point: Some((LatencyOverRate, 50_000.0)),
        ..PLAIN
    },
    Scenario {
        name: "latency-after-burst",
        group: LATENCY,
        what: "acknowledgement latency at 1 000 records/s directly after a burst at the maximum rate on 100 partitions",
        work: Work::AfterBurst(Produce { rate: Some(1_000), ..FLAT }),
        goals: &[UNDISTURBED_P99, On(AquiferMinio, &UNDISTURBED_P99)],
        ..PLAIN
    },
    Scenario {
        name: "replay-2gb",
        group: MIXED,
        what: "one consumer reads a backlog of at least 2 GB, without a restart of the broker",
        work: Work::FetchBacklog,
        goals: &[Against(Throughput, 1.25, Kafka), Against(BrokerCpu, 1.0, Kafka), NODE_MEMORY],
        ..PLAIN
    },
    Scenario {
        name: "fetch-produced",
        group: MIXED,
        what: "one consumer reads the records that were just written",
        work: Work::FetchProduced,
        goals: &[Against(Throughput, 1.0, Kafka)],
        ..PLAIN
    },
    Scenario {
        name: "fetch-cold-4",
        group: MIXED,
        what: "4 consumers read a partition after a restart, with empty caches",
        work: Work::FetchCold { consumers: 4 },
        goals: &[Against(Throughput, 1.0, Kafka), AtMost(BrokerCpu, 0.6)],
        ..PLAIN
    },
    Scenario {
        name: "follow",
        group: MIXED,
        what: "maximum rate while a consumer reads the newest records",
        work: Work::Follow(FLAT),
        goals: &[AgainstScenario(Throughput, 0.8, "produce-1"), Against(FetchThroughput, 1.0, Kafka)],
        ..PLAIN
    },
    Scenario {
        name: "pause-2000",
        group: MIXED,
        what: "time until a consumer of 2 000 partitions has caught up after a pause of 2 s, at 6 000 records/s of 16 KiB",
        work: Work::Pause { record_bytes: 16 << 10 },
        goals: &[AtMost(Took, 10.0)],
        ..PLAIN
    },
    Scenario {
        name: "pause-2000-small",
        group: MIXED,
        what: "time until a consumer of 2 000 partitions has caught up after a pause of 2 s, at 6 000 records/s of 512 bytes",
        work: Work::Pause { record_bytes: 512 },
        goals: &[AtMost(Took, 10.0)],
        ..PLAIN
    },
    Scenario {
        name: "replay-4",
        group: MIXED,
        what: "acknowledgement latency at 1 000 records/s while 4 consumers with the lowest CPU priority read from the beginning",
        work: Work::Replay { produce: Produce { rate: Some(1_000), ..FLAT }, consumers: 4 },
        goals: &[
            AgainstScenario(LatencyP50, 3.0, "latency-1000"),
            AgainstScenario(LatencyP99, 3.0, "latency-1000"),
        ],
        ..PLAIN
    },
    Scenario {
        name: "tls-produce",
        group: FEATURES,
        what: "1 KiB records with acks=all to 1 partition over TLS, at the maximum rate",
        tls: true,
        goals: TWICE_PER_CPU,
        ..PLAIN
    },
    Scenario {
        name: "tls-produce-8",
        group: FEATURES,
        what: "maximum rate on 8 partitions over TLS",
        work: Work::Produce(Produce { partitions: 8, ..FLAT }),
        tls: true,
        goals: &[Against(Throughput, 1.5, Kafka), AgainstScenario(BrokerCpu, 2.0, "produce-8"), NODE_MEMORY],
        ..PLAIN
    },
    Scenario {
        name: "tls-fetch",
        group: FEATURES,
        what: "one consumer reads the records that were just written, over TLS",
        work: Work::FetchProduced,
        tls: true,
        goals: TWICE_PER_CPU,
        ..PLAIN
    },
    Scenario {
        name: "transactions",
        group: FEATURES,
        what: "maximum rate on 16 partitions, in transactions that are committed every 100 ms",
        work: Work::Produce(Produce {
            partitions: 16,
            commit_every: Some(Duration::from_millis(100)),
            ..FLAT
        }),
        goals: &[Against(Throughput, 1.0, Kafka)],
        ..PLAIN
    },
    Scenario {
        name: "compaction",
        group: FEATURES,
        what: "acknowledgement latency at 1 000 records/s during the compaction of a topic that holds 400 MB per second of measurement",
        work: Work::Compaction(Produce { rate: Some(1_000), ..FLAT }),
        goals: &[UNDISTURBED_P99],
        ..PLAIN
    },
    Scenario {
        name: "perf-test",
        group: TOOLS,
        what: "kafka-producer-perf-test with 1 KiB records, acks=all and otherwise default options",
        work: Work::PerfTest { tuned: false },
        goals: &[
            Against(Throughput, 2.0, KafkaFsync),
            Against(Throughput, 1.0, Kafka),
            Against(BrokerCpu, 1.0 / 3.0, Kafka),
            NODE_MEMORY,
        ],
        ..PLAIN
    },
    Scenario {
        name: "perf-test-tuned",
        group: TOOLS,
        what: "the same tool with linger.ms=5 and batch.size=1000000",
        work: Work::PerfTest { tuned: true },
        goals: &[Against(Throughput, 2.0, KafkaFsync), Against(Throughput, 2.0, Kafka)],
        ..PLAIN
    },
    prebuilt::ONE,
    prebuilt::TLS_8,
    prebuilt::CLUSTER_16,
    groups::SHARE_1,
    groups::SHARE_4,
    groups::SHARE_4_ON_16,
    groups::JOIN_500,
    groups::JOIN_500_FAST,
    Scenario {
        name: "at-rest",
        group: LIFE,
        what: "memory of a new, idle broker",
        work: Work::AtRest,
        goals: &[AtMost(Memory, 60.0)],
        ..PLAIN
    },
    Scenario {
        name: "start-empty",
        group: LIFE,
        what: "time from a start with empty directories to the first response",
        work: Work::StartEmpty,
        goals: &[AtMost(Took, 0.3)],
        ..PLAIN
    },
    Scenario {
        name: "stop",
        group: LIFE,
        what: "duration of a graceful shutdown immediately after full load",
        work: Work::Stop,
        goals: &[AtMost(Took, 2.0)],
        ..PLAIN
    },
    Scenario {
        name: "partitions-10000",
        group: LIFE,
        what: "creation of 10 000 partitions on a new broker, their idle cost, and a restart",
        work: Work::Partitions { count: 10_000 },
        goals: &[AtMost(Took, 5.0), AtMost(IdleCpu, 2.0), AtMost(Restart, 2.0), AtMost(PartitionMemory, 8.0)],
        ..PLAIN
    },
    Scenario {
        name: "restart-after-kill",
        group: LIFE,
        what: "time from a restart after kill -9 under full load to the first response about the records",
        work: Work::RestartAfterKill,
        goals: &[AtMost(Took, 3.0)],
        ..PLAIN
    },
    cluster::PRODUCE_1,
    cluster::PRODUCE_16,
    cluster::PRODUCE_36,
    cluster::TLS_PRODUCE_36,
    cluster::PRODUCE_100,
    cluster::PRODUCE_1000,
    cluster::LATENCY_1000,
    cluster::LATENCY_BESIDE_REPLAYS,
    cluster::FOLLOW,
    cluster::REPLAY_300,
    cluster::REPLAY_12,
    cluster::TLS_REPLAY_12,
    cluster::REPLAY_12_BY_4,
    cluster::REPLAY_12_COLD,
    cluster::DOWNLOADS,
    cluster::RESTORE_SMALL,
    cluster::RESTORE_LARGE,
    cluster::JAVA_500,
    cluster::JAVA_10000,
    cluster::COMMITS,
    cluster::COMMITS_5,
    stutters::SHORT,
    stutters::QUOTA,
    stutters::RANDOM,
    interruptions::KILL_LEADER,
    interruptions::KILL_TWO,
    interruptions::KILL_BOTH,
    interruptions::HANG_LEADER,
    interruptions::MOVE_1,
    interruptions::MOVE_1024,
    interruptions::UNDISTURBED,
    interruptions::KILL_CONTROLLER,
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_goals_name_scenarios_that_exist() {
        let names: BTreeSet<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), SCENARIOS.len());
        for goal in SCENARIOS.iter().flat_map(|scenario| scenario.goals) {
            if let AgainstScenario(_, _, other) | Goal::AgainstSystemIn(_, _, _, other) = goal {
                assert!(names.contains(other), "{goal}");
            }
        }
    }

    #[test]
    fn transactional_scenarios_use_one_connection() {
        for scenario in SCENARIOS {
            if let Work::Produce(Produce { commit_every: Some(_), connections, .. }) = scenario.work {
                assert_eq!(connections, 1, "{}: transactions are those of one producer", scenario.name);
            }
        }
    }

    #[test]
    fn the_scenarios_of_a_group_are_adjacent() {
        let mut groups: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.group).collect();
        groups.dedup();
        let distinct: BTreeSet<_> = groups.iter().collect();
        assert_eq!(groups.len(), distinct.len());
    }

    #[test]
    fn groups_have_names_of_their_own() {
        let titles: BTreeSet<_> = SCENARIOS.iter().map(|scenario| scenario.group).collect();
        assert_eq!(titles, GROUPS.iter().map(|(_, title)| *title).collect());
        for (name, _) in GROUPS {
            assert!(SCENARIOS.iter().all(|scenario| scenario.name != *name), "{name} is both");
        }
    }
}
