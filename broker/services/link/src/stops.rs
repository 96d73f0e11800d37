//! Stops the work on partitions permanently, and records that in the image.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{LinkChange, LinkStop, SeenTopic};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::error;

use crate::Result;
use crate::context::Context;
use crate::problem::explain;
use crate::tracked::Tracked;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const STOPS_PER_COMMAND: usize = 10_000;

/// The stops that are not in the image yet.
pub(crate) struct Stops {
    context: Arc<Context>,
    pending: Mutex<Vec<Pending>>,
    added: Notify,
}

#[derive(Clone, Copy)]
struct Pending {
    topic: SeenTopic,
    index: i32,
    reason: LinkStop,
    leader_epoch: i32,
}

impl Stops {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, pending: Mutex::default(), added: Notify::new() }
    }

    /// Stops a partition, unless it is stopped already. No lane works on it afterwards.
    pub(crate) fn add(&self, tracked: &Tracked, reason: LinkStop) {
        let mut state = tracked.state.lock();
        if state.is_stopped {
            return;
        }
        state.is_stopped = true;
        let link = &*self.context.name;
        let is_on_source = reason != LinkStop::Deleted;
        let (cause, _) = explain(link, &tracked.place.topic, reason, is_on_source);
        error!(link, partition = %tracked.place, cause, "the link has stopped a partition");
        let (topic, index) = tracked.key;
        let leader_epoch = tracked.partition.leader_epoch();
        self.pending.lock().push(Pending { topic: (topic, state.link.since), index, reason, leader_epoch });
        self.added.notify_one();
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let stops: Vec<_> = self.pending.lock().iter().take(STOPS_PER_COMMAND).copied().collect();
            if stops.is_empty() {
                self.added.notified().await;
            } else if self.record(&stops).await.is_ok() {
                self.pending.lock().drain(..stops.len());
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn record(&self, stops: &[Pending]) -> Result<()> {
        // A leader that was replaced without noticing takes its successor's writes for those of another client.
        let image = self.context.broker.current_image().await?;
        let is_from_leader = |stop: &&Pending| {
            let (topic, _) = stop.topic;
            image.partition(topic, stop.index).is_some_and(|it| it.leader_epoch.get() == stop.leader_epoch)
        };
        let confirmed = stops.iter().filter(is_from_leader).map(|stop| (stop.topic, stop.index, stop.reason));
        self.context.change(LinkChange::Stop(confirmed.collect())).await
    }
}
