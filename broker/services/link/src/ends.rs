//! The ends of following partitions as clients see them, which are those of the source.
//!
//! A client that reads to the end therefore waits for the copy in its fetches. If the copy cannot reach the source's end, because it is
//! stopped or *cut off*, clients get the end of the copy instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::{OffsetQuery, SourceOffset};
use aquifer_image::LinkState;
use aquifer_kafka_client::{ClientError, TopicPartition};
use futures::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::ErrorKind;
use crate::broker::Broker;
use crate::context::Context;
use crate::tracked::{CUT_OFF_AFTER, TrackedPartitions};
use crate::view::by_topic;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);
/// How long a failed query is repeated, and how long the query of a partition that is cut off waits.
const SHORT_LIMIT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause between two requests of a queue, in which more queries can gather.
const REQUEST_PAUSE: Duration = Duration::from_millis(5);
/// The timestamp that queries the record with the largest timestamp, and the first version of ListOffsets that has it.
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);

/// Queries that can share a request. A queue has one request in flight.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueueId {
    address: Arc<str>,
    read_committed: bool,
    /// The special timestamp, or 0 for all searches by time.
    kind: i64,
}

struct Waiter {
    place: TopicPartition,
    timestamp: i64,
    result: oneshot::Sender<SourceOffset>,
}

/// Queries the offsets of one link's source for clients.
pub(crate) struct Ends {
    context: Arc<Context>,
    partitions: Arc<TrackedPartitions>,
    /// The queries that wait for the next request, because one that was sent before them may miss records. Each queue has a task.
    queues: Mutex<BTreeMap<QueueId, Vec<Waiter>>>,
}

impl Ends {
    pub(crate) fn new(context: Arc<Context>, partitions: Arc<TrackedPartitions>) -> Self {
        Self { context, partitions, queues: Mutex::default() }
    }
}

pub(crate) async fn query_all(
    broker: &Broker,
    links: &[Arc<Ends>],
    queries: Vec<OffsetQuery>,
) -> Vec<SourceOffset> {
    let results = queries.into_iter().map(|query| async move {
        let began = Instant::now();
        loop {
            match query_once(broker, links, query).await {
                SourceOffset::Unknown if began.elapsed() < SHORT_LIMIT => sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    });
    join_all(results).await
}

async fn query_once(broker: &Broker, links: &[Arc<Ends>], query: OffsetQuery) -> SourceOffset {
    let OffsetQuery { topic, index, timestamp, read_committed } = query;
    let found = broker.image().topic(topic).and_then(|topic| {
        let link =
            topic.link.clone().filter(|link| link.state.follows() && link.state != LinkState::FailingOver)?;
        let ends = links.iter().find(|ends| ends.context.name == link.link)?;
        Some((TopicPartition::new(&*topic.name, index), link, ends))
    });
    let Some((place, link, ends)) = found else { return SourceOffset::Unknown };
    let view = ends.context.view().ok();
    let on_source = view.as_ref().and_then(|view| view.topics.get(&place.topic));
    if link.stopped.contains_key(&index) || on_source.is_some_and(|it| it.replaces(link.source_id)) {
        return SourceOffset::OnlyCopy;
    }
    let tracked = ends.partitions.get((topic, index));
    let is_cut_off = tracked.is_some_and(|tracked| tracked.state.lock().is_cut_off());
    if let Some(address) = view.and_then(|view| Some(view.leader(&place.topic, index).ok()?.0.clone())) {
        let (result, received) = oneshot::channel();
        let id = QueueId { address, read_committed, kind: timestamp.min(0) };
        enqueue(ends, id, Waiter { place, timestamp, result });
        if let Ok(Ok(result)) = timeout(if is_cut_off { SHORT_LIMIT } else { RESPONSE_LIMIT }, received).await
        {
            if let SourceOffset::Found { offset, .. } = result {
                ends.partitions.note_announced((topic, index), offset);
            }
            return result;
        }
    }
    ends.context.source.refresh();
    if is_cut_off { SourceOffset::OnlyCopy } else { SourceOffset::Unknown }
}

fn enqueue(ends: &Arc<Ends>, id: QueueId, waiter: Waiter) {
    let mut queues = ends.queues.lock();
    let queue = queues.entry(id).or_insert_with_key(|id| {
        ends.context.spawn("link offsets", serve(ends.clone(), id.clone()));
        Vec::new()
    });
    queue.push(waiter);
}

/// Sends requests until the queue is empty.
async fn serve(ends: Arc<Ends>, id: QueueId) {
    loop {
        let mut wanted = BTreeMap::new();
        let waiters: Vec<_> = {
            let mut queues = ends.queues.lock();
            let queue = queues.get_mut(&id).expect("only this task removes the queue");
            queue.retain(|waiter| !waiter.result.is_closed());
            if queue.is_empty() {
                queues.remove(&id);
                return;
            }
            // A request can name a partition only once.
            queue
                .extract_if(.., |it| *wanted.entry(it.place.clone()).or_insert(it.timestamp) == it.timestamp)
                .collect()
        };
        let found = timeout(RESPONSE_LIMIT, request(&ends, &id, wanted)).await.unwrap_or_default();
        for waiter in waiters {
            if let Some(result) = found.get(&waiter.place) {
                // The client may have left.
                let _ = waiter.result.send(*result);
            }
        }
        sleep(REQUEST_PAUSE).await;
    }
}

/// Queries a timestamp in each partition, and omits the partitions that fail.
async fn request(
    ends: &Ends,
    id: &QueueId,
    wanted: BTreeMap<TopicPartition, i64>,
) -> BTreeMap<TopicPartition, SourceOffset> {
    let mut found = BTreeMap::new();
    let Ok(view) = ends.context.view() else { return found };
    let partitions = wanted.iter().map(|(place, timestamp)| {
        let partition = ListOffsetsPartition::default().with_partition_index(place.partition);
        (&*place.topic, partition.with_timestamp(*timestamp))
    });
    let topics = by_topic(partitions)
        .map(|(name, partitions)| ListOffsetsTopic::default().with_name(name).with_partitions(partitions));
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(id.read_committed.into())
        .with_topics(topics.collect());
    let oldest = if id.kind == MAX_TIMESTAMP.0 { MAX_TIMESTAMP.1 } else { 0 };
    match view.client.to_in_versions(&id.address, &request, oldest..=MAX_TIMESTAMP.1).await {
        Ok(response) => {
            for topic in response.topics {
                for it in topic.partitions.iter().filter(|it| it.error_code == 0) {
                    let result = SourceOffset::Found { offset: it.offset, timestamp_ms: it.timestamp };
                    found.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), result);
                }
            }
        }
        Err(ClientError::Unsupported { .. }) => {
            found.extend(wanted.into_keys().map(|place| (place, SourceOffset::OnlyCopy)));
        }
        // The lanes report the failures of the source.
        Err(_) => {}
    }
    found
}

/// Notices the partitions that are cut off or stopped.
pub(crate) async fn watch_failures(ends: Arc<Ends>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        // A lane that waits for the rate does not notice the loss of the source.
        let failure = ends.context.failures.of_connection().map(|it| it.kind);
        // A request to a silent source fails only after its timeout.
        let silent_since = ends
            .context
            .view()
            .ok()
            .map(|it| it.read_at)
            .filter(|at| failure.is_none() && at.elapsed() >= CUT_OFF_AFTER);
        let is_unreachable = failure == Some(ErrorKind::Unreachable) || silent_since.is_some();
        let waits_for_store = ends.context.broker.parts.streams.outage().is_some();
        let mut all = ends.partitions.all();
        // The order in which fetches wake must be reproducible.
        all.sort_unstable_by_key(|tracked| tracked.key);
        for tracked in all {
            let mut state = tracked.state.lock();
            let is_failing = is_unreachable || (state.failure.is_some() && !waits_for_store);
            state.failing_since =
                is_failing.then(|| silent_since.or(state.failing_since).unwrap_or_else(Instant::now));
            tracked.announce_ends(&state);
        }
    }
}
