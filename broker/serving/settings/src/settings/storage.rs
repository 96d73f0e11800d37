use std::path::PathBuf;
use std::time::Duration;

use aquifer_disk::Engine;
use aquifer_lifecycle::WalMode;
use aquifer_objects::{HdfsOptions, S3Options, StoreOptions};
use aquifer_options::{Invalid, Kind, Options, Texts, options, ours};
use aquifer_recovery::JournalConfig;
use aquifer_sizing::{CLUSTER_RANGES_PER_SECOND, LOG_CACHE_AGE, LOG_CACHE_BYTES, UPLOADS_IN_FLIGHT};
use aquifer_spool::SpoolConfig;
use aquifer_stream::{Durability, StreamsConfig};
use aquifer_wal::WalConfig;

use super::cluster::ClusterSettings;
use super::secondary::{self, SecondaryStore};
use super::tables::{self, TableSettings};
use super::{deletion, read};
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

options! {
    /// Where records go, and what it takes to acknowledge one.
    pub struct StorageOptions {
        /// URL of the object store: `s3://bucket/prefix`, `hdfs://nameservice/path`, `file:///path` (a directory that all
        /// nodes share) or `memory://` (for tests only: the data is lost when the process exits).
        store_url: Option<String> = ours("store.url", Kind::Text),
        /// URL of a second object store, for a change of the store with `aquifer store add`, `switch`, `copy` and `detach`. Each option
        /// `store.X` of the section "Object store client" has a counterpart `store.secondary.X` for this store, such as
        /// `store.secondary.s3.endpoint`. The second store inherits no option from the first, but the environment variables that
        /// provide defaults, such as `AWS_ACCESS_KEY_ID`, apply to both stores.
        secondary_url: Option<String> = ours("store.secondary.url", Kind::Text),
        /// Directory of the write-ahead log (WAL). Use a local NVMe disk with a file system that supports O_DIRECT (ext4, XFS).
        wal_dir: Option<PathBuf> = ours("wal.dir", Kind::Text),
        /// When a record is acknowledged. `local`: when it is synced to this broker's disk. `mirror`: when it is synced on this broker
        /// and on two WAL mirrors; while brokers are unavailable, fewer copies suffice, down to `wal.min.copies`. `mirror-fast`: the
        /// same copies are written, but only two of them must be synced. `object`: when it is in the object store and committed to
        /// the metadata quorum. The WAL is then only a buffer that may be lost, which suits brokers without a durable disk, and an
        /// acknowledgement takes as long as an upload. Defaults to `mirror` if other controllers are configured, otherwise to `local`.
        mode: Option<String> = ours("wal.mode", Kind::Choice(&["local", "mirror", "mirror-fast", "object"])),
        /// Minimum number of copies, including the broker's own, if `wal.mode` is `mirror` or `mirror-fast`. With fewer copies, the
        /// broker acknowledges no writes and spools no objects. A starting broker waits until this many copies are available.
        min_copies: usize = ours("wal.min.copies", Kind::Int { min: 1, max: 3 }).default("2"),
        /// Replaces `store.offload.interval.ms` if `wal.mode=object`: records are uploaded when the oldest has waited this long. Each
        /// upload creates an object, which takes up a metadata entry until it is merged into a larger object.
        object_interval: Duration =
            ours("wal.object.interval.ms", Kind::Int { min: 10, max: 2_000 }).default("250"),
        /// Replaces `store.offload.bytes` if `wal.mode=object`: records are uploaded when this many bytes are waiting.
        object_bytes: u64 =
            ours("wal.object.bytes", Kind::Bytes { min: 64 << 10, max: 256 << 20 }).default("8MiB"),
        /// Size of the mirror log under `wal.dir`, in which a broker stores copies of other brokers' WAL segments. All copies together
        /// may use half of this size, and each segment one eighth. The copies are not kept in memory. One eighth should be at
        /// least `wal.unoffloaded.max.bytes`, or this option becomes the limit that throttles producers. One eighth must also hold the
        /// largest record batch twice. Startup checks this for `message.max.bytes`, but not for each topic's `max.message.bytes`.
        /// The default grows with the host.
        mirror_bytes: u64 =
            ours("wal.mirror.size", Kind::Bytes { min: 64 << 20, max: i64::MAX }).default("2GiB"),
        /// I/O engine of the WAL. `auto` uses io_uring with O_DIRECT if the kernel and the file system allow it, and otherwise
        /// falls back to the slower engine `threads` and logs a warning. With `io_uring`, the node does not start in that case.
        engine: String = ours("wal.io.engine", Kind::Choice(&["auto", "io_uring", "threads"])).default("auto"),
    }
}

/// Where and how records are stored.
#[derive(Clone, Debug)]
pub struct StorageSettings {
    /// `store.url`
    pub url: String,
    /// How the object store is accessed.
    pub store: StoreOptions,
    /// The second store, during a change of the store.
    pub secondary: Option<SecondaryStore>,
    /// Restore points.
    pub journal: JournalConfig,
    /// The warehouse of tables.
    pub tables: TableSettings,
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
    /// The log that holds copies of other brokers' WALs.
    pub mirror: WalConfig,
    /// The spool.
    pub spool: SpoolConfig,
    /// Uploads, caches and merging.
    pub streams: StreamsConfig,
}

/// The validated storage options. A dedicated controller has only `min_copies`.
pub(super) struct Checked {
    pub(super) min_copies: usize,
    pub(super) settings: Option<StorageSettings>,
}

impl Checked {
    /// The WAL's directory, which DescribeLogDirs reports.
    pub(super) fn log_dir(&self) -> String {
        self.settings.as_ref().map(|settings| settings.wal_dir.display().to_string()).unwrap_or_default()
    }
}

/// A dedicated controller has no storage, but derives the required number of copies from the options that it shares with the brokers.
pub(super) fn check(
    raw: &RawConfig,
    is_broker: bool,
    cluster: Option<&ClusterSettings>,
    problems: &mut Problems,
) -> Option<Checked> {
    let options: StorageOptions = read(raw, problems)?;
    let mode = cluster.and_then(|cluster| problems.keep(mode(raw, &options, cluster)));
    let settings = if is_broker { Some(settings(raw, &options, mode, problems)) } else { None };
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
    raw: &RawConfig,
    options: &StorageOptions,
    mode: Option<WalMode>,
    problems: &mut Problems,
) -> Option<StorageSettings> {
    let url = problems.keep(store_url(raw, options));
    let wal_dir = problems.keep(wal_dir(raw, options));
    let engine = options.engine.parse().map_err(|expected| raw.invalid("wal.io.engine", expected));
    let engine = problems.keep(engine);
    let store = store_options(raw, problems);
    let first = url.as_ref().zip(store.as_ref());
    let mut secondary = secondary::check(raw, options.secondary_url.as_deref(), first, problems);
    let tables = tables::check(raw, first, secondary.as_ref(), problems);
    let journal = deletion::journal(raw, problems);
    let (wal, streams) = (read::<WalConfig>(raw, problems), read::<StreamsConfig>(raw, problems));
    let spool = read::<SpoolConfig>(raw, problems);
    let mirror = mode.and_then(|mode| problems.keep(mirror_bytes(raw, options, mode)));
    let mirror = WalConfig { capacity_bytes: mirror?, ..WalConfig::default() };
    let (mode, streams) = (mode?, adaptive(raw, streams?));
    let streams = match mode {
        WalMode::Local | WalMode::Mirror | WalMode::MirrorFast => streams,
        // Producers wait for the uploads.
        WalMode::Object => StreamsConfig {
            durability: Durability::Store,
            upload_bytes: options.object_bytes,
            cluster_ranges_per_second: None,
            upload_age: options.object_interval,
            ..streams
        },
    };
    let (mut store, spool) = (store?, spool?);
    // Waiting in the spool is safer than a single replica, but without a spool the producers would wait.
    if mode == WalMode::Object || spool.size_bytes == Some(0) {
        for store in std::iter::once(&mut store).chain(secondary.as_mut().map(|it| &mut it.store)) {
            store.hdfs.least_replication = Some(1);
        }
    }
    Some(StorageSettings {
        url: url?,
        store,
        secondary,
        journal: journal?,
        tables: tables?,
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

/// Lets the limits that the operator has not set follow the load.
fn adaptive(raw: &RawConfig, streams: StreamsConfig) -> StreamsConfig {
    let is_unset = |name| raw.get(name).is_none();
    let has_grown_cache = is_unset("cache.log.bytes") && streams.log_cache_bytes > LOG_CACHE_BYTES;
    StreamsConfig {
        cluster_ranges_per_second: is_unset("store.offload.bytes").then_some(CLUSTER_RANGES_PER_SECOND),
        min_uploads_in_flight: is_unset("store.offload.max.in.flight").then_some(UPLOADS_IN_FLIGHT),
        log_cache_age: has_grown_cache.then_some(LOG_CACHE_AGE),
        ..streams
    }
}

fn store_url(raw: &RawConfig, options: &StorageOptions) -> Result<String, OptionError> {
    let url = options.store_url.clone().ok_or(OptionError::Missing {
        name: "store.url",
        remedy: "set the URL of the object store, such as s3://bucket/prefix, hdfs://nameservice/path or file:///path",
    })?;
    match aquifer_objects::check_url(&url) {
        Ok(()) => Ok(url),
        Err(error) => Err(raw.invalid("store.url", format!("an object store URL: {error}"))),
    }
}

fn wal_dir(raw: &RawConfig, options: &StorageOptions) -> Result<PathBuf, OptionError> {
    let remedy = "set a directory on a local disk for the write-ahead log";
    let dir = options.wal_dir.clone().ok_or(OptionError::Missing { name: "wal.dir", remedy })?;
    // Paths that differ in a last slash are equal.
    if raw.value::<Option<PathBuf>>("metadata.dir")?.is_some_and(|metadata| metadata == dir) {
        return Err(raw.invalid("wal.dir", "a directory other than 'metadata.dir'".to_owned()));
    }
    Ok(dir)
}

/// Mirrors are reached over the internal port.
fn mode(
    raw: &RawConfig,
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
        return Err(raw.invalid("wal.mode", expected));
    }
    Ok(mode)
}

/// Each segment gets an eighth of a mirror's log, and makes progress only if two batches of the maximum size fit into that share.
fn mirror_bytes(raw: &RawConfig, options: &StorageOptions, mode: WalMode) -> Result<u64, OptionError> {
    const BATCHES: u64 = 2 * 8;
    let largest_batch: u64 = raw.value("message.max.bytes")?;
    match mode {
        WalMode::Mirror | WalMode::MirrorFast if options.mirror_bytes < BATCHES * largest_batch => {
            let expected =
                format!("at least {BATCHES} times 'message.max.bytes' ({})", BATCHES * largest_batch);
            Err(raw.invalid("wal.mirror.size", expected))
        }
        _ => Ok(options.mirror_bytes),
    }
}

/// The options of the store's client.
pub(super) fn store_options(raw: &RawConfig, problems: &mut Problems) -> Option<StoreOptions> {
    client_options(raw, raw, str::to_owned, problems)
}

/// The client options of one store. `named` maps the name of an option in `texts` to its name in the configuration.
pub(super) fn client_options(
    raw: &RawConfig,
    texts: &dyn Texts,
    named: fn(&str) -> String,
    problems: &mut Problems,
) -> Option<StoreOptions> {
    let invalid = |invalid: Invalid| raw.invalid(&named(invalid.name), invalid.expected);
    let store = problems.keep(StoreOptions::read(texts).map_err(invalid));
    let s3 = problems.keep(S3Options::read(texts).map_err(invalid));
    let hdfs = problems.keep(HdfsOptions::read(texts).map_err(invalid));
    let endpoint = named("store.s3.endpoint");
    let list = s3.as_ref().and_then(|s3| s3.endpoint.as_deref());
    if list.is_some_and(|list| list.contains('@')) {
        let (access, secret) = (named("store.s3.access.key"), named("store.s3.secret.key"));
        let expected = format!("an address without credentials; set '{access}' and '{secret}'");
        problems.add(raw.invalid(&endpoint, expected));
    } else if let Some(Err(reason)) = list.map(aquifer_objects::check_endpoints) {
        let expected =
            format!("http://host:port or https://host:port, or several of these with commas ({reason})");
        problems.add(raw.invalid(&endpoint, expected));
    }
    Some(StoreOptions { s3: s3?, hdfs: hdfs?, ..store? })
}
