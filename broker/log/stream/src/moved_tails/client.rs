//! The next leader's side: reads from the memory of the former leader.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Level;
use aquifer_types::{NodeId, StreamId};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::wire::{MAX_READ_BYTES, TailRequest, TailResponse};
use crate::stream::StreamInner;
use crate::{Batch, ReadRequest};

/// How long the former leader may take to respond. A fetch then still has time to read from the store.
const RESPONSE_LIMIT: Duration = Duration::from_millis(250);

/// Sends a request to the [`TailServer`](super::TailServer) of a broker, and returns the response.
pub type CallFormerLeader =
    Arc<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

#[derive(Clone, Copy, Debug)]
struct Source {
    former: NodeId,
    /// Offsets below this one are read from the store.
    floor: u64,
    expires: Instant,
}

/// The former leaders of the streams that have arrived recently.
#[derive(Default)]
pub(super) struct TailSources {
    /// A standalone node has none.
    call: Option<CallFormerLeader>,
    sources: BTreeMap<StreamId, Source>,
}

impl fmt::Debug for TailSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TailSources").field("sources", &self.sources).finish_non_exhaustive()
    }
}

impl TailSources {
    pub(super) fn connect(&mut self, call: CallFormerLeader) {
        self.call = Some(call);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.call.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    pub(super) fn insert(&mut self, stream: StreamId, former: NodeId, expires: Instant) {
        self.sources.insert(stream, Source { former, floor: 0, expires });
    }

    pub(super) fn raise_floor(&mut self, stream: StreamId, floor: u64) {
        if let Some(source) = self.sources.get_mut(&stream) {
            source.floor = source.floor.max(floor);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.sources.retain(|_, source| now < source.expires);
    }

    fn find(&self, stream: StreamId, offset: u64) -> Option<(NodeId, CallFormerLeader)> {
        let source = self.sources.get(&stream).filter(|source| offset >= source.floor)?;
        Some((source.former, self.call.clone()?))
    }
}

impl StreamInner {
    /// Reads from the memory of the former leader. `None` if the batches have to be read from the store.
    pub(crate) async fn read_from_former_leader(&self, request: &ReadRequest) -> Option<Vec<Batch>> {
        let (state, stream, offset) = (&self.shared.moved_tails.0, self.data, request.offset);
        let (former, call) = state.lock().sources.find(stream, offset)?;
        if !self.may_ask(former, offset) {
            return None;
        }
        let asked = TailRequest { stream, offset, max_bytes: request.max_bytes.min(MAX_READ_BYTES) };
        let response = timeout(RESPONSE_LIMIT, call(former, asked.encode())).await;
        let response = response.unwrap_or_else(|_| Err(format!("no response within {RESPONSE_LIMIT:?}")));
        match response.and_then(|bytes| TailResponse::decode(&bytes, &asked)) {
            Ok(TailResponse::Batches(mut batches)) => {
                let limit = request.limit.min(self.committed_end());
                let fits = |batch: &Batch| request.min_one_batch || batch.payload.len() <= request.max_bytes;
                batches
                    .truncate(batches.iter().take_while(|batch| batch.end <= limit && fits(batch)).count());
                Some(batches)
            }
            Ok(TailResponse::NotBefore(floor)) => {
                state.lock().sources.raise_floor(stream, floor);
                None
            }
            Err(reason) => {
                debug!(%former, reason, "could not read from the former leader; reading its partitions from the object store");
                // An unresponsive broker must not delay the readers of each of its former partitions in turn.
                state.lock().sources.sources.retain(|_, source| source.former != former);
                None
            }
        }
    }

    /// Whether the broker can answer, and its copy of the offset is the same as the one in the store.
    fn may_ask(&self, former: NodeId, offset: u64) -> bool {
        let image = self.shared.metadata.image();
        image.broker(former).is_some_and(|broker| broker.is_live() && broker.supports(Level::BALANCING))
            && image.stream(self.data).is_some_and(|stream| offset >= stream.compacted.max(stream.start))
    }
}
