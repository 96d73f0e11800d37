//! Share groups and their state across power cuts and checkpoints.

use std::{sync::Arc, time::Duration};

use aquifer_group_configs::GroupOptions;
use aquifer_groups::{GroupConfig, ShareHeartbeat};
use aquifer_share_state::{DeliveryState, ShareKey, StateBatch, StateWrite};
use futures::future::join_all;
use tokio::time::sleep;

use crate::GROUP;
use crate::machine::{Machine, TOPIC_ID};

fn config() -> GroupConfig {
    let mut options = GroupOptions::default();
    (options.share_state.num_partitions, options.share.assignment_interval_ms) = (1, 0);
    GroupConfig { options: Arc::new(options), ..GroupConfig::default() }
}

fn join() -> ShareHeartbeat {
    ShareHeartbeat {
        group_id: GROUP.into(),
        member_id: "m".into(),
        topics: Some(vec!["t".into()]),
        ..ShareHeartbeat::default()
    }
}

fn acknowledged(first_offset: i64, last_offset: i64) -> StateBatch {
    StateBatch { first_offset, last_offset, state: DeliveryState::Acknowledged, delivery_count: 1 }
}

#[tokio::test(start_paused = true)]
async fn acknowledgements_survive_power_cuts_and_checkpoints() {
    const WRITES: i64 = 100;
    const BATCHES: i64 = 300;
    let machine = Machine::new(3).await;
    let key = ShareKey::new(GROUP, TOPIC_ID, 0);
    for round in 0..3 {
        let node = machine.start(config()).await;
        node.groups.share_heartbeat(join()).await.expect("joins");
        let response = node.groups.share_heartbeat(join()).await.expect("stays");
        assert_eq!((response.member_epoch, response.assignment.map(|it| it.len())), (3, Some(1)));

        let state = node.share_states.read(&key, round).await.expect("reads");
        let done = i64::from(round) * WRITES * BATCHES;
        assert_eq!(state.batches, Vec::from_iter((done > 0).then(|| acknowledged(1, done))));
        // Two rounds write more than the size at which a checkpoint begins.
        let writes = (0..WRITES).map(|n| {
            let offsets = (1..=BATCHES).map(|offset| done + n * BATCHES + offset);
            let write = StateWrite {
                state_epoch: state.state_epoch,
                leader_epoch: round,
                start_offset: 0,
                delivery_complete_count: 0,
                batches: offsets.map(|offset| acknowledged(offset, offset)).collect(),
            };
            node.share_states.write(&key, write)
        });
        assert!(join_all(writes).await.iter().all(Result::is_ok));
        if round == 1 {
            for _ in 0..600 {
                if node.share_log_start() == 0 {
                    // Heartbeats keep the member's session alive until the checkpoint is uploaded.
                    node.groups.share_heartbeat(join()).await.expect("stays");
                    sleep(Duration::from_secs(5)).await;
                }
            }
            assert!(node.share_log_start() > 0);
        }
        machine.crash();
        node.kill().await;
    }
}
