//! A broker that reports ready acknowledges writes, and in the end every broker is ready.
//!
//! The probe topic has a partition for each broker, so that brokers without other partitions are written to as well. Probes bypass the
//! clients' lossy network: only the broker can be the reason for a missing acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::CreateTopic;
use aquifer_partition::{AppendError, AppendRequest};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_types::{NodeId, TopicId};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::clients::RecordId;
use crate::operator::until_ok;
use crate::planted::Planted;
use crate::process::Process;
use crate::world::{NOON_MS, World};

const READY_ACKNOWLEDGES: &str = "a ready broker acknowledges writes";
const ALL_RECOVER: &str = "every broker becomes ready again";
/// How long a broker may report ready without interruption while a write waits.
const ACKNOWLEDGEMENT_LIMIT: Duration = Duration::from_secs(20);
/// How long brokers may take to recover after the last fault.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn topic_id(world: &World) -> TopicId {
    TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | 0x11fe << 64))
}

pub(crate) fn probe_topic(world: &World) -> CreateTopic {
    CreateTopic {
        name: "probes".to_owned(),
        id: topic_id(world),
        replication_factor: 1,
        configs: Vec::new(),
        leaders: (1..=world.scenario.nodes()).map(NodeId).collect(),
    }
}

fn partitions(world: &World) -> std::ops::Range<i32> {
    0..i32::try_from(world.scenario.nodes()).expect("a few")
}

/// Probes every partition for as long as faults are injected.
pub(crate) fn start(world: &Arc<World>) {
    for index in partitions(world) {
        let held = world.clone();
        world.spawn("probe", async move {
            while held.mended.run_until_cancelled(sleep(PROBE_INTERVAL)).await.is_some() {
                probe(&held, index).await;
            }
        });
    }
}

/// Checks after the last fault that every partition acknowledges a write, and that every broker is ready.
pub(crate) async fn check_recovery(world: &World) {
    let acknowledged = |index| async move {
        while !probe(world, index).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    let written = timeout(RECOVERY_LIMIT, join_all(partitions(world).map(acknowledged))).await;
    let all_ready = || {
        world.processes().try_for_each(|process| {
            readiness(world, &process)
                .map_err(|reason| format!("node {} is not ready: {reason}", process.node))
        })
    };
    if let Err(text) = until_ok(RECOVERY_LIMIT, all_ready).await {
        world.trace.violation(ALL_RECOVER, format_args!("{text}"));
    } else if written.is_err() {
        world
            .trace
            .violation(ALL_RECOVER, format_args!("a probe was never acknowledged; {}", world.states()));
    }
}

/// The part of `/readyz` that concerns writes. The node's other conditions can only make it less often ready.
fn readiness(world: &World, process: &Process) -> Result<(), String> {
    if process.body.tasks.serving.stopping().is_cancelled() {
        return Err("stopping".to_owned());
    }
    if world.scenario.planted == Some(Planted::FullMirrors) {
        return Ok(());
    }
    process.streams.write_readiness()
}

/// Writes one record to the partition's leader. Returns whether it was acknowledged.
async fn probe(world: &World, index: i32) -> bool {
    let topic = topic_id(world);
    let leader = world.newest_image().and_then(|image| image.partition(topic, index)?.leader);
    let Some(process) = leader.and_then(|leader| world.process(leader)) else { return false };
    // A restore scenario reads and parses all records.
    let is_read = world.scenario.disaster.is_some();
    let value = if is_read { RecordId { producer: 0, number: 0 }.value(0) } else { b"probe".to_vec() };
    let ready_for_too_long = async {
        let mut since = Instant::now();
        while since.elapsed() < ACKNOWLEDGEMENT_LIMIT {
            sleep(POLL_INTERVAL).await;
            if readiness(world, &process).is_err() {
                since = Instant::now();
            }
        }
    };
    tokio::select! {
        biased;
        () = process.body.dead.cancelled() => false,
        acknowledged = write(&process, topic, index, &value) => acknowledged,
        () = ready_for_too_long => {
            let text = format_args!("node {} has left a write waiting for {ACKNOWLEDGEMENT_LIMIT:?}", process.node);
            world.trace.violation(READY_ACKNOWLEDGES, text);
            false
        }
    }
}

/// Retries while the broker leads the partition and refuses for lack of space or copies.
async fn write(process: &Process, topic: TopicId, index: i32, value: &[u8]) -> bool {
    let request = AppendRequest::client();
    while let Ok(partition) = process.partitions.get(topic, index) {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(NewRecord { timestamp_ms: NOON_MS, value: Some(value), ..NewRecord::default() });
        match partition.append(batch.build(), &request) {
            Ok(appended) => return appended.ticket.wait().await.is_ok(),
            Err(AppendError::Full(_) | AppendError::NotEnoughReplicas { .. }) => sleep(POLL_INTERVAL).await,
            Err(_) => break,
        }
    }
    false
}
