//! The context of a link's tasks: the link's name, the broker, the source and the failure report.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Link, LinkChange, SwitchStage};
use aquifer_runtime::{CancellationToken, OnEnd};
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::failures::Failures;
use crate::producer_ids::ProducerIds;
use crate::source::Source;
use crate::view::{ROUND_INTERVAL, View};
use crate::{Result, other};

/// The pause after a round is at least this many times its duration, so that a large source is not kept busy.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause. A round may have been slow only because it waited for a broker that was down.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// One link on this broker. The state of a task belongs to the task's own module, and not here.
pub(crate) struct Context {
    pub(crate) name: Arc<str>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) ids: ProducerIds,
    pub(crate) source: Arc<Source>,
    pub(crate) failures: Arc<Failures>,
    /// Cancelled when the link is deleted or the broker stops.
    pub(crate) stopping: CancellationToken,
    /// Also cancelled when the link no longer copies, because it fails over or switches.
    pub(crate) following: CancellationToken,
    /// Whether this cluster awaits the result of a switch. The link then gets a new context, whose tasks copy.
    pub(crate) is_demoting: bool,
}

impl Context {
    pub(crate) fn new(broker: Arc<Broker>, link: &Link) -> Self {
        let failures = Arc::new(Failures::new(link.name.clone()));
        let stopping = broker.tasks.stopping().child_token();
        let following = stopping.child_token();
        if !link.copies() {
            following.cancel();
        }
        Self {
            name: link.name.clone(),
            broker,
            ids: ProducerIds::of(link),
            source: Arc::new(Source::new(failures.clone())),
            failures,
            following,
            stopping,
            is_demoting: is_demoting(link),
        }
    }

    /// Whether this is still the context of `link`, which may have been deleted and created again.
    pub(crate) fn belongs_to(&self, link: &Link) -> bool {
        link.first_producer == self.ids.first() && is_demoting(link) == self.is_demoting
    }

    /// Runs a task until the link is deleted or the broker stops.
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_until(&self.stopping, name, task);
    }

    /// The same for a task that also ends when the link no longer copies.
    pub(crate) fn spawn_while_following(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_until(&self.following, name, task);
    }

    fn spawn_until(
        &self,
        stopping: &CancellationToken,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let (stopping, task) = (stopping.clone(), Box::pin(task));
        self.broker.tasks.spawn(name, OnEnd::Continue, async move {
            stopping.run_until_cancelled(task).await;
            Result::Ok(())
        });
    }

    /// The link in an image.
    pub(crate) fn link<'a>(&self, image: &'a Image) -> Result<&'a Link> {
        image.link(&self.name).ok_or_else(|| other(format!("link '{}' was deleted", self.name)))
    }

    /// Whether the link must not write to its source.
    pub(crate) fn is_standby(&self) -> bool {
        self.link(&self.broker.image()).ok().is_none_or(|link| link.settings.standby)
    }

    /// Whether a batch on the source came from this cluster. A source that has had links itself may assign higher ids.
    pub(crate) fn is_own(&self, producer_id: i64) -> bool {
        self.ids.is_own(producer_id)
            && self.ids.original(producer_id) < self.broker.image().next_producer().get()
    }

    pub(crate) async fn change(&self, change: LinkChange) -> Result<()> {
        self.broker.change(&self.name, change).await
    }

    /// See [`Source::view`].
    pub(crate) fn view(&self) -> Result<Arc<View>> {
        self.source.view()
    }

    /// See [`Failures::report`].
    pub(crate) fn report(&self, task: &'static str, result: Result<()>) {
        self.failures.report(task, result);
    }

    /// Waits for the next round of a task whose last round began at `began`.
    pub(crate) async fn pause_after(&self, began: Instant) {
        let longest = if self.failures.is_empty() { MAX_PAUSE } else { ROUND_INTERVAL };
        sleep((began.elapsed() * PAUSE_FACTOR).clamp(ROUND_INTERVAL, longest)).await;
    }
}

fn is_demoting(link: &Link) -> bool {
    link.switch_stage() == Some(SwitchStage::Demoting)
}
