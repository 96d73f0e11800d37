use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use futures::stream;
use uuid::Uuid;

use super::*;
use crate::Excerpt;

const MIB: u64 = 1 << 20;
const FIRST: Key = Key::Whole(ObjectId(1));
const SECOND: Key = Key::Whole(ObjectId(2));

fn disk(seed: u64) -> SimulatedDisk {
    SimulatedDisk::new(seed, SimulatedFaults::default())
}

async fn open(disk: &SimulatedDisk, size_bytes: u64) -> SpoolFiles {
    let config = SpoolConfig { size_bytes: Some(size_bytes), free_bytes: 16 * MIB, ..SpoolConfig::default() };
    let config = config.with_reserve_for(MIB);
    SpoolFiles::open(&config, disk.attach().unwrap(), ClusterId(Uuid::from_u128(1))).await.unwrap()
}

fn object(bytes: u64) -> Bytes {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

async fn put(files: &SpoolFiles, key: Key, object: Bytes) -> Result<(), FileError> {
    put_with(files, key, object, Quota::Ordinary).await
}

async fn put_with(files: &SpoolFiles, key: Key, object: Bytes, quota: Quota) -> Result<(), FileError> {
    let content = Excerpt::whole(vec![object]).into_content();
    files.reserve(key, content.length, quota).await?.write(stream::iter(content.parts).map(Ok)).await
}

#[tokio::test(start_paused = true)]
async fn after_a_power_cut_a_copy_is_complete_or_absent() {
    let (written, mut outcomes) = (object(3 * MIB), [0, 0]);
    for seed in 0..12 {
        let disk = disk(seed);
        let files = open(&disk, 8 * MIB).await;
        let limit = std::time::Duration::from_millis(seed);
        let is_answered = tokio::time::timeout(limit, put(&files, FIRST, written.clone())).await.is_ok();
        disk.crash();
        let files = open(&disk, 8 * MIB).await;
        match files.read(FIRST, &(0..3 * MIB)).await {
            Ok(read) => assert!(read == written, "seed {seed}"),
            Err(FileError::Missing) if !is_answered => assert!(disk.files().is_empty(), "seed {seed}"),
            Err(error) => panic!("seed {seed}: {error}"),
        }
        outcomes[usize::from(is_answered)] += 1;
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn the_size_limit_applies_to_objects_but_not_to_excerpts() {
    let files = open(&disk(1), 3 * MIB).await;
    put(&files, FIRST, object(2 * MIB)).await.unwrap();
    let refused = put(&files, SECOND, object(2 * MIB)).await.unwrap_err();
    assert!(refused.to_string().contains("wal.spool.size"), "{refused}");
    put(&files, Key::Excerpt(ObjectId(2)), object(2 * MIB)).await.unwrap();
    files.discard(FIRST).await;
    files.retain_excerpts(|_| false).await;
    assert_eq!(files.used_bytes(), 0);
    put(&files, SECOND, object(2 * MIB)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_part_of_the_file_system_stays_free() {
    let disk = disk(1);
    disk.set_capacity(17 * MIB);
    let files = open(&disk, 64 * MIB).await;
    assert_eq!(files.room_bytes().await.unwrap(), MIB);
    assert!(matches!(put(&files, FIRST, object(2 * MIB)).await, Err(FileError::DiskFull { .. })));
    assert_eq!(files.room_bytes().await.unwrap(), 0, "too little for what waits");
    disk.set_capacity(20 * MIB);
    assert_eq!(files.room_bytes().await.unwrap(), 4 * MIB);
}

#[tokio::test(start_paused = true)]
async fn a_truncated_or_oversized_copy_leaves_no_file() {
    let disk = disk(1);
    let files = open(&disk, 8 * MIB).await;
    for sent in [99, 101] {
        let file = files.reserve(FIRST, 100, Quota::Ordinary).await.unwrap();
        let written = file.write(stream::iter([Ok(object(sent))])).await;
        assert!(matches!(written, Err(FileError::Cut(_))), "{written:?}");
        assert_eq!((files.used_bytes(), disk.files().len()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_copy_does_not_count_until_it_is_written_again() {
    let disk = disk(1);
    let files = open(&disk, 8 * MIB).await;
    put(&files, FIRST, object(MIB)).await.unwrap();
    let used_bytes = files.used_bytes();
    disk.rot(&FIRST.to_string(), MIB / 2, 1);
    assert!(matches!(files.read(FIRST, &(0..MIB)).await, Err(FileError::Damaged(_))));
    assert!(!files.has(FIRST));
    assert_eq!(files.read(FIRST, &(0..100)).await.unwrap(), object(100), "its other pages are served");
    put(&files, FIRST, object(MIB)).await.unwrap();
    assert!(files.has(FIRST) && files.read(FIRST, &(0..MIB)).await.is_ok());
    assert_eq!(files.used_bytes(), used_bytes);
}

#[tokio::test(start_paused = true)]
async fn a_full_spool_has_a_bounded_reserve() {
    let files = open(&disk(1), 3 * MIB).await;
    put(&files, FIRST, object(2 * MIB)).await.unwrap();
    assert!(matches!(put(&files, SECOND, object(3 * MIB)).await, Err(FileError::Full { .. })));
    put_with(&files, SECOND, object(3 * MIB), Quota::Reserve).await.unwrap();
    let third = put_with(&files, Key::Whole(ObjectId(3)), object(3 * MIB), Quota::Reserve).await;
    assert!(matches!(third, Err(FileError::Full { .. })), "{third:?}");

    let switched_off = open(&disk(2), 0).await;
    assert!(put_with(&switched_off, FIRST, object(100), Quota::Reserve).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_reserve_uses_a_part_of_the_space_that_stays_free() {
    let disk = disk(1);
    disk.set_capacity(7 * MIB);
    let files = open(&disk, 64 * MIB).await;
    assert!(matches!(put(&files, FIRST, object(2 * MIB)).await, Err(FileError::DiskFull { .. })));
    put_with(&files, FIRST, object(2 * MIB), Quota::Reserve).await.unwrap();
    let second = put_with(&files, SECOND, object(2 * MIB), Quota::Reserve).await;
    assert!(matches!(second, Err(FileError::DiskFull { .. })), "{second:?}");
}

#[tokio::test(start_paused = true)]
async fn excerpts_are_listed_in_pages() {
    let files = open(&disk(1), 8 * MIB).await;
    for key in [FIRST, Key::Excerpt(ObjectId(2)), Key::Excerpt(ObjectId(5)), Key::Excerpt(ObjectId(6))] {
        put(&files, key, object(100)).await.unwrap();
    }
    assert_eq!(files.excerpts(ObjectId(0), 2), [ObjectId(2), ObjectId(5)]);
    assert_eq!(files.excerpts(ObjectId(5), 2), [ObjectId(6)]);
}

#[tokio::test(start_paused = true)]
async fn the_background_check_finds_damage_that_no_read_has_met_and_reports_the_disk() {
    let (disk, directory) = (disk(1), tempfile::tempdir().unwrap());
    let report = aquifer_runtime::DamageReport::of(directory.path());
    let config = SpoolConfig { damage_report: Some(report.clone()), ..SpoolConfig::default() };
    let files = SpoolFiles::open(&config, disk.attach().unwrap(), ClusterId(Uuid::nil())).await.unwrap();
    let keys = [FIRST, SECOND, Key::Excerpt(ObjectId(1)), Key::Excerpt(ObjectId(2))];
    for key in keys {
        put(&files, key, object(MIB)).await.unwrap();
    }
    let mut checking = pin!(files.keep_checking());
    let hour = std::time::Duration::from_secs(3_600);
    tokio::time::timeout(hour, &mut checking).await.unwrap_err();
    assert_eq!((keys.map(|key| files.has(key)), report.latest()), ([true; 4], None));

    disk.rot(&FIRST.to_string(), MIB + 80, 1);
    files.0.disk.remove(&SECOND.to_string()).await.unwrap();
    disk.rot(&keys[2].to_string(), 9, 1);
    tokio::time::timeout(hour, &mut checking).await.unwrap_err();
    assert_eq!(keys.map(|key| files.has(key)), [false, false, false, true]);
    assert!(report.latest().unwrap().ends_with("has damaged files"));
}
