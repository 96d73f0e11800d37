//! Keeps a wrong host clock from reaching the users of a [`Clock`].
//!
//! The guard holds the bounds of the true time, and advances them with the monotonic clock. A reading is the host's time if that is
//! close to the bound, and otherwise the bound. A jump of the host's clock thus has no effect until the bounds are changed.

use std::sync::atomic::{AtomicI64, Ordering};

use tokio::time::Instant;

use crate::Clock;

/// The earliest and the latest that the wall time may have been when the guard was created. Unlike the current time, the
/// bounds do not change while all clocks run correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    /// For [`Clock::expiry_ms`].
    pub earliest_ms: i64,
    /// For [`Clock::wall_ms`].
    pub latest_ms: i64,
}

/// The state of a [guarded](Clock::guarded) clock. Nothing expires until its bounds are first set.
#[derive(Debug)]
pub struct ClockGuard {
    host: Clock,
    created: Instant,
    earliest_ms: AtomicI64,
    latest_ms: AtomicI64,
    skew_ms: AtomicI64,
}

impl ClockGuard {
    /// Two clocks agree if they differ by no more than this.
    pub const TOLERANCE_MS: u64 = 30_000;

    pub(crate) fn new(host: Clock) -> Self {
        let latest_ms = host.wall_ms().into();
        Self { host, created: Instant::now(), earliest_ms: 0.into(), latest_ms, skew_ms: 0.into() }
    }

    /// The host's own time.
    pub fn host_ms(&self) -> i64 {
        self.host.wall_ms()
    }

    /// The monotonic time since the guard was created.
    pub fn age_ms(&self) -> i64 {
        i64::try_from(self.created.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Publishes the result of a comparison of clocks.
    pub fn set(&self, bounds: TimeBounds, skew_ms: i64) {
        self.earliest_ms.store(bounds.earliest_ms, Ordering::Relaxed);
        self.latest_ms.store(bounds.latest_ms, Ordering::Relaxed);
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// How far the host's clock is ahead of the other nodes, or of its own time before a jump.
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms.load(Ordering::Relaxed)
    }

    /// Whether the skew exceeds the tolerance.
    pub fn is_skewed(&self) -> bool {
        self.skew_ms().unsigned_abs() > Self::TOLERANCE_MS
    }

    /// Whether it is unknown which of several clocks is right.
    pub fn is_uncertain(&self) -> bool {
        self.earliest_ms().abs_diff(self.latest_ms()) > Self::TOLERANCE_MS
    }

    pub(crate) fn earliest_ms(&self) -> i64 {
        self.read(&self.earliest_ms)
    }

    pub(crate) fn latest_ms(&self) -> i64 {
        self.read(&self.latest_ms)
    }

    fn read(&self, bound: &AtomicI64) -> i64 {
        let (host_ms, bound_ms) =
            (self.host_ms(), bound.load(Ordering::Relaxed).saturating_add(self.age_ms()));
        if host_ms.abs_diff(bound_ms) <= Self::TOLERANCE_MS { host_ms } else { bound_ms }
    }
}
