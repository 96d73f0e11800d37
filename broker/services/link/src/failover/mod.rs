//! Makes copies writable without their source.
//!
//! 1. The topics enter [`LinkState::FailingOver`], in which their logs do not change.
//! 2. One broker collects the ends of the logs, the positions and the transactions, and decides where each log continues. A dry run
//!    performs only this step.
//! 3. The coordinators limit the positions.
//! 4. The image records the offsets. Each leader then skips to its offset and aborts the open transactions, as after a restore.
//!
//! Any broker can repeat the steps until the last one is committed.

pub(crate) mod old_primary;
mod report;
pub(crate) mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Failover, Image, Level, LinkChange, LinkState, LinkStop, SwitchStage};
use tokio::time::{sleep, timeout};
use tracing::warn;

pub use self::report::MAX_OFFSET_GAP;
use self::survey::Query;
use crate::context::Context;
use crate::failures::FAILOVER;
use crate::groups::LinkedGroups;
use crate::progress::Reporter;
use crate::reply::{FailoverReport, PartitionLoss, Reply, reply};
use crate::text::listed;
use crate::topics::{Linked, failing, is_first_copy, step, uncopied};
use crate::view::{connect, within};
use crate::{ErrorKind, Key, Result, fence, other};

/// How long a command waits for the brokers. Its client waits for 30 s.
const COMMAND_LIMIT: Duration = Duration::from_secs(20);
const PROBE_LIMIT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The first broker leaves a failover to its command for this time, because only the command can print the report.
const TAKEOVER_PAUSE: Duration = Duration::from_secs(5);
/// The tolerated difference between the clocks of two brokers.
const CLOCK_ERROR_MS: i64 = 1_000;

/// A metadata command takes no further topic when it has this many topics or partitions.
const ENTRIES_PER_COMMAND: usize = 20_000;

const LEVEL_ADVICE: &str =
    "need aquifer.version 12; upgrade all nodes, and run `aquifer feature upgrade --all`";

const REUSED_OFFSETS: &str = "the source may have acknowledged records that this cluster has never learned of, and new records get their \
    offsets. If applications store offsets outside Kafka, or keep running, set --offset-gap to more than the busiest partition can have lost";

/// Performs the failovers of one link.
pub(crate) struct Failovers {
    pub(crate) context: Arc<Context>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) groups: Arc<LinkedGroups>,
}

pub(crate) fn check_level(image: &Image) -> Result<()> {
    if image.level() >= Level::FAILOVER {
        Ok(())
    } else {
        Err(other(format!("standby links and failovers {LEVEL_ADVICE}")))
    }
}

/// The commands that make these partitions writable.
fn completions(partitions: &BTreeMap<Key, PartitionLoss>) -> Vec<LinkChange> {
    let (mut commands, mut command) = (BTreeMap::<_, BTreeMap<_, Vec<_>>>::new(), 0);
    for (position, (&(topic, index), it)) in partitions.iter().enumerate() {
        if index == 0 {
            command = position / ENTRIES_PER_COMMAND;
        }
        commands.entry(command).or_default().entry(topic).or_default().push((it.copied_end, it.next_offset));
    }
    commands.into_values().map(|topics| LinkChange::CompleteFailover(Vec::from_iter(topics))).collect()
}

/// Completes the failovers whose commands were interrupted.
pub(crate) async fn run(failovers: Arc<Failovers>) {
    let mut was_due = false;
    loop {
        sleep(TAKEOVER_PAUSE).await;
        let image = failovers.context.broker.image();
        let is_due = failovers.context.broker.supervises(&image)
            && !failing(&image, &failovers.context.name).is_empty();
        drop(image);
        failovers.context.report(
            FAILOVER,
            if was_due && is_due { failovers.complete_failover().await.map(drop) } else { Ok(()) },
        );
        was_due = is_due;
    }
}

/// Repeats a step that fails while partitions move or load.
async fn retry_while_moving<T, F: Future<Output = Result<T>>>(step: impl Fn() -> F) -> Result<T> {
    let mut failure = other("the brokers do not respond");
    let attempts = async {
        loop {
            match Box::pin(step()).await {
                Ok(done) => return done,
                Err(error) => failure = error,
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    let done = timeout(COMMAND_LIMIT, attempts).await;
    done.map_err(|_| {
        other(format!("{failure}; see `aquifer cluster status`, and delete a topic that cannot be recovered"))
    })
}

impl Failovers {
    /// Replaces the source for the whole link.
    pub(crate) async fn fail_over(&self, offset_gap: i64, force: bool, dry_run: bool) -> Result<Reply> {
        let image = self.context.broker.image();
        check_level(&image)?;
        if !(0..=MAX_OFFSET_GAP).contains(&offset_gap) {
            return Err(other(format!("the offset gap must be between 0 and {MAX_OFFSET_GAP}")));
        }
        let (link, mut warnings) = (self.context.link(&image)?, Vec::new());
        let offset_gap = match link.failover.map(|it| it.offset_gap) {
            Some(chosen) if ![0, chosen].contains(&offset_gap) => {
                return Err(other(format!(
                    "the link has already failed over with an offset gap of {chosen}"
                )));
            }
            chosen => chosen.unwrap_or(offset_gap),
        };
        if link.failover.is_none()
            && !force
            && let Some(sign) = self.evidence_of_live_source().await
        {
            let planned = if link.settings.standby { "switch" } else { "promote" };
            let reason = format!(
                "{sign}. A failover would stop its producers; `aquifer link {planned}` loses no records. To fail over \
                 nevertheless, add --force"
            );
            if !dry_run {
                return Err(other(reason));
            }
            warnings.push(reason);
        }
        warnings.extend(fence::leftover(&image, link).map(String::from));
        let missing =
            self.context.view().map(|view| listed(uncopied(&image, link, &view))).unwrap_or_default();
        warnings.extend(
            (!missing.is_empty())
                .then(|| format!("these selected topics of the source have no copy: {missing}")),
        );
        let topics: Vec<_> = image
            .linked_topics(&self.context.name)
            .filter(|(_, it)| it.state != LinkState::Promoted)
            .collect();
        if offset_gap == 0 && topics.iter().any(|(_, it)| it.state.follows()) {
            warnings.push(REUSED_OFFSETS.to_owned());
        }
        if link.switch_stage() == Some(SwitchStage::Demoting) {
            warnings.push(
                "the other cluster may have completed the switch, and may have accepted records since"
                    .to_owned(),
            );
        }
        let kept = listed(topics.iter().filter(|(_, it)| it.state.returns()).map(|(topic, _)| &topic.name));
        warnings.extend(
            (!kept.is_empty()).then(|| {
                format!("after a failover, these promoted topics can no longer be reverted: {kept}")
            }),
        );
        let failover = if dry_run {
            retry_while_moving(|| self.preview(offset_gap)).await?
        } else {
            let at_ms = self.context.broker.now_ms();
            self.context
                .change(LinkChange::BeginFailover(Failover { at_ms, offset_gap, is_source_fenced: false }))
                .await?;
            self.await_failover().await?
        };
        Ok(Reply { failover, ..reply(&topics, warnings) })
    }

    /// Repairs those of the topics that are about to be detached without a promotion. The source is not fenced.
    pub(crate) async fn repair(&self, topics: &[Linked<'_>]) -> Result<Reply> {
        let following = || topics.iter().filter(|(_, it)| it.state.follows());
        if following().next().is_none() {
            return Ok(reply(topics, Vec::new()));
        }
        if self.context.broker.image().level() < Level::FAILOVER {
            let warning = format!(
                "abort the open transactions with `aquifer transaction abort`, reset the groups that are beyond the copy, and restart \
                 the producers. Automatic repairs {LEVEL_ADVICE}"
            );
            return Ok(reply(topics, vec![warning]));
        }
        let steps = following()
            .filter(|(_, it)| it.state != LinkState::FailingOver)
            .map(|it| step(*it, LinkState::FailingOver));
        for steps in Vec::from_iter(steps).chunks(ENTRIES_PER_COMMAND) {
            self.context.change(LinkChange::Advance(steps.to_vec())).await?;
        }
        Ok(Reply { failover: self.await_failover().await?, ..reply(topics, Vec::new()) })
    }

    /// Why the source may still be running. A rejected login, for example, does not show that it is lost.
    async fn evidence_of_live_source(&self) -> Option<String> {
        let probe = async {
            Ok(connect(self.context.broker.source_config(&self.context.name)?.0)?.metadata(Some(&[])).await?)
        };
        let error = within(PROBE_LIMIT, Box::pin(probe)).await.err();
        let known = self.context.failures.of_connection();
        match error.iter().chain(&known).find(|error| error.kind != ErrorKind::Unreachable) {
            Some(error) => Some(format!("the source may still be running: {error}")),
            None => error.is_none().then(|| "the source still responds".to_owned()),
        }
    }

    async fn preview(&self, offset_gap: i64) -> Result<Option<FailoverReport>> {
        let image = self.context.broker.image();
        let topics: Vec<_> =
            image.linked_topics(&self.context.name).filter(|(_, it)| it.state.follows()).collect();
        Ok(if topics.is_empty() { None } else { Some(self.plan(&image, &topics, offset_gap).await?.0) })
    }

    async fn await_failover(&self) -> Result<Option<FailoverReport>> {
        let completed = retry_while_moving(|| self.complete_failover()).await;
        completed.map_err(|error| {
            error.about(
                "the topics are not writable yet; the brokers keep trying, and you can repeat the command",
            )
        })
    }

    /// `None` if no topic is failing over.
    async fn complete_failover(&self) -> Result<Option<FailoverReport>> {
        let image = self.context.broker.image();
        let topics = failing(&image, &self.context.name);
        if topics.is_empty() {
            return Ok(None);
        }
        let offset_gap = self.context.link(&image)?.failover.map_or(0, |it| it.offset_gap);
        let (report, partitions) = self.plan(&image, &topics, offset_gap).await?;
        let (starts, ends) =
            partitions.iter().map(|(key, it)| ((*key, it.start_offset), (*key, it.next_offset))).unzip();
        self.survey(Query { ends, starts: Some(starts), since_ms: i64::MAX }).await?;
        for change in completions(&partitions) {
            self.context.change(change).await?;
        }
        let producers = listed(report.transactions.iter().map(|it| it.producer_id));
        let (topics, positions_ahead) = (topics.len(), report.groups.len());
        warn!(
            link = &*self.context.name,
            topics, report.complete_ms, positions_ahead, producers, "linked topics have failed over"
        );
        Ok(Some(report))
    }

    async fn plan(
        &self,
        image: &Image,
        topics: &[Linked<'_>],
        offset_gap: i64,
    ) -> Result<(FailoverReport, BTreeMap<Key, PartitionLoss>)> {
        let progress =
            self.reporter.gather(Some(topics.iter().map(|(topic, _)| topic.id).collect()), image).await;
        let (mut partitions, mut complete_ms) = (BTreeMap::new(), self.context.broker.now_ms());
        let mut incomplete_topics = BTreeSet::new();
        for (topic, link) in topics {
            for (partition, found) in progress.of(topic) {
                let is_final = link.state == LinkState::FailingOver;
                let found = found.filter(|it| !is_final || (it.state == Some(link.state) && it.is_durable));
                let found = found.ok_or_else(|| {
                    other(format!("no leader reports the end of {}-{partition}", topic.name))
                })?;
                let is_unfinished =
                    is_first_copy(link) && found.complete_ms.is_none_or(|it| it == link.synced_ms);
                if is_unfinished || !link.stopped.is_empty() {
                    incomplete_topics.insert(topic.name.to_string());
                }
                if link.stopped.get(&partition) != Some(&LinkStop::Deleted) {
                    complete_ms = complete_ms.min(found.complete_ms.unwrap_or(link.synced_ms));
                }
                let (copied_end, source_end) = (found.end, found.source_end.max(found.announced_end));
                let loss = PartitionLoss {
                    topic: topic.name.to_string(),
                    partition,
                    start_offset: found.start.max(found.source_start.min(copied_end)),
                    copied_end,
                    source_end,
                    next_offset: copied_end,
                };
                partitions.insert((topic.id, partition), loss);
            }
        }
        let ends = partitions.iter().map(|(key, it)| (*key, it.copied_end)).collect();
        let survey =
            self.survey(Query { ends, starts: None, since_ms: complete_ms - CLOCK_ERROR_MS }).await?;
        let report = report::decide(&mut partitions, &survey, offset_gap);
        Ok((FailoverReport { complete_ms, incomplete_topics, ..report }, partitions))
    }
}

#[cfg(test)]
mod tests {
    use aquifer_image::{ChangeLink, MAX_COMMAND_BYTES, encode_command};
    use aquifer_runtime::Random;
    use aquifer_types::TopicId;

    use super::*;

    #[test]
    fn the_largest_topics_fail_over_in_commands_that_the_quorum_accepts() {
        let (random, loss) = (
            Random::seeded(1),
            PartitionLoss { copied_end: 1 << 40, next_offset: 1 << 41, ..Default::default() },
        );
        let keys = (0..3)
            .map(|_| TopicId(random.uuid()))
            .flat_map(|topic| (0..100_000).map(move |index| (topic, index)));
        let changes = completions(&keys.map(|key| (key, loss.clone())).collect());
        assert_eq!(changes.len(), 3);
        for change in changes {
            assert!(
                encode_command(&ChangeLink { name: "main".to_owned(), change }.into()).len()
                    < MAX_COMMAND_BYTES
            );
        }
    }
}
