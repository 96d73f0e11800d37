//! Following the image: opening, closing and configuring partitions, and what is due from time to time.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_image::retention::Expiry;
use aquifer_image::{ConfigResource, Image, Partition as PartitionMetadata, PartitionChange, TopicChange};
use aquifer_options::Options as _;
use aquifer_runtime::{Backoff, OnEnd};
use aquifer_types::{NodeId, TopicId};
use tokio::time::{MissedTickBehavior, timeout};
use tracing::{info, warn};

use crate::config::ConfigSources;
use crate::error::OpenError;
use crate::fresh::is_fresh;
use crate::partition::{Partition, stream_offset};
use crate::partitions::{Inner, ProducerConfig};
use crate::replay::ReplayInput;

/// First and longest pause before a failed opening is retried.
const MIN_RETRY_PAUSE: Duration = Duration::from_millis(200);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// After this time an opening lets the next one begin. It may wait for a store that is away, which others do not need.
const OPENING_TURN: Duration = Duration::from_secs(2);

/// Starts the tasks that follow and keep up. They end with the group, or when the last handle of the registry is gone.
pub(crate) fn start(inner: &Arc<Inner>) {
    let mut changes = inner.metadata.changes();
    // What is there already opens before the caller goes on, as far as nothing has to be read for it.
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

/// Retention and forgetting producers. A task of its own: it waits for the quorum, which following must not.
fn start_upkeep(inner: &Arc<Inner>) {
    let weak = Arc::downgrade(inner);
    let stopping = inner.tasks.stopping().clone();
    let mut retention = tokio::time::interval(inner.config.retention_interval);
    let mut expiry = tokio::time::interval(inner.config.producer_expiry_interval);
    for interval in [&mut retention, &mut expiry] {
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first tick comes at once; there is nothing due then.
        interval.reset();
    }
    let upkeep = async move {
        loop {
            tokio::select! {
                _ = retention.tick() => {
                    let Some(inner) = weak.upgrade() else { return };
                    inner.apply_retention().await;
                }
                _ = expiry.tick() => {
                    let Some(inner) = weak.upgrade() else { return };
                    inner.expire_producers();
                }
            }
        }
    };
    inner.tasks.spawn("partitions-upkeep", OnEnd::Continue, async move {
        // A trim that is cut off here is in the metadata or is not; the next start reads it from there.
        tokio::select! {
            () = stopping.cancelled() => {}
            () = upkeep => {}
        }
        Ok::<_, Infallible>(())
    });
}

/// Takes the step from one image to the next.
fn apply(inner: &Arc<Inner>, old: &Image, new: &Image) {
    if old.changed().topics != new.changed().topics {
        for change in new.topic_changes(old) {
            if let TopicChange::Removed(topic) = change {
                inner.deleted_topics().note(&topic.name);
            }
        }
        for change in new.partition_changes(old) {
            apply_partition(inner, new, change);
        }
    }
    if topic_defaults_changed(inner.config.node, old, new) {
        // Defaults of brokers concern every topic.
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
    if let Some(open) = inner.opened(key) {
        if !was_elsewhere(image, partition, &open) {
            inner.lead(&open, partition.leader_epoch.get());
            return;
        }
        // It went away and came back between two images, and another broker wrote to it meanwhile.
        inner.release(key, partition);
    }
    if let Some(former) = change.old.and_then(|old| old.leader).filter(|former| *former != inner.config.node)
    {
        inner.streams.arrived_from(partition.data, former);
    }
    let topic = image.topic(change.topic).expect("the image keeps partitions and topics together");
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

/// Whether another broker led a partition that is open here and changed its log. A hand-over leaves nothing
/// uncommitted, neither there nor back: then opening anew costs a look at the checkpoint, and nothing is lost by it.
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
            partition.configure(config.clone());
            if was_compacted || config.compact {
                inner.shared.compaction_schedule.check_soon((topic.id, index));
            }
        }
    }
}

/// Opens a partition that has a checkpoint in the store, trying until it succeeds or is not wanted any more.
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
    // The image may have moved on meanwhile: only what it says now counts, and the follower closes later what it sees
    // later.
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
    /// Raises the start of every log that retention has outgrown; the number of them.
    pub(crate) async fn apply_retention(&self) -> usize {
        let (image, now_ms) = (self.metadata.image(), self.shared.clock.wall_ms());
        let (mut trims, mut sealed, mut concerned) = (Vec::new(), Vec::new(), Vec::new());
        let mut open = self.open();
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
        let now_ms = self.shared.clock.wall_ms();
        let image = self.metadata.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // What is stored was checked when it was set.
        let producers = ProducerConfig::read(&options).unwrap_or_default();
        let due = self.expiry.lock().due(now_ms.saturating_sub(producers.id_expiration_ms));
        for key in due {
            let Some(partition) = self.opened(key) else { continue };
            let oldest_ms = partition.state().expire_producers(now_ms, producers.id_expiration_ms);
            self.expiry.lock().advance(key, oldest_ms);
        }
    }
}
