//! A rolling upgrade: the operator upgrades one node at a time, sometimes rolls back, and finally raises the
//! feature level.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_image::features::{TRANSACTION_VERSION, newest_levels};
use aquifer_image::{FeatureChange, FeatureUpdate, Level, UpdateFeatures};
use aquifer_runtime::CancellationToken;
use tokio::time::{Instant, sleep, timeout};

use crate::event;
use crate::machine::{Machine, Order};
use crate::nemesis::random_duration;
use crate::operator::{is_done, is_safe_to_stop, until};
use crate::world::World;

/// How long a node may take to become safe to stop, or to return.
const REPLACE_LIMIT: Duration = Duration::from_secs(20);
/// The timeout of a request.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// How long raising the level may take after the faults have ended.
const CALM_LIMIT: Duration = Duration::from_secs(60);
/// Runs whose seed leaves this remainder, a quarter of the upgrades, keep their clients until the level is raised.
const LOADED_SEEDS: (u64, u64) = (8, 20);
/// How long these clients continue at the new level: long enough for uploads, and for their merge with older ones.
const LOADED_TIME: Duration = Duration::from_secs(4);

/// Starts the upgrade. The returned token is cancelled when the operator has finished or the faults have
/// ended.
pub(crate) fn begin(world: &Arc<World>) -> CancellationToken {
    let (held, done) = (world.clone(), CancellationToken::new());
    let end = done.clone().drop_guard();
    world.spawn("an upgrade", async move {
        run(&held).await;
        drop(end);
    });
    done
}

/// Upgrades one node at a time during the faults, with occasional rollbacks, until it tries to raise the
/// level.
async fn run(world: &World) {
    while !world.mended.is_cancelled() {
        sleep(random_duration(world)).await;
        let machine = &world.machines[&world.any_node()];
        let back = world.random.below(4) == 0;
        if machine.runs_first_release() != back && !machine.is_off() {
            replace(world, machine, back).await;
        }
        premature(world).await;
        if !is_settled(world) || world.random.below(2) == 0 {
            continue;
        }
        // Occasionally try to raise the level too early.
        let early = world.processes().any(|process| process.first_release);
        let raised = raise(world).await;
        event!(world.trace, "the level shall be raised: {raised:?}");
        match raised {
            Err(ProposeError::Rejected(_)) => {}
            Ok(()) if early => {
                let rule = "the level is raised only when every node supports it";
                return world.trace.violation(rule, format_args!("a node of the first release serves"));
            }
            // The level may have been raised, so stop rolling nodes back.
            Ok(()) | Err(_) => return,
        }
    }
}

/// Whether each machine that is on runs the release that it was given.
fn is_settled(world: &World) -> bool {
    let mut on = world.machines.values().filter(|machine| !machine.is_off());
    on.all(|machine| {
        machine.process().is_some_and(|process| process.first_release == machine.runs_first_release())
    })
}

/// Completes the upgrade in some runs while the clients are still working. Few upgrades get that far during the faults.
pub(crate) async fn under_load(world: &World, begun: &CancellationToken) {
    if world.scenario.seed % LOADED_SEEDS.1 == LOADED_SEEDS.0 && until(CALM_LIMIT, || is_done(world)).await {
        begun.cancelled().await;
        in_calm(world).await;
        sleep(LOADED_TIME).await;
    }
}

/// After the faults have ended, upgrades the remaining nodes and checks that the level can be raised.
pub(crate) async fn in_calm(world: &World) {
    for machine in world.machines.values().filter(|machine| machine.runs_first_release()) {
        replace(world, machine, false).await;
    }
    let deadline = Instant::now() + CALM_LIMIT;
    while let Err(error) = raise(world).await {
        if Instant::now() > deadline {
            let rule = "a cluster whose nodes are all upgraded can be raised";
            return world.trace.violation(rule, format_args!("{error}"));
        }
        sleep(Duration::from_millis(500)).await;
    }
    event!(world.trace, "the level is raised");
}

/// Stops a machine's process, and starts the other release on it.
async fn replace(world: &World, machine: &Machine, first: bool) {
    until(REPLACE_LIMIT, || is_safe_to_stop(world, machine.node)).await;
    event!(
        world.trace,
        "node {}: gets {} release",
        machine.node,
        if first { "its former" } else { "the new" }
    );
    machine.set_first_release(first);
    let before = machine.process().map(|process| process.epoch);
    let stopped = machine.order(Order::Stop { down: Duration::from_millis(50) });
    let is_back = || {
        let epoch = machine.process().map(|process| process.epoch);
        epoch.is_some() && epoch != before
    };
    until(if stopped { REPLACE_LIMIT } else { Duration::ZERO }, is_back).await;
}

fn update(feature: &str, level: i16) -> UpdateFeatures {
    let feature = feature.to_owned();
    UpdateFeatures { updates: vec![FeatureUpdate { feature, level, change: FeatureChange::Upgrade }] }
}

async fn raise(world: &World) -> Result<(), ProposeError> {
    let nobody = || ProposeError::Unavailable { reason: "no node serves".to_owned() };
    let process = world.process(world.any_node()).ok_or_else(nobody)?;
    // The scenario determines the transaction protocol.
    let levels = newest_levels().into_iter().filter(|(feature, _)| feature != TRANSACTION_VERSION);
    let updates = levels.flat_map(|(feature, level)| update(&feature, level).updates).collect();
    let asked = process.metadata.update_features(UpdateFeatures { updates }, false);
    let answer = process.body.dead.run_until_cancelled(timeout(ANSWER_LIMIT, asked)).await;
    answer.and_then(Result::ok).unwrap_or_else(|| Err(nobody()))
}

/// A node of the new release proposes a command that older nodes may be unable to read.
async fn premature(world: &World) {
    let Some(process) = world.process(world.any_node()).filter(|process| !process.first_release) else {
        return;
    };
    let asked = timeout(ANSWER_LIMIT, process.metadata.propose(update("x.version", 0)));
    if let Some(Ok(Ok(_))) = process.body.dead.run_until_cancelled(asked).await
        && process.metadata.image().level() == Level::FIRST
    {
        world
            .trace
            .violation("the level decides what may be proposed", format_args!("node {}", process.node));
    }
}
