//! What each broker knows about a link, and how one broker collects it from all.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_groups::OFFSETS_TOPIC;
use aquifer_image::{Image, LinkState, Topic};
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Rpc, channels};
use aquifer_types::{LogIndex, NodeId, TopicId};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::context::Context;
use crate::failures::{CONNECTION, FAILOVER, FENCE, SWITCH};
use crate::forward::Forwardings;
use crate::groups::{GroupStatus, LinkedGroups};
use crate::tracked::{Tracked, TrackedPartitions};
use crate::writers::Writer;
use crate::{ErrorKind, Key, LinkError, Result, other};

pub(crate) const PROGRESS: Rpc<PackedMap<Query>, PackedMap<BrokerProgress>> =
    Rpc::on(&channels::LINK_PROGRESS);

pub(crate) const PROGRESS_LIMIT: Duration = Duration::from_secs(5);
/// A copy that reached the source's end this recently is current, although it may lack the newest records.
const CURRENT_MS: i64 = 2_000;
/// A source that responds confirms the ends of idle partitions more often than this.
const CONFIRMED_MS: i64 = 5_000;
/// After this time, a new leader that has not caught up relies on the time in the image.
const CATCH_UP_TIME: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Query {
    pub(crate) link: String,
    /// `None` also asks for the groups.
    pub(crate) topics: Option<BTreeSet<TopicId>>,
    /// The broker responds when it has applied this entry.
    pub(crate) after: LogIndex,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BrokerProgress {
    pub(crate) partitions: Vec<(Key, PartitionProgress)>,
    /// The topics with forwarded batches that the source has not answered.
    forwarding: BTreeSet<TopicId>,
    pub(crate) groups: Vec<GroupStatus>,
    #[serde(default)]
    notices: Vec<String>,
    pub(crate) failures: Vec<(String, String)>,
    /// The kind of each task's failure. Aquifer 0.4 sends no kinds.
    #[serde(default)]
    pub(crate) failure_kinds: BTreeMap<String, ErrorKind>,
    /// While the cluster is demoting: whether a transaction may still change the positions of a group.
    #[serde(default)]
    has_pending_positions: bool,
}

/// A partition as its leader reports it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartitionProgress {
    /// The state that the partition has applied.
    pub(crate) state: Option<LinkState>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) is_durable: bool,
    pub(crate) source_start: i64,
    pub(crate) source_end: Option<i64>,
    #[serde(default)]
    pub(crate) announced_end: Option<i64>,
    /// The copy has all records that the source had at this time. `None` while a new leader is finding that out.
    #[serde(default)]
    pub(crate) complete_ms: Option<i64>,
    pub(crate) is_current: bool,
    /// The producer of an open transaction.
    pub(crate) open_producer: Option<i64>,
    /// For how long the oldest open transaction has been seen.
    #[serde(default)]
    pub(crate) open_ms: i64,
    /// For how long the source has lacked a committed record, while it is kept current.
    #[serde(default)]
    pub(crate) return_lag_ms: i64,
    pub(crate) failure: Option<String>,
    #[serde(default)]
    pub(crate) failure_kind: ErrorKind,
    pub(crate) writers: Vec<Writer>,
    /// For how long `writers` has been incomplete, because the source has not answered a forwarded batch.
    #[serde(default)]
    pub(crate) undecided_ms: i64,
}

impl PartitionProgress {
    /// The age of the oldest record that the copy may lack.
    pub(crate) fn lag_seconds(&self, now_ms: i64) -> Option<u64> {
        self.complete_ms.map(|at_ms| (now_ms - at_ms).max(0).unsigned_abs() / 1000)
    }

    /// The offsets that one cluster has and the other one lacks.
    pub(crate) fn lag(&self) -> Option<u64> {
        let lag = match self.state? {
            LinkState::Promoted => 0,
            state if state.follows() => self.source_end? - self.end.max(self.source_start),
            _ => self.end - self.source_end?,
        };
        Some(lag.max(0).unsigned_abs())
    }

    /// The same, unless the copy has merely reached an end that the source has not confirmed for some time.
    pub(crate) fn confirmed_lag(&self, now_ms: i64) -> Option<u64> {
        let lag = self.lag()?;
        let is_silent = self.complete_ms.is_some_and(|at_ms| now_ms - at_ms > CONFIRMED_MS);
        let is_cut_off = self.state?.follows() && (is_silent || self.failure.is_some());
        if lag == 0 && is_cut_off { None } else { Some(lag) }
    }
}

/// The reports of all live brokers.
#[derive(Default)]
pub(crate) struct Progress {
    partitions: HashMap<Key, PartitionProgress>,
    pub(crate) forwarding: BTreeSet<TopicId>,
    pub(crate) groups: Vec<GroupStatus>,
    pub(crate) notices: BTreeSet<String>,
    /// The brokers that report each failure, by task and reason.
    pub(crate) failures: BTreeMap<(String, LinkError), Vec<NodeId>>,
    pub(crate) has_pending_positions: bool,
    /// The brokers that have not responded.
    pub(crate) silent: Vec<(NodeId, LinkError)>,
}

impl Progress {
    /// The report for each partition of a topic. A partition has none while it moves.
    pub(crate) fn of<'a>(
        &'a self,
        topic: &'a Topic,
    ) -> impl Iterator<Item = (i32, Option<&'a PartitionProgress>)> {
        (0..topic.partition_count).map(|index| (index, self.partitions.get(&(topic.id, index))))
    }

    /// The offsets of each partition, if its leader has applied `state`, all its records are durable, and no transaction is open.
    pub(crate) fn settled_offsets(&self, topic: &Topic, state: LinkState) -> Result<Vec<Range<i64>>> {
        let offsets = |(index, report): (i32, Option<&PartitionProgress>)| {
            let reason = match report.filter(|report| report.state == Some(state)) {
                None => "has no leader that reports its end".to_owned(),
                Some(PartitionProgress { open_producer: Some(producer), .. }) => {
                    format!("has an open transaction of producer id {producer}")
                }
                Some(report) if !report.is_durable => "has records that are not durable yet".to_owned(),
                Some(report) => return Ok(report.start..report.end),
            };
            Err(other(format!("partition {}-{index} {reason}", topic.name)))
        };
        self.of(topic).map(offsets).collect()
    }
}

/// Reports the progress of one link on this broker, and collects that of the others.
pub(crate) struct Reporter {
    pub(crate) context: Arc<Context>,
    pub(crate) partitions: Arc<TrackedPartitions>,
    pub(crate) forwardings: Arc<Forwardings>,
    pub(crate) groups: Arc<LinkedGroups>,
    /// The changes of the source that the link does not apply.
    pub(crate) notices: watch::Receiver<Vec<String>>,
}

impl Reporter {
    /// Collects the progress of these topics, or of the whole link, from brokers that have at least `image`.
    pub(crate) async fn gather(&self, topics: Option<BTreeSet<TopicId>>, image: &Image) -> Progress {
        let query = Query { link: self.context.name.to_string(), topics, after: image.applied() };
        // A broker that is starting has forwarded nothing yet.
        let nodes = image.brokers().filter(|broker| broker.serves()).map(|broker| broker.node);
        let mut all = Progress::default();
        for (node, report) in join_all(nodes.map(|node| self.query(node, &query))).await {
            let report = match report {
                Ok(report) => report,
                Err(reason) => {
                    all.silent.push((node, reason));
                    continue;
                }
            };
            let leads = |key: &Key| image.partition(key.0, key.1).is_some_and(|it| it.leader == Some(node));
            all.partitions.extend(report.partitions.into_iter().filter(|(key, _)| leads(key)));
            all.forwarding.extend(report.forwarding);
            all.groups.extend(report.groups);
            all.has_pending_positions |= report.has_pending_positions;
            all.notices.extend(report.notices);
            for (task, reason) in report.failures {
                let kind = report.failure_kinds.get(&task).copied().unwrap_or_default();
                all.failures.entry((task, kind.error(reason))).or_default().push(node);
            }
        }
        all
    }

    async fn query(&self, node: NodeId, query: &Query) -> (NodeId, Result<BrokerProgress>) {
        let report = match self.context.broker.peers_for(node) {
            Some(peers) => PROGRESS.call(peers, node, query, PROGRESS_LIMIT).await.map_err(other),
            None => Ok(self.progress(query.topics.as_ref())),
        };
        (node, report)
    }

    /// This broker's report of these topics, or of the whole link.
    pub(crate) fn progress(&self, topics: Option<&BTreeSet<TopicId>>) -> BrokerProgress {
        let forwarding = self.forwardings.topics();
        let is_wanted =
            |it: &Arc<Tracked>| topics.is_none_or(|ids| ids.contains(&it.key.0)) && !it.partition.is_closed();
        let tracked: Vec<_> = self.partitions.all().into_iter().filter(is_wanted).collect();
        let now_ms = self.context.broker.now_ms();
        let describe = |(task, error): (&&str, &LinkError)| {
            (((*task).to_owned(), error.to_string()), ((*task).to_owned(), error.kind))
        };
        let mut failures = self.context.failures.all();
        let follows = !self.context.following.is_cancelled();
        let has_failed_over =
            self.context.link(&self.context.broker.image()).is_ok_and(|link| link.failover.is_some());
        if has_failed_over {
            // After a failover, a source that is down is no problem. One that rejects the login cannot be fenced.
            let connection = failures.remove(CONNECTION);
            failures.extend(connection.clone().map(|error| (FENCE, error)));
            let is_down = connection.is_some_and(|error| error.kind == ErrorKind::Unreachable);
            failures.retain(|task, _| *task == FAILOVER || (*task == FENCE && !is_down));
        } else if !follows {
            failures.retain(|task, _| [CONNECTION, SWITCH].contains(task));
        }
        let (failures, failure_kinds) = failures.iter().map(describe).unzip();
        BrokerProgress {
            partitions: tracked
                .iter()
                .map(|tracked| (tracked.key, tracked.progress(&self.forwardings, now_ms)))
                .collect(),
            forwarding,
            groups: if follows && topics.is_none() { self.groups.status() } else { Vec::new() },
            notices: if follows { self.notices.borrow().clone() } else { Vec::new() },
            failures,
            failure_kinds,
            has_pending_positions: self.context.is_demoting && self.has_pending_positions(),
        }
    }

    /// The standby cannot find this out, because a query of all positions omits a partition whose first position is still pending.
    fn has_pending_positions(&self) -> bool {
        let parts = &self.context.broker.parts;
        let image = self.context.broker.image();
        let Some(offsets) = image.topic_by_name(OFFSETS_TOPIC) else { return false };
        let mut led = image.partitions_of(offsets.id).filter(|(_, it)| it.leader == Some(parts.node));
        led.any(|(index, _)| match parts.partitions.get(offsets.id, index) {
            Ok(partition) => {
                let log = partition.linked_log();
                log.open_producer.is_some() || partition.high_watermark() < log.end
            }
            Err(_) => true,
        })
    }
}

impl Tracked {
    fn progress(&self, forwardings: &Forwardings, now_ms: i64) -> PartitionProgress {
        let (mut track, log) = (self.state.lock(), self.partition.linked_log());
        // The partition may already have a state for which nothing has been tracked yet.
        let source_end = track
            .source_end
            .filter(|_| log.state.map(LinkState::follows) == Some(track.link.state.follows()));
        let is_current = source_end.is_some_and(|end| end <= log.end)
            || track.current_ms.is_some_and(|at_ms| now_ms - at_ms < CURRENT_MS);
        let stable = self.partition.last_stable_offset();
        let returned = source_end
            .filter(|_| track.link.state.returns() && !track.link.stopped.contains_key(&self.key.1));
        let is_stuck = track.failing_since.is_some() || track.opened.elapsed() > CATCH_UP_TIME;
        let recorded_ms = is_stuck.then_some(track.link.synced_ms);
        PartitionProgress {
            state: log.state,
            start: self.partition.log_start_offset(),
            end: log.end,
            is_durable: self.partition.high_watermark() >= log.end,
            source_start: track.source_start,
            source_end,
            announced_end: track.announced_end,
            complete_ms: track.complete.at_ms.or(recorded_ms).filter(|_| track.link.state.follows()),
            is_current: is_current && track.failure.is_none() && !track.is_stopped,
            open_producer: log.open_producer,
            open_ms: track.stable_delay.measure(
                stable,
                stable + i64::from(log.open_producer.is_some()),
                now_ms,
            ),
            return_lag_ms: returned.map_or(0, |end| track.return_delay.measure(end, stable, now_ms)),
            failure: track.failure.as_ref().map(ToString::to_string),
            failure_kind: track.failure.as_ref().map_or(ErrorKind::Other, |error| error.kind),
            writers: track.writers.known(forwardings.horizon(self.key)),
            undecided_ms: track.writers.undecided_for().as_millis() as i64,
        }
    }
}
