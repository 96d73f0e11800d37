//! A partition of a primary that becomes the standby.

use std::time::Duration;

use aquifer_image::{Demotion, LinkChange, LinkSettings, Selection, SwitchStep};
use aquifer_partition::AppendError;
use aquifer_record::{BatchHeader, patch_offset_and_epoch};
use aquifer_types::{LeaderEpoch, LogIndex};
use tokio::time::sleep;

use crate::batches::{consume_committed, numbered, produce};
use crate::forwarding::change;
use crate::machine::{Machine, Node, START_MS};

const SWITCH: LogIndex = LogIndex(900);
const NEW_PRIMARY_EPOCH: i32 = 1_000;

async fn take_step(node: &Node, step: SwitchStep) {
    change(node, LinkChange::Switch(step)).await;
    sleep(Duration::from_millis(100)).await;
}

fn demotion() -> Demotion {
    let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
    let settings = LinkSettings {
        topics: all.clone(),
        groups: all,
        copies_access: false,
        bytes_per_second: 1,
        standby: true,
    };
    Demotion {
        id: SWITCH,
        source: "standby".to_owned(),
        source_producer: 0,
        settings,
        skipped: Vec::new(),
        source_ids: Vec::new(),
        now_ms: START_MS,
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_of_the_old_primary_continues_with_the_epochs_of_the_new_one() {
    let machine = Machine::new(1).await;
    let node = machine.start().await;
    node.create("t", 1, &[]).await;
    produce(&node.get("t"), numbered(1, 0, 0, &["before"])).await.unwrap();
    // The restart begins an epoch without batches, which the standby never sees.
    machine.kill(node).await;
    let node = machine.start().await;
    let partition = node.get("t");

    take_step(&node, SwitchStep::Demote(Box::new(demotion()))).await;
    assert!(matches!(produce(&partition, numbered(1, 0, 1, &["late"])).await, Err(AppendError::Linked)));
    take_step(
        &node,
        SwitchStep::Follow { id: SWITCH, first_epoch: LeaderEpoch(2_000), has_copied_users: false },
    )
    .await;
    assert_eq!((partition.leader_epoch(), partition.last_source_epoch()), (2_000, None));

    let mut batch = numbered(2, 0, 0, &["after"]);
    patch_offset_and_epoch(&mut batch, 1, NEW_PRIMARY_EPOCH);
    partition.append_copy(BatchHeader::parse(&batch).unwrap(), batch.freeze(), 0).unwrap();
    assert_eq!(partition.last_source_epoch(), Some(NEW_PRIMARY_EPOCH));
    sleep(Duration::from_millis(100)).await;
    machine.kill(node).await;
    let node = machine.start().await;
    assert_eq!(node.get("t").last_source_epoch(), Some(NEW_PRIMARY_EPOCH));
    assert_eq!(consume_committed(&node.get("t"), 0, 1 << 20).await.0, ["before", "after"]);
}
