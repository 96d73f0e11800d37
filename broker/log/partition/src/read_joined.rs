//! Reads the uncached records of many partitions together.

use std::sync::Arc;

use aquifer_stream::{
    JoinedLimits, Portion, ReadError as StreamReadError, ReadRequest as StreamRead, Stream,
};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use crate::gaps::remove_fillers;
use crate::partition::{Partition, kafka_offset, stream_offset};
use crate::{ReadError, ReadRequest, ReadResult};

/// One partition's part of [`Partition::read_joined`].
#[derive(Debug)]
pub struct JoinedRead {
    /// `None` if nothing has arrived in time, or if the first batch exceeds the limits.
    pub result: Option<Result<ReadResult, ReadError>>,
    /// Whether the store has not returned everything in time.
    pub is_late: bool,
}

impl Partition {
    /// Serves requests that [`read_cached`](Self::read_cached) could not answer, as [`Stream::read_joined`] does. Only the first batch
    /// of the first request may exceed the limits.
    pub fn read_joined(
        requests: &[(Arc<Self>, ReadRequest)],
        limits: JoinedLimits,
    ) -> BoxFuture<'_, Vec<JoinedRead>> {
        Box::pin(async move {
            let reads = requests.iter().enumerate().map(|(at, (partition, request))| {
                let end = partition.readable_end(request.read_committed);
                let offset = partition.stream().skip_empty_ranges(stream_offset(request.offset.max(0)));
                let (limit, max_bytes) = (stream_offset(end), request.max_bytes);
                (partition.stream().clone(), StreamRead { offset, limit, max_bytes, min_one_batch: at == 0 })
            });
            let reads: Vec<_> = reads.collect();
            let portions = Stream::read_joined(&reads, limits).await;
            let now = Instant::now();
            let results = portions.into_iter().enumerate().map(|(at, portion)| {
                let ((partition, request), read, is_late) = (&requests[at], &reads[at].1, portion.is_late);
                let is_damaged = matches!(
                    portion.batches,
                    Err(StreamReadError::Damaged(_) | StreamReadError::Missing { .. })
                );
                let until = limits.deadline.for_completion(now, is_damaged);
                async move {
                    match timeout_at(until, partition.complete(request, read, portion)).await {
                        Ok(result) => JoinedRead { result: result.transpose(), is_late },
                        Err(_) => JoinedRead { result: None, is_late: true },
                    }
                }
            });
            join_all(results).await
        })
    }

    /// Turns the batches that `read` has returned into the result of `request`.
    async fn complete(
        &self,
        request: &ReadRequest,
        read: &StreamRead,
        portion: Portion,
    ) -> Result<Option<ReadResult>, ReadError> {
        let mut batches = match portion.batches {
            Ok(batches)
                if batches.is_empty()
                    && (portion.is_late || (!read.min_one_batch && read.offset < read.limit)) =>
            {
                return Ok(None);
            }
            Err(error @ StreamReadError::Store { .. }) => return Err(self.read_error(error, request.offset)),
            batches => batches.unwrap_or_default(),
        };
        remove_fillers(&mut batches, read.offset);
        let (Some(last), Ok((result, Some(read)))) = (batches.last(), self.prepare_read(request)) else {
            // A separate read crosses gaps, follows a merge, and reports only the errors of this partition.
            let (max_bytes, min_one_batch) = (portion.allotted_bytes, read.min_one_batch);
            return Box::pin(self.read(&ReadRequest { max_bytes, min_one_batch, ..*request }))
                .await
                .map(Some);
        };
        let aborted = match request.read_committed {
            true => Some(Box::pin(self.aborted(request.offset, kafka_offset(last.end))).await?),
            false => None,
        };
        self.finish_read(ReadResult { from_store: true, ..result }, &read, batches, aborted).map(Some)
    }
}
