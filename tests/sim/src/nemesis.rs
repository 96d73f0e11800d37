//! Injects faults, which may overlap in time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::{FenceBroker, MovePartition, MovePartitions};
use aquifer_objects::StoreFaults;
use aquifer_types::NodeId;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::clients::TOPIC;
use crate::event;
use crate::machine::{Machine, Order};
use crate::operator::{self, until};
use crate::outage;
use crate::process::Process;
use crate::scenario::{Away, Fault};
use crate::world::World;

/// How far a wall clock jumps at most, in milliseconds.
const JUMP_MS: u64 = 120_000;
/// How long a rolling restart waits until a node is safe to stop, before the restart is abandoned.
const SAFE_LIMIT: Duration = Duration::from_secs(10);
/// How long a rolling restart waits for a node to return. It then continues if that is safe.
const RESTART_LIMIT: Duration = Duration::from_secs(20);

/// How long a fault of one node lasts at least, if the active controller should notice it.
const LASTING: Duration = Duration::from_secs(10);

/// Injects faults until `enough` is set, and then ends all faults.
pub(crate) async fn run(world: Arc<World>, enough: watch::Receiver<bool>) {
    let faults: Vec<Fault> = world.scenario.faults.iter().copied().collect();
    while !*enough.borrow() {
        let calm = u64::try_from(world.scenario.calm.as_micros()).expect("short");
        sleep(Duration::from_micros(world.random.below(2 * calm + 1))).await;
        if *enough.borrow() {
            break;
        }
        let pauses = world.outage().is_calm || world.spared.load(Ordering::Relaxed);
        if let Some(fault) = pick(&world, &faults).filter(|_| !pauses) {
            begin(&world, fault);
        }
    }
    end_all_faults(&world);
}

fn pick<T: Copy>(world: &World, choices: &[T]) -> Option<T> {
    let count = choices.len() as u64;
    (count > 0).then(|| choices[usize::try_from(world.random.below(count)).expect("an index")])
}

/// Ends all faults of the network, the disks and the store.
pub(crate) fn end_all_faults(world: &World) {
    event!(world.trace, "everything is mended");
    world.mended.cancel();
    outage::set_store_unavailable(world, false);
    world.store.set_faults(store_faults(world));
    end_machine_faults(world);
}

/// Ends all faults of the network and the disks.
pub(crate) fn end_machine_faults(world: &World) {
    world.network.heal();
    world.network.break_one_in(0);
    world.network.set_lookup_delay(Duration::ZERO);
    world.network.set_delay(Duration::from_micros(50), world.scenario.network_delay);
    world.unreachable().clear();
    for machine in world.machines.values() {
        machine.set_disk_latency_ms(world.scenario.disk_latency_ms);
        machine.set_log_sync(world.scenario.log_sync);
        machine.set_store_reachable(true);
    }
}

/// The store's baseline behaviour: healthy, or in a long outage.
pub(crate) fn store_faults(world: &World) -> StoreFaults {
    let away = world.scenario.outage.filter(|_| world.outage().is_on());
    StoreFaults {
        down: away == Some(Away::Hanging),
        denied: away == Some(Away::Denying),
        full: away == Some(Away::Full),
        latency_ms: world.scenario.store_latency_ms,
        refused_per_mille: if away == Some(Away::Refusing) { 1_000 } else { 0 },
        unanswered_per_mille: 0,
        ..world.store.faults()
    }
}

/// A random duration that is usually short and occasionally long.
pub(crate) fn random_duration(world: &World) -> Duration {
    let most = if world.random.below(5) == 0 { 7_000 } else { 1_500 };
    Duration::from_millis(world.random.below(most))
}

pub(crate) fn begin(world: &Arc<World>, fault: Fault) {
    let node = world.any_node();
    let machine = &world.machines[&node];
    let (down, long) = (random_duration(world), random_duration(world));
    event!(world.trace, "fault {fault:?}");
    match fault {
        Fault::Kill => order(machine, Order::Kill { down }),
        Fault::PowerCut => order(machine, Order::CutPower { down }),
        Fault::LeaderPowerCut => {
            let down = Duration::from_millis(world.random.below(100));
            if let Some(leader) = world.processes().find(|process| process.leads_quorum()) {
                order(&world.machines[&leader.node], Order::CutPower { down });
            }
        }
        Fault::Blackout => {
            for machine in world.machines.values() {
                machine.order(Order::CutPower { down: random_duration(world) });
            }
        }
        Fault::Restart => order(machine, Order::Stop { down }),
        Fault::RollingRestart => world.spawn("rolling restart", rolling_restart(world.clone())),
        Fault::Partition => isolate(world, node, long),
        Fault::OneWayCut => {
            let other = world.any_node();
            cut(world, vec![(node, other)], long);
        }
        Fault::BreakingConnections => {
            world.network.break_one_in(20 + world.random.below(200));
            later(world, long, |world| world.network.break_one_in(0));
        }
        Fault::SlowNetwork => {
            world.network.set_delay(Duration::from_millis(5), Duration::from_millis(400));
            later(world, long, |world| {
                world.network.set_delay(Duration::from_micros(50), world.scenario.network_delay);
            });
        }
        Fault::SlowLookups => {
            world.network.set_lookup_delay(Duration::from_secs(5));
            later(world, long + LASTING, |world| world.network.set_lookup_delay(Duration::ZERO));
        }
        Fault::SmallMessages => {
            event!(world.trace, "only small messages reach node {node} for {:?}", long + LASTING);
            world.network.set_small_messages_only(node, true);
            later(world, long + LASTING, move |world| world.network.set_small_messages_only(node, false));
        }
        Fault::NoRouteToStore => {
            event!(world.trace, "node {node} does not reach the store for {:?}", long + LASTING);
            machine.set_store_reachable(false);
            later(world, long + LASTING, move |world| world.machines[&node].set_store_reachable(true));
        }
        Fault::ClientCut => {
            event!(world.trace, "clients do not reach node {node} for {long:?}");
            world.unreachable().insert(node);
            later(world, long, move |world| {
                world.unreachable().remove(&node);
            });
        }
        Fault::StoreOutage => trouble(world, long, StoreFaults { down: true, ..store_faults(world) }),
        Fault::StoreTrouble => {
            let faults =
                StoreFaults { refused_per_mille: 200, unanswered_per_mille: 200, ..store_faults(world) };
            trouble(world, long, faults);
        }
        Fault::SlowStore => trouble(world, long, StoreFaults { latency_ms: 8_000, ..store_faults(world) }),
        Fault::SlowDisk => {
            machine.set_disk_latency_ms(400);
            later(world, long, move |world| {
                world.machines[&node].set_disk_latency_ms(world.scenario.disk_latency_ms);
            });
        }
        Fault::DiskFailure if world.random.below(3) == 0 => machine.spool().disk.fail_next_write(),
        Fault::DiskFailure => machine.wal_disk().0.fail_next_write(),
        Fault::SlowLog => {
            machine.set_log_sync(Duration::from_millis(300));
            later(world, long, move |world| {
                world.machines[&node].set_log_sync(world.scenario.log_sync);
            });
        }
        Fault::ClockJump => {
            let jump = i64::try_from(world.random.below(2 * JUMP_MS)).expect("minutes") - JUMP_MS as i64;
            event!(world.trace, "the clock of node {node} jumps by {jump} ms");
            machine.hand.advance(jump);
            // An operator corrects the clock later.
            later(world, long, move |world| world.machines[&node].hand.advance(-jump));
        }
        Fault::Move => ask(world, node, |world, process| async move { move_some(&world, &process).await }),
        Fault::FalseFence => {
            ask(world, node, |world, process| async move { fence_random_broker(&world, &process).await });
        }
        Fault::LeadTransfer => ask(world, node, |world, process| async move {
            if let Some(quorum) = &process.quorum {
                quorum.transfer_lead(world.any_node()).await;
            }
        }),
        Fault::DeleteRecords => {
            ask(world, node, |world, process| async move { delete_some(&world, &process).await });
        }
        Fault::Drain
        | Fault::Decommission
        | Fault::Join
        | Fault::LoseDisks
        | Fault::LoseMetadata
        | Fault::LoseHost
        | Fault::SpoolRot => operator::begin(world, fault, node),
    }
}

fn order(machine: &Machine, order: Order) {
    // If the mailbox is full, the machine already has enough faults queued.
    let _ = machine.order(order);
}

fn later(world: &Arc<World>, after: Duration, then: impl FnOnce(&World) + Send + 'static) {
    let held = world.clone();
    world.spawn("the end of a fault", async move {
        sleep(after).await;
        then(&held);
    });
}

/// Runs an action on a node, if its process is serving.
fn ask<F: Future<Output = ()> + Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    action: impl FnOnce(Arc<World>, Arc<Process>) -> F,
) {
    let Some(process) = world.process(node) else { return };
    let dead = process.body.dead.clone();
    let action = action(world.clone(), process);
    world.spawn("an administrator", async move {
        dead.run_until_cancelled(action).await;
    });
}

fn isolate(world: &Arc<World>, node: NodeId, long: Duration) {
    let others = world.machines.keys().copied().filter(|other| *other != node);
    let direction = world.random.below(3);
    let links = others.flat_map(|other| match direction {
        0 => vec![(node, other)],
        1 => vec![(other, node)],
        _ => vec![(node, other), (other, node)],
    });
    cut(world, links.collect(), long);
}

/// Makes the quorum's leader silent for 1.5 to 3 s, which is how the other nodes see a frozen process.
pub(crate) fn pause_quorum(world: &Arc<World>) {
    let Some(leader) = world.processes().find(|process| process.leads_quorum()) else { return };
    let others = world.machines.keys().filter(|other| **other != leader.node);
    let links = others.flat_map(|other| [(leader.node, *other), (*other, leader.node)]);
    cut(world, links.collect(), Duration::from_millis(1_500 + world.random.below(1_500)));
}

fn cut(world: &Arc<World>, links: Vec<(NodeId, NodeId)>, long: Duration) {
    event!(world.trace, "cut for {long:?}: {links:?}");
    for (from, to) in &links {
        world.network.set_cut(*from, *to, true);
    }
    later(world, long, move |world| {
        for (from, to) in links {
            world.network.set_cut(from, to, false);
        }
    });
}

fn trouble(world: &Arc<World>, long: Duration, faults: StoreFaults) {
    world.store.set_faults(faults);
    later(world, long, |world| world.store.set_faults(store_faults(world)));
}

/// Restarts the nodes like an operator's script: each node after the previous one has returned, and only if
/// stopping it is safe.
async fn rolling_restart(world: Arc<World>) {
    for machine in world.machines.values().filter(|machine| !machine.is_off()) {
        let safe = until(SAFE_LIMIT, || operator::is_safe_to_stop(&world, machine.node)).await;
        if !safe || world.mended.is_cancelled() || world.outage().is_calm {
            return;
        }
        let before = machine.process().map(|process| process.epoch);
        order(machine, Order::Stop { down: Duration::from_millis(50) });
        let is_back = || {
            let epoch = machine.process().map(|process| process.epoch);
            epoch.is_some() && epoch != before
        };
        until(RESTART_LIMIT, is_back).await;
    }
}

async fn move_some(world: &World, process: &Process) {
    let image = process.metadata.image();
    let brokers: Vec<NodeId> = image.brokers().map(|broker| broker.node).collect();
    let (mut moves, mut wanted) = (Vec::new(), Vec::new());
    for topic in image.topics() {
        for (index, _) in image.partitions_of(topic.id) {
            if world.random.below(2) == 0 {
                let to = pick(world, &brokers).filter(|_| world.random.below(8) > 0);
                // Some moves are user reassignments. They last until one of the replicas leads, or until a
                // move without a target cancels them.
                let replicas = to.filter(|_| world.random.below(4) == 0).map(|to| vec![to]);
                wanted.push((topic.name.clone(), index, to, replicas.is_some()));
                moves.push(MovePartition { topic: topic.id, index, to, replicas });
            }
        }
    }
    if moves.is_empty() {
        return;
    }
    let asked = process.metadata.propose(MovePartitions { moves }).await;
    event!(world.trace, "node {}: asks for moves {wanted:?}: {asked:?}", process.node);
}

async fn fence_random_broker(world: &World, process: &Process) {
    let victim = world.any_node();
    let Some(broker_epoch) = process.metadata.image().broker_epoch(victim) else { return };
    let fenced = process.metadata.propose(FenceBroker { node: victim, broker_epoch }).await;
    event!(world.trace, "node {}: takes node {victim} for dead: {fenced:?}", process.node);
}

async fn delete_some(world: &World, process: &Process) {
    let index = i32::try_from(world.random.below(u64::from(world.scenario.partitions.unsigned_abs())))
        .expect("a few");
    let Ok(partition) = process.partitions.get_by_name(TOPIC, index) else { return };
    let (start, end) = (partition.log_start_offset(), partition.high_watermark());
    let length = u64::try_from(end - start).expect("a log does not end before it starts");
    let offset = start + i64::try_from(world.random.below(length / 2 + 1)).expect("within the log");
    world.history().note_deletion(index, offset);
    let deleted = partition.delete_records(offset).await;
    event!(world.trace, "node {}: {TOPIC}-{index} is deleted up to {offset}: {deleted:?}", process.node);
}
