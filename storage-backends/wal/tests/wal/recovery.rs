//! The recovery table of the module `recovery`, row by row.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use aquifer_wal::{Corruption, LossPoint, LostRange, Lsn, Needed, OpenError, Verdict};

use crate::machine::{Machine, flat, record, tag, tags};
use tokio::time::{sleep, timeout};

pub(crate) const FIRST_FILE: &str = "ring-00000001.wal";
pub(crate) const FRAME: u64 = 4096;

/// A log of ten records with a frame each (from frame 1 on: frame 0 only begins the segment), gracefully closed.
pub(crate) async fn ten_frames() -> Machine {
    let mut machine = Machine::new(1);
    let (_, node) = machine.start().await;
    for tag in 0..10 {
        node.write(tag, 1_000).await;
    }
    node.close().await;
    machine
}

pub(crate) async fn corruption(machine: &Machine) -> Corruption {
    match machine.open().await.expect_err("damaged") {
        OpenError::Corrupt(corruption) => *corruption,
        other => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn damage_in_the_middle_is_refused_with_its_position_and_the_lost_offsets() {
    let machine = ten_frames().await;
    machine.disk.rot(FIRST_FILE, 4 * FRAME + 500, 3);
    let corruption = corruption(&machine).await;
    assert!(corruption.path.ends_with(FIRST_FILE));
    assert_eq!(corruption.position, 4 * FRAME);
    assert_eq!(corruption.at, LossPoint { segment: 10, sequence: 4 });
    assert_eq!(corruption.lost, [LostRange { stream: 0, first: Some(10), end: Some(20) }]);
    let text = corruption.to_string();
    for part in ["ring-00000001.wal", "byte 16384", "segment 10, frame 4", "stream 0 offsets 10..20", "=10:4"]
    {
        assert!(text.contains(part), "'{part}' is not in: {text}");
    }
}

/// The log also retains offloaded records for a while, and may be larger than memory.
#[tokio::test(start_paused = true)]
async fn only_needed_records_are_recovered_but_all_count_towards_the_usage() {
    let mut machine = ten_frames().await;
    let all = machine.open().await.expect("whole").recovered;
    // Streams 0 to 2 have three or four records of ten offsets each. Stream 0 is partly needed, stream 1 is
    // not needed, and stream 2 is deleted.
    machine.config.needed = Needed { from: HashMap::from([(0, 20), (1, 30)]), known_below: 3 };
    let (recovered, node) = machine.start().await;
    let found: Vec<_> =
        recovered.segments[0].records.iter().map(|(lsn, record)| (lsn.0, tag(record))).collect();
    assert_eq!(found, [(6, 6), (9, 9)]);
    assert_eq!((recovered.segments[0].end, all.segments[0].end), (Lsn(10), Lsn(10)));
    assert_eq!(node.wal.usage().unoffloaded_bytes, 10_000);
    assert_eq!(node.write(10, 1_000).await, Lsn(10));
}

/// The newest segment has a single file, which only its first frame identifies.
#[tokio::test(start_paused = true)]
async fn a_segment_whose_beginning_is_damaged_is_not_mistaken_for_an_absent_one() {
    let mut machine = ten_frames().await;
    assert!(!machine.open().await.expect("whole").recovered.incomplete);
    machine.disk.rot(FIRST_FILE, 60, 1);
    let corruption = corruption(&machine).await;
    assert_eq!((corruption.position, corruption.at), (0, LossPoint { segment: 10, sequence: 0 }));
    machine.config.accept_loss = Some(corruption.at);
    let (recovered, node) = machine.start().await;
    assert_eq!(tags(&recovered).len(), 10, "the first frame has no records");
    assert!(node.write(10, 1_000).await >= Lsn(10), "no LSN is given out twice");
}

#[tokio::test(start_paused = true)]
async fn a_trim_early_in_a_segment_whose_beginning_is_damaged_does_not_hide_its_later_records() {
    // The search for frames after a damaged one covers this many blocks.
    const SEARCHED: u64 = (10 << 20) / FRAME;
    let mut machine = Machine::new(1);
    (machine.config.capacity_bytes, machine.config.file_bytes) = (48 << 20, Some(12 << 20));
    // The first segment is in a smaller file, because those of the full size are still being prepared.
    for tag in 0..2 {
        let (_, node) = machine.start().await;
        node.write(tag, 1_000).await;
        sleep(Duration::from_secs(5)).await;
        node.close().await;
    }
    let (_, node) = machine.start().await;
    for tag in 2..SEARCHED {
        node.write(tag, 1_000).await;
    }
    node.wal.trim(Lsn(SEARCHED));
    node.wal.announce_trim().await.expect("open");
    sleep(Duration::from_secs(1)).await;
    node.write(SEARCHED, 1_000).await;
    node.close().await;
    machine.disk.rot("ring-00000003.wal", 60, 1);
    assert_eq!(corruption(&machine).await.at, LossPoint { segment: 30, sequence: 0 });
}

#[tokio::test(start_paused = true)]
async fn the_empty_frame_of_a_scrub_does_not_replace_the_one_that_protects_the_last_record() {
    let mut machine = Machine::new(1);
    let (_, node) = machine.start().await;
    sleep(Duration::from_secs(1)).await;
    machine.disk.set_latency_ms(50);
    node.append(0, 1_000);
    sleep(Duration::from_millis(1)).await;
    assert!(timeout(Duration::from_millis(1), node.wal.scrub()).await.is_err());
    node.close().await;
    machine.disk.rot(FIRST_FILE, FRAME + 300, 1);
    assert_eq!(corruption(&machine).await.at.sequence, 1);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_header_and_a_damaged_padding_are_noticed_too() {
    for at in [3 * FRAME + 60, 3 * FRAME + 4000] {
        let machine = ten_frames().await;
        machine.disk.rot(FIRST_FILE, at, 1);
        assert_eq!(corruption(&machine).await.at.sequence, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_record_is_protected_by_the_empty_frame_after_it() {
    let mut machine = Machine::new(1);
    let (_, node) = machine.start().await;
    node.write(0, 1_000).await;
    sleep(Duration::from_millis(50)).await;
    machine.disk.crash();
    machine.disk.rot(FIRST_FILE, FRAME + 300, 1);
    assert_eq!(corruption(&machine).await.lost, [LostRange { stream: 0, first: Some(0), end: Some(10) }]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_file_is_noticed() {
    let mut machine = Machine::new(2);
    let (_, node) = machine.start().await;
    for tag in 0..50 {
        node.write(tag, 10_000).await;
    }
    node.close().await;
    for file in ["ring-00000001.wal", "ring-00000002.wal"] {
        let disk = machine.disk.attach().expect("free");
        disk.rename(file, "elsewhere").await.expect("renamed");
        drop(disk);
        corruption(&machine).await;
        machine.disk.attach().expect("free").rename("elsewhere", file).await.expect("renamed");
    }
    assert_eq!(tags(&machine.open().await.expect("all is back").recovered).len(), 50);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_recovers_the_records_before_it_and_the_log_continues() {
    let mut machine = ten_frames().await;
    machine.disk.rot(FIRST_FILE, 4 * FRAME + 500, 3);
    machine.config.accept_loss = Some(LossPoint { segment: 10, sequence: 5 });
    corruption(&machine).await;
    machine.config.accept_loss = Some(LossPoint { segment: 10, sequence: 4 });
    let (recovered, node) = machine.start().await;
    assert_eq!(tags(&recovered), [0, 1, 2]);
    assert_eq!(recovered.segments[0].verdict, Verdict::LossAccepted);
    let lsn = node.write(10, 1_000).await;
    assert!(lsn >= Lsn(10), "no LSN is given out twice: {lsn}");
    // The prefix is offloaded.
    node.wal.trim(lsn);
    node.close().await;
    machine.config.accept_loss = None;
    assert_eq!(tags(&machine.start().await.0), [10]);
}

#[tokio::test(start_paused = true)]
async fn a_log_of_which_nothing_is_needed_opens_with_any_damage() {
    let mut machine = ten_frames().await;
    machine.disk.rot(FIRST_FILE, 4 * FRAME + 500, 3);
    corruption(&machine).await;
    machine.config.disposable = true;
    let (recovered, node) = machine.start().await;
    assert_eq!(tags(&recovered), [0, 1, 2]);
    assert!(node.write(10, 1_000).await >= Lsn(10), "no LSN is given out twice");
}

#[tokio::test(start_paused = true)]
async fn damage_to_trimmed_records_is_harmless() {
    let mut machine = Machine::new(3);
    let (_, node) = machine.start().await;
    // Three files, and the beginning of a fourth.
    for tag in 0..35 {
        let lsn = node.write(tag, 10_000).await;
        node.wal.trim(lsn);
    }
    node.close().await;
    let before = machine.disk.bytes(FIRST_FILE, 0, 4096);
    assert_ne!(before, [0; 4096]);
    machine.disk.rot(FIRST_FILE, 0, 100_000);
    assert_eq!(tags(&machine.start().await.0), [34]);
}

#[tokio::test(start_paused = true)]
async fn clean_torn_and_damaged_ends_are_distinguished() {
    let mut verdicts = BTreeSet::new();
    for seed in 0..30 {
        let mut machine = Machine::new(seed);
        let (_, node) = machine.start().await;
        node.write(0, 100).await;
        for tag in 1..12 {
            node.append(tag, 60_000 + 10 * seed as usize);
        }
        sleep(Duration::from_millis(seed % 5)).await;
        machine.disk.crash();
        let (recovered, _) = machine.start().await;
        verdicts.insert(format!("{:?}", recovered.segments[0].verdict));
        for (lsn, found) in flat(&recovered).into_iter().skip(1) {
            assert_eq!(found, record(lsn.0, 60_000 + 10 * seed as usize));
        }
    }
    assert_eq!(verdicts.into_iter().collect::<Vec<_>>(), ["Clean", "DamagedLast", "Torn"]);
}

/// A record that was in flight at a crash may be recovered and served. It must then never disappear.
#[tokio::test(start_paused = true)]
async fn damage_to_a_record_that_was_recovered_once_is_reported_as_corruption() {
    let mut shown_again = 0;
    for seed in 0..40 {
        let mut machine = Machine::new(seed);
        let (_, node) = machine.start().await;
        node.append(0, 1_000);
        sleep(Duration::from_millis(1)).await;
        machine.disk.crash();
        let (recovered, node) = machine.start().await;
        let shown = tags(&recovered);
        drop(node);
        machine.disk.crash();
        machine.disk.rot(FIRST_FILE, FRAME + 300, 1);
        if shown.is_empty() {
            machine.open().await.expect("nobody saw it");
        } else {
            shown_again += 1;
            assert_eq!(corruption(&machine).await.at, LossPoint { segment: 10, sequence: 1 });
        }
    }
    assert!((5..35).contains(&shown_again), "{shown_again}");
}
