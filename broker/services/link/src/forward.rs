//! Passes the batches of moved producers to the source.
//!
//! A round sends the waiting batches of one client connection. Each leader of the source gets its requests on one connection, so it
//! appends them in order. The server offers the batches without a final result again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_coordinator::{Forwarded, ForwardedBatch};
use aquifer_image::{Image, LinkState, TopicLink};
use aquifer_partition::{AppendError, Appended, Partition};
use aquifer_record::{BatchHeader, RecordError};
use aquifer_types::TopicId;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::topics::lost_source;
use crate::tracked::TrackedPartitions;
use crate::view::{View, produce_request, within};
use crate::{ErrorKind, Key};

/// The pause before the source gets another batch of a partition for which it has just accepted none.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two attempts to reach the quorum.
const CONFIRM_PAUSE: Duration = Duration::from_millis(50);
const TASK: &str = "forwarding";
const FAILED_OVER: &str = "the topic has failed over";

/// Forwards the batches of one link.
pub(crate) struct Forwarder {
    context: Arc<Context>,
    partitions: Arc<TrackedPartitions>,
    in_flight: Arc<Forwardings>,
    /// The time and the result of each partition's last attempt, if that attempt must be repeated.
    setbacks: Mutex<HashMap<Key, (Instant, Forwarded)>>,
    bytes: AtomicU64,
}

impl Forwarder {
    pub(crate) fn new(
        context: Arc<Context>,
        partitions: Arc<TrackedPartitions>,
        in_flight: Arc<Forwardings>,
    ) -> Self {
        Self { context, partitions, in_flight, setbacks: Mutex::default(), bytes: AtomicU64::new(0) }
    }

    pub(crate) fn forwarded_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

pub(crate) async fn run(
    forwarders: &[&Forwarder],
    batches: Vec<ForwardedBatch>,
    acks: i16,
    limit: Duration,
) -> Vec<Forwarded> {
    let mut results = vec![Forwarded::Held; batches.len()];
    let mut positions = BTreeMap::<Key, Vec<usize>>::new();
    for (position, batch) in batches.iter().enumerate() {
        positions.entry((batch.topic, batch.index)).or_default().push(position);
    }
    for &forwarder in forwarders {
        let (deadline, mut series) = (Instant::now() + limit, Vec::new());
        for (key, positions) in &positions {
            series.extend(Series::new(forwarder, *key, positions.iter().map(|at| &batches[*at].records)));
        }
        let topics: Vec<_> = series.iter().map(|it| it.key.0).collect();
        tokio::select! {
            biased;
            () = send_all(forwarder, &mut series, acks, limit) => {}
            () = failed_over(forwarder, &topics) => {
                series.iter_mut().filter(|it| it.awaits_response()).for_each(|it| it.lose(FAILED_OVER));
            }
        }
        let needs_image = series.iter().any(Series::needs_image);
        let image = if needs_image { current_image(forwarder, deadline).await } else { None };
        for series in series {
            for (position, result) in positions[&series.key].iter().zip(series.finish(image.as_deref())) {
                results[*position] = result;
            }
        }
    }
    results
}

/// Resolves when none of the topics needs the source any more, which may never respond.
async fn failed_over(forwarder: &Forwarder, topics: &[TopicId]) {
    let mut images = forwarder.context.broker.parts.metadata.changes();
    // The channel closes only when the broker stops.
    let _ = images.wait_for(|image| topics.iter().all(|id| image.topic(*id).is_some_and(lost_source))).await;
}

/// An image with all entries that were committed before the call. A producer would send a stored batch again after an error, so the call
/// outlasts an election.
async fn current_image(forwarder: &Forwarder, deadline: Instant) -> Option<Arc<Image>> {
    while !forwarder.context.broker.parts.partitions.confirm_image().await {
        if Instant::now() >= deadline {
            return None;
        }
        sleep(CONFIRM_PAUSE).await;
    }
    Some(forwarder.context.broker.image())
}

/// When each forwarding in flight began, oldest first. A promotion waits until its topic has none.
#[derive(Default)]
pub(crate) struct Forwardings(Mutex<HashMap<Key, Vec<Instant>>>);

impl Forwardings {
    fn begin(&self, key: Key) -> InFlight<'_> {
        let mut all = self.0.lock();
        let began = Instant::now();
        all.entry(key).or_default().push(began);
        InFlight { all: self, key, began }
    }

    pub(crate) fn topics(&self) -> BTreeSet<TopicId> {
        self.0.lock().keys().map(|key| key.0).collect()
    }

    /// All forwardings of the partition that began before this time have ended.
    pub(crate) fn horizon(&self, key: Key) -> Instant {
        self.0.lock().get(&key).map_or_else(Instant::now, |times| times[0])
    }
}

struct InFlight<'a> {
    all: &'a Forwardings,
    key: Key,
    began: Instant,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        let times = all.get_mut(&self.key).expect("the forwarding has begun");
        times.remove(times.partition_point(|time| *time < self.began));
        if times.is_empty() {
            all.remove(&self.key);
        }
    }
}

/// The batches of one partition that a round sends.
struct Series<'a> {
    forwarder: &'a Forwarder,
    _in_flight: InFlight<'a>,
    key: Key,
    topic: Arc<str>,
    /// The topic's link before the batches were sent.
    link: Arc<TopicLink>,
    /// Set if the batches are idempotent.
    partition: Option<Arc<Partition>>,
    batches: Vec<(BatchHeader, Bytes)>,
    /// The results of the first batches. The other batches are held.
    results: Vec<Forwarded>,
    is_denied: bool,
}

impl<'a> Series<'a> {
    /// Takes as many of the waiting batches as may be in flight together. `None` if this link does not forward the topic.
    fn new<'b>(
        forwarder: &'a Forwarder,
        key: Key,
        mut waiting: impl Iterator<Item = &'b Bytes>,
    ) -> Option<Self> {
        let forwarded = || {
            let image = forwarder.context.broker.image();
            let topic = image.topic(key.0)?;
            let link = topic
                .link
                .clone()
                .filter(|link| link.link == forwarder.context.name && link.state.forwards())?;
            Some((topic.name.clone(), link))
        };
        // The state is read again after the topic is counted. A promotion reads the count after it has changed the state.
        let in_flight = forwarded().map(|_| forwarder.in_flight.begin(key))?;
        let ((topic, link), (partition, batches, results)) = (forwarded()?, Default::default());
        let mut series = Self {
            forwarder,
            _in_flight: in_flight,
            key,
            topic,
            link,
            partition,
            batches,
            results,
            is_denied: false,
        };
        let setback = forwarder.setbacks.lock().get(&key).cloned();
        // If an obstacle ended between two batches in flight, the second one would overtake the first one.
        let is_probe = setback.is_some() || (series.link.fenced && series.link.state == LinkState::Following);
        let first = match setback {
            _ if forwarder.context.is_standby() => Err(series.refuse_as_standby(waiting.next()?)),
            Some((at, result)) if at.elapsed() < RETRY_PAUSE => Err(result),
            _ => series.push(waiting.next()?),
        };
        match first {
            Err(result) => series.results.push(result),
            Ok(()) if is_probe => {}
            Ok(()) => drop(waiting.try_for_each(|records| series.push(records))),
        }
        Some(series)
    }

    /// The producer retries, so it continues after a failover.
    fn refuse_as_standby(&self, records: &[u8]) -> Forwarded {
        if let Ok(partition) =
            self.forwarder.context.broker.parts.partitions.get_for_append(self.key.0, self.key.1)
        {
            partition.note_refusal(records);
        }
        not_stored(format!(
            "This cluster is a standby, and the topic is a read-only copy of link '{}'. Use the primary's bootstrap.servers.",
            self.forwarder.context.name
        ))
    }

    /// The error is the result of a batch that must not be sent.
    fn push(&mut self, records: &Bytes) -> Result<(), Forwarded> {
        let header = BatchHeader::parse(records).map_err(|error| failed(Code::CorruptMessage, error))?;
        if header.has_producer_id() {
            header.verify(records).map_err(|error| failed(Code::CorruptMessage, error))?;
        }
        let is_plain = !header.has_producer_id() && !header.is_transactional();
        match (self.batches.last(), &self.partition) {
            (_, None) if is_plain => {}
            (None, _) => self.partition = Some(self.check_first(&header, records)?),
            (Some((previous, _)), Some(partition))
                if !header.is_transactional() && partition.may_forward_behind(previous, &header) => {}
            _ => return Err(Forwarded::Held),
        }
        self.batches.push((header, records.clone()));
        Ok(())
    }

    fn check_first(&self, header: &BatchHeader, records: &[u8]) -> Result<Arc<Partition>, Forwarded> {
        let partition = self.forwarder.context.broker.parts.partitions.get_for_append(self.key.0, self.key.1);
        let partition = partition.map_err(|error| failed(Code::NotLeaderOrFollower, error))?;
        if header.is_transactional() {
            partition.note_refusal(records);
            return Err(not_stored(
                "The topic follows the source of a link. Transactions continue when it is promoted.",
            ));
        }
        match partition.check_forward(header) {
            Ok(None) => Ok(partition),
            Ok(Some(Appended { base_offset, log_start_offset, .. })) => {
                Err(Forwarded::Stored { base_offset, log_append_time_ms: -1, log_start_offset })
            }
            Err(error @ AppendError::FromBeforeLink { .. }) => Err(failed(Code::InvalidRecord, error)),
            Err(error) => Err(failed(Code::NotLeaderOrFollower, error)),
        }
    }

    /// A batch as it is sent, with its topic and partition.
    fn entry(&self, number: usize) -> Option<(&str, i32, Bytes)> {
        let (header, records) = self.batches.get(number)?;
        let records = match self.forwarder.context.ids.alias(header.producer_id, self.link.reverts) {
            producer_id if producer_id == header.producer_id => records.clone(),
            producer_id => BatchHeader { producer_id, ..*header }.rewrite(records).freeze(),
        };
        Some((&self.topic, self.key.1, records))
    }

    fn awaits_response(&self) -> bool {
        self.results.len() < self.batches.len()
    }

    /// Records the response to the next batch.
    fn accept(&mut self, response: &PartitionProduceResponse) {
        let (forwarder, (header, records)) = (self.forwarder, &self.batches[self.results.len()]);
        let result = match Code::try_from_code(response.error_code) {
            None => {
                let PartitionProduceResponse { base_offset, log_append_time_ms, log_start_offset, .. } =
                    *response;
                forwarder
                    .partitions
                    .note_announced(self.key, BatchHeader { base_offset, ..*header }.end_offset());
                forwarder.bytes.fetch_add(records.len() as u64, Ordering::Relaxed);
                if !forwarder.context.is_own(header.producer_id) {
                    let tracked = forwarder.partitions.get(self.key);
                    tracked.inspect(|tracked| tracked.state.lock().writers.forwarded(base_offset));
                }
                Forwarded::Stored { base_offset, log_append_time_ms, log_start_offset }
            }
            Some(Code::NotLeaderOrFollower | Code::LeaderNotAvailable | Code::UnknownTopicOrPartition) => {
                unavailable("the partition has no leader")
            }
            Some(Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed) => {
                self.is_denied = true;
                Forwarded::Held
            }
            Some(Code::OutOfOrderSequenceNumber) if !self.results.iter().all(is_stored) => Forwarded::Held,
            Some(code) => {
                let message = response
                    .error_message
                    .as_deref()
                    .unwrap_or("The source of the link has rejected the batch.");
                let records = response.record_errors.iter().map(|it| RecordError {
                    index: it.batch_index,
                    message: it.batch_index_error_message.as_deref().unwrap_or(message).to_owned(),
                });
                Forwarded::Failed(code.code(), message.to_owned(), records.collect())
            }
        };
        self.results.push(result);
    }

    /// The remaining batches have no response, so the source may have stored them. Only idempotent ones can be sent again.
    fn lose(&mut self, reason: &str) {
        let result = match self.partition {
            Some(_) => unavailable(reason),
            None => {
                failed(Code::RequestTimedOut, format!("The source of the link did not respond: {reason}"))
            }
        };
        self.results.resize(self.batches.len(), result);
    }

    /// Whether the source has denied a batch, although this broker knew of no promotion.
    fn is_denied_without_fence(&self) -> bool {
        self.is_denied && self.link.state == LinkState::Following && !self.link.fenced
    }

    fn needs_image(&self) -> bool {
        self.is_denied_without_fence() || self.results.iter().any(|it| is_stored(it) || is_gap(it))
    }

    /// The results for the producer. `image` was current after the source's responses.
    fn finish(mut self, image: Option<&Image>) -> Vec<Forwarded> {
        let link = image.and_then(|image| image.topic(self.key.0)?.link.as_deref());
        if self.is_denied_without_fence() && link.is_some_and(|link| link.since == self.link.since) {
            // The permission is the link's and not the producer's, for which the source's error would be fatal.
            let reason = format!("the link's user may not write to topic '{}' on the source", self.topic);
            self.forwarder.context.report(TASK, Err(ErrorKind::Permission.error(&reason)));
            self.results
                .iter_mut()
                .filter(|it| **it == Forwarded::Held)
                .for_each(|it| *it = not_stored(&reason));
        }
        if image.and_then(|image| image.topic(self.key.0)).is_some_and(lost_source)
            && !self.batches.is_empty()
        {
            // The copy may have ended before the source stored the batches.
            self.results.clear();
            self.lose(FAILED_OVER);
        }
        self.note_results();
        // A promotion includes the stored batches if it drains later, or if it waits for this broker. It waits for no fenced broker.
        let drains_later =
            link.is_some_and(|link| link.state.forwards() && link.reverts == self.link.reverts);
        let parts = &self.forwarder.context.broker.parts;
        let broker = image.and_then(|image| image.broker(parts.node));
        let is_awaited = broker.is_some_and(|it| it.is_live() && it.epoch == parts.epoch);
        if !drains_later && !is_awaited {
            let message = "The broker could not confirm that the topic still follows its source.";
            for result in self.results.iter_mut().filter(|result| is_stored(result)) {
                *result = failed(Code::RequestTimedOut, message);
            }
        }
        self.results
    }

    /// Records the source's results for later rounds.
    fn note_results(&self) {
        let mut sent = self.batches.iter().zip(&self.results);
        if let Some(partition) = &self.partition {
            for ((header, records), result) in sent.clone() {
                match result {
                    Forwarded::Stored { .. } => partition.note_forwarded(header, true),
                    Forwarded::Failed(code, ..)
                        if !Code::try_from_code(*code).is_some_and(|it| it.is_retriable()) =>
                    {
                        partition.note_forwarded(header, false);
                    }
                    _ => partition.note_refusal(records),
                }
            }
        }
        match sent.find(|(_, result)| !is_stored(result)) {
            Some((_, result @ (Forwarded::Held | Forwarded::Unavailable(_)))) => {
                self.forwarder.setbacks.lock().insert(self.key, (Instant::now(), result.clone()));
                if *result != Forwarded::Held {
                    self.forwarder.context.source.refresh();
                }
            }
            None if !self.batches.is_empty() => drop(self.forwarder.setbacks.lock().remove(&self.key)),
            _ => {}
        }
    }
}

async fn send_all(forwarder: &Forwarder, all: &mut [Series<'_>], acks: i16, limit: Duration) {
    let (view, mut by_leader) = (forwarder.context.view(), BTreeMap::<_, Vec<_>>::new());
    for series in all.iter_mut().filter(|series| series.awaits_response()) {
        match view.as_ref().map_err(Clone::clone).and_then(|view| view.leader(&series.topic, series.key.1)) {
            Ok((address, _)) => by_leader.entry(address).or_default().push(series),
            Err(reason) => series.results.push(unavailable(reason)),
        }
    }
    let Some(view) = view.as_ref().ok().filter(|_| !by_leader.is_empty()) else { return };
    join_all(by_leader.into_iter().map(|(address, group)| send(view, address, group, acks, limit))).await;
    if all.iter().flat_map(|series| &series.results).all(is_stored) {
        forwarder.context.report(TASK, Ok(()));
    }
    // A replaced leader lacks the batches that its successor has stored, and its sequence error would be fatal to the producer.
    let doubtful = all.iter().filter(|series| series.results.iter().any(is_gap));
    if let Err(reason) = view.confirm_leaders(doubtful.map(|series| &*series.topic).collect()).await {
        let gaps = all.iter_mut().flat_map(|series| &mut series.results).filter(|result| is_gap(result));
        gaps.for_each(|result| *result = unavailable(&reason));
    }
}

/// The nth request has the nth batch of each partition.
async fn send(view: &View, address: &str, mut group: Vec<&mut Series<'_>>, acks: i16, limit: Duration) {
    let pipeline = match within(limit, async { Ok(view.client.pipeline(address).await?) }).await {
        Ok(pipeline) => pipeline,
        Err(reason) => return group.iter_mut().for_each(|series| series.results.push(unavailable(&reason))),
    };
    let count = group.iter().map(|series| series.batches.len()).max().unwrap_or(0);
    let request =
        |number| produce_request(group.iter().filter_map(|series| series.entry(number)), acks, limit);
    let requests: Vec<_> = (0..count).map(request).collect();
    let mut receive = |response: ProduceResponse| {
        let by_place = response.responses.iter().flat_map(|topic| {
            topic.partition_responses.iter().map(move |it| ((topic.name.as_str(), it.index), it))
        });
        let by_place: BTreeMap<_, _> = by_place.collect();
        group.retain_mut(|series| {
            match by_place.get(&(&*series.topic, series.key.1)).copied() {
                Some(response) => series.accept(response),
                None => series.lose("its response lacks the partition"),
            }
            series.awaits_response()
        });
    };
    if let Err(error) = pipeline.produce(&requests, &mut receive).await {
        group.iter_mut().for_each(|series| series.lose(&error.to_string()));
    }
}

fn is_stored(result: &Forwarded) -> bool {
    matches!(result, Forwarded::Stored { .. })
}

fn is_gap(result: &Forwarded) -> bool {
    matches!(result, Forwarded::Failed(code, ..) if *code == Code::OutOfOrderSequenceNumber.code())
}

fn unavailable(reason: impl std::fmt::Display) -> Forwarded {
    Forwarded::Unavailable(format!("The source of the link is unavailable: {reason}"))
}

fn failed(code: Code, message: impl ToString) -> Forwarded {
    Forwarded::Failed(code.code(), message.to_string(), Vec::new())
}

/// Every client retries this error, and knows that the batch was not stored.
fn not_stored(message: impl ToString) -> Forwarded {
    failed(Code::NotEnoughReplicas, message)
}
