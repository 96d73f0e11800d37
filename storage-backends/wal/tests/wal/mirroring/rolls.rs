use std::time::Duration;

use aquifer_wal::{CopyOf, Lsn, MirrorError, MirrorStore, open};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Cluster, Host, small};
use crate::machine::IDENTITY;

async fn committed(cluster: &Cluster, lsn: u64) -> bool {
    timeout(Duration::from_secs(60), cluster.wal.committed(Lsn(lsn))).await.is_ok_and(|result| result.is_ok())
}

async fn synced(cluster: &Cluster, lsn: u64) -> bool {
    timeout(Duration::from_secs(60), cluster.wal.synced(Lsn(lsn))).await.is_ok_and(|result| result.is_ok())
}

#[tokio::test(start_paused = true)]
async fn a_record_is_synced_locally_without_its_mirrors_and_stays_synced_after_a_roll() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.hosts.iter().for_each(|host| host.wire.stick());
    cluster.append(100);
    assert!(synced(&cluster, 1).await, "our own disk has it");
    assert!(!committed(&cluster, 1).await, "nobody else has");
    cluster.append(100);
    assert!(synced(&cluster, 2).await, "nor does it wait for the mirrors of what came before");
    assert_eq!((cluster.wal.usage().committed, cluster.wal.usage().synced), (Lsn(1), Lsn(3)));
    cluster.hosts[0].strike(false);
    cluster.roll().await;
    cluster.append(100);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.wal.usage().synced, Lsn(3), "all is in the segment that was closed");
    assert!(!committed(&cluster, 1).await);
    cluster.hosts[1].strike(false);
    cluster.roll().await;
    assert!(synced(&cluster, 3).await && committed(&cluster, 3).await);
    cluster.note_acknowledged();
    assert_eq!(cluster.acknowledged, 4, "each once, in order");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_segment_syncs_its_in_flight_records_and_later_ones_wait_for_the_roll() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.hosts.iter().for_each(|host| host.wire.stick());
    cluster.append(100);
    tokio::task::yield_now().await;
    cluster.wal.freeze().await.expect("alive");
    assert!(synced(&cluster, 1).await, "it was issued before");
    cluster.append(100);
    assert!(!synced(&cluster, 2).await, "nothing is issued any more");
    cluster.hosts.iter_mut().for_each(|host| host.strike(false));
    cluster.roll().await;
    assert!(synced(&cluster, 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_mirrored_log_fails_when_its_disk_hangs() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.disk.set_latency_ms(3_600_000);
    cluster.append(100);
    let silent = Instant::now();
    let died = cluster.wal.died().await;
    assert!(died.to_string().contains("a disk write has not completed"), "{died}");
    assert_eq!(silent.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_local_sync_fails_when_the_log_is_fenced() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.wal.freeze().await.expect("alive");
    cluster.append(100);
    let wal = cluster.wal.clone();
    let mut waiting = Box::pin(wal.synced(Lsn(1)));
    assert!(timeout(Duration::from_millis(50), &mut waiting).await.is_err());
    cluster.wal.fence("another one goes on");
    assert!(waiting.await.is_err());
    assert!(cluster.wal.synced(Lsn(1)).await.is_err());
    assert!(cluster.wal.synced(Lsn(0)).await.is_ok(), "what synced, synced");
}

/// Closing must not use up the shutdown timeout, because other components must stop too.
#[tokio::test(start_paused = true)]
async fn closing_does_not_wait_for_a_mirror_that_is_already_slow() {
    let mut cluster = Cluster::new(5, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.hosts[0].wire.stick();
    cluster.append(100);
    // Long enough for the mirror to be marked slow. The test does not roll the segment.
    sleep(Duration::from_secs(2)).await;
    let closed = timeout(Duration::from_secs(2), cluster.wal.close()).await.expect("soon");
    assert!(closed.is_err(), "not all of it was acknowledged");
    assert_eq!(cluster.wal.usage().synced, Lsn(2), "our own copy has it");
    cluster.note_acknowledged();
    assert_eq!(cluster.acknowledged, 1);
}

#[tokio::test(start_paused = true)]
async fn closing_during_an_unfinished_roll_fails_quickly() {
    let mut cluster = Cluster::new(6, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.wal.freeze().await.expect("alive");
    cluster.append(100);
    let closed = timeout(Duration::from_secs(2), cluster.wal.close()).await.expect("soon");
    assert!(closed.is_err(), "not all of it was written");
}

#[tokio::test(start_paused = true)]
async fn each_consecutive_roll_closes_the_segment_of_the_previous_roll() {
    let mut cluster = Cluster::new(3_467_011_259_857_472_296, 2, 2).await;
    for round in 0..5_u64 {
        // Bytes in flight delay the start of the segment.
        cluster.append(3_000);
        cluster.roll().await;
        let ended: Vec<u64> =
            cluster.segments.iter().filter(|(_, listed)| listed.end.is_some()).map(|(id, _)| *id).collect();
        assert_eq!(ended, (0..=round).map(|n| 10 + 10 * n).collect::<Vec<_>>());
    }
    let last = cluster.wal.usage().appended.0 - 1;
    assert!(committed(&cluster, last).await);
}

#[tokio::test(start_paused = true)]
async fn a_record_is_acknowledged_when_every_member_has_it() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(5_000);
    assert!(committed(&cluster, 0).await);
    cluster.note_acknowledged();
    for host in [0, 1] {
        let found = cluster.recover(&[host], 100).await.expect("one copy is enough");
        cluster.check(&found);
        assert_eq!(found.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_three_copies_commit_a_record_if_two_are_required() {
    let mut cluster = Cluster::new(1, 2, 2).await;
    cluster.hosts[0].wire.stick();
    cluster.append(5_000);
    assert!(committed(&cluster, 0).await);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_member_is_detected_and_a_roll_excludes_it() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.hosts[0].wire.stick();
    let began = Instant::now();
    cluster.append(100);
    let mut health = cluster.wal.mirror_health();
    let ailing = health.wait_for(|health| !health.is_healthy()).await.expect("alive").clone();
    assert_eq!(ailing.slow[0], cluster.hosts[0].member());
    assert!((Duration::from_millis(300)..Duration::from_millis(400)).contains(&began.elapsed()));
    assert_eq!(cluster.wal.usage().committed, Lsn(1), "nothing is acknowledged by fewer");
    cluster.hosts[0].strike(false);
    cluster.roll().await;
    assert!(committed(&cluster, 1).await, "it was sent again");
    cluster.note_acknowledged();
    let found = cluster.recover(&[1], 100).await.expect("one copy is enough");
    cluster.check(&found);
}

#[tokio::test(start_paused = true)]
async fn no_mirror_is_marked_as_slow_if_all_disks_are_slow() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    let disks: Vec<_> = cluster.hosts.iter().map(|host| &host.disk).chain([&cluster.disk]).cloned().collect();
    let mut health = cluster.wal.mirror_health();
    // The disks become slower and slower.
    for (lsn, latency_ms) in [100, 200, 400, 800].into_iter().flat_map(|ms| [ms; 20]).enumerate() {
        disks.iter().for_each(|disk| disk.set_latency_ms(latency_ms));
        cluster.append(100);
        tokio::select! {
            done = committed(&cluster, lsn as u64) => assert!(done),
            slow = health.wait_for(|health| !health.is_healthy()) => panic!("with {latency_ms} ms: {slow:?}"),
        }
    }
}

/// Appends a record, and returns whether a mirror counted as slow before the record was committed.
async fn finds_a_slow_mirror(cluster: &mut Cluster) -> bool {
    let (mut health, lsn) = (cluster.wal.mirror_health(), cluster.wal.usage().appended.0);
    cluster.append(100);
    tokio::select! {
        biased;
        _ = health.wait_for(|health| !health.is_healthy()) => true,
        _ = committed(cluster, lsn) => false,
    }
}

#[tokio::test(start_paused = true)]
async fn no_mirror_is_marked_as_slow_if_the_links_to_all_are_congested() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    assert!(!finds_a_slow_mirror(&mut cluster).await);
    for latencies_ms in [[400, 700], [900, 100], [100, 1_200]] {
        cluster.hosts.iter().zip(latencies_ms).for_each(|(host, ms)| host.wire.set_latency_ms(ms));
        assert!(!finds_a_slow_mirror(&mut cluster).await, "{latencies_ms:?}");
    }
    cluster.hosts[0].wire.stick();
    assert!(finds_a_slow_mirror(&mut cluster).await, "a dead mirror is still replaced");
}

#[tokio::test(start_paused = true)]
async fn a_ring_full_of_small_segments_rolls_again_once_something_is_trimmed() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    let mut last = 0;
    loop {
        cluster.append(100);
        if !committed(&cluster, last).await {
            break;
        }
        last += 1;
        assert!(last < 100, "each segment begins with a file, and there are few");
        cluster.roll().await;
    }
    cluster.trim(255);
    assert!(committed(&cluster, last).await, "the trim is told although nothing is committed");
    cluster.note_acknowledged();
    let found = cluster.recover(&[0, 1], 1_000).await.expect("both answer");
    cluster.check(&found);
    cluster.disk.crash();
    let disk = cluster.disk.attach().expect("the process is dead");
    open(small(), disk, IDENTITY).await.expect("nothing of this is corruption");
}

#[tokio::test(start_paused = true)]
async fn rolls_that_outpace_uploads_use_extra_files_and_release_them_later() {
    const FILES: u64 = 16;
    let mut cluster = Cluster::new(1, 3, 2).await;
    for last in 0..FILES + FILES / 2 {
        cluster.append(100);
        assert!(committed(&cluster, last).await, "roll {last} has a file");
        cluster.roll().await;
    }
    cluster.append(100);
    assert!(committed(&cluster, FILES + FILES / 2).await);
    assert!(cluster.wal.usage().files_percent > 100, "{:?}", cluster.wal.usage());
    cluster.trim(255);
    cluster.append(100);
    sleep(Duration::from_secs(1)).await;
    cluster.note_acknowledged();
    let found = cluster.recover(&[0, 1], 1_000).await.expect("both answer");
    cluster.check(&found);
    cluster.disk.kill();
    let disk = cluster.disk.attach().expect("the process is dead");
    let bytes: u64 = disk.list().await.expect("it works").iter().map(|file| file.length).sum();
    assert!(bytes <= small().capacity_bytes + (1 << 20), "{bytes} bytes are left of the files");
    open(small(), disk, IDENTITY).await.expect("nothing of this is corruption");
}

#[tokio::test(start_paused = true)]
async fn in_flight_records_of_a_segment_without_mirrors_are_committed_in_the_next_one() {
    let mut cluster = Cluster::new(275_276_888_756_179, 2, 2).await;
    cluster.hosts.iter_mut().for_each(|host| host.strike(false));
    cluster.append(65_496);
    cluster.roll().await;
    cluster.roll().await;
    cluster.append(0);
    assert!(committed(&cluster, 1).await);
    cluster.note_acknowledged();
    assert_eq!(cluster.acknowledged, 2, "both, in order");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_acknowledged_while_frozen() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    cluster.wal.freeze().await.expect("alive");
    cluster.append(100);
    assert!(!committed(&cluster, 1).await);
    assert_eq!(cluster.wal.usage().committed, Lsn(1));
    cluster.roll().await;
    assert!(committed(&cluster, 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_sealed_copy_never_grows() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    cluster.append(100);
    assert!(committed(&cluster, 0).await);
    let store = cluster.hosts[0].store.clone().expect("up");
    let of = CopyOf { segment: 10, owner: IDENTITY.owner, disk: cluster.hosts[0].id };
    let tail = store.seal(of, 50).await.expect("sealed");
    assert_eq!(tail.end, Lsn(1));
    cluster.append(100);
    assert!(!committed(&cluster, 1).await);
    cluster.hosts[0].strike(true);
    cluster.hosts[0].start(0).await.expect("starts");
    let store = cluster.hosts[0].store.clone().expect("up");
    assert_eq!(store.seal(of, 60).await.expect("sealed").end, Lsn(1));
    assert!(matches!(store.seal(of, 55).await, Err(MirrorError::OldEpoch { promised: 60, .. })));
    assert!(matches!(store.begin(of), Err(MirrorError::Sealed { .. })));
    let elsewhere = CopyOf { disk: 5, ..of };
    assert!(matches!(store.seal(elsewhere, 70).await, Err(MirrorError::OtherDisk { .. })));
}

/// Trims committed records, as uploads do, until all records are committed.
async fn catch_up(cluster: &mut Cluster) {
    for _ in 0..200 {
        sleep(Duration::from_millis(10)).await;
        cluster.trim(255);
        if cluster.wal.usage().committed == cluster.wal.usage().appended {
            return;
        }
    }
    panic!("it is full for good: {:?}", cluster.wal.usage());
}

#[tokio::test(start_paused = true)]
async fn records_queued_while_frozen_fit_although_the_roll_wastes_space() {
    for filled in (0..60).step_by(3) {
        let mut cluster = Cluster::new(1, 1, 0).await;
        for lsn in 0..filled {
            cluster.append(60_000);
            assert!(committed(&cluster, lsn).await);
        }
        for _ in 0..2 {
            cluster.wal.freeze().await.expect("the disk works");
            let mut known = None;
            while known != Some(cluster.wal.usage().appended) {
                known = Some(cluster.wal.usage().appended);
                cluster.append(60_000);
            }
            cluster.roll().await;
        }
        catch_up(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_larger_than_the_window_of_a_returning_member_is_committed_in_parts() {
    let mut cluster = Cluster::new(1, 2, 1).await;
    cluster.hosts[0].strike(false);
    cluster.roll().await;
    cluster.wal.freeze().await.expect("the disk works");
    (0..40).for_each(|_| cluster.append(60_000));
    cluster.hosts[0].start(0).await.expect("starts");
    cluster.roll().await;
    catch_up(&mut cluster).await;
    assert_eq!(cluster.wal.usage().committed, Lsn(40));
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_fills_a_window_ends_with_a_whole_record() {
    let mut cluster = Cluster::new(1, 1, 1).await;
    cluster.hosts[0].strike(false);
    // The window is smaller than the maximum frame.
    cluster.hosts[0].segments = 12;
    cluster.hosts[0].start(0).await.expect("starts");
    cluster.wal.freeze().await.expect("the disk works");
    (0..40).for_each(|_| cluster.append(60_000));
    cluster.roll().await;
    catch_up(&mut cluster).await;
    assert_eq!(cluster.wal.usage().committed, Lsn(40));
}

#[tokio::test(start_paused = true)]
async fn a_window_of_any_size_has_space_for_every_trim_notice() {
    for segments in 3..24 {
        let mut cluster = Cluster::new(1, 1, 1).await;
        cluster.hosts[0].strike(false);
        cluster.roll().await;
        (0..30).for_each(|_| cluster.append(50_000));
        assert!(committed(&cluster, 29).await);
        cluster.hosts[0].segments = segments;
        cluster.hosts[0].start(0).await.expect("starts");
        cluster.wal.freeze().await.expect("the disk works");
        (0..20).for_each(|_| cluster.append(50_000));
        cluster.roll().await;
        // The log's files are freed one by one, and each trim is recorded in a frame that the member stores.
        for _ in 0..60 {
            sleep(Duration::from_millis(10)).await;
            cluster.trim(20);
        }
        catch_up(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_of_almost_a_whole_window_fits_once_earlier_records_are_trimmed() {
    let mut cluster = Cluster::new(1, 2, 1).await;
    (0..4).for_each(|_| cluster.append(50_000));
    assert!(committed(&cluster, 3).await);
    sleep(Duration::from_secs(1)).await;
    cluster.trim(255);
    cluster.append(850_000);
    assert_eq!(cluster.wal.usage().appended, Lsn(4), "the mirror does not know of the trim yet");
    sleep(Duration::from_millis(50)).await;
    cluster.append(850_000);
    assert!(committed(&cluster, 4).await, "{:?}", cluster.wal.usage());
}

/// An idle owner whose frames remain on a mirror, and a busy owner that uses the same mirror and owns its
/// host.
async fn resting_and_busy(frames: u64, bytes: usize) -> (Cluster, Cluster, MirrorStore) {
    let mut resting = Cluster::new(1, 2, 1).await;
    for lsn in 0..frames {
        resting.append(bytes);
        assert!(committed(&resting, lsn).await);
    }
    let store = resting.hosts[0].store.clone().expect("up");
    let mut busy = Cluster::new(2, 2, 0).await;
    busy.hosts.push(std::mem::replace(&mut resting.hosts[0], Host::new(9, 1, 0).await));
    busy.index_from(500);
    busy.roll().await;
    (resting, busy, store)
}

#[tokio::test(start_paused = true)]
async fn a_mirror_reuses_its_log_many_times_while_one_segment_is_idle() {
    // With many small frames, rewriting two of them for each new large frame would be too slow.
    let (mut resting, mut busy, store) = resting_and_busy(100, 100).await;
    let mut last = 0;
    for round in 0..400 {
        // One record at a time at first, and then several in flight.
        let records = if round < 200 { 1 } else { 6 };
        (0..records).for_each(|_| busy.append(60_000));
        last += records;
        assert!(committed(&busy, last - 1).await, "round {round}: {:?}", store.usage());
        busy.trim(255);
        sleep(Duration::from_millis(5)).await;
    }
    assert!(store.usage().appended > Lsn(400));
    resting.note_acknowledged();
    std::mem::swap(&mut busy.hosts[0], &mut resting.hosts[0]);
    let found = resting.recover(&[0], 1_000).await.expect("one copy is enough");
    resting.check(&found);
}

/// A second copy of recent frames would take the space that the next frames need.
#[tokio::test(start_paused = true)]
async fn a_mirror_that_rewrites_many_small_frames_leaves_recent_frames_in_place() {
    let (_resting, mut busy, store) = resting_and_busy(100, 100).await;
    let mut first_recent = None;
    for lsn in 0..32 {
        let usage = store.usage();
        if first_recent.is_none() {
            busy.trim(255);
            first_recent = (usage.used_bytes > usage.capacity_bytes / 2).then_some(usage.appended);
        }
        busy.append(60_000);
        assert!(committed(&busy, lsn).await);
        sleep(Duration::from_millis(100)).await;
        if store.usage().trimmed >= Lsn(100) {
            break;
        }
    }
    let (trimmed, first_recent) = (store.usage().trimmed, first_recent.expect("the log was half full"));
    assert!(trimmed >= Lsn(100), "the old frames were not rewritten: {:?}", store.usage());
    // A frame that only announces the owner's last trim may precede the first recent record.
    assert!(trimmed.0 <= first_recent.0 + 1, "the entries from {first_recent} to {trimmed} were rewritten");
}

/// Repeated bursts exceed the log's capacity, while it also holds an idle owner's frames.
#[tokio::test(start_paused = true)]
async fn a_mirror_that_was_full_takes_frames_again() {
    let (resting, mut busy, store) = resting_and_busy(80, 5_000).await;
    let mut refused = 0;
    for round in 0..100 {
        (0..15).for_each(|_| busy.append(60_000));
        let last = busy.wal.usage().appended.0 - 1;
        let mut tries = 0;
        while !committed(&busy, last).await {
            tries += 1;
            assert!(tries < 4, "round {round}: {:?}", store.usage());
            busy.trim(255);
            busy.roll().await;
            let newest = *busy.segments.keys().next_back().expect("it has one");
            store.retain(|segment| segment >= newest || resting.segments.contains_key(&segment));
        }
        refused += tries;
        busy.trim(255);
        sleep(Duration::from_millis(5)).await;
    }
    assert!(refused > 0, "it was never full: let more come at once");
}
