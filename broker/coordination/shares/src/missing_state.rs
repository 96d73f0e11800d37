//! The warning about share partitions that have no stored state.

use std::time::Duration;

use aquifer_image::SHARE_STATE_TOPIC;
use aquifer_share_state::ShareKey;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// Members retry continuously, and a deleted state topic affects all share partitions, so the limit is for the whole broker.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Remembers when this broker last logged the warning.
#[derive(Debug, Default)]
pub(crate) struct MissingStateWarning(Mutex<Option<Instant>>);

impl MissingStateWarning {
    /// Logs that a member fetches from a share partition without state. Consumers only retry, and the group reports no lag.
    pub(crate) fn log(&self, key: &ShareKey, topic: &str) {
        if self.is_due(Instant::now()) {
            warn!(
                group = &*key.group_id,
                topic,
                partition = key.partition,
                "a share group receives no records from a partition, because its state is missing. If {SHARE_STATE_TOPIC} was \
                 deleted, stop the members of each share group and run `aquifer group reset GROUP --topic TOPIC --to-earliest \
                 --execute`, or choose another start offset"
            );
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        let mut logged_at = self.0.lock();
        let is_due = logged_at.is_none_or(|at| now.duration_since(at) >= WARNING_INTERVAL);
        if is_due {
            *logged_at = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_is_logged_immediately_and_then_once_a_minute() {
        let (warning, began) = (MissingStateWarning::default(), Instant::now());
        let due = (0..150).filter(|second| warning.is_due(began + Duration::from_secs(*second)));
        assert_eq!(due.collect::<Vec<_>>(), [0, 60, 120]);
    }
}
