//! When a member writes a snapshot, and how much of the log it keeps.
//!
//! ```text
//!   purged | held for nodes that catch up | kept for voters that restart | snapshot | up to one interval | applied
//! ```

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_types::{LogIndex, NodeId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::config::{DISK_RESERVE_BYTES, QuorumConfig, SNAPSHOT_BYTES};
use crate::log::EntrySizes;
use crate::quorum::Quorum;
use crate::snapshot::StoredSnapshot;
use crate::transfer::load_limit;

/// The interval in entries is `snapshot_every` for each such amount of snapshot.
const SNAPSHOT_BYTES_PER_COUNT: u64 = 16 << 20;
/// Holds are overridden when the log exceeds this multiple of [`kept_bytes`].
const MAX_HELD_FACTOR: u64 = 8;
/// The limits of one purge. Raft appends nothing while it purges.
const PURGE_BYTES: u64 = 4 << 20;
const PURGE_ENTRIES: u64 = 1_024;
/// A purge of small entries waits until it can remove this many.
const PURGE_BATCH: u64 = 256;
/// The shortest time between two checks, and thus between two purges.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two checks while no entry is applied.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Decides on snapshots and purges.
pub(crate) struct RetentionPolicy {
    snapshot_every: u64,
    log_keep: u64,
}

impl RetentionPolicy {
    pub(crate) fn new(config: &QuorumConfig) -> Self {
        Self { snapshot_every: config.snapshot_every.max(1), log_keep: config.log_keep }
    }

    /// Whether the log from `snapshot` to `applied` justifies replacing a snapshot of `snapshot_bytes`.
    fn snapshot_is_due(&self, log: &EntrySizes, snapshot: u64, snapshot_bytes: u64, applied: u64) -> bool {
        let entries = self.snapshot_every.saturating_mul((snapshot_bytes / SNAPSHOT_BYTES_PER_COUNT).max(1));
        // A longer interval writes less, but a starting node has more entries to apply.
        let interval = snapshot_bytes.max(SNAPSHOT_BYTES as u64);
        applied.saturating_sub(snapshot) >= entries
            || log.end_of(applied).saturating_sub(log.end_of(snapshot)) >= interval
    }

    /// The last entry that the next purge removes. Some node still needs the entries after `held`.
    fn next_purge(
        &self,
        log: &EntrySizes,
        snapshot: u64,
        snapshot_bytes: u64,
        held: Option<u64>,
    ) -> Option<u64> {
        let (first, kept) = (log.first()?, kept_bytes(snapshot_bytes));
        let by_bytes = log.last_within(log.end_of(snapshot).saturating_sub(kept));
        let mut last = snapshot.checked_sub(self.log_keep).max(by_bytes)?;
        if let Some(held) = held {
            let excess = log.last_within(log.end().saturating_sub(MAX_HELD_FACTOR * kept));
            last = last.min(held.max(excess.unwrap_or(0)));
        }
        let (entries, bytes) = (last.checked_sub(first)? + 1, log.end_of(last) - log.start());
        if entries < PURGE_BATCH.min(self.snapshot_every / 2) && bytes < PURGE_BYTES {
            return None;
        }
        let step = log.last_within(log.start() + PURGE_BYTES).unwrap_or(first);
        Some(last.min(step).min(first + PURGE_ENTRIES - 1))
    }
}

/// The most bytes of log that are kept before the snapshot.
fn kept_bytes(snapshot_bytes: u64) -> u64 {
    (snapshot_bytes / 2).max(SNAPSHOT_BYTES as u64)
}

/// The entries and snapshots that nodes need while they catch up. Each request renews the node's hold. Clones share the holds.
#[derive(Clone, Default)]
pub(crate) struct Holds(Arc<Mutex<BTreeMap<NodeId, Hold>>>);

struct Hold {
    /// The node needs the entries after this one.
    after: LogIndex,
    /// Keeps the file readable when a newer snapshot replaces it.
    snapshot: Option<StoredSnapshot>,
    expires: Instant,
}

impl Holds {
    /// Keeps `snapshot` and the entries after it until `node` has had the time to load the snapshot.
    pub(crate) fn hold_snapshot(&self, node: NodeId, snapshot: &StoredSnapshot) {
        let expires = Instant::now() + load_limit(snapshot.image.bytes);
        self.0
            .lock()
            .insert(node, Hold { after: snapshot.index(), snapshot: Some(snapshot.clone()), expires });
    }

    /// Keeps the entries after entry `after` until the next request of `node`.
    pub(crate) fn hold_log(&self, node: NodeId, after: LogIndex) {
        self.0.lock().insert(node, Hold { after, snapshot: None, expires: Instant::now() + load_limit(0) });
    }

    pub(crate) fn release(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    /// The snapshot that `node` is downloading.
    pub(crate) fn snapshot_of(&self, node: NodeId) -> Option<StoredSnapshot> {
        self.0.lock().get(&node)?.snapshot.clone()
    }

    /// Drops the expired holds, and returns the oldest position that is still held.
    fn oldest(&self) -> Option<LogIndex> {
        let (mut holds, now) = (self.0.lock(), Instant::now());
        holds.retain(|_, hold| hold.expires > now);
        holds.values().map(|hold| hold.after).min()
    }
}

impl Quorum {
    /// Writes snapshots and purges the log until the member stops.
    pub(crate) async fn enforce_retention(self, policy: RetentionPolicy) -> Result<(), Infallible> {
        let enforcing = async {
            let (mut applied, mut warned) = (self.inner().machine.applied(), None);
            loop {
                applied.mark_unchanged();
                let busy = self.check_retention(&policy, &mut warned).await;
                sleep(CHECK_INTERVAL).await;
                if !busy {
                    let _ = timeout(IDLE_INTERVAL, applied.changed()).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.inner().stopped.cancelled() => Ok(()),
            never = enforcing => never,
        }
    }

    /// Starts the snapshot and the purge that are due. Returns whether such work is in progress.
    async fn check_retention(&self, policy: &RetentionPolicy, warned: &mut Option<Instant>) -> bool {
        let (inner, status) = (self.inner(), self.status());
        // Raft learns of a snapshot after it is stored, and purges only entries of a snapshot that it knows.
        let stored = inner.machine.snapshots().current().map_or(0, |stored| stored.index().get());
        let (known, bytes) = (status.snapshot.map_or(0, LogIndex::get), status.snapshot_bytes);
        let (applied, held) =
            (inner.machine.last_applied().map_or(0, |last| last.index), inner.holds.oldest());
        let (due, purge) = inner.log.with_sizes(|log| {
            let purge =
                status.snapshot.and_then(|_| policy.next_purge(log, known, bytes, held.map(LogIndex::get)));
            (policy.snapshot_is_due(log, stored, bytes, applied), purge)
        });
        if let Some(last) = purge {
            debug_assert!(last <= known, "only entries of a stored snapshot are purged");
            // A member that has stopped purges nothing.
            let _ = inner.raft.trigger().purge_log(last).await;
        }
        // A failed write would stop the member. The old snapshot is removed only after the new one is complete.
        let needed = bytes + bytes / 4 + DISK_RESERVE_BYTES / 2;
        match status.free_bytes.filter(|free| *free < needed) {
            _ if !due || inner.machine.snapshots().is_writing() => {}
            None => self.begin_snapshot().await,
            Some(free) if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) => {
                *warned = Some(Instant::now());
                tracing::warn!(
                    free_bytes = free,
                    needed_bytes = needed,
                    "metadata.dir has too little free space for a snapshot, so the metadata log keeps growing; free some space"
                );
            }
            Some(_) => {}
        }
        due || purge.is_some() || stored != known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const POLICY: RetentionPolicy = RetentionPolicy { snapshot_every: 10_000, log_keep: 2_000 };

    fn log(entries: u64, size: usize) -> EntrySizes {
        let mut log = EntrySizes::default();
        (1..=entries).for_each(|index| log.push(index, size));
        log
    }

    /// Purges as far as the policy allows, and returns the first remaining entry.
    fn purge(log: &mut EntrySizes, snapshot: u64, held: Option<u64>) -> u64 {
        while let Some(last) = POLICY.next_purge(log, snapshot, 256 * MIB, held) {
            assert!(log.end_of(last) - log.start() <= PURGE_BYTES);
            log.purge(last);
        }
        log.first().unwrap()
    }

    #[test]
    fn the_snapshot_interval_grows_with_the_snapshot() {
        let due_at =
            |log: &EntrySizes, bytes| (0..).find(|applied| POLICY.snapshot_is_due(log, 0, bytes, *applied));
        let (large, small) = (log(3_000, 1 << 20), log(200_000, 50));
        assert_eq!(
            [MIB, 256 * MIB, 2_048 * MIB].map(|bytes| due_at(&large, bytes)),
            [64, 256, 2_048].map(Some)
        );
        assert_eq!([MIB, 256 * MIB].map(|bytes| due_at(&small, bytes)), [10_000, 160_000].map(Some));
    }

    #[test]
    fn the_log_before_the_snapshot_is_limited_by_entries_and_by_bytes() {
        assert!((7_745..=8_001).contains(&purge(&mut log(10_000, 50), 10_000, None)));
        assert_eq!(purge(&mut log(1_000, 1 << 20), 900, None), 900 - 128 + 1);
    }

    #[test]
    fn held_entries_are_kept_until_the_log_reaches_its_limit() {
        assert_eq!(purge(&mut log(1_000, 1 << 20), 900, Some(100)), 101);
        assert_eq!(purge(&mut log(2_000, 1 << 20), 1_900, Some(100)), 2_000 - 1_024 + 1);
        assert_eq!(
            purge(&mut log(2_000, 1 << 20), 200, Some(0)),
            200 - 128 + 1,
            "only the snapshot's entries go"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_expires() {
        let holds = Holds::default();
        holds.hold_log(NodeId(7), LogIndex(3));
        sleep(load_limit(0) / 2).await;
        holds.hold_log(NodeId(8), LogIndex(5));
        assert_eq!(holds.oldest(), Some(LogIndex(3)));
        sleep(load_limit(0) / 2).await;
        assert_eq!(holds.oldest(), Some(LogIndex(5)));
    }
}
