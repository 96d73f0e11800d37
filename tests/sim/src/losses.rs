//! The store loses or damages objects that a disk cache has, one at a time. The cluster must keep the copy, and upload it again.
//!
//! The other checkers see the original object meanwhile. If a fault that the cluster cannot prevent destroys the copy, the object is
//! written back, as an operator would do from a replica.

use std::sync::Arc;
use std::time::Duration;

use aquifer_objects::StoreFaults;
use aquifer_runtime::Random;
use aquifer_spool::{DiskCache, Suspicion};
use aquifer_tier::object_key;
use aquifer_types::{NodeId, ObjectId};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::planted::Planted;
use crate::process::Process;
use crate::scenario::Scenario;
use crate::tiers::Tier;
use crate::world::World;
use crate::{caches, event};

const LOOK: Duration = Duration::from_millis(20);
/// The longest pause between two losses.
const PAUSE_MS: u64 = 3_000;
/// A replacement begins with a deletion, which can reach a slow store this long after its process has died.
const SETTLING_TIME: Duration = Duration::from_secs(9);
/// A read that has met a lost object can end this long after the loss.
const READ_TIME: Duration = Duration::from_secs(15);

impl Scenario {
    /// Whether the store loses objects, which it does in half of the seeds with caches and without a long outage.
    pub(crate) fn has_losses(&self) -> bool {
        let is_drawn = self.planted.is_none() && (self.seed / 7).is_multiple_of(2);
        let has_caches = self.cache_bytes(NodeId(1)) > 0;
        (is_drawn || self.planted == Some(Planted::BlindEviction)) && has_caches && self.outage.is_none()
    }
}

/// What the other parts of the simulation know about the losses.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// The node that has the last copy of the current loss. Its cache gets no faults.
    pub(crate) holder: Option<NodeId>,
    ended_at: Option<Instant>,
}

impl Losses {
    /// Whether a read may report a missing or damaged object.
    pub(crate) fn explain_damage(&self) -> bool {
        self.holder.is_some() || self.ended_at.is_some_and(|at| at.elapsed() < READ_TIME)
    }
}

/// An object of which a cache has an intact copy.
struct Victim {
    object: ObjectId,
    content: Bytes,
    file: String,
    holder: Arc<Process>,
}

/// Runs until the faults have ended.
pub(crate) async fn run(world: Arc<World>) {
    let random = Random::seeded(!world.scenario.seed);
    if world.scenario.planted == Some(Planted::BlindEviction) {
        world.spawn("blind evictions", evict_blindly(world.clone()));
    }
    loop {
        sleep(Duration::from_millis(random.below(PAUSE_MS))).await;
        if world.mended.is_cancelled() {
            return;
        }
        let mut victims = victims(&world);
        if victims.is_empty() {
            continue;
        }
        // The oldest object is evicted next, and the newest one is part of the checks of the store.
        let position = [0, victims.len() - 1, random.below(victims.len() as u64) as usize];
        let victim = victims.swap_remove(position[random.below(3) as usize]);
        let (key, node) = (object_key(victim.object), victim.holder.node);
        let damaged = (random.below(3) == 0).then(|| {
            let mut bytes = victim.content.to_vec();
            bytes[random.below(victim.content.len() as u64) as usize] ^= 1;
            Bytes::from(bytes)
        });
        let suspicion = if damaged.is_some() { Suspicion::Damaged } else { Suspicion::Missing };
        event!(world.trace, "the store loses object {}, which node {node} has: {suspicion:?}", victim.object);
        world.store.lose(&key, damaged);
        world.losses().holder = Some(node);
        watch(&world, &victim, suspicion).await;
        if suspicion == Suspicion::Damaged {
            sleep(SETTLING_TIME).await;
        }
        let is_known = world.newest_image_ever().is_some_and(|image| image.object(victim.object).is_some());
        let restores = is_known && !world.store.is_healed(&key);
        event!(world.trace, "the loss of object {} ends; written back: {restores}", victim.object);
        world.store.end_loss(&key, restores);
        *world.losses() = Losses { holder: None, ended_at: Some(Instant::now()) };
    }
}

/// The possible victims, oldest first.
fn victims(world: &World) -> Vec<Victim> {
    let mut victims = Vec::new();
    for holder in world.processes() {
        let Some(cache) = cache_of(&holder) else { continue };
        let directory = world.machines[&holder.node].cache().directory.clone();
        let (state, image, evicted) = (directory.state(), holder.metadata.image(), cache.evicted());
        for (file, bytes) in state.files.iter().filter(|(file, _)| !file.ends_with(".part")) {
            let object = caches::object(file);
            // The lookup of an evicted object may have preceded the loss.
            let is_cached = cache.has(object) && !evicted.contains(&object) && !state.is_failing;
            let content = world.store.content(&object_key(object)).filter(|content| content == bytes);
            if let Some(content) = content.filter(|_| is_cached && image.is_stored(object)) {
                victims.push(Victim { object, content, file: file.clone(), holder: holder.clone() });
            }
        }
    }
    victims.sort_by_key(|victim| victim.object);
    victims
}

/// Waits until the object is healed or released, or its copy is gone.
async fn watch(world: &World, victim: &Victim, suspicion: Suspicion) {
    let (object, machine) = (victim.object, &world.machines[&victim.holder.node]);
    let (mut is_kept, mut has_store_failed) = (false, false);
    loop {
        if world.store.is_healed(&object_key(object)) {
            return world.reach(Tier::StoreHealed, true);
        }
        if world.newest_image_ever().is_some_and(|image| !image.is_stored(object)) {
            return;
        }
        has_store_failed |= is_failing(world) || !machine.reaches_store();
        is_kept |=
            cache_of(&victim.holder).is_some_and(|it| it.to_upload().iter().any(|(id, _)| *id == object));
        let directory = machine.cache().directory.clone();
        let has_copy = directory.state().files.get(&victim.file).is_some_and(|file| *file == victim.content);
        if !has_copy || machine.is_off() {
            let is_same_process = !victim.holder.body.dead.is_cancelled();
            let could_look_up = suspicion == Suspicion::Missing && !has_store_failed;
            if is_same_process && (is_kept || could_look_up) {
                let text =
                    format_args!("node {} has deleted its copy of object {object}", victim.holder.node);
                world.trace.violation("the last copy of an object is kept", text);
            }
            return;
        }
        // No lookup reveals wrong bytes, so an operator verifies the store.
        if let Some(process) = world.processes().last().filter(|_| suspicion == Suspicion::Damaged) {
            process.streams.tier().cold.set_damaged(object, true);
        }
        sleep(LOOK).await;
    }
}

/// Whether the store may leave a lookup unanswered.
fn is_failing(world: &World) -> bool {
    let StoreFaults { down, denied, refused_per_mille, unanswered_per_mille, latency_ms, .. } =
        world.store.faults();
    down || denied
        || refused_per_mille + unanswered_per_mille > 0
        || latency_ms > world.scenario.store_latency_ms
}

fn cache_of(process: &Process) -> Option<&DiskCache> {
    process.streams.tier().cold.disk_cache()
}

/// A planted bug: evictions are confirmed without a lookup.
async fn evict_blindly(world: Arc<World>) {
    loop {
        sleep(LOOK).await;
        for process in world.processes() {
            let Some(cache) = cache_of(&process) else { continue };
            for object in cache.evicted() {
                cache.confirm(object, Suspicion::Missing);
            }
        }
    }
}
