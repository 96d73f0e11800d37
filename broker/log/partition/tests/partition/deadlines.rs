//! Compaction of topics with an erasure deadline.

use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{FeatureChange, FeatureUpdate, Level, UpdateFeatures};
use aquifer_partition::{Obstacle, OffsetSpec, Partition, PartitionsConfig};
use aquifer_record::{BatchBuilder, Compression, EndMarker, NewRecord};

use crate::batches::{append_admitted, consume_committed, produce};
use crate::compaction::{COMPACT, compact, found, read, write};
use crate::machine::{Machine, NODE, Node, START_MS};

const ERASED: (&str, &str) = ("erase.max.delay.ms", "60000");
const MAX_LAG: (&str, &str) = ("max.compaction.lag.ms", "5000");

/// Whether the only partition has unexamined records, whether it has tombstones, and its obstacle.
fn backlog(node: &Node) -> (bool, bool, Option<Obstacle>) {
    let [only] = node.partitions.compaction_backlogs().try_into().unwrap();
    (only.is_unexamined, only.has_tombstones, only.obstacle)
}

async fn round_after(ms: i64, machine: &Machine, node: &Node) -> usize {
    node.streams.flush().await.unwrap();
    machine.hand.advance(ms);
    node.partitions.apply_compaction().await
}

async fn begin_transaction(node: &Node, partition: &Partition) {
    let mut builder = BatchBuilder::new(Compression::None).producer(1, 0, 0).transactional();
    builder.push(NewRecord { timestamp_ms: START_MS, key: Some(b"open"), value: Some(b"1"), headers: &[] });
    append_admitted(node, partition, builder.build()).await;
}

#[tokio::test]
async fn tombstones_of_an_idle_partition_expire_after_a_restart() {
    // The long value makes the partition too large for a group.
    for value in ["1".to_owned(), "1".repeat(100_000)] {
        let mut machine = Machine::new(301).await;
        machine.streams.upload_bytes = 1 << 20;
        let node = machine.start().await;
        let partition = node.create("t", 1, &[&COMPACT[..], &[ERASED]].concat()).await;
        assert_eq!(backlog(&node), (false, false, None));
        write(&partition, &[("a", Some("1")), ("a", None), ("b", Some(&value))]).await;
        write(&partition, &[("last", None)]).await;
        assert_eq!(backlog(&node), (true, false, None), "records in the WAL count");
        assert_eq!(round_after(10, &machine, &node).await, 1);
        drop(partition);

        let (node, compacted) = compact(&machine, node).await;
        assert_eq!((compacted, backlog(&node)), (0, (false, true, None)), "the new leader knows the expiry");
        assert_eq!(round_after(989, &machine, &node).await, 0);
        assert_eq!(read(&node.get("t"), 0).await.len(), 3);
        assert_eq!(round_after(1, &machine, &node).await, 1);
        assert_eq!(read(&node.get("t"), 0).await, [found(2, "b", Some(&value))]);
        assert_eq!(backlog(&node), (false, false, None));

        let (node, compacted) = compact(&machine, node).await;
        assert_eq!((compacted, node.get("t").high_watermark()), (0, 4));
        assert_eq!(read(&node.get("t"), 3).await, []);
    }
}

#[tokio::test]
async fn a_new_deadline_finds_earlier_tombstones_and_only_a_configured_one_removes_the_last_record() {
    let machine = Machine::new(302).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    write(&partition, &[("a", None), ("last", None)]).await;
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(
        round_after(9_000, &machine, &node).await,
        0,
        "as in Kafka, tombstones wait for further records"
    );

    node.set("t", MAX_LAG.0, MAX_LAG.1).await;
    assert_eq!(backlog(&node), (true, false, None));
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(read(&partition, 0).await, [found(1, "last", None)]);
    assert_eq!(backlog(&node), (false, true, Some(Obstacle::LastRecord)));
    assert_eq!(round_after(9_000, &machine, &node).await, 0);

    node.set("t", ERASED.0, ERASED.1).await;
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!((read(&partition, 0).await, backlog(&node)), (vec![], (false, false, None)));
    assert_eq!(partition.list_offset(OffsetSpec::Earliest, false, None).await.unwrap().offset, 2);
}

#[tokio::test]
async fn the_search_for_earlier_tombstones_leaves_rounds_short() {
    let mut machine = Machine::new(306).await;
    machine.streams.upload_bytes = 1 << 20;
    let node = machine.start().await;
    node.create("t", 3, &COMPACT).await;
    for partition in node.partitions.open() {
        write(&partition, &[("a", Some(&"1".repeat(100_000)))]).await;
    }
    assert_eq!(round_after(10, &machine, &node).await, 3);
    node.set("t", ERASED.0, ERASED.1).await;
    for expected in [2, 1, 0] {
        assert_eq!(round_after(10, &machine, &node).await, expected);
    }
}

#[tokio::test]
async fn an_open_transaction_is_reported_and_holds_up_only_the_later_records() {
    let machine = Machine::new(303).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[&COMPACT[..], &[ERASED, MAX_LAG]].concat()).await;
    write(&partition, &[("deleted", None)]).await;
    begin_transaction(&node, &partition).await;
    write(&partition, &[("a", Some("1")), ("a", Some("2"))]).await;
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(backlog(&node), (true, true, None), "the transaction is not in the way yet");
    assert_eq!(round_after(6_000, &machine, &node).await, 1);
    assert_eq!(backlog(&node), (true, false, Some(Obstacle::Transaction(1))));
    assert_eq!(consume_committed(&partition, 0, 1).await, (vec![], 1));

    let marker = EndMarker { producer_id: 1, producer_epoch: 0, coordinator_epoch: 0, commit: true };
    partition.end_transaction(marker, 0).await.unwrap();
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(backlog(&node), (false, false, None));
}

#[tokio::test]
async fn a_future_timestamp_delays_compaction_only_by_the_minimum_lag() {
    for (min_lag_ms, obstacle) in [("0", None), ("1", Some(Obstacle::MinimumLag))] {
        let machine = Machine::new(304).await;
        let node = machine.start().await;
        let partition =
            node.create("t", 1, &[COMPACT[0], MAX_LAG, ("min.compaction.lag.ms", min_lag_ms)]).await;
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(NewRecord {
            timestamp_ms: START_MS + 3_000_000,
            key: Some(b"a"),
            value: Some(b"1"),
            headers: &[],
        });
        produce(&partition, builder.build()).await.unwrap();
        write(&partition, &[("a", Some("2"))]).await;
        assert_eq!(round_after(5_000, &machine, &node).await, 0);
        assert_eq!(round_after(1, &machine, &node).await, usize::from(obstacle.is_none()));
        assert_eq!(backlog(&node), (obstacle.is_some(), false, obstacle));
    }
}

#[tokio::test]
async fn a_disabled_cleaner_is_reported_with_the_time_at_which_it_is_needed() {
    let machine = Machine::new(305).await;
    let options = [("log.cleaner.threads".to_owned(), "0".to_owned())].into();
    let node = machine.start_with(PartitionsConfig { options, ..PartitionsConfig::new(NODE) }).await;
    write(&*node.create("t", 1, &[COMPACT[0], MAX_LAG]).await, &[("a", None)]).await;
    assert_eq!(backlog(&node), (true, false, Some(Obstacle::Disabled)));
    assert_eq!(node.partitions.compaction_backlogs()[0].due_ms, Some(START_MS + 5_001));
    node.set("t", "min.compaction.lag.ms", MAX_LAG.1).await;
    assert_eq!(node.partitions.compaction_backlogs()[0].due_ms, Some(START_MS + 7_501));
}

#[tokio::test]
async fn tombstones_expire_as_soon_as_the_feature_level_allows_it() {
    let (mut machine, feature) = (Machine::new(307).await, AQUIFER_VERSION.to_owned());
    machine.features = vec![(feature.clone(), Level::ERASURE.0)];
    let node = machine.start().await;
    write(&*node.create("t", 1, &[&COMPACT[..], &[ERASED]].concat()).await, &[("a", None)]).await;
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(round_after(2_000, &machine, &node).await, 0);
    assert_eq!(backlog(&node), (true, false, Some(Obstacle::Level)));

    let updates =
        vec![FeatureUpdate { feature, level: Level::FULL_ERASURE.0, change: FeatureChange::Upgrade }];
    node.metadata.propose(UpdateFeatures { updates }).await.unwrap();
    assert_eq!(round_after(10, &machine, &node).await, 1);
    assert_eq!(read(&node.get("t"), 0).await, []);
}
