//! Assigns the link's partitions on this broker to *lanes*. A lane is a task with one request at a time to one broker of the source.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, TopicLink};
use aquifer_kafka_client::TopicPartition;
use aquifer_partition::Partition;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::context::Context;
use crate::copy::Copier;
use crate::give_back::Returner;
use crate::topics::lost_source;
use crate::tracked::{Priority, Tracked, TrackedPartitions};
use crate::view::{ROUND_INTERVAL, View};
use crate::{Result, copy, give_back, other};

/// Lanes for each priority and broker of the source. Kafka's small socket buffers limit each connection between distant sites.
pub(crate) const COPY_LANES: u64 = 4;
/// Changes that follow each other within this time are applied together.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
/// Priorities are updated after a pause of this many times the duration of an assignment.
const PRIORITY_PAUSE_FACTOR: u32 = 50;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LaneId {
    address: Arc<str>,
    /// The priority and the number of a lane that copies. The lane for promoted partitions has neither.
    copies: Option<(Priority, u64)>,
}

/// The task that starts and ends the lanes of one link.
pub(crate) struct Assignment {
    pub(crate) context: Arc<Context>,
    pub(crate) partitions: Arc<TrackedPartitions>,
    pub(crate) copier: Arc<Copier>,
    pub(crate) returner: Arc<Returner>,
}

impl Assignment {
    pub(crate) async fn run(self) {
        let parts = &self.context.broker.parts;
        let (mut images, mut opened) = (parts.metadata.changes(), parts.partitions.changes());
        let mut views = self.context.source.changes();
        let mut lanes = BTreeMap::<LaneId, watch::Sender<Vec<Arc<Tracked>>>>::new();
        loop {
            opened.mark_unchanged();
            views.mark_unchanged();
            let (image, began) = (images.borrow_and_update().clone(), Instant::now());
            self.share_rate(&image);
            let mut wanted = self.assign(&image);
            // A lane that is idle for a while keeps its fetch session, because the source has only a limited number.
            let in_use: BTreeSet<_> =
                wanted.keys().filter(|id| id.copies.is_some()).map(|id| id.address.clone()).collect();
            for id in lanes.keys().filter(|id| id.copies.is_some() && in_use.contains(&id.address)) {
                wanted.entry(id.clone()).or_default();
            }
            lanes.retain(|id, _| wanted.contains_key(id));
            for (id, partitions) in wanted {
                let lane = lanes.entry(id).or_insert_with_key(|id| self.start_lane(id));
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
                self.copier.backlog_changed().await;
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

    fn start_lane(&self, id: &LaneId) -> watch::Sender<Vec<Arc<Tracked>>> {
        let (sender, assigned) = watch::channel(Vec::new());
        match id.copies {
            Some((priority, _)) => {
                self.context.spawn(
                    "link copy",
                    copy::run(self.copier.clone(), id.address.clone(), priority, assigned),
                );
            }
            None => self
                .context
                .spawn("link return", give_back::run(self.returner.clone(), id.address.clone(), assigned)),
        }
        sender
    }

    /// The brokers that copy partitions share the link's rate equally.
    fn share_rate(&self, image: &Image) {
        let Ok(link) = self.context.link(image) else { return };
        let following = image.linked_topics(&self.context.name).filter(|(_, link)| link.state.follows());
        let leaders: BTreeSet<_> =
            following.flat_map(|(topic, _)| image.partitions_of(topic.id)).map(|it| it.1.leader).collect();
        let share = link.settings.bytes_per_second.div_ceil(leaders.len().max(1) as u64);
        self.copier.set_rate(share);
    }

    /// Updates the tracked partitions, and returns those of each lane.
    fn assign(&self, image: &Image) -> BTreeMap<LaneId, Vec<Arc<Tracked>>> {
        let (parts, view) = (&self.context.broker.parts, self.context.view());
        self.copier.update_priorities(&self.partitions.all());
        let (mut all, mut lanes) = (HashMap::new(), BTreeMap::<_, Vec<_>>::new());
        for key in image.led_by(parts.node) {
            let link = image
                .topic(key.0)
                .and_then(|topic| topic.link.as_ref())
                .filter(|it| it.link == self.context.name);
            let Some((link, partition)) =
                link.and_then(|link| Some((link, parts.partitions.get(key.0, key.1).ok()?)))
            else {
                continue;
            };
            let continued = self.partitions.get(key).and_then(|known| continue_with(known, &partition, link));
            let tracked = match continued {
                Some(known) => known,
                None => {
                    let pause = if link.state.follows() { Duration::ZERO } else { give_back::SETTLE_TIME };
                    Arc::new(Tracked::new(&self.context, partition, link.clone(), pause))
                }
            };
            let has_source = !self.context.following.is_cancelled()
                && image.topic(key.0).is_some_and(|it| !lost_source(it));
            if has_source && !link.stopped.contains_key(&key.1) {
                match view.as_ref().map_err(Clone::clone).and_then(|view| lane_of(view, &tracked, link)) {
                    Ok(id) => lanes.entry(id).or_default().push(tracked.clone()),
                    Err(_)
                        if view.is_ok()
                            && !is_electing(&view, &tracked)
                            && is_new(&self.context.broker, link) =>
                    {
                        self.context.source.refresh();
                    }
                    Err(reason) => {
                        tracked.state.lock().failure = Some(reason);
                        if link.state != aquifer_image::LinkState::Promoted && is_electing(&view, &tracked) {
                            self.context.source.refresh();
                        }
                    }
                }
            }
            all.insert(key, tracked);
        }
        self.partitions.replace(all);
        lanes
    }
}

/// Whether the view may be older than the topic, because a client has just created it.
fn is_new(broker: &Broker, link: &TopicLink) -> bool {
    Duration::from_millis(broker.now_ms().abs_diff(link.synced_ms)) < ROUND_INTERVAL
}

/// Whether the partition exists on the source, so that it will have a leader soon.
fn is_electing(view: &Result<Arc<View>>, tracked: &Tracked) -> bool {
    view.as_ref().is_ok_and(|view| view.topics.contains_key(&tracked.place.topic))
}

/// Updates a tracked partition to the topic's new state. `None` if its own state is no longer valid.
fn continue_with(
    tracked: Arc<Tracked>,
    partition: &Arc<Partition>,
    link: &Arc<TopicLink>,
) -> Option<Arc<Tracked>> {
    // One lock covers the check and the update, because a lane may stop the partition at any time.
    let mut state = tracked.state.lock();
    let is_reopened = !Arc::ptr_eq(&tracked.partition, partition);
    let has_changed_direction =
        state.link.state.follows() != link.state.follows() || state.link.reverts != link.reverts;
    // A stop that cites an earlier state has no effect, so the lane must find its cause again.
    let is_stop_outdated = state.is_stopped && state.link.since != link.since;
    if is_reopened || has_changed_direction || is_stop_outdated {
        return None;
    }
    state.link = link.clone();
    drop(state);
    Some(tracked)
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
