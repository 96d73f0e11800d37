//! Reads the committed records of a partition from its leader. The owner of a table needs neither a login nor a group for that.

use std::time::Duration;

use aquifer_partition::{Partitions, ReadError, ReadRequest, ReadResult};
use aquifer_peer::codec::{PackedMap, Raw, decode_framed, encode_framed};
use aquifer_peer::{Declined, Listener, Rpc, channels};
use aquifer_record::{Aborted, BatchError, BatchHeader, Batches};
use aquifer_types::{NodeId, TopicId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::Broker;
use crate::progress::Position;

const READ: Rpc<PackedMap<Request>, Raw> = Rpc::on(&channels::TABLE_READ);
/// The time of a read with all its attempts. The turn keeps its memory meanwhile.
const READ_LIMIT: Duration = Duration::from_secs(10);
/// The attempts outlast the move of a partition.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Request {
    topic: TopicId,
    partition: i32,
    leader_epoch: i32,
    position: Position,
    max_bytes: usize,
}

/// The result of a read.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Fetched {
    /// What a `read_committed` consumer would receive.
    Records {
        /// Whole batches, without markers and aborted transactions. The first can begin before the position.
        #[serde(skip)]
        batches: Vec<Bytes>,
        /// The position after all batches, including the omitted ones.
        next: Position,
        /// The last stable offset.
        end: i64,
        /// The offsets from there to the high watermark.
        unstable: u64,
    },
    /// The log starts at this offset, after the position.
    Trimmed(i64),
    /// The log has lost its records from this offset on, before the position. Other records may have taken their offsets.
    Diverged(i64),
}

/// Why a read has failed.
pub(crate) struct ReadFailure {
    pub(crate) reason: String,
    /// The leader, if it did not respond. Its other partitions would make the turn wait again.
    pub(crate) unresponsive: Option<NodeId>,
}

pub(crate) fn serve(listener: &Listener, partitions: Partitions) {
    READ.serve(listener, partitions, |partitions, _, request| async move {
        let fetched = Box::pin(read_here(&partitions, request)).await.map_err(Declined)?;
        let body = if let Fetched::Records { batches, .. } = &fetched {
            batches.concat().into()
        } else {
            Bytes::new()
        };
        Ok(encode_framed(&fetched, &body))
    });
}

/// `topic` is the present id of the topic.
pub(crate) async fn read(
    broker: &Broker,
    topic: TopicId,
    partition: i32,
    position: Position,
    max_bytes: usize,
) -> Result<Fetched, ReadFailure> {
    let mut leader = None;
    let attempts = async {
        let mut reason = String::new();
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                sleep(RETRY_PAUSE * attempt).await;
            }
            let found = broker.image().partition(topic, partition).copied();
            leader = found.and_then(|found| found.leader);
            let leader_epoch = found.map_or(-1, |found| found.leader_epoch.get());
            match read_from(broker, leader, Request { topic, partition, leader_epoch, position, max_bytes })
                .await
            {
                Ok(fetched) => return Ok(fetched),
                Err(failure) => reason = failure,
            }
        }
        Err(reason)
    };
    match timeout(READ_LIMIT, attempts).await {
        Ok(fetched) => fetched.map_err(|reason| ReadFailure { reason, unresponsive: None }),
        Err(_) => Err(ReadFailure {
            reason: format!("its leader, or the object store, did not respond within {READ_LIMIT:?}"),
            unresponsive: leader,
        }),
    }
}

async fn read_from(broker: &Broker, leader: Option<NodeId>, request: Request) -> Result<Fetched, String> {
    let leader = leader.ok_or("it has no leader")?;
    let Some(peers) = broker.peers.as_ref().filter(|_| leader != broker.parts.node) else {
        return Box::pin(read_here(&broker.parts.partitions, request)).await;
    };
    // The caller's limit ends the call first.
    let response = READ
        .call(peers, leader, &request, 2 * READ_LIMIT)
        .await
        .map_err(|error| format!("broker {leader}: {error}"))?;
    let (mut fetched, body) = decode_framed(response)?;
    if let Fetched::Records { batches, .. } = &mut fetched {
        *batches = Batches::new(body)
            .map(|batch| batch.map(|(_, bytes)| bytes))
            .collect::<Result<_, _>>()
            .map_err(text)?;
    }
    Ok(fetched)
}

async fn read_here(partitions: &Partitions, request: Request) -> Result<Fetched, String> {
    let partition = partitions.get(request.topic, request.partition).map_err(text)?;
    let position = request.position;
    if position.offset < 0 {
        return Ok(Fetched::Trimmed(partition.log_start_offset()));
    }
    let read = ReadRequest {
        read_committed: true,
        current_leader_epoch: Some(request.leader_epoch),
        last_fetched_epoch: Some(position.epoch),
        ..ReadRequest::new(position.offset, request.max_bytes)
    };
    match partition.read(&read).await {
        Ok(ReadResult { diverging_epoch: Some(diverging), .. }) if diverging.end_offset < position.offset => {
            Ok(Fetched::Diverged(diverging.end_offset))
        }
        // The log no longer knows the epoch, but has not lost a record before the position.
        Ok(ReadResult { diverging_epoch: Some(_), last_stable_offset: end, .. }) => Ok(Fetched::Records {
            batches: Vec::new(),
            next: Position::at(position.offset),
            end,
            unstable: 0,
        }),
        Ok(result) => committed(result, position).map_err(text),
        Err(ReadError::OutOfRange { log_start_offset: start, .. }) if start > position.offset => {
            Ok(Fetched::Trimmed(start))
        }
        Err(ReadError::OutOfRange { end, .. }) if end < position.offset => Ok(Fetched::Diverged(end)),
        Err(error) => Err(text(error)),
    }
}

fn committed(result: ReadResult, mut next: Position) -> Result<Fetched, BatchError> {
    let mut aborted =
        Aborted::new(result.aborted.iter().flatten().map(|it| (it.first_offset, it.producer_id)));
    let mut batches = Vec::with_capacity(result.records.len());
    for batch in result.records {
        let header = BatchHeader::parse(&batch)?;
        next = Position { offset: header.end_offset(), epoch: header.partition_leader_epoch };
        let is_aborted = aborted.covers(&header, &batch)?;
        if !is_aborted && !header.is_control() && header.records_count > 0 {
            batches.push(batch);
        }
    }
    let end = result.last_stable_offset;
    Ok(Fetched::Records {
        batches,
        next,
        end,
        unstable: u64::try_from(result.high_watermark - end).unwrap_or(0),
    })
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
