//! The wait of a fetch between two passes over its partitions.

use std::time::Duration;

use aquifer_partition::Subscription;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::outcome::Limits;
use super::read::{Hold, ReadPass};
use super::relay::poll_interval;
use crate::call::Call;
use crate::errors::FatalRequestError;
use crate::login::check_not_revoked;
use crate::moves::hold::HOLD_LIMIT;
use crate::sessions::FetchPlan;

/// How long early partitions may delay a full response that is due. It must list every partition, either with its true offsets or with
/// an error, after which clients pause for up to seconds.
const EARLY_DELAY: Duration = Duration::from_millis(100);

/// The state of a long poll.
pub(super) struct Wait {
    deadline: Instant,
    is_incremental: bool,
    subscription: Subscription,
    woken: bool,
    openings: Option<watch::Receiver<u64>>,
}

impl Wait {
    /// A long poll that ends after `limit`.
    pub(super) fn new(plan: &FetchPlan, limit: Duration) -> Self {
        Self {
            deadline: Instant::now() + limit,
            is_incremental: plan.incremental,
            subscription: plan.subscription(),
            woken: false,
            openings: None,
        }
    }

    /// The end of the wait after `pass`, or `None` if the response is due.
    pub(super) fn until(&self, pass: &ReadPass, limits: Limits) -> Option<Instant> {
        // A partition that was deleted during the wait is reported immediately.
        let settled = pass.settled || (self.woken && pass.unknown);
        let enough = pass.bytes >= limits.min_bytes || settled;
        let now = Instant::now();
        let is_due = enough || now >= self.deadline;
        // No subscription reports the new records of a relayed partition.
        let wake = if pass.relayed.is_empty() {
            self.deadline
        } else {
            self.deadline.min(now + poll_interval(pass.outcomes.len()))
        };
        match pass.hold {
            // There is nothing to report until one of the partitions opens or the hold ends.
            Some(Hold { until, is_complete: true }) => Some(until),
            Some(Hold { until, .. }) if is_due && !self.is_incremental => {
                Some(until - HOLD_LIMIT + EARLY_DELAY).filter(|until| now < *until)
            }
            _ if is_due => None,
            Some(Hold { until, .. }) => Some(until.min(wake)),
            None => Some(wake),
        }
    }

    /// Releases the memory of `pass`, and returns a future that completes when another pass is worthwhile.
    pub(super) fn sleep(
        &mut self,
        call: &Call,
        pass: ReadPass,
        limits: Limits,
        until: Instant,
    ) -> impl Future<Output = Result<(), FatalRequestError>> {
        let poll = if pass.hold.is_some() && self.openings.is_none() {
            call.context.metrics.held_requests.add(1);
            // A partition may have opened before this subscription, so the pass is repeated without a wait.
            self.openings = Some(call.context.services.partitions.changes());
            None
        } else {
            Some(pass.into_poll(&self.subscription, limits))
        };
        async move {
            let Some(poll) = poll else { return Ok(()) };
            let Self { woken, openings, .. } = self;
            let opened = async {
                match openings {
                    Some(openings) => openings.changed().await.is_ok(),
                    None => false,
                }
            };
            tokio::select! {
                biased;
                () = poll.ready() => *woken = true,
                true = opened => {}
                () = sleep_until(until) => {}
            }
            drop(poll);
            check_not_revoked(&call.context, &call.peer)
                .map_err(|error| FatalRequestError::Close(error.to_string()))
        }
    }
}
