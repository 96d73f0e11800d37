//! Keeps consumers at the end of a partition away from the object store after a handover.
//!
//! ```text
//!   former leader                                   next leader
//!   Streams::release: log cache ─> RetainedTails    Stream::read: log cache ─ miss ─┐
//!                                       │                                           │
//!                                  TailServer <═════════ internal port ═══════ TailSources ─ miss ─> object store
//! ```
//!
//! The former leader serves only batches that are in committed objects. No later leader can change them, except by compaction, so the
//! exchange does not depend on leader epochs. Nothing is transferred unless a reader asks for it.

mod client;
mod retained;
mod wire;

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_runtime::OnEnd;
use aquifer_types::{NodeId, StreamId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub use self::client::CallFormerLeader;
use self::client::TailSources;
use self::retained::RetainedTails;
use self::wire::{TailRequest, TailResponse};
use crate::shared::Shared;
use crate::stream::StreamInner;
use crate::{Batch, Streams};

/// How long a tail is available after a handover. Clients that ignore leader hints need up to 15 s to find the next leader.
const RETENTION: Duration = Duration::from_secs(30);
/// The interval between two checks for expired entries, while there are any entries.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// The memory limit of all retained tails, unless the log cache is smaller.
const MAX_RETAINED_BYTES: u64 = 32 << 20;

/// Both roles of a broker: the tails that it retains, and the brokers that retain tails for it.
#[derive(Debug, Default)]
pub(crate) struct MovedTails(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    retained: RetainedTails,
    sources: TailSources,
    /// Whether the task that removes expired entries is running.
    is_expiring: bool,
}

impl MovedTails {
    /// The memory of the retained tails.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().retained.bytes()
    }

    /// Stops using the batches before `to` in both roles, because compaction has rewritten them.
    pub(crate) fn forget(&self, stream: StreamId, to: u64) {
        let mut state = self.0.lock();
        state.retained.forget(stream, to);
        state.sources.raise_floor(stream, to);
    }
}

impl Shared {
    /// Retains the uploaded batches in the log cache of a stream that another broker leads now.
    pub(crate) fn retain_tail(self: &Arc<Self>, stream: &StreamInner) {
        let batches = stream.uploaded_in_cache(0, usize::MAX);
        let mut state = self.moved_tails.0.lock();
        if state.sources.is_connected() && !batches.is_empty() {
            let limit = self.config.tail_cache_bytes.min(MAX_RETAINED_BYTES);
            state.retained.insert(stream.data, batches, Instant::now() + RETENTION, limit);
            self.start_expiry(&mut state);
        }
    }

    fn start_expiry(self: &Arc<Self>, state: &mut State) {
        if std::mem::replace(&mut state.is_expiring, true) {
            return;
        }
        let shared = Arc::clone(self);
        self.tasks.spawn("moved-tails", OnEnd::Continue, async move {
            shared.stop.run_until_cancelled(shared.expire_tails()).await;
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
