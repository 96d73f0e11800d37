//! The commands that an operator runs after a disaster, and the losses that they print.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_partition::{filler, lost_filler};
use aquifer_quorum::create_in_memory;
use aquifer_recovery::{AffectedRange, ForcePlan, RestoreOptions, RestorePlan, RestoreTarget};
use aquifer_runtime::Clock;
use aquifer_stream::{LostSpool, StoreSet};
use aquifer_tier::object_key;
use aquifer_types::{LogIndex, NodeId};
use tokio::time::{Instant, sleep, timeout};

use super::{NODES, STEP_LIMIT};
use crate::clients::{REQUEST_LIMIT, topic_id};
use crate::process::Body;
use crate::world::World;
use crate::{event, nemesis};

/// The interval at which the operator checks a starting cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The most requests that a restore sends.
const RESTORE_REQUESTS: u64 = 14;

/// The losses that the commands of one recovery have printed.
#[derive(Debug, Default)]
pub(super) struct Printed {
    /// For each partition, the offset from which records may be lost that no restore point has.
    ends: BTreeMap<i32, u64>,
    /// The offsets that were listed as lost.
    ranges: Vec<(i32, Range<u64>)>,
    /// Whether a command has reported that the writes of a history are lost, and that its consumers must be restarted.
    pub(super) restarts_consumers: bool,
    /// Whether a command has reported that unacknowledged records can reappear behind running consumers.
    pub(super) revives_records: bool,
}

impl Printed {
    /// The loss of a record that is in a restore point must be listed explicitly.
    pub(super) fn covers(&self, partition: i32, offset: u64, is_in_point: bool) -> bool {
        let is_listed =
            self.ranges.iter().any(|(index, range)| *index == partition && range.contains(&offset));
        let is_late = self.restarts_consumers || self.ends.get(&partition).is_some_and(|end| offset >= *end);
        is_listed || (is_late && !is_in_point)
    }

    fn note<'a>(&mut self, world: &World, source: &Image, lost: impl Iterator<Item = &'a AffectedRange>) {
        for stream in source.partitions_of(topic_id(world)).filter_map(|(_, it)| source.stream(it.data)) {
            let end = self.ends.entry(stream.partition).or_insert(stream.end);
            *end = stream.end.min(*end);
        }
        self.ranges
            .extend(lost.filter_map(|it| it.offsets.map(|(first, last)| (it.partition, first..last + 1))));
    }
}

/// Recovers the cluster of a world whose nodes have stopped.
pub(super) struct Operator<'a> {
    old: &'a World,
    stores: StoreSet,
    stopped_ms: i64,
    pub(super) printed: Printed,
}

impl<'a> Operator<'a> {
    pub(super) fn new(old: &'a World) -> Self {
        let stores = Body::new(&old.machines[&NODES[0]], &old.random).store.into();
        Self { old, stores, stopped_ms: old.now_ms(), printed: Printed::default() }
    }

    /// Restores the cluster, possibly without an object, and possibly after attempts that are interrupted or not used.
    pub(super) async fn restore(&mut self) -> Result<Arc<World>, String> {
        let (old, random) = (self.old, &self.old.random);
        let image = old.newest_image_ever().ok_or("the cluster has no metadata")?;
        let manifests: Vec<_> = image.all_manifests().map(|it| it.block.object).collect();
        for objects in [image.newest_stored().collect(), manifests] {
            if !objects.is_empty() && random.below(2) == 0 {
                let key = object_key(objects[random.below(objects.len() as u64) as usize]);
                event!(old.trace, "the store loses {key}");
                old.store.remove(&key);
            }
        }
        for _ in 0..random.below(3) {
            self.attempt_restore().await?;
        }
        self.restore_and_start(None).await
    }

    /// Runs a restore by mistake, and then resumes the old cluster with `store.accept.state`. That loses nothing.
    pub(super) async fn abandon_restore(&mut self) -> Result<Arc<World>, String> {
        self.attempt_restore().await?;
        self.printed = Printed::default();
        event!(self.old.trace, "the old cluster is resumed");
        let image = self.old.newest_image_ever().ok_or("the cluster has no metadata")?;
        self.start(NODES[0], &image, &NODES).await
    }

    /// Forces the quorum on a survivor. If the command has recommended a restore, the operator may still follow that advice.
    pub(super) async fn force_quorum(&mut self, node: NodeId) -> Result<Arc<World>, String> {
        let old = self.old;
        sleep(nemesis::random_duration(old)).await;
        let survivor = old.machines[&node].newest_image().ok_or("the survivor has no metadata")?;
        let plan = ForcePlan::new(&self.stores, None, &survivor).await.map_err(|error| error.to_string())?;
        let comparison = plan.comparison.clone();
        event!(old.trace, "quorum force on node {node}: {comparison:?}");
        let (clock, _) = Clock::simulated(old.now_ms());
        let image =
            plan.execute(lost_filler, &clock, &old.random).await.map_err(|error| error.to_string())?;
        if let Some(best) = comparison.newer_points.first().filter(|_| old.random.below(3) == 0) {
            return self.restore_and_start(Some(best.point)).await;
        }
        let lost = comparison.newer_points.iter().flat_map(|it| &it.ahead).chain(&comparison.gaps);
        self.printed.note(old, &survivor, lost);
        self.printed.revives_records = true;
        self.start(node, &image, &[node]).await
    }

    async fn restore_and_start(&mut self, point: Option<LogIndex>) -> Result<Arc<World>, String> {
        let plan = self.plan(point).await?;
        let image = self.execute(plan).await?;
        self.start(NODES[0], &image, &[]).await
    }

    /// Runs a restore whose cluster never starts, and that is interrupted about half of the time.
    async fn attempt_restore(&mut self) -> Result<(), String> {
        let (old, plan) = (self.old, self.plan(None).await?);
        let limit =
            Duration::from_millis(old.random.below(1 + RESTORE_REQUESTS * old.scenario.store_latency_ms));
        let result = timeout(limit, self.execute(plan)).await;
        event!(old.trace, "the restore is {}", if result.is_ok() { "not used" } else { "interrupted" });
        result.map_or(Ok(()), |image| image.map(drop))
    }

    async fn plan(&mut self, point: Option<LogIndex>) -> Result<RestorePlan, String> {
        let old = self.old;
        sleep(nemesis::random_duration(old)).await;
        let plan = |accept_missing| {
            RestorePlan::new(
                &self.stores,
                RestoreOptions { point, accept_missing, ..RestoreOptions::default() },
            )
        };
        let plan = match plan(old.random.below(2) == 0).await {
            // A point from before the topic would end the drill.
            Ok(plan) if plan.image.topic_count() > 0 => plan,
            _ => plan(true).await.map_err(|error| error.to_string())?,
        };
        let RestorePlan { point, history, superseded_by, skipped, gaps, other_points, .. } = &plan;
        event!(
            old.trace,
            "restore of {point:?} in history {history}, superseded by {superseded_by:?}: {gaps:?}, {other_points:?}"
        );
        // Only a missing object justifies the choice of a point that lacks the records of another one.
        let lacking = other_points.iter().filter(|_| !skipped.is_empty()).flat_map(|it| &it.ahead);
        self.printed.note(old, &plan.image, lacking.chain(gaps));
        self.printed.restarts_consumers |= superseded_by.is_some();
        Ok(plan)
    }

    async fn execute(&self, plan: RestorePlan) -> Result<Image, String> {
        let (random, (clock, _)) = (&self.old.random, Clock::simulated(self.old.now_ms()));
        let offset_gap = if random.below(4) == 0 { 100 } else { 0 };
        let target = RestoreTarget { brokers: NODES.into(), offset_gap, filler, lost_filler };
        plan.execute(&target, &clock, random).await.map_err(|error| error.to_string())
    }

    /// Starts a cluster in which the nodes `kept` have their old `wal.dir`, and follows its error messages until it serves.
    async fn start(&mut self, founder: NodeId, image: &Image, kept: &[NodeId]) -> Result<Arc<World>, String> {
        image.check().map_err(|error| format!("the first image is inconsistent: {error}"))?;
        let world = self.old.successor(self.old.scenario.clone(), self.stopped_ms);
        kept.iter().for_each(|node| world.machines[node].inherit_disks(&self.old.machines[node]));
        let machine = &world.machines[&founder];
        create_in_memory(&machine.storage, founder, &machine.address(), image).expect("the storage is new");
        let deadline = Instant::now() + STEP_LIMIT;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let is_ready = is_ready(&world).await;
            match kept {
                [] => {}
                [_] => _ = timeout(REQUEST_LIMIT, self.accept_losses(&world, is_ready)).await,
                _ => accept_store_state(&world),
            }
            if is_ready {
                world.take_inventory(&*world.newest_image_ever().ok_or("the cluster has no metadata")?);
                return Ok(world);
            }
        }
        Err(world.states())
    }

    /// Runs `aquifer recover --accept-loss` for the blocked takeovers and, once all nodes serve, for the lost spools.
    async fn accept_losses(&mut self, world: &World, is_ready: bool) {
        for (&node, machine) in &world.machines {
            let takeovers = machine.takeovers.as_ref().and_then(|last| last.lock().clone());
            if let Some(takeovers) = takeovers.filter(|it| it.blocked().contains_key(&node)) {
                let accepted = takeovers.accept_loss(node).await;
                event!(world.trace, "recover {node} --accept-loss: {accepted:?}");
            }
            if let Some(process) = machine.process().filter(|_| is_ready) {
                let lost = process.streams.give_up(LostSpool::Of(node), filler).await.unwrap_or_default();
                self.printed.ranges.extend(lost.into_iter().map(|it| (it.partition, it.offsets)));
            }
        }
    }
}

async fn is_ready(world: &World) -> bool {
    let processes: Vec<_> = world
        .processes()
        .filter(|it| it.quorum.as_ref().is_some_and(aquifer_quorum::Quorum::is_voter))
        .collect();
    processes.len() == NODES.len()
        && timeout(REQUEST_LIMIT, processes[0].streams.check_store()).await == Ok(Ok(()))
}

fn accept_store_state(world: &World) {
    for machine in world.machines.values() {
        if let Some((_, state)) = machine.last_end().split_once("store.accept.state=") {
            *machine.accepted_state.lock() = Some(state.to_owned());
        }
    }
}
