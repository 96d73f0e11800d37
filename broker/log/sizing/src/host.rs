//! The default budgets of a broker with at least 1 GiB of memory.

use std::time::Duration;

use crate::{GIB, MIB};

/// The size of the WAL and of the mirror log on a small host.
pub const LOG_BYTES: u64 = 2 * GIB;
/// The log cache of a small host.
pub const LOG_CACHE_BYTES: u64 = 32 * MIB;
/// How long uploaded records stay in a log cache that has grown beyond [`LOG_CACHE_BYTES`].
pub const LOG_CACHE_AGE: Duration = Duration::from_secs(90);
/// The concurrent uploads of a small host.
pub const UPLOADS_IN_FLIGHT: usize = 4;

/// The budgets of a small host carry about as much traffic as this many cores.
const CORES_PER_STEP: u64 = 4;
/// A restart may load the whole mirror log, so the log must not exceed half of the memory.
const MEMORY_PER_STEP: u64 = 2 * LOG_BYTES;
/// Beyond this scale, the serial stages limit a broker.
const MAX_SCALE: u64 = 8;
/// The caches grow only with the memory above this amount.
const SMALL_MEMORY_BYTES: u64 = 2 * GIB;
/// Each thread keeps freed memory in the allocator. Under load, one more thread in each of a broker's
/// pools takes about a sixth of this amount.
const MEMORY_PER_THREAD: u64 = 2 * GIB / 3;
/// `max.connections` on a small host.
const SMALL_CONNECTIONS: u64 = 10_000;
/// Idle connections take at most a quarter of this amount each, with TLS.
const MEMORY_PER_CONNECTION: u64 = 256 << 10;
const MAX_CONNECTIONS: u64 = 1_000_000;

/// The defaults that depend on the cores and the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budgets {
    /// The factor by which the budgets for data in transit exceed those of a small host.
    pub scale: u64,
    /// `cache.log.bytes`
    pub log_cache_bytes: u64,
    /// `cache.block.bytes`
    pub block_cache_bytes: u64,
}

impl Budgets {
    /// The budgets of a small host, which the configuration reference lists.
    pub const SMALL: Self = Self { scale: 1, log_cache_bytes: LOG_CACHE_BYTES, block_cache_bytes: 64 * MIB };

    /// The budgets of a process that may use these cores and this memory.
    pub fn of(cores: u64, memory_bytes: u64) -> Self {
        if cores < CORES_PER_STEP {
            return Self::SMALL;
        }
        let spare_mib = memory_bytes.saturating_sub(SMALL_MEMORY_BYTES) / MIB;
        // The kernel reports somewhat less memory than is installed.
        let memory_steps = memory_bytes / (MEMORY_PER_STEP / 16 * 15);
        Self {
            scale: (cores / CORES_PER_STEP).min(memory_steps).clamp(1, MAX_SCALE),
            log_cache_bytes: (spare_mib / 3 * MIB).max(Self::SMALL.log_cache_bytes),
            block_cache_bytes: (spare_mib / 32 * MIB).max(Self::SMALL.block_cache_bytes),
        }
    }

    /// `wal.unoffloaded.max.bytes`
    pub fn backlog_bytes(&self) -> u64 {
        self.scale * 256 * MIB
    }

    /// The budget of each kind of transfer: uploads, merges, downloads, requests and responses.
    pub fn transfer_bytes(&self) -> u64 {
        self.scale * 128 * MIB
    }

    /// The size of the WAL and of the mirror log. Larger logs take at most a quarter of their drive together.
    pub fn log_bytes(&self, drive_bytes: u64) -> u64 {
        (drive_bytes / 8 / LOG_BYTES).clamp(1, self.scale) * LOG_BYTES
    }

    /// The options that determine the rate of uploads and merges, with their values.
    pub fn write_options(&self) -> [(&'static str, u64); 4] {
        [
            ("wal.unoffloaded.max.bytes", self.backlog_bytes()),
            ("store.offload.max.in.flight", self.scale * UPLOADS_IN_FLIGHT as u64),
            ("store.upload.bytes.in.flight", self.transfer_bytes()),
            ("store.background.bytes.in.flight", self.transfer_bytes()),
        ]
    }

    /// All options with their values, except the sizes of the logs.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        self.write_options().into_iter().chain([
            ("store.download.bytes.in.flight", self.transfer_bytes()),
            ("queued.max.request.bytes", self.transfer_bytes()),
            ("memory.fetch.bytes", self.transfer_bytes()),
            ("cache.log.bytes", self.log_cache_bytes),
            ("cache.block.bytes", self.block_cache_bytes),
        ])
    }
}

/// The number of threads in each of a node's pools. More threads than the largest scale has cores would only take memory.
pub fn threads_per_pool(cores: u64, memory_bytes: Option<u64>) -> u64 {
    let affordable = memory_bytes.map_or(u64::MAX, |bytes| (bytes / MEMORY_PER_THREAD).max(2));
    cores.min(affordable).clamp(1, MAX_SCALE * CORES_PER_STEP)
}

/// The default of `max.connections`. A quarter of the `open_files` remains for the logs, the caches and the other connections.
pub fn max_connections(cores: u64, memory_bytes: u64, open_files: Option<u64>) -> u64 {
    if cores < CORES_PER_STEP {
        return SMALL_CONNECTIONS;
    }
    let by_files = open_files.map_or(u64::MAX, |files| files / 4 * 3);
    (memory_bytes / MEMORY_PER_CONNECTION).min(by_files).clamp(SMALL_CONNECTIONS, MAX_CONNECTIONS)
}

/// The value of one of these options as in a configuration file.
pub fn option_text(value: u64) -> String {
    if value.is_multiple_of(MIB) { format!("{}MiB", value / MIB) } else { value.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_cores_or_little_memory_keep_a_host_small() {
        for (cores, gib) in [(1, 1), (2, 24), (3, 1024), (128, 2)] {
            assert_eq!(Budgets::of(cores, gib * GIB), Budgets::SMALL, "{cores} cores, {gib} GiB");
        }
    }

    #[test]
    fn all_budgets_together_leave_a_third_of_the_memory() {
        for memory in (8..4096).map(|quarters| quarters * GIB / 4) {
            let total: u64 = Budgets::of(256, memory).options().map(|(_, bytes)| bytes).sum();
            assert!(total <= memory / 3 * 2, "{total} of {memory}");
        }
    }
}
