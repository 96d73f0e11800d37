//! Takes topics through a promotion or a revert. Every step begins from the image, so another broker can continue at any point.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, LinkChange, LinkState, Topic, TopicLink, TopicStep};
use aquifer_kafka_client::{AclOperation, TopicPartition};
use aquifer_types::{LogIndex, TopicId};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::progress::Progress;
use crate::source::{QUERY_LIMIT, View};
use crate::worker::{Worker, within};
use crate::{ErrorKind, Result, fence, other};

/// The pause between attempts while producers are held, and while they are not.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
const LONG_PAUSE: Duration = Duration::from_millis(200);
/// After this time, the producers of a topic that is still draining are forwarded again until the next attempt.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);
/// After this time, a revert is cancelled, because producers give up after two minutes by default.
const REVERT_LIMIT: Duration = Duration::from_secs(60);
/// How long a cancelled change is reported.
const CANCELLED_TIME: Duration = Duration::from_secs(30);
/// A write that the source authorized just before the fence can reach its log later. Producers are not held during this time.
const FENCE_GRACE: Duration = Duration::from_secs(1);
pub(crate) const TASK: &str = "promotion";
const CANCELLED: &str = "cancelled change";

type Linked<'a> = (&'a Topic, &'a TopicLink);

pub(crate) async fn run(worker: Arc<Worker>) {
    let mut images = worker.broker.parts.metadata.changes();
    let [mut fenced_since, mut draining_since, mut reverting_since] = [(); 3].map(|()| Since::default());
    loop {
        let image = images.borrow_and_update().clone();
        let is_changing = |(_, link): &Linked<'_>| match link.state {
            LinkState::Following => link.fenced,
            state => !state.is_writable(),
        };
        let topics: Vec<_> = image.linked_topics(&worker.name).filter(is_changing).collect();
        if topics.is_empty() || !worker.broker.supervises(&image) {
            worker.report(TASK, Ok(()));
            let seen = (image.changed().topics, image.changed().brokers);
            drop(topics);
            drop(image);
            if images
                .wait_for(|image| (image.changed().topics, image.changed().brokers) != seen)
                .await
                .is_err()
            {
                return;
            }
            continue;
        }
        let in_state = |wanted: &[LinkState]| {
            Vec::from_iter(topics.iter().copied().filter(|it| wanted.contains(&it.1.state)))
        };
        let held = in_state(&[LinkState::Draining, LinkState::Reverting]);
        let round = Round { worker: &worker, image: &image };
        // Each part continues if another one fails.
        let results = [
            round.give_up_draining(in_state(&[LinkState::Draining]), &mut draining_since).await,
            round.give_up_reverting(in_state(&[LinkState::Reverting]), &mut reverting_since).await,
            within(2 * QUERY_LIMIT, round.complete(&held)).await,
            within(2 * QUERY_LIMIT, round.fence(&in_state(&[LinkState::Fencing]), &mut fenced_since)).await,
            within(2 * QUERY_LIMIT, round.unfence(&in_state(&[LinkState::Following]))).await,
        ];
        let result: Result<()> = results.into_iter().collect();
        let has_changed = worker.broker.image().changed().topics != image.changed().topics;
        let pause = if result.is_ok() && !held.is_empty() { SHORT_PAUSE } else { LONG_PAUSE };
        if result.is_err() {
            worker.source.refresh();
        }
        worker.report(TASK, result);
        if !has_changed {
            sleep(pause).await;
        }
    }
}

/// Since when a condition has held for each topic, in its current state.
#[derive(Default)]
struct Since(BTreeMap<(TopicId, LogIndex), Instant>);

impl Since {
    /// Notes the topics for which the condition holds now, and keeps those for which it has held for longer than `time`.
    fn keep_older(&mut self, topics: &mut Vec<Linked<'_>>, time: Duration) {
        let before = std::mem::take(&mut self.0);
        topics.retain(|(topic, link)| {
            let key = (topic.id, link.since);
            self.0
                .entry(key)
                .or_insert_with(|| before.get(&key).copied().unwrap_or_else(Instant::now))
                .elapsed()
                > time
        });
    }
}

struct Round<'a> {
    worker: &'a Arc<Worker>,
    image: &'a Image,
}

fn step((topic, link): Linked<'_>, to: LinkState) -> TopicStep {
    TopicStep { keeps_current: link.keeps_current, ..TopicStep::new((topic.id, link.since), to) }
}

fn names<'a>(topics: &[Linked<'a>]) -> Vec<&'a str> {
    topics.iter().map(|(topic, _)| &*topic.name).collect()
}

impl Round<'_> {
    async fn advance(&self, steps: Vec<TopicStep>) -> Result<()> {
        let Some(first) = steps.first() else { return Ok(()) };
        let (topics, state) = (steps.len(), first.to);
        self.worker.change(LinkChange::Advance(steps)).await?;
        info!(link = &*self.worker.name, topics, ?state, "linked topics have changed their state");
        Ok(())
    }

    async fn gather(&self, topics: &[Linked<'_>]) -> Result<Progress> {
        let progress =
            self.worker.gather(Some(topics.iter().map(|(topic, _)| topic.id).collect()), self.image).await;
        match progress.silent.first() {
            Some((node, reason)) => {
                Err(other(format!("broker {node} does not report its progress: {reason}")))
            }
            None => Ok(progress),
        }
    }

    /// Locks other producers out of the source. Producers are held only when the rest of the promotion will be short.
    async fn fence(&self, topics: &[Linked<'_>], since: &mut Since) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        self.worker.report(CANCELLED, Ok(()));
        let view = self.worker.view()?;
        let fenced = fence::raise(&view, &names(topics)).await?;
        let mut ready = topics.to_vec();
        ready.retain(|(topic, _)| fenced.as_ref().is_none_or(|fenced| fenced.contains(&*topic.name)));
        if fenced.is_some() && self.cancel_if_locked_out(&view, &ready).await? {
            return Ok(());
        }
        since.keep_older(&mut ready, FENCE_GRACE);
        if ready.is_empty() {
            return Ok(());
        }
        // A partition that the source has gained since the last view may have records.
        let view = View::read(view.client.clone()).await?;
        ready.retain(|(topic, _)| {
            view.topics
                .get(&*topic.name)
                .is_some_and(|it| it.leaders.len() <= topic.partition_count.unsigned_abs() as usize)
        });
        let unfinished = fence::awaiting_markers(&view.client).await?;
        ready.retain(|(topic, _)| !unfinished.contains(&*topic.name));
        let progress = self.gather(&ready).await?;
        let is_ready = |it: &crate::progress::PartitionProgress| it.is_current && it.open_producer.is_none();
        ready.retain(|(topic, link)| {
            link.stopped.is_empty() && progress.of(topic).all(|(_, it)| it.is_some_and(is_ready))
        });
        self.advance(ready.into_iter().map(|topic| step(topic, LinkState::Draining)).collect()).await
    }

    /// The source can only be kept current by a user to whom the fence does not apply.
    async fn cancel_if_locked_out(&self, view: &View, topics: &[Linked<'_>]) -> Result<bool> {
        let kept: Vec<_> = topics.iter().copied().filter(|(_, link)| link.keeps_current).collect();
        if kept.is_empty()
            || fence::denied(&view.client, &names(&kept), &[AclOperation::Write]).await?.is_empty()
        {
            return Ok(false);
        }
        let reason = "the source cannot be kept current, because the link's user is not in its super.users; add the user, or \
                      promote without --keep-source-current";
        self.cancel(kept, LinkState::Following, reason.to_owned()).await.map(|()| true)
    }

    /// Hands over the topics whose logs end at the same offsets on both clusters.
    async fn complete(&self, topics: &[Linked<'_>]) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let (view, progress) = (self.worker.view()?, self.gather(topics).await?);
        // No broker appends or forwards batches of these topics any more, so the source's ends are final once they are read.
        let mut quiet = topics.to_vec();
        quiet.retain(|(topic, link)| {
            let is_quiet = |it: &crate::progress::PartitionProgress| {
                it.state == Some(link.state)
                    && it.is_durable
                    && it.open_producer.is_none()
                    && it.source_end == Some(it.end)
            };
            link.stopped.is_empty()
                && !progress.forwarding.contains(&topic.id)
                && progress.of(topic).all(|(_, it)| it.is_some_and(is_quiet))
        });
        let places = quiet.iter().flat_map(|(topic, _)| {
            (0..topic.partition_count).map(|index| TopicPartition::new(&*topic.name, index))
        });
        let source_ends = view.settled_ends(&places.collect::<Vec<_>>()).await;
        let mut steps = Vec::new();
        for (topic, link) in quiet {
            let ends: Vec<i64> = progress.of(topic).filter_map(|(_, it)| it.map(|it| it.end)).collect();
            let is_equal = |(index, end): (i32, &i64)| {
                source_ends[&TopicPartition::new(&*topic.name, index)] == Ok(*end)
            };
            let source = view.topics.get(&*topic.name).filter(|source| !source.replaces(link.source_id));
            let has_all =
                source.is_some_and(|source| source.leaders.len() <= ends.len() || link.state.returns());
            if has_all && (0..).zip(&ends).all(is_equal) {
                let to = match (link.state, link.keeps_current) {
                    (LinkState::Draining, false) => LinkState::Promoted,
                    (LinkState::Draining, true) => LinkState::Returning,
                    _ => LinkState::Following,
                };
                steps.push(TopicStep { ends, ..step((topic, link), to) });
            }
        }
        self.advance(steps).await?;
        source_ends.into_iter().try_for_each(|(place, end)| end.map(drop).map_err(|error| error.about(place)))
    }

    async fn give_up_draining(&self, mut topics: Vec<Linked<'_>>, since: &mut Since) -> Result<()> {
        since.keep_older(&mut topics, DRAIN_LIMIT);
        self.advance(topics.into_iter().map(|topic| step(topic, LinkState::Fencing)).collect()).await
    }

    async fn give_up_reverting(&self, mut topics: Vec<Linked<'_>>, since: &mut Since) -> Result<()> {
        since.keep_older(&mut topics, REVERT_LIMIT);
        let reason = format!(
            "the source did not take the last records within {REVERT_LIMIT:?}; revert when the lag is small"
        );
        self.cancel(topics, LinkState::Returning, reason).await
    }

    async fn cancel(&self, topics: Vec<Linked<'_>>, to: LinkState, reason: String) -> Result<()> {
        if !topics.is_empty() {
            self.worker.report(CANCELLED, Err(ErrorKind::Cancelled.error(reason)));
            let worker = self.worker.clone();
            self.worker.spawn("link cancellation", async move {
                sleep(CANCELLED_TIME).await;
                worker.report(CANCELLED, Ok(()));
            });
        }
        self.advance(topics.into_iter().map(|topic| step(topic, to)).collect()).await
    }

    /// Lets producers write to the source again, after a revert or a cancelled promotion.
    async fn unfence(&self, topics: &[Linked<'_>]) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let view = self.worker.view()?;
        fence::lift(&view.client, &names(topics)).await?;
        let fenced = fence::applied(&view).await?.unwrap_or_default();
        let open = topics.iter().filter(|(topic, _)| !fenced.contains(&*topic.name));
        let open: Vec<_> = open.map(|(topic, link)| (topic.id, link.since)).collect();
        if open.is_empty() { Ok(()) } else { self.worker.change(LinkChange::Unfenced(open)).await }
    }
}
