//! The age of the newest restore point, for the metrics and for `aquifer store status`.

use std::time::Duration;

use aquifer_image::{Image, Level};
use aquifer_runtime::Clock;
use aquifer_settings::StorageSettings;

/// A broker's view of the journal of restore points.
#[derive(Clone)]
pub struct JournalMonitor {
    is_enabled: bool,
    /// The interval between two restore points.
    pub interval: Duration,
    clock: Clock,
    started_ms: i64,
}

impl JournalMonitor {
    /// The monitor of a broker that starts now.
    pub fn new(storage: &StorageSettings, clock: Clock) -> Self {
        let interval = storage.journal.interval_with(storage.streams.upload_age);
        Self { is_enabled: storage.journal.enable, interval, started_ms: clock.wall_ms(), clock }
    }

    /// Why the cluster writes no restore points; `None` if it writes them.
    pub(crate) fn inactive_reason(&self, level: Level) -> Option<&'static str> {
        if !self.is_enabled {
            Some("the journal is disabled (store.journal.enable=false)")
        } else if level < Level::RECOVERY {
            Some(
                "restore points require aquifer.version 10; finalize the upgrade as docs/operate/upgrade.md describes",
            )
        } else {
            None
        }
    }

    /// The age of the newest restore point; `None` while the journal is inactive. Before the first point it counts from the broker's
    /// start, so that a journal that never works raises the alert too.
    pub fn age(&self, image: &Image) -> Option<Duration> {
        let since_ms = image.restore_point().map_or(self.started_ms, |point| point.at_ms);
        self.inactive_reason(image.level()).is_none().then(|| elapsed(since_ms, self.clock.wall_ms()))
    }

    /// The age of the newest restore point, if three intervals have passed without one while this broker was running.
    pub fn overdue(&self, image: &Image) -> Option<Duration> {
        let uptime = elapsed(self.started_ms, self.clock.wall_ms());
        self.age(image).filter(|age| uptime.min(*age) > self.interval.saturating_mul(3))
    }
}

/// Another broker's clock may be ahead of this one's.
fn elapsed(since_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(now_ms.saturating_sub(since_ms).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_active_only_if_it_is_enabled_and_the_cluster_supports_it() {
        let reason = |is_enabled, level| {
            JournalMonitor { is_enabled, interval: Duration::ZERO, clock: Clock::system(), started_ms: 0 }
                .inactive_reason(level)
        };
        assert_eq!(reason(true, Level::RECOVERY), None);
        assert!(reason(false, Level::RECOVERY).is_some_and(|text| text.contains("store.journal.enable")));
        assert!(reason(true, Level::GROUPS).is_some_and(|text| text.contains("aquifer.version 10")));
    }

    #[test]
    fn a_point_from_the_future_has_no_age() {
        assert_eq!(elapsed(1_000, 3_500), Duration::from_millis(2_500));
        assert_eq!(elapsed(3_500, 1_000), Duration::ZERO);
    }
}
