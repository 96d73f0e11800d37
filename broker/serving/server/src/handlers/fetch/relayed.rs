//! The leader's side of a [relayed](super::relay) fetch. The broker that the client talks to has authorized it, waits for new
//! records, and charges the client's quota.

use std::sync::Arc;

use aquifer_partition::{FetchDeadline, JoinedLimits, Partition, ReadRequest, ReadResult};
use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::read::{COLD_FETCH_MEMORY, nothing};
use super::relay_codec::{RelayRequest, encode_response};
use crate::arrival::{self, NO_EPOCH};
use crate::context::Context;
use crate::errors::ApiError;
use crate::moves::hold::HOLD_LIMIT;

/// Returns the encoded results of a request, or `None` if it is malformed.
pub(crate) async fn answer(context: &Context, request: Bytes) -> Option<Bytes> {
    let RelayRequest { max_bytes, reads } = RelayRequest::decode(request)?;
    let held_until = Instant::now() + HOLD_LIMIT;
    for (key, request) in &reads {
        // After a timeout, the lookup of the partition reports the cause.
        let epoch = request.current_leader_epoch.unwrap_or(NO_EPOCH);
        let _ = timeout_at(held_until, arrival::wait(context, *key, epoch)).await;
    }

    let mut reading = Reading { context, max_bytes, bytes: 0, results: Vec::new(), cold: Vec::new() };
    for ((topic, index), request) in reads {
        let result = match context.services.partitions.get(topic, index) {
            Ok(partition) => reading.read_cached(partition, request).await,
            Err(error) => Err(error.into()),
        };
        reading.results.push(result);
    }
    reading.read_cold().await;
    context.metrics.relayed_bytes.add(reading.bytes);
    Some(encode_response(&reading.results))
}

struct Reading<'a> {
    context: &'a Context,
    max_bytes: usize,
    /// The bytes of all results so far.
    bytes: usize,
    results: Vec<Result<ReadResult, ApiError>>,
    /// The reads that the log cache cannot serve, with their positions among the results.
    cold: Vec<(usize, (Arc<Partition>, ReadRequest))>,
}

impl Reading<'_> {
    /// The next result. It is empty for now if the records are not cached.
    async fn read_cached(
        &mut self,
        partition: Arc<Partition>,
        request: ReadRequest,
    ) -> Result<ReadResult, ApiError> {
        // Records from objects get at least half of the response, as in a fetch from the leader.
        let limited = ReadRequest {
            max_bytes: request.max_bytes.min((self.max_bytes / 2).saturating_sub(self.bytes)),
            min_one_batch: self.bytes == 0,
            ..request
        };
        let read = match partition.read_cached(&limited) {
            Some(read) => read,
            None if partition.is_out_of_range(&request) => {
                partition.read(&ReadRequest { max_bytes: 0, ..request }).await
            }
            None => {
                let empty = nothing(&partition, request.read_committed);
                self.cold.push((self.results.len(), (partition, request)));
                return Ok(empty);
            }
        };
        let result = read.map_err(|error| ApiError::from(&error))?;
        self.count(&partition, &result);
        Ok(result)
    }

    /// Adds the records that the store returns within a short wait. Later ones are cached for the next request.
    async fn read_cold(&mut self) {
        let (positions, requests): (Vec<_>, Vec<_>) = std::mem::take(&mut self.cold).into_iter().unzip();
        let Some(reader) = requests.iter().map(|(partition, _)| partition.stream_id()).min() else { return };
        let until = Instant::now() + FetchDeadline::WAIT;
        let Ok(claim) = timeout_at(until, self.context.fetches.claim_cold(COLD_FETCH_MEMORY)).await else {
            return;
        };
        let limits = JoinedLimits {
            max_bytes: self.max_bytes.saturating_sub(self.bytes).min(claim.bytes()),
            memory_bytes: claim.bytes(),
            deadline: FetchDeadline::new(Instant::now(), until),
            reader,
        };
        let reads = Partition::read_joined(&requests, limits).await;
        for ((position, (partition, _)), read) in positions.into_iter().zip(&requests).zip(reads) {
            let Some(result) = read.result else { continue };
            if let Ok(result) = &result {
                self.count(partition, result);
            }
            self.results[position] = result.map_err(|error| ApiError::from(&error));
        }
    }

    fn count(&mut self, partition: &Partition, result: &ReadResult) {
        if result.bytes > 0 {
            self.bytes += result.bytes;
            partition.sent(result);
        }
    }
}
