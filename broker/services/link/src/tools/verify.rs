//! `aquifer link verify`: reads a link's topics from both clusters, as a client does, and compares them.
//!
//! - Batches that the link has copied must be equal byte for byte, including those of aborted transactions and markers.
//! - After a promotion, and in old message formats, the committed records must be equal at each offset.
//! - In a compacted topic, a record that only one cluster has must be a tombstone, or be replaced by a later record with its key.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_image::{LinkState, Selection, is_internal};
use aquifer_kafka_client::{At, Client, ConsumedRecord, Consumer, ResourceKind, TopicPartition, accepted};
use aquifer_record::legacy::is_message_set;
use aquifer_record::{BatchHeader, Batches};
use aquifer_runtime::boxed;
use bytes::Bytes;
use futures::future::try_join;
use futures::{StreamExt as _, stream};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest};
use serde::Serialize;

use crate::status::{LinkStatus, TopicStatus};
use crate::view::{SourceTopic, View, topic_name};
use crate::{Result, other, topic_configs};

const CONCURRENT_PARTITIONS: usize = 8;
const FETCH_BYTES: i32 = 4 << 20;
/// A partition is compared again from its start this often after a failure, such as a change of its leader or of its log start.
const ATTEMPTS: u32 = 3;
/// The fetches without a complete batch after which a read gives up.
const MAX_EMPTY_FETCHES: u32 = 60;

/// The result of a verification.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verification {
    /// The number of partitions that were compared.
    pub partitions: usize,
    /// The offsets that were compared.
    pub offsets: u64,
    /// The offsets that were not compared, because one cluster does not have them yet.
    pub lag: u64,
    /// The first difference of each partition that has one.
    pub differences: Vec<Difference>,
}

/// Why a partition is not known to be equal on both clusters.
#[derive(Clone, Debug, Serialize)]
pub struct Difference {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// What differs, or why the partition could not be read.
    pub reason: String,
}

/// Compares the link's topics that match `patterns`. `progress` receives the number of compared offsets, and their total.
///
/// # Errors
/// A cluster does not respond, `source` is not the link's source, or no topic matches.
#[boxed]
pub async fn verify(
    source: Client,
    local: Client,
    status: &LinkStatus,
    patterns: &[String],
    progress: &(dyn Fn(u64, u64) + Sync),
) -> Result<Verification> {
    let clients = [Arc::new(source), Arc::new(local)];
    let View { cluster, topics: theirs, .. } =
        View::read(clients[0].clone()).await.map_err(|error| error.about("the source"))?;
    if cluster != status.source {
        return Err(other(format!(
            "--source-config leads to cluster {cluster}, but the link's source is cluster {}",
            status.source
        )));
    }
    let wanted = Selection { include: patterns.to_vec(), exclude: Vec::new() };
    let topics = &Vec::from_iter(status.topics.iter().filter(|it| wanted.contains(&it.topic)).cloned());
    let mut differences = uncopied(status, &theirs);
    differences.retain(|it| wanted.contains(&it.topic));
    if topics.is_empty() && differences.is_empty() {
        return Err(other(format!("no topic of link '{}' is selected", status.name)));
    }
    let mut result = Verification { partitions: differences.len(), differences, ..Verification::default() };
    for TopicStatus { topic, partitions, stopped, .. } in topics {
        let has_more =
            theirs.get(topic).is_some_and(|it| it.leaders.len() > partitions.unsigned_abs() as usize);
        let reason = match (has_more, *stopped) {
            (true, _) => "the source has more partitions",
            (false, 1..) => "the link has stopped partitions of the topic; see `aquifer link status`",
            (false, 0) => continue,
        };
        result.differences.push(Difference { topic: topic.clone(), partition: 0, reason: reason.to_owned() });
    }
    let jobs = plan(&clients, topics, &mut result).await?;
    let (done, total) = (AtomicU64::new(0), result.offsets);
    let advance = |offsets: i64| {
        progress(done.fetch_add(offsets.max(0).unsigned_abs(), Ordering::Relaxed).min(total), total);
    };
    let comparisons: Vec<_> = jobs.iter().map(|job| job.run(&advance)).collect();
    let reasons: Vec<_> = stream::iter(comparisons).buffered(CONCURRENT_PARTITIONS).collect().await;
    for (job, reason) in jobs.into_iter().zip(reasons) {
        let TopicPartition { topic, partition } = job.place;
        result.differences.extend(reason.map(|reason| Difference { topic, partition, reason }));
    }
    Ok(result)
}

/// One difference for each selected topic of the source that has no copy.
fn uncopied(status: &LinkStatus, theirs: &BTreeMap<String, SourceTopic>) -> Vec<Difference> {
    let Some(skipped) = &status.skipped_topics else { return Vec::new() };
    let known: BTreeSet<_> = status.topics.iter().map(|it| &it.topic).chain(skipped).collect();
    let missing = theirs.iter().filter(|(name, topic)| {
        !topic.is_internal
            && !is_internal(name)
            && status.settings.topics.contains(name)
            && !known.contains(name)
    });
    let difference = |(name, _): (&String, _)| {
        let reason = match status.clashing_topics.contains(name) {
            true => "this cluster's topic is not a copy of the source's; see `aquifer link status`",
            false => "the link selects the topic, but has not copied it; see `aquifer link status`",
        };
        Difference { topic: name.clone(), partition: 0, reason: reason.to_owned() }
    };
    missing.map(difference).collect()
}

/// Determines the offsets that both clusters have.
async fn plan<'a>(
    clients: &'a [Arc<Client>; 2],
    topics: &[TopicStatus],
    result: &mut Verification,
) -> Result<Vec<Job<'a>>> {
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.topic).collect();
    let configs = topic_configs::describe(&clients[1], ResourceKind::Topic, &names).await?;
    let mut jobs = Vec::new();
    for topic in topics {
        let configs = configs.get(&topic.topic).cloned().unwrap_or_else(|| Ok(BTreeMap::new()))?;
        let has = |name: &str, part: &str| configs.get(name).is_some_and(|(value, _)| value.contains(part));
        // A partition that was added after the promotion may be missing from the source.
        let count = if topic.state == LinkState::Promoted {
            topic.identical_ends.len() as i32
        } else {
            topic.partitions
        };
        let places: Vec<_> = (0..count).map(|index| TopicPartition::new(&*topic.topic, index)).collect();
        result.partitions += places.len();
        let bounds = match try_join(both(clients, &places, At::Begin), both(clients, &places, At::End)).await
        {
            Ok(bounds) => bounds,
            Err(reason) => {
                result.differences.push(Difference {
                    topic: topic.topic.clone(),
                    partition: 0,
                    reason: reason.into(),
                });
                continue;
            }
        };
        for ((place, starts), ends) in places.into_iter().zip(bounds.0).zip(bounds.1) {
            let (start, end) = (starts[0].max(starts[1]), ends[0].min(ends[1]));
            let identical_end = match topic.identical_ends.is_empty() {
                true => i64::MAX,
                false => topic.identical_ends.get(place.partition as usize).copied().unwrap_or(0),
            };
            result.offsets += (end - start).max(0).unsigned_abs();
            result.lag += if topic.state == LinkState::Promoted { 0 } else { ends[0].abs_diff(ends[1]) };
            let (is_compacted, has_append_time) =
                (has("cleanup.policy", "compact"), has("message.timestamp.type", "LogAppendTime"));
            jobs.push(Job { clients, place, start, end, identical_end, is_compacted, has_append_time });
        }
    }
    Ok(jobs)
}

/// An offset of each partition on the source and here.
async fn both(clients: &[Arc<Client>; 2], places: &[TopicPartition], at: At) -> Result<Vec<[i64; 2]>> {
    let copied = match at {
        At::End => At::CopiedEnd,
        At::Stable => At::CopiedStable,
        other => other,
    };
    let (theirs, ours) = try_join(clients[0].offsets(places, at), clients[1].offsets(places, copied)).await?;
    Ok(places.iter().map(|place| [theirs[place], ours[place]]).collect())
}

/// One partition. The source comes first in each pair.
struct Job<'a> {
    clients: &'a [Arc<Client>; 2],
    place: TopicPartition,
    start: i64,
    end: i64,
    identical_end: i64,
    is_compacted: bool,
    has_append_time: bool,
}

type Advance<'a> = &'a (dyn Fn(i64) + Sync);

impl Job<'_> {
    /// Returns the first difference.
    async fn run(&self, advance: Advance<'_>) -> Option<String> {
        let (mut start, mut failure) = (self.start, String::new());
        for _ in 0..ATTEMPTS {
            match self.compare(start, advance).await {
                Ok(difference) => return difference,
                Err(reason) => failure = reason.to_string(),
            }
            start = self.bound(At::Begin).await.map_or(start, |starts| starts[0].max(starts[1]));
        }
        Some(format!("the partition could not be read: {failure}"))
    }

    async fn bound(&self, at: At) -> Result<[i64; 2]> {
        Ok(both(self.clients, std::slice::from_ref(&self.place), at).await?[0])
    }

    async fn compare(&self, start: i64, advance: Advance<'_>) -> Result<Option<String>> {
        let mut next = start;
        let limit = if self.is_compacted { start } else { self.end.min(self.identical_end) };
        let (mut queues, mut leaders) = ([VecDeque::new(), VecDeque::new()], [None, None]);
        'batches: while next < limit {
            for side in 0..2 {
                if queues[side].is_empty() {
                    let Some(batches) = self.fetch(side, &mut leaders[side], next).await? else {
                        break 'batches;
                    };
                    queues[side] = batches;
                }
            }
            let [Some((header, theirs)), Some((_, ours))] = queues.each_mut().map(VecDeque::pop_front) else {
                break;
            };
            if theirs != ours {
                // A topic that was compacted earlier can have batches with the same records and other bounds.
                if header.is_as_produced()
                    && BatchHeader::parse(&ours).is_ok_and(|ours| ours.is_as_produced())
                {
                    return Ok(Some(format!("the batches at offset {} differ", header.base_offset)));
                }
                break;
            }
            advance(header.end_offset() - next);
            next = header.end_offset();
        }
        if next < self.end { self.compare_records(next, advance).await } else { Ok(None) }
    }

    /// The batches with records from `offset` on. `None` if the log has an old format there.
    async fn fetch(
        &self,
        side: usize,
        leader: &mut Option<String>,
        mut offset: i64,
    ) -> Result<Option<VecDeque<(BatchHeader, Bytes)>>> {
        let (client, TopicPartition { topic, partition }) = (&self.clients[side], &self.place);
        let address = match leader {
            Some(address) => address,
            None => leader.insert(client.leader_address(&self.place).await?),
        };
        for _ in 0..MAX_EMPTY_FETCHES {
            let wanted = FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(FETCH_BYTES);
            let request = FetchRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_max_bytes(FETCH_BYTES)
                .with_session_epoch(-1);
            let topics =
                vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![wanted])];
            let request = request.with_min_bytes(1).with_max_wait_ms(500).with_topics(topics);
            let found =
                client.to(address, &request).await?.responses.pop().and_then(|mut it| it.partitions.pop());
            let found = found.ok_or_else(|| other("the response lacks the partition"))?;
            accepted(&*address, found.error_code, None)?;
            let records = found.records.unwrap_or_default();
            if is_message_set(&records) {
                return Ok(None);
            }
            let mut batches: VecDeque<_> = Batches::new(records).map_while(std::result::Result::ok).collect();
            offset = batches.back().map_or(offset, |(header, _)| header.end_offset());
            batches.retain(|(header, _)| header.records_count > 0);
            if !batches.is_empty() || offset >= self.end {
                return Ok(Some(batches));
            }
        }
        Err(other(format!("{address} returns no records at offset {offset}")))
    }

    async fn compare_records(&self, start: i64, advance: Advance<'_>) -> Result<Option<String>> {
        let mut readers = self.clients.each_ref().map(|client| Reader::new(client, &self.place, start));
        // The offset and the side of the last record of each key that only one cluster has.
        let (mut unmatched, hasher) = (HashMap::<u64, (i64, usize)>::new(), RandomState::new());
        let (mut next, mut end) = (start, start);
        // Compaction may have removed a record in favour of one that arrived during the comparison.
        for _ in 0..ATTEMPTS {
            let stable = self.bound(At::Stable).await?;
            let limit = if end == start { self.end } else { i64::MAX };
            end = stable[0].min(stable[1]).min(limit);
            loop {
                let [first, second] = &mut readers;
                let heads = try_join(first.peek(end), second.peek(end)).await?;
                let Some(offset) = heads.0.into_iter().chain(heads.1).min() else { break };
                advance(offset - std::mem::replace(&mut next, offset));
                let (record, only_on) = match readers.each_mut().map(|reader| reader.take(offset)) {
                    [Some(theirs), Some(ours)] if self.are_equal(&theirs, &ours) => (ours, None),
                    [Some(record), None] => (record, Some(0)),
                    [None, Some(record)] => (record, Some(1)),
                    _ => return Ok(Some(format!("the records at offset {offset} differ"))),
                };
                match only_on {
                    Some(side) if !self.is_compacted => return Ok(Some(one_sided(offset, side))),
                    // Compaction removes tombstones and records without a key.
                    Some(side) if record.value.is_some() && record.key.is_some() => {
                        unmatched.insert(hasher.hash_one(&record.key), (offset, side));
                    }
                    _ if unmatched.is_empty() => {}
                    _ => drop(unmatched.remove(&hasher.hash_one(&record.key))),
                }
            }
            if unmatched.is_empty() {
                break;
            }
        }
        Ok(unmatched.into_values().min().map(|(offset, side)| one_sided(offset, side)))
    }

    fn are_equal(&self, theirs: &ConsumedRecord, ours: &ConsumedRecord) -> bool {
        // The source stamps returned records with its own time.
        let has_own_time = self.has_append_time && ours.offset >= self.identical_end;
        (&theirs.key, &theirs.value, &theirs.headers) == (&ours.key, &ours.value, &ours.headers)
            && (has_own_time || theirs.timestamp_ms == ours.timestamp_ms)
    }
}

fn one_sided(offset: i64, side: usize) -> String {
    format!("only {} has the record at offset {offset}", ["the source", "this cluster"][side])
}

/// Reads the committed records of one partition.
struct Reader<'a> {
    consumer: Consumer<'a>,
    records: VecDeque<ConsumedRecord>,
}

impl<'a> Reader<'a> {
    fn new(client: &'a Client, place: &TopicPartition, offset: i64) -> Self {
        Self {
            consumer: Consumer::new(client, [(place.clone(), offset)].into()).committed_only(),
            records: VecDeque::new(),
        }
    }

    /// The offset of the next record before `end`.
    async fn peek(&mut self, end: i64) -> Result<Option<i64>> {
        let position = |consumer: &Consumer<'_>| consumer.positions().values().copied().next().unwrap_or(end);
        let mut empty = 0;
        while self.records.is_empty() && position(&self.consumer) < end {
            let before = position(&self.consumer);
            self.records = self.consumer.poll().await?.into();
            empty = if position(&self.consumer) == before { empty + 1 } else { 0 };
            if empty == MAX_EMPTY_FETCHES {
                return Err(other(format!("no records are returned at offset {before}")));
            }
        }
        Ok(self.records.front().map(|record| record.offset).filter(|offset| *offset < end))
    }

    fn take(&mut self, offset: i64) -> Option<ConsumedRecord> {
        self.records.pop_front_if(|record| record.offset == offset)
    }
}
