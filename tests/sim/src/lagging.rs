//! Restore scenarios in which one broker applies the metadata seconds late. Some of them have 100 brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Level, MovePartition, MovePartitions, Stage, is_internal};
use aquifer_lifecycle::WalMode;
use aquifer_runtime::Random;
use aquifer_types::{LogIndex, NodeId};
use futures::FutureExt;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::{TOPIC, TRANSFERS};
use crate::operator::until;
use crate::planted::Planted;
use crate::scenario::{Fault, LARGE_SPOOL_BYTES, Scenario};
use crate::simulation::{report_not_served, until_formed};
use crate::world::World;
use crate::{event, journal, liveness, nemesis, upgrade};

const WRITTEN: &str = "restore points are written despite a slow broker";
const BRIEF: &str = "a slow broker does not prolong the pause of the others";
const SPREAD: &str = "the brokers do not upload at the same moment";

/// Every seed that is a multiple of this number has [`LARGE_NODES`] nodes.
const LARGE_EVERY: u64 = 25;
const LARGE_NODES: u32 = 100;
/// The longest delay of a response of the feed. An entry may wait for two responses.
const FEED_DELAY: Duration = Duration::from_millis(1_500);
const POINT_LIMIT: Duration = Duration::from_secs(60);
const PAUSE_LIMIT: Duration = Duration::from_millis(250);
/// At most a quarter of the brokers may commit their uploads within this time.
const MOMENT: Duration = Duration::from_millis(200);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const MOVE_INTERVAL: Duration = Duration::from_secs(2);

/// The slow broker of a run, and the levels of `aquifer.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The slow broker, which is not a controller.
    pub node: NodeId,
    /// The level at which the cluster is founded.
    pub first_level: Level,
    /// The level to which it is raised under load.
    pub last_level: Level,
}

impl Scenario {
    /// The run of `seed` with a slow broker and wrong clocks.
    pub fn lagging(seed: u64, planted: Option<Planted>) -> Self {
        let random = Random::seeded(seed.wrapping_mul(53).wrapping_add(41));
        let is_large = seed.is_multiple_of(LARGE_EVERY) && planted.is_none();
        let nodes = if is_large { LARGE_NODES } else { 6 };
        let (first_level, last_level) = match seed % 6 {
            2 | 3 => (Level::RECOVERY, Level::NEWEST),
            5 if !is_large => (Level::RECOVERY, Level::RECOVERY),
            _ => (Level::NEWEST, Level::NEWEST),
        };
        let node = NodeId(4 + random.below(u64::from(nodes) - 3) as u32);
        Self {
            lag: Some(Lag { node, first_level, last_level }),
            controllers: 3,
            brokers: nodes - 3,
            late: None,
            racks: ['a', 'b', 'c'].into_iter().cycle().take(nodes as usize).collect(),
            wal_mode: [WalMode::Mirror, WalMode::MirrorFast, WalMode::Mirror, WalMode::Object]
                [(seed % 4) as usize],
            faults: [Fault::Kill, Fault::PowerCut, Fault::ClockJump, Fault::Move, Fault::DeleteRecords]
                .into(),
            calm: Duration::from_millis(if is_large { 400 } else { 1_000 }),
            journal_interval: Duration::from_secs(if is_large { 5 } else { 2 }),
            mirror_bytes: 16 << 20,
            spool_bytes: LARGE_SPOOL_BYTES,
            outage: None,
            pause_ms: 120,
            clock_skew_ms: 20_000,
            clock_drift: 100,
            // With higher latencies, the uploads would be spread by chance.
            store_latency_ms: 30,
            log_sync: Duration::from_millis(5),
            network_delay: Duration::from_millis(2),
            ..Self::restore(seed, planted)
        }
    }

    /// Whether the cluster is so large that its periodic work must be less frequent.
    pub(crate) fn is_large(&self) -> bool {
        self.nodes() >= LARGE_NODES
    }
}

/// Injects the faults, and checks a restore point after them. The caller then destroys the cluster.
pub(crate) async fn run(world: &Arc<World>, lag: Lag) {
    liveness::start(world);
    world.spawn("lag", delay_feed(world.clone(), lag));
    inject_faults(world).await;
    // The slow broker leads a partition of the transactions, and in some runs coordinators.
    for topic in world.newest_image_ever().expect("the cluster was formed").topics() {
        if &*topic.name == TRANSFERS || (is_internal(&topic.name) && world.random.below(4) == 0) {
            request_move(world, &topic.name, lag.node).await;
        }
    }
    if lag.first_level < lag.last_level {
        upgrade::in_calm(world).await;
    }
    if !until_formed(world).await {
        return report_not_served(world, "a node does not return");
    }
    let after = journal::position(world);
    if lag.last_level < Level::THROUGHPUT {
        return journal::check_progress(world, after).await;
    }
    let is_published =
        || world.newest_image().and_then(|image| image.restore_point()).is_some_and(|it| it.id > after);
    let mut measured = Measured::default();
    let is_written = tokio::select! {
        biased;
        is_written = until(POINT_LIMIT, is_published) => is_written,
        () = measured.sample(world, after) => false,
        () = keep_moving(world) => false,
    };
    if !is_written {
        return world
            .trace
            .violation(WRITTEN, format_args!("no point has followed entry {after} within {POINT_LIMIT:?}"));
    }
    measured.check(world, lag.node);
    // The restore then often uses a point that was taken during faults.
    if !world.scenario.is_large() && world.scenario.planted.is_none() && world.random.below(2) == 0 {
        inject_faults(world).await;
        sleep(world.scenario.chaos / 2).await;
    }
}

/// In a run with a slow broker, waits until all brokers have paused for the open point. Returns whether it had to wait.
pub(crate) async fn wait_for_barrier(world: &World) -> bool {
    let is_pausing = || {
        let image = world.newest_image();
        image.is_some_and(|image| image.open_point().is_some_and(|open| !open.has_reached(Stage::Held)))
    };
    world.scenario.lag.is_some() && is_pausing() && until(POINT_LIMIT, || !is_pausing()).await
}

/// Each fault of the scenario once.
async fn inject_faults(world: &Arc<World>) {
    let mut faults = Vec::from_iter(world.scenario.faults.iter().copied());
    while !faults.is_empty() {
        nemesis::begin(world, faults.swap_remove(world.random.below(faults.len() as u64) as usize));
        sleep(world.scenario.calm).await;
    }
}

/// Varies the delay. A broker does not start while it lags, and level 10 cannot tolerate a lag of seconds.
async fn delay_feed(world: Arc<World>, lag: Lag) {
    let longest = if lag.last_level < Level::THROUGHPUT { FEED_DELAY / 15 } else { FEED_DELAY };
    loop {
        let thirds = if world.process(lag.node).is_some() { 1 + world.random.below(3) as u32 } else { 0 };
        world.network.set_bulk_delay(lag.node, longest * thirds / 3);
        sleep(SAMPLE_INTERVAL).await;
    }
}

async fn keep_moving(world: &World) {
    loop {
        sleep(MOVE_INTERVAL).await;
        request_move(world, TOPIC, world.any_node()).await;
    }
}

/// Assigns the first partition of a topic to a broker.
async fn request_move(world: &World, name: &str, to: NodeId) {
    let Some(process) = world.processes().next() else { return };
    let Some(topic) = process.metadata.image().topic_by_name(name).map(|topic| topic.id) else { return };
    let moves = vec![MovePartition { topic, index: 0, to: Some(to), replicas: Some(vec![to]) }];
    let result = timeout(MOVE_INTERVAL, process.metadata.propose(MovePartitions { moves })).await;
    event!(world.trace, "{name}-0 is assigned to node {to}: {result:?}");
}

/// The pauses of all attempts at a point, and the uploads of the last attempt.
#[derive(Default)]
struct Measured {
    /// The current and the longest pause of each broker.
    pauses: BTreeMap<NodeId, (Duration, Duration)>,
    /// When each broker first committed records after the barrier.
    uploads: BTreeMap<NodeId, Instant>,
}

impl Measured {
    /// Watches the points that begin after the entry `after`.
    async fn sample(&mut self, world: &World, after: LogIndex) {
        let mut previous = world.newest_image().unwrap_or_default();
        loop {
            sleep(SAMPLE_INTERVAL).await;
            for process in world.processes() {
                let is_paused = unconstrained(process.streams.wait_for_cut()).now_or_never().is_none()
                    && process.metadata.image().open_point().is_some_and(|open| open.point.id > after);
                let (current, longest) = self.pauses.entry(process.node).or_default();
                *current = if is_paused { *current + SAMPLE_INTERVAL } else { Duration::ZERO };
                *longest = (*longest).max(*current);
            }
            let Some(image) =
                world.newest_image().filter(|image| image.restore_point().is_none_or(|it| it.id <= after))
            else {
                continue;
            };
            if !image.open_point().is_some_and(|open| open.has_reached(Stage::Held)) {
                self.uploads.clear();
            }
            for node in uploaders(&previous, &image) {
                self.uploads.entry(node).or_insert_with(Instant::now);
            }
            previous = image;
        }
    }

    fn check(mut self, world: &World, slow: NodeId) {
        let (_, own) = self.pauses.remove(&slow).unwrap_or_default();
        let (longest, node) =
            self.pauses.iter().map(|(node, (_, longest))| (*longest, *node)).max().expect("nodes serve");
        let within =
            |from: &Instant| self.uploads.values().filter(|at| (*from..*from + MOMENT).contains(*at)).count();
        let (together, all) = (self.uploads.values().map(within).max().unwrap_or(0), self.uploads.len());
        let text = format!(
            "the slow broker paused for {own:?}, and node {node} for {longest:?}; {together} of {all} brokers uploaded within {MOMENT:?}"
        );
        event!(world.trace, "measured: {text}");
        // If the slow broker's pause is short, the run has injected no lag.
        if world.scenario.planted.is_none() && (longest > PAUSE_LIMIT || own <= PAUSE_LIMIT) {
            world.trace.violation(BRIEF, format_args!("{text}"));
        }
        // With `wal.mode=object`, the writes determine the times of the uploads.
        if world.scenario.is_large() && world.scenario.wal_mode != WalMode::Object && 4 * together >= all {
            world.trace.violation(SPREAD, format_args!("{text}"));
        }
    }
}

/// The brokers that have committed records between two images.
fn uploaders(before: &Image, after: &Image) -> BTreeSet<NodeId> {
    let end = |image: &Image, id| image.stream(id).map(|stream| stream.end);
    let grown = after.stream_changes(before).filter(|id| end(after, *id) > end(before, *id));
    grown.filter_map(|id| after.stream_leader(id)).collect()
}
