//! The parameters of a run, which are derived from its seed.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_lifecycle::WalMode;
use aquifer_runtime::Random;
use aquifer_types::NodeId;

use crate::balancing::Pattern;
use crate::groups::GroupPlan;
use crate::lagging::Lag;
use crate::planted::Planted;
use crate::restore::Disaster;

/// A spool that no run fills.
pub(crate) const LARGE_SPOOL_BYTES: u64 = 1 << 30;

/// A kind of fault that is injected at random times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A process is killed, but its machine keeps running.
    Kill,
    /// A machine loses power, which tears its disk writes in flight.
    PowerCut,
    /// The quorum leader's machine briefly loses power, which puts the entries that only its log contains at
    /// risk.
    LeaderPowerCut,
    /// All machines lose power at once.
    Blackout,
    /// A node is stopped as an operator does it, and started again.
    Restart,
    /// Each node in turn is restarted, when that is safe.
    RollingRestart,
    /// A node is cut off from the other nodes, in one or both directions.
    Partition,
    /// One link is cut in one direction.
    OneWayCut,
    /// Connections break now and then.
    BreakingConnections,
    /// The network has high latency.
    SlowNetwork,
    /// Clients do not reach a node.
    ClientCut,
    /// The store does not answer.
    StoreOutage,
    /// The store rejects requests, or executes them without responding.
    StoreTrouble,
    /// The store has high latency.
    SlowStore,
    /// A disk has high latency.
    SlowDisk,
    /// A disk write fails, after which the process stops using the disk.
    DiskFailure,
    /// A machine's wall clock jumps.
    ClockJump,
    /// Partition moves are requested.
    Move,
    /// A live broker is fenced.
    FalseFence,
    /// The quorum's leadership is transferred.
    LeadTransfer,
    /// The oldest records of a partition are deleted.
    DeleteRecords,
    /// A controller's metadata disk has high latency.
    SlowLog,
    /// An operator drains a broker temporarily.
    Drain,
    /// An operator decommissions a node and adds it again later, usually with empty disks.
    Decommission,
    /// A new node joins the cluster.
    Join,
    /// A machine's WAL, mirror and spool disks are replaced by empty ones.
    LoseDisks,
    /// A controller's metadata disk is replaced by an empty one.
    LoseMetadata,
    /// A host is replaced, and all its data is lost.
    LoseHost,
    /// Files of a spool are damaged, silently.
    SpoolRot,
    /// Name lookups take longer than a connection may.
    SlowLookups,
    /// A node's link passes only small messages.
    SmallMessages,
    /// A node cannot reach the store.
    NoRouteToStore,
}

impl Fault {
    /// All kinds of fault.
    const ALL: [Fault; 29] = [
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

    /// The faults that are enabled in every run with a long outage.
    const IN_OUTAGE: [Fault; 7] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::Restart,
        Fault::Move,
        Fault::Drain,
        Fault::Join,
        Fault::LoseDisks,
    ];

    /// Faults that last long enough for the active controller to act, so fewer runs have them.
    const LASTING: [Fault; 3] = [Fault::SlowLookups, Fault::SmallMessages, Fault::NoRouteToStore];

    fn is_of_store(self) -> bool {
        matches!(self, Self::StoreOutage | Self::StoreTrouble | Self::SlowStore | Self::NoRouteToStore)
    }
}

/// How an unavailable store behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Away {
    /// It rejects every request immediately.
    Refusing,
    /// It never responds.
    Hanging,
    /// It answers every request with 403.
    Denying,
    /// It accepts no new objects, and serves all other requests.
    Full,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The seed from which the whole run is derived.
    pub seed: u64,
    /// Nodes that are controllers and brokers.
    pub controllers: u32,
    /// Nodes that are brokers only.
    pub brokers: u32,
    /// Set if an additional node joins later. The value says whether that node is also a controller.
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
    /// `store.journal.keep.ms`, in a run that restores topics.
    pub keep_ms: Option<i64>,
    /// The topic that has a table, in a table run.
    pub table: Option<&'static str>,
    /// The slow broker, in a restore scenario that has one.
    pub lag: Option<Lag>,
    /// Whether the run is a sequence of disasters and of an operator's recoveries.
    pub is_drill: bool,
    /// Whether the run has a second cluster, and a link to it.
    pub is_link: bool,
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
    /// Whether the members have a `group.instance.id`.
    pub static_members: bool,
    /// A consumer, streams or share group, beside that classic group.
    pub group: Option<GroupPlan>,
    /// Transactional producers.
    pub transactional: u64,
    /// The epoch that their transactional ids start with.
    pub first_epoch: i16,
    /// Writers to a compacted topic.
    pub upserters: u64,
    /// How long faults are injected.
    pub chaos: Duration,
    /// The mean time between two faults.
    pub calm: Duration,
    /// The faults that are enabled in this run.
    pub faults: BTreeSet<Fault>,
    /// The size of each machine's mirror log. A smaller log wraps around more often.
    pub mirror_bytes: u64,
    /// The size of the smallest spool. Others have up to three times as much, so that they do not get full together.
    pub spool_bytes: u64,
    /// The kind of store outage that lasts for most of the run, if any.
    pub outage: Option<Away>,
    /// `store.journal.interval.ms`
    pub journal_interval: Duration,
    /// The maximum disk latency.
    pub disk_latency_ms: u64,
    /// The maximum sync latency of the quorum's log.
    pub log_sync: Duration,
    /// The maximum initial offset of the wall clocks.
    pub clock_skew_ms: u64,
    /// The maximum drift of the wall clocks, in parts per thousand.
    pub clock_drift: u64,
    /// The maximum store latency.
    pub store_latency_ms: u64,
    /// The maximum network delay.
    pub network_delay: Duration,
    /// Whether all machines lose power before the final checks.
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

    /// Derives a scenario from `seed`.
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
        // Enable about half of the faults, so that runs differ and rare combinations occur without
        // interference.
        let mut faults: BTreeSet<_> = Fault::ALL.into_iter().filter(|_| random.below(2) == 0).collect();
        let lasting = Random::seeded(seed.wrapping_mul(41).wrapping_add(31));
        faults.extend(Fault::LASTING.into_iter().filter(|_| lasting.below(4) == 0));
        let upgrade = seed % 5 == 3 || planted == Some(Planted::BoastfulRelease);
        // Drawn separately, so that the rest of a seed's scenario does not depend on it.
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
            keep_ms: None,
            table: None,
            lag: None,
            is_drill: false,
            is_link: false,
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

    /// Draws the size of the spools, and whether the store is unavailable for most of the run.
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

    /// The number of initial nodes.
    pub fn nodes(&self) -> u32 {
        self.controllers + self.brokers
    }

    /// All nodes, including a late one, and whether each is a controller.
    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let first = (1..=self.nodes()).map(|node| (NodeId(node), node <= self.controllers));
        first.chain(self.late.map(|controller| (NodeId(self.nodes() + 1), controller)))
    }
}
