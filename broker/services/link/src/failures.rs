//! The tasks of a link whose last round has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::{LinkError, Result};

/// The task that connects to the source.
pub(crate) const CONNECTION: &str = "connection";
/// The task that completes a failover.
pub(crate) const FAILOVER: &str = "failover";
/// The task that fences the source after a failover.
pub(crate) const FENCE: &str = "fence";
/// The task that performs this cluster's part in a switch.
pub(crate) const SWITCH: &str = "switch";

/// The failures of one link on this broker, by task.
pub(crate) struct Failures {
    link: Arc<str>,
    by_task: Mutex<BTreeMap<&'static str, Failure>>,
}

struct Failure {
    error: LinkError,
    expires: Option<Instant>,
}

impl Failures {
    pub(crate) fn new(link: Arc<str>) -> Self {
        Self { link, by_task: Mutex::default() }
    }

    /// Records the result of a task's round, and logs the beginning and the end of a failure.
    pub(crate) fn report(&self, task: &'static str, result: Result<()>) {
        match result {
            Ok(()) => self.remove(task),
            Err(error) => self.insert(task, Failure { error, expires: None }),
        }
    }

    /// Records a failure for a limited time, because its step is not repeated, so that no success may ever end it.
    pub(crate) fn report_for(&self, task: &'static str, error: LinkError, duration: Duration) {
        self.insert(task, Failure { error, expires: Some(Instant::now() + duration) });
    }

    /// Why the last attempt to read the source's metadata has failed.
    pub(crate) fn of_connection(&self) -> Option<LinkError> {
        self.current().get(CONNECTION).map(|failure| failure.error.clone())
    }

    pub(crate) fn all(&self) -> BTreeMap<&'static str, LinkError> {
        self.current().iter().map(|(task, failure)| (*task, failure.error.clone())).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.current().is_empty()
    }

    fn insert(&self, task: &'static str, failure: Failure) {
        let mut failures = self.current();
        if !failures.contains_key(task) {
            warn!(link = &*self.link, task, reason = %failure.error, "a task of the link has failed, and is retried");
        }
        failures.insert(task, failure);
    }

    fn remove(&self, task: &'static str) {
        let had_failed = self.current().remove(task).is_some();
        if had_failed {
            info!(link = &*self.link, task, "a task of the link works again");
        }
    }

    fn current(&self) -> MutexGuard<'_, BTreeMap<&'static str, Failure>> {
        let mut failures = self.by_task.lock();
        failures.retain(|_, failure| failure.expires.is_none_or(|at| Instant::now() < at));
        failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::other;

    #[tokio::test(start_paused = true)]
    async fn a_failure_lasts_until_its_task_succeeds_or_its_time_is_over() {
        let failures = Failures::new("main".into());
        failures.report(CONNECTION, Err(other("refused")));
        failures.report_for("creation", other("denied"), Duration::from_secs(2));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(Vec::from_iter(failures.all().into_keys()), [CONNECTION, "creation"]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(Vec::from_iter(failures.all().into_keys()), [CONNECTION]);
        failures.report(CONNECTION, Ok(()));
        assert!(failures.is_empty());
    }
}
