//! Pins the stored values to the encoding of earlier releases, for upgrades and rollbacks.

use std::sync::Arc;

use aquifer_image::{Image, encode_snapshot};
use aquifer_runtime::{OnEnd, TaskGroup};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftLogStorageExt as _};

use super::backend::{LogBackend as _, StateKey};
use super::{MemoryStorage, RaftLog, entry};
use crate::raft::{SnapshotMeta, Vote};
use crate::samples::{
    WIDE_ID, assert_lines, at, entries, joint_membership, line, membership_with_learner, snapshot_meta,
    wide_log_id,
};
use crate::snapshot::{Contents, SnapshotPlace as _, Snapshots};

const VALUES: &str = include_str!("../../tests/stored/0.5.0/values.txt");

/// Stores each value of the hard state, and reads it after a restart.
async fn hard_state() -> Vec<String> {
    let backend = Arc::new(MemoryStorage::new().open());
    let reopen = || RaftLog::open(backend.clone()).unwrap();
    let stored = |name, key| line(name, &backend.state(key).unwrap().unwrap());
    let (mut log, sync) = reopen();
    TaskGroup::new().spawn("sync", OnEnd::Continue, sync);
    let mut lines = Vec::new();
    for (name, vote) in [("vote", Vote::new(3, 7)), ("leader", Vote::new_committed(10_000_001, WIDE_ID))] {
        log.save_vote(&vote).await.unwrap();
        assert_eq!(reopen().0.read_vote().await.unwrap(), Some(vote));
        lines.push(stored(name, StateKey::Vote));
    }
    log.blocking_append(entries(joint_membership())).await.unwrap();
    log.purge(at(4)).await.unwrap();
    assert_eq!(reopen().0.get_log_state().await.unwrap().last_purged_log_id, Some(at(4)));
    lines.push(stored("purged", StateKey::Purged));
    log.save_committed(Some(wide_log_id())).await.unwrap();
    assert_eq!(reopen().0.read_committed().await.unwrap(), Some(wide_log_id()));
    lines.push(stored("committed", StateKey::Committed));
    lines
}

fn log_entries() -> Vec<String> {
    let mut all = entries(joint_membership());
    all.extend(entries(membership_with_learner()).pop());
    let lines = ["blank", "command", "joint", "learner"].into_iter().zip(all).map(|(name, written)| {
        let bytes = entry::encode(&written);
        let read = entry::decode(written.log_id.index, bytes.clone()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{written:?}"));
        line(name, &bytes)
    });
    lines.collect()
}

/// The bytes of a snapshot's file before the image, whose format has its own samples.
fn snapshot_header(name: &str, meta: &SnapshotMeta) -> String {
    let place = Arc::new(MemoryStorage::new().open());
    let reopen = || Snapshots::open(place.clone(), "test".as_ref()).unwrap();
    let image = encode_snapshot(&Image::new());
    reopen().0.store(meta, image.clone().into()).unwrap();
    assert_eq!(reopen().1.unwrap().0, *meta);
    let Some((_, Contents::Memory(file))) = place.load().unwrap() else { panic!("no snapshot in memory") };
    line(name, &file[..file.len() - image.len() - size_of::<u32>()])
}

#[tokio::test]
async fn stored_values_equal_those_of_release_0_5_0() {
    let mut lines = hard_state().await;
    lines.extend(log_entries());
    lines.extend([
        snapshot_header("snapshot-empty", &SnapshotMeta::default()),
        snapshot_header("snapshot-joint", &snapshot_meta(at(7), joint_membership())),
        snapshot_header("snapshot-learner", &snapshot_meta(wide_log_id(), membership_with_learner())),
    ]);
    assert_lines(&lines, VALUES);
}
