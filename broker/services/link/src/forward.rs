//! Passes the batches of moved producers to the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_coordinator::{Forwarded, ForwardedBatch};
use aquifer_kafka_client::ClientError;
use aquifer_partition::{AppendError, Partition};
use aquifer_record::BatchHeader;
use aquifer_runtime::Backoff;
use aquifer_types::TopicId;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use tokio::time::{Instant, sleep};

use crate::links::Links;
use crate::source::{View, by_topic};
use crate::worker::Worker;
use crate::{ErrorKind, Key};

/// How long batches are sent again while the source elects leaders. After that, the producer retries.
const RETRY_LIMIT: Duration = Duration::from_secs(5);
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(50);
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(500);
const TASK: &str = "forwarding";

pub(crate) async fn run(
    links: &Links,
    batches: Vec<ForwardedBatch>,
    acks: i16,
    limit: Duration,
) -> Vec<Forwarded> {
    let mut results = vec![not_stored("The topic is being promoted."); batches.len()];
    for worker in links.workers() {
        let mut pending = Vec::new();
        for (position, batch) in batches.iter().enumerate() {
            match Pending::new(&worker, batch, position).await {
                Some(Ok(batch)) => pending.push(batch),
                Some(Err(result)) => results[position] = result,
                None => {}
            }
        }
        if !pending.is_empty() {
            send_all(&worker, &mut pending, acks, limit).await;
        }
        for batch in pending {
            results[batch.position] = batch.result.clone();
        }
    }
    results
}

/// A batch that is being forwarded. A promotion waits until none exists for its topic.
struct Pending<'a> {
    worker: &'a Worker,
    position: usize,
    key: Key,
    topic: Arc<str>,
    /// The batch as it is sent.
    records: Bytes,
    /// The partition and the producer's own batch, if the batch is idempotent.
    idempotent: Option<(Arc<Partition>, BatchHeader, Bytes)>,
    result: Forwarded,
    is_final: bool,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        release(self.worker, self.key.0);
    }
}

fn release(worker: &Worker, topic: TopicId) {
    let mut forwarding = worker.forwarding.lock();
    let count = forwarding.get_mut(&topic).expect("the batch was counted");
    *count -= 1;
    if *count == 0 {
        forwarding.remove(&topic);
    }
}

impl<'a> Pending<'a> {
    /// `None` if this link does not forward the topic. The error is the result of a batch that must not be sent.
    async fn new(
        worker: &'a Worker,
        batch: &ForwardedBatch,
        position: usize,
    ) -> Option<Result<Self, Forwarded>> {
        let (key, records) = ((batch.topic, batch.index), batch.records.clone());
        // The batch is counted before the state is read. A promotion reads the count after it has changed the state.
        *worker.forwarding.lock().entry(key.0).or_default() += 1;
        let result = not_stored("The batch was not sent to the source of the link.");
        let mut pending = Self {
            worker,
            position,
            key,
            topic: "".into(),
            records,
            idempotent: None,
            result,
            is_final: false,
        };
        let image = worker.broker.image();
        let topic = image.topic(key.0)?;
        let link = topic.link.as_ref().filter(|link| link.link == worker.name && link.state.forwards())?;
        pending.topic = topic.name.clone();
        let Some(header) = BatchHeader::parse(&batch.records).ok().filter(BatchHeader::has_producer_id)
        else {
            return Some(Ok(pending));
        };
        if let Err(error) = header.verify(&batch.records) {
            return Some(Err(failed(Code::CorruptMessage, error)));
        }
        let partition = match worker.broker.parts.partitions.get_for_append(key.0, key.1) {
            Ok(partition) => partition,
            Err(error) => return Some(Err(failed(Code::NotLeaderOrFollower, error))),
        };
        match partition.check_forward(&header) {
            Ok(None) => {}
            Ok(Some(old)) => {
                let (base_offset, log_start_offset) = (old.base_offset, old.log_start_offset);
                let stored = Forwarded::Stored { base_offset, log_append_time_ms: -1, log_start_offset };
                return Some(Err(stored));
            }
            Err(error @ AppendError::FromBeforeLink { .. }) => {
                return Some(Err(failed(Code::InvalidRecord, error)));
            }
            Err(error) => return Some(Err(failed(Code::NotLeaderOrFollower, error))),
        }
        let producer_id = worker.ids.alias(header.producer_id, link.reverts);
        if producer_id != header.producer_id {
            pending.records = BatchHeader { producer_id, ..header }.rewrite(&batch.records).freeze();
        }
        pending.idempotent = Some((partition, header, batch.records.clone()));
        Some(Ok(pending))
    }

    fn accept(&mut self, response: &PartitionProduceResponse) {
        let message = response.error_message.as_deref().map(str::to_owned);
        let message = message.unwrap_or_else(|| "The source of the link has rejected the batch.".to_owned());
        (self.result, self.is_final) = match Code::try_from_code(response.error_code) {
            None => {
                let PartitionProduceResponse { base_offset, log_append_time_ms, log_start_offset, .. } =
                    *response;
                self.worker.forwarded_bytes.fetch_add(self.records.len() as u64, Ordering::Relaxed);
                let is_own =
                    self.idempotent.as_ref().is_some_and(|it| self.worker.ids.is_own(it.1.producer_id));
                let tracked = if is_own { None } else { self.worker.tracked.lock().get(&self.key).cloned() };
                tracked.inspect(|tracked| tracked.state.lock().writers.forwarded(base_offset));
                (Forwarded::Stored { base_offset, log_append_time_ms, log_start_offset }, true)
            }
            Some(Code::NotLeaderOrFollower | Code::LeaderNotAvailable | Code::UnknownTopicOrPartition) => {
                (not_stored("The partition has no leader on the source of the link."), false)
            }
            // The permission is the link's and not the producer's, for which the error would be fatal.
            Some(Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed) => {
                let reason = format!("the link's user may not write to topic '{}' on the source", self.topic);
                self.worker.report(TASK, Err(ErrorKind::Permission.error(&reason)));
                (not_stored(reason), true)
            }
            Some(code) => (failed(code, message), true),
        };
    }

    /// The request has failed, so the source may have stored the batch.
    fn lose(&mut self, reason: &str) {
        self.result =
            failed(Code::RequestTimedOut, format!("The source of the link did not respond: {reason}"));
        self.is_final = self.idempotent.is_none();
    }
}

async fn send_all(worker: &Worker, pending: &mut [Pending<'_>], acks: i16, limit: Duration) {
    let (began, mut backoff) = (Instant::now(), Backoff::new(FIRST_RETRY_PAUSE, MAX_RETRY_PAUSE));
    loop {
        send_round(worker, pending, acks, limit.saturating_sub(began.elapsed())).await;
        if pending.iter().all(|batch| batch.is_final) || began.elapsed() > RETRY_LIMIT.min(limit / 6) {
            break;
        }
        worker.source.refresh();
        sleep(backoff.next_delay()).await;
    }
    let is_stored = |batch: &Pending<'_>| matches!(batch.result, Forwarded::Stored { .. });
    if pending.iter().all(is_stored) {
        worker.report(TASK, Ok(()));
    }
    if pending.iter().any(is_stored) && !is_awaited(worker).await {
        for batch in pending.iter_mut().filter(|batch| is_stored(batch)) {
            batch.result = failed(
                Code::RequestTimedOut,
                "The broker could not confirm that the topic still follows its source.",
            );
        }
    }
    for batch in pending {
        let Some((partition, header, records)) = &batch.idempotent else { continue };
        match batch.result {
            Forwarded::Failed(code, _)
                if Code::try_from_code(code).is_some_and(|code| code.is_retriable()) =>
            {
                partition.note_refusal(records);
            }
            _ => partition.note_forwarded(header, is_stored(batch)),
        }
    }
}

/// Whether a promotion would have waited for this broker's batches. It does not wait for a broker that was fenced meanwhile, whose batches
/// may therefore be missing from the promoted topic.
async fn is_awaited(worker: &Worker) -> bool {
    let parts = &worker.broker.parts;
    parts.partitions.confirm_image().await
        && worker.broker.image().broker(parts.node).is_some_and(|it| it.is_live() && it.epoch == parts.epoch)
}

/// Sends the first unfinished batch of each partition, with one request for each leader.
async fn send_round(worker: &Worker, pending: &mut [Pending<'_>], acks: i16, limit: Duration) {
    let view = worker.view();
    let (mut by_leader, mut keys) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for batch in pending.iter_mut().filter(|batch| !batch.is_final && keys.insert(batch.key)) {
        match view
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|view| Ok((view, view.leader(&batch.topic, batch.key.1)?.0)))
        {
            Ok((_, address)) => by_leader.entry(address).or_default().push(batch),
            Err(reason) if batch.idempotent.is_none() => batch.result = not_stored(reason),
            Err(_) => {}
        }
    }
    if let Ok(view) = &view {
        join_all(by_leader.into_iter().map(|(address, batches)| send(view, address, batches, acks, limit)))
            .await;
    }
}

async fn send(view: &View, address: &str, mut batches: Vec<&mut Pending<'_>>, acks: i16, limit: Duration) {
    let records = batches.iter().map(|batch| (&*batch.topic, batch.key.1, batch.records.clone()));
    // Without a response, the end of a promotion could not be ordered after the batch.
    let request = produce_request(records, if acks == -1 { -1 } else { 1 }, limit);
    let response = tokio::time::timeout(limit, view.client.to(address, &request)).await;
    let reason = match response {
        Ok(Ok(response)) => {
            let by_place = response.responses.iter().flat_map(|topic| {
                topic.partition_responses.iter().map(move |it| ((topic.name.as_str(), it.index), it))
            });
            let by_place: BTreeMap<_, _> = by_place.collect();
            for batch in batches {
                let topic = batch.topic.clone();
                match by_place.get(&(&*topic, batch.key.1)) {
                    Some(response) => batch.accept(response),
                    None => batch.lose("its response lacks the partition"),
                }
            }
            return;
        }
        Ok(Err(error @ (ClientError::Login { .. } | ClientError::Config(_)))) => {
            return batches.iter_mut().for_each(|batch| batch.result = not_stored(error.to_string()));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the request has timed out".to_owned(),
    };
    batches.iter_mut().for_each(|batch| batch.lose(&reason));
}

/// A request with one batch for each partition.
pub(crate) fn produce_request<'a>(
    batches: impl Iterator<Item = (&'a str, i32, Bytes)>,
    acks: i16,
    limit: Duration,
) -> ProduceRequest {
    let data = |index, records| PartitionProduceData::default().with_index(index).with_records(Some(records));
    let topics = by_topic(batches.map(|(topic, index, records)| (topic, data(index, records))));
    let topics =
        topics.map(|(name, data)| TopicProduceData::default().with_name(name).with_partition_data(data));
    ProduceRequest::default()
        .with_transactional_id(None)
        .with_acks(acks)
        .with_timeout_ms(i32::try_from(limit.as_millis()).unwrap_or(i32::MAX))
        .with_topic_data(topics.collect())
}

fn failed(code: Code, message: impl ToString) -> Forwarded {
    Forwarded::Failed(code.code(), message.to_string())
}

/// Every client retries this error, and knows that the batch was not stored.
fn not_stored(message: impl ToString) -> Forwarded {
    failed(Code::NotEnoughReplicas, message)
}
