//! The lane that keeps the source current after a promotion, and that detects other writes to it.
//!
//! The source assigns its own offsets, so the lane writes exactly one entry for each local offset, and checks where it lands:
//!
//! - Committed records are sent by one idempotent producer. Its sequence makes a repeated batch harmless, whichever broker sends it.
//! - Every other offset gets an abort marker of an unused producer id, which consumers skip. A marker is never sent again. After a
//!   failure, the lane waits and reads the source's end.

mod locate;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_image::LinkStop;
use aquifer_kafka_client::accepted;
use bytes::Bytes;
use futures::future::join;
use futures::{StreamExt as _, stream};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{ProducerId, WriteTxnMarkersRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::step::Step;
use crate::context::Context;
use crate::stops::Stops;
use crate::tracked::{Assigned, Tracked};
use crate::view::{QUERY_LIMIT, View, produce_request, topic_name};
use crate::{Key, LinkError, Result, other};

/// How long a request that is in doubt may take to reach the source's log. The source's end is read only after this time.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_millis(25);
/// How often the source's ends are compared with the expected ones.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The limits of one round.
const ROUND_BYTES: usize = 16 << 20;
const ROUND_MARKERS: i64 = 5_000;
const CONCURRENT_READS: usize = 16;

/// The state that the returning lanes of one link share.
pub(crate) struct Returner {
    context: Arc<Context>,
    stops: Arc<Stops>,
    /// The partitions that a lane is appending to on the source.
    claimed: Mutex<BTreeSet<Key>>,
    bytes: AtomicU64,
}

impl Returner {
    pub(crate) fn new(context: Arc<Context>, stops: Arc<Stops>) -> Self {
        Self { context, stops, claimed: Mutex::default(), bytes: AtomicU64::new(0) }
    }

    pub(crate) fn returned_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

pub(crate) async fn run(returner: Arc<Returner>, address: Arc<str>, assigned: Assigned) {
    let (mut next_check, mut turn) = (Instant::now(), 0);
    while assigned.has_changed().is_ok() {
        let is_due = next_check <= Instant::now();
        let mut claim = Claim::of(&returner, &assigned.borrow(), is_due);
        let (Ok(view), false) = (returner.context.view(), claim.partitions.is_empty()) else {
            drop(claim);
            sleep(IDLE_PAUSE).await;
            continue;
        };
        let lane = Lane { returner: &returner, view: &view, address: &address };
        if is_due {
            lane.check_ends(&claim.partitions).await;
            next_check = Instant::now() + CHECK_INTERVAL;
        }
        lane.locate(&claim.partitions).await;
        let first = turn % claim.partitions.len();
        claim.partitions.rotate_left(first);
        let sent = lane.send(&claim.partitions).await;
        drop(claim);
        turn += sent;
        if sent == 0 {
            sleep(IDLE_PAUSE).await;
        }
    }
}

/// The partitions of a round. While the source's leader changes, two lanes can have the same partition, but only one may work on it.
struct Claim<'a> {
    returner: &'a Returner,
    partitions: Vec<Arc<Tracked>>,
}

impl<'a> Claim<'a> {
    /// Claims the partitions that have work, or `all` that are not waiting.
    fn of(returner: &'a Returner, assigned: &[Arc<Tracked>], all: bool) -> Self {
        let now = Instant::now();
        let mut claimed = returner.claimed.lock();
        let has_work = |tracked: &&Arc<Tracked>| {
            let state = tracked.state.lock();
            let is_behind =
                || state.source_end.is_some_and(|end| end < tracked.partition.last_stable_offset());
            let has_work = state.link.state.returns() && (state.next_sequence.is_none() || is_behind());
            (all || has_work) && !state.is_stopped && state.not_before <= now
        };
        let mut partitions = Vec::new();
        for tracked in assigned.iter().filter(has_work) {
            let was_free = claimed.insert(tracked.key);
            if was_free {
                partitions.push(tracked.clone());
            }
        }
        Self { returner, partitions }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut claimed = self.returner.claimed.lock();
        for tracked in &self.partitions {
            claimed.remove(&tracked.key);
        }
    }
}

struct Lane<'a> {
    returner: &'a Returner,
    view: &'a View,
    address: &'a str,
}

/// What a round writes to one partition at the source's end.
struct Write<'a, T> {
    tracked: &'a Tracked,
    offset: i64,
    count: i64,
    content: T,
}

impl Lane<'_> {
    /// Writes the next step of each partition. Returns the number of partitions that had one.
    async fn send(&self, partitions: &[Arc<Tracked>]) -> usize {
        let reads: Vec<_> = partitions.iter().map(|tracked| self.next_step(tracked)).collect();
        let mut steps = stream::iter(reads).buffered(CONCURRENT_READS);
        let (mut batches, mut markers, mut bytes, mut marker_count) = (Vec::new(), Vec::new(), 0, 0);
        while bytes < ROUND_BYTES && marker_count < ROUND_MARKERS {
            match steps.next().await {
                Some(Some((tracked, offset, Step::Records { batch, count }))) => {
                    bytes += batch.len();
                    batches.push(Write { tracked, offset, count, content: batch });
                }
                Some(Some((tracked, offset, Step::Markers(count)))) => {
                    marker_count += count;
                    markers.push(Write { tracked, offset, count, content: () });
                }
                Some(None) => {}
                None => break,
            }
        }
        drop(steps);
        // The partition's next leader may already have read the source's end.
        markers.retain(|write| !write.tracked.partition.is_closed() && !write.tracked.partition.is_held());
        join(self.send_records(&batches), self.send_markers(&markers)).await;
        batches.len() + markers.len()
    }

    async fn next_step<'a>(&self, tracked: &'a Tracked) -> Option<(&'a Tracked, i64, Step)> {
        let (offset, sequence) = {
            let state = tracked.state.lock();
            state.source_end.zip(state.next_sequence).filter(|_| !state.is_stopped)?
        };
        match step::at(&tracked.partition, offset, (self.returner.context.ids.returner(), sequence)).await {
            Ok(step) => step.map(|step| (tracked, offset, step)),
            Err(reason) => {
                tracked.fail(reason.about("the records for the source cannot be read"), SETTLE_TIME);
                None
            }
        }
    }

    async fn send_records(&self, writes: &[Write<'_, Bytes>]) {
        if writes.is_empty() {
            return;
        }
        let batches =
            writes.iter().map(|it| (&*it.tracked.place.topic, it.tracked.key.1, it.content.clone()));
        let response = self
            .view
            .client
            .to(self.address, &produce_request(batches, -1, QUERY_LIMIT))
            .await
            .map_err(LinkError::from);
        let results = response.iter().flat_map(|response| &response.responses).flat_map(|topic| {
            topic.partition_responses.iter().map(move |it| ((topic.name.as_str(), it.index), it))
        });
        let results: BTreeMap<_, _> = results.collect();
        for write in writes {
            let stored = results.get(&(&*write.tracked.place.topic, write.tracked.key.1)).map(|it| {
                accepted("the source", it.error_code, it.error_message.as_deref())
                    .map(|()| it.base_offset)
                    .map_err(LinkError::from)
            });
            match stored.unwrap_or_else(|| Err(missing(&response))) {
                Ok(offset) if offset == write.offset => {
                    self.returner.bytes.fetch_add(write.content.len() as u64, Ordering::Relaxed);
                    advance(write, write.count);
                }
                Ok(offset) => {
                    self.returner.stops.add(write.tracked, LinkStop::Diverged(offset.min(write.offset)));
                }
                Err(reason) => self.lose(write.tracked, reason),
            }
        }
    }

    async fn send_markers(&self, writes: &[Write<'_, ()>]) {
        if writes.is_empty() {
            return;
        }
        let producers = |write: &Write<'_, ()>| {
            let (ids, stream) = (self.returner.context.ids, write.tracked.partition.stream_id());
            (0..write.count).map(move |number| ids.marker(stream, number))
        };
        let mut request = WriteTxnMarkersRequest::default();
        for write in writes {
            let Tracked { place, partition, .. } = write.tracked;
            let topic = WritableTxnMarkerTopic::default().with_name(topic_name(&place.topic));
            // As the coordinator epoch, the leader epoch makes the source reject the late markers of a former leader.
            let marker = WritableTxnMarker::default()
                .with_topics(vec![topic.with_partition_indexes(vec![place.partition])])
                .with_coordinator_epoch(partition.leader_epoch());
            request
                .markers
                .extend(producers(write).map(|id| marker.clone().with_producer_id(ProducerId(id))));
        }
        let response = self.view.client.to(self.address, &request).await.map_err(LinkError::from);
        let codes = response.iter().flat_map(|response| &response.markers).filter_map(|marker| {
            Some((marker.producer_id.0, marker.topics.first()?.partitions.first()?.error_code))
        });
        let codes: BTreeMap<_, _> = codes.collect();
        for write in writes {
            let written = producers(write).try_for_each(|id| match codes.get(&id) {
                Some(code) => accepted("the source", *code, None).map_err(LinkError::from),
                None => Err(missing(&response)),
            });
            match written {
                Ok(()) => advance(write, 0),
                Err(reason) => self.lose(write.tracked, reason),
            }
        }
    }

    /// The source's end is in doubt, and must be read again.
    fn lose(&self, tracked: &Tracked, reason: LinkError) {
        tracked.state.lock().next_sequence = None;
        tracked.fail(reason, SETTLE_TIME);
        self.returner.context.source.refresh();
    }
}

/// Records a successful write that has used this many sequence numbers.
fn advance<T>(write: &Write<'_, T>, sequences: i64) {
    let (mut state, end) = (write.tracked.state.lock(), write.offset + write.count);
    state.next_sequence =
        state.next_sequence.map(|next| ((i64::from(next) + sequences) & i64::from(i32::MAX)) as i32);
    (state.source_end, state.failure) = (Some(end), None);
    write.tracked.partition.set_source_end(end);
}

/// Why a response has no result for a partition.
fn missing<T>(response: &Result<T>) -> LinkError {
    response.as_ref().err().cloned().unwrap_or_else(|| other("the source's response lacks the partition"))
}
