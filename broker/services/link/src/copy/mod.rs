//! The lanes that copy records. A lane fetches as a `read_uncommitted` consumer, from the end of each local log.

mod append;
mod priority;
mod session;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_kafka_client::accepted;
use aquifer_runtime::Backoff;
use kafka_protocol::ResponseError as Code;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::sleep;

use self::priority::Rate;
use self::session::Session;
use crate::Result;
use crate::broker::Broker;
use crate::context::Context;
use crate::forward::Forwardings;
use crate::stops::Stops;
use crate::tracked::{Assigned, Priority, Tracked, TrackedPartitions};

/// The size of a fetch while the lane is current. It doubles while the responses are full.
const SMALL_FETCH_BYTES: usize = 1 << 20;
const LARGE_FETCH_BYTES: usize = 16 << 20;
/// The memory of a link's fetches on one broker, beyond the small size.
const MEMORY_BYTES: usize = 128 << 20;
/// How long the source waits for records, and how long a lane without partitions waits.
const WAIT: Duration = Duration::from_millis(500);
const IDLE_PAUSE: Duration = Duration::from_millis(50);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the starts of the local logs are raised to the source's.
const LOG_START_INTERVAL: Duration = Duration::from_secs(2);

/// The state that the copying lanes of one link share.
pub(crate) struct Copier {
    context: Arc<Context>,
    stops: Arc<Stops>,
    forwardings: Arc<Forwardings>,
    /// This broker's share of the link's rate.
    rate: watch::Sender<Arc<Rate>>,
    /// The memory of large fetches, in bytes.
    fetch_memory: Semaphore,
    backlog_changed: Notify,
    bytes: AtomicU64,
}

impl Copier {
    pub(crate) fn new(
        context: Arc<Context>,
        stops: Arc<Stops>,
        forwardings: Arc<Forwardings>,
        bytes_per_second: u64,
    ) -> Self {
        Self {
            context,
            stops,
            forwardings,
            rate: watch::Sender::new(Arc::new(Rate::new(bytes_per_second))),
            fetch_memory: Semaphore::new(MEMORY_BYTES),
            backlog_changed: Notify::new(),
            bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn copied_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        if self.rate.borrow().bytes_per_second != bytes_per_second {
            self.rate.send_replace(Arc::new(Rate::new(bytes_per_second)));
        }
    }

    pub(crate) fn update_priorities(&self, partitions: &[Arc<Tracked>]) {
        priority::update(partitions.iter(), &self.rate.borrow());
    }

    /// Resolves when the priority of a partition may have changed.
    pub(crate) async fn backlog_changed(&self) {
        self.backlog_changed.notified().await;
    }
}

pub(crate) async fn run(copier: Arc<Copier>, address: Arc<str>, priority: Priority, mut assigned: Assigned) {
    let mut lane =
        Lane { copier, address, priority, session: Session::default(), wanted_bytes: SMALL_FETCH_BYTES };
    let mut backoff = Backoff::new(IDLE_PAUSE, MAX_RETRY_PAUSE);
    assigned.mark_changed();
    while let Ok(has_changed) = assigned.has_changed() {
        if has_changed {
            lane.session.assign(&assigned.borrow_and_update());
        }
        if lane.session.is_empty() {
            // The loop's condition notices a closed channel.
            let _ = assigned.changed().await;
            assigned.mark_changed();
            continue;
        }
        match lane.fetch().await {
            Ok(()) => backoff.reset(),
            Err(reason) => {
                lane.session.fail(&reason, priority);
                lane.copier.context.source.refresh();
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

struct Lane {
    copier: Arc<Copier>,
    address: Arc<str>,
    priority: Priority,
    session: Session,
    wanted_bytes: usize,
}

impl Lane {
    async fn fetch(&mut self) -> Result<()> {
        let (copier, view) = (self.copier.clone(), self.copier.context.view()?);
        let (max_bytes, memory) = {
            let bytes = self.wanted_bytes.min(copier.rate.borrow().fetch_bytes(self.priority)).max(1);
            let extra =
                u32::try_from(bytes.saturating_sub(SMALL_FETCH_BYTES)).expect("at most the large size");
            copier
                .fetch_memory
                .try_acquire_many(extra)
                .map_or((SMALL_FETCH_BYTES, None), |memory| (bytes, Some(memory)))
        };
        let Some((request, versions)) = self.session.request(&copier.context.broker, max_bytes) else {
            sleep(IDLE_PAUSE).await;
            return Ok(());
        };
        let asked_ms = copier.context.broker.now_ms();
        let response = view.client.to_in_versions(&self.address, &request, versions).await?;
        if [Code::FetchSessionIdNotFound, Code::InvalidFetchSessionEpoch]
            .map(|code| code.code())
            .contains(&response.error_code)
        {
            self.session.reset();
            return Ok(());
        }
        accepted(&*self.address, response.error_code, None)?;
        // A source that enforces a quota omits all partitions.
        let is_throttled = response.throttle_time_ms > 0 && response.responses.is_empty();
        let mut fetched = self.session.accept(response);
        // An error would delay a partition that has another lane by now.
        fetched.retain(|it| it.data.error_code == 0 || it.tracked.state.lock().priority == self.priority);
        let bytes: usize =
            fetched.iter().filter_map(|it| it.data.records.as_ref()).map(bytes::Bytes::len).sum();
        append::all(&copier, &view, fetched, bytes).await;
        drop(memory);
        if !is_throttled {
            self.session.review_members(asked_ms);
        }
        copier.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let next = if bytes > max_bytes / 2 { 2 * max_bytes } else { max_bytes / 2 };
        self.wanted_bytes = next.clamp(SMALL_FETCH_BYTES, LARGE_FETCH_BYTES);
        if bytes > 0 {
            let mut rates = copier.rate.subscribe();
            let rate = rates.borrow_and_update().clone();
            tokio::select! {
                biased;
                () = rate.spend(self.priority, bytes as u64) => {}
                _ = rates.changed() => {}
            }
            let pause = copier.context.broker.parts.partitions.produce_pause();
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        Ok(())
    }
}

/// Deletes the records that the source has deleted.
pub(crate) async fn follow_log_starts(broker: Arc<Broker>, partitions: Arc<TrackedPartitions>) {
    loop {
        sleep(LOG_START_INTERVAL).await;
        let mut behind = Vec::new();
        for tracked in partitions.all() {
            let (state, partition) = (tracked.state.lock(), &tracked.partition);
            if state.link.state.follows() && state.source_start > partition.log_start_offset() {
                behind.push(partition.clone());
            }
        }
        if !behind.is_empty() {
            broker.parts.partitions.apply_retention_to(behind).await;
        }
    }
}
