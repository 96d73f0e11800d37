//! What a seed decides before the run begins.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_lifecycle::WalMode;
use aquifer_runtime::Random;
use aquifer_types::NodeId;

use crate::balancing::Pattern;
use crate::groups::GroupPlan;
use crate::planted::Planted;
use crate::restore::Disaster;

/// A spool that no run fills.
pub(crate) const LARGE_SPOOL_BYTES: u64 = 1 << 30;

/// Something that goes wrong from time to time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A process is killed; its machine goes on.
    Kill,
    /// A machine loses power: what its disk had in flight is torn.
    PowerCut,
    /// The machine that leads the quorum loses power for a moment, with what only its log had.
    LeaderPowerCut,
    /// All machines lose power at once.
    Blackout,
    /// A node is stopped as an operator does it, and started again.
    Restart,
    /// Each node in turn is restarted, when that is safe.
    RollingRestart,
    /// A node hears the others no more, or they do not hear it, or neither.
    Partition,
    /// One link is cut in one direction.
    OneWayCut,
    /// Connections break now and then.
    BreakingConnections,
    /// The network takes long.
    SlowNetwork,
    /// Clients do not reach a node.
    ClientCut,
    /// The store does not answer.
    StoreOutage,
    /// The store refuses, or does not answer what it has done.
    StoreTrouble,
    /// The store takes long.
    SlowStore,
    /// A disk takes long.
    SlowDisk,
    /// A disk fails a write, which ends its use by the process.
    DiskFailure,
    /// A machine's wall clock jumps.
    ClockJump,
    /// Partitions are asked to move.
    Move,
    /// A broker that lives is taken for dead.
    FalseFence,
    /// The lead of the quorum goes elsewhere.
    LeadTransfer,
    /// The oldest records of a partition are deleted.
    DeleteRecords,
    /// The disk of a controller's metadata takes long.
    SlowLog,
    /// An operator has a broker lead nothing for a while.
    Drain,
    /// An operator takes a node out of the cluster for good, and lets it in again later, blank mostly.
    Decommission,
    /// A node joins that was not there from the start.
    Join,
    /// The disks of a WAL, of the copies beside it and of the spool are replaced by blank ones.
    LoseDisks,
    /// The disk of a controller's metadata is replaced by a blank one.
    LoseMetadata,
    /// A host is replaced: nothing is left of what was on it.
    LoseHost,
    /// Files of a spool are damaged, silently.
    SpoolRot,
}

impl Fault {
    /// All of them.
    pub const ALL: [Fault; 29] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::LeaderPowerCut,
        Fault::Blackout,
        Fault::Restart,
        Fault::RollingRestart,
        Fault::Partition,
        Fault::OneWayCut,
        Fault::BreakingConnections,
        Fault::SlowNetwork,
        Fault::ClientCut,
        Fault::StoreOutage,
        Fault::StoreTrouble,
        Fault::SlowStore,
        Fault::SlowDisk,
        Fault::DiskFailure,
        Fault::ClockJump,
        Fault::Move,
        Fault::FalseFence,
        Fault::LeadTransfer,
        Fault::DeleteRecords,
        Fault::SlowLog,
        Fault::Drain,
        Fault::Decommission,
        Fault::Join,
        Fault::LoseDisks,
        Fault::LoseMetadata,
        Fault::LoseHost,
        Fault::SpoolRot,
    ];

    /// Those that every run with a long outage has.
    const IN_OUTAGE: [Fault; 7] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::Restart,
        Fault::Move,
        Fault::Drain,
        Fault::Join,
        Fault::LoseDisks,
    ];

    fn is_of_store(self) -> bool {
        matches!(self, Self::StoreOutage | Self::StoreTrouble | Self::SlowStore)
    }
}

/// How a store is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Away {
    /// It refuses every request at once.
    Refusing,
    /// It answers none.
    Hanging,
    /// It answers every request with 403.
    Denying,
    /// It accepts no new objects, and serves all other requests.
    Full,
}

/// A run, as far as it is known beforehand.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// What everything follows from.
    pub seed: u64,
    /// Nodes that are controllers and brokers.
    pub controllers: u32,
    /// Nodes that are brokers only.
    pub brokers: u32,
    /// One more node that joins later, if it does; whether it is a controller too.
    pub late: Option<bool>,
    /// The rack of each node that is there from the start. Empty if the nodes have no racks.
    pub racks: Vec<char>,
    /// The weight of each node. Nodes beyond the end of the list have the default weight.
    pub weights: Vec<u16>,
    /// Whether an operator pauses and resumes balancing, and removes pins.
    pub steered: bool,
    /// The pattern of a balancing run. Such a run has its own clients and no random faults.
    pub pattern: Option<Pattern>,
    /// How the cluster is restored, in a run that destroys it.
    pub disaster: Option<Disaster>,
    /// How the WAL is mirrored.
    pub wal_mode: WalMode,
    /// Partitions of the topic.
    pub partitions: i32,
    /// Producers per partition.
    pub producers: u64,
    /// The longest pause that a producer makes between two batches.
    pub pause_ms: u64,
    /// Members of the consumer group.
    pub members: u64,
    /// Whether they have a `group.instance.id`.
    pub static_members: bool,
    /// A consumer, streams or share group, beside that classic group.
    pub group: Option<GroupPlan>,
    /// Transactional producers.
    pub transactional: u64,
    /// The epoch that their transactional ids start with.
    pub first_epoch: i16,
    /// Writers to a compacted topic.
    pub upserters: u64,
    /// How long things go wrong.
    pub chaos: Duration,
    /// The mean time between two faults.
    pub calm: Duration,
    /// What can go wrong in this run.
    pub faults: BTreeSet<Fault>,
    /// Where a machine keeps copies of others' segments. The smaller, the more often it is written round.
    pub mirror_bytes: u64,
    /// The size of the smallest spool. Others have up to three times as much, so that they do not get full together.
    pub spool_bytes: u64,
    /// How the store is away for most of the run, if it is.
    pub outage: Option<Away>,
    /// `store.journal.interval.ms`
    pub journal_interval: Duration,
    /// The longest time that the disks take.
    pub disk_latency_ms: u64,
    /// The longest time that a sync of the quorum's log takes.
    pub log_sync: Duration,
    /// How much too early or too late the wall clocks are at first.
    pub clock_skew_ms: u64,
    /// How much too fast or too slow they go at most, of 1000.
    pub clock_drift: u64,
    /// The longest time that the store takes.
    pub store_latency_ms: u64,
    /// The longest time that the network takes.
    pub network_delay: Duration,
    /// Whether all machines lose power before the last look.
    pub last_blackout: bool,
    /// Whether the first release founds the cluster, and an operator upgrades it.
    pub upgrade: bool,
    /// A bug that was planted on purpose.
    pub planted: Option<Planted>,
}

impl Scenario {
    /// `wal.min.copies`, or 1 in a mode without mirrors.
    pub(crate) fn min_copies(&self) -> usize {
        if self.wal_mode.copies_and_needed().is_some() { 2 } else { 1 }
    }

    /// What `seed` decides.
    pub fn new(seed: u64, planted: Option<Planted>) -> Self {
        let random = Random::seeded(seed.wrapping_mul(3).wrapping_add(1));
        let object = random.below(8) == 0;
        let among = |least: u64, most: u64| least + random.below(most - least + 1);
        let (controllers, brokers) = match random.below(10) {
            0 => (1, 0),
            1 => (1, 2),
            2..7 => (3, 0),
            7 | 8 => (3, 1),
            _ => (3, 2),
        };
        let late = match among(0, 7) {
            0 => Some(false),
            1 => Some(controllers > 1),
            _ => None,
        };
        // Half of all faults, so that each run has a character of its own and rare pairs meet undisturbed.
        let faults = Fault::ALL.into_iter().filter(|_| random.below(2) == 0).collect();
        let upgrade = seed % 5 == 3 || planted == Some(Planted::BoastfulRelease);
        // Drawn apart, so that the rest of a seed's scenario does not depend on it.
        let transactional = Random::seeded(seed.wrapping_mul(7).wrapping_add(2)).below(3);
        let upserters = Random::seeded(seed.wrapping_mul(11).wrapping_add(5)).below(3);
        let scenario = Self {
            seed,
            controllers,
            brokers,
            late,
            racks: Vec::new(),
            weights: Vec::new(),
            steered: false,
            pattern: None,
            disaster: None,
            wal_mode: match random.below(8) {
                _ if object => WalMode::Object,
                _ if controllers + brokers == 1 => WalMode::Local,
                0 | 1 => WalMode::Local,
                2..6 => WalMode::Mirror,
                _ => WalMode::MirrorFast,
            },
            partitions: i32::try_from(among(1, 4)).expect("a few"),
            producers: among(1, 3),
            pause_ms: if among(0, 7) == 0 { 20 } else { 120 },
            members: among(0, 3),
            static_members: among(0, 3) == 0,
            group: GroupPlan::draw(seed, planted),
            // The first release knows no transactions.
            transactional: if upgrade { 0 } else { transactional },
            first_epoch: crate::late_epochs::first_epoch(seed),
            upserters: if planted == Some(Planted::SharedKeys) { 2 } else { upserters },
            chaos: Duration::from_secs(among(8, 20)),
            calm: Duration::from_millis(among(300, 2_500)),
            faults,
            mirror_bytes: among(1, 2) << 21,
            spool_bytes: LARGE_SPOOL_BYTES,
            outage: None,
            journal_interval: crate::journal::interval(seed),
            disk_latency_ms: among(0, 12),
            log_sync: Duration::from_millis(among(0, 15)),
            clock_skew_ms: among(0, 1) * among(0, 5_000),
            clock_drift: among(0, 1) * among(0, 20),
            store_latency_ms: among(0, 200),
            network_delay: Duration::from_micros(among(100, 20_000)),
            last_blackout: random.below(2) == 0,
            upgrade,
            planted,
        };
        let scenario = scenario.with_racks(&Random::seeded(seed.wrapping_mul(29).wrapping_add(19)));
        let scenario = scenario.with_spools(&Random::seeded(seed.wrapping_mul(13).wrapping_add(7)));
        scenario.with_steering(&Random::seeded(seed.wrapping_mul(37).wrapping_add(29)))
    }

    /// Draws the size of the spools, and whether the store is away for most of the run.
    fn with_spools(mut self, random: &Random) -> Self {
        let needs_outage = self.planted.is_some_and(Planted::needs_outage);
        let is_small = random.below(6) == 0 && !needs_outage || self.planted == Some(Planted::SingleCopy);
        if is_small {
            self.spool_bytes = 32 << 10 << random.below(6);
        }
        // A quarter of the runs with mirrors: a fifth of them are upgrades, whose first release has no spool.
        let is_drawn = random.below(16) < 5 || needs_outage;
        if is_drawn && self.wal_mode.copies_and_needed().is_some() && !self.upgrade {
            self.outage =
                Some([Away::Refusing, Away::Hanging, Away::Denying, Away::Full][random.below(4) as usize]);
            self.faults.retain(|fault| !fault.is_of_store());
            self.faults.extend(Fault::IN_OUTAGE);
            self.late = self.late.or((random.below(3) == 0).then_some(false));
            self.calm = self.calm.min(Duration::from_millis(300 + random.below(1_000)));
        }
        self
    }

    /// `store.merge.object.bytes` of a node. With the smallest size, uploads are sealed without a merge. With the largest size, they
    /// are merged several times. The nodes differ, so that one run reaches both.
    pub(crate) fn merged_object_bytes(&self, node: NodeId) -> u64 {
        [16 << 10, 1 << 20, 128 << 10][((self.seed / 2 + u64::from(node.0)) % 3) as usize]
    }

    /// Whether the spools may get full.
    pub(crate) fn has_small_spools(&self) -> bool {
        self.spool_bytes < LARGE_SPOOL_BYTES
    }

    /// The nodes that are there from the start.
    pub fn nodes(&self) -> u32 {
        self.controllers + self.brokers
    }

    /// All nodes that there may be, and whether each is a controller.
    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let first = (1..=self.nodes()).map(|node| (NodeId(node), node <= self.controllers));
        first.chain(self.late.map(|controller| (NodeId(self.nodes() + 1), controller)))
    }
}
