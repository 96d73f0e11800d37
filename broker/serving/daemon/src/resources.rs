//! Finds the cores, the memory and the drive that the defaults follow.

use std::fs;
use std::num::NonZero;
use std::path::Path;

use aquifer_settings::{Drive, RawConfig, Resources, fit_to_host};
use rustix::fs::{FsWord, statfs, statvfs};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::debug;

use crate::host::MIRROR;
use crate::process_use::memory_limit;

/// The type of a file system whose files take memory.
const TMPFS: FsWord = 0x0102_1994;

/// Adapts the defaults to this host. Returns whether memory is so scarce that defaults were reduced.
pub fn fit_defaults(raw: &mut RawConfig) -> bool {
    fit_to_host(raw, &resources())
}

/// The number of threads in each pool of a node with these options.
pub(crate) fn threads_per_pool(raw: &RawConfig) -> usize {
    aquifer_settings::threads_per_pool(raw, &resources())
}

fn resources() -> Resources<'static> {
    let open_files = getrlimit(Resource::Nofile).maximum;
    Resources { cores: cores(), memory_bytes: memory_limit(), open_files, drive: &drive }
}

/// Raises the limit of open files to its hard limit. Large logs would take half of the usual 1 024.
pub(crate) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        debug!(%error, "could not raise the limit of open files");
    }
}

/// The number of cores. Unless the environment overrides it, it respects the CPU affinity and the quota of the cgroup (v1 or v2).
fn cores() -> u64 {
    let set = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|threads| threads.parse().ok());
    set.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, NonZero::get) as u64)
}

fn drive(wal_dir: &Path) -> Option<Drive> {
    let wal_dir = std::path::absolute(wal_dir).ok()?;
    let existing = wal_dir.ancestors().find(|directory| directory.exists())?;
    let (space, mirror) = (statvfs(existing).ok()?, wal_dir.join(MIRROR));
    // The operator may have mounted another drive for the mirror log.
    let is_one_drive = statvfs(&mirror).ok().is_none_or(|other| other.f_fsid == space.f_fsid);
    (is_one_drive && statfs(existing).ok()?.f_type != TMPFS).then(|| Drive {
        total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        log_bytes: [log_bytes(&wal_dir), log_bytes(&mirror)],
    })
}

/// The size of the files of the log in a directory.
fn log_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.file_name().to_str().is_some_and(aquifer_wal::is_log_file));
    files.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
}
