//! The delay before the WAL adds mirrors again after a failure.
//!
//! A mirror that paused once should return quickly. One that keeps failing must not, because each attempt stalls the log.

use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::Backoff;
use aquifer_wal::Member;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;

/// The delay after an isolated failure, if the failed mirrors respond again.
const QUICK: Duration = Duration::from_secs(1);
/// The delay otherwise. A dead host is fenced within this time, and several mirrors may return together.
const FIRST: Duration = Duration::from_secs(3);
const LONGEST: Duration = Duration::from_secs(60);
/// A failure is isolated if its segment has lasted this long.
const STABLE: Duration = Duration::from_secs(10);

/// Checks whether a member's process responds, without involving the log.
pub type Responds = Arc<dyn Fn(Member) -> BoxFuture<'static, bool> + Send + Sync>;

/// Counts the mirror failures in quick succession.
#[derive(Debug, Default)]
pub(crate) struct GrowthDelay(u32);

impl GrowthDelay {
    /// Counts the failure of a segment that has `lasted` this long.
    pub(crate) fn failed(&mut self, lasted: Duration) {
        self.0 = if lasted >= STABLE { 1 } else { self.0.saturating_add(1) };
    }

    pub(crate) fn get(&self) -> Duration {
        Backoff::new(FIRST, LONGEST).nth_delay(self.0.saturating_sub(2))
    }

    /// Resolves if the `failed` members may return before the end of the delay.
    pub(crate) fn shortcut(&self, responds: Option<Responds>, failed: Vec<Member>) -> BoxFuture<'static, ()> {
        let is_isolated = self.0 == 1;
        async move {
            if is_isolated && let Some(responds) = responds {
                sleep(QUICK).await;
                if !join_all(failed.into_iter().map(&*responds)).await.contains(&false) {
                    return;
                }
            }
            std::future::pending::<()>().await;
        }
        .boxed()
    }
}
