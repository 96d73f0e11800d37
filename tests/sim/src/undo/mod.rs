//! Runs in which an administrator restores topics from random kept points, while the cluster has faults.
//!
//! ```text
//!   clients, faults and changes ──> kept points ──> restores ──> faults end ──> audit of the copies ──> the points expire
//!          │                            └──> Recordings ──────────────────────────┤
//!          └──> History ──────────────────────────────────────────────────────────┘
//! ```

mod administrator;
mod recordings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{RestoreState, TopicCopy};
use aquifer_runtime::Random;
use aquifer_types::LogIndex;
use futures::future::join;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use self::recordings::{Content, Recordings};
use crate::checkers::check_orphans;
use crate::clients::{Archive, PRICES, RecordId, TOPIC, TRANSFERS};
use crate::operator::{until, until_ok};
use crate::planted::Planted;
use crate::restore::{Log, Violation};
use crate::scenario::{Away, Fault, Scenario};
use crate::simulation::{
    CHECK_INTERVAL, check_periodically, create_topics, report_not_served, start_clients,
};
use crate::world::World;
use crate::{event, journal, nemesis, outage};

const ENDS: &str = "restores of topics end";
const EQUAL: &str = "a restored topic equals its kept point";
const ATOMIC: &str = "restored transactions are whole or absent";
const RELEASED: &str = "expired points hold no objects";

/// The maximum number of initial nodes.
const MOST_NODES: u32 = 5;
/// `store.journal.keep.ms` of the runs that set it. It is short, so that points are thinned and expire during the faults.
const KEEP_MS: i64 = 21_000;
/// How long a cluster without faults may take for each step.
const STEP_LIMIT: Duration = Duration::from_secs(90);

/// The topics that are restored.
fn topics() -> [&'static str; 5] {
    [TRANSFERS, TOPIC, PRICES, Archive::Expiring.name(), Archive::Temporary.name()]
}

impl Scenario {
    /// The undo run of `seed`: the layout and the faults of its ordinary run, with frequent restore points. Half of the runs keep
    /// points only before changes.
    pub fn undo(seed: u64, planted: Option<Planted>) -> Self {
        let random = Random::seeded(seed.wrapping_mul(53).wrapping_add(41));
        let mut ordinary = Self::new(seed, planted);
        if ordinary.nodes() > MOST_NODES {
            (ordinary.brokers, ordinary.racks) = (MOST_NODES - ordinary.controllers, Vec::new());
        }
        ordinary.faults.extend([Fault::Kill, Fault::Move, Fault::DeleteRecords]);
        Self {
            keep_ms: Some(if seed.is_multiple_of(2) { KEEP_MS } else { 0 }),
            journal_interval: Duration::from_millis(1_000 + random.below(2_000)),
            chaos: Duration::from_millis(16_000 + random.below(12_000)),
            // A full store gives up its kept points to free space.
            outage: ordinary.outage.filter(|away| *away != Away::Full),
            producers: 1,
            transactional: 3,
            upserters: 1,
            first_epoch: 0,
            members: 0,
            group: None,
            upgrade: false,
            ..ordinary
        }
    }
}

/// Restores topics under faults, and checks the copies.
pub(crate) async fn run(world: &Arc<World>) {
    if !create_topics(world).await {
        return report_not_served(world, "no cluster was formed");
    }
    let recordings = Arc::new(Mutex::new(Recordings::default()));
    world.spawn("looks", check_periodically(world.clone(), CHECK_INTERVAL));
    world.spawn("recorder", recordings::record(world.clone(), recordings.clone()));
    if let Err((rule, text)) = phases(world, &recordings).await {
        world.trace.violation(rule, format_args!("{text}"));
    }
}

async fn phases(world: &Arc<World>, recordings: &Mutex<Recordings>) -> Result<(), Violation> {
    Box::pin(work_under_faults(world, recordings)).await?;
    Box::pin(administrator::restore_in_calm(world, recordings)).await.map_err(|text| (ENDS, text))?;
    let is_idle = || world.newest_image_ever().is_some_and(|image| image.running_restores().next().is_none());
    until(STEP_LIMIT, is_idle).await;
    let image = world.newest_image_ever().expect("a cluster was formed");
    for (id, restore) in image.topic_restores() {
        match &restore.state {
            RestoreState::Done => {
                for copy in &restore.copies {
                    check_copy(world, recordings, restore.point.id, copy).await?;
                }
            }
            RestoreState::Cancelled if restore.copies.iter().all(|it| image.topic(it.topic.id).is_none()) => {
            }
            state => return Err((ENDS, format!("restore {id} is in the state {state:?}"))),
        }
    }
    until_ok(STEP_LIMIT, || check_released(world)).await.map_err(|text| (RELEASED, text))
}

/// Returns when the faults and the clients have ended.
async fn work_under_faults(world: &Arc<World>, recordings: &Mutex<Recordings>) -> Result<(), Violation> {
    let (stop, enough) = watch::channel(false);
    let clients = start_clients(world, &enough);
    journal::check_progress(world, journal::position(world)).await;
    world.spawn("nemesis", nemesis::run(world.clone(), enough.clone()));
    let faults = async {
        // A long outage lasts for the second quarter of the time.
        for is_away in [false, true, false, false] {
            outage::set_store_unavailable(world, is_away && world.scenario.outage.is_some());
            sleep(world.scenario.chaos / 4).await;
        }
    };
    tokio::select! {
        biased;
        () = faults => {}
        _ = join(administrator::make_changes(world), administrator::restore_at_random(world, recordings)) => {}
    }
    event!(world.trace, "enough");
    stop.send_replace(true);
    nemesis::end_all_faults(world);
    match until(STEP_LIMIT, || clients.receiver_count() == 0).await {
        true => Ok(()),
        false => Err(("everything is served again", world.states())),
    }
}

/// Compares what a `read_committed` consumer reads from a restored topic with the recording of its point, and with the
/// acknowledgements that the clients received before that point.
async fn check_copy(
    world: &World,
    recordings: &Mutex<Recordings>,
    point: LogIndex,
    copy: &TopicCopy,
) -> Result<(), Violation> {
    let (source, name) = (&*copy.source_name, &*copy.topic.name);
    let partitions = recordings.lock().content(point, source).to_vec();
    let mut visible = Vec::new();
    for (index, content) in (0..).zip(&partitions) {
        let unequal = |text| (EQUAL, format!("{name}-{index} of point {point}: {text}"));
        let log = Log::read(world, name, index, STEP_LIMIT).await.map_err(unequal)?;
        event!(world.trace, "{name}-{index} has {} records up to {}", log.records.len(), log.high_watermark);
        compare(source, &log, content).map_err(unequal)?;
        match source {
            TOPIC => world.history().check_records(index, &log, content.end, point).map_err(unequal)?,
            PRICES => world.history().check_upserts(&log, point).map_err(unequal)?,
            _ => {}
        }
        visible.extend(log.records.values().map(|record| record.id));
    }
    if source != TRANSFERS {
        return Ok(());
    }
    let checked = world.history().transactions_at(point).check(&visible, &BTreeMap::new());
    checked.map_err(|text| (ATOMIC, format!("{name} of point {point}: {text}")))
}

fn compare(source: &str, log: &Log, content: &Content) -> Result<(), String> {
    let new_markers = log.markers.iter().filter(|offset| **offset >= content.end).count() as i64;
    let (found, expected) = ((log.start, log.high_watermark - new_markers), (content.start, content.end));
    if found != expected {
        return Err(format!(
            "it has the offsets {found:?} and {new_markers} new markers, instead of {expected:?}"
        ));
    }
    // A response can begin with records of the first batch that precede the start.
    let read: BTreeMap<_, _> = log.records.range(log.start..).map(|(offset, it)| (*offset, it.id)).collect();
    let recorded = |offset: &i64| content.records.get(offset).map(|record| record.id);
    if let Some((offset, id)) = read.iter().find(|(offset, id)| recorded(offset) != Some(**id)) {
        return Err(format!("it has {id} at offset {offset}, and the point had {:?}", recorded(offset)));
    }
    let required: BTreeSet<(i64, RecordId)> = match source {
        // The history decides which transactions must be visible.
        TRANSFERS => BTreeSet::new(),
        // The copy is compacted too.
        PRICES => {
            let by_key = content.records.iter().map(|(offset, it)| (it.key, (*offset, it.id)));
            by_key.collect::<BTreeMap<_, _>>().into_values().collect()
        }
        _ => content.records.iter().map(|(offset, record)| (*offset, record.id)).collect(),
    };
    match required.iter().find(|(offset, _)| !read.contains_key(offset)) {
        Some((offset, id)) => Err(format!("it lacks {id} at offset {offset}")),
        None => Ok(()),
    }
}

/// Checks that no point holds an object, and that the store has no object that is unknown or overdue. Another checker finds missing ones.
fn check_released(world: &World) -> Result<(), String> {
    let image = world.newest_image().ok_or("no node serves")?;
    if image.held_bytes() > 0 {
        let oldest = image.kept_points().next().map(|kept| (kept.point.id, &kept.claims));
        let (bytes, now_ms) = (image.held_bytes(), world.now_ms());
        return Err(format!("points hold {bytes} bytes at {now_ms}, and the oldest is {oldest:?}"));
    }
    check_orphans(&image, &world.store.objects(), world.now_ms())
}
