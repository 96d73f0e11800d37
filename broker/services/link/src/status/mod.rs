//! The status of a link: its topics, groups and problems, and the operator's next step.

mod next_step;
mod switch;

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Failover, Image, Link, LinkSettings, LinkState, LinkStop, Switch, Topic, TopicLink};
use serde::{Deserialize, Serialize};

use crate::groups::{GroupState, GroupStatus};
use crate::problem::{Problem, explain};
use crate::progress::{Progress, Reporter};
use crate::text::listed;
use crate::topics::{check_clashes, clashes, is_first_copy, needs_source, pending};
use crate::writers::Writer;
use crate::{ErrorKind, LinkError, Result, fence};

/// A producer that has written to the source within this time still counts as using it.
pub(crate) const QUIET_MS: i64 = 30_000;
/// Producers whose last write is older are [`TopicStatus::earlier_writers`].
const RECENT_MS: i64 = 3_600_000;
/// A transaction that has been open for this time keeps a promotion from beginning.
pub(crate) const LASTING_MS: i64 = 2_000;
/// By default, Kafka has aborted every transaction after this time.
const HANGING_MS: i64 = 16 * 60_000;
/// A source that is kept current has a problem if it has lacked a record for this time.
pub(crate) const BEHIND_SECONDS: u64 = 10;
/// A standby has a problem if it may lack older records than this. The failure of one broker on either side takes less time.
pub(crate) const STANDBY_BEHIND_SECONDS: u64 = 30;
pub(crate) const END_TRANSACTIONS: &str = "wait until they time out, or end them on the source with `aquifer transaction terminate`; \
    `aquifer transaction find-hanging` finds those that never time out";
/// The status of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// Its name.
    pub name: String,
    /// The cluster id of its source.
    pub source: String,
    /// What it copies.
    pub settings: LinkSettings,
    /// Its failover, if it has had one.
    #[serde(default)]
    pub failover: Option<Failover>,
    /// The planned switch that is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<Switch>,
    /// Its topics, by name.
    pub topics: Vec<TopicStatus>,
    /// The number of selected topics that the link has not created yet. `None` while the source's topics are unknown.
    pub pending_topics: Option<usize>,
    /// The selected topics of the source that are not copied, because this cluster has other topics of their names.
    #[serde(default)]
    pub clashing_topics: Vec<String>,
    /// The topics that were promoted or detached, and are never copied again. Aquifer 0.4 does not report them.
    #[serde(default)]
    pub skipped_topics: Option<BTreeSet<String>>,
    /// The selected groups of the source, and the groups that have moved, by id.
    pub groups: Vec<GroupStatus>,
    /// What needs the operator's attention.
    pub problems: Vec<Problem>,
    /// The ACLs, quotas, group configs and users that differ from the source's, and that the link leaves alone.
    #[serde(default)]
    pub notices: Vec<String>,
    /// What the operator should do next.
    pub next_step: String,
    /// The broker's time.
    pub now_ms: i64,
}

/// A linked topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// Its name.
    pub topic: String,
    /// Its state.
    pub state: LinkState,
    /// Its number of partitions.
    pub partitions: i32,
    /// The offsets between the start and the end of its partitions, on the cluster that is ahead.
    pub offsets: u64,
    /// The offsets that the other cluster lacks. `None` while a partition has not reported, or the source does not respond.
    pub lag: Option<u64>,
    /// The time since the copy last had all records of the source. `None` if it is unknown, or the topic is promoted.
    #[serde(default)]
    pub lag_seconds: Option<u64>,
    /// Whether it was promoted without the source.
    #[serde(default)]
    pub failed_over: bool,
    /// Whether the copy of every partition has reached the source's end within the last seconds.
    pub is_current: bool,
    /// The number of partitions that the link has stopped working on.
    pub stopped: usize,
    /// Why the last attempt of one of its partitions has failed.
    pub failure: Option<String>,
    /// Whether the link denies other producers to write to the source, if the source has an authorizer.
    pub fenced: bool,
    /// The producers that have written to the source directly within the last hour.
    pub writers: Vec<Writer>,
    /// The other known producers that have written to the source directly.
    #[serde(default)]
    pub earlier_writers: Vec<Writer>,
    /// For how long the producers have been incomplete, because the source has not answered a forwarded batch.
    #[serde(skip)]
    pub(crate) undecided_ms: i64,
    /// The producers that have open transactions.
    pub open_transactions: Vec<i64>,
    /// For how long the link has seen the oldest of these transactions.
    #[serde(default)]
    pub open_ms: i64,
    /// For how long the source has lacked a committed record, while it is kept current.
    #[serde(default)]
    pub return_lag_seconds: u64,
    /// The end of each partition at the first promotion, if there was one. Later batches differ between the clusters.
    pub identical_ends: Vec<i64>,
    /// The end of each copy at the last promotion, or at the failover.
    #[serde(default)]
    pub promoted_ends: Vec<i64>,
}

/// Collects the status of a link from all brokers.
pub(crate) async fn collect(reporter: &Reporter) -> Result<LinkStatus> {
    let context = &reporter.context;
    let image = context.broker.image();
    let (link, mut progress) = (context.link(&image)?, reporter.gather(None, &image).await);
    let view = context.view().ok();
    let pending_topics = view.as_ref().map(|view| pending(&image, link, view));
    let clashing_topics = view.as_ref().map(|view| clashes(&image, link, view)).unwrap_or_default();
    // The clashes of the last round may be outdated, and a clash also matters when all other topics are promoted.
    progress.failures.retain(|(_, error), _| error.kind != ErrorKind::NameClash);
    let mut problems =
        task_problems(&progress, needs_source(&image, &context.name) || pending_topics > Some(0));
    problems.extend(check_clashes(&clashing_topics).err().map(|it| Problem::of("topics".to_owned(), &it)));
    let mut failures = BTreeMap::<LinkError, Vec<String>>::new();
    let mut topics = Vec::new();
    for (topic, linked) in image.linked_topics(&context.name) {
        topics.push(topic_status(topic, linked, &progress, context.broker.now_ms()));
        let on_source = view.as_ref().and_then(|view| view.topics.get(&*topic.name));
        let is_on_source = on_source.is_some_and(|it| !it.replaces(linked.source_id));
        problems.extend(stop_problems(link, topic, linked, is_on_source));
        for (index, report) in progress.of(topic).filter(|it| {
            !matches!(linked.state, LinkState::Promoted | LinkState::FailingOver)
                && !linked.stopped.contains_key(&it.0)
        }) {
            if let Some(reason) = report.and_then(|it| Some(it.failure_kind.error(it.failure.as_ref()?))) {
                failures.entry(reason).or_default().push(format!("{}-{index}", topic.name));
            }
        }
    }
    problems.extend(failures.into_iter().map(|(error, places)| Problem::of(listed(places), &error)));
    problems.extend(delay_problems(&topics));
    problems.extend(standby_problem(link, &image, &topics));
    problems.extend(fence::leftover(&image, link).filter(|_| link.settings.standby));
    progress.groups.sort_by(|one, other| one.group.cmp(&other.group));
    progress.groups.dedup_by(|one, other| one.group == other.group);
    problems.extend(group_problems(&progress.groups, needs_source(&image, &context.name)));
    // Every task, partition and group reports a source that is down.
    let mut causes = BTreeSet::new();
    problems.retain(|it| it.remedy != ErrorKind::Unreachable.remedy() || causes.insert(it.cause.clone()));
    let mut status = LinkStatus {
        name: link.name.to_string(),
        source: link.source.clone(),
        settings: link.settings.clone(),
        failover: link.failover,
        switch: link.switch,
        topics,
        pending_topics,
        clashing_topics,
        skipped_topics: Some(link.skipped.iter().cloned().collect()),
        groups: progress.groups,
        problems,
        notices: Vec::from_iter(progress.notices),
        next_step: String::new(),
        now_ms: context.broker.now_ms(),
    };
    status.next_step = status.next_step();
    Ok(status)
}

fn task_problems(progress: &Progress, needs_source: bool) -> Vec<Problem> {
    let silent = progress.silent.iter().map(|(node, reason)| Problem {
        subject: format!("broker {node}"),
        cause: format!("the broker does not report its progress: {reason}"),
        remedy: "check the broker with `aquifer cluster status`".to_owned(),
    });
    let failed = progress.failures.iter().filter(|_| needs_source).map(|((task, error), nodes)| {
        Problem::of(format!("{task} (this cluster's broker {})", listed(nodes)), error)
    });
    silent.chain(failed).collect()
}

fn delay_problems(topics: &[TopicStatus]) -> Vec<Problem> {
    let hanging = topics
        .iter()
        .filter(|it| it.state.follows() && it.is_current && it.has_hanging_transaction())
        .map(|topic| Problem {
            subject: "transactions on the source".to_owned(),
            cause: format!("{}, for at least {} min", topic.describe_transactions(), topic.open_ms / 60_000),
            remedy: END_TRANSACTIONS.to_owned(),
        });
    let behind =
        || topics.iter().filter(|it| it.return_lag_seconds >= BEHIND_SECONDS && it.failure.is_none());
    let behind = behind().map(|it| it.return_lag_seconds).max().map(|seconds| Problem {
        subject: listed(behind().map(|it| &it.topic)),
        cause: format!("the source is {seconds} s behind, and retention and compaction wait for it"),
        remedy: "check that every broker of the source responds; commit transactions less often, because each one costs a partition \
            up to two round trips to the source; raise the quota of the link's user; or give up the way back with \
            `aquifer link detach`".to_owned(),
    });
    hanging.chain(behind).collect()
}

/// A first copy is expected to be behind.
fn standby_problem(link: &Link, image: &Image, topics: &[TopicStatus]) -> Option<Problem> {
    let was_current = |name| {
        image.topic_by_name(name).and_then(|it| it.link.as_deref()).is_some_and(|it| !is_first_copy(it))
    };
    let behind = topics.iter().filter(|it| {
        it.lag_seconds >= Some(STANDBY_BEHIND_SECONDS) && it.stopped == 0 && was_current(&it.topic)
    });
    let seconds = behind
        .clone()
        .filter_map(|it| it.lag_seconds)
        .max()
        .filter(|_| link.settings.standby && link.failover.is_none())?;
    Some(Problem {
        subject: listed(behind.map(|it| &it.topic)),
        cause: format!("a failover could lose the records of the last {seconds} s"),
        remedy: "resolve any other problem; then check the link's --rate, the network, and the quotas of the link's user".to_owned(),
    })
}

/// One problem for each kind of stop in the topic.
fn stop_problems(link: &Link, topic: &Topic, linked: &TopicLink, is_on_source: bool) -> Vec<Problem> {
    let mut kinds: Vec<(LinkStop, Vec<String>)> = Vec::new();
    for (index, stop) in &linked.stopped {
        let place = format!("{}-{index}", topic.name);
        match kinds
            .iter_mut()
            .find(|(first, _)| std::mem::discriminant(first) == std::mem::discriminant(stop))
        {
            Some((_, places)) => places.push(place),
            None => kinds.push((*stop, vec![place])),
        }
    }
    let problem = |(stop, places): (LinkStop, Vec<String>)| {
        let (mut cause, remedy) = explain(&link.name, &topic.name, stop, is_on_source);
        if places.len() > 1
            && matches!(stop, LinkStop::Truncated(_) | LinkStop::Outrun(..) | LinkStop::Diverged(_))
        {
            cause += &format!(" (the offsets are those of {})", places[0]);
        }
        Problem { subject: listed(places), cause, remedy }
    };
    kinds.into_iter().map(problem).collect()
}

fn group_problems(groups: &[GroupStatus], needs_source: bool) -> Vec<Problem> {
    let mut by_cause = BTreeMap::<(&str, &str), Vec<&str>>::new();
    for group in groups {
        let on_both = (
            "the group has moved here and also has members on the source, which repeat its work or receive no new records",
            "stop the members on the source; if the group is to return and none of its topics is finally promoted, stop those here",
        );
        let problem = (group.state == GroupState::OnBoth).then_some(on_both);
        if let Some(problem) = problem.or(group
            .failure
            .as_deref()
            .filter(|_| needs_source)
            .map(|reason| (reason, group.failure_kind.unwrap_or_default().remedy())))
        {
            by_cause.entry(problem).or_default().push(&group.group);
        }
    }
    let problem = |((cause, remedy), groups): ((&str, &str), Vec<&str>)| Problem {
        subject: format!("group {}", listed(groups)),
        cause: cause.to_owned(),
        remedy: remedy.to_owned(),
    };
    by_cause.into_iter().map(problem).collect()
}

fn topic_status(topic: &Topic, link: &TopicLink, progress: &Progress, now_ms: i64) -> TopicStatus {
    let reports = || progress.of(topic).filter_map(|(_, report)| report);
    let mut writers = BTreeMap::new();
    for writer in reports().flat_map(|it| &it.writers) {
        let last_write_ms = writers.entry(writer.producer_id).or_insert(writer.last_write_ms);
        *last_write_ms = writer.last_write_ms.max(*last_write_ms);
    }
    let mut writers: Vec<_> = writers
        .into_iter()
        .map(|(producer_id, last_write_ms)| Writer { producer_id, last_write_ms })
        .collect();
    writers.sort_by_key(|writer| -writer.last_write_ms);
    let (writers, earlier_writers) =
        writers.into_iter().partition(|it| now_ms - it.last_write_ms <= RECENT_MS);
    let mut open_transactions: Vec<_> = reports().filter_map(|it| it.open_producer).collect();
    open_transactions.sort_unstable();
    open_transactions.dedup();
    let offsets = reports().map(|it| it.end.max(it.source_end.unwrap_or(0)) - it.start.max(it.source_start));
    TopicStatus {
        topic: topic.name.to_string(),
        state: link.state,
        partitions: topic.partition_count,
        offsets: offsets.map(|offsets| offsets.max(0).unsigned_abs()).sum(),
        lag: progress.of(topic).map(|(_, report)| report?.confirmed_lag(now_ms)).sum(),
        lag_seconds: progress
            .of(topic)
            .try_fold(0, |most, (_, report)| Some(report?.lag_seconds(now_ms)?.max(most))),
        failed_over: !topic.failover_offsets.is_empty(),
        is_current: progress.of(topic).all(|(_, report)| report.is_some_and(|it| it.is_current)),
        stopped: link.stopped.len(),
        failure: reports().find_map(|it| it.failure.clone()),
        fenced: link.fenced,
        writers,
        earlier_writers,
        undecided_ms: reports().map(|it| it.undecided_ms).max().unwrap_or(0),
        open_transactions,
        open_ms: reports().map(|it| it.open_ms).max().unwrap_or(0),
        return_lag_seconds: reports().map(|it| it.return_lag_ms.unsigned_abs() / 1000).max().unwrap_or(0),
        identical_ends: link.identical_ends.clone(),
        promoted_ends: link.promoted_ends.clone(),
    }
}

impl TopicStatus {
    /// The state in words.
    pub fn describe(&self) -> &'static str {
        match self.state {
            _ if self.stopped > 0 => "stopped",
            LinkState::Following if self.is_current => "following",
            LinkState::Following => "copying",
            LinkState::Fencing | LinkState::Draining => "promoting",
            LinkState::FailingOver => "failing over",
            LinkState::Promoted if self.failed_over => "failed over",
            LinkState::Promoted => "promoted",
            LinkState::KeepingCurrent => "promoted, source kept current",
            LinkState::Reverting => "reverting",
            LinkState::Demoting => "switching",
        }
    }

    /// The producers that have written to the source directly since this time, the most recent one first.
    pub fn writers_since(&self, since_ms: i64) -> impl Iterator<Item = &Writer> {
        self.writers
            .iter()
            .chain(&self.earlier_writers)
            .filter(move |writer| writer.last_write_ms >= since_ms)
    }

    /// Whether a transaction has been open for so long that a promotion would not begin.
    pub fn has_lasting_transaction(&self) -> bool {
        !self.open_transactions.is_empty() && self.open_ms >= LASTING_MS
    }

    /// Whether a transaction should have timed out.
    pub fn has_hanging_transaction(&self) -> bool {
        !self.open_transactions.is_empty() && self.open_ms >= HANGING_MS
    }

    /// The open transactions in words.
    pub fn describe_transactions(&self) -> String {
        format!(
            "topic '{}' has open transactions of producer id {}",
            self.topic,
            listed(&self.open_transactions)
        )
    }

    /// What a promotion or a revert of the topic is waiting for. `None` if none is in progress.
    pub fn waits_for(&self) -> Option<String> {
        Some(match self.state {
            LinkState::Following if self.fenced => "the source to accept writes again".to_owned(),
            LinkState::Following | LinkState::Promoted | LinkState::KeepingCurrent => return None,
            LinkState::FailingOver => "its failover".to_owned(),
            LinkState::Demoting => "the result of the switch".to_owned(),
            _ if self.stopped > 0 => "its stopped partitions".to_owned(),
            _ if !self.open_transactions.is_empty() => {
                format!("the open transactions of producer id {}", listed(&self.open_transactions))
            }
            _ => match self.lag {
                Some(0) => "both clusters to confirm the ends of their logs".to_owned(),
                Some(lag) => format!("the copy of {lag} offsets"),
                None => "the leaders of its partitions".to_owned(),
            },
        })
    }
}

impl LinkStatus {
    /// The producers that count as still using the source.
    pub fn active_writers<'a>(&self, topic: &'a TopicStatus) -> impl Iterator<Item = &'a Writer> + use<'a> {
        topic.writers_since(self.now_ms - QUIET_MS)
    }

    /// The number of these producers. `None` if there may be some, because the copy lacks the source's newest batches.
    pub fn source_producers(&self, topic: &TopicStatus) -> Option<usize> {
        let count = self.active_writers(topic).count();
        if count == 0 && topic.lag.is_none() { None } else { Some(count) }
    }

    /// Lists the groups that have members on the source.
    pub fn groups_on_source(&self) -> String {
        let groups =
            self.groups.iter().filter(|it| matches!(it.state, GroupState::OnSource | GroupState::OnBoth));
        listed(groups.map(|it| &it.group))
    }

    /// Warnings about the groups, topics and ACLs that only the source has, for a command that ends the link of topics.
    pub fn leftovers(&self) -> Vec<String> {
        let names = self.groups_on_source();
        let stragglers = (!names.is_empty()).then(|| format!(
            "the source still has members of group {names}; without the link, they receive no records that are written to these \
             topics here, and their positions in them are not copied"
        ));
        stragglers
            .into_iter()
            .chain(check_clashes(&self.clashing_topics).err().map(String::from))
            .chain(self.notices.clone())
            .collect()
    }
}
