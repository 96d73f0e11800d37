//! The order in which a producer's batches may be forwarded to the source of a link.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::LinkState::{self, Draining, Fencing, Following, KeepingCurrent, Reverting};
use aquifer_image::{ChangeLink, FollowedTopic, LinkChange, LinkSettings, Selection, TopicStep};
use aquifer_partition::{AppendError, Partition, PartitionsConfig};
use aquifer_record::{BatchHeader, patch_offset_and_epoch};
use aquifer_types::{LeaderEpoch, TopicId};
use tokio::time::{sleep, timeout};

use crate::batches::{numbered, produce};
use crate::machine::{Machine, NODE, Node, PATIENCE, START_MS};

const PRODUCER: i64 = 7;

pub(crate) async fn change(node: &Node, change: LinkChange) {
    node.metadata.propose(ChangeLink { name: "old".to_owned(), change }).await.unwrap();
}

pub(crate) async fn following(machine: &Machine, node: &Node) -> Arc<Partition> {
    let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
    let settings = LinkSettings {
        topics: all.clone(),
        groups: all,
        copies_access: false,
        bytes_per_second: 1,
        standby: false,
    };
    change(node, LinkChange::Create { source: "kafka".to_owned(), source_producer: 0, settings }).await;
    let id = TopicId(machine.random.uuid());
    let topic = FollowedTopic {
        name: "t".to_owned(),
        id,
        source_id: id,
        replication_factor: 1,
        first_epoch: LeaderEpoch(1_000),
        configs: Vec::new(),
        total: 1,
        leaders: vec![NODE],
    };
    change(node, LinkChange::Follow { topics: vec![topic], now_ms: START_MS }).await;
    node.wait_open().await;
    node.get("t")
}

pub(crate) async fn advance(node: &Node, partition: &Partition, states: &[LinkState]) {
    for &state in states {
        let id = partition.id().topic_id;
        let since = node.metadata.image().topic(id).unwrap().link.as_ref().unwrap().since;
        let step = TopicStep { ends: vec![partition.log_end_offset()], ..TopicStep::new((id, since), state) };
        change(node, LinkChange::Advance(vec![step])).await;
        let applied = async {
            while partition.link_state() != Some(state) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(PATIENCE, applied).await.unwrap();
    }
}

fn copy(partition: &Partition, sequence: i32) {
    let mut batch = numbered(PRODUCER, 0, sequence, &["a"]);
    patch_offset_and_epoch(&mut batch, partition.log_end_offset(), 0);
    partition.append_copy(BatchHeader::parse(&batch).unwrap(), batch.freeze(), 0).unwrap();
}

/// Offers batches with these sequences, and returns those that are forwarded. The source stores them, and the copy lags.
fn forward(partition: &Partition, sequences: &[i32]) -> Vec<i32> {
    let is_forwarded = |sequence: &i32| {
        let header = BatchHeader::parse(&numbered(PRODUCER, 0, *sequence, &["a"])).unwrap();
        match partition.check_forward(&header) {
            Ok(None) => partition.note_forwarded(&header, true),
            Err(AppendError::BehindRefused { .. }) => return false,
            other => panic!("{other:?}"),
        }
        true
    };
    sequences.iter().copied().filter(is_forwarded).collect()
}

#[tokio::test(start_paused = true)]
async fn after_a_revert_no_batch_overtakes_one_that_a_former_leader_has_refused() {
    let machine = Machine::new(1).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    assert_eq!(forward(&partition, &[0]), [0]);
    copy(&partition, 0);
    advance(&node, &partition, &[Fencing, Draining, KeepingCurrent]).await;
    produce(&partition, numbered(PRODUCER, 0, 1, &["b"])).await.unwrap();
    advance(&node, &partition, &[Reverting, Following]).await;
    assert_eq!(forward(&partition, &[3, 4, 2, 3, 4, 5]), [2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_the_first_one_of_its_producer() {
    let machine = Machine::new(2).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    assert_eq!(forward(&partition, &[1, 0, 1, 2]), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_is_ahead_of_the_copy_retries_only_once() {
    let machine = Machine::new(3).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    advance(&node, &partition, &[Fencing, Draining, KeepingCurrent, Reverting, Following]).await;
    assert!(forward(&partition, &[50, 51]).is_empty());
    copy(&partition, 0);
    assert_eq!(forward(&partition, &[50, 51, 52]), [50, 51, 52]);
}

#[tokio::test(start_paused = true)]
async fn a_gap_is_refused_once_before_and_after_its_producer_expires() {
    let (machine, interval) = (Machine::new(4).await, Duration::from_secs(1));
    let config = PartitionsConfig { producer_expiry_interval: interval, ..PartitionsConfig::new(NODE) };
    let node = machine.start_with(config).await;
    let partition = following(&machine, &node).await;
    copy(&partition, 0);
    assert_eq!(forward(&partition, &[50, 51, 50]), [50]);
    machine.hand.advance(2 * 86_400_000);
    sleep(3 * interval).await;
    assert_eq!(forward(&partition, &[52, 51, 52]), [51, 52]);
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_an_unconfirmed_batch_lets_no_batch_overtake_the_next_one() {
    for first in [0, i32::MAX - 2, i32::MAX - 1, i32::MAX] {
        let machine = Machine::new(6).await;
        let node = machine.start().await;
        let partition = following(&machine, &node).await;
        let [copied, unconfirmed, refused, last] = [0, 1, 2, 3].map(|n| first.wrapping_add(n) & i32::MAX);
        copy(&partition, copied);
        assert_eq!(forward(&partition, &[unconfirmed]), [unconfirmed]);
        for sequence in [unconfirmed, refused] {
            partition.note_refusal(&numbered(PRODUCER, 0, sequence, &["a"]));
        }
        assert!(forward(&partition, &[last]).is_empty(), "from {first}");
        copy(&partition, unconfirmed);
        assert_eq!(forward(&partition, &[last, refused, last]), [refused, last], "from {first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_retry_or_refusal_of_a_stored_batch_delays_no_other_batch() {
    let machine = Machine::new(7).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    assert_eq!(forward(&partition, &[0, 1, 2, 1]), [0, 1, 2, 1]);
    partition.note_refusal(&numbered(PRODUCER, 0, 1, &["a"]));
    assert_eq!(forward(&partition, &[3]), [3]);
}

#[tokio::test(start_paused = true)]
async fn only_a_producer_that_the_source_knows_has_several_batches_in_flight() {
    let machine = Machine::new(8).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    let header = |id, sequence| BatchHeader::parse(&numbered(id, 0, sequence, &["a"])).unwrap();
    let follows =
        |previous, next| partition.may_forward_behind(&header(PRODUCER, previous), &header(PRODUCER, next));
    assert!(!follows(0, 1));
    assert_eq!(forward(&partition, &[0]), [0]);
    assert!(follows(1, 2) && !follows(1, 3));
    (100..10_100).for_each(|id| partition.note_forwarded(&header(id, 0), true));
    assert!(!follows(1, 2));
    assert_eq!(forward(&partition, &[2, 1, 2]), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn thousands_of_producers_that_retry_in_turn_all_continue() {
    let machine = Machine::new(5).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    let header = |id| BatchHeader::parse(&numbered(id, 0, 50, &["a"])).unwrap();
    let mut waiting: Vec<_> = (0..3_000).map(header).collect();
    for _ in 0..2 {
        waiting.retain(|it| partition.check_forward(it).map(|_| partition.note_forwarded(it, true)).is_err());
    }
    assert_eq!(waiting.len(), 0);
}
