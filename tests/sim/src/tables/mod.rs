//! Runs in which a topic has a table. Its owner is killed and frozen at every step of a commit, while the cluster has its other faults.
//!
//! ```text
//!   clients ──> topic ──> owner ──> warehouse ──> Reader: every version is complete, and has each offset once
//!                           ▲                        └──> at the end, the rows equal the committed records
//!                        Traps
//! ```

mod owner;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    AlterConfigs, ChangeTable, ConfigResource, DrainBroker, ResumeBroker, Table, TableStep, TableVersion,
};
use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
use aquifer_runtime::Random;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

pub(crate) use self::owner::start_owner;
use self::owner::{Caught, Step, Trap};
use self::reader::Reader;
use crate::clients::{TOPIC, TRANSFERS, TRANSFERS_PARTITIONS};
use crate::machine::Order;
use crate::operator::{propose, until, until_ok};
use crate::planted::Planted;
use crate::restore::{Log, Violation};
use crate::scenario::{Fault, Scenario};
use crate::simulation::{
    CHECK_INTERVAL, check_periodically, create_topics, report_not_served, start_clients,
};
use crate::world::World;
use crate::{event, nemesis};

const PROCEEDS: &str = "a table proceeds";
const ONCE: &str = "a table keeps each record once";
const EQUAL: &str = "a table equals its topic";
const SWEPT: &str = "a table leaves no unused files";

const WAREHOUSE_URL: &str = "memory://warehouse";
/// The maximum number of nodes.
const MOST_NODES: u32 = 4;
/// How long a table may take to reach a step under faults, or its end without them.
const STEP_LIMIT: Duration = Duration::from_secs(120);
/// How long a frozen owner waits for a commit of its successor.
const FREEZE_LIMIT: Duration = Duration::from_secs(5);
/// The interval between two reads of the table. It is shorter than that between two commits.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// Files are joined, expire and are deleted during a run.
const CONFIGS: [(&str, &str); 4] = [
    ("table.enable", "true"),
    ("table.value.format", "bytes"),
    ("table.commit.interval.ms", "1000"),
    ("table.history.ms", "10000"),
];

/// The store of the table, and the trap that awaits its owner.
#[derive(Debug)]
pub(crate) struct Warehouse {
    store: SimulatedStore,
    trap: Mutex<Option<Trap>>,
}

/// What happens to an owner in a trap.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Killed,
    /// It continues after another broker has become the owner and has committed.
    Frozen,
}

impl Scenario {
    /// The table run of `seed`: the layout and the faults of its ordinary run. Even seeds have the table of a topic with transactions.
    pub fn table(seed: u64, planted: Option<Planted>) -> Self {
        let mut ordinary = Self::new(seed, planted);
        if ordinary.nodes() > MOST_NODES {
            ordinary.controllers = ordinary.controllers.min(3);
            (ordinary.brokers, ordinary.racks) = (MOST_NODES - ordinary.controllers, Vec::new());
        }
        ordinary.faults.insert(Fault::Move);
        // The run drains brokers itself.
        ordinary.faults.retain(|fault| !matches!(fault, Fault::Drain | Fault::Decommission));
        let has_transactions = seed.is_multiple_of(2);
        Self {
            table: Some(if has_transactions { TRANSFERS } else { TOPIC }),
            calm: 4 * ordinary.calm,
            outage: None,
            producers: (!has_transactions).into(),
            transactional: if has_transactions { 2 } else { 0 },
            upserters: 0,
            first_epoch: 0,
            members: 0,
            group: None,
            upgrade: false,
            ..ordinary
        }
    }
}

/// Builds the table of `topic` under faults, and checks it. The processes must not have started yet.
pub(crate) async fn run(world: &Arc<World>, topic: &'static str) {
    let warehouse = Arc::new(Warehouse::new(world));
    for machine in world.machines.values() {
        machine.warehouse.set(Arc::clone(&warehouse)).expect("a run has one warehouse");
    }
    if !create_topics(world).await {
        return report_not_served(world, "no cluster was formed");
    }
    let reader = Arc::new(Mutex::new(Reader::new(warehouse.store.clone())));
    world.spawn("looks", check_periodically(world.clone(), CHECK_INTERVAL));
    world.spawn("table reader", read_periodically(world.clone(), reader.clone()));
    if world.scenario.planted == Some(Planted::HastyTableSweep) {
        world.spawn("sweeper", sweep_hastily(world.clone(), warehouse.clone()));
    }
    let phases = async {
        Box::pin(work_under_faults(world, &warehouse, topic)).await?;
        Box::pin(audit(world, &reader, topic)).await
    };
    if let Err((rule, text)) = phases.await {
        world.trace.violation(rule, format_args!("{text}"));
    }
}

impl Warehouse {
    fn new(world: &World) -> Self {
        // A third of the runs have a warehouse that rejects requests, or executes them without a response.
        let per_mille = if world.scenario.seed.is_multiple_of(3) { 10 } else { 0 };
        let faults = StoreFaults {
            latency_ms: 20,
            refused_per_mille: per_mille,
            unanswered_per_mille: per_mille,
            ..StoreFaults::default()
        };
        let clock = world.machines[&world.first_node()].clock.clone();
        Self { store: SimulatedStore::new(world.random.next_u64(), faults, clock), trap: Mutex::default() }
    }
}

fn table(world: &World) -> Option<Table> {
    world.newest_image_ever()?.tables().next().map(|(_, table)| table.clone())
}

fn version(world: &World) -> u64 {
    table(world).and_then(|table| table.current).map_or(0, |version| version.number)
}

/// Returns when every trap has caught an owner, and the faults and the clients have ended.
async fn work_under_faults(world: &Arc<World>, warehouse: &Warehouse, topic: &str) -> Result<(), Violation> {
    let (stop, enough) = watch::channel(false);
    let clients = start_clients(world, &enough);
    world.spawn("nemesis", nemesis::run(world.clone(), enough.clone()));
    // The table begins with records that exist already.
    sleep(Duration::from_secs(2)).await;
    let changes = CONFIGS.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
    let resource = ConfigResource::Topic(topic.to_owned());
    propose(world, AlterConfigs { resource, changes, expected: Vec::new() }).await;
    for (step, fate) in plan(&world.random) {
        Box::pin(catch_owner(world, warehouse, step, fate)).await?;
    }
    event!(world.trace, "enough");
    stop.send_replace(true);
    nemesis::end_all_faults(world);
    match until(STEP_LIMIT, || clients.receiver_count() == 0).await {
        true => Ok(()),
        false => Err(("everything is served again", world.states())),
    }
}

/// Each step with each fate, in a random order.
fn plan(random: &Random) -> Vec<(Step, Fate)> {
    let mut traps: Vec<_> =
        Step::ALL.iter().flat_map(|step| [(*step, Fate::Killed), (*step, Fate::Frozen)]).collect();
    // Nothing is deleted at the start of a run.
    traps.sort_by_cached_key(|(step, _)| (*step == Step::Deletion, random.next_u64()));
    traps
}

async fn catch_owner(world: &World, warehouse: &Warehouse, step: Step, fate: Fate) -> Result<(), Violation> {
    let (report, caught) = oneshot::channel();
    *warehouse.trap.lock() = Some(Trap { step, report });
    let Ok(Ok(Caught { node, release })) = timeout(STEP_LIMIT, caught).await else {
        return Err((PROCEEDS, format!("no owner reaches the step {step:?}; {}", world.states())));
    };
    let before = version(world);
    event!(world.trace, "the table's owner {node} is {fate:?} at {step:?}, after version {before}");
    match fate {
        Fate::Killed => {
            let down = Duration::from_millis(world.random.below(1_500));
            world.machines[&node].order(Order::Kill { down });
            // The owner must take no further step before its process ends.
            let process = world.process(node);
            until(STEP_LIMIT, || process.as_ref().is_none_or(|it| it.body.dead.is_cancelled())).await;
        }
        Fate::Frozen => {
            let frozen_at = table(world);
            propose(world, DrainBroker { node, for_good: false }).await;
            until(FREEZE_LIMIT, || version(world) > before + 1).await;
            if world.scenario.planted == Some(Planted::UnfencedTableCommit) && step == Step::MetadataFile {
                Box::pin(commit_unfenced(world, warehouse, frozen_at)).await;
            }
            propose(world, ResumeBroker { node }).await;
        }
    }
    drop(release);
    Ok(())
}

async fn read_periodically(world: Arc<World>, reader: Arc<Mutex<Reader>>) {
    loop {
        if let Some(Err(text)) = table(&world).map(|table| reader.lock().read(&table)) {
            world.trace.violation(ONCE, format_args!("{text}"));
        }
        sleep(READ_INTERVAL).await;
    }
}

/// Compares the table with what a `read_committed` consumer reads, and the warehouse with the table.
async fn audit(world: &World, reader: &Mutex<Reader>, topic: &str) -> Result<(), Violation> {
    let partitions = if topic == TRANSFERS { TRANSFERS_PARTITIONS } else { world.scenario.partitions };
    for index in 0..partitions {
        let unequal = |text| (EQUAL, format!("{topic}-{index}: {text}"));
        let log = Log::read(world, topic, index, STEP_LIMIT).await.map_err(unequal)?;
        event!(world.trace, "{topic}-{index} has {} records up to {}", log.records.len(), log.high_watermark);
        until_ok(STEP_LIMIT, || reader.lock().compare(index, &log)).await.map_err(unequal)?;
    }
    let check = || reader.lock().check_files(&table(world).ok_or("there is no table")?);
    until_ok(STEP_LIMIT, check).await.map_err(|text| (SWEPT, text))
}

/// A planted bug: the quorum accepts the metadata file of a former owner, although its successor has committed since.
async fn commit_unfenced(world: &World, warehouse: &Warehouse, frozen_at: Option<Table>) -> Option<()> {
    let (old, table) = (frozen_at?, table(world)?);
    let (previous, image) = (table.current?, world.newest_image_ever()?);
    let next = TableVersion { number: previous.number + 1, file: world.random.uuid() };
    let outdated = warehouse.store.content(&reader::metadata_key(&old, old.current?))?;
    let clock = world.machines[&world.first_node()].clock.clone();
    let (store, _) = warehouse.store.attach(&StoreOptions::default(), clock, world.random.clone());
    store.put_new(&reader::metadata_key(&table, next), vec![outdated]).await.ok()?;
    let step = TableStep::Commit { previous: Some(previous), next, resumes: false };
    propose(world, ChangeTable { topic: image.tables().next()?.0, table: table.id, step }).await.then_some(())
}

/// A planted bug: deletes the data files of commits that are still undecided.
async fn sweep_hastily(world: Arc<World>, warehouse: Arc<Warehouse>) {
    loop {
        sleep(Duration::from_secs(3)).await;
        let undecided = format!("/{:09}-", version(&world) + 1);
        let keys = warehouse.store.objects().into_keys();
        for key in keys.filter(|key| key.contains(&undecided) && key.contains("/data/")) {
            warehouse.store.remove(&key);
        }
    }
}
