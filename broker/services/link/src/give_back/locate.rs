//! Reads where the source's log ends, and checks that only the link has written to it since the promotion.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_image::{LinkState, LinkStop};
use aquifer_kafka_client::{TopicPartition, accepted};
use aquifer_record::{BatchHeader, FetchedBatches, Records};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, DescribeProducersRequest, FetchRequest};
use tracing::warn;

use super::step::{self, Step};
use super::{Lane, ROUND_BYTES};
use crate::tracked::Tracked;
use crate::view::{Bound, by_topic, settled};
use crate::{LinkError, Result, other};

/// A partition's results by its place on the source.
type ByPlace<T> = BTreeMap<TopicPartition, Result<T>>;

impl Lane<'_> {
    /// Compares the source's ends with the expected ones, so that a foreign write is also detected in an idle partition.
    pub(super) async fn check_ends(&self, partitions: &[Arc<Tracked>]) {
        let expected = |tracked: &Tracked| {
            let state = tracked.state.lock();
            match state.link.state {
                LinkState::Promoted => state.link.promoted_ends.get(tracked.key.1 as usize).copied(),
                _ => state.next_sequence.and(state.source_end),
            }
        };
        let known: Vec<_> =
            partitions.iter().filter_map(|tracked| Some((tracked, expected(tracked)?))).collect();
        let places: Vec<_> = known.iter().map(|(tracked, _)| tracked.place.clone()).collect();
        let ends = self.view.offsets(&places, Bound::HighWatermark).await;
        for (tracked, expected) in known {
            match &ends[&tracked.place] {
                Ok(end) if *end > expected => self.returner.stops.add(tracked, LinkStop::Diverged(expected)),
                Ok(end) if *end == expected => tracked.state.lock().failure = None,
                Ok(_) => self.lose(tracked, other("the source lacks records that it had acknowledged")),
                Err(reason) => self.lose(tracked, reason.clone()),
            }
        }
    }

    /// Finds the source's end and the next sequence of the partitions whose position is in doubt.
    pub(super) async fn locate(&self, partitions: &[Arc<Tracked>]) {
        let is_lost = |tracked: &&Arc<Tracked>| {
            let state = tracked.state.lock();
            state.link.state.returns()
                && state.next_sequence.is_none()
                && state.not_before <= tokio::time::Instant::now()
        };
        let lost: Vec<_> = partitions.iter().filter(is_lost).collect();
        if lost.is_empty() {
            return;
        }
        let places: Vec<_> = lost.iter().map(|tracked| tracked.place.clone()).collect();
        // If the end is the same before and after the query of the sequence, the two belong together.
        let replicated = self.view.offsets(&places, Bound::HighWatermark).await;
        let sequences = self.next_sequences(&places).await;
        let ends = settled(replicated, &self.view.offsets(&places, Bound::LogEnd).await);
        let extended = lost.iter().filter_map(|tracked| {
            let end = *ends[&tracked.place].as_ref().ok()?;
            (end > promoted_end(tracked)).then_some((&tracked.place, end - 1))
        });
        let tails = self.batches_at(extended.collect()).await;
        for tracked in lost {
            let place = &tracked.place;
            let found = ends[place].clone().and_then(|end| Ok((end, result_of(&sequences, place)?)));
            let checked = match found {
                Ok((end, sequence)) => {
                    self.is_aligned(tracked, end, &tails).await.map(|is| (is, end, sequence))
                }
                Err(reason) => Err(reason),
            };
            match checked {
                Ok((Some(true), end, sequence)) => {
                    let mut state = tracked.state.lock();
                    (state.source_end, state.next_sequence) = (Some(end), Some(sequence));
                    tracked.partition.set_source_end(end);
                }
                Ok((Some(false), end, _)) => {
                    self.returner.stops.add(tracked, LinkStop::Diverged(promoted_end(tracked).min(end)));
                }
                Ok((None, ..)) => {}
                Err(reason) => self.lose(tracked, reason),
            }
        }
    }

    /// Whether the source's log, which ends at `end`, is a beginning of the local one. `None` if the response was too full to tell.
    async fn is_aligned(
        &self,
        tracked: &Tracked,
        end: i64,
        tails: &Result<ByPlace<Tail>>,
    ) -> Result<Option<bool>> {
        let (partition, promoted) = (&tracked.partition, promoted_end(tracked));
        if end < promoted.max(partition.log_start_offset()) || end > partition.high_watermark() {
            return Ok(Some(false));
        }
        let tail = if end == promoted { Tail::Deleted } else { result_of(tails, &tracked.place)? };
        let (header, batch) = match tail {
            Tail::Batch(header, batch) => (header, batch),
            Tail::Deleted => return Ok(Some(true)),
            Tail::Omitted => return Ok(None),
        };
        if !self.returner.context.ids.is_returned(header.producer_id) {
            let (offset, producer_id) = (header.base_offset, header.producer_id);
            warn!(partition = %tracked.place, offset, producer_id, "another producer has written to the source");
            return Ok(Some(false));
        }
        if end == partition.log_start_offset() {
            return Ok(Some(true));
        }
        let content = |record: aquifer_record::Record| (record.key, record.value, record.headers);
        let theirs = Records::new(&batch).map_err(other)?.last().transpose().map_err(other)?;
        Ok(Some(match step::at(partition, end - 1, (0, 0)).await? {
            Some(Step::Records { batch, .. }) => {
                let ours = Records::new(&batch).map_err(other)?.next().transpose().map_err(other)?;
                !header.is_control() && ours.map(content) == theirs.map(content)
            }
            // Compaction may have removed the record since it was returned.
            _ => header.is_control() || partition.config().compact,
        }))
    }

    /// The next sequence that the source expects from the link's producer.
    async fn next_sequences(&self, places: &[TopicPartition]) -> Result<ByPlace<i32>> {
        let topics = by_topic(places.iter().map(|place| (&*place.topic, place.partition)));
        let topics = topics
            .map(|(name, indexes)| TopicRequest::default().with_name(name).with_partition_indexes(indexes));
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let mut sequences = BTreeMap::new();
        for topic in self.view.client.to(self.address, &request).await?.topics {
            for found in topic.partitions {
                let own = found
                    .active_producers
                    .iter()
                    .find(|it| it.producer_id.0 == self.returner.context.ids.returner());
                let next = own.map_or(0, |own| own.last_sequence.checked_add(1).unwrap_or(0));
                let result =
                    accepted("the source", found.error_code, found.error_message.as_deref()).map(|()| next);
                sequences.insert(
                    TopicPartition::new(topic.name.as_str(), found.partition_index),
                    result.map_err(LinkError::from),
                );
            }
        }
        Ok(sequences)
    }

    /// The source's batches at these offsets.
    async fn batches_at(&self, offsets: Vec<(&TopicPartition, i64)>) -> Result<ByPlace<Tail>> {
        let mut tails = BTreeMap::new();
        if offsets.is_empty() {
            return Ok(tails);
        }
        let partition = |index, offset| {
            FetchPartition::default()
                .with_partition(index)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(1 << 20)
        };
        let topics = by_topic(
            offsets.iter().map(|(place, offset)| (&*place.topic, partition(place.partition, *offset))),
        );
        let topics = topics
            .map(|(name, partitions)| FetchTopic::default().with_topic(name).with_partitions(partitions));
        let request =
            FetchRequest::default().with_replica_id(BrokerId(-1)).with_max_bytes(ROUND_BYTES as i32);
        let request = request.with_session_epoch(-1).with_topics(topics.collect());
        for topic in self.view.client.to(self.address, &request).await?.responses {
            for data in topic.partitions {
                let tail = match accepted("the source", data.error_code, None) {
                    Err(error) if error.code() == Some(Code::OffsetOutOfRange) => Ok(Tail::Deleted),
                    Err(error) => Err(error.into()),
                    Ok(()) => match FetchedBatches::new(data.records.unwrap_or_default(), 0).next() {
                        Some(batch) => batch.map(|(header, batch)| Tail::Batch(header, batch)).map_err(other),
                        None => Ok(Tail::Omitted),
                    },
                };
                tails.insert(TopicPartition::new(topic.topic.as_str(), data.partition_index), tail);
            }
        }
        Ok(tails)
    }
}

/// The last batch of the source's log.
#[derive(Clone)]
enum Tail {
    Batch(BatchHeader, Bytes),
    Deleted,
    Omitted,
}

/// A partition that was added after the promotion began empty.
fn promoted_end(tracked: &Tracked) -> i64 {
    tracked.state.lock().link.promoted_ends.get(tracked.key.1 as usize).copied().unwrap_or(0)
}

fn result_of<T: Clone>(results: &Result<ByPlace<T>>, place: &TopicPartition) -> Result<T> {
    let found = results.as_ref().ok().and_then(|results| results.get(place));
    found.cloned().unwrap_or_else(|| Err(super::missing(results)))
}
