//! Lets consumers at the end of a partition avoid reads from the object store after a handover.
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
pub(crate) mod exchange;
mod retained;
mod wire;

use aquifer_types::StreamId;
use parking_lot::Mutex;

pub use self::client::CallFormerLeader;
use self::client::TailSources;
use self::retained::RetainedTails;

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

    /// Whether a former leader may still have this offset in memory.
    pub(crate) fn has_source(&self, stream: StreamId, offset: u64) -> bool {
        self.0.lock().sources.find(stream, offset).is_some()
    }

    /// Stops using the batches before `to` in both roles, because compaction has rewritten them.
    pub(crate) fn forget(&self, stream: StreamId, to: u64) {
        let mut state = self.0.lock();
        state.retained.forget(stream, to);
        state.sources.raise_floor(stream, to);
    }
}
