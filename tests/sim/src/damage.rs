//! Silent damage to the files of one node, alone or together with a crash of all nodes.
//!
//! ```text
//!   copy the files ── writes continue ── the node or all nodes crash ── damage ── starts in any order ── repair
//! ```
//!
//! The damage stays within the fault model of `docs/design/durability.md`, so all invariants apply and no operator helps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_disk::{BLOCK, SimulatedDisk, SimulatedFile};
use aquifer_image::Segment;
use aquifer_runtime::Random;
use aquifer_types::NodeId;
use futures::future::join_all;
use tokio::time::sleep;

use crate::damaged_metadata::OlderMetadata;
use crate::event;
use crate::machine::{Machine, Order};
use crate::nemesis::random_duration;
use crate::operator::{eventually, spool_replicas_are_restored, start, switch_off};
use crate::planted::Planted;
use crate::scenario::Scenario;
use crate::spools::has_sole_excerpt;
use crate::world::World;

/// One in N runs with mirrors has a bad disk.
const ONE_IN: u64 = 3;
/// Longer than a takeover waits for an unavailable copy.
const LONG_ABSENCE: Duration = Duration::from_secs(28);
/// How long the mirror log of a node that starts slowly has a high latency, and that latency.
const SLOW_START: (Duration, u64) = (Duration::from_secs(6), 400);
/// The longest time before a round of damage, in milliseconds.
const PAUSE_MS: u64 = 4_000;

/// The files of a disk, by name.
pub(crate) type Files = BTreeMap<String, SimulatedFile>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Flip,
    Zeros,
    Truncation,
    Deletion,
    /// Some of the blocks that were written and synced since the copy have their older content.
    DroppedWrites,
    OlderFile,
    OlderDisk,
}

impl Damage {
    const ALL: [Self; 7] = [
        Self::Flip,
        Self::Zeros,
        Self::Truncation,
        Self::Deletion,
        Self::DroppedWrites,
        Self::OlderFile,
        Self::OlderDisk,
    ];
}

impl Scenario {
    /// Whether the run damages [`Self::bad_node`]. Of the planted bugs, only those that need damage get it.
    pub fn has_damage(&self) -> bool {
        let is_drawn = Random::seeded(self.seed.wrapping_mul(43).wrapping_add(31)).below(ONE_IN) == 0;
        self.wal_mode.copies_and_needed().is_some() && self.planted.map_or(is_drawn, Planted::needs_damage)
    }

    /// Whether every round is the hardest case, which independent draws rarely produce: all nodes crash, and the node that starts
    /// fastest has older disks, which it cannot notice.
    fn reverts_disks(&self) -> bool {
        self.seed % 7 < 2 || self.planted == Some(Planted::TrustedRestart)
    }

    /// The only node whose files are damaged silently. Such damage may stay undetected for the whole run.
    pub(crate) fn bad_node(&self) -> NodeId {
        NodeId(1 + u32::try_from(self.seed % u64::from(self.nodes())).expect("a few"))
    }
}

/// Damages the node repeatedly, until the faults end. No operator replaces a disk or removes a node during a round.
pub(crate) async fn run(world: Arc<World>) {
    let victim = &world.machines[&world.scenario.bad_node()];
    let pause = || sleep(Duration::from_millis(world.random.below(PAUSE_MS)));
    while world.mended.run_until_cancelled(pause()).await.is_some() {
        if !world.outage().is_calm && !victim.is_off() && !world.operated.swap(true, Ordering::Relaxed) {
            round(&world, victim).await;
            world.operated.store(false, Ordering::Relaxed);
        }
    }
}

async fn round(world: &World, victim: &Machine) {
    // A node that repairs its metadata starts last, which would hide a bug in the takeover.
    let may_start_last = world.scenario.planted != Some(Planted::TrustedRestart);
    let metadata = OlderMetadata::of(world, victim).filter(|_| may_start_last && world.random.below(3) > 0);
    if let Some(metadata) = metadata.as_ref().filter(|_| world.random.below(4) == 0) {
        return metadata.damage_during_maintenance(world).await;
    }
    let older = disks(victim).map(|disk| files(&disk));
    sleep(random_duration(world)).await;
    let all_crash = world.scenario.reverts_disks() || world.random.below(3) > 0;
    let crashes = |machine: &&Arc<Machine>| machine.node == victim.node || all_crash && !machine.is_off();
    let crashed: Vec<_> = world.machines.values().filter(crashes).collect();
    join_all(crashed.iter().map(|machine| switch_off(world, machine))).await;
    crashed.iter().flat_map(|machine| disks(machine)).for_each(|disk| disk.crash());

    let exposed = segments_on(world, victim.node);
    damage_disks(world, victim, &older);
    if let Some(metadata) = metadata {
        metadata.damage(world);
    }
    // A record that only two copies have acknowledged is safe only if the intact one responds in time.
    let needs_all = exposed.iter().any(|segment| segment.needed_copies() < 3);
    world.spared.store(needs_all, Ordering::Relaxed);
    let victim_leads = world.scenario.reverts_disks() || world.random.below(2) == 0;
    let absent = (!needs_all && world.random.below(4) == 0).then(|| world.any_node());
    join_all(crashed.iter().map(async |machine| {
        sleep(if absent == Some(machine.node) { LONG_ABSENCE } else { random_duration(world) }).await;
        if victim_leads && machine.node != victim.node {
            start_slowly(world, machine).await;
        }
        start(world, machine).await;
    }))
    .await;
    let is_released =
        |old: &Segment| world.newest_image_ever().is_some_and(|image| image.segment(old.id).is_none());
    eventually(world, || exposed.iter().all(is_released)).await;
    world.spared.store(false, Ordering::Relaxed);
    event!(world.trace, "no segment depends on the damaged files of node {}", victim.node);
}

/// The node completes the quorum long before its copies respond.
async fn start_slowly(world: &World, machine: &Machine) {
    let disk = machine.mirror_disk().0;
    disk.set_latency_ms(SLOW_START.1);
    machine.order(Order::Start);
    sleep(SLOW_START.0).await;
    disk.set_latency_ms(world.scenario.disk_latency_ms);
}

/// The segments that have a copy on `node`.
fn segments_on(world: &World, node: NodeId) -> Vec<Segment> {
    let image = world.newest_image_ever().expect("the cluster has formed");
    let has_copy =
        |segment: &&Segment| segment.owner == node || segment.members.iter().any(|it| it.node == node);
    image.segments().filter(has_copy).cloned().collect()
}

/// The disks of the WAL, the mirror log and the spool.
fn disks(machine: &Machine) -> [SimulatedDisk; 3] {
    [machine.wal_disk().0, machine.mirror_disk().0, machine.spool().disk.clone()]
}

fn files(disk: &SimulatedDisk) -> Files {
    disk.files()
        .into_iter()
        .filter_map(|entry| disk.file(&entry.name).map(|file| (entry.name, file)))
        .collect()
}

/// Applies one kind of damage to one disk, or to all three.
fn damage_disks(world: &World, victim: &Machine, older: &[Files; 3]) {
    const NAMES: [&str; 3] = ["WAL", "mirror log", "spool"];
    let (random, node) = (&world.random, victim.node);
    let is_drawn = !world.scenario.reverts_disks();
    let damage = pick(random, Damage::ALL).filter(|_| is_drawn).unwrap_or(Damage::OlderDisk);
    let only = pick(random, NAMES).filter(|_| is_drawn && random.below(2) == 0);
    let spool_is_needed = !spool_replicas_are_restored(world)
        || world.scenario.outage.is_some() && has_sole_excerpt(&world.spools(), node);
    for ((name, disk), older) in NAMES.into_iter().zip(disks(victim)).zip(older) {
        if only.is_some_and(|only| only != name) || name == "spool" && spool_is_needed {
            continue;
        }
        let current = files(&disk);
        for file in choose_files(random, damage, &current, older) {
            event!(world.trace, "node {node}: damage {damage:?} to {file} of its {name}");
            disk.set_file(file, damaged(random, damage, current.get(file), older.get(file)));
        }
        if name == "spool" {
            victim.spool().note_damage(&current);
        }
    }
}

/// Most files are empty or no longer needed, so the damage prefers those that were written since the copy.
fn choose_files<'a>(
    random: &Random,
    damage: Damage,
    current: &'a Files,
    older: &'a Files,
) -> Vec<&'a String> {
    let written = current.keys().filter(|name| current.get(*name) != older.get(*name));
    match damage {
        Damage::OlderDisk => {
            written.chain(older.keys().filter(|name| !current.contains_key(*name))).collect()
        }
        Damage::DroppedWrites => written.collect(),
        _ => Vec::from_iter(
            pick(random, written).filter(|_| random.below(5) > 0).or(pick(random, current.keys())),
        ),
    }
}

fn damaged(
    random: &Random,
    damage: Damage,
    current: Option<&SimulatedFile>,
    older: Option<&SimulatedFile>,
) -> Option<SimulatedFile> {
    let mut file = current.cloned().unwrap_or_default();
    let older_block = |number: &u64| older?.blocks.get(number);
    let written: Vec<u64> =
        file.blocks.keys().copied().filter(|it| file.blocks.get(it) != older_block(it)).collect();
    let at = pick(random, written.iter().copied()).filter(|_| random.below(4) > 0).unwrap_or(0);
    match damage {
        Damage::Flip => {
            let block = file.blocks.entry(at).or_insert_with(|| vec![0; BLOCK].into());
            let byte = pick(random, (0..BLOCK).filter(|&byte| block[byte] != 0)).unwrap_or(0);
            block[byte] ^= 1 << random.below(8);
        }
        Damage::Zeros => {
            let zeroed = at..at + (1 << random.below(6));
            file.blocks.retain(|number, _| !zeroed.contains(number));
        }
        Damage::Truncation => {
            file.length = at * BLOCK as u64;
            file.blocks.retain(|number, _| *number < at);
        }
        Damage::DroppedWrites => {
            let one_in = 1 + random.below(2);
            for number in written.into_iter().filter(|number| *number >= at && random.below(one_in) == 0) {
                file.blocks.remove(&number);
                file.blocks.extend(older_block(&number).map(|block| (number, block.clone())));
            }
        }
        Damage::Deletion => return None,
        Damage::OlderFile | Damage::OlderDisk => return older.cloned(),
    }
    Some(file)
}

fn pick<T>(random: &Random, choices: impl IntoIterator<Item = T>) -> Option<T> {
    let mut choices = Vec::from_iter(choices);
    (!choices.is_empty()).then(|| choices.swap_remove(random.below(choices.len() as u64) as usize))
}
