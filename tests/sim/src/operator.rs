//! Operator actions, one at a time: draining, decommissioning and adding nodes, and replacing disks.
//!
//! While faults are injected, an action only has to be safe. After the faults end, it must also complete.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_controller::stop_hazards;
use aquifer_image::{AllocateProducerIds, Command, DrainBroker, Image, ResumeBroker};
use aquifer_lifecycle::WalMode;
use aquifer_quorum::Quorum;
use aquifer_rebalancing::voters;
use aquifer_types::{DiskId, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::event;
use crate::machine::{Loss, Machine, Order};
use crate::nemesis::random_duration;
use crate::scenario::Fault;
use crate::spools::{has_sole_excerpt, lost_replicas_are_restored};
use crate::world::World;

/// The interval at which an awaited condition is polled.
const POLL: Duration = Duration::from_millis(100);
/// The timeout of an operator's request.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// How long the operator waits for a node's removal during faults, before deciding to keep the node.
const PATIENCE: Duration = Duration::from_secs(15);
/// The time limit of an action after the faults have ended.
const CALM_LIMIT: Duration = Duration::from_secs(60);
/// How long brokers that have returned may take to copy the excerpts that they have missed.
const EXCERPT_COPY_LIMIT: Duration = Duration::from_secs(2);

/// Whether an action is required to complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Times {
    Hard,
    Calm,
}

/// The invariant that every operator action eventually completes.
const STARVED: &str = "what an operator asks for is done";

/// The operator's deadline: unlimited during faults, and [`CALM_LIMIT`] afterwards.
#[derive(Default)]
struct Patience(Option<Instant>);

impl Patience {
    fn is_over(&mut self, world: &World) -> bool {
        let calm = world.mended.is_cancelled();
        calm && self.0.get_or_insert_with(Instant::now).elapsed() > CALM_LIMIT
    }
}

/// Starts an action, unless another one is in progress.
pub(crate) fn begin(world: &Arc<World>, fault: Fault, node: NodeId) {
    if world.operated.swap(true, Ordering::Relaxed) {
        return;
    }
    event!(world.trace, "an operator begins: {fault:?} of node {node}");
    let held = world.clone();
    world.spawn("an operator", async move {
        operate(&held, fault, node).await;
        held.operated.store(false, Ordering::Relaxed);
    });
}

/// Whether the last action has completed.
pub(crate) fn is_done(world: &World) -> bool {
    !world.operated.load(Ordering::Relaxed)
}

async fn operate(world: &World, fault: Fault, node: NodeId) {
    let machine = &world.machines[&node];
    match fault {
        Fault::Drain => drain(world, node, Times::Hard).await,
        Fault::Decommission => decommission(world, machine, Times::Hard).await,
        Fault::Join => join(world).await,
        Fault::LoseDisks => lose(world, machine, Loss { wal: true, metadata: false }).await,
        Fault::LoseMetadata => lose(world, machine, Loss { wal: false, metadata: true }).await,
        Fault::LoseHost => lose(world, machine, Loss { wal: true, metadata: true }).await,
        Fault::SpoolRot => rot(world),
        _ => unreachable!("the nemesis does that"),
    }
}

/// After the faults have ended, adds the late node, and runs a drain and a decommission if the scenario
/// enables them. Each must complete.
pub(crate) async fn in_calm(world: &World) {
    join(world).await;
    let (faults, node) = (&world.scenario.faults, world.any_node());
    if faults.contains(&Fault::Drain) {
        drain(world, node, Times::Calm).await;
    }
    if faults.contains(&Fault::Decommission) {
        decommission(world, &world.machines[&node], Times::Calm).await;
    }
}

/// Drains a broker, and then returns it to service.
async fn drain(world: &World, node: NodeId, times: Times) {
    if !others_remain(world, node, 1) || !propose(world, DrainBroker { node, for_good: false }).await {
        return;
    }
    let is_rid = || world.newest_image().is_some_and(|image| image.led_count(node) == 0);
    match times {
        Times::Hard => sleep(random_duration(world)).await,
        Times::Calm => demand(world, "who leaves is rid of everything", is_rid).await,
    }
    propose(world, ResumeBroker { node }).await;
}

/// Removes a node from the cluster and adds it again, usually with empty disks.
async fn decommission(world: &World, machine: &Machine, times: Times) {
    let node = machine.node;
    let left = world.scenario.min_copies();
    let last_voter = world.leader().is_none_or(|leader| leader.status().voters == [node]);
    if last_voter || !others_remain(world, node, left) {
        return;
    }
    // A dead broker is removed once another broker holds each of its objects, and that copy may have
    // undetected damage.
    match times {
        Times::Calm => {
            demand(world, "parked objects get their copies again", || spool_replicas_are_restored(world))
                .await;
        }
        Times::Hard if spool_replicas_are_restored(world) => {}
        Times::Hard => return,
    }
    if !propose(world, DrainBroker { node, for_good: true }).await {
        return;
    }
    let is_forgotten = || world.newest_image().is_some_and(|image| image.is_decommissioned(node));
    let is_gone = || {
        let votes = world.leader().is_none_or(|leader| leader.status().voters.contains(&node));
        is_forgotten() && !votes && machine.process().is_none()
    };
    match times {
        Times::Calm => demand(world, "who leaves for good is forgotten, and ends", is_gone).await,
        Times::Hard => {
            until(PATIENCE, is_gone).await;
        }
    }
    if is_forgotten() && !until(ANSWER_LIMIT, || machine.is_off()).await {
        // The node was unavailable when it was removed, and is rejected at every start.
        switch_off(world, machine).await;
    }
    if machine.is_off() && world.random.below(3) > 0 {
        machine.order(Order::Lose { loss: Loss { wal: true, metadata: true }, down: Duration::ZERO });
    }
    event!(world.trace, "an operator lets node {node} in again");
    propose(world, ResumeBroker { node }).await;
    start(world, machine).await;
}

/// Starts the node that joins the cluster late.
async fn join(world: &World) {
    let Some((node, _)) = world.scenario.all_nodes().find(|(node, _)| node.0 > world.scenario.nodes()) else {
        return;
    };
    start(world, &world.machines[&node]).await;
}

/// Starts a machine that is off, and waits until it is active in all its roles.
pub(crate) async fn start(world: &World, machine: &Machine) {
    eventually(world, || {
        if machine.is_off() {
            machine.order(Order::Start);
        }
        !machine.is_off() && machine.process().is_some()
    })
    .await;
    if machine.controller {
        votes_again(world, machine).await;
    }
}

/// Kills a machine's process, and leaves it off.
pub(crate) async fn switch_off(world: &World, machine: &Machine) {
    eventually(world, || {
        machine.order(Order::Halt);
        machine.is_off()
    })
    .await;
}

/// Replaces disks of a machine with empty ones, and waits until nothing depends on the lost disks.
async fn lose(world: &World, machine: &Machine, loss: Loss) {
    let loss = Loss {
        // A local WAL is the only copy, so it must not be lost.
        wal: loss.wal && world.scenario.wal_mode != WalMode::Local,
        metadata: loss.metadata && machine.controller,
    };
    if !is_replaceable(world, machine, loss) {
        return;
    }
    // No broker can copy an excerpt while only its holder serves. The loss then follows the return of the others, whether or not they
    // have copied the excerpt. A stopping broker that has left the cluster no longer serves.
    let is_alone =
        || world.processes().all(|it| it.node == machine.node || !it.metadata.image().is_live(it.node));
    if loss.wal
        && world.scenario.outage.is_some()
        && is_alone()
        && has_sole_excerpt(&world.spools(), machine.node)
    {
        event!(
            world.trace,
            "node {} has the only excerpt, and loses its disks when the others serve",
            machine.node
        );
        eventually(world, || world.mended.is_cancelled() || (world.outage().is_calm && all_serve(world)))
            .await;
        sleep(EXCERPT_COPY_LIMIT).await;
        if is_alone() || !is_replaceable(world, machine, loss) {
            return;
        }
    }
    let lost = [machine.wal_disk().1, machine.mirror_disk().1];
    let losses = machine.losses();
    if !machine.order(Order::Lose { loss, down: Duration::from_millis(world.random.below(1_000)) }) {
        return;
    }
    eventually(world, || machine.losses() > losses).await;
    if loss.wal {
        eventually(world, || depends_on_nothing(world, machine, lost)).await;
    }
    if loss.metadata {
        votes_again(world, machine).await;
    }
    event!(world.trace, "node {} is replaced: {loss:?}", machine.node);
}

/// Whether the cluster promises to survive this loss with all records.
fn is_replaceable(world: &World, machine: &Machine, loss: Loss) -> bool {
    let voters = world.leader().map_or(Vec::new(), |leader| leader.status().voters);
    let keeps_quorum = !loss.metadata || voters.len() > 2 && voters.contains(&machine.node);
    if machine.is_off() || loss == Loss::default() || !keeps_quorum || may_hold_only_copy(world, machine) {
        return false;
    }
    if loss.wal && !spool_replicas_are_restored(world) {
        event!(world.trace, "node {} keeps its disks: parked objects lack copies", machine.node);
        return false;
    }
    true
}

/// Whether every machine that is switched on serves.
pub(crate) fn all_serve(world: &World) -> bool {
    world.machines.values().all(|machine| machine.is_off() || machine.process().is_some())
}

/// Damages files in a spool, always on the same machine within a run. The damage may stay undetected, so it
/// counts as a permanent loss.
fn rot(world: &World) {
    let node = world.scenario.bad_node();
    // Without any intact excerpt, a partition can only wait for the store.
    if world.scenario.outage.is_some() && has_sole_excerpt(&world.spools(), node) {
        event!(world.trace, "the spool of node {node} stays intact: it has the only excerpt of an object");
    } else if world.scenario.min_copies() > 1 && spool_replicas_are_restored(world) {
        event!(world.trace, "the spool of node {node} rots");
        world.machines[&node].spool().rot(&world.random);
    }
}

/// Whether the spooled objects have recovered from all earlier losses, so that another disk may be lost.
pub(crate) fn spool_replicas_are_restored(world: &World) -> bool {
    let min_copies = world.scenario.min_copies();
    world
        .newest_image_ever()
        .is_some_and(|image| lost_replicas_are_restored(&image, &world.spools(), min_copies))
}

/// Whether a WAL segment may have its only copy on the machine.
fn may_hold_only_copy(world: &World, machine: &Machine) -> bool {
    let alone = |image: &Image| image.segments_of(machine.node).any(|segment| segment.members.is_empty());
    world.newest_image().is_none_or(|image| alone(&image))
}

/// Whether the machine is serving from new disks, and no live WAL segment had a copy on the lost disks.
fn depends_on_nothing(world: &World, machine: &Machine, lost: [DiskId; 2]) -> bool {
    let Some(image) = world.newest_image() else { return false };
    let needed = image.segments().any(|segment| {
        lost.contains(&segment.disk) || segment.members.iter().any(|member| lost.contains(&member.disk))
    });
    let kept = machine.mirror_disk().1;
    let offers = image.broker(machine.node).is_some_and(|broker| broker.mirror_disk == Some(kept));
    machine.process().is_some() && !needed && (offers || machine.wal_mode == WalMode::Object)
}

/// Waits until the committed membership lists the machine as a voter.
async fn votes_again(world: &World, machine: &Machine) {
    let mut patience = Patience::default();
    while !patience.is_over(world) {
        sleep(POLL).await;
        let Some(process) = machine.process() else { continue };
        let Some(member) = process.quorum.clone().filter(Quorum::is_voter) else { continue };
        // This entry follows all the log entries that made the node a voter.
        let barrier = AllocateProducerIds { node: process.node, broker_epoch: process.epoch, count: 1 };
        let barrier: Command = barrier.into();
        let Ok(Ok((index, _))) = timeout(ANSWER_LIMIT, member.propose(barrier)).await else { continue };
        if until(ANSWER_LIMIT, || member.image().applied() >= index).await && member.is_voter() {
            return;
        }
    }
    world.trace.violation(STARVED, format_args!("node {} is no voter again", machine.node));
}

/// Whether at least `count` other brokers are in service.
fn others_remain(world: &World, node: NodeId, count: usize) -> bool {
    world.newest_image().is_some_and(|image| {
        let others = image.brokers().filter(|broker| broker.node != node && broker.accepts_partitions());
        image.broker(node).is_some() && others.count() >= count
    })
}

/// Whether `node` may be stopped now, as far as the active controller knows.
pub(crate) fn is_safe_to_stop(world: &World, node: NodeId) -> bool {
    let needed = world.scenario.min_copies();
    world
        .leader()
        .is_some_and(|leader| stop_hazards(&leader.image(), node, &voters(&leader), needed).is_empty())
}

/// Retries a proposal until the quorum responds. Returns whether it was accepted.
pub(crate) async fn propose(world: &World, command: impl Into<Command>) -> bool {
    let command = command.into();
    let mut patience = Patience::default();
    loop {
        if let Some(process) = world.process(world.any_node()) {
            let dead = process.body.dead.clone();
            let asked = timeout(ANSWER_LIMIT, process.metadata.propose(command.clone()));
            match dead.run_until_cancelled(asked).await {
                Some(Ok(Ok(_))) => return true,
                Some(Ok(Err(ProposeError::Rejected(rejection)))) => {
                    event!(world.trace, "an operator is refused {}: {rejection}", command.name());
                    return false;
                }
                _ => {}
            }
        }
        if patience.is_over(world) {
            world.trace.violation(STARVED, format_args!("no answer to {}", command.name()));
            return false;
        }
        sleep(POLL).await;
    }
}

/// Waits for a condition that must hold once the faults have ended.
pub(crate) async fn eventually(world: &World, mut condition: impl FnMut() -> bool) {
    let mut patience = Patience::default();
    while !condition() {
        if patience.is_over(world) {
            return world.trace.violation(STARVED, format_args!("it waits in vain"));
        }
        sleep(POLL).await;
    }
}

/// Waits for a condition after the faults have ended, and reports a violation of `rule` on a timeout.
async fn demand(world: &World, rule: &str, condition: impl FnMut() -> bool) {
    if !until(CALM_LIMIT, condition).await {
        world.trace.violation(rule, format_args!("it did not happen within {CALM_LIMIT:?}"));
    }
}

/// Waits for a condition, and returns whether it held within `limit`.
pub(crate) async fn until(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        sleep(POLL).await;
    }
    true
}

/// Waits until `check` succeeds. On a timeout, returns its last error.
pub(crate) async fn until_ok(
    limit: Duration,
    mut check: impl FnMut() -> Result<(), String>,
) -> Result<(), String> {
    let mut last = Ok(());
    until(limit, || {
        last = check();
        last.is_ok()
    })
    .await;
    last.map_err(|text| format!("after {limit:?} {text}"))
}
