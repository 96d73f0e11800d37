//! Tasks that open, close and configure partitions as the image changes, and that run their periodic
//! maintenance.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_image::retention::Expiry;
use aquifer_image::{
    ConfigResource, Image, LinkState, Partition as PartitionMetadata, PartitionChange, TopicChange,
};
use aquifer_options::Options as _;
use aquifer_runtime::{Backoff, OnEnd};
use aquifer_types::{NodeId, TopicId};
use tokio::time::{MissedTickBehavior, timeout};
use tracing::{info, warn};

use crate::config::ConfigSources;
use crate::error::OpenError;
use crate::fresh::is_fresh;
use crate::linked::LinkRole;
use crate::partition::{Partition, stream_offset};
use crate::partitions::{Inner, ProducerConfig};
use crate::replay::ReplayInput;

/// First and longest pause before a failed opening is retried.
const MIN_RETRY_PAUSE: Duration = Duration::from_millis(200);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// After this time, a slow opening releases its permit. It may be waiting for an unavailable store that other
/// openings do not need.
const OPENING_TURN: Duration = Duration::from_secs(2);

/// Starts the tasks that follow the image and run maintenance. They exit when the task group stops, or when
/// the last handle of the registry is dropped.
pub(crate) fn start(inner: &Arc<Inner>) {
    let mut changes = inner.metadata.changes();
    // Existing partitions that need no read from the store are open before this function returns.
    let mut seen = changes.borrow_and_update().clone();
    inner.deleted_topics().start_at(seen.next_producer().0);
    // The WAL was recovered under an earlier image, and the changes below begin with `seen`.
    inner.streams.remove_deleted();
    apply(inner, &Image::new(), &seen);
    inner.followed_to(&seen);
    let weak = Arc::downgrade(inner);
    let stopping = inner.tasks.stopping().clone();
    inner.tasks.spawn("partitions", OnEnd::StopGroup, async move {
        loop {
            let changed = tokio::select! {
                () = stopping.cancelled() => return Ok::<_, Infallible>(()),
                changed = changes.changed() => changed,
            };
            let Some(inner) = weak.upgrade().filter(|_| changed.is_ok()) else { return Ok(()) };
            let image = changes.borrow_and_update().clone();
            apply(&inner, &seen, &image);
            inner.followed_to(&image);
            seen = image;
        }
    });
    start_upkeep(inner);
}

/// Starts the task that applies retention and expires producers. It waits for the quorum, so it is separate
/// from the task that follows the image, which must not wait.
fn start_upkeep(inner: &Arc<Inner>) {
    let weak = Arc::downgrade(inner);
    let stopping = inner.tasks.stopping().clone();
    let mut retention = tokio::time::interval(inner.config.retention_interval);
    let mut expiry = tokio::time::interval(inner.config.producer_expiry_interval);
    for interval in [&mut retention, &mut expiry] {
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the immediate first tick, because nothing is due yet.
        interval.reset();
    }
    let upkeep = async move {
        loop {
            tokio::select! {
                _ = retention.tick() => {
                    let Some(inner) = weak.upgrade() else { return };
                    inner.apply_retention(inner.open()).await;
                }
                _ = expiry.tick() => {
                    let Some(inner) = weak.upgrade() else { return };
                    inner.expire_producers();
                }
            }
        }
    };
    inner.tasks.spawn("partitions-upkeep", OnEnd::Continue, async move {
        // Cancelling a trim is safe: it is atomic in the metadata, from which the next start reads the
        // result.
        tokio::select! {
            () = stopping.cancelled() => {}
            () = upkeep => {}
        }
        Ok::<_, Infallible>(())
    });
}

/// Applies the differences between two images to the partitions.
fn apply(inner: &Arc<Inner>, old: &Image, new: &Image) {
    if old.changed().topics != new.changed().topics {
        for change in new.topic_changes(old) {
            if let TopicChange::Removed(topic) = change {
                inner.deleted_topics().note(&topic.name);
            }
        }
        // A topic that was undeleted with a new id may open its streams only after the partitions with the former id have closed.
        let (removed, others): (Vec<_>, Vec<_>) = new.partition_changes(old).partition(|it| it.new.is_none());
        for change in removed.into_iter().chain(others) {
            apply_partition(inner, new, change);
        }
    }
    if topic_defaults_changed(inner.config.node, old, new) {
        // Broker defaults affect every topic.
        let topics: Vec<_> = new.topics().map(|topic| topic.id).collect();
        topics.into_iter().for_each(|topic| configure(inner, new, topic));
    } else if old.changed().topics != new.changed().topics {
        for change in new.topic_changes(old) {
            if let TopicChange::Updated { new: topic, .. } = change {
                configure(inner, new, topic.id);
            }
        }
    }
}

/// Whether the dynamic options of this broker or of all brokers have changed. The configs of groups and of other brokers affect no topic here.
fn topic_defaults_changed(node: NodeId, old: &Image, new: &Image) -> bool {
    let resources = [Some(node), None].map(ConfigResource::Broker);
    old.changed().configs != new.changed().configs
        && resources.iter().any(|resource| old.configs(resource) != new.configs(resource))
}

fn apply_partition(inner: &Arc<Inner>, image: &Image, change: PartitionChange<'_>) {
    let key = (change.topic, change.index);
    let Some(partition) = change.new else {
        if let Some(deleted) = change.old {
            inner.close(key, deleted.data);
        }
        return;
    };
    if partition.leader != Some(inner.config.node) {
        inner.release(key, partition);
        return;
    }
    let undeleted = image.undeleted_epoch(change.topic);
    if undeleted.is_some_and(|epoch| inner.opened(key).is_some_and(|open| open.leader_epoch() < epoch.get()))
    {
        // The topic was deleted and undeleted between two images. It may have another name, and may have missed transaction markers.
        inner.close(key, partition.data);
    }
    let topic = image.topic(change.topic).expect("the image keeps partitions and topics together");
    if let Some(open) = inner.opened(key) {
        let has_switched = open.link_state() == Some(LinkState::Demoting)
            && topic.link_state().is_some_and(LinkState::follows);
        if has_switched {
            // The raised epoch must not enter the log's history, which continues with the epochs of the new primary.
            open.configure(open.config(), LinkRole::of(image, topic, change.index), &inner.tasks);
        }
        // A switch raises the epoch without a move. Every move begins with a hold.
        let has_stayed = has_switched && !open.is_held() && !open.is_closed();
        if has_stayed || !was_elsewhere(image, partition, &open) {
            inner.lead(&open, partition.leader_epoch.get());
            return;
        }
        // Between the two images, the partition moved to another broker, received writes there, and moved
        // back.
        inner.release(key, partition);
    }
    if let Some(former) = change.old.and_then(|old| old.leader).filter(|former| *former != inner.config.node)
    {
        inner.streams.arrived_from(partition.data, former);
    }
    if is_fresh(image, partition) {
        match inner.open_now(image, topic, change.index, partition, ReplayInput::default()) {
            Ok(_) => return,
            Err(error) => {
                warn!(topic = %topic.name, partition = change.index, %error, "could not open the partition");
            }
        }
    }
    if inner.begin_opening(key) {
        spawn_opening(inner, key);
    }
}

/// Whether another broker has led a partition that is open here, and has changed its log. Handovers in both
/// directions commit all records, so reopening the partition loses nothing and costs only a read of the
/// checkpoint.
fn was_elsewhere(image: &Image, metadata: &PartitionMetadata, open: &Partition) -> bool {
    let newer = metadata.leader_epoch.get() > open.leader_epoch();
    let whole = |stream: &aquifer_image::Stream| stream.end >= stream_offset(open.log_end_offset());
    open.is_closed() || (newer && image.stream(metadata.data).is_some_and(whole))
}

fn configure(inner: &Inner, image: &Image, topic: TopicId) {
    let Some(topic) = image.topic(topic) else { return };
    let config = Arc::new(inner.topic_config(image, topic));
    for (index, _) in image.partitions_of(topic.id) {
        if let Some(partition) = inner.opened((topic.id, index)) {
            let was_compacted = partition.config().compact;
            partition.configure(config.clone(), LinkRole::of(image, topic, index), &inner.tasks);
            if was_compacted || config.compact {
                inner.shared.compaction_schedule.check_soon((topic.id, index));
            }
        }
    }
}

/// Opens a partition that has a checkpoint in the store. Retries until it succeeds or the opening is
/// cancelled.
fn spawn_opening(inner: &Arc<Inner>, key: (TopicId, i32)) {
    let weak = Arc::downgrade(inner);
    let stopping = inner.tasks.stopping().clone();
    inner.tasks.spawn("partition-opening", OnEnd::Continue, async move {
        tokio::select! {
            () = stopping.cancelled() => Ok::<_, Infallible>(()),
            () = open_until_done(weak, key) => Ok(()),
        }
    });
}

async fn open_until_done(weak: Weak<Inner>, key: (TopicId, i32)) {
    let mut backoff = Backoff::new(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE);
    loop {
        let Some(inner) = weak.upgrade().filter(|inner| inner.still_opening(key)) else { return };
        let pause = match open(&inner, key).await {
            Ok(()) => return,
            Err(OpenError::Retiring) => MIN_RETRY_PAUSE,
            Err(error) => {
                let pause = backoff.next_delay();
                warn!(topic = %key.0, partition = key.1, %error, retry_ms = pause.as_millis(), "could not open the partition");
                inner.opening_failed(key, error.to_string());
                pause
            }
        };
        drop(inner);
        tokio::time::sleep(pause).await;
    }
}

async fn open(inner: &Arc<Inner>, key: (TopicId, i32)) -> Result<(), OpenError> {
    let permit = inner.opening.acquire().await.expect("never closed");
    let Some(metadata) = inner.metadata.image().partition(key.0, key.1).copied() else { return Ok(()) };
    // The stream of a partition that another broker leads would be outdated when the partition returns.
    if metadata.leader != Some(inner.config.node) {
        return Err(OpenError::Stale);
    }
    let stream = inner.streams.stream(metadata.data, metadata.meta)?;
    let loaded_end = stream.offloaded_end();
    let mut loading = pin!(ReplayInput::load(&stream, &inner.shared));
    let replay = match timeout(OPENING_TURN, &mut loading).await {
        Ok(replay) => replay?,
        Err(_) => {
            drop(permit);
            loading.await?
        }
    };
    // The image may have changed meanwhile, so use the current one. The task that follows the image handles
    // any later change.
    let image = inner.metadata.image();
    let (Some(topic), Some(metadata)) = (image.topic(key.0), image.partition(key.0, key.1)) else {
        return Ok(());
    };
    if metadata.leader == Some(inner.config.node) && inner.still_opening(key) {
        // A deletion during the load has uploaded batches that `replay` lacks.
        if image.undeleted_epoch(key.0).is_some()
            && inner.streams.stream(metadata.data, metadata.meta)?.offloaded_end() != loaded_end
        {
            return Err(OpenError::Retiring);
        }
        let partition = inner.open_now(&image, topic, key.1, metadata, replay)?;
        info!(
            topic = %topic.name, partition = key.1, leader_epoch = metadata.leader_epoch.get(),
            log_start = partition.log_start_offset(), high_watermark = partition.high_watermark(), "opened"
        );
    }
    Ok(())
}

impl Inner {
    /// Raises the start of each of these logs that exceeds its retention limits. Returns the number of such logs.
    pub(crate) async fn apply_retention(&self, mut open: Vec<Arc<Partition>>) -> usize {
        let (image, now_ms) = (self.metadata.image(), self.shared.clock.expiry_ms());
        let (mut trims, mut sealed, mut concerned) = (Vec::new(), Vec::new(), Vec::new());
        open.sort_unstable_by_key(|partition| partition.stream_id());
        for partition in open {
            let Expiry { start, partial } = partition.expired(&image, now_ms);
            trims.extend(start.map(|start| (partition.stream_id(), start)));
            sealed.extend(partial);
            if start.is_some() || partial.is_some() {
                concerned.push((partition.log_start_offset(), partition));
            }
        }
        drop(image);
        let trimming = async {
            self.streams.trim(trims).await?;
            self.streams.trim_sealed(&sealed).await
        };
        if let Err(error) = trimming.await {
            warn!(%error, partitions = concerned.len(), "retention could not delete old records; retrying at the next check");
        }
        concerned.retain(|(start, partition)| partition.log_start_offset() > *start);
        for (_, partition) in &concerned {
            partition.trimmed();
        }
        if !concerned.is_empty() {
            info!(partitions = concerned.len(), "retention deleted old records");
        }
        concerned.len()
    }

    fn expire_producers(&self) {
        let now_ms = self.shared.clock.expiry_ms();
        let image = self.metadata.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // Stored values were validated when they were set.
        let producers = ProducerConfig::read(&options).unwrap_or_default();
        let due = self.expiry.lock().due(now_ms.saturating_sub(producers.id_expiration_ms));
        for key in due {
            let Some(partition) = self.opened(key) else { continue };
            let oldest_ms = partition.state().expire_producers(now_ms, producers.id_expiration_ms);
            self.expiry.lock().advance(key, oldest_ms);
        }
    }
}
