use std::fmt;
use std::time::Duration;

use crate::broker::System;
use crate::figures::Metric;
use crate::layout::Layout;
use crate::outcome::Outcome;
use crate::table::SCENARIOS;

/// One thing that is measured on every system.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its section in the report.
    pub group: &'static str,
    /// What is measured, for a reader.
    pub what: &'static str,
    /// The nodes of each system.
    pub layout: Layout,
    /// How it is measured.
    pub work: Work,
    /// Whether its clients connect over TLS, which takes a single broker.
    pub tls: bool,
    /// Its main figure, if that differs from the usual one for its work.
    pub main: Option<Metric>,
    /// Aquifer's goals in this scenario.
    pub goals: &'static [Goal],
    /// Its place on a curve, if it is a point of one.
    pub point: Option<(Curve, f64)>,
}

/// The load of a scenario.
#[derive(Clone, Copy, Debug)]
pub enum Work {
    /// Producers alone.
    Produce(Produce),
    /// The generator of prebuilt batches, at the maximum rate.
    Prebuilt {
        /// The partitions of the topic.
        partitions: i32,
    },
    /// Producers directly after a burst at the maximum rate.
    AfterBurst(Produce),
    /// One consumer reads a backlog of at least [`Work::BACKLOG_BYTES`], without a restart of the broker.
    FetchBacklog,
    /// Consumers read a whole topic.
    Backlog {
        /// How the topic was written.
        shape: Shape,
        /// The number of concurrent consumers. Each reads all records.
        consumers: usize,
        /// Whether the topic is read once, after the system's files have left the page cache. Otherwise it is read repeatedly.
        is_cold: bool,
    },
    /// A new cluster writes and merges a topic, and one consumer reads it once.
    Downloads,
    /// A new cluster writes a topic, replays it from the store, and restores it from a kept point.
    Restore {
        /// The size of the topic.
        bytes: u64,
    },
    /// A Java producer and a Java consumer with their defaults, on 300 partitions.
    Java {
        /// Keyed records per second.
        rate: u32,
    },
    /// A Java producer commits transactions of one record for each of 6 partitions.
    Commits {
        /// Transactions per second. `None` is the maximum rate.
        rate: Option<u32>,
    },
    /// One broker's process is paused repeatedly.
    Stutter {
        /// The mean length of a pause.
        pause: Duration,
        /// The mean time between two pauses.
        gap: Duration,
        /// Whether both times vary at random.
        is_random: bool,
    },
    /// One consumer reads the newest [`Work::TAIL_BYTES`] of a partition, again and again.
    FetchTail,
    /// One consumer reads all that was just written.
    FetchProduced,
    /// Consumers read all of a partition after a restart with empty caches.
    FetchCold {
        /// The number of concurrent consumers. Each reads all records.
        consumers: usize,
    },
    /// One consumer follows the producers at the tail.
    Follow(Produce),
    /// A consumer at the tail pauses for 2 s, and catches up while the producers continue.
    Pause {
        /// The payload of each record.
        record_bytes: usize,
    },
    /// Consumers replay old records from the beginning beside the producers.
    Replay {
        /// The load that is measured.
        produce: Produce,
        /// The number of replaying consumers.
        consumers: usize,
    },
    /// Producers beside the compaction of a topic that was filled before.
    Compaction(Produce),
    /// Kafka's own producer-perf-test.
    PerfTest {
        /// With the batch options that its users set for throughput.
        tuned: bool,
    },
    /// Kafka's own share-consumer-perf-test on a topic that was filled before.
    Share {
        /// The members of the share group.
        consumers: usize,
        /// The partitions of the topic.
        partitions: i32,
    },
    /// Members join a consumer group (KIP-848) concurrently.
    Join {
        /// The number of members.
        members: usize,
        /// The group's `consumer.heartbeat.interval.ms`.
        heartbeat_interval_ms: i32,
    },
    /// A new, idle broker.
    AtRest,
    /// From exec to the first answer, with empty directories.
    StartEmpty,
    /// From SIGTERM to the exit, right after a full load.
    Stop,
    /// Creates partitions on a fresh broker, leaves them alone, and restarts it.
    Partitions {
        /// The number of partitions.
        count: i32,
    },
    /// From exec to the first answer about the records, after kill -9 under a full load.
    RestartAfterKill,
    /// How long constant-rate producers stall during a repeated cluster event.
    Interruption(Event),
}

/// The partitions and batches of a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// 12 partitions with batches of up to 1 MB.
    LargeBatches,
    /// 300 partitions with one record in each batch.
    SmallBatches,
}

/// What happens to a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Nodes die simultaneously, and restart once the producers have resumed.
    Death {
        /// The number of dying nodes that lead partitions. Their partitions are measured, or all partitions
        /// if this is 0.
        leaders: usize,
        /// Whether the quorum's leader is among the dying nodes.
        quorum: bool,
        /// Whether the nodes go silent, like a host without power. Otherwise they are killed, and the kernel
        /// resets their connections.
        silent: bool,
    },
    /// A partition goes to a broker that has no copy of it.
    Move {
        /// The partition's size.
        bytes: u64,
    },
}

impl Event {
    /// No event: a control that measures the machine's own noise.
    pub const NOTHING: Self = Self::Death { leaders: 0, quorum: false, silent: false };
}

impl Scenario {
    /// The primary metric for comparing systems.
    pub fn about(&self) -> Metric {
        if let Some(main) = self.main {
            return main;
        }
        match self.work {
            Work::Produce(Produce { rate: Some(_), .. })
            | Work::AfterBurst(_)
            | Work::Replay { .. }
            | Work::Compaction(_) => Metric::LatencyP99,
            Work::Java { .. } => Metric::LatencyP99,
            Work::Commits { rate: Some(_) } | Work::Stutter { .. } => Metric::LatencyP50,
            Work::Commits { rate: None } => Metric::Commits,
            Work::Downloads => Metric::Downloaded,
            Work::AtRest => Metric::Memory,
            Work::Interruption(_) => Metric::GapP99,
            Work::StartEmpty
            | Work::Stop
            | Work::Pause { .. }
            | Work::RestartAfterKill
            | Work::Partitions { .. }
            | Work::Join { .. } => Metric::Took,
            _ => Metric::Throughput,
        }
    }
}

impl Work {
    /// Little enough to be in any system's memory.
    pub const TAIL_BYTES: u64 = 48 << 20;
    /// Much more than the caches of an Aquifer node hold.
    pub const BACKLOG_BYTES: u64 = 2_000_000_000;

    /// Whether it reads the topic of old records, which is filled only once.
    pub(crate) fn reads_old_records(self) -> bool {
        matches!(self, Self::FetchBacklog | Self::FetchCold { .. } | Self::Replay { .. })
    }

    /// Whether it can write gigabytes, apart from the topic of old records.
    pub(crate) fn writes_in_bulk(self) -> bool {
        !matches!(
            self,
            Self::Produce(Produce { rate: Some(_), .. })
                | Self::FetchBacklog
                | Self::Replay { .. }
                | Self::PerfTest { .. }
        )
    }
}

/// What producers do. All use acks=all.
#[derive(Clone, Copy, Debug)]
pub struct Produce {
    /// Partitions of the topic; records are distributed round-robin.
    pub partitions: i32,
    /// Payload of each record.
    pub record_bytes: usize,
    /// Records per second over all producers, sent without linger. `None` is the maximum rate.
    pub rate: Option<u32>,
    /// Whether the producers are idempotent.
    pub idempotent: bool,
    /// Kafka's name of the compression.
    pub compression: &'static str,
    /// Producers, each with its own connection.
    pub connections: usize,
    /// A transaction ends after this time, and the next one begins. Only for a single producer.
    pub commit_every: Option<Duration>,
    /// Whether records have keys, of which every second record brings a new one.
    pub keyed: bool,
    /// The total size of the producers' queues, in KiB.
    pub queue_kib: usize,
}

impl Produce {
    /// One producer, one partition, records of 1 KiB, at the maximum rate.
    pub const FLAT_OUT: Self = Self {
        partitions: 1,
        record_bytes: 1024,
        rate: None,
        idempotent: false,
        compression: "none",
        connections: 1,
        commit_every: None,
        keyed: false,
        queue_kib: 64 << 10,
    };
}

/// A curve that the report draws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    /// Produce throughput over the number of partitions.
    ThroughputOverPartitions,
    /// 99th percentile of the latency over the rate.
    LatencyOverRate,
}

impl Curve {
    /// All curves.
    pub const ALL: [Self; 2] = [Self::ThroughputOverPartitions, Self::LatencyOverRate];

    /// The file that it is drawn into.
    pub fn file(self) -> &'static str {
        match self {
            Self::ThroughputOverPartitions => "throughput-over-partitions.svg",
            Self::LatencyOverRate => "latency-over-rate.svg",
        }
    }

    /// Title, and the names of the axes.
    pub fn titles(self) -> [&'static str; 3] {
        match self {
            Self::ThroughputOverPartitions => {
                ["Produce throughput over partitions (1 KiB, acks=all)", "partitions", "MB/s"]
            }
            Self::LatencyOverRate => {
                ["Ack latency over rate (1 KiB, acks=all, linger 0)", "records/s", "p99 ms"]
            }
        }
    }

    /// The group of the report that shows it.
    pub fn group(self) -> &'static str {
        let points =
            SCENARIOS.iter().rev().filter(|scenario| scenario.point.is_some_and(|(of, _)| of == self));
        points.map(|scenario| scenario.group).next().unwrap_or_default()
    }

    /// The metric on the y axis.
    pub fn metric(self) -> Metric {
        match self {
            Self::ThroughputOverPartitions => Metric::Throughput,
            Self::LatencyOverRate => Metric::LatencyP99,
        }
    }
}

/// A goal for Aquifer's median.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    /// No more than this.
    AtMost(Metric, f64),
    /// A multiple of another system's figure in the same run: a minimum if higher is better, and otherwise a
    /// maximum.
    Against(Metric, f64, System),
    /// The same against Aquifer's own figure in another scenario.
    AgainstScenario(Metric, f64, &'static str),
    /// The same against another system's figure in another scenario.
    AgainstSystemIn(Metric, f64, System, &'static str),
    /// The same against another of Aquifer's figures in this scenario.
    AgainstMetric(Metric, f64, Metric),
    /// A goal for another system than the layout's usual one.
    On(System, &'static Goal),
}

impl Goal {
    /// The figure that it limits.
    pub fn metric(self) -> Metric {
        match self {
            Self::AtMost(metric, _)
            | Self::Against(metric, ..)
            | Self::AgainstScenario(metric, ..)
            | Self::AgainstMetric(metric, ..)
            | Self::AgainstSystemIn(metric, ..) => metric,
            Self::On(_, goal) => goal.metric(),
        }
    }

    /// Aquifer's median and its limit; None if what it compares was not measured.
    pub fn figures(self, scenario: &Scenario, outcome: &Outcome) -> Option<(f64, f64)> {
        self.figures_of(scenario.layout.ours(), scenario, outcome)
    }

    fn figures_of(self, ours: System, scenario: &Scenario, outcome: &Outcome) -> Option<(f64, f64)> {
        let median = |name, system| outcome.medians(name, system)?.get(self.metric());
        let limit = match self {
            Self::AtMost(_, limit) => limit,
            Self::Against(_, times, system) => times * median(scenario.name, system)?,
            Self::AgainstScenario(_, times, other) => times * median(other, ours)?,
            Self::AgainstMetric(_, times, other) => {
                times * outcome.medians(scenario.name, ours)?.get(other)?
            }
            Self::AgainstSystemIn(_, times, system, other) => times * median(other, system)?,
            Self::On(system, goal) => return goal.figures_of(system, scenario, outcome),
        };
        Some((median(scenario.name, ours)?, limit))
    }

    /// Whether it is met; None if what it compares was not measured.
    pub fn met(self, scenario: &Scenario, outcome: &Outcome) -> Option<bool> {
        let (ours, limit) = self.figures(scenario, outcome)?;
        Some(if self.is_lower_bound() { ours >= limit } else { ours <= limit })
    }

    fn is_lower_bound(self) -> bool {
        !matches!(self, Self::AtMost(..) | Self::On(_, Self::AtMost(..))) && self.metric().more_is_better()
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = format!("{} {}", self.metric().heading(), if self.is_lower_bound() { '≥' } else { '≤' });
        let rounded = |times: f64| (times * 100.0).round() / 100.0;
        match *self {
            Self::On(system, goal) => write!(f, "{system}: {goal}"),
            Self::AtMost(_, limit) => write!(f, "{bound} {limit}"),
            Self::Against(_, times, system) => write!(f, "{bound} {} × {system}", rounded(times)),
            Self::AgainstScenario(_, times, other) => write!(f, "{bound} {} × {other}", rounded(times)),
            Self::AgainstMetric(_, times, other) => {
                write!(f, "{bound} {} × {}", rounded(times), other.heading())
            }
            Self::AgainstSystemIn(_, times, system, other) => {
                write!(f, "{bound} {} × {system} in {other}", rounded(times))
            }
        }
    }
}
