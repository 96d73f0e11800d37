//! Liveness checks for a group while no faults are injected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_groups::{GroupPhase, OFFSETS_TOPIC, PartitionId};
use aquifer_image::{MovePartition, MovePartitions};
use aquifer_partition::ReadRequest;
use aquifer_record::{Record, Records};
use aquifer_share_state::ShareKey;
use tokio::time::{Instant, sleep};

use super::{DEAD_LETTER_PARTITIONS, DEAD_LETTERS, GROUP, GroupPlan, GroupType, JOBS_PARTITIONS, Stage};
use crate::checkers::Observation;
use crate::clients::{RecordId, TOPIC, coordinator, offsets_partition, topic_id};
use crate::event;
use crate::operator::{propose, until};
use crate::process::Process;
use crate::world::World;

const SETTLES: &str = "a group settles with everything assigned";
const DRAINS: &str = "a share group finishes every record";
const MOVE_IS_HARMLESS: &str = "a coordinator move raises no epoch";
/// How long any of the steps may take.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A group whose members have all reached their assignments.
#[derive(Debug, PartialEq, Eq)]
struct Settled {
    /// `None` for a classic group, whose generation is the epoch of its members.
    group_epoch: Option<i32>,
    /// The epoch and the partitions of each member.
    members: BTreeMap<String, (i32, BTreeSet<i32>)>,
}

/// Checks in a calm moment of a store outage that the group's coordinators work.
pub(crate) async fn check_progress(world: &World) -> Result<(), String> {
    let Some(plan) = world.scenario.group else { return Ok(()) };
    let since = world.trace.elapsed();
    if plan.kind != GroupType::Share {
        let has_committed = until(LIMIT, || world.roster().committed > since).await;
        return has_committed.then_some(()).ok_or_else(|| format!("group {GROUP} has committed no offsets"));
    }
    // Deliveries may have to wait, because older records are only in the store.
    let is_assigned =
        || world.roster().members.values().any(|it| it.sent > since && !it.partitions.is_empty());
    if !until(LIMIT, is_assigned).await {
        return Err(format!("no member of group {GROUP} has an assignment"));
    }
    for partition in 0..world.scenario.partitions {
        let key = &ShareKey::new(GROUP, topic_id(world), partition);
        eventually(|| async move {
            let process = any_process(world)?;
            let summary = while_alive(&process, process.share_states.summary(key)).await?;
            summary.map_err(|error| format!("the state of {key} cannot be read: {error}"))
        })
        .await?;
    }
    Ok(())
}

/// Checks after the last fault that a share group drains, that the group settles, and that it stays so when its coordinator moves.
pub(crate) async fn in_calm(world: &World) {
    let Some(plan) = world.scenario.group else { return };
    if let Err((rule, text)) = settle(world, plan).await {
        world.trace.violation(rule, format_args!("{text}"));
    }
    world.roster().stage = Stage::Over;
}

async fn settle(world: &World, plan: GroupPlan) -> Result<(), (&'static str, String)> {
    if plan.kind == GroupType::Share {
        drain(world).await.map_err(|text| (DRAINS, text))?;
    }
    world.roster().stage = Stage::Quiet;
    let since = world.trace.elapsed();
    let before = eventually(|| settled(world, plan, since)).await.map_err(|text| (SETTLES, text))?;
    event!(world.trace, "group {GROUP} has settled: {before:?}");
    if !move_coordinator(world).await {
        return Ok(());
    }
    let since = world.trace.elapsed();
    let after = eventually(|| settled(world, plan, since)).await.map_err(|text| (SETTLES, text))?;
    event!(world.trace, "group {GROUP} has followed its coordinator");
    match before == after {
        true => Ok(()),
        false => Err((MOVE_IS_HARMLESS, format!("{before:?} has become {after:?}"))),
    }
}

/// The group, if it is stable and the current coordinator has confirmed every member after `since`.
async fn settled(world: &World, plan: GroupPlan, since: Duration) -> Result<Settled, String> {
    let image = world.newest_image().ok_or("no node serves")?;
    let (leader, epoch) = coordinator(&image, GROUP).ok_or("the offsets topic is missing")?;
    let process = leader.and_then(|node| world.process(node)).ok_or("the group has no coordinator")?;
    let described = while_alive(&process, describe(&process, plan.kind)).await?;
    let (phase, group_epoch, listed) = described.ok_or("the group cannot be described")?;
    let statuses: Vec<_> = world.roster().members.values().cloned().collect();
    let current = statuses.into_iter().filter(|it| it.sent > since && it.coordinator_epoch == epoch);
    let members: BTreeMap<_, _> =
        current.map(|it| (it.member_id.to_string(), (it.epoch, it.partitions))).collect();
    let assigned: BTreeSet<i32> = members.values().flat_map(|(_, partitions)| partitions).copied().collect();
    let epochs: BTreeSet<i32> = members.values().map(|(epoch, _)| *epoch).chain(group_epoch).collect();
    let partitions = if plan.kind == GroupType::Share { world.scenario.partitions } else { JOBS_PARTITIONS };
    let is_settled = phase == GroupPhase::Stable
        && members.len() as u64 == plan.members
        && members.keys().eq(&listed)
        && members.values().all(|(_, partitions)| !partitions.is_empty())
        && epochs.len() == 1
        && assigned.into_iter().eq(0..partitions);
    match is_settled {
        true => Ok(Settled { group_epoch, members }),
        false => Err(format!("the group is {phase:?} in epoch {group_epoch:?} with {listed:?}; {members:?}")),
    }
}

/// The group's state, epoch and member ids.
async fn describe(process: &Process, kind: GroupType) -> Option<(GroupPhase, Option<i32>, BTreeSet<String>)> {
    let groups = &process.groups;
    Some(match kind {
        GroupType::Consumer | GroupType::Migrating => match groups.describe_consumer_group(GROUP).await {
            Ok(it) => {
                (it.state, Some(it.group_epoch), it.members.into_iter().map(|it| it.member_id).collect())
            }
            Err(_) => {
                let it = groups.describe(GROUP).await.ok()?;
                (it.state, None, it.members.into_iter().map(|it| it.member_id).collect())
            }
        },
        GroupType::Streams => {
            let it = groups.describe_streams_group(GROUP).await.ok()?;
            (it.state, Some(it.group_epoch), it.members.into_iter().map(|it| it.member_id).collect())
        }
        GroupType::Share => {
            let it = groups.describe_share_group(GROUP).await.ok()?;
            (it.state, Some(it.group_epoch), it.members.into_iter().map(|it| it.member_id).collect())
        }
    })
}

/// Returns whether another broker has become the coordinator.
async fn move_coordinator(world: &World) -> bool {
    let Some(image) = world.newest_image() else { return false };
    let (Some(topic), Some((leader, epoch))) =
        (image.topic_by_name(OFFSETS_TOPIC), coordinator(&image, GROUP))
    else {
        return false;
    };
    let to = image.brokers().find(|it| it.accepts_partitions() && Some(it.node) != leader).map(|it| it.node);
    let moves = vec![MovePartition { topic: topic.id, index: offsets_partition(GROUP), to, replicas: None }];
    let has_moved =
        || world.newest_image().and_then(|image| coordinator(&image, GROUP)).is_some_and(|now| now.1 > epoch);
    to.is_some() && propose(world, MovePartitions { moves }).await && until(LIMIT, has_moved).await
}

/// Waits until the share group has no lag. The lag must fall within each [`LIMIT`].
async fn drain(world: &World) -> Result<(), String> {
    let mut lowest = i64::MAX;
    while lowest > 0 {
        lowest = eventually(|| async move {
            let lag = lag(world).await?;
            if lag < lowest { Ok(lag) } else { Err(format!("the lag stays at {lag}")) }
        })
        .await?;
    }
    event!(world.trace, "group {GROUP} has no lag");
    Ok(())
}

/// The sum of the lags that DescribeShareGroupOffsets reports.
async fn lag(world: &World) -> Result<i64, String> {
    let (process, topic_id) = (any_process(world)?, topic_id(world));
    let partitions: Vec<_> =
        (0..world.scenario.partitions).map(|index| PartitionId { topic_id, index }).collect();
    let offsets = while_alive(&process, process.groups.share_offsets(GROUP, &partitions)).await?;
    let lags = offsets.iter().map(|it| it.progress.ok().and_then(|progress| progress.lag));
    lags.sum::<Option<i64>>().ok_or_else(|| format!("the lag is unknown: {offsets:?}"))
}

/// Checks at the end of a run, which may follow a blackout, that the share group still has no lag, and reads its dead letters.
pub(crate) async fn audit(world: &World) {
    if world.scenario.group.is_none_or(|plan| plan.kind != GroupType::Share) {
        return;
    }
    let audited = async {
        drain(world).await?;
        for index in 0..DEAD_LETTER_PARTITIONS {
            let mut next = Some(0);
            while let Some(offset) = next {
                next = eventually(|| read_dead_letters(world, index, offset)).await?;
            }
        }
        Ok::<_, String>(())
    };
    match audited.await {
        Ok(()) => world.observe(&Observation::ShareAudited),
        Err(text) => world.trace.violation(DRAINS, format_args!("{text}")),
    }
}

/// Returns the next offset, or `None` at the end of the partition.
async fn read_dead_letters(world: &World, index: i32, offset: i64) -> Result<Option<i64>, String> {
    let image = world.newest_image_ever().ok_or("no node serves")?;
    let Some(topic) = image.topic_by_name(DEAD_LETTERS) else { return Ok(None) };
    let leader = image.partition(topic.id, index).and_then(|partition| world.process(partition.leader?));
    let process = leader.ok_or("the dead-letter topic has no leader")?;
    let partition = process.partitions.get(topic.id, index).map_err(|error| error.to_string())?;
    let request = ReadRequest::new(offset, 1 << 20);
    let read = while_alive(&process, partition.read(&request)).await?.map_err(|error| error.to_string())?;
    let mut next = None;
    for batch in &read.records {
        for record in Records::new(batch).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let (partition, offset) = source(&record).ok_or_else(|| format!("bad headers: {record:?}"))?;
            let copy = record.value.as_deref().and_then(RecordId::parse);
            world.observe(&Observation::DeadLetter { partition, offset, copy });
            next = Some(record.offset + 1);
        }
    }
    Ok(next)
}

/// The partition and the offset that a dead letter names.
fn source(letter: &Record) -> Option<(i32, i64)> {
    let header = |name: &str| {
        let header = letter.headers.iter().find(|header| header.key == name.as_bytes())?;
        std::str::from_utf8(header.value.as_deref()?).ok()
    };
    let source =
        (header("__dlq.errors.partition")?.parse().ok()?, header("__dlq.errors.offset")?.parse().ok()?);
    (header("__dlq.errors.topic")? == TOPIC && header("__dlq.errors.group")? == GROUP).then_some(source)
}

fn any_process(world: &World) -> Result<Arc<Process>, &'static str> {
    world.process(world.any_node()).ok_or("the node does not serve")
}

async fn while_alive<T>(process: &Process, request: impl Future<Output = T>) -> Result<T, &'static str> {
    process.body.dead.run_until_cancelled(Box::pin(request)).await.ok_or("the node has died")
}

/// Repeats an attempt for up to [`LIMIT`].
async fn eventually<T, F: Future<Output = Result<T, String>>>(attempt: impl Fn() -> F) -> Result<T, String> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.map_err(|text| format!("after {LIMIT:?} {text}")),
        }
    }
}
