//! Checks that a failover has lost only the records beyond the copy, and that its report is true.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use aquifer_kafka_client::{At, Client, Consumer, TopicPartition};
use aquifer_link::FailoverReport;
use aquifer_record::FetchedBatches;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;
use tokio::time::{sleep, timeout};

use super::clients::{
    ACKNOWLEDGED, ATOMIC, Acknowledged, Clients, Fallible, Log, Writer, distinct_values, read, read_on,
};
use super::{POLL, PROGRESS, STEP_LIMIT, Violation, forbid};
use crate::clients::TOPIC;
use crate::event;
use crate::world::World;

const PREFIX: &str = "the log begins with that of the source, without the transactions that were open";
const NONE_OPEN: &str = "no transaction stays open";
const ORDER: &str = "the records of a producer are in order";
const NO_REUSE: &str = "a leader does not assign an offset again that it has acknowledged";
const LIMITED: &str = "no position is beyond the next offset";
pub(super) const NO_SKIP: &str = "a running consumer skips no new record";
const REPORTED: &str = "a failover reports its offsets, and the open and torn transactions";
const COMPLETE: &str = "the copy has all records that the source had at the reported time";

pub(super) const SOURCE_GROUP: &str = "staying";
pub(super) const MOVED_GROUP: &str = "moved";

/// The facts about a failover that the logs do not show.
#[derive(Default)]
pub(super) struct History {
    pub(super) partitions: BTreeMap<i32, PartitionHistory>,
    /// `None` if no command has completed the failover.
    pub(super) report: Option<FailoverReport>,
}

#[derive(Default)]
pub(super) struct PartitionHistory {
    pub(super) leader_epoch: Option<i32>,
    /// The last value that an earlier local leader may have forwarded. Its successor does not learn the offsets.
    pub(super) last_of_former_leaders: u64,
    /// The clients' last value, and an upper bound of the source's end, when the failover began.
    pub(super) at_failover: Option<(u64, i64)>,
}

/// The part of a local log that precedes the failover.
#[derive(Debug, Default)]
struct Prefix {
    end: i64,
    next_offset: i64,
    /// The offset of each producer's open transaction, which has one record.
    open: BTreeMap<i64, i64>,
}

struct Logs {
    source: Log,
    local: Log,
    prefixes: BTreeMap<i32, Prefix>,
}

fn failed(error: impl Display) -> Violation {
    (PROGRESS, error.to_string())
}

pub(super) async fn audit(
    world: &World,
    clients: &Clients<'_>,
    history: &History,
    (mut consumer, mut consumed): (Consumer<'_>, Log),
) -> Result<(), Violation> {
    let (image, places) = (world.newest_image_ever().expect("the cluster has formed"), clients.places());
    let next_offsets = &image.topic_by_name(TOPIC).expect("the topic was copied").failover_offsets;
    let source_ends = clients.source().offsets(&places, At::End).await.map_err(failed)?;
    let ends = clients.local().offsets(&places, At::End).await.map_err(failed)?;
    let mut logs = Logs {
        source: read(clients.source(), &source_ends).await.map_err(failed)?,
        local: read(clients.local(), &ends).await.map_err(|error| (NONE_OPEN, error.to_string()))?,
        prefixes: BTreeMap::new(),
    };
    for (place, end) in source_ends {
        let prefix = match next_offsets.get(place.partition as usize) {
            Some(next) => {
                timeout(STEP_LIMIT, Prefix::read(clients.local(), &place, *next)).await.map_err(failed)?
            }
            // A topic that was already promoted loses nothing.
            None => Prefix { end, next_offset: end, ..Prefix::default() },
        };
        logs.prefixes.insert(place.partition, prefix);
    }
    logs.check_records(&clients.acknowledged.lock(), history)?;
    let torn = logs.torn_transactions(clients)?;
    event!(world.trace, "the failover has torn {torn:?}, and kept {:?}", logs.prefixes);
    if let Some(report) = &history.report {
        logs.check_report(report, &torn)?;
        let complete_ms = report.complete_ms - world.scenario.clock_skew_ms.cast_signed();
        let is_missing = |it: &&Acknowledged| it.time_ms < complete_ms && !logs.is_kept(it.at);
        forbid(COMPLETE, clients.acknowledged.lock().iter().find(is_missing).map(|it| (complete_ms, it)))?;
    }
    for group in [SOURCE_GROUP, MOVED_GROUP].into_iter().filter(|_| !next_offsets.is_empty()) {
        let positions = clients.local().committed(group).await.map_err(failed)?;
        let beyond =
            positions.iter().find(|(place, it)| it.offset > logs.prefixes[&place.partition].next_offset);
        forbid(LIMITED, beyond.map(|it| (group, it)))?;
    }
    read_on(&mut consumer, &ends, &mut consumed).await.map_err(failed)?;
    forbid(PREFIX, consumed.iter().find(|(at, value)| logs.local.get(at) != Some(value)))?;
    forbid(NO_SKIP, logs.local.keys().find(|at| logs.is_new(**at) && !consumed.contains_key(at)))
}

impl Logs {
    /// Whether the failover must keep the source's record at this offset.
    fn is_kept(&self, (partition, offset): (i32, i64)) -> bool {
        let prefix = &self.prefixes[&partition];
        offset < prefix.end && prefix.open.values().all(|open| *open != offset)
    }

    fn is_new(&self, (partition, offset): (i32, i64)) -> bool {
        offset >= self.prefixes[&partition].next_offset
    }

    /// Whether the source has committed the record, and the failover may lose it.
    fn is_lost(&self, at: (i32, i64), value: u64) -> bool {
        !self.is_kept(at) && self.source.get(&at) == Some(&value)
    }

    fn check_records(&self, acknowledged: &[Acknowledged], history: &History) -> Result<(), Violation> {
        let mut old = self.source.keys().chain(self.local.keys()).filter(|at| !self.is_new(**at));
        forbid(
            PREFIX,
            old.find(|at| self.local.get(at) != self.source.get(at).filter(|_| self.is_kept(**at))),
        )?;
        let (mut present, missing): (Vec<_>, Vec<_>) =
            acknowledged.iter().partition(|it| self.local.get(&it.at) == Some(&it.value));
        for record in missing {
            let known = &history.partitions[&record.at.0];
            let is_forwarded = !matches!(record.writer, Writer::OnSource(_));
            let is_late =
                known.at_failover.is_none_or(|(value, end)| record.value > value || record.at.1 >= end);
            if !self.is_lost(record.at, record.value) || (is_forwarded && is_late) {
                return Err((ACKNOWLEDGED, format!("{record:?} is missing")));
            }
            if is_forwarded && self.is_new(record.at) && record.value > known.last_of_former_leaders {
                return Err((NO_REUSE, format!("{record:?}")));
            }
        }
        present.sort_by_key(|it| it.at);
        let mut last = BTreeMap::new();
        forbid(ORDER, present.iter().find(|it| last.insert((it.writer, it.at.0), it.value) > Some(it.value)))
    }

    /// The producers of the transactions that are visible in part. Only a lost record excuses that.
    fn torn_transactions(&self, clients: &Clients<'_>) -> Result<BTreeSet<i64>, Violation> {
        let (values, mut torn) = (distinct_values(&self.local)?, BTreeSet::new());
        for it in clients.transactions.lock().iter().filter(|it| !it.is_atomic(&self.local, &values)) {
            if !it.written.iter().any(|(at, value)| self.is_lost(*at, *value)) {
                return Err((ATOMIC, format!("{it:?}")));
            }
            torn.extend(it.written.values().any(|value| values.contains(value)).then_some(it.producer_id));
        }
        Ok(torn)
    }

    fn check_report(&self, report: &FailoverReport, torn: &BTreeSet<i64>) -> Result<(), Violation> {
        for (index, prefix) in &self.prefixes {
            let (name, found) =
                (format!("{TOPIC}-{index}"), report.partitions.iter().find(|it| it.partition == *index));
            let aborted =
                report.transactions.iter().filter_map(|it| Some((it.producer_id, *it.aborted.get(&name)?)));
            if found.map(|it| (it.copied_end, it.next_offset)) != Some((prefix.end, prefix.next_offset))
                || prefix.open != aborted.collect()
            {
                return Err((REPORTED, format!("{name} has {prefix:?}: {report:?}")));
            }
        }
        forbid(REPORTED, torn.iter().find(|id| report.transactions.iter().all(|it| it.producer_id != **id)))
    }
}

impl Prefix {
    /// Reads the batches themselves, so that the result does not depend on the producer state that the repairs use.
    async fn read(client: &Client, place: &TopicPartition, next_offset: i64) -> Self {
        let (mut prefix, mut position) = (Self { next_offset, ..Self::default() }, 0);
        while position < next_offset {
            position = prefix.fetch(client, place, position).await.unwrap_or(position);
            sleep(POLL).await;
        }
        prefix
    }

    /// Returns the next position.
    async fn fetch(&mut self, client: &Client, place: &TopicPartition, mut position: i64) -> Fallible<i64> {
        let partition = FetchPartition::default().with_partition(place.partition).with_fetch_offset(position);
        let topic = FetchTopic::default().with_topic(StrBytes::from_static_str(TOPIC).into());
        let topic = topic.with_partitions(vec![partition.with_partition_max_bytes(1 << 20)]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let response = client.to_in_versions(&client.leader_address(place).await?, &request, 12..=12).await?;
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        for batch in FetchedBatches::new(records, position) {
            let (header, _) = batch?;
            position = header.end_offset();
            if header.base_offset >= self.next_offset || header.records_count == 0 {
                continue;
            }
            self.end = position;
            if header.is_control() {
                self.open.remove(&header.producer_id);
            } else if header.is_transactional() {
                self.open.insert(header.producer_id, header.base_offset);
            }
        }
        Ok(position)
    }
}
