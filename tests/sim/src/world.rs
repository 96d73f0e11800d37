//! The simulated world of one run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use aquifer_image::{Image, MarkStored, ObjectState};
use aquifer_objects::{SimulatedStore, StoreFaults};
use aquifer_peer::SimulatedNetwork;
use aquifer_quorum::{Quorum, Role};
use aquifer_runtime::{CancellationToken, Clock, OnEnd, Random, SimulatedClock, TaskGroup};
use aquifer_types::{NodeId, ObjectId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use crate::caches;
use crate::checkers::{Checkers, Observation};
use crate::groups::{GroupType, Roster};
use crate::inventory::StoreReader;
use crate::journal;
use crate::losses::Losses;
use crate::machine::Machine;
use crate::outage::Outage;
use crate::planted::Planted;
use crate::planted_manifests;
use crate::planted_points::{sweep_held, sweep_protected};
use crate::process::Process;
use crate::release::Releases;
use crate::restore::History;
use crate::scenario::{Away, Scenario};
use crate::spools::Spools;
use crate::supervisor::Supervisor;
use crate::tiers::{Tier, Tiers};
use crate::trace::Trace;

/// The initial wall-clock time.
pub(crate) const NOON_MS: i64 = 1_700_000_000_000;
/// How often the wall clocks move.
const TICK: Duration = Duration::from_millis(50);

/// Machines, network, store and clients of one run.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    pub(crate) trace: Trace,
    pub(crate) network: SimulatedNetwork,
    pub(crate) store: SimulatedStore,
    pub(crate) machines: BTreeMap<NodeId, Arc<Machine>>,
    /// The random source for clients and faults.
    pub(crate) random: Random,
    pub(crate) tasks: TaskGroup,
    /// The store's own clock.
    store_hand: SimulatedClock,
    /// Nodes that clients do not reach.
    unreachable: Mutex<BTreeSet<NodeId>>,
    /// Whether an operator action is in progress.
    pub(crate) operated: AtomicBool,
    /// Whether the nemesis pauses, because another fault would exceed the fault model.
    pub(crate) spared: AtomicBool,
    /// Cancelled when all faults have ended.
    pub(crate) mended: CancellationToken,
    outage: Mutex<Outage>,
    losses: Mutex<Losses>,
    roster: Mutex<Roster>,
    history: Mutex<History>,
    checkers: Mutex<Checkers>,
    store_reader: Mutex<StoreReader>,
    tiers: Mutex<Tiers>,
}

/// The parts of a world that exist before its machines.
struct Site {
    store: SimulatedStore,
    store_hand: SimulatedClock,
    network_seed: u64,
    now_ms: i64,
}

impl World {
    /// Builds all machines and starts their supervisors.
    pub(crate) fn start(scenario: Scenario, trace: Trace) -> Arc<Self> {
        let random = Random::seeded(scenario.seed);
        let network_seed = random.next_u64();
        let (store_clock, store_hand) = Clock::simulated(NOON_MS);
        let faults = StoreFaults {
            latency_ms: scenario.store_latency_ms,
            lost_per_mille: if scenario.planted == Some(Planted::LosingStore) { 100 } else { 0 },
            damaged_per_mille: if scenario.planted == Some(Planted::RottingStore) { 100 } else { 0 },
            ..StoreFaults::default()
        };
        let store = SimulatedStore::new(random.next_u64(), faults, store_clock);
        let site = Site { store, store_hand, network_seed, now_ms: NOON_MS };
        Self::build(scenario, trace, &random, site)
    }

    /// Builds new machines around the store of this world, whose tasks have stopped at `stopped_ms`.
    pub(crate) fn successor(&self, scenario: Scenario, stopped_ms: i64) -> Arc<Self> {
        let (random, now_ms) = (Random::seeded(self.random.next_u64()), self.now_ms());
        self.store_hand.advance(now_ms - stopped_ms);
        let (store, store_hand) = (self.store.clone(), self.store_hand.clone());
        let site = Site { store, store_hand, network_seed: random.next_u64(), now_ms };
        let world = Self::build(scenario, self.trace.clone(), &random, site);
        // The new cluster assigns some object ids again, and must not mistake the old files for its objects.
        for (old, new) in self.machines.values().zip(world.machines.values()) {
            new.cache().directory.state().files.clone_from(&old.cache().directory.state().files);
        }
        world
    }

    fn build(scenario: Scenario, trace: Trace, random: &Random, site: Site) -> Arc<Self> {
        let Site { store, store_hand, network_seed, now_ms } = site;
        let network = SimulatedNetwork::new(Random::seeded(network_seed));
        network.set_delay(Duration::from_micros(50), scenario.network_delay);
        let releases = Releases::new(trace.clone());
        let (mut machines, mut inboxes) = (BTreeMap::new(), Vec::new());
        for (node, controller) in scenario.all_nodes() {
            let part = (node, controller, node.0 > scenario.nodes());
            let (machine, orders) =
                Machine::new(part, random, &scenario, (&store, &network, &releases), now_ms);
            inboxes.push((machine.clone(), orders));
            machines.insert(node, machine);
        }
        let first_controllers = machines.values().filter(|machine| machine.controller && !machine.is_off());
        let servers: Vec<String> = first_controllers.map(|machine| machine.address()).collect();
        let tasks = TaskGroup::new();
        let has_share_group = scenario.group.is_some_and(|plan| plan.kind == GroupType::Share);
        // The planted sweeper must be found by the restore that it spoils.
        let protects_objects =
            scenario.outage != Some(Away::Full) && scenario.planted != Some(Planted::UnprotectedPoint);
        let world = Arc::new(Self {
            checkers: Mutex::new(Checkers::new(has_share_group, protects_objects)),
            losses: Mutex::default(),
            roster: Mutex::default(),
            history: Mutex::default(),
            store_reader: Mutex::default(),
            tiers: Mutex::default(),
            scenario,
            trace: trace.clone(),
            network,
            store,
            machines,
            random: Random::seeded(random.next_u64()),
            tasks: tasks.clone(),
            store_hand,
            unreachable: Mutex::default(),
            outage: Mutex::default(),
            operated: AtomicBool::new(false),
            spared: AtomicBool::new(false),
            mended: CancellationToken::new(),
        });
        for (machine, orders) in inboxes {
            if machine.cache_bytes > 0 {
                world.spawn("cache faults", caches::run(world.clone(), machine.clone()));
            }
            let supervisor = Supervisor {
                machine,
                orders,
                servers: servers.clone(),
                random: Random::seeded(random.next_u64()),
                trace: trace.clone(),
                tasks: tasks.clone(),
            };
            world.spawn("supervisor", supervisor.run());
        }
        world.spawn("clocks", tick(world.clone()));
        match world.scenario.planted {
            Some(Planted::EagerSweeper) => world.spawn("eager sweeper", sweep_eagerly(world.clone())),
            Some(Planted::ErasedExcerpts) => world.spawn("eraser", erase_excerpts(world.clone())),
            Some(Planted::HastyMark) => world.spawn("hasty marker", mark_hastily(world.clone())),
            Some(Planted::UnprotectedPoint) => world.spawn("sweeper", sweep_protected(world.clone())),
            Some(Planted::UnheldObjects) => world.spawn("sweeper", sweep_held(world.clone())),
            _ => planted_manifests::start(&world),
        }
        world
    }

    /// Spawns a task that is cancelled when the run ends.
    pub(crate) fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn(name, OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(future).await;
            Ok::<_, std::convert::Infallible>(())
        });
    }

    /// The process that serves on `node`, if there is one.
    pub(crate) fn process(&self, node: NodeId) -> Option<Arc<Process>> {
        self.machines.get(&node)?.process()
    }

    /// All processes that serve.
    pub(crate) fn processes(&self) -> impl Iterator<Item = Arc<Process>> {
        self.machines.values().filter_map(|machine| machine.process())
    }

    /// The newest metadata that a process has.
    pub(crate) fn newest_image(&self) -> Option<Arc<Image>> {
        self.processes().map(|process| process.metadata.image()).max_by_key(|image| image.applied())
    }

    /// The newest metadata that a process has ever had: no spool has acted on a later one.
    pub(crate) fn newest_image_ever(&self) -> Option<Arc<Image>> {
        self.machines
            .values()
            .filter_map(|machine| machine.newest_image())
            .max_by_key(|image| image.applied())
    }

    /// The contents of all spools.
    pub(crate) fn spools(&self) -> Spools {
        self.machines.iter().map(|(node, machine)| (*node, machine.spool().copies())).collect()
    }

    /// Which nodes serve, and why the others do not.
    pub(crate) fn states(&self) -> String {
        let state = |(node, machine): (&NodeId, &Arc<Machine>)| match machine.process() {
            Some(_) => format!("node {node} serves"),
            None => format!("node {node} does not, after {}", machine.last_end()),
        };
        self.machines.iter().map(state).collect::<Vec<_>>().join("; ")
    }

    /// The quorum member that considers itself the leader. If several do, returns the one with the latest
    /// term.
    pub(crate) fn leader(&self) -> Option<Quorum> {
        let members = self.processes().filter_map(|process| process.quorum.clone());
        let leaders = members.filter(|member| member.status().role == Role::Leader);
        leaders.max_by_key(|member| member.status().term)
    }

    /// A random node.
    pub(crate) fn any_node(&self) -> NodeId {
        NodeId(1 + u32::try_from(self.random.below(self.machines.len() as u64)).expect("a few"))
    }

    /// A random node among the initial nodes.
    pub(crate) fn first_node(&self) -> NodeId {
        NodeId(1 + u32::try_from(self.random.below(self.scenario.nodes().into())).expect("a few"))
    }

    /// Passes an observation to the checkers.
    pub(crate) fn observe(&self, observation: &Observation<'_>) {
        self.checkers().observe(observation, &self.trace);
        self.outage().note(observation);
        if self.scenario.disaster.is_some() || self.scenario.keep_ms.is_some() {
            self.history().note(observation, || journal::position(self));
        }
    }

    /// The acknowledgements that clients received, in a restore or undo scenario.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// The time of a wall clock without skew or drift.
    pub(crate) fn now_ms(&self) -> i64 {
        NOON_MS + i64::try_from(self.trace.elapsed().as_millis()).expect("minutes")
    }

    /// Resolves the image's manifests through the store, and passes all ranges to the checkers.
    pub(crate) fn take_inventory(&self, image: &Image) {
        match self.store_reader.lock().inventory(image, &self.store) {
            Ok(inventory) => {
                self.observe(&Observation::Inventory { image, inventory: &inventory });
                self.tiers.lock().note(image, &inventory);
            }
            Err(text) => self.trace.violation("every range is stored", format_args!("{text}")),
        }
    }

    /// Records a tier that the inventories do not show.
    pub(crate) fn reach(&self, tier: Tier, is_reached: bool) {
        self.tiers.lock().reach(tier, is_reached);
    }

    /// The tiers that the run has reached so far.
    pub(crate) fn tiers(&self) -> BTreeSet<Tier> {
        self.tiers.lock().reached.clone()
    }

    /// The long outage of the store, in runs that have one.
    pub(crate) fn outage(&self) -> MutexGuard<'_, Outage> {
        self.outage.lock()
    }

    /// The objects that the store loses, in runs that have such losses.
    pub(crate) fn losses(&self) -> MutexGuard<'_, Losses> {
        self.losses.lock()
    }

    /// The members of the group with epochs, in runs that have one.
    pub(crate) fn roster(&self) -> MutexGuard<'_, Roster> {
        self.roster.lock()
    }

    pub(crate) fn checkers(&self) -> MutexGuard<'_, Checkers> {
        self.checkers.lock()
    }

    pub(crate) fn unreachable(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.unreachable.lock()
    }
}

/// A planted bug: deletes the objects that some node has not yet seen as committed.
async fn sweep_eagerly(world: Arc<World>) {
    loop {
        sleep(TICK).await;
        let Some(process) = world.process(world.any_node()) else { continue };
        let image = process.metadata.image();
        for (id, key) in numbered(&world.store.objects()) {
            if !matches!(image.object(id), Some(ObjectState::Committed { .. })) {
                world.store.remove(&key);
            }
        }
    }
}

/// A planted bug: erases every excerpt.
async fn erase_excerpts(world: Arc<World>) {
    loop {
        sleep(TICK).await;
        world.machines.values().for_each(|machine| machine.spool().erase_excerpts());
    }
}

/// A planted bug: marks the oldest spooled object as stored.
async fn mark_hastily(world: Arc<World>) {
    loop {
        sleep(TICK).await;
        let Some(process) = world.process(world.any_node()) else { continue };
        let Some(object) = process.metadata.image().backlog().next().map(|(object, _)| object) else {
            continue;
        };
        let command = MarkStored { node: process.node, broker_epoch: process.epoch, object };
        process.body.dead.run_until_cancelled(process.metadata.propose(command)).await;
    }
}

/// Objects by the number that ends their key. The marker, the generations and the journal have none.
pub(crate) fn numbered(stored: &BTreeMap<String, u64>) -> BTreeMap<ObjectId, String> {
    let number = |key: &String| key.rsplit('/').next()?.parse().ok().map(ObjectId);
    stored.keys().filter_map(|key| Some((number(key)?, key.clone()))).collect()
}

/// Advances all wall clocks, each at its own rate.
async fn tick(world: Arc<World>) {
    let step = i64::try_from(TICK.as_millis()).expect("short");
    for ticks in 0.. {
        sleep(TICK).await;
        world.store_hand.advance(step);
        for machine in world.machines.values() {
            let shown = |ticks: i64| ticks * step * (1_000 + machine.drift) / 1_000;
            machine.hand.advance(shown(ticks + 1) - shown(ticks));
        }
    }
}
