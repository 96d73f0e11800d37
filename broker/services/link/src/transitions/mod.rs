//! Takes topics through a promotion or a revert. Every step begins from the image, so another broker can continue at any point.

mod begin;
mod decide;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, LinkChange, LinkState, TopicLink, TopicStep};
use aquifer_kafka_client::{AclOperation, TopicPartition};
use aquifer_types::{LogIndex, TopicId};
use futures::future::join;
use tokio::time::{Instant, sleep};
use tracing::info;

use self::decide::{Facts, Wait};
use crate::context::Context;
use crate::progress::{Progress, Reporter};
use crate::topics::{Linked, step};
use crate::view::{QUERY_LIMIT, View, within};
use crate::{ErrorKind, LinkError, Result, fence, other};

/// The pause between attempts while producers are held, and while they are not.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
const LONG_PAUSE: Duration = Duration::from_millis(200);
/// How long a cancelled change is reported.
const CANCELLED_TIME: Duration = Duration::from_secs(30);
/// A write that the source authorized just before the fence can reach its log later. Producers are not held during this time.
const FENCE_GRACE: Duration = Duration::from_secs(1);
const TASK: &str = "promotion";
const CANCELLED: &str = "cancelled change";

/// Promotes and reverts the topics of one link.
pub(crate) struct Transitions {
    pub(crate) context: Arc<Context>,
    pub(crate) reporter: Arc<Reporter>,
}

pub(crate) async fn run(transitions: Arc<Transitions>) {
    let mut images = transitions.context.broker.parts.metadata.changes();
    let mut attempts = BTreeMap::new();
    loop {
        let image = images.borrow_and_update().clone();
        let is_changing = |(_, link): &Linked<'_>| match link.state {
            LinkState::Following => link.fenced,
            LinkState::FailingOver | LinkState::Demoting => false,
            state => !state.is_writable(),
        };
        let topics: Vec<_> = image.linked_topics(&transitions.context.name).filter(is_changing).collect();
        if topics.is_empty() || !transitions.context.broker.supervises(&image) {
            transitions.context.report(TASK, Ok(()));
            attempts.clear();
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
        let result =
            Round { transitions: &transitions, image: &image, attempts: &mut attempts }.run(&topics).await;
        let has_changed = transitions.context.broker.image().changed().topics != image.changed().topics;
        let holds = topics.iter().any(|(_, link)| !link.state.forwards());
        let pause = if result.is_ok() && holds { SHORT_PAUSE } else { LONG_PAUSE };
        if result.is_err() {
            transitions.context.source.refresh();
        }
        transitions.context.report(TASK, result);
        if !has_changed {
            sleep(pause).await;
        }
    }
}

/// What this broker has seen of a topic's promotion or revert.
struct Attempt {
    began: Instant,
    is_promotion: bool,
    /// The entry of the topic's current state, and when it was first seen.
    since: LogIndex,
    entered: Instant,
    /// Since when every broker of the source has had the fence.
    fenced: Option<Instant>,
    waits_for: Wait,
}

impl Attempt {
    fn new(link: &TopicLink) -> Self {
        let (now, is_promotion) = (Instant::now(), link.state.follows());
        Self {
            began: now,
            is_promotion,
            since: link.since,
            entered: now,
            fenced: None,
            waits_for: Wait::Source,
        }
    }
}

struct Round<'a> {
    transitions: &'a Transitions,
    image: &'a Image,
    attempts: &'a mut BTreeMap<TopicId, Attempt>,
}

fn names<'a>(topics: &[Linked<'a>]) -> Vec<&'a str> {
    topics.iter().map(|(topic, _)| &*topic.name).collect()
}

fn facts<'a>((topic, link): Linked<'a>, view: &'a View, progress: &'a Progress) -> Facts<'a> {
    Facts {
        link,
        source: view.topics.get(&*topic.name),
        partitions: progress.of(topic).map(|(_, report)| report).collect(),
        is_forwarding: progress.forwarding.contains(&topic.id),
    }
}

impl Round<'_> {
    async fn run(mut self, topics: &[Linked<'_>]) -> Result<()> {
        let (following, changing): (Vec<Linked<'_>>, Vec<_>) =
            topics.iter().partition(|it| it.1.state == LinkState::Following);
        self.observe(&changing);
        if self.retreat(&changing).await? {
            return Ok(());
        }
        let (fencing, held): (Vec<Linked<'_>>, Vec<_>) =
            changing.iter().partition(|it| it.1.state == LinkState::Fencing);
        // Each part continues if another one fails.
        let results = [
            within(2 * QUERY_LIMIT, self.complete(&held)).await,
            within(2 * QUERY_LIMIT, self.fence(fencing)).await,
            within(2 * QUERY_LIMIT, self.unfence(&following)).await,
        ];
        results.into_iter().collect()
    }

    /// Keeps one attempt for each of these topics.
    fn observe(&mut self, topics: &[Linked<'_>]) {
        let mut earlier = std::mem::take(self.attempts);
        for (topic, link) in topics {
            let attempt = match earlier.remove(&topic.id).filter(|it| it.is_promotion == link.state.follows())
            {
                Some(known) if known.since == link.since => known,
                Some(Attempt { began, waits_for, .. }) => Attempt { began, waits_for, ..Attempt::new(link) },
                None => {
                    self.transitions.context.report(CANCELLED, Ok(()));
                    Attempt::new(link)
                }
            };
            self.attempts.insert(topic.id, attempt);
        }
    }

    fn attempt(&mut self, (topic, _): Linked<'_>) -> &mut Attempt {
        self.attempts.get_mut(&topic.id).expect("the round has observed the topic")
    }

    async fn advance(&self, steps: Vec<TopicStep>) -> Result<()> {
        let Some(first) = steps.first() else { return Ok(()) };
        let (topics, state) = (steps.len(), first.to);
        self.transitions.context.change(LinkChange::Advance(steps)).await?;
        info!(
            link = &*self.transitions.context.name,
            topics,
            ?state,
            "linked topics have changed their state"
        );
        Ok(())
    }

    async fn gather(&self, topics: &[Linked<'_>]) -> Result<Progress> {
        let progress = self
            .transitions
            .reporter
            .gather(Some(topics.iter().map(|(topic, _)| topic.id).collect()), self.image)
            .await;
        match progress.silent.first() {
            Some((node, reason)) => {
                Err(other(format!("broker {node} does not report its progress: {reason}")))
            }
            None => Ok(progress),
        }
    }

    /// Locks other producers out of the source, and then holds the moved ones.
    async fn fence(&mut self, mut topics: Vec<Linked<'_>>) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let view = self.transitions.context.view()?;
        let fenced = fence::raise(&view, &names(&topics)).await?;
        topics.retain(|topic| {
            let is_fenced = fenced.as_ref().is_none_or(|fenced| fenced.contains(&*topic.0.name));
            let since = &mut self.attempt(*topic).fenced;
            *since = is_fenced.then(|| since.unwrap_or_else(Instant::now));
            is_fenced
        });
        if fenced.is_some() && self.cancel_if_locked_out(&view, &topics).await? {
            return Ok(());
        }
        topics.retain(|topic| self.attempt(*topic).fenced.is_some_and(|at| at.elapsed() > FENCE_GRACE));
        if topics.is_empty() {
            return Ok(());
        }
        // A partition that the source has gained since the last view may have records.
        let view = View::read(view.client.clone()).await?;
        let unfinished = fence::awaiting_markers(&view.client).await?;
        let (progress, mut steps) = (self.gather(&topics).await?, Vec::new());
        for topic in topics {
            match facts(topic, &view, &progress).may_drain(unfinished.contains(&*topic.0.name)) {
                Ok(()) => steps.push(step(topic, LinkState::Draining)),
                Err(wait) => self.attempt(topic).waits_for = wait,
            }
        }
        self.advance(steps).await
    }

    /// The source can only be kept current by a user to whom the fence does not apply.
    async fn cancel_if_locked_out(&self, view: &View, topics: &[Linked<'_>]) -> Result<bool> {
        let kept: Vec<_> = topics.iter().copied().filter(|(_, link)| link.keeps_current).collect();
        if kept.is_empty()
            || fence::denied(&view.client, &names(&kept), &[AclOperation::Write]).await?.is_empty()
        {
            return Ok(false);
        }
        self.report_cancelled(ErrorKind::Cancelled.error(fence::NO_SUPER_USER));
        self.advance(kept.into_iter().map(|topic| step(topic, LinkState::Following)).collect())
            .await
            .map(|()| true)
    }

    /// Hands over the topics whose logs end at the same offsets on both clusters.
    async fn complete(&mut self, topics: &[Linked<'_>]) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let (view, progress) = (self.transitions.context.view()?, self.gather(topics).await?);
        let quiet = topics.iter().filter(|topic| facts(**topic, &view, &progress).final_ends().is_ok());
        let places = quiet.flat_map(|(topic, _)| {
            (0..topic.partition_count).map(|index| TopicPartition::new(&*topic.name, index))
        });
        let places: Vec<_> = places.collect();
        let confirmation = view.confirm_leaders(places.iter().map(|place| &*place.topic).collect());
        let (source_ends, confirmation) = join(view.settled_ends(&places), confirmation).await;
        let source_ends = if confirmation.is_ok() { source_ends } else { BTreeMap::new() };
        let mut steps = Vec::new();
        for &topic in topics {
            let source_end =
                |index| source_ends.get(&TopicPartition::new(&*topic.0.name, index))?.clone().ok();
            match facts(topic, &view, &progress).hand_over(source_end) {
                Ok((to, ends)) => steps.push(TopicStep { ends, ..step(topic, to) }),
                Err(wait) => self.attempt(topic).waits_for = wait,
            }
        }
        self.advance(steps).await?;
        confirmation?;
        source_ends.into_iter().try_for_each(|(place, end)| end.map(drop).map_err(|error| error.about(place)))
    }

    /// Takes back the changes that cannot succeed or have taken too long. Returns whether there were any.
    async fn retreat(&self, topics: &[Linked<'_>]) -> Result<bool> {
        let (mut steps, mut reasons) = (Vec::new(), Vec::new());
        for &(topic, link) in topics {
            let Attempt { began, entered, waits_for, .. } = self.attempts[&topic.id];
            let Some(to) = decide::retreat(link, entered.elapsed(), began.elapsed()) else { continue };
            steps.push(step((topic, link), to));
            if to != LinkState::Fencing {
                let cause = if link.stopped.is_empty() { waits_for } else { Wait::Stopped };
                let subject = format!("topic '{}', after {} s", topic.name, began.elapsed().as_secs());
                reasons.push(ErrorKind::Cancelled.error(cause).about(subject));
            }
        }
        if let Err(reason) = LinkError::join(reasons) {
            self.report_cancelled(reason);
        }
        let has_steps = !steps.is_empty();
        self.advance(steps).await.map(|()| has_steps)
    }

    fn report_cancelled(&self, reason: LinkError) {
        self.transitions.context.failures.report_for(CANCELLED, reason, CANCELLED_TIME);
    }

    /// Lets producers write to the source again, after a revert or a cancelled promotion.
    async fn unfence(&self, topics: &[Linked<'_>]) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let view = self.transitions.context.view()?;
        fence::lift(&view.client, &names(topics)).await?;
        let fenced = fence::of_brokers(&view).await?;
        let open = topics.iter().filter(|(topic, _)| !fenced.iter().any(|it| it.contains(&*topic.name)));
        let open: Vec<_> = open.map(|(topic, link)| (topic.id, link.since)).collect();
        if open.is_empty() {
            Ok(())
        } else {
            self.transitions.context.change(LinkChange::Unfenced(open)).await
        }
    }
}
