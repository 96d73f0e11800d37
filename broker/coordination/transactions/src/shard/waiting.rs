//! Requests that came while the transaction before was still being ended.
//!
//! That takes some milliseconds, and a client that is told to come again does so much later. So they wait for a moment first.

use std::collections::VecDeque;

use aquifer_coordinator::ReplyId;

use crate::event::Request;

/// How long a request waits before its client is told to come again.
pub(super) const LIMIT_MS: i64 = 100;

#[derive(Debug)]
struct Waiting {
    until_ms: i64,
    request: Request,
    reply: ReplyId,
}

/// In the order in which they came, which is also that of their limits.
#[derive(Debug, Default)]
pub(super) struct WaitingRequests(VecDeque<Waiting>);

impl WaitingRequests {
    pub(super) fn push(&mut self, request: Request, reply: ReplyId, now_ms: i64) {
        self.0.push_back(Waiting { until_ms: now_ms.saturating_add(LIMIT_MS), request, reply });
    }

    /// When the next one has waited for long enough.
    pub(super) fn next_ms(&self) -> Option<i64> {
        self.0.front().map(|first| first.until_ms)
    }

    /// One that has waited for long enough.
    pub(super) fn pop_late(&mut self, now_ms: i64) -> Option<(Request, ReplyId)> {
        let late = self.0.pop_front_if(|first| first.until_ms <= now_ms)?;
        Some((late.request, late.reply))
    }

    /// The first for a transactional id.
    pub(super) fn pop_for(&mut self, id: &str) -> Option<(Request, ReplyId)> {
        let at = self.0.iter().position(|waiting| waiting.request.waits_for() == Some(id))?;
        let first = self.0.remove(at)?;
        Some((first.request, first.reply))
    }
}
