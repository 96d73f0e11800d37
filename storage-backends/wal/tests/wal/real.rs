//! The log on the real engines.

use std::path::Path;

use aquifer_disk::{DiskOptions, Engine};
use aquifer_runtime::TaskGroup;
use aquifer_wal::{Lsn, Wal, WalConfig};

use crate::machine::{IDENTITY, record, tags};

async fn assert_wraps_around_and_recovers(engine: Engine) {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    // The log writes a closing frame, which announces the last trim, only if no idle frame has followed the last record.
    let idle_frame = std::time::Duration::from_secs(600);
    let config = WalConfig { capacity_bytes: 8 << 20, idle_frame, ..WalConfig::default() };
    let begin = async |path: &Path, segment: u64| {
        let disk = aquifer_disk::open(path, &DiskOptions { engine, ..DiskOptions::default() })
            .await
            .expect("the disk opens");
        let mut opened = aquifer_wal::open(config.clone(), disk, IDENTITY).await.expect("the log opens");
        let recovered = std::mem::take(&mut opened.recovered);
        let tasks = TaskGroup::new();
        let wal: Wal<u64> = opened.start(segment, |_: &mut Vec<u64>| {}, &tasks).await.expect("starts");
        (recovered, wal, tasks)
    };
    let (recovered, wal, tasks) = begin(directory.path(), 1).await;
    assert!(recovered.segments.is_empty());
    // Three times the capacity, several records in flight at any time.
    for tag in 0..240 {
        let lsn = wal.append(record(tag, 100_000), tag).expect("appended");
        if tag % 8 == 7 {
            wal.committed(lsn).await.expect("durable");
            wal.trim(lsn);
        }
    }
    drop(wal);
    tasks.shutdown(std::time::Duration::from_secs(60)).await.expect("ends");
    let (recovered, wal, tasks) = begin(directory.path(), 2).await;
    assert_eq!(tags(&recovered), [239]);
    assert_eq!(recovered.segments[0].records[0].1, record(239, 100_000));
    wal.close().await.expect("closes");
    tasks.shutdown(std::time::Duration::from_secs(60)).await.expect("ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs io_uring and O_DIRECT"]
async fn a_log_on_io_uring_wraps_around_and_recovers() {
    assert_wraps_around_and_recovers(Engine::Uring).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_on_threads_wraps_around_and_recovers() {
    assert_wraps_around_and_recovers(Engine::Threads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_leftover_file_does_not_prevent_a_start() {
    for (segment, file) in [(1, "identity"), (2, "ring-00000099.zeroing")] {
        // Use a new directory each time, because the previous disk holds its lock until its thread exits.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        std::fs::write(directory.path().join(file), "").expect("written");
        let disk =
            aquifer_disk::open(directory.path(), &DiskOptions::default()).await.expect("the disk opens");
        let config = WalConfig { capacity_bytes: 8 << 20, ..WalConfig::default() };
        let opened = aquifer_wal::open(config, disk, IDENTITY).await.expect("the log opens");
        let tasks = TaskGroup::new();
        let wal: Wal<u64> = opened.start(segment, |_: &mut Vec<u64>| {}, &tasks).await.expect("starts");
        let lsn = wal.append(record(segment, 100), segment).expect("appended");
        wal.committed(lsn).await.expect("durable");
        wal.close().await.expect("closes");
        tasks.shutdown(std::time::Duration::from_secs(60)).await.expect("ends");
    }
}

/// A scrub creates files while others are zeroed and renamed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrubs_replace_files_while_others_are_renamed() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let open = async || {
        let disk =
            aquifer_disk::open(directory.path(), &DiskOptions::default()).await.expect("the disk opens");
        let config = WalConfig { capacity_bytes: 8 << 20, ..WalConfig::default() };
        aquifer_wal::open(config, disk, IDENTITY).await.expect("the log opens")
    };
    let tasks = TaskGroup::new();
    let wal: Wal<u64> = open().await.start(1, |_: &mut Vec<u64>| {}, &tasks).await.expect("starts");
    for tag in 0..100 {
        let lsn = wal.append(record(tag, 1_000_000), tag).expect("appended");
        wal.committed(lsn).await.expect("durable");
        wal.trim(Lsn(lsn.0 + 1));
        wal.scrub().await.expect("scrubbed");
    }
    let lsn = wal.append(record(100, 100), 100).expect("appended");
    wal.committed(lsn).await.expect("durable");
    drop(wal);
    tasks.shutdown(std::time::Duration::from_secs(60)).await.expect("ends");
    assert_eq!(tags(&open().await.recovered), [100]);
}
