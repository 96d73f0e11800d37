//! A simulated machine: the state that survives its processes, and the orders that act on it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::{Endpoint, Image, SecurityProtocol};
use aquifer_lifecycle::{Directory, WalMode};
use aquifer_mirror::{PeerCopies, Takeovers};
use aquifer_objects::SimulatedStore;
use aquifer_peer::SimulatedNetwork;
use aquifer_quorum::MemoryStorage;
use aquifer_runtime::{Clock, Random, SimulatedClock};
use aquifer_types::{DiskId, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};

use crate::caches::CacheDisk;
use crate::lagging::Lag;
use crate::links::LinkSource;
use crate::planted::Planted;
use crate::process::Process;
use crate::release::Releases;
use crate::scenario::Scenario;
use crate::spools::SpoolDisk;
use crate::tables::Warehouse;

/// The capacity of a supervisor's mailbox. Further orders are dropped, because enough faults are already
/// queued.
const ORDERS: usize = 16;
/// An action that the supervisor performs on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Its process is killed.
    Kill { down: Duration },
    /// It loses power.
    CutPower { down: Duration },
    /// Its process is stopped gracefully.
    Stop { down: Duration },
    /// Its process is killed, and disks are replaced by empty ones.
    Lose { loss: Loss, down: Duration },
    /// It is switched off until it is started.
    Halt,
    /// It is started if it is off.
    Start,
}

/// Which disks are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loss {
    /// Whether the WAL, mirror and spool disks are lost.
    pub(crate) wal: bool,
    /// Whether the disk with the quorum's data is lost.
    pub(crate) metadata: bool,
}

/// A disk, and its id.
type Identified = (SimulatedDisk, DiskId);

/// The state that survives a process restart.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) node: NodeId,
    pub(crate) controller: bool,
    pub(crate) rack: Option<String>,
    pub(crate) weight: u16,
    /// Whether it receives the traffic of a balancing run, which needs larger sizes.
    pub(crate) is_busy: bool,
    /// See [`Scenario::is_large`].
    pub(crate) is_among_many: bool,
    pub(crate) lag: Option<Lag>,
    /// Whether its process has a Kafka server.
    pub(crate) has_server: bool,
    /// In a link scenario, the way to the source.
    pub(crate) link_source: Option<Arc<LinkSource>>,
    /// In a table run, the store of the table.
    pub(crate) warehouse: OnceLock<Arc<Warehouse>>,
    /// The disk of the machine's own WAL.
    wal_disk: Mutex<Identified>,
    /// The disk with the copies of other brokers' segments.
    mirror_disk: Mutex<Identified>,
    /// The damaged logs that a process has replaced.
    pub(crate) set_aside: Mutex<BTreeMap<Directory, SimulatedDisk>>,
    spool_disk: Mutex<SpoolDisk>,
    pub(crate) spool_bytes: u64,
    cache_disk: Mutex<CacheDisk>,
    pub(crate) cache_bytes: u64,
    pub(crate) wal_bytes: u64,
    pub(crate) mirror_bytes: u64,
    pub(crate) merged_object_bytes: u64,
    pub(crate) journal_interval: Duration,
    /// `store.journal.keep.ms`
    pub(crate) keep_ms: i64,
    pub(crate) wal_mode: WalMode,
    pub(crate) min_copies: usize,
    pub(crate) first_epoch: i16,
    pub(crate) planted: Option<Planted>,
    faults: SimulatedFaults,
    pub(crate) storage: MemoryStorage,
    pub(crate) store: SimulatedStore,
    store_route: Mutex<StoreRoute>,
    pub(crate) network: SimulatedNetwork,
    pub(crate) clock: Clock,
    pub(crate) hand: SimulatedClock,
    /// The clock's drift in parts per thousand. A positive value makes it run fast.
    pub(crate) drift: i64,
    /// The process that is serving, if any.
    running: Mutex<Option<Arc<Process>>>,
    /// The metadata of each of the machine's processes so far, including one that is still starting.
    images: Mutex<Vec<watch::Receiver<Arc<Image>>>>,
    /// Whether the machine is switched off, so that no process is started.
    off: AtomicBool,
    /// No process can start any more.
    destroyed: AtomicBool,
    /// The first release founds the cluster.
    pub(crate) founds_first_release: bool,
    /// Whether the next process runs the first release.
    first_release: AtomicBool,
    pub(crate) releases: Releases,
    /// The number of ordered disk losses.
    losses: AtomicU64,
    /// Whether its metadata was ever shortened or reverted.
    pub(crate) has_damaged_metadata: AtomicBool,
    /// The random source for the sync latency of the quorum's log.
    log_random: Random,
    orders: mpsc::Sender<Order>,
    /// Why the last process ended or did not start.
    last_end: Mutex<String>,
    /// `store.accept.state` of its next process.
    pub(crate) accepted_state: Mutex<Option<String>>,
    /// In a drill, the takeovers of its last process. `aquifer recover` reaches them before the process serves.
    pub(crate) takeovers: Option<Mutex<Option<Takeovers<PeerCopies>>>>,
}

impl Machine {
    /// The internal port on every machine.
    pub(crate) const PORT: u16 = 9093;

    /// Creates a machine with empty disks. If `off` is set, the machine is initially switched off.
    pub(crate) fn new(
        (node, controller, off): (NodeId, bool, bool),
        random: &Random,
        scenario: &Scenario,
        (store, network, releases): (&SimulatedStore, &SimulatedNetwork, &Releases),
        noon_ms: i64,
    ) -> (Arc<Self>, mpsc::Receiver<Order>) {
        let about = |most: u64| {
            let drawn = random.below(2 * most + 1);
            i64::try_from(drawn).expect("short") - i64::try_from(most).expect("short")
        };
        let (clock, hand) = Clock::simulated(noon_ms + about(scenario.clock_skew_ms));
        let (orders, inbox) = mpsc::channel(ORDERS);
        let faults = SimulatedFaults {
            latency_ms: scenario.disk_latency_ms,
            lies: scenario.planted == Some(Planted::LyingDisk),
            ..SimulatedFaults::default()
        };
        let machine = Self {
            node,
            controller,
            rack: scenario.rack(node),
            weight: scenario.weight(node),
            store_route: Mutex::default(),
            is_busy: scenario.pattern.is_some(),
            is_among_many: scenario.is_large(),
            lag: scenario.lag,
            has_server: scenario.has_forwarding() || scenario.is_link,
            link_source: scenario.is_link.then(Arc::default),
            warehouse: OnceLock::new(),
            wal_disk: Mutex::new(empty_disk(random, &faults)),
            mirror_disk: Mutex::new(empty_disk(random, &faults)),
            set_aside: Mutex::default(),
            spool_disk: Mutex::new(SpoolDisk::new(empty_spool(random, &faults, scenario.planted))),
            spool_bytes: scenario.spool_bytes * u64::from(1 + node.0 % 3),
            cache_disk: Mutex::new(CacheDisk::new(scenario, node)),
            cache_bytes: scenario.cache_bytes(node),
            wal_bytes: if scenario.pattern.is_some() || scenario.lag.is_some() { 16 << 20 } else { 4 << 20 },
            mirror_bytes: scenario.mirror_bytes,
            merged_object_bytes: scenario.merged_object_bytes(node),
            journal_interval: scenario.journal_interval,
            keep_ms: scenario.keep_ms.unwrap_or(0),
            wal_mode: scenario.wal_mode,
            min_copies: scenario.min_copies(),
            first_epoch: scenario.first_epoch,
            planted: scenario.planted,
            faults,
            storage: MemoryStorage::new(),
            store: store.clone(),
            network: network.clone(),
            clock,
            hand,
            drift: about(scenario.clock_drift),
            running: Mutex::default(),
            images: Mutex::default(),
            off: AtomicBool::new(off),
            destroyed: AtomicBool::new(false),
            founds_first_release: scenario.upgrade,
            // A node that joins later runs the new release.
            first_release: AtomicBool::new(scenario.upgrade && !off),
            releases: releases.clone(),
            losses: AtomicU64::new(0),
            has_damaged_metadata: AtomicBool::new(false),
            log_random: Random::seeded(random.next_u64()),
            orders,
            last_end: Mutex::new("nothing".to_owned()),
            accepted_state: Mutex::default(),
            takeovers: scenario.is_drill.then(Mutex::default),
        };
        if scenario.planted == Some(Planted::ForgetfulLog) {
            machine.storage.lose_synced_writes();
        }
        if machine.planted == Some(Planted::NoWitness) {
            machine.storage.ignore_witness();
        }
        machine.set_log_sync(scenario.log_sync);
        (Arc::new(machine), inbox)
    }

    pub(crate) fn host(&self) -> String {
        format!("host-{}", self.node)
    }

    /// The address of the internal port.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.host(), Self::PORT)
    }

    /// The internal port, as the metadata lists it.
    pub(crate) fn endpoint(&self) -> Endpoint {
        let security = SecurityProtocol::Plaintext;
        Endpoint { listener: "CONTROLLER".to_owned(), host: self.host(), port: Self::PORT, security }
    }

    /// Records the id by which the store knows the machine's new process.
    pub(crate) fn attached_to_store(&self, process: u64) {
        let mut route = self.store_route.lock();
        route.process = process;
        self.store.set_cut_off(process, route.is_cut);
    }

    /// Cuts or restores the route to the store, also for later processes.
    pub(crate) fn set_store_reachable(&self, is_reachable: bool) {
        let mut route = self.store_route.lock();
        route.is_cut = !is_reachable;
        self.store.set_cut_off(route.process, route.is_cut);
    }

    pub(crate) fn reaches_store(&self) -> bool {
        !self.store_route.lock().is_cut
    }

    /// The process that is serving, if any.
    pub(crate) fn process(&self) -> Option<Arc<Process>> {
        self.running.lock().clone()
    }

    /// The disk of its own WAL.
    pub(crate) fn wal_disk(&self) -> Identified {
        self.wal_disk.lock().clone()
    }

    /// The disk with the copies of other brokers' segments.
    pub(crate) fn mirror_disk(&self) -> Identified {
        self.mirror_disk.lock().clone()
    }

    /// The disk for spooled objects and excerpts.
    pub(crate) fn spool(&self) -> MutexGuard<'_, SpoolDisk> {
        self.spool_disk.lock()
    }

    /// The directory of the disk cache.
    pub(crate) fn cache(&self) -> MutexGuard<'_, CacheDisk> {
        self.cache_disk.lock()
    }

    /// Sets the maximum latency of the WAL and spool disks.
    pub(crate) fn set_disk_latency_ms(&self, latency_ms: u64) {
        self.wal_disk().0.set_latency_ms(latency_ms);
        self.spool().disk.set_latency_ms(latency_ms);
    }

    /// Registers the metadata of a new process.
    pub(crate) fn follows(&self, images: watch::Receiver<Arc<Image>>) {
        self.images.lock().push(images);
    }

    /// The newest metadata that any of its processes has had, and may have acted on.
    pub(crate) fn newest_image(&self) -> Option<Arc<Image>> {
        self.images.lock().iter().map(|images| images.borrow().clone()).max_by_key(|image| image.applied())
    }

    /// Keeps the disk of a damaged log, and returns its empty replacement.
    pub(crate) fn set_aside(&self, directory: Directory, random: &Random) -> SimulatedDisk {
        let mut log = if directory == Directory::Wal { &self.wal_disk } else { &self.mirror_disk }.lock();
        let (damaged, _) = std::mem::replace(&mut *log, empty_disk(random, &self.faults));
        self.set_aside.lock().insert(directory, damaged);
        log.0.clone()
    }

    /// Replaces the mirror disk with an empty one.
    pub(crate) fn replace_mirror_disk(&self, random: &Random) {
        let (disk, id) = empty_disk(random, &self.faults);
        let mut replaced = self.mirror_disk.lock();
        let id = if self.planted == Some(Planted::BlankMirror) { replaced.1 } else { id };
        *replaced = (disk, id);
    }

    /// Replaces the WAL, mirror and spool disks with empty ones. No process may be using them.
    pub(crate) fn replace_disks(&self, random: &Random) {
        *self.wal_disk.lock() = empty_disk(random, &self.faults);
        self.replace_mirror_disk(random);
        self.set_aside.lock().clear();
        self.cache().directory.state().files.clear();
        self.spool().replace(empty_spool(random, &self.faults, self.planted));
    }

    /// Replaces the lost disks with empty ones. No process may be using them.
    pub(crate) fn lose(&self, loss: Loss, random: &Random) {
        self.losses.fetch_add(1, Ordering::Relaxed);
        if loss.wal {
            self.replace_disks(random);
        }
        match loss.metadata {
            true if self.planted == Some(Planted::BlankVoter) => self.storage.wipe_keeping_id(),
            true => self.storage.wipe(),
            false => {}
        }
    }

    /// Sets the maximum sync latency of the quorum's log.
    pub(crate) fn set_log_sync(&self, most: Duration) {
        self.storage.set_sync_time(&self.log_random, most);
    }

    /// Sends an order to the supervisor, and returns whether it was queued. The mailbox is full only if the
    /// machine is being killed repeatedly.
    pub(crate) fn order(&self, order: Order) -> bool {
        self.orders.try_send(order).is_ok()
    }

    /// Kills its process, and makes all its disks unreachable permanently.
    pub(crate) fn destroy(&self) {
        self.destroyed.store(true, Ordering::Relaxed);
        // The mailbox is only full while no process runs.
        self.order(Order::Halt);
    }

    /// Takes the `wal.dir` of a machine of an earlier world. No process may have started yet.
    pub(crate) fn inherit_disks(&self, from: &Self) {
        *self.wal_disk.lock() = from.wal_disk();
        *self.mirror_disk.lock() = from.mirror_disk();
        *self.spool() = SpoolDisk::new(from.spool().disk.clone());
    }

    pub(crate) fn is_destroyed(&self) -> bool {
        self.destroyed.load(Ordering::Relaxed)
    }

    /// The number of ordered disk losses.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// Whether the next process runs the first release.
    pub(crate) fn runs_first_release(&self) -> bool {
        self.first_release.load(Ordering::Relaxed)
    }

    pub(crate) fn set_first_release(&self, first: bool) {
        self.first_release.store(first, Ordering::Relaxed);
    }

    /// Whether it is switched off, and stays so.
    pub(crate) fn is_off(&self) -> bool {
        self.off.load(Ordering::Relaxed)
    }

    pub(crate) fn set_off(&self, off: bool) {
        self.off.store(off, Ordering::Relaxed);
    }

    /// Why the last process ended or did not start.
    pub(crate) fn last_end(&self) -> String {
        self.last_end.lock().clone()
    }

    pub(crate) fn set_running(&self, process: Option<Arc<Process>>) {
        *self.running.lock() = process;
    }

    pub(crate) fn ended(&self, reason: String) {
        *self.last_end.lock() = reason;
    }
}

/// The route between a machine and the store.
#[derive(Debug, Default)]
struct StoreRoute {
    /// The id of the machine's latest process.
    process: u64,
    is_cut: bool,
}

fn empty_disk(random: &Random, faults: &SimulatedFaults) -> Identified {
    (SimulatedDisk::new(random.next_u64(), faults.clone()), DiskId(random.uuid()))
}

fn empty_spool(random: &Random, faults: &SimulatedFaults, planted: Option<Planted>) -> SimulatedDisk {
    let lies = faults.lies || planted == Some(Planted::LyingSpool);
    SimulatedDisk::new(random.next_u64(), SimulatedFaults { lies, ..faults.clone() })
}
