use std::path::PathBuf;
use std::time::Duration;

use aquifer_disk::Engine;
use aquifer_lifecycle::WalMode;
use aquifer_objects::{S3Options, StoreOptions};
use aquifer_options::{Kind, options, ours};
use aquifer_spool::SpoolConfig;
use aquifer_stream::{Durability, StreamsConfig};
use aquifer_wal::WalConfig;

use super::cluster::ClusterSettings;
use super::read;
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

options! {
    /// Where records go, and what it takes to acknowledge one.
    pub struct StorageOptions {
        /// Where primary storage is: `s3://bucket/prefix`, `hdfs://nameservice/path`, `file:///path` (one directory that
        /// all nodes see) or `memory://` (tests only: lost at exit).
        store_url: Option<String> = ours("store.url", Kind::Text),
        /// Directory of the write-ahead log, on a local NVMe with a file system that knows O_DIRECT (ext4, XFS).
        wal_dir: Option<PathBuf> = ours("wal.dir", Kind::Text),
        /// What a record takes to be acknowledged. `local`: this node's disk. `mirror`: two other brokers' disks too, all
        /// of them synced; fewer while brokers are away, but not fewer than `wal.min.copies`. `mirror-fast`: the same
        /// copies, and two of them must be synced. `object`: an object in the store, committed in the quorum; the WAL is a
        /// buffer that may be lost, for brokers without a durable disk, and acknowledgements are as slow as uploads.
        /// Default: `mirror` on a node that names other controllers, else `local`.
        mode: Option<String> = ours("wal.mode", Kind::Choice(&["local", "mirror", "mirror-fast", "object"])),
        /// With `wal.mode` mirror or mirror-fast: with fewer copies than this, the node's own included, nothing is
        /// acknowledged, and nothing parked in the spool. A node waits for so many at its start.
        min_copies: usize = ours("wal.min.copies", Kind::Int { min: 1, max: 3 }).default("2"),
        /// With `wal.mode=object`, in place of `store.offload.interval.ms`: records are uploaded when the oldest has waited
        /// this long. Each upload is an object, and an entry of the metadata until it is merged into a larger one.
        object_interval: Duration =
            ours("wal.object.interval.ms", Kind::Int { min: 10, max: 2_000 }).default("250"),
        /// With `wal.mode=object`, in place of `store.offload.bytes`: records are uploaded when this many bytes wait.
        object_bytes: u64 =
            ours("wal.object.bytes", Kind::Bytes { min: 64 << 10, max: 256 << 20 }).default("8MiB"),
        /// Size of the log below `wal.dir` in which a broker of a cluster keeps copies of other brokers' segments. Half of
        /// it is for copies, an eighth for each segment; that is also the most memory they take. An eighth should not be
        /// less than `wal.unoffloaded.max.bytes`, or it is what slows producers down, and must hold the largest record
        /// batch (`max.message.bytes`) twice: the start checks it for `message.max.bytes`, not for each topic.
        mirror_bytes: u64 =
            ours("wal.mirror.size", Kind::Bytes { min: 64 << 20, max: i64::MAX }).default("2GiB"),
        /// How the WAL does its I/O: `io_uring` (with O_DIRECT), or `threads` for kernels and containers without io_uring.
        engine: String = ours("wal.io.engine", Kind::Choice(&["io_uring", "threads"])).default("io_uring"),
    }
}

/// Where and how records are stored.
#[derive(Clone, Debug)]
pub struct StorageSettings {
    /// `store.url`
    pub url: String,
    /// How the object store is accessed.
    pub store: StoreOptions,
    /// `wal.dir`
    pub wal_dir: PathBuf,
    /// `wal.mode`
    pub mode: WalMode,
    /// `wal.min.copies`
    pub min_copies: usize,
    /// `wal.io.engine`
    pub engine: Engine,
    /// The broker's own WAL.
    pub wal: WalConfig,
    /// The log of copies that are kept for others.
    pub mirror: WalConfig,
    /// The spool.
    pub spool: SpoolConfig,
    /// Uploads, caches and merging.
    pub streams: StreamsConfig,
}

/// What is known of the storage of a node, which may be a controller only.
pub(super) struct Checked {
    pub(super) min_copies: usize,
    pub(super) settings: Option<StorageSettings>,
}

impl Checked {
    /// What DescribeLogDirs shows: where the WAL is.
    pub(super) fn log_dir(&self) -> String {
        self.settings.as_ref().map(|settings| settings.wal_dir.display().to_string()).unwrap_or_default()
    }
}

/// A controller that is no broker has no storage, but by the options that it shares with the brokers it knows their copies.
pub(super) fn check(
    given: &RawConfig,
    is_broker: bool,
    cluster: Option<&ClusterSettings>,
    problems: &mut Problems,
) -> Option<Checked> {
    let options: StorageOptions = read(given, problems)?;
    let mode = cluster.and_then(|cluster| problems.keep(mode(given, &options, cluster)));
    let settings = if is_broker { Some(settings(given, &options, mode, problems)) } else { None };
    let min_copies = match mode? {
        WalMode::Local | WalMode::Object => 1,
        WalMode::Mirror | WalMode::MirrorFast => options.min_copies,
    };
    let settings = match settings {
        Some(settings) => Some(settings?),
        None => None,
    };
    Some(Checked { min_copies, settings })
}

fn settings(
    given: &RawConfig,
    options: &StorageOptions,
    mode: Option<WalMode>,
    problems: &mut Problems,
) -> Option<StorageSettings> {
    let url = problems.keep(store_url(given, options));
    let wal_dir = problems.keep(wal_dir(given, options));
    let engine = options.engine.parse().map_err(|expected| given.invalid("wal.io.engine", expected));
    let engine = problems.keep(engine);
    let store = store_options(given, problems);
    let (wal, streams) = (read::<WalConfig>(given, problems), read::<StreamsConfig>(given, problems));
    let spool = read::<SpoolConfig>(given, problems);
    let mirror = mode.and_then(|mode| problems.keep(mirror_bytes(given, options, mode)));
    let mirror = WalConfig { capacity_bytes: mirror?, ..WalConfig::default() };
    let (mode, streams) = (mode?, streams?);
    let streams = match mode {
        WalMode::Local | WalMode::Mirror | WalMode::MirrorFast => streams,
        // Producers wait for the uploads.
        WalMode::Object => StreamsConfig {
            durability: Durability::Store,
            upload_bytes: options.object_bytes,
            upload_age: options.object_interval,
            ..streams
        },
    };
    let (mut store, spool) = (store?, spool?);
    // Spool copies are deleted as soon as the store has an object, and waiting in the spool is safer than a single replica.
    if mode != WalMode::Object && spool.size_bytes != Some(0) {
        store.hdfs.least_replication = Some(2);
    }
    Some(StorageSettings {
        url: url?,
        store,
        wal_dir: wal_dir?,
        mode,
        min_copies: options.min_copies,
        engine: engine?,
        wal: wal?,
        mirror,
        spool,
        streams,
    })
}

fn store_url(given: &RawConfig, options: &StorageOptions) -> Result<String, OptionError> {
    let url = options.store_url.clone().ok_or(OptionError::Missing {
        name: "store.url",
        remedy: "say where primary storage is, such as s3://bucket/prefix, hdfs://nameservice/path or file:///path",
    })?;
    match aquifer_objects::check_url(&url) {
        Ok(()) => Ok(url),
        Err(error) => Err(given.invalid("store.url", format!("a store: {error}"))),
    }
}

fn wal_dir(given: &RawConfig, options: &StorageOptions) -> Result<PathBuf, OptionError> {
    let remedy = "name a directory on a local disk for the write-ahead log";
    let dir = options.wal_dir.clone().ok_or(OptionError::Missing { name: "wal.dir", remedy })?;
    // Paths that differ in a last slash are equal.
    if given.value::<Option<PathBuf>>("metadata.dir")?.is_some_and(|metadata| metadata == dir) {
        return Err(given.invalid("wal.dir", "another directory than 'metadata.dir'".to_owned()));
    }
    Ok(dir)
}

/// Mirrors are reached over the internal port.
fn mode(
    given: &RawConfig,
    options: &StorageOptions,
    cluster: &ClusterSettings,
) -> Result<WalMode, OptionError> {
    let mode = match options.mode.as_deref() {
        Some("local") => WalMode::Local,
        Some("mirror-fast") => WalMode::MirrorFast,
        Some("object") => WalMode::Object,
        Some(_) => WalMode::Mirror,
        None if cluster.alone => WalMode::Local,
        None => WalMode::Mirror,
    };
    if matches!(mode, WalMode::Mirror | WalMode::MirrorFast) && cluster.internal.is_none() {
        let expected =
            "'local' or 'object' on a node without an internal port (controller.listener.names)".to_owned();
        return Err(given.invalid("wal.mode", expected));
    }
    Ok(mode)
}

/// Each segment has an eighth of a mirror's log, and goes on only if that holds the largest batch twice.
fn mirror_bytes(given: &RawConfig, options: &StorageOptions, mode: WalMode) -> Result<u64, OptionError> {
    const BATCHES: u64 = 2 * 8;
    let largest_batch: u64 = given.value("message.max.bytes")?;
    match mode {
        WalMode::Mirror | WalMode::MirrorFast if options.mirror_bytes < BATCHES * largest_batch => {
            let expected =
                format!("at least {BATCHES} times 'message.max.bytes', {}", BATCHES * largest_batch);
            Err(given.invalid("wal.mirror.size", expected))
        }
        _ => Ok(options.mirror_bytes),
    }
}

/// How the store is reached.
pub(super) fn store_options(given: &RawConfig, problems: &mut Problems) -> Option<StoreOptions> {
    let store: Option<StoreOptions> = read(given, problems);
    let (s3, hdfs) = (read::<S3Options>(given, problems), read(given, problems));
    let is_url = |url: &String| url.starts_with("http://") || url.starts_with("https://");
    if s3.as_ref().and_then(|s3| s3.endpoint.as_ref()).is_some_and(|url| !is_url(url)) {
        problems.add(given.invalid("store.s3.endpoint", "http://host:port or https://host:port".to_owned()));
    }
    if s3.as_ref().and_then(|s3| s3.endpoint.as_ref()).is_some_and(|url| url.contains('@')) {
        let expected = "an address without credentials; set 'store.s3.access.key' and 'store.s3.secret.key'";
        problems.add(given.invalid("store.s3.endpoint", expected.to_owned()));
    }
    Some(StoreOptions { s3: s3?, hdfs: hdfs?, ..store? })
}
