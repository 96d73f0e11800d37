//! Reading a partition from its log start.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_partition::{Partition, ReadError, ReadRequest};
use aquifer_record::{BatchError, Batches, EndMarker, Records};
use aquifer_runtime::Clock;
use aquifer_types::TopicId;
use bytes::Bytes;
use futures::{StreamExt, stream};
use thiserror::Error;
use tokio::time::Instant;
use tracing::info;
use uuid::Uuid;

use super::{Inbox, Message, log::name, state::State};
use crate::{LogRecord, Now, Refusal, SchemaError, Shard};

/// The size of each read.
const READ_BYTES: usize = 1024 * 1024;
/// The number of parts whose beginnings are read concurrently, and the size of each such read. Both are
/// limited because a broker may load all partitions of the topic together.
const CONCURRENT_READS: usize = 16;
const BEGINNING_BYTES: usize = 64 * 1024;
/// A rise of the leader epoch by this much marks a restore or a forced quorum in the log. Both skip twice as many epochs, but a
/// recovered WAL may have used some of them. If a partition moves this often without a write, its groups merely rebalance.
const RECOVERY_EPOCHS: i32 = 5_000;

#[derive(Debug, Error)]
pub(super) enum LoadError {
    #[error("could not read at offset {offset}: {source}")]
    Read { offset: i64, source: ReadError },
    #[error("the batch at offset {offset} is unreadable: {reason}")]
    Batch { offset: i64, reason: String },
    #[error("could not decode the record at offset {offset}: {source}")]
    Record { offset: i64, source: SchemaError },
    #[error("the read at offset {offset} returned no records, although the high watermark is {end}")]
    Gap { offset: i64, end: i64 },
}

/// Loads the state, and returns the approximate size of the records read. Requests that arrive meanwhile get
/// a retriable error.
pub(super) async fn load<S: Shard>(
    state: &mut State<S>,
    partition: &Arc<Partition>,
    clock: &Clock,
    inbox: &mut Inbox<S>,
) -> Result<usize, LoadError> {
    let started = Instant::now();
    let mut loading = Loading {
        state,
        clock,
        leader_epoch: None,
        offset: partition.log_start_offset(),
        bytes: 0,
        open: BTreeSet::new(),
    };
    let records = {
        let reading = loading.read_all(partition);
        tokio::pin!(reading);
        loop {
            tokio::select! {
                records = &mut reading => break records?,
                Some(Message { reply, .. }) = inbox.requests.recv() => drop(reply.send(Err(Refusal::LoadInProgress))),
                Some(Message { reply, .. }) = inbox.queries.recv() => drop(reply.send(Err(Refusal::LoadInProgress))),
            }
        }
    };
    let Loading { bytes, state, .. } = loading;
    info!(
        partition = %name(partition),
        records,
        bytes,
        unknown = state.unknown(),
        took_ms = started.elapsed().as_millis(),
        "loaded"
    );
    Ok(bytes)
}

struct Loading<'a, S> {
    state: &'a mut State<S>,
    clock: &'a Clock,
    /// The leader epoch of the last replayed batch.
    leader_epoch: Option<i32>,
    /// The next offset to replay.
    offset: i64,
    /// The size of the records replayed so far.
    bytes: usize,
    /// The producers of the transactions that have no marker so far.
    open: BTreeSet<i64>,
}

impl<S: Shard> Loading<'_, S> {
    /// Replays the partition from its log start, and returns the number of offsets read.
    async fn read_all(&mut self, partition: &Arc<Partition>) -> Result<i64, LoadError> {
        // Only the owner writes to this partition, so the end cannot move during the load.
        let (start, end) = (self.offset, partition.high_watermark());
        // Commits arrive slowly, so the log may consist of many small parts. Each part costs a round trip to
        // the store, so their beginnings are read concurrently.
        let parts = std::iter::once(start).chain(partition.parts_after(start));
        let parts: Vec<i64> = parts.take_while(|part| *part < end).collect();
        let mut part_ends = parts.clone().into_iter().skip(1).chain([end]);
        let mut beginnings = stream::iter(parts)
            .map(|part| read(partition.clone(), part, BEGINNING_BYTES))
            .buffered(CONCURRENT_READS);
        while let (Some(beginning), Some(part_end)) = (beginnings.next().await, part_ends.next()) {
            self.replay_all(beginning?)?;
            while self.offset < part_end {
                let before = self.offset;
                self.replay_all(read(partition.clone(), before, READ_BYTES).await?)?;
                if self.offset == before {
                    return Err(LoadError::Gap { offset: before, end });
                }
            }
        }
        self.abort_unmarked(partition);
        self.reach_epoch(partition.leader_epoch());
        Ok(end - start)
    }

    fn reach_epoch(&mut self, leader_epoch: i32) {
        let previous = self.leader_epoch.replace(leader_epoch);
        if previous.is_some_and(|previous| leader_epoch.saturating_sub(previous) >= RECOVERY_EPOCHS) {
            self.state.shard.replay_recovery(self.now());
        }
    }

    /// Aborts the transactions whose markers were in a lost object. The partition has ended them, so no further marker will arrive.
    fn abort_unmarked(&mut self, partition: &Partition) {
        for producer in partition.producers().iter().filter(|it| it.transaction_start.is_some()) {
            self.open.remove(&producer.producer_id);
        }
        for producer_id in std::mem::take(&mut self.open) {
            self.state.replay_end(producer_id, false, self.now());
        }
    }

    /// Replays the batches that have not been replayed yet.
    fn replay_all(&mut self, records: Vec<Bytes>) -> Result<(), LoadError> {
        for bytes in records {
            for batch in Batches::new(bytes) {
                let (header, batch) = batch.map_err(|error| unreadable(self.offset, &error))?;
                if header.end_offset() <= self.offset {
                    continue;
                }
                // A filler for lost records may be newer than the batches that follow it.
                if header.records_count > 0 {
                    self.reach_epoch(header.partition_leader_epoch);
                }
                let marker = EndMarker::parse(&header, &batch);
                match marker.map_err(|error| unreadable(self.offset, &error))? {
                    Some(EndMarker { producer_id, commit, .. }) => {
                        self.open.remove(&producer_id);
                        self.state.replay_end(producer_id, commit, self.now());
                    }
                    None if header.is_control() => {}
                    None => self.replay(&batch, header.is_transactional().then_some(header.producer_id))?,
                }
                self.offset = header.end_offset();
            }
        }
        Ok(())
    }

    fn now(&self) -> Now {
        // The position of the last checkpoint is unknown.
        Now {
            wall_ms: self.clock.wall_ms(),
            expiry_ms: self.clock.expiry_ms(),
            timer_ms: 0,
            durable: self.offset,
            checkpoint: 1,
        }
    }

    /// Replays the records of a batch, which may be part of a producer's transaction.
    fn replay(&mut self, batch: &Bytes, transaction_of: Option<i64>) -> Result<(), LoadError> {
        let now = self.now();
        self.open.extend(transaction_of);
        for record in Records::new(batch).map_err(|error| unreadable(self.offset, &error))? {
            let record = record.map_err(|error| unreadable(self.offset, &error))?;
            let offset = record.offset;
            let (Some(key), true) = (record.key, offset >= self.offset) else { continue };
            let header = record.headers.iter().find(|header| header.key == LogRecord::TOPIC_ID_HEADER);
            let topic_id =
                header.and_then(|header| Uuid::from_slice(header.value.as_ref()?).ok()).map(TopicId);
            let record = LogRecord { key, value: record.value, topic_id };
            self.bytes += record.size();
            let replayed = match transaction_of {
                Some(producer_id) => self.state.replay_open(producer_id, &record, now),
                None => self.state.replay(&record, now),
            };
            replayed.map_err(|source| LoadError::Record { offset, source })?;
        }
        Ok(())
    }
}

async fn read(partition: Arc<Partition>, offset: i64, max_bytes: usize) -> Result<Vec<Bytes>, LoadError> {
    let read = partition.read(&ReadRequest::new(offset, max_bytes)).await;
    read.map(|read| read.records).map_err(|source| LoadError::Read { offset, source })
}

fn unreadable(offset: i64, error: &BatchError) -> LoadError {
    LoadError::Batch { offset, reason: error.to_string() }
}
