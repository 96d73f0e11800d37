//! Runs in which all machines are destroyed at a random moment, and a cluster of another size is restored from the store.
//!
//! ```text
//!   clients and faults ──> disaster ──> RestorePlan ──> new machines ──> audit ──> the producers continue ──> audit
//!          └──> History ─────────────────────────────────────────────────────┘
//! ```
//!
//! The checkers of the ordinary runs apply to each of the two clusters separately.

mod history;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, is_internal};
use aquifer_lifecycle::WalMode;
use aquifer_quorum::create_in_memory;
use aquifer_recovery::{RestoreOptions, RestorePlan, RestoreTarget};
use aquifer_runtime::{Clock, Random};
use aquifer_types::{LogIndex, NodeId};
use futures::future::{join, join_all};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(crate) use self::history::History;
use self::history::Transactions;
pub(crate) use self::reader::{Log, Record};
use crate::clients::{
    PRICES, TOPIC, TRANSFERS, TRANSFERS_PARTITIONS, TransactionalProducer, fetch_transactional_offsets,
    offsets_topic, transaction_topics,
};
use crate::operator::until;
use crate::planted::Planted;
use crate::process::Body;
use crate::scenario::{Away, LARGE_SPOOL_BYTES, Scenario};
use crate::simulation::{
    CHECK_INTERVAL, check_periodically, create_topic, create_topics, report_not_served, start_clients,
    until_formed,
};
use crate::world::World;
use crate::{event, journal, lagging, nemesis, outage};

const USABLE: &str = "the newest restore point is usable";
const SERVED: &str = "a restored cluster serves all partitions";
const ENDS: &str = "restored partitions end as planned";
const COMPLETE: &str = "a restore point has everything that was acknowledged before it";
const ATOMIC: &str = "restored transactions are whole or absent";
const CONTINUES: &str = "producers continue after a restore";

/// The numbers of controllers and of other brokers that a restored cluster may have.
const LAYOUTS: [(u32, u32); 5] = [(1, 0), (1, 1), (3, 0), (3, 1), (3, 2)];
/// The maximum number of initial nodes.
const MOST_NODES: u32 = 5;
/// The controller that the restore runs on.
const FOUNDER: NodeId = NodeId(1);
/// How long a cluster without faults may take for each step.
const STEP_LIMIT: Duration = Duration::from_secs(60);
/// The number of transactions that each producer must commit in the restored cluster.
const NEW_COMMITS: usize = 3;

/// The name of a broken rule, and the details.
pub(crate) type Violation = (&'static str, String);

/// How a destroyed cluster is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disaster {
    /// New nodes that are controllers and brokers.
    pub controllers: u32,
    /// New nodes that are brokers only.
    pub brokers: u32,
    /// Whether the restore assigns partitions to all new brokers, or only to the first one.
    pub names_all_brokers: bool,
    /// The number of offsets that the partitions of users' topics skip.
    pub offset_gap: u32,
}

impl Scenario {
    /// The restore run of `seed`: the layout and the faults of its ordinary run, with frequent restore points.
    pub fn restore(seed: u64, planted: Option<Planted>) -> Self {
        let random = Random::seeded(seed.wrapping_mul(47).wrapping_add(37));
        let mut ordinary = Self::new(seed, planted);
        if ordinary.nodes() > MOST_NODES {
            (ordinary.brokers, ordinary.racks) = (MOST_NODES - ordinary.controllers, Vec::new());
        }
        let layouts: Vec<_> = LAYOUTS.into_iter().filter(|it| it.0 + it.1 != ordinary.nodes()).collect();
        let (controllers, brokers) = layouts[random.below(layouts.len() as u64) as usize];
        let (names_all_brokers, offset_gap) = (random.below(3) > 0, 1_000 * random.below(2) as u32);
        Self {
            disaster: Some(Disaster { controllers, brokers, names_all_brokers, offset_gap }),
            journal_interval: Duration::from_millis(1_000 + random.below(3_000)),
            chaos: Duration::from_millis(4_000 + random.below(16_000)),
            // A full store gives up its restore point to free space.
            outage: ordinary.outage.filter(|away| *away != Away::Full),
            producers: 1,
            // The run drives its own transactional producers, because they outlive the cluster.
            transactional: 0,
            first_epoch: 0,
            members: 0,
            group: None,
            upgrade: false,
            ..ordinary
        }
    }

    /// The new cluster, which has no faults.
    fn restored(&self, disaster: Disaster) -> Self {
        let Disaster { controllers, brokers, .. } = disaster;
        let lacks_mirror = controllers + brokers == 1 && self.wal_mode.copies_and_needed().is_some();
        Self {
            controllers,
            brokers,
            late: None,
            lag: None,
            racks: Vec::new(),
            wal_mode: if lacks_mirror { WalMode::Local } else { self.wal_mode },
            spool_bytes: LARGE_SPOOL_BYTES,
            outage: None,
            planted: None,
            ..self.clone()
        }
    }
}

/// Runs a cluster under faults, destroys it, and checks the restored one.
pub(crate) async fn run(world: &Arc<World>, disaster: Disaster) {
    if !create_all_topics(world).await {
        return report_not_served(world, "no cluster was formed");
    }
    if let Err((rule, text)) = phases(world, disaster).await {
        world.trace.violation(rule, format_args!("{text}"));
    }
}

async fn create_all_topics(world: &Arc<World>) -> bool {
    let mut is_created = create_topics(world).await;
    for topic in transaction_topics(world).into_iter().chain([offsets_topic(world)]) {
        is_created = is_created && create_topic(world, topic).await;
    }
    is_created
}

async fn phases(old: &Arc<World>, disaster: Disaster) -> Result<(), Violation> {
    let numbers = 0..u64::from(TRANSFERS_PARTITIONS.unsigned_abs());
    let mut producers: Vec<_> = numbers.map(|number| TransactionalProducer::new(old, number)).collect();
    Box::pin(work_until_disaster(old, &mut producers)).await;
    let stopped_ms = old.now_ms();

    let plan = Box::pin(choose_point(old)).await.map_err(|text| (USABLE, text))?;
    let (point, planned) = (plan.point.id, plan.image.clone());
    let image = Box::pin(execute(old, plan, disaster)).await.map_err(|text| (USABLE, text))?;
    let new = old.successor(old.scenario.restored(disaster), stopped_ms);
    let founder = &new.machines[&FOUNDER];
    create_in_memory(&founder.storage, FOUNDER, &founder.address(), &image).expect("the storage is new");
    if !until_formed(&new).await {
        return Err((SERVED, new.states()));
    }
    new.spawn("looks", check_periodically(new.clone(), CHECK_INTERVAL));

    check_partitions(old, &new, &planned, point, disaster.offset_gap.into()).await?;
    let mut transactions = old.history().transactions_at(point);
    check_transactions(&new, &mut transactions).await?;
    Box::pin(resume(&new, &mut producers)).await?;
    transactions.extend(&new.history());
    check_transactions(&new, &mut transactions).await?;
    journal::check_progress(&new, image.applied()).await;
    new.tasks.failure().map_or(Ok(()), |failure| Err(("the simulation itself", failure.to_string())))
}

/// Runs the clients, and from the first restore point on also the faults. Returns when nothing is left but the store.
async fn work_until_disaster(world: &Arc<World>, producers: &mut [TransactionalProducer]) {
    let (_never, enough) = watch::channel(false);
    world.spawn(
        "looks",
        check_periodically(world.clone(), CHECK_INTERVAL * if world.scenario.is_large() { 5 } else { 1 }),
    );
    let _clients = start_clients(world, &enough);
    let faults = async {
        if let Some(lag) = world.scenario.lag {
            return Box::pin(lagging::run(world, lag)).await;
        }
        journal::check_progress(world, journal::position(world)).await;
        world.spawn("nemesis", nemesis::run(world.clone(), enough.clone()));
        // A long outage lasts for the second quarter of the time, or until the disaster.
        let quarter = world.scenario.chaos / 4;
        for is_away in [false, true, world.random.below(2) == 0] {
            outage::set_store_unavailable(world, is_away && world.scenario.outage.is_some());
            sleep(quarter).await;
        }
        sleep(quarter).await;
    };
    tokio::select! {
        biased;
        () = faults => {}
        _ = join_all(producers.iter_mut().map(|producer| producer.run(enough.clone()))) => {}
    }
    event!(world.trace, "all machines are destroyed");
    world.machines.values().for_each(|machine| machine.destroy());
    // The supervisors kill the processes meanwhile.
    sleep(Duration::from_millis(1)).await;
    world.tasks.stopping().cancel();
    nemesis::end_all_faults(world);
    producers.iter().filter_map(TransactionalProducer::interrupted).for_each(|open| world.observe(&open));
}

/// Makes the plan, while requests of the destroyed cluster may still arrive at the store.
async fn choose_point(old: &World) -> Result<RestorePlan, String> {
    sleep(nemesis::random_duration(old)).await;
    let stores = Body::new(&old.machines[&FOUNDER], &old.random).store.into();
    let plan =
        RestorePlan::new(&stores, RestoreOptions::default()).await.map_err(|error| error.to_string())?;
    let (point, age_ms) = (plan.point.id, old.now_ms() - plan.point.at_ms);
    event!(old.trace, "the plan has point {point} of {:?}, which is {age_ms} ms old", plan.points);
    if let Some(skipped) = plan.skipped.first() {
        return Err(format!("point {} is skipped: {}", skipped.point, skipped.reason));
    }
    match old.newest_image_ever().and_then(|image| image.restore_point()) {
        Some(published) if published.id > point => {
            Err(format!("the plan has point {point}, and point {} was published", published.id))
        }
        _ => Ok(plan),
    }
}

async fn execute(old: &World, plan: RestorePlan, disaster: Disaster) -> Result<Image, String> {
    let named = if disaster.names_all_brokers { disaster.controllers + disaster.brokers } else { 1 };
    let target = RestoreTarget {
        brokers: (1..=named).map(NodeId).collect(),
        offset_gap: disaster.offset_gap.into(),
        filler: aquifer_partition::filler,
        lost_filler: aquifer_partition::lost_filler,
    };
    let (clock, _) = Clock::simulated(old.now_ms());
    plan.execute(&target, &clock, &old.random).await.map_err(|error| error.to_string())
}

/// Reads every partition of a user's topic, before any client has written to the restored cluster.
async fn check_partitions(
    old: &World,
    new: &World,
    planned: &Image,
    point: LogIndex,
    gap: i64,
) -> Result<(), Violation> {
    let topics = planned.topics().filter(|topic| !is_internal(&topic.name));
    let partitions =
        topics.flat_map(|topic| planned.partitions_of(topic.id).map(move |it| (&*topic.name, it)));
    for (topic, (index, partition)) in partitions.collect::<Vec<_>>() {
        let broken = |rule| move |text| (rule, format!("{topic}-{index} of point {point}: {text}"));
        let end = planned.stream(partition.data).map_or(0, |stream| stream.end.cast_signed());
        let log = Log::read(new, topic, index, STEP_LIMIT).await.map_err(broken(SERVED))?;
        event!(new.trace, "{topic}-{index} has {} records up to {}", log.records.len(), log.high_watermark);
        check_end(&log, end, gap).map_err(broken(ENDS))?;
        match topic {
            TOPIC => old.history().check_records(index, &log, end, point).map_err(broken(COMPLETE))?,
            PRICES => old.history().check_upserts(&log, point).map_err(broken(COMPLETE))?,
            _ => {}
        }
    }
    Ok(())
}

/// Only the gap and the markers of open transactions may follow the planned end.
fn check_end(log: &Log, end: i64, gap: i64) -> Result<(), String> {
    let markers = log.markers.iter().filter(|offset| **offset >= end + gap).count();
    match log.records.range(end..).next() {
        Some((offset, record)) => Err(format!("it has {} at {offset}, and was to end at {end}", record.id)),
        None if log.high_watermark == end + gap + markers as i64 => Ok(()),
        None => Err(format!(
            "it ends at {}, and was to end at {end}, plus a gap of {gap} and {markers} markers",
            log.high_watermark
        )),
    }
}

async fn check_transactions(world: &World, transactions: &mut Transactions) -> Result<(), Violation> {
    let mut records = Vec::new();
    for index in 0..TRANSFERS_PARTITIONS {
        let log = Log::read(world, TRANSFERS, index, STEP_LIMIT).await;
        let log = log.map_err(|text| (SERVED, format!("{TRANSFERS}-{index}: {text}")))?;
        records.extend(log.records.values().map(|record| record.id));
    }
    let unstable = || (SERVED, format!("the group has no stable offsets within {STEP_LIMIT:?}"));
    let offsets = fetch_transactional_offsets(world, STEP_LIMIT).await.ok_or_else(unstable)?;
    event!(
        world.trace,
        "{} records of transactions are visible, with the offsets {offsets:?}",
        records.len()
    );
    transactions.check(&records, &offsets).map_err(|text| (ATOMIC, text))
}

/// Lets the producers of the destroyed cluster end their open transactions, and commit new ones.
async fn resume(world: &Arc<World>, producers: &mut [TransactionalProducer]) -> Result<(), Violation> {
    let (stop, enough) = watch::channel(false);
    let numbers = 0..producers.len() as u64;
    let lagging = || numbers.clone().find(|number| world.history().commits(*number) < NEW_COMMITS);
    let work = producers.iter_mut().map(async |producer| {
        producer.resume(world).await;
        producer.run(enough.clone()).await;
    });
    let watching = async {
        until(STEP_LIMIT, || lagging().is_none()).await;
        stop.send_replace(true);
    };
    let ended = timeout(2 * STEP_LIMIT, join(join_all(work), watching)).await;
    match lagging() {
        Some(number) => Err((CONTINUES, format!("producer {number} commits too few transactions"))),
        None => ended.map(drop).map_err(|_| (CONTINUES, "a transaction does not end".to_owned())),
    }
}
