//! The flags of `aquifer plan`, and the site that they describe.

use std::time::Duration;

use aquifer_options::{BYTES, Value};
use aquifer_planner::units::{MIB, parse_number, parse_rate, parse_redundancy, parse_size};
use aquifer_planner::{Host, Kafka, Load, Prices, Site, Store, StoreKind, Tuning};
use clap::{Args, ValueEnum, value_parser};

use super::measure::Measurement;
use crate::connect::ConnectionArgs;

const DEFAULT_SAMPLE_SECONDS: f64 = 60.0;
const DEFAULT_READERS: f64 = 1.0;
const DEFAULT_REPLICAS: f64 = 3.0;
const FROM_HELP: &str =
    "Measure the load of this running Kafka or Aquifer cluster. Flags override what is measured";

/// The arguments of `aquifer plan`.
#[derive(Debug, Args)]
#[command(mut_arg("bootstrap_server", |arg| arg.long("from").alias("bootstrap-server").help(FROM_HELP)))]
pub struct PlanArguments {
    #[command(flatten)]
    load: LoadArguments,
    #[command(flatten)]
    host: HostArguments,
    #[command(flatten)]
    store: StoreArguments,
    #[command(flatten)]
    kafka: KafkaArguments,
    #[command(flatten)]
    prices: PriceArguments,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Load")]
struct LoadArguments {
    /// Average write rate of the cluster after compression, such as 100MB/s or 2TB/day.
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    write_rate: Option<f64>,
    /// How long records are kept, such as 7d or 6months.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    retention: Option<f64>,
    /// Number of partitions that are written.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// How often each record is read, which is usually the number of consumer groups. Default: 1.
    #[arg(long, value_name = "N", value_parser = parse_number)]
    readers: Option<f64>,
    /// How many of the readers are further behind than the caches reach, and therefore read from the object store.
    #[arg(long, value_name = "N", default_value = "0", value_parser = parse_number)]
    late_readers: f64,
    /// Peak rate as a multiple of the average.
    #[arg(long, value_name = "FACTOR", default_value = "2", value_parser = parse_factor)]
    peak: f64,
    /// Average size of a record batch. Small batches wear the WAL drives more.
    #[arg(long, value_name = "SIZE", default_value = "16KiB", value_parser = parse_size)]
    batch_size: f64,
    /// Plan for a cluster of this age, before retention has filled the store.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    age: Option<f64>,
    /// How long --from measures. Default: 60s.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    sample: Option<f64>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Brokers")]
struct HostArguments {
    /// Evaluate this number of brokers, instead of choosing the smallest number that fits.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    brokers: Option<u32>,
    /// CPU cores of a host.
    #[arg(long, value_name = "N", default_value = "16", value_parser = value_parser!(u32).range(1..))]
    cores: u32,
    /// Memory of a host.
    #[arg(long, value_name = "SIZE", default_value = "32GiB", value_parser = parse_size)]
    memory: f64,
    /// Speed of a host's network link.
    #[arg(long, value_name = "RATE", default_value = "25Gbit/s", value_parser = parse_rate)]
    network: f64,
    /// Capacity of a host's WAL drive.
    #[arg(long, value_name = "SIZE", default_value = "6.4TB", value_parser = parse_size)]
    drive: f64,
    /// Sustained write rate of the WAL drive.
    #[arg(long, value_name = "RATE", default_value = "2GB/s", value_parser = parse_rate)]
    drive_speed: f64,
    /// Rated endurance of the WAL drive, in drive writes per day (DWPD).
    #[arg(long, value_name = "DWPD", default_value = "3", value_parser = parse_positive)]
    drive_endurance: f64,
    /// A broker option that differs from its default, such as store.offload.bytes=64MiB. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// MinIO or another S3 service.
    S3,
    /// HDFS.
    Hdfs,
    /// A shared directory.
    File,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Object store")]
struct StoreArguments {
    /// Kind of the object store.
    #[arg(long, value_enum, default_value = "s3")]
    store: Kind,
    /// Erasure coding as DATA+PARITY, or a number of replicas. Default: 3 for HDFS, otherwise 8+4.
    #[arg(long, value_name = "8+4|3", value_parser = parse_redundancy)]
    redundancy: Option<(f64, Option<f64>)>,
    /// Time that the store needs for one upload of 32 MiB.
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = parse_seconds)]
    put_time: f64,
    /// How full the disks of the store, and those of Kafka, may become.
    #[arg(long, value_name = "PERCENT", default_value = "80", value_parser = value_parser!(u8).range(1..=100))]
    fill: u8,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Kafka, for the comparison")]
struct KafkaArguments {
    /// Replication factor. Default: 3.
    #[arg(long, value_name = "N", value_parser = parse_factor)]
    kafka_replicas: Option<f64>,
    /// Raw capacity of the data disks of one broker.
    #[arg(long, value_name = "SIZE", default_value = "48TB", value_parser = parse_size)]
    kafka_disks: f64,
    /// How long records stay on the brokers with tiered storage.
    #[arg(long, value_name = "DURATION", default_value = "6h", value_parser = parse_seconds)]
    kafka_local_retention: f64,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Prices, in any one currency and period")]
#[group(requires_all = ["price_host", "price_wal_drive", "price_store_tb", "price_kafka_tb"])]
struct PriceArguments {
    /// One host without drives.
    #[arg(long, value_name = "PRICE", value_parser = parse_number)]
    price_host: Option<f64>,
    /// One WAL drive.
    #[arg(long, value_name = "PRICE", value_parser = parse_number)]
    price_wal_drive: Option<f64>,
    /// One raw TB in the object store, with its share of the store's servers.
    #[arg(long, value_name = "PRICE", value_parser = parse_number)]
    price_store_tb: Option<f64>,
    /// One raw TB in a Kafka broker.
    #[arg(long, value_name = "PRICE", value_parser = parse_number)]
    price_kafka_tb: Option<f64>,
    /// The fixed cost of an object store, if the site does not run one yet.
    #[arg(long, value_name = "PRICE", value_parser = parse_number)]
    price_new_store: Option<f64>,
}

impl PlanArguments {
    pub(super) fn sample(&self) -> Duration {
        Duration::from_secs_f64(self.load.sample.unwrap_or(DEFAULT_SAMPLE_SECONDS))
    }

    /// The site that the flags describe, completed by a measurement.
    pub(super) fn site(&self, measured: Option<&Measurement>) -> Result<Site, String> {
        let Self { host, kafka, .. } = self;
        let replicas = kafka.kafka_replicas.or(measured.and_then(|it| it.replicas));
        Ok(Site {
            load: self.load.load(measured)?,
            host: Host {
                cores: host.cores,
                memory_bytes: host.memory,
                network_bytes_per_second: host.network,
                drive_bytes: host.drive,
                drive_bytes_per_second: host.drive_speed,
                drive_writes_per_day: host.drive_endurance,
            },
            store: self.store.store(),
            kafka: Kafka {
                replicas: replicas.unwrap_or(DEFAULT_REPLICAS),
                disk_bytes: kafka.kafka_disks,
                local_retention_seconds: kafka.kafka_local_retention,
            },
            tuning: tuning(&host.set)?,
            prices: self.prices.prices(),
            brokers: host.brokers,
        })
    }
}

impl LoadArguments {
    fn load(&self, measured: Option<&Measurement>) -> Result<Load, String> {
        if self.sample.is_some() && measured.is_none() {
            return Err("--sample requires a cluster to measure; add --from HOST:PORT".to_owned());
        }
        let traffic = measured.and_then(|it| it.traffic);
        let (Some(write_bytes_per_second), Some(retention_seconds), Some(partitions)) = (
            self.write_rate.or(traffic.map(|it| it.write_bytes_per_second)),
            self.retention.or(traffic.map(|it| it.retention_seconds)),
            self.partitions.or(measured.map(|it| it.partitions).filter(|count| *count > 0)),
        ) else {
            return Err(match measured {
                Some(_) => "nothing was written to the cluster during the sample; measure for longer with --sample, or \
                            give --write-rate, --retention and --partitions",
                None => "the load is incomplete; give --write-rate, --retention and --partitions, as in `aquifer plan \
                         --write-rate 100MB/s --retention 7d --partitions 1000`, or measure a cluster with --from HOST:PORT",
            }
            .to_owned());
        };
        let readers = self.readers.or(traffic.map(|it| it.readers)).unwrap_or(DEFAULT_READERS);
        if self.late_readers > readers {
            return Err(format!(
                "--late-readers exceeds the number of all readers ({readers}); raise --readers"
            ));
        }
        Ok(Load {
            write_bytes_per_second,
            peak: self.peak,
            retention_seconds,
            age_seconds: self.age,
            partitions,
            readers,
            late_readers: self.late_readers,
            batch_bytes: self.batch_size,
        })
    }
}

impl StoreArguments {
    fn store(&self) -> Store {
        let (kind, overhead) = match self.store {
            Kind::S3 => (StoreKind::S3, 1.5),
            Kind::Hdfs => (StoreKind::Hdfs, 3.0),
            Kind::File => (StoreKind::File, 1.5),
        };
        let (overhead, data_parts) = self.redundancy.unwrap_or((overhead, None));
        // The built-in policies of HDFS have cells of 1 MiB.
        let stripe_bytes = data_parts.filter(|_| kind == StoreKind::Hdfs).unwrap_or(0.0) * MIB;
        Store { kind, overhead, stripe_bytes, put_seconds: self.put_time, fill: f64::from(self.fill) / 100.0 }
    }
}

impl PriceArguments {
    fn prices(&self) -> Option<Prices> {
        Some(Prices {
            host: self.price_host?,
            wal_drive: self.price_wal_drive?,
            store_tb: self.price_store_tb?,
            store_fixed: self.price_new_store.unwrap_or_default(),
            kafka_tb: self.price_kafka_tb?,
        })
    }
}

fn tuning(assignments: &[String]) -> Result<Tuning, String> {
    let mut tuning = Tuning::default();
    let names = tuning.options().map(|(name, _)| name).join(", ") + ", " + Tuning::DISK_CACHE;
    for assignment in assignments {
        let (name, text) = assignment.split_once('=').unwrap_or((assignment, ""));
        let value = match name {
            Tuning::DISK_CACHE => Some(tuning.disk_cache_bytes.insert(0.0)),
            _ => tuning.options().into_iter().find_map(|(known, value)| (known == name).then_some(value)),
        };
        let Some(value) = value else {
            return Err(format!("--set {assignment}: a plan depends only on the options {names}"));
        };
        let may_be_zero =
            matches!(name, "store.delete.delay.ms" | "store.journal.keep.ms" | Tuning::DISK_CACHE);
        *value = match BYTES.parse(text) {
            Ok(Value::Int(number)) if number > 0 || may_be_zero => number as f64,
            _ => {
                return Err(format!(
                    "--set {assignment}: expected a positive value, as in a configuration file"
                ));
            }
        };
        tuning.is_upload_size_fixed |= name == "store.offload.bytes";
    }
    Ok(tuning)
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = humantime::parse_duration(text).ok().map(|duration| duration.as_secs_f64());
    let expected = "expected a positive duration with a unit, such as 90s, 12h, 7d or 6months";
    seconds.filter(|seconds| (0.001..1e11).contains(seconds)).ok_or_else(|| expected.to_owned())
}

fn parse_factor(text: &str) -> Result<f64, String> {
    parse_number(text)
        .ok()
        .filter(|it| *it >= 1.0)
        .ok_or_else(|| "expected a number of at least 1".to_owned())
}

fn parse_positive(text: &str) -> Result<f64, String> {
    parse_number(text).ok().filter(|it| *it > 0.0).ok_or_else(|| "expected a positive number".to_owned())
}
