//! Sectors that the drive cannot read.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_wal::{Completeness, CopyOf, Lsn, Needed, OpenError, SalvagedCopy, intact_copies, salvage};
use tokio::time::sleep;

use crate::machine::{IDENTITY, Machine, tag, tags};
use crate::recovery::{FIRST_FILE, FRAME, corruption};
use crate::witness::crashed;

const ERROR: &str = "simulated I/O error";

#[tokio::test(start_paused = true)]
async fn an_unreadable_block_without_needed_records_is_reported_and_costs_nothing() {
    let places =
        [("ring-00000002.wal", 0), (FIRST_FILE, 20), ("identity", 0), ("identity", 1), ("witness", 0)];
    for (file, block) in places {
        let mut machine = crashed(0).await;
        machine.disk.fail_reads(file, block * FRAME, 1);
        let opened = machine.open().await.expect(file);
        let finding = opened.damage.clone().expect(file);
        assert!(finding.contains(file) && finding.contains(ERROR), "{finding}");
        let (recovered, node) = machine.start_opened(opened).await;
        assert_eq!((tags(&recovered), recovered.incomplete), (Vec::from_iter(0..10), false), "{file}");
        assert_eq!(node.write(10, 1_000).await, Lsn(10));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_frame_is_damage_and_the_frames_around_it_are_salvaged() {
    let machine = crashed(0).await;
    machine.disk.fail_reads(FIRST_FILE, 5 * FRAME, 1);
    let error = machine.open().await.expect_err("a record is lost");
    assert!(error.is_damage() && error.finding().contains(ERROR), "{error}");
    let wanted = [CopyOf { segment: 10, owner: IDENTITY.owner, disk: IDENTITY.disk }];
    let copies = salvage(&machine.disk.attach().expect("free"), &wanted).await.expect("listed");
    assert_eq!(copies[&10].tail.end, Lsn(4));
    assert!(copies[&10].tail.commit >= Lsn(9), "later frames show what is missing");
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_passes_an_unreadable_frame_only_if_it_was_uploaded() {
    for (offloaded, is_lost) in [(4, true), (5, false)] {
        let mut machine = crashed(offloaded).await;
        machine.config.only_copy = true;
        machine.disk.fail_reads(FIRST_FILE, 5 * FRAME, 1);
        match is_lost {
            true => assert_eq!(corruption(&machine).await.unrecoverable, Some(6)),
            false => assert_eq!(tags(&machine.start().await.0), Vec::from_iter(5..10)),
        }
    }
}

/// The crash precedes both the witness and the empty frame that would show the last record. That record ends in the middle of its
/// file, or is the first one of the next file.
#[tokio::test(start_paused = true)]
async fn an_unreadable_block_is_never_the_end_of_the_log() {
    for (records, bytes, file, block) in
        [(3, 1_000, FIRST_FILE, 3), (3, 6_000, FIRST_FILE, 6), (32, 1_000, "ring-00000002.wal", 0)]
    {
        let mut machine = Machine::new(1);
        let (_, node) = machine.start().await;
        for tag in 0..records {
            node.write(tag, bytes).await;
        }
        machine.disk.crash();
        machine.disk.fail_reads(file, block * FRAME, 1);
        assert!(corruption(&machine).await.cause.contains("the end of the WAL is unreadable"));

        machine.config.only_copy = true;
        machine.config.accept_loss = Some(corruption(&machine).await.at);
        let (recovered, node) = machine.start().await;
        assert_eq!(tags(&recovered), Vec::from_iter(0..records - 1));
        node.close().await;
        machine.config.accept_loss = None;
        if file != FIRST_FILE {
            // The new segment has written the sector, so a real drive has replaced it.
            machine.disk.set_file(file, machine.disk.file(file));
        }
        machine.open().await.expect("the loss stays accepted");
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_with_too_many_unreadable_blocks_is_damaged() {
    let mut machine = Machine::new(1);
    (machine.config.capacity_bytes, machine.config.file_bytes) = (16 << 20, Some(4 << 20));
    machine.start().await.1.close().await;
    machine.disk.fail_reads(FIRST_FILE, FRAME, 3 << 20);
    let error = machine.open().await.expect_err("the drive is failing");
    assert!(matches!(error, OpenError::Unreadable(_)) && error.is_damage(), "{error}");
}

/// The second copy was on an earlier disk.
async fn intact(machine: &Machine) -> Result<BTreeMap<u64, SalvagedCopy>, OpenError> {
    let wanted =
        [(10, IDENTITY.disk), (9, 0)].map(|(segment, disk)| CopyOf { segment, owner: IDENTITY.owner, disk });
    intact_copies(&machine.disk.attach().expect("free"), IDENTITY, &wanted, &Needed::default()).await
}

#[tokio::test(start_paused = true)]
async fn a_rejected_log_is_intact_once_its_read_errors_have_ended() {
    for (file, position, length) in [
        (FIRST_FILE, 0, 1),
        (FIRST_FILE, 5 * FRAME, 1),
        (FIRST_FILE, 10 * FRAME, 1),
        ("identity", 0, 2 * FRAME),
    ] {
        let machine = crashed(0).await;
        machine.disk.fail_reads(file, position, length);
        assert!(machine.open().await.expect_err(file).has_read_error());
        assert!(intact(&machine).await.expect_err(file).has_read_error());

        machine.disk.end_read_errors();
        let mut copies = intact(&machine).await.expect("readable");
        let copy = copies.remove(&10).expect("found");
        assert_eq!((copy.tail.end, copy.tail.completeness), (Lsn(10), Completeness::Recovered));
        assert!(copy.records.expect("an own copy").iter().map(|(_, record)| tag(record)).eq(0..10));
        assert!(copies.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_has_lost_its_end_never_becomes_intact() {
    let machine = crashed(0).await;
    machine.disk.overwrite(FIRST_FILE, 8 * FRAME, &vec![0; 8 * FRAME as usize]);
    let error = intact(&machine).await.expect_err("the witness shows the loss");
    assert!(error.is_damage() && !error.has_read_error(), "{error}");
    machine.disk.fail_reads("witness", 0, 1);
    assert!(intact(&machine).await.expect_err("the evidence is unreadable").has_read_error());
}

#[tokio::test(start_paused = true)]
async fn a_brief_read_error_is_reported_and_costs_nothing() {
    let machine = crashed(0).await;
    machine.disk.fail_reads("identity", 0, 2 * FRAME);
    let recovery = async {
        sleep(Duration::from_millis(100)).await;
        machine.disk.end_read_errors();
    };
    let opened = tokio::join!(machine.open(), recovery).0.expect("the read was repeated");
    assert!(opened.damage.expect("a finding").contains(ERROR));
}
