//! Requests that arrive while the previous transaction is still being completed.
//!
//! Completion takes milliseconds, whereas a client's retry backoff is much longer. These requests therefore
//! wait briefly before they are rejected.

use std::collections::VecDeque;

use aquifer_coordinator::ReplyId;

use crate::event::Request;

/// How long a request waits before it fails with a retriable error.
pub(super) const LIMIT_MS: i64 = 100;

#[derive(Debug)]
struct Waiting {
    until_ms: i64,
    request: Request,
    reply: ReplyId,
}

/// In order of arrival, which is also the order of the deadlines.
#[derive(Debug, Default)]
pub(super) struct WaitingRequests(VecDeque<Waiting>);

impl WaitingRequests {
    pub(super) fn push(&mut self, request: Request, reply: ReplyId, now_ms: i64) {
        self.0.push_back(Waiting { until_ms: now_ms.saturating_add(LIMIT_MS), request, reply });
    }

    /// The earliest deadline.
    pub(super) fn next_ms(&self) -> Option<i64> {
        self.0.front().map(|first| first.until_ms)
    }

    /// Removes a request whose deadline has passed.
    pub(super) fn pop_late(&mut self, now_ms: i64) -> Option<(Request, ReplyId)> {
        let late = self.0.pop_front_if(|first| first.until_ms <= now_ms)?;
        Some((late.request, late.reply))
    }

    /// Removes the oldest request for a transactional id.
    pub(super) fn pop_for(&mut self, id: &str) -> Option<(Request, ReplyId)> {
        let at = self.0.iter().position(|waiting| waiting.request.waits_for() == Some(id))?;
        let first = self.0.remove(at)?;
        Some((first.request, first.reply))
    }
}
