//! The order in which a producer's batches may be forwarded to the source of a link.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::LinkState::{self, Draining, Fencing, Following, Returning, Reverting};
use aquifer_image::{ChangeLink, FollowedTopic, LinkChange, LinkSettings, Selection, TopicStep};
use aquifer_partition::{AppendError, Partition};
use aquifer_record::BatchHeader;
use aquifer_types::{LeaderEpoch, TopicId};
use tokio::time::{sleep, timeout};

use crate::batches::{numbered, produce};
use crate::machine::{Machine, NODE, Node, PATIENCE, START_MS};

const PRODUCER: i64 = 7;

async fn change(node: &Node, change: LinkChange) {
    node.metadata.propose(ChangeLink { name: "old".to_owned(), change }).await.unwrap();
}

async fn following(machine: &Machine, node: &Node) -> Arc<Partition> {
    let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
    let settings =
        LinkSettings { topics: all.clone(), groups: all, copies_access: false, bytes_per_second: 1 };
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

async fn advance(node: &Node, partition: &Partition, states: &[LinkState]) {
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
    let copy = numbered(PRODUCER, 0, 0, &["a"]).freeze();
    partition.append_copy(BatchHeader::parse(&copy).unwrap(), copy, 0).unwrap();
    advance(&node, &partition, &[Fencing, Draining, Returning]).await;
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
    assert_eq!(forward(&partition, &[50, 51, 50, 51, 52]), [50, 51, 52]);
}
