//! A member of a share group (KIP-932) that reads one topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_record::{BatchError, Batches, Records};
use aquifer_runtime::{Random, boxed};
use futures::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::client::{Client, topic_name};
use crate::consumer::ConsumedRecord;
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;

/// The member epoch that joins a group, and the session epoch that opens a session.
const FIRST_EPOCH: i32 = 0;
/// The member epoch that leaves a group, and the session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The heartbeat interval while the member has no partitions, so that it receives its first assignment soon.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(250);
/// How long all leaders together wait for records, in milliseconds.
const WAIT_MS: usize = 500;
/// Records and bytes of one fetch.
const MAX_RECORDS: u64 = 500;
const MAX_BYTES: i32 = 8 << 20;
/// The acquire mode in which the broker never exceeds the requested number of records (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The acknowledgement of an offset that has no record.
const GAP: i8 = 0;

/// What happens to the records that a member has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The records were processed.
    Accept = 1,
    /// The records are delivered again.
    Release = 2,
    /// The records cannot be processed, and are not delivered again.
    Reject = 3,
}

/// The share session with one broker.
struct Session {
    next_epoch: i32,
    partitions: Vec<TopicPartition>,
}

/// Records that this member has acquired from one broker and not yet acknowledged.
struct Acquired {
    leader: i32,
    /// The acquired ranges, as partition, first offset and last offset.
    ranges: Vec<(i32, i64, i64)>,
    /// The partitions and offsets in these ranges that have a record.
    delivered: BTreeSet<(i32, i64)>,
}

/// Reads a topic as a member of a share group. Each [`poll`](Self::poll) must be followed by [`acknowledge`](Self::acknowledge).
pub struct ShareConsumer<'a> {
    client: &'a Client,
    group: StrBytes,
    topic: String,
    topic_id: Uuid,
    member: StrBytes,
    member_epoch: i32,
    next_heartbeat: Instant,
    assigned: Vec<TopicPartition>,
    /// By broker. A request removes its session until it has succeeded, so that a retry opens a new one.
    sessions: Mutex<BTreeMap<i32, Session>>,
    /// Selects the leader of the next fetch.
    turn: usize,
    acquired: Option<Acquired>,
}

impl<'a> ShareConsumer<'a> {
    /// A member that joins the group with its first poll.
    ///
    /// # Errors
    /// The topic does not exist, or the user may not describe it.
    #[boxed]
    pub async fn new(client: &'a Client, group: &str, topic: &str) -> Result<Self, ClientError> {
        let topic_id = client.metadata(Some(&[topic])).await?.topics.first().and_then(|topic| topic.id);
        let topic_id = topic_id.ok_or_else(|| ClientError::Missing(format!("the id of topic '{topic}'")))?;
        Ok(Self {
            client,
            group: group.to_owned().into(),
            topic: topic.to_owned(),
            topic_id,
            member: aquifer_types::TopicId::from(Random::from_os().uuid()).to_string().into(),
            member_epoch: FIRST_EPOCH,
            next_heartbeat: Instant::now(),
            assigned: Vec::new(),
            sessions: Mutex::default(),
            turn: 0,
            acquired: None,
        })
    }

    /// Acquires at most `limit` records from the next leader. The result is empty if that leader has none.
    ///
    /// # Errors
    /// Share groups are disabled, the user may not read the group or the topic, or no broker responds.
    #[boxed]
    pub async fn poll(&mut self, limit: u64) -> Result<Vec<ConsumedRecord>, ClientError> {
        if self.assigned.is_empty() {
            sleep_until(self.next_heartbeat).await;
        }
        if Instant::now() >= self.next_heartbeat {
            self.heartbeat().await?;
        }
        if self.assigned.is_empty() {
            return Ok(Vec::new());
        }
        self.turn = self.turn.wrapping_add(1);
        let limit = limit.min(MAX_RECORDS) as i32;
        let (leader, partitions) = self.client.with_retries(|| self.fetch(limit)).await?;
        let (mut records, mut ranges) = (Vec::new(), Vec::new());
        for data in &partitions {
            let index = data.partition_index;
            ranges.extend(data.acquired_records.iter().map(|it| (index, it.first_offset, it.last_offset)));
            read(data, &mut records).map_err(|error| ClientError::Records {
                what: TopicPartition::new(&self.topic, index).to_string(),
                reason: error.to_string(),
            })?;
        }
        let delivered = records.iter().map(|record| (record.partition, record.offset)).collect();
        self.acquired = (!ranges.is_empty()).then_some(Acquired { leader, ranges, delivered });
        Ok(records)
    }

    /// Acknowledges the records of the last poll.
    ///
    /// # Errors
    /// The broker does not confirm it. The group then delivers the records again.
    #[boxed]
    pub async fn acknowledge(&mut self, outcome: Acknowledgement) -> Result<(), ClientError> {
        let Some(Acquired { leader, ranges, delivered }) = self.acquired.take() else { return Ok(()) };
        let mut partitions = BTreeMap::<i32, AcknowledgePartition>::new();
        for (index, first, last) in ranges {
            let kind = |offset| if delivered.contains(&(index, offset)) { outcome as i8 } else { GAP };
            let acknowledge_types = (first..=last).map(kind).collect();
            let batch = AcknowledgementBatch::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_acknowledge_types(acknowledge_types);
            let partition = partitions.entry(index).or_default();
            partition.partition_index = index;
            partition.acknowledgement_batches.push(batch);
        }
        let topic = AcknowledgeTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(partitions.into_values().collect());
        let epoch = self.sessions.get_mut().get_mut(&leader).map_or(FINAL_EPOCH, |session| {
            let epoch = session.next_epoch;
            session.next_epoch = following(epoch);
            epoch
        });
        let response = self.client.at(leader, &self.acknowledgement(epoch, vec![topic])).await?;
        let what = format!("the acknowledgement for {}", self.about());
        accepted(&what, response.error_code, response.error_message.as_deref())?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| accepted(&what, result.error_code, result.error_message.as_deref()))
    }

    /// Closes the sessions and leaves the group. Failures are ignored, because the brokers do both after a timeout.
    pub fn close(mut self) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for leader in std::mem::take(self.sessions.get_mut()).into_keys() {
                let _ = self.client.at(leader, &self.acknowledgement(FINAL_EPOCH, Vec::new())).await;
            }
            if self.member_epoch != FIRST_EPOCH {
                let _ = self.send_heartbeat(FINAL_EPOCH).await;
            }
        })
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let response = match self.client.with_retries(|| self.send_heartbeat(self.member_epoch)).await {
            Err(error)
                if matches!(
                    error.code(),
                    Some(ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch)
                ) =>
            {
                self.assigned.clear();
                self.client.with_retries(|| self.send_heartbeat(FIRST_EPOCH)).await?
            }
            response => response?,
        };
        self.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter().filter(|it| it.topic_id == self.topic_id);
            let indexes = topics.flat_map(|topic| &topic.partitions);
            self.assigned = indexes.map(|index| TopicPartition::new(&self.topic, *index)).collect();
        }
        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        self.next_heartbeat =
            Instant::now() + if self.assigned.is_empty() { UNASSIGNED_INTERVAL } else { interval };
        Ok(())
    }

    async fn send_heartbeat(&self, epoch: i32) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(self.group.clone()))
            .with_member_id(self.member.clone())
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == FIRST_EPOCH).then(|| vec![topic_name(&self.topic)]));
        let coordinator = self.client.coordinator(&self.group).await?;
        let response = self.client.to(&coordinator, &request).await?;
        accepted(self.about(), response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    /// The leader whose turn it is, and its response for each partition.
    async fn fetch(&self, limit: i32) -> Result<(i32, Vec<PartitionData>), ClientError> {
        let by_leader = self.client.by_leader(&self.assigned).await?;
        let leaders = by_leader.len();
        let (leader, partitions) =
            by_leader.into_iter().nth(self.turn % leaders).expect("the index is in range");
        let session = self.sessions.lock().remove(&leader).filter(|session| session.partitions == partitions);
        let epoch = session.map_or(FIRST_EPOCH, |session| session.next_epoch);
        let wanted = partitions.iter().map(|it| FetchPartition::default().with_partition_index(it.partition));
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(self.group.clone())))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms((WAIT_MS / leaders) as i32)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_max_records(limit)
            .with_batch_size(limit)
            .with_share_acquire_mode(RECORD_LIMIT)
            .with_topics(vec![
                FetchTopic::default().with_topic_id(self.topic_id).with_partitions(wanted.collect()),
            ]);
        let response = self.client.at(leader, &request).await?;
        accepted(self.about(), response.error_code, response.error_message.as_deref())?;
        let found: Vec<_> = response.responses.into_iter().flat_map(|topic| topic.partitions).collect();
        // Acquired records must not be dropped because of another partition, whose error recurs in the next fetch.
        if found.iter().all(|data| data.acquired_records.is_empty()) {
            for data in &found {
                let partition = TopicPartition::new(&self.topic, data.partition_index);
                accepted(partition, data.error_code, data.error_message.as_deref())?;
            }
        }
        self.sessions.lock().insert(leader, Session { next_epoch: following(epoch), partitions });
        Ok((leader, found))
    }

    fn acknowledgement(&self, epoch: i32, topics: Vec<AcknowledgeTopic>) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(self.group.clone())))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(epoch)
            .with_topics(topics)
    }

    fn about(&self) -> String {
        format!("share group '{}'", self.group.as_str())
    }
}

/// Session epochs wrap around to 1.
fn following(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Appends the acquired records of a partition. Its batches can also contain records that other members have acquired.
fn read(data: &PartitionData, records: &mut Vec<ConsumedRecord>) -> Result<(), BatchError> {
    let is_acquired = |offset: i64| {
        data.acquired_records.iter().any(|it| (it.first_offset..=it.last_offset).contains(&offset))
    };
    for batch in Batches::new(data.records.clone().unwrap_or_default()) {
        let (header, batch) = match batch {
            Err(BatchError::Truncated { .. }) => break,
            batch => batch?,
        };
        if header.is_control() {
            continue;
        }
        for record in Records::new(&batch)? {
            let record = record?;
            if is_acquired(record.offset) {
                records.push(ConsumedRecord {
                    partition: data.partition_index,
                    offset: record.offset,
                    timestamp_ms: record.timestamp_ms,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
        }
    }
    Ok(())
}
