//! The inputs of a plan.

use serde::Serialize;

use crate::units::{GIB, MIB};

/// Everything that a plan depends on.
#[derive(Clone, Debug, Serialize)]
pub struct Site {
    /// What the clients do.
    pub load: Load,
    /// The hardware of one broker.
    pub host: Host,
    /// The object store.
    pub store: Store,
    /// The Kafka cluster to compare with.
    pub kafka: Kafka,
    /// The options of the brokers.
    pub tuning: Tuning,
    /// The prices, if costs are to be compared.
    pub prices: Option<Prices>,
    /// The number of brokers, if it is not for the plan to choose.
    pub brokers: Option<u32>,
}

/// What the clients do.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Load {
    /// The average write rate, after compression. It is positive.
    pub write_bytes_per_second: f64,
    /// The peak rate as a multiple of the average.
    pub peak: f64,
    /// How long records are kept.
    pub retention_seconds: f64,
    /// The age of the cluster, if the plan is for a time before retention has filled the store.
    pub age_seconds: Option<f64>,
    /// The partitions that are written.
    pub partitions: u32,
    /// How often each record is read.
    pub readers: f64,
    /// How many of these reads are so late that they come from the object store.
    pub late_readers: f64,
    /// The average size of a record batch.
    pub batch_bytes: f64,
}

impl Load {
    /// The age of the oldest record.
    pub(crate) fn history_seconds(&self) -> f64 {
        self.age_seconds.map_or(self.retention_seconds, |age| age.min(self.retention_seconds))
    }
}

/// The hardware of one broker.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Host {
    /// Its CPU cores.
    pub cores: u32,
    /// Its memory.
    pub memory_bytes: f64,
    /// The speed of its network link in each direction.
    pub network_bytes_per_second: f64,
    /// The capacity of its WAL drive.
    pub drive_bytes: f64,
    /// The sustained write rate of that drive.
    pub drive_bytes_per_second: f64,
    /// The rated endurance of that drive, in drive writes per day.
    pub drive_writes_per_day: f64,
}

/// The interface of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreKind {
    /// MinIO or another S3 service.
    S3,
    /// HDFS.
    Hdfs,
    /// A shared directory.
    File,
}

/// The object store.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Store {
    /// Its interface.
    pub kind: StoreKind,
    /// The raw bytes that it needs for one byte: 1.5 for 8+4 erasure coding, and 3 for three replicas.
    pub overhead: f64,
    /// The unit in which brokers read from HDFS with erasure coding. It is 0 for other stores.
    pub stripe_bytes: f64,
    /// The duration of one upload.
    pub put_seconds: f64,
    /// The share of the raw capacity that may be used. It applies to Kafka's disks too.
    pub fill: f64,
}

/// The Kafka cluster to compare with. Its hosts are the same, with data disks instead of the WAL drive.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Kafka {
    /// The replication factor.
    pub replicas: f64,
    /// The raw capacity of the data disks of one broker.
    pub disk_bytes: f64,
    /// How long records stay on these disks with tiered storage.
    pub local_retention_seconds: f64,
}

/// Prices in one currency and for one period.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Prices {
    /// One host without drives.
    pub host: f64,
    /// One WAL drive.
    pub wal_drive: f64,
    /// One raw TB in the object store, with its share of the store's servers.
    pub store_tb: f64,
    /// The cost of having an object store at all. It is 0 if the site already runs one.
    pub store_fixed: f64,
    /// One raw TB in a Kafka broker.
    pub kafka_tb: f64,
}

/// The broker options that determine the number of objects and requests.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Tuning {
    /// `store.offload.bytes`
    pub upload_bytes: f64,
    /// Whether that option is set, so that uploads do not grow.
    #[serde(skip)]
    pub is_upload_size_fixed: bool,
    /// `store.offload.interval.ms`
    pub upload_interval_ms: f64,
    /// `store.merge.min.uploads`
    pub merge_sources: f64,
    /// `store.merge.object.bytes`
    pub merged_bytes: f64,
    /// `store.merge.age.ms`
    pub merge_age_ms: f64,
    /// `store.merge.interval.ms`
    pub merge_interval_ms: f64,
    /// `store.delete.delay.ms`
    pub delete_delay_ms: f64,
    /// `store.journal.keep.ms`
    pub keep_ms: f64,
    /// `cache.disk.bytes`, if it is not for the plan to choose.
    pub disk_cache_bytes: Option<f64>,
}

impl Tuning {
    /// The option for the size of the disk cache.
    pub const DISK_CACHE: &str = "cache.disk.bytes";

    /// Each value that has a fixed default, with the name of its option.
    pub fn options(&mut self) -> [(&'static str, &mut f64); 8] {
        [
            ("store.offload.bytes", &mut self.upload_bytes),
            ("store.offload.interval.ms", &mut self.upload_interval_ms),
            ("store.merge.min.uploads", &mut self.merge_sources),
            ("store.merge.object.bytes", &mut self.merged_bytes),
            ("store.merge.age.ms", &mut self.merge_age_ms),
            ("store.merge.interval.ms", &mut self.merge_interval_ms),
            ("store.delete.delay.ms", &mut self.delete_delay_ms),
            ("store.journal.keep.ms", &mut self.keep_ms),
        ]
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            upload_bytes: 32.0 * MIB,
            is_upload_size_fixed: false,
            upload_interval_ms: 30_000.0,
            merge_sources: 32.0,
            merged_bytes: GIB,
            merge_age_ms: 1_800_000.0,
            merge_interval_ms: 10_000.0,
            delete_delay_ms: 300_000.0,
            keep_ms: 0.0,
            disk_cache_bytes: None,
        }
    }
}
