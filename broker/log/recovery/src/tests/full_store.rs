//! What a full store costs the newest restore point, and how that is reported.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, RemoveObjects};
use aquifer_objects::StoreFaults;
use aquifer_runtime::TaskGroup;
use aquifer_tier::object_of;
use tokio::time::sleep;

use super::assert_fails;
use super::broker::{BATCH_BYTES, Broker};
use crate::{Recovery, RecoveryParts, RestoreOptions, VerifyOptions};

pub(super) const FULL: fn() -> StoreFaults = || StoreFaults { full: true, ..StoreFaults::default() };

pub(super) fn start_maintenance(broker: &Broker) {
    let streams = &broker.recovery.parts.streams;
    aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
}

fn is_reported(broker: &Broker) -> bool {
    broker.recovery.broken_point(&broker.image()).is_some()
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_the_newest_point_are_deleted_only_from_a_store_that_stays_full() {
    let rejecting = StoreFaults { rejects_writes: true, ..StoreFaults::default() };
    for (faults, minutes, is_freed) in [
        (FULL(), 4, false),
        (FULL(), 6, true),
        (rejecting.clone(), 4, false),
        (rejecting.clone(), 7, true),
        (StoreFaults { rejects_deletions: true, ..rejecting }, 20, false),
        (StoreFaults { refused_per_mille: 1000, ..rejecting }, 20, false),
        (StoreFaults { denied: true, ..rejecting }, 20, false),
    ] {
        let broker = Broker::start().await;
        start_maintenance(&broker);
        let key = broker.upload().await;
        broker.next_point().await;
        broker.backends[0].set_faults(faults.clone());
        broker.delete_topic().await;
        sleep(Duration::from_mins(minutes)).await;
        // Deletions work again before the first write has succeeded.
        broker.backends[0].set_faults(StoreFaults { full: faults.full, ..rejecting });
        sleep(Duration::from_secs(30)).await;
        assert_eq!(broker.stores[0].head(&key).await.is_err(), is_freed, "{minutes} minutes of {faults:?}");
        assert_eq!(is_reported(&broker), is_freed, "{minutes} minutes of {faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_sources_of_a_merge_are_given_up_last_and_the_break_is_reported_until_the_next_point() {
    let broker = Broker::start().await;
    let expired = broker.upload().await;
    let mut sources = Vec::new();
    for _ in 0..40 {
        sources.push(broker.upload().await);
    }
    let point = broker.next_point().await;
    broker.trim(10).await;
    start_maintenance(&broker);
    let source = object_of(&sources[0]).unwrap();
    broker.wait_for(|image| image.is_protected(source)).await;
    broker.backends[0].set_faults(FULL());
    broker.pass_deletion_delay();
    let exists = |key: &String| broker.backends[0].objects().contains_key(key);

    sleep(Duration::from_mins(55)).await;
    assert!(!exists(&expired) && sources.iter().all(exists));
    let report = broker.verify(VerifyOptions::default()).await;
    assert_eq!(report.restore_point_bad_objects.iter().map(|bad| &bad.key).collect::<Vec<_>>(), [&expired]);
    assert_eq!(report.restore_point_affected.iter().map(|it| it.offsets).collect::<Vec<_>>(), [Some((0, 9))]);

    sleep(Duration::from_mins(10)).await;
    assert!(!exists(&sources[0]) && !broker.verify(VerifyOptions::default()).await.is_intact());
    assert!(broker.image().is_point_broken() && broker.image().restore_point().unwrap().id == point);

    broker.backends[0].set_faults(StoreFaults::default());
    broker.next_point().await;
    assert!(!is_reported(&broker) && broker.verify(VerifyOptions::default()).await.is_intact());
}

#[tokio::test(start_paused = true)]
async fn a_new_process_finds_a_break_that_no_one_has_recorded() {
    let broker = Broker::start().await;
    let key = broker.upload().await;
    broker.next_point().await;
    broker.backends[0].set_faults(FULL());
    broker.delete_topic().await;
    broker.stop_recovery().await;
    // An earlier release deletes protected objects in this way.
    let parts = &broker.recovery.parts;
    broker.backends[0].remove(&key);
    parts.metadata.propose(RemoveObjects { objects: vec![object_of(&key).unwrap()] }).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    assert!(!is_reported(&broker));

    let parts = RecoveryParts {
        journal: parts.journal.clone(),
        streams_config: parts.streams_config.clone(),
        streams: parts.streams.clone(),
        metadata: parts.metadata.clone(),
        clock: parts.clock.clone(),
        random: parts.random.clone(),
    };
    let tasks = TaskGroup::new();
    let _restarted = Recovery::start(parts, &tasks);
    broker.wait_for(Image::is_point_broken).await;
}

#[tokio::test(start_paused = true)]
async fn a_verification_reads_the_objects_that_only_the_point_needs() {
    let broker = Broker::start().await;
    let key = broker.upload().await;
    broker.next_point().await;
    broker.damage(&key, BATCH_BYTES / 2).await;
    broker.backends[0].set_faults(FULL());
    broker.delete_topic().await;
    assert!(broker.verify(VerifyOptions::default()).await.is_intact());
    let checksums = VerifyOptions { checksums: true, ..VerifyOptions::default() };
    let report = broker.verify(checksums).await;
    assert_eq!((report.totals.bad_objects, &report.restore_point_bad_objects[0].key), (0, &key));
    assert!(!report.is_intact() && is_reported(&broker));

    broker.backends[0].set_faults(StoreFaults::default());
    broker.next_point().await;
    assert!(broker.verify(checksums).await.is_intact());
}

#[tokio::test(start_paused = true)]
async fn a_restore_finds_a_missing_object_in_the_oldest_of_many_folders() {
    const FOLDERS: usize = 120;
    let broker = Broker::start().await;
    let oldest = broker.upload().await;
    for _ in 0..FOLDERS {
        broker.skip_folder().await;
        broker.upload().await;
    }
    let point = Some(broker.next_point().await);
    let options = || RestoreOptions { point, ..RestoreOptions::default() };
    assert!(broker.plan(options()).await.unwrap().checked_objects > FOLDERS);
    broker.backends[0].remove(&oldest);
    assert_fails(broker.plan(options()).await, &oldest);
}
