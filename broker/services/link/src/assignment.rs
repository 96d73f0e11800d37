//! Assigns the link's partitions on this broker to *lanes*. A lane is a task with one request at a time to one broker of the source.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, LinkStop, TopicLink};
use aquifer_kafka_client::TopicPartition;
use aquifer_partition::Partition;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::copy::priority::{self, Priority, Rate};
use crate::delay::{Completeness, Delay};
use crate::failover::lost_source;
use crate::source::View;
use crate::worker::{ROUND_INTERVAL, Worker};
use crate::writers::{Writer, Writers};
use crate::{Key, LinkError, Result, copy, give_back, other};

/// Lanes for each priority and broker of the source. Kafka's small socket buffers limit each connection between distant sites.
pub(crate) const COPY_LANES: u64 = 4;
/// Changes that follow each other within this time are applied together.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
/// Priorities are updated after a pause of this many times the duration of an assignment.
const PRIORITY_PAUSE_FACTOR: u32 = 50;

/// A linked partition that this broker leads.
pub(crate) struct Tracked {
    pub(crate) key: Key,
    /// Its name on both clusters.
    pub(crate) place: TopicPartition,
    pub(crate) partition: Arc<Partition>,
    pub(crate) state: Mutex<Track>,
}

/// What the broker has learned about a linked partition since it opened it, or since the direction of the link changed.
pub(crate) struct Track {
    /// The topic's link in the newest image.
    pub(crate) link: Arc<TopicLink>,
    /// Whether a lane has stopped the partition in this state of the topic.
    pub(crate) is_stopped: bool,
    /// Why the last attempt failed.
    pub(crate) failure: Option<LinkError>,
    /// Since when the copy has failed without interruption.
    pub(crate) failing_since: Option<Instant>,
    pub(crate) source_start: i64,
    pub(crate) source_end: Option<i64>,
    /// The highest end of the source that a response to a client has shown.
    pub(crate) announced_end: Option<i64>,
    pub(crate) complete: Completeness,
    /// When the tracking began.
    pub(crate) opened: Instant,
    /// The source's last stable offset.
    pub(crate) source_stable: i64,
    pub(crate) priority: Priority,
    /// Since when no fetch has reached the source's end.
    pub(crate) behind_since: Option<Instant>,
    /// The mean size of an offset in the last fetch with records.
    pub(crate) offset_bytes: Option<u64>,
    /// The source's leader epoch of the last copied batch.
    pub(crate) last_epoch: Option<i32>,
    /// When the copy was last seen to be current.
    pub(crate) current_ms: Option<i64>,
    /// When the first batch was copied into the empty log.
    pub(crate) began_ms: i64,
    /// When the copy last had no open transaction, or 0.
    pub(crate) decided_ms: i64,
    /// The offsets before this one are deleted on the source, and are skipped.
    pub(crate) skipped_to: i64,
    pub(crate) writers: Writers,
    /// How far the source is behind while it is kept current, and how far the last stable offset is.
    pub(crate) return_delay: Delay,
    pub(crate) stable_delay: Delay,
    /// The sequence of the next returned record, if the end of the source is known exactly.
    pub(crate) next_sequence: Option<i32>,
    /// No lane works on the partition before this time.
    pub(crate) not_before: Instant,
}

impl Track {
    /// Whether the lanes copy the partition with this index.
    pub(crate) fn is_copied(&self, index: i32) -> bool {
        self.link.state.follows() && !self.link.stopped.contains_key(&index)
    }
}

impl Tracked {
    fn new(worker: &Worker, partition: Arc<Partition>, link: Arc<TopicLink>) -> Self {
        let id = partition.id();
        let pause = if link.state.follows() { Duration::ZERO } else { give_back::SETTLE_TIME };
        // The log remembers the idempotent producers that an earlier leader has seen.
        let (mut writers, now_ms) = (Writers::default(), worker.broker.now_ms());
        for it in partition.producers() {
            if link.state.follows() && it.last_sequence >= 0 && !worker.is_own(it.producer_id) {
                writers.note(Writer {
                    producer_id: it.producer_id,
                    last_write_ms: it.last_timestamp_ms.min(now_ms),
                });
            }
        }
        let state = Track {
            link,
            is_stopped: false,
            failure: None,
            failing_since: None,
            source_start: 0,
            source_end: None,
            announced_end: None,
            complete: Completeness::default(),
            opened: Instant::now(),
            source_stable: 0,
            priority: Priority::SmallBacklog,
            behind_since: None,
            offset_bytes: None,
            last_epoch: partition.last_source_epoch(),
            current_ms: None,
            began_ms: 0,
            decided_ms: 0,
            skipped_to: 0,
            writers,
            return_delay: Delay::default(),
            stable_delay: Delay::default(),
            next_sequence: None,
            not_before: Instant::now() + pause,
        };
        let (key, place) = ((id.topic_id, id.index), TopicPartition::new(&*id.topic, id.index));
        Self { key, place, partition, state: Mutex::new(state) }
    }

    /// Records a failure. The partition is tried again after `pause`.
    pub(crate) fn fail(&self, reason: LinkError, pause: Duration) {
        let mut state = self.state.lock();
        (state.failure, state.not_before) = (Some(reason), Instant::now() + pause);
    }

    pub(crate) fn stop(&self, worker: &Worker, stop: LinkStop) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_stopped, true) {
            worker.stop_partition(self, state.link.since, stop);
        }
    }
}

/// The partitions of a lane. The channel closes when the lane is no longer needed.
pub(crate) type Assigned = watch::Receiver<Vec<Arc<Tracked>>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LaneId {
    address: Arc<str>,
    /// The priority and the number of a lane that copies. The lane for promoted partitions has neither.
    copies: Option<(Priority, u64)>,
}

pub(crate) async fn run(worker: Arc<Worker>) {
    let parts = &worker.broker.parts;
    let (mut images, mut opened) = (parts.metadata.changes(), parts.partitions.changes());
    let mut views = worker.source.views.subscribe();
    let mut lanes = BTreeMap::<LaneId, watch::Sender<Vec<Arc<Tracked>>>>::new();
    loop {
        opened.mark_unchanged();
        views.mark_unchanged();
        let (image, began) = (images.borrow_and_update().clone(), Instant::now());
        share_rate(&worker, &image);
        let mut wanted = assign(&worker, &image);
        // A lane that is idle for a while keeps its fetch session, because the source has only a limited number.
        let in_use: BTreeSet<_> =
            wanted.keys().filter(|id| id.copies.is_some()).map(|id| id.address.clone()).collect();
        for id in lanes.keys().filter(|id| id.copies.is_some() && in_use.contains(&id.address)) {
            wanted.entry(id.clone()).or_default();
        }
        lanes.retain(|id, _| wanted.contains_key(id));
        for (id, partitions) in wanted {
            let lane = lanes.entry(id).or_insert_with_key(|id| start_lane(&worker, id));
            lane.send_if_modified(|known| {
                let is_same = known.iter().map(Arc::as_ptr).eq(partitions.iter().map(Arc::as_ptr));
                *known = partitions;
                !is_same
            });
        }
        let seen = image.changed().topics;
        drop(image);
        let pause = began.elapsed() * PRIORITY_PAUSE_FACTOR;
        let backlog_changed = async {
            sleep(pause).await;
            worker.backlog_changed.notified().await;
        };
        sleep(SETTLE_PAUSE).await;
        // The source's view is renewed every few seconds, which also applies a new rate.
        let is_open = tokio::select! {
            biased;
            changed = images.wait_for(|image| image.changed().topics != seen) => changed.is_ok(),
            changed = opened.changed() => changed.is_ok(),
            changed = views.changed() => changed.is_ok(),
            () = backlog_changed => true,
        };
        if !is_open {
            return;
        }
    }
}

fn start_lane(worker: &Arc<Worker>, id: &LaneId) -> watch::Sender<Vec<Arc<Tracked>>> {
    let (sender, assigned) = watch::channel(Vec::new());
    match id.copies {
        Some((priority, _)) => {
            worker.spawn("link copy", copy::run(worker.clone(), id.address.clone(), priority, assigned));
        }
        None => worker.spawn("link return", give_back::run(worker.clone(), id.address.clone(), assigned)),
    }
    sender
}

/// The brokers that copy partitions share the link's rate equally.
fn share_rate(worker: &Worker, image: &Image) {
    let Ok(link) = worker.link(image) else { return };
    let following = image.linked_topics(&worker.name).filter(|(_, link)| link.state.follows());
    let leaders: BTreeSet<_> =
        following.flat_map(|(topic, _)| image.partitions_of(topic.id)).map(|it| it.1.leader).collect();
    let share = link.settings.bytes_per_second.div_ceil(leaders.len().max(1) as u64);
    if worker.rate.borrow().bytes_per_second != share {
        worker.rate.send_replace(Arc::new(Rate::new(share)));
    }
}

/// Updates the tracked partitions, and returns those of each lane.
fn assign(worker: &Worker, image: &Image) -> BTreeMap<LaneId, Vec<Arc<Tracked>>> {
    let (parts, view) = (&worker.broker.parts, worker.view());
    let known = worker.tracked.lock().clone();
    priority::update(known.values(), &worker.rate.borrow());
    let (mut all, mut lanes) = (HashMap::new(), BTreeMap::<_, Vec<_>>::new());
    for key in image.led_by(parts.node) {
        let link =
            image.topic(key.0).and_then(|topic| topic.link.as_ref()).filter(|it| it.link == worker.name);
        let Some((link, partition)) =
            link.and_then(|link| Some((link, parts.partitions.get(key.0, key.1).ok()?)))
        else {
            continue;
        };
        let tracked = match known.get(&key).filter(|known| continues(known, &partition, link)) {
            Some(known) => known.clone(),
            None => Arc::new(Tracked::new(worker, partition, link.clone())),
        };
        let has_source =
            !worker.following.is_cancelled() && image.topic(key.0).is_some_and(|it| !lost_source(it));
        if has_source && !link.stopped.contains_key(&key.1) {
            match view.as_ref().map_err(Clone::clone).and_then(|view| lane_of(view, &tracked, link)) {
                Ok(id) => lanes.entry(id).or_default().push(tracked.clone()),
                Err(_) if view.is_ok() && !is_electing(&view, &tracked) && is_new(worker, link) => {
                    worker.source.refresh();
                }
                Err(reason) => {
                    tracked.state.lock().failure = Some(reason);
                    if link.state != aquifer_image::LinkState::Promoted && is_electing(&view, &tracked) {
                        worker.source.refresh();
                    }
                }
            }
        }
        all.insert(key, tracked);
    }
    *worker.tracked.lock() = all;
    lanes
}

/// Whether the view may be older than the topic, because a client has just created it.
fn is_new(worker: &Worker, link: &TopicLink) -> bool {
    Duration::from_millis(worker.broker.now_ms().abs_diff(link.synced_ms)) < ROUND_INTERVAL
}

/// Whether the partition exists on the source, so that it will have a leader soon.
fn is_electing(view: &Result<Arc<View>>, tracked: &Tracked) -> bool {
    view.as_ref().is_ok_and(|view| view.topics.contains_key(&tracked.place.topic))
}

/// Whether the state of a tracked partition is still valid. If so, it is updated to the topic's new state.
fn continues(tracked: &Tracked, partition: &Arc<Partition>, link: &Arc<TopicLink>) -> bool {
    let mut state = tracked.state.lock();
    let is_valid = Arc::ptr_eq(&tracked.partition, partition)
        && (state.link.state.follows(), state.link.reverts) == (link.state.follows(), link.reverts)
        // A stop that cites an earlier state has no effect, so the lane must find its cause again.
        && (!state.is_stopped || state.link.since == link.since);
    if is_valid {
        state.link = link.clone();
    }
    is_valid
}

fn lane_of(view: &View, tracked: &Tracked, link: &TopicLink) -> Result<LaneId> {
    let TopicPartition { topic, partition } = &tracked.place;
    if view.topics.get(topic).is_some_and(|found| found.replaces(link.source_id)) {
        return Err(other("the source has another topic of this name"));
    }
    let (address, epoch) = view.leader(topic, *partition)?;
    // A former leader would report the newest records as missing.
    if let Some(copied) =
        tracked.state.lock().last_epoch.filter(|copied| link.state.follows() && (0..*copied).contains(&epoch))
    {
        return Err(other(format!(
            "the source reports leader epoch {epoch}, although it has had epoch {copied}"
        )));
    }
    // The streams of a partition have consecutive ids.
    let number = tracked.partition.stream_id().get() / 2 % COPY_LANES;
    let priority = tracked.state.lock().priority;
    Ok(LaneId { address: address.clone(), copies: link.state.follows().then_some((priority, number)) })
}
