//! The next leader's side: the former leaders that may still have tails in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aquifer_types::{NodeId, StreamId};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

/// Sends a request to the [`TailServer`](crate::TailServer) of a broker, and returns the response.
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

    pub(super) fn remove_broker(&mut self, former: NodeId) {
        self.sources.retain(|_, source| source.former != former);
    }

    pub(super) fn find(&self, stream: StreamId, offset: u64) -> Option<(NodeId, CallFormerLeader)> {
        let source = self.sources.get(&stream).filter(|source| offset >= source.floor)?;
        Some((source.former, self.call.clone()?))
    }
}
