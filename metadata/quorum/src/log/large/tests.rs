use aquifer_image::{Level, TrimStreams};
use aquifer_types::{BrokerEpoch, NodeId, StreamId};
use openraft::EntryPayload;
use openraft::testing::blank_ent;
use tempfile::TempDir;

use super::*;
use crate::log::{MemoryStorage, RaftLog};
use crate::raft::{Proposal, TypeConfig};

/// Real files of one write each, and a backend that can crash.
struct Disk(TempDir, MemoryStorage);

impl Disk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap(), MemoryStorage::new())
    }

    fn restart(&self) -> LargeEntries {
        self.1.crash();
        LargeEntries::open(Arc::new(self.1.open()), self.0.path().join("large"), 1).unwrap()
    }

    fn files(&self) -> usize {
        fs::read_dir(self.0.path().join("large")).map_or(0, Iterator::count)
    }
}

fn append(log: &LargeEntries, index: u64, streams: usize, level: Level) -> (u64, Vec<u8>) {
    let trims = vec![(StreamId(1), index); streams];
    let command = TrimStreams { node: NodeId(1), broker_epoch: BrokerEpoch(1), now_ms: 0, trims };
    let mut entry = blank_ent::<TypeConfig>(1, 7, index);
    entry.payload = EntryPayload::Normal(Proposal::at(Arc::new(command.into()), level));
    let stored = (index, entry::encode(&entry));
    log.write(WriteBatch { put: vec![stored.clone()], ..WriteBatch::default() }).unwrap();
    stored
}

fn append_large(log: &LargeEntries, index: u64) -> (u64, Vec<u8>) {
    append(log, index, 2_000, Level::THROUGHPUT)
}

#[test]
fn small_entries_and_those_of_earlier_levels_stay_in_the_backend() {
    let disk = Disk::new();
    let log = disk.restart();
    let written = [append(&log, 0, 2_000, Level::RECOVERY), append(&log, 1, 10, Level::THROUGHPUT)];
    assert_eq!((log.inner.entries(0..2).unwrap(), disk.files()), (written.to_vec(), 0));
}

#[test]
fn no_write_reaches_the_backend_before_an_earlier_entry_is_durable() {
    let disk = Disk::new();
    let log = disk.restart();
    let synced = append_large(&log, 0);
    log.sync().unwrap();
    let reference = [&[0x81][..], &[0; 16], &(synced.1.len() as u64).to_be_bytes()].concat();
    assert_eq!(log.inner.entries(0..1).unwrap(), [(0, reference)]);
    append_large(&log, 1);
    append(&log, 2, 1, Level::THROUGHPUT);
    // sled flushes whenever it likes.
    log.inner.sync().unwrap();
    let log = disk.restart();
    assert_eq!((log.entries(0..3).unwrap(), disk.files()), (vec![synced], 1));
    let unsynced = [append_large(&log, 1), append(&log, 2, 1, Level::THROUGHPUT)];
    assert_eq!(log.entries(1..3).unwrap(), unsynced);
}

#[test]
fn a_file_is_deleted_when_its_purge_is_durable() {
    let disk = Disk::new();
    let log = disk.restart();
    let written = [0, 1, 2, 3].map(|index| append_large(&log, index));
    log.sync().unwrap();
    let purge = || WriteBatch { remove: 0..2, put: Vec::new(), state: vec![(StateKey::Purged, vec![1])] };
    log.write(purge()).unwrap();
    log.write(WriteBatch { remove: 2..4, ..WriteBatch::default() }).unwrap();
    append(&log, 2, 3_000, Level::THROUGHPUT);
    let log = disk.restart();
    assert_eq!(log.entries(0..4).unwrap(), written);
    log.write(purge()).and_then(|()| log.sync()).unwrap();
    assert_eq!((disk.files(), disk.restart().entries(0..4).unwrap()), (2, written[2..].to_vec()));
}

#[test]
fn a_failed_sync_of_a_file_is_final_even_if_a_reader_saw_it() {
    let disk = Disk::new();
    let log = disk.restart();
    append_large(&log, 0);
    let real = log.state.lock().deferred[0].1.replace(Arc::new(File::open("/dev/null").unwrap()));
    log.entries(0..1).unwrap_err();
    log.state.lock().deferred[0].1 = real;
    log.sync().unwrap_err();
}

#[test]
fn a_damaged_or_missing_file_is_reported_at_the_opening() {
    let disk = Disk::new();
    let log = disk.restart();
    append_large(&log, 0);
    log.sync().unwrap();
    let error = || RaftLog::open(Arc::new(disk.restart())).err().unwrap().to_string();
    File::options().write(true).open(log.path(0)).unwrap().write_all_at(b"x", 5_000).unwrap();
    assert_eq!(error(), "entry 0 has a checksum mismatch");
    fs::remove_file(log.path(0)).unwrap();
    assert!(error().starts_with("could not read entry 0 from "), "{}", error());
}
