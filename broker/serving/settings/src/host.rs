//! Adapts the defaults to the host. `aquifer-sizing` has the rules for large hosts, and `memory.rs` those for scarce memory.

use std::path::{Path, PathBuf};

use aquifer_sizing::{Budgets, LOG_BYTES, max_connections, option_text};

use super::memory;
use super::raw::RawConfig;

/// The sizes of the two logs, in the order of [`Drive::log_bytes`].
const LOGS: [&str; 2] = ["wal.size", "wal.mirror.size"];
/// A log is complete when less than one of its files is missing.
const LOG_FILE_BYTES: u64 = 64 << 20;

/// The resources that the process may use.
pub struct Resources<'a> {
    /// Its CPU cores.
    pub cores: u64,
    /// Its memory, if the kernel reports it.
    pub memory_bytes: Option<u64>,
    /// The number of files that it may open, if that is limited.
    pub open_files: Option<u64>,
    /// Examines the drive of `wal.dir`. The logs do not grow without a result.
    pub drive: &'a dyn Fn(&Path) -> Option<Drive>,
}

/// The file system of `wal.dir`.
#[derive(Clone, Copy, Debug)]
pub struct Drive {
    /// Its capacity.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// The space that the WAL and the mirror log have reserved already.
    pub log_bytes: [u64; 2],
}

/// Adapts the defaults, and adds a notice with the new values. Returns whether memory is so scarce that defaults were reduced.
/// An invalid value is reported later, when the options are validated.
pub fn fit(raw: &mut RawConfig, host: &Resources<'_>) -> bool {
    if memory::fit(raw, host.memory_bytes) {
        return true;
    }
    let roles: Vec<String> = raw.value("process.roles").unwrap_or_default();
    let is_broker = roles.iter().any(|role| role == "broker");
    if is_broker && let Some(memory) = usable_memory(raw, host) {
        raise(raw, host, memory);
    }
    false
}

/// The number of threads in each pool of a node with these options.
pub fn threads_per_pool(raw: &RawConfig, host: &Resources<'_>) -> usize {
    aquifer_sizing::threads_per_pool(host.cores, usable_memory(raw, host)) as usize
}

fn usable_memory(raw: &RawConfig, host: &Resources<'_>) -> Option<u64> {
    given(raw, memory::LIMIT).into_iter().chain(host.memory_bytes).min()
}

fn raise(raw: &mut RawConfig, host: &Resources<'_>, memory: u64) {
    let budgets = Budgets::of(host.cores, memory);
    let logs = log_bytes(raw, host, &budgets).unwrap_or(LOG_BYTES);
    let (table, mut raised) = (RawConfig::default(), Vec::new());
    let connections = ("max.connections", max_connections(host.cores, memory, host.open_files));
    for (name, value) in budgets.options().chain([connections]).chain(LOGS.map(|name| (name, logs))) {
        if table.value::<u64>(name).is_ok_and(|default| default == value) {
            continue;
        }
        let text = option_text(value);
        if raw.get(name).is_none() {
            raised.push(format!("{name}={text}"));
        }
        raw.fit(name, text);
    }
    if !raised.is_empty() {
        let (cores, mib, raised) = (host.cores, memory >> 20, raised.join(", "));
        raw.notice(format!(
            "this node has {cores} cores and {mib} MiB of memory, so these defaults are raised: {raised}"
        ));
    }
}

/// The largest default size of the logs for which the drive has space. A node that started with smaller logs must still start.
fn log_bytes(raw: &RawConfig, host: &Resources<'_>, budgets: &Budgets) -> Option<u64> {
    // In this mode, the WAL may be on an ephemeral volume whose limit the file system does not report.
    if budgets.scale == 1 || raw.value::<String>("wal.mode").is_ok_and(|mode| mode == "object") {
        return None;
    }
    let drive = (host.drive)(&raw.value::<PathBuf>("wal.dir").ok()?)?;
    let set = LOGS.map(|name| given(raw, name));
    // An operator who has limited one log does not expect the other one to be much larger.
    let most = set.into_iter().flatten().fold(budgets.log_bytes(drive.total_bytes), u64::min);
    let beside_spool = drive.total_bytes.saturating_sub(given(raw, "wal.spool.size").unwrap_or(0));
    let fits = |default: &u64| {
        let sizes = set.map(|size| size.unwrap_or(*default));
        let missing = sizes.iter().zip(drive.log_bytes).map(|(size, has)| size.saturating_sub(has));
        let missing: u64 = missing.filter(|bytes| *bytes >= LOG_FILE_BYTES).sum();
        // A full spool must still take four takeovers, each of which can have an eighth of the mirror log.
        let reserve = sizes[1] / 2;
        missing <= drive.free_bytes / 2 && sizes.iter().sum::<u64>() + reserve < beside_spool
    };
    (1..=most / LOG_BYTES).rev().map(|steps| steps * LOG_BYTES).find(fits)
}

/// The value that the operator has given to an option.
fn given(raw: &RawConfig, name: &str) -> Option<u64> {
    raw.get(name).and_then(|_| raw.value(name).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, StorageSettings};

    const GIB: u64 = 1 << 30;
    const EMPTY: Drive = Drive { total_bytes: 4000 * GIB, free_bytes: 4000 * GIB, log_bytes: [0; 2] };

    fn fitted(cores: u64, drive: Drive, sets: &[&str]) -> RawConfig {
        let mut raw = RawConfig::default();
        let least = ["node.id=1", "metadata.dir=/m", "wal.dir=/w", "store.url=file:///s"];
        least.iter().chain(sets).for_each(|set| raw.set(set));
        assert!(!fit(&mut raw, &Resources { drive: &|_| Some(drive), ..host(cores) }));
        raw
    }

    fn host(cores: u64) -> Resources<'static> {
        Resources { cores, memory_bytes: Some(128_000_000_000), open_files: Some(400_000), drive: &|_| None }
    }

    #[test]
    fn the_connection_limit_follows_the_memory_up_to_the_open_files() {
        let limit = |sets: &[&str]| {
            let server = Settings::from_raw(&fitted(32, EMPTY, sets)).expect("valid").server;
            server.options.get("max.connections").cloned()
        };
        assert_eq!(limit(&["memory.limit.bytes=16GiB"]).as_deref(), Some("65536"));
        assert_eq!(limit(&[]).as_deref(), Some("300000"));
        assert_eq!(limit(&["max.connections=7"]).as_deref(), Some("7"));
    }

    #[test]
    fn the_threads_follow_the_cores_up_to_the_memory_and_the_largest_scale() {
        let threads = |cores, set| threads_per_pool(&fitted(cores, EMPTY, &[set]), &host(cores));
        assert_eq!([1, 12, 128].map(|cores| threads(cores, "node.id=1")), [1, 12, 32]);
        assert_eq!(threads(128, "memory.limit.bytes=2GiB"), 3);
    }

    fn storage(raw: &RawConfig) -> StorageSettings {
        Settings::from_raw(raw).expect("valid").storage.expect("a broker")
    }

    fn logs_gib(drive: Drive, sets: &[&str]) -> [u64; 2] {
        let storage = storage(&fitted(32, drive, sets));
        [storage.wal.capacity_bytes / GIB, storage.mirror.capacity_bytes / GIB]
    }

    #[test]
    fn a_small_host_and_a_controller_keep_the_defaults_of_the_reference() {
        for (cores, set) in
            [(2, "node.id=1"), (32, "memory.limit.bytes=2GiB"), (32, "process.roles=controller")]
        {
            assert_eq!(fitted(cores, EMPTY, &[set]).notices(), [""; 0], "{set}");
        }
    }

    #[test]
    fn a_large_host_needs_no_options_and_reports_its_defaults() {
        let raw = fitted(32, EMPTY, &[]);
        let StorageSettings { streams, store, .. } = storage(&raw);
        assert_eq!((streams.uploads_in_flight, streams.unoffloaded_max_bytes), (32, 2 * GIB));
        assert_eq!(
            (store.upload_bytes_in_flight, store.background_upload_bytes_in_flight),
            (1 << 30, 1 << 30)
        );
        assert!(streams.log_cache_bytes > 60 * 650_000_000 && streams.log_cache_age.is_some());
        assert!(streams.cluster_ranges_per_second.is_some() && streams.min_uploads_in_flight.is_some());
        assert!(raw.notices()[0].ends_with("wal.size=16384MiB, wal.mirror.size=16384MiB"));
        let described = Settings::from_raw(&raw).expect("valid").server.broker_options;
        let wal = described.iter().find(|option| option.name == "wal.size").expect("it is described");
        assert_eq!(wal.default, Some((16 * GIB).to_string()));
    }

    #[test]
    fn options_that_are_set_are_neither_raised_nor_adapted() {
        let sets = [
            "store.offload.bytes=32MiB",
            "store.offload.max.in.flight=6",
            "cache.log.bytes=1GiB",
            "queued.max.request.bytes=-1",
            "memory.limit.bytes=1TiB",
        ];
        let raw = fitted(32, EMPTY, &sets);
        let streams = storage(&raw).streams;
        assert_eq!((streams.uploads_in_flight, streams.min_uploads_in_flight), (6, None));
        assert_eq!((streams.log_cache_bytes, streams.log_cache_age), (GIB, None));
        assert_eq!(streams.cluster_ranges_per_second, None);
        assert!(streams.block_cache_bytes < 4 * GIB, "the host has less memory than the option states");
        assert!(!raw.notices()[0].contains("cache.log.bytes"));
        assert_eq!(storage(&fitted(32, EMPTY, &["wal.mode=object"])).streams.cluster_ranges_per_second, None);
    }

    #[test]
    fn the_logs_grow_only_into_space_that_nothing_else_needs() {
        let small = Drive { total_bytes: 50 * GIB, free_bytes: 50 * GIB, ..EMPTY };
        assert_eq!(logs_gib(small, &[]), [6, 6]);
        assert_eq!(logs_gib(small, &["wal.spool.size=44GiB"]), [2, 2]);
        assert_eq!(logs_gib(small, &["wal.spool.size=37GiB"]), [4, 4]);
        assert_eq!(logs_gib(small, &["wal.size=40GiB"]), [40, 2]);
        assert_eq!(logs_gib(EMPTY, &["wal.size=8GiB"]), [8, 8]);
        assert_eq!(logs_gib(EMPTY, &["wal.size=1GiB"]), [1, 2]);
        assert_eq!(logs_gib(EMPTY, &["wal.mode=object"]), [2, 2]);
    }

    #[test]
    fn the_logs_keep_their_size_on_a_full_drive() {
        for gib in [2, 16] {
            let full = Drive { free_bytes: 0, log_bytes: [gib * GIB - (56 << 20); 2], ..EMPTY };
            assert_eq!(logs_gib(full, &[]), [gib, gib]);
        }
    }
}
