//! Runs in which the store is unavailable most of the time, and the cluster must keep serving.
//!
//! ```text
//!   store    ──────┐ unavailable                               (back for a moment)                   ┌───────
//!   faults   ██████████████████░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░██████████████░░░░░░░░░░░░░░░░████████░░░░░░░░
//!                              calm: progress? one node dies: progress?      calm: the same          enough
//! ```

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Image;
use tokio::time::sleep;

use crate::checkers::{Fate, Observation};
use crate::clients::{TOPIC, TRANSFERS, read_range};
use crate::event;
use crate::groups;
use crate::machine::Order;
use crate::nemesis::{self, random_duration};
use crate::operator::{self, until, until_ok};
use crate::substitute;
use crate::world::World;

/// The rule that is checked here.
const PROGRESS: &str = "the cluster goes on without the store";
/// The number of calm periods in a run, during which the outage is the only fault.
const CALM_MOMENTS: u32 = 2;
/// The maximum time before the outage begins, which lets the store receive some objects.
const PRELUDE_MS: u64 = 6_000;
/// How long all nodes may take to serve, and the operator to finish, in a calm period.
const SETTLING_LIMIT: Duration = Duration::from_secs(60);
/// How long every client may then take to make progress. A lost request costs 4 s.
const PROGRESS_LIMIT: Duration = Duration::from_secs(25);
/// How long a partition may take to be read.
const READING_LIMIT: Duration = Duration::from_secs(40);
/// How long to wait until the cluster can tolerate the loss of a node.
const SPARE_LIMIT: Duration = Duration::from_secs(3);

/// The state of the outage, and the clients' progress during it.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// When the outage began.
    since: Option<Duration>,
    /// Whether all other faults are suspended.
    pub(crate) is_calm: bool,
    /// The offsets of the records that were first sent and acknowledged during the outage, by partition.
    acknowledged: BTreeMap<i32, Range<i64>>,
    done: Done,
}

/// The clients' progress since a point in time.
#[derive(Debug, Default)]
struct Done {
    since: Duration,
    /// Batches by partition.
    batches: BTreeMap<i32, u64>,
    offset_commits: u64,
    transactions: u64,
    upserts: u64,
}

impl Outage {
    pub(crate) fn is_on(&self) -> bool {
        self.since.is_some()
    }

    /// The offsets of a partition that can be read without the store.
    pub(crate) fn readable(&self, partition: i32) -> Option<Range<i64>> {
        self.acknowledged.get(&partition).cloned()
    }

    /// Records the acknowledgement of a batch that was first sent at `sent`.
    pub(crate) fn note_batch(&mut self, partition: i32, sent: Duration, offsets: Range<i64>) {
        if self.since.is_some_and(|since| since < sent) {
            let known = self.acknowledged.entry(partition).or_insert(offsets.clone());
            *known = known.start.min(offsets.start)..known.end.max(offsets.end);
        }
        if self.done.since < sent {
            *self.done.batches.entry(partition).or_default() += 1;
        }
    }

    /// Records the progress of the other clients.
    pub(crate) fn note(&mut self, observation: &Observation<'_>) {
        let done = &mut self.done;
        match *observation {
            Observation::Committed { began, .. } if done.since < began => done.offset_commits += 1,
            Observation::Ended { fate: Fate::Committed, .. } => done.transactions += 1,
            Observation::Upserted { .. } => done.upserts += 1,
            _ => {}
        }
    }
}

/// Makes the store unavailable during the faults, and checks in calm periods that the cluster makes progress.
/// The store is still unavailable when this returns.
pub(crate) async fn run(world: &Arc<World>) {
    let act = world.scenario.chaos / (CALM_MOMENTS + 1);
    sleep(Duration::from_millis(world.random.below(PRELUDE_MS))).await;
    set_store_unavailable(world, true);
    for _ in 0..CALM_MOMENTS {
        sleep(act).await;
        substitute::sometimes(world).await;
        // With a full spool producers wait for the store.
        if !world.scenario.has_small_spools() {
            calm_moment(world).await;
        }
        if world.random.below(4) == 0 {
            set_store_unavailable(world, false);
            sleep(random_duration(world)).await;
            set_store_unavailable(world, true);
        }
    }
    sleep(act).await;
}

/// Starts or ends the store outage.
pub(crate) fn set_store_unavailable(world: &World, away: bool) {
    if world.outage().is_on() == away {
        return;
    }
    event!(world.trace, "the store is {}", if away { "away" } else { "back" });
    let since = away.then(|| world.trace.elapsed());
    *world.outage() = Outage { since, ..Outage::default() };
    world.store.set_faults(nemesis::store_faults(world));
}

async fn calm_moment(world: &Arc<World>) {
    event!(world.trace, "a calm moment begins");
    world.outage().is_calm = true;
    nemesis::end_machine_faults(world);
    if let Err(text) = serves_with_all_nodes_and_without_one(world).await {
        world.trace.violation(PROGRESS, format_args!("{text}; {}", world.states()));
    }
    event!(world.trace, "the calm moment ends");
    world.outage().is_calm = false;
}

async fn serves_with_all_nodes_and_without_one(world: &Arc<World>) -> Result<(), String> {
    until_serving(world).await?;
    // Otherwise a returning node could hide broken takeovers.
    let machine = &world.machines[&world.any_node()];
    let can_be_spared =
        || operator::is_safe_to_stop(world, machine.node) && operator::spool_replicas_are_restored(world);
    if machine.is_off() || world.random.below(2) == 0 || !until(SPARE_LIMIT, can_be_spared).await {
        return Ok(());
    }
    event!(world.trace, "node {} dies, and stays away", machine.node);
    operator::switch_off(world, machine).await;
    until_serving(world).await?;
    machine.order(Order::Start);
    Ok(())
}

/// Waits until the cluster serves everything that it should.
async fn until_serving(world: &Arc<World>) -> Result<(), String> {
    until_ok(SETTLING_LIMIT, || is_settled(world)).await?;
    let since = world.trace.elapsed();
    world.outage().done = Done { since, ..Done::default() };
    let mut ends = BTreeMap::new();
    until_ok(PROGRESS_LIMIT, || {
        let image = world.newest_image().ok_or("no node serves")?;
        partitions_are_open(world, &image, &mut ends)?;
        check_client_progress(world)
    })
    .await?;
    Box::pin(groups::check_progress(world)).await?;
    event!(world.trace, "all clients got on within {:?}", world.trace.elapsed() - since);
    let read = async |partition| {
        let offsets = world.outage().readable(partition).expect("something was acknowledged just now");
        let read = read_range(world, partition, offsets.clone(), READING_LIMIT).await;
        read.map_err(|at| format!("{TOPIC}-{partition} cannot be read at {at}, of {offsets:?}"))
    };
    futures::future::try_join_all((0..world.scenario.partitions).map(read)).await.map(drop)
}

fn is_settled(world: &World) -> Result<(), String> {
    if !operator::all_serve(world) {
        return Err("a node has not started".to_owned());
    }
    match operator::is_done(world) {
        true => Ok(()),
        false => Err("an operator is still at work".to_owned()),
    }
}

/// Checks that every partition is open on its leader, and that the transactional partitions have grown beyond
/// the `ends` first observed.
fn partitions_are_open(world: &World, image: &Image, ends: &mut BTreeMap<i32, i64>) -> Result<(), String> {
    let mut verdict = Ok(());
    for topic in image.topics() {
        for (index, partition) in image.partitions_of(topic.id) {
            let name = &topic.name;
            let leader = partition.leader.and_then(|leader| world.process(leader));
            let leader = leader.ok_or_else(|| format!("{name}-{index} has no leader that serves"))?;
            let open = leader.partitions.get(topic.id, index);
            let open = open.map_err(|error| format!("{name}-{index} on node {}: {error}", leader.node))?;
            if &**name == TRANSFERS
                && open.high_watermark() <= *ends.entry(index).or_insert(open.log_end_offset())
            {
                verdict = Err(format!("{name}-{index} has taken nothing"));
            }
        }
    }
    verdict
}

fn check_client_progress(world: &World) -> Result<(), String> {
    let (scenario, outage) = (&world.scenario, world.outage());
    let done = &outage.done;
    if let Some(index) = (0..scenario.partitions).find(|index| !done.batches.contains_key(index)) {
        return Err(format!("{TOPIC}-{index} has acknowledged nothing"));
    }
    // Each of these clients may already have had a response in flight.
    let lags = |clients: u64, done: u64| clients > 0 && done <= clients;
    let lagging = [
        (scenario.members > 0 && done.offset_commits == 0, "the group has committed no offsets"),
        (lags(scenario.transactional, done.transactions), "no transaction was committed"),
        (lags(scenario.upserters, done.upserts), "the compacted topic has acknowledged nothing"),
    ];
    lagging.into_iter().find(|(lags, _)| *lags).map_or(Ok(()), |(_, text)| Err(text.to_owned()))
}
