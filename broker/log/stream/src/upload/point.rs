//! The upload for a restore point.
//!
//! All brokers cut at the same moment. Each defers that upload by its own share of [`SPREAD`], and starts its next upload earlier by
//! the same share of the usual interval. Brokers with equal traffic would otherwise stay in step.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::job::Job;
use super::{BUSY_PERCENT, Uploader, upload_age};
use crate::signals::CutRequest;

/// The time over which the brokers spread the uploads for a restore point.
const SPREAD: Duration = Duration::from_secs(2);

impl Uploader {
    /// Cuts all streams for a restore point. The last job reports when everything before it is committed.
    pub(super) async fn cut_point(&mut self, request: CutRequest) {
        // Jobs pile up while the store is slow, and the point would not be completed in time.
        let is_behind = self.queued.len() > self.shared.context.config.uploads_in_flight;
        if request.cut.is_closed() || is_behind {
            return;
        }
        let dirty: Vec<_> = self.shared.dirty.lock().values().cloned().collect();
        if dirty.iter().any(|stream| stream.is_waiting_for_owner()) {
            return;
        }
        self.queue_deferred();
        let (now, earlier_jobs, flushes) = (Instant::now(), self.queued.len(), self.flushes_cut);
        let due_by_age = self.waiting_since.unwrap_or(now) + upload_age(&self.shared);
        self.cut().await;
        // A partition may have closed during the cut.
        if dirty.iter().any(|stream| stream.is_waiting_for_owner()) {
            return;
        }
        self.queued.push_back(Job { point: Some(request.committed), ..Job::default() });
        // A move or a shutdown may be waiting for a flush.
        if self.flushes_cut == flushes {
            let at = due_by_age.min(now + SPREAD * request.phase_percent / 100);
            self.deferred = Some((at, self.queued.split_off(earlier_jobs)));
        }
        self.shared.gauges.head_start_percent.store(request.phase_percent, Ordering::Relaxed);
        // The point may have been abandoned meanwhile.
        let _ = request.cut.send(());
    }

    /// Ends the deferral at its time, or before it could throttle producers.
    pub(super) fn check_deferred(&mut self, now: Instant) {
        if self
            .deferred
            .as_ref()
            .is_some_and(|(at, _)| *at <= now || self.shared.fill_percent(0) >= BUSY_PERCENT)
        {
            self.queue_deferred();
        }
    }

    pub(super) fn queue_deferred(&mut self) {
        self.queued.extend(self.deferred.take().into_iter().flat_map(|(_, jobs)| jobs));
    }
}
