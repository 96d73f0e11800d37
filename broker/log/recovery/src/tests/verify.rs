use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::broker::{BATCH_BYTES, Broker, TOPIC, batch};
use crate::{AffectedRange, VerifyOptions};

fn affected(first: u64, last: u64) -> AffectedRange {
    AffectedRange { topic: TOPIC.to_owned(), is_deleted: false, partition: 0, offsets: Some((first, last)) }
}

#[tokio::test(start_paused = true)]
async fn a_listing_finds_missing_objects_and_checksums_also_find_damaged_ones() {
    let broker = Broker::start().await;
    let [missing, damaged, _] = [broker.upload().await, broker.upload().await, broker.upload().await];
    broker.backends[0].remove(&missing);
    broker.damage(&damaged, BATCH_BYTES / 2).await;

    let listed = broker.verify(VerifyOptions::default()).await;
    assert_eq!((listed.totals.checked_objects, listed.totals.bad_objects), (3, 1));
    assert_eq!(listed.affected, [affected(0, 9)]);
    let read = broker.verify(VerifyOptions { checksums: true, bytes_per_second: None }).await;
    assert_eq!(read.bad_objects.iter().map(|bad| &bad.key).collect::<Vec<_>>(), [&missing, &damaged]);
    assert_eq!(read.affected, [affected(0, 19)]);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_discards_only_the_named_objects_that_are_still_missing() {
    let broker = Broker::start().await;
    let [missing, damaged, unnamed] = [broker.upload().await, broker.upload().await, broker.upload().await];
    let intact = broker.upload().await;
    broker.backends[0].remove(&missing);
    broker.backends[0].remove(&unnamed);
    broker.damage(&damaged, BATCH_BYTES / 2).await;
    let accept = async |keys: &[String]| broker.recovery.accept_loss(keys, |it| vec![batch(it, 0)]).await;

    let lost = accept(&[missing, damaged, intact]).await.unwrap();
    assert_eq!((lost.len(), lost[0].offsets.clone()), (1, 0..10));
    assert_eq!(broker.verify(VerifyOptions::default()).await.affected, [affected(20, 29)]);

    broker.backends[0].substitute(|_| false);
    assert!(accept(&[unnamed]).await.is_err(), "the store may not be mounted");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_is_remembered_until_it_is_repaired_or_discarded() {
    let broker = Broker::start().await;
    let [lost, repaired, _] = [broker.upload().await, broker.upload().await, broker.upload().await];
    let remembered = async || {
        timeout(Duration::from_secs(40), broker.recovery.recheck_damaged_objects()).await.unwrap_err();
        let objects = broker.recovery.parts.streams.tier().cold.damaged_objects();
        objects.into_iter().map(aquifer_tier::object_key).collect::<Vec<_>>()
    };
    broker.damage(&lost, BATCH_BYTES / 2).await;
    broker.damage(&repaired, BATCH_BYTES / 2).await;
    broker.verify(VerifyOptions { checksums: true, bytes_per_second: None }).await;
    broker.verify(VerifyOptions::default()).await;
    assert_eq!(remembered().await, [&*lost, &*repaired]);

    // The second inversion restores the byte.
    broker.damage(&repaired, BATCH_BYTES / 2).await;
    assert_eq!(remembered().await, [&*lost]);
    broker.backends[0].remove(&lost);
    broker.recovery.accept_loss(&[lost], |it| vec![batch(it, 0)]).await.unwrap();
    assert!(remembered().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn checksum_reads_keep_to_the_rate_limit() {
    let broker = Broker::start().await;
    for _ in 0..4 {
        broker.upload().await;
    }
    let (began, bytes_per_second) = (Instant::now(), Some(BATCH_BYTES as u64));
    assert!(broker.verify(VerifyOptions { checksums: true, bytes_per_second }).await.is_intact());
    assert!(began.elapsed() >= Duration::from_secs(4), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_missing_restore_point_is_reported() {
    let broker = Broker::start().await;
    let point = broker.next_point().await;
    assert!(broker.verify(VerifyOptions::default()).await.is_intact());
    broker.backends[0].remove(&broker.point_key(point));
    let report = broker.verify(VerifyOptions::default()).await;
    assert_eq!(report.restore_point_problem, Some(format!("restore point {point} is missing")));
}

#[tokio::test(start_paused = true)]
async fn periodic_listings_do_not_scan_more_delete_markers_as_the_cluster_ages() {
    let broker = Broker::start().await;
    let mut scanned = Vec::new();
    for _ in 0..3 {
        let before = broker.backends[0].traffic().scanned_markers;
        tokio::time::sleep(std::time::Duration::from_secs(3600)).await;
        scanned.push(broker.backends[0].traffic().scanned_markers - before);
    }
    assert!(scanned[1] > 0 && scanned[2] < scanned[1] * 11 / 10, "markers per hour: {scanned:?}");
}
