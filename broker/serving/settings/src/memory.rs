//! Scales the memory budgets to the memory that is available to the process.
//!
//! With at least [`FULL_BYTES`], no budget is reduced. With less, the budgets that are not set shrink in proportion to the
//! memory above [`FIXED_BYTES`], so that a node in a small cgroup is slowed by its own limits instead of being killed by the kernel.

use aquifer_options::{Kind, Options, options, ours};

use super::known;
use super::problems::Problems;
use super::raw::RawConfig;

/// The name of the option that limits a node's memory.
pub const LIMIT: &str = "memory.limit.bytes";

options! {
    /// What the process may use.
    pub(super) struct MemoryOptions {
        /// Memory available to this node. Defaults to the limit of its memory cgroup or to the machine's memory, whichever is lower.
        /// Below 1 GiB, the node reduces the defaults of `wal.unoffloaded.max.bytes`, `store.offload.bytes`,
        /// `store.*.bytes.in.flight`, `memory.fetch.bytes`, `cache.log.bytes`, `cache.block.bytes`,
        /// `log.cleaner.dedupe.buffer.size`, `table.memory.bytes` and `store.merge.min.uploads`, and logs the reduced values at startup. Above 2 GiB,
        /// a broker with at least 4 cores raises the defaults of its caches, buffers and logs, and can then use more than half of
        /// this memory. Set this option on a host that also runs other services. It is not a hard limit.
        limit: Option<i64> = ours(LIMIT, Kind::Bytes { min: 256 << 20, max: i64::MAX }),
    }
}

/// With this much memory, every budget keeps its default. It covers full load with a store that does not keep up.
const FULL_BYTES: i64 = 1 << 30;
/// The memory that a node needs beyond its budgets: code, quorum, threads, and requests that are being read.
const FIXED_BYTES: i64 = 192 << 20;
const MIB: i64 = 1 << 20;

/// The budgets that shrink with the limit. Request memory does not, because a request of the maximum size must fit.
const BUDGETS: [&str; 10] = [
    "wal.unoffloaded.max.bytes",
    "store.offload.bytes",
    "store.upload.bytes.in.flight",
    "store.background.bytes.in.flight",
    "store.download.bytes.in.flight",
    "memory.fetch.bytes",
    "cache.log.bytes",
    "cache.block.bytes",
    "log.cleaner.dedupe.buffer.size",
    "table.memory.bytes",
];

/// A merge reads up to twice this many objects at a time, and buffers about 1 MiB for each outside the budgets above.
const MERGED_UPLOADS: &str = "store.merge.min.uploads";
/// Merges of fewer uploads would rewrite each record too often.
const FEWEST_MERGED_UPLOADS: i64 = 8;

/// Scales the budgets to `memory.limit.bytes`, or else to the system's limit `found`. Returns whether the limit is less than the
/// defaults need. An invalid value is reported later, when the options are validated.
pub(super) fn fit(raw: &mut RawConfig, found: Option<u64>) -> bool {
    let set =
        MemoryOptions::read(&raw.validated(&mut Problems::default())).ok().and_then(|options| options.limit);
    let found = found.and_then(|bytes| i64::try_from(bytes).ok());
    let Some(limit) = set.or(found).filter(|limit| *limit < FULL_BYTES) else { return false };
    let share = (limit - FIXED_BYTES).max(0) as f64 / (FULL_BYTES - FIXED_BYTES) as f64;
    let mut fitted = Vec::new();
    for name in BUDGETS {
        if raw.get(name).is_some() {
            continue;
        }
        let default: i64 = raw.value(name).expect("a budget has a default");
        let bytes = at_least_its_bound(name, (default as f64 * share) as i64 / MIB * MIB);
        fitted.push(format!("{name}={bytes}"));
        raw.fit(name, bytes.to_string());
    }
    if raw.get(MERGED_UPLOADS).is_none() {
        let default: i64 = raw.value(MERGED_UPLOADS).expect("the option has a default");
        let uploads = ((default as f64 * share) as i64).max(FEWEST_MERGED_UPLOADS);
        fitted.push(format!("{MERGED_UPLOADS}={uploads}"));
        raw.fit(MERGED_UPLOADS, uploads.to_string());
    }
    let from = if set.is_some() { LIMIT } else { "the cgroup limit or the machine's memory" };
    raw.notice(format!(
        "memory is limited to {} MiB ({from}), so these defaults are reduced: {}",
        limit / MIB,
        fitted.join(", ")
    ));
    true
}

/// Divides the system's memory limit `found` among `nodes` nodes on this machine. Each gets at least the option's minimum.
pub fn share(found: u64, nodes: u32) -> u64 {
    let share = i64::try_from(found / u64::from(nodes.max(1))).unwrap_or(i64::MAX);
    at_least_its_bound(LIMIT, share).unsigned_abs()
}

fn at_least_its_bound(name: &str, bytes: i64) -> i64 {
    let kind = known::find(name).expect("a budget is an option").kind;
    let Kind::Bytes { min, .. } = kind else { unreachable!("{name} is in bytes") };
    bytes.max(min)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOME: [&str; 2] = ["wal.unoffloaded.max.bytes", "cache.log.bytes"];

    fn budgets(sets: &[&str], found: Option<u64>) -> Vec<i64> {
        let mut raw = RawConfig::default();
        sets.iter().for_each(|set| raw.set(set));
        let scarce = fit(&mut raw, found);
        assert_eq!(scarce, !raw.notices().is_empty());
        let number = |name| raw.value(name).expect("valid");
        SOME.map(number).into()
    }

    #[test]
    fn with_enough_memory_budgets_have_their_defaults() {
        assert_eq!(budgets(&[], None), [256 * MIB, 32 * MIB]);
        assert_eq!(budgets(&[], Some(1 << 30)), [256 * MIB, 32 * MIB]);
    }

    #[test]
    fn with_less_memory_budgets_shrink_but_not_below_their_minimum() {
        assert_eq!(budgets(&[], Some(512 << 20)), [98 * MIB, 12 * MIB]);
        assert_eq!(budgets(&[], Some(100 << 20)), [16 * MIB, MIB]);
    }

    #[test]
    fn with_less_memory_a_merge_reads_fewer_objects() {
        for (mib, expected) in [(1024, 32), (512, 12), (256, 8)] {
            let mut raw = RawConfig::default();
            fit(&mut raw, Some(mib << 20));
            let uploads: i64 = raw.value(MERGED_UPLOADS).expect("valid");
            assert_eq!(uploads, expected, "with {mib} MiB");
        }
    }

    #[test]
    fn explicit_options_override_the_detected_memory() {
        let sets = ["wal.unoffloaded.max.bytes=200MiB"];
        assert_eq!(budgets(&sets, Some(512 << 20)), [200 * MIB, 12 * MIB]);
        let sets = ["memory.limit.bytes=512MiB"];
        assert_eq!(
            budgets(&sets, Some(8 << 30)),
            [98 * MIB, 12 * MIB],
            "the option goes before what was found"
        );
    }

    #[test]
    fn nodes_on_one_machine_share_its_memory() {
        assert_eq!(share(24 << 30, 3), 8 << 30);
        assert_eq!(share(1 << 30, 3), (1 << 30) / 3);
        assert_eq!(share(512 << 20, 3), 256 << 20, "less is no valid limit");
    }
}
