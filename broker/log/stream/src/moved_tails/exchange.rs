//! Connects the retained tails and their sources to the open streams.

use super::wire::{self, MAX_READ_BYTES, TailRequest, TailResponse};
use super::{CallFormerLeader, State};
use crate::shared::Shared;
use crate::stream::StreamInner;
use crate::{Batch, ReadRequest, Streams};
use aquifer_image::Level;
use aquifer_runtime::OnEnd;
use aquifer_types::{NodeId, StreamId};
use bytes::Bytes;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// How long a tail is available after a handover. Clients that ignore leader hints need up to 15 s to find the next leader.
const RETENTION: Duration = Duration::from_secs(30);
/// The interval between two checks for expired entries, while there are any entries.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// The memory limit of all retained tails, unless the log cache is smaller.
const MAX_RETAINED_BYTES: u64 = 32 << 20;
/// How long the former leader may take to respond. A fetch then still has time to read from the store.
const RESPONSE_LIMIT: Duration = Duration::from_millis(250);

impl Shared {
    /// Retains the uploaded batches in the log cache of a stream that another broker leads now.
    pub(crate) fn retain_tail(self: &Arc<Self>, stream: &StreamInner) {
        let batches = stream.uploaded_in_cache(0, usize::MAX);
        let mut state = self.moved_tails.0.lock();
        if state.sources.is_connected() && !batches.is_empty() {
            let limit = self.context.config.log_cache_bytes.min(MAX_RETAINED_BYTES);
            state.retained.insert(stream.data, batches, Instant::now() + RETENTION, limit);
            self.start_expiry(&mut state);
        }
    }

    fn start_expiry(self: &Arc<Self>, state: &mut State) {
        if std::mem::replace(&mut state.is_expiring, true) {
            return;
        }
        let shared = Arc::clone(self);
        self.context.tasks.spawn("moved-tails", OnEnd::Continue, async move {
            shared.context.stop.run_until_cancelled(shared.expire_tails()).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn expire_tails(&self) {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            let (mut state, now) = (self.moved_tails.0.lock(), Instant::now());
            state.retained.expire(now);
            state.sources.expire(now);
            if state.retained.is_empty() && state.sources.is_empty() {
                state.is_expiring = false;
                return;
            }
        }
    }

    /// The batches from the one that contains the offset on, or from the oldest one in memory if that is later.
    fn tail_from(&self, request: &TailRequest) -> Vec<Batch> {
        let TailRequest { stream, offset, max_bytes } = *request;
        // The next leader may have learned of the handover before this broker.
        let open = self.streams.lock().get(&stream).cloned();
        let cached = open.map(|open| open.uploaded_in_cache(offset, max_bytes));
        cached
            .filter(|batches| !batches.is_empty())
            .unwrap_or_else(|| self.moved_tails.0.lock().retained.read(stream, offset, max_bytes))
    }
}

/// Answers the requests of next leaders. It does not keep the streams alive.
#[derive(Clone, Debug)]
pub struct TailServer(Weak<Shared>);

impl TailServer {
    /// The maximum size of a response.
    pub const MAX_RESPONSE_BYTES: usize = wire::MAX_RESPONSE_BYTES;

    /// Answers a request from memory, without waiting.
    ///
    /// # Errors
    /// The request is malformed.
    pub fn respond(&self, request: &[u8]) -> Result<Bytes, String> {
        let request = TailRequest::decode(request)?;
        let batches = self.0.upgrade().map(|shared| shared.tail_from(&request)).unwrap_or_default();
        Ok(TailResponse::new(&request, batches).encode(request.stream))
    }
}

impl Streams {
    /// Enables the exchange of tails with other brokers. `call` delivers a request to the [`TailServer`] of another broker, and the
    /// caller passes the requests of other brokers to the returned server.
    pub fn exchange_tails(&self, call: CallFormerLeader) -> TailServer {
        self.0.moved_tails.0.lock().sources.connect(call);
        TailServer(Arc::downgrade(&self.0))
    }

    /// Notes that this broker has taken over a stream from `former`, whose memory may still hold the newest batches.
    pub fn arrived_from(&self, data: StreamId, former: NodeId) {
        let mut state = self.0.moved_tails.0.lock();
        if state.sources.is_connected() {
            state.sources.insert(data, former, Instant::now() + RETENTION);
            self.0.start_expiry(&mut state);
        }
    }
}

impl StreamInner {
    /// Reads from the memory of the former leader. `None` if the batches have to be read from the store.
    pub(crate) async fn read_from_former_leader(&self, request: &ReadRequest) -> Option<Vec<Batch>> {
        let (state, stream, offset) = (&self.shared.moved_tails.0, self.data, request.offset);
        let (former, call) = state.lock().sources.find(stream, offset)?;
        if !self.may_read_from(former, offset) {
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
                state.lock().sources.remove_broker(former);
                None
            }
        }
    }

    /// Whether the broker can answer, and its copy of the offset is the same as the one in the store.
    fn may_read_from(&self, former: NodeId, offset: u64) -> bool {
        let image = self.shared.context.metadata.image();
        image.broker(former).is_some_and(|broker| broker.is_live() && broker.supports(Level::BALANCING))
            && image.stream(self.data).is_some_and(|stream| offset >= stream.compacted.max(stream.start))
    }
}
