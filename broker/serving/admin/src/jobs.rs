//! Operations that take longer than a connection may last. A command starts a job, and polls it until it has a result.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_recovery::VerifyProgress;
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// A verification that has not been polled for this long is cancelled.
const LEASE: Duration = Duration::from_secs(10);
/// How long a result is kept after the last poll.
const RESULT_LIFETIME: Duration = Duration::from_secs(600);
const MAX_RUNNING: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The response to a poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// The job is running. Only a verification reports its progress.
    Running(Option<VerifyProgress>),
    /// The job has this result.
    Done(Value),
    /// The job has failed for this reason.
    Failed(String),
}

/// The work of a job.
pub(super) type Work = BoxFuture<'static, Result<Value, String>>;

/// The result of a job as JSON.
pub(super) fn encoded(result: &impl Serialize) -> Result<Value, String> {
    serde_json::to_value(result).map_err(|error| error.to_string())
}

struct Job {
    /// Present for a verification.
    progress: Option<watch::Receiver<VerifyProgress>>,
    result: Option<Result<Value, String>>,
    polled_at: Instant,
}

/// The jobs of this node. Cheap to clone.
#[derive(Clone)]
pub(super) struct Jobs {
    /// The ids are random, so that a command cannot poll a job of a later process.
    by_id: Arc<Mutex<BTreeMap<String, Job>>>,
    random: Random,
    tasks: TaskGroup,
}

impl Jobs {
    pub(super) fn new(random: Random, tasks: TaskGroup) -> Self {
        Self { by_id: Arc::default(), random, tasks }
    }

    /// Starts a job that continues even if its command is interrupted, and returns its id.
    pub(super) fn start(&self, work: Work) -> Result<String, String> {
        let id = self.register(&mut self.by_id.lock(), None)?;
        self.spawn(id.clone(), work);
        Ok(id)
    }

    /// Starts the only verification of this node, which is cancelled when it is no longer polled. If the previous verification has lost
    /// its command, this waits for its cancellation.
    pub(super) async fn start_verification(
        &self,
        progress: watch::Receiver<VerifyProgress>,
        work: Work,
    ) -> Result<String, String> {
        let began = Instant::now();
        let id = loop {
            {
                let mut by_id = self.by_id.lock();
                let running = by_id.values().find(|job| job.progress.is_some() && job.result.is_none());
                match running.map(|job| job.polled_at) {
                    None => break self.register(&mut by_id, Some(progress))?,
                    Some(polled_at) if polled_at > began => {
                        let reason = "another `aquifer store verify` is running on this broker; wait for it, or interrupt it";
                        return Err(reason.to_owned());
                    }
                    Some(_) => {}
                }
            }
            sleep(RETRY_PAUSE).await;
        };
        let (jobs, own) = (self.clone(), id.clone());
        let leased = async move {
            tokio::select! {
                result = work => result,
                () = jobs.abandoned(&own) => Err(format!(
                    "the verification was cancelled, because this command did not poll it for {LEASE:?}; run it again"
                )),
            }
        };
        self.spawn(id.clone(), Box::pin(leased));
        Ok(id)
    }

    /// The state of a job. A poll renews the lease of a verification.
    pub(super) fn poll(&self, id: &str) -> Result<JobState, String> {
        let mut by_id = self.by_id.lock();
        let job = by_id
            .get_mut(id)
            .ok_or("the broker has restarted during the operation; run the command again")?;
        job.polled_at = Instant::now();
        Ok(match job.result.clone() {
            None => JobState::Running(job.progress.as_ref().map(|progress| *progress.borrow())),
            Some(result) => result.map_or_else(JobState::Failed, JobState::Done),
        })
    }

    fn register(
        &self,
        by_id: &mut BTreeMap<String, Job>,
        progress: Option<watch::Receiver<VerifyProgress>>,
    ) -> Result<String, String> {
        by_id.retain(|_, job| job.result.is_none() || job.polled_at.elapsed() < RESULT_LIFETIME);
        if by_id.values().filter(|job| job.result.is_none()).count() >= MAX_RUNNING {
            return Err(format!("{MAX_RUNNING} store commands are running on this broker; wait for them"));
        }
        let id = self.random.uuid().to_string();
        by_id.insert(id.clone(), Job { progress, result: None, polled_at: Instant::now() });
        Ok(id)
    }

    fn spawn(&self, id: String, work: Work) {
        let (by_id, stopping) = (self.by_id.clone(), self.tasks.stopping().clone());
        self.tasks.spawn("admin job", OnEnd::Continue, async move {
            // A panic drops the slot too, so that no command polls forever.
            let mut slot = ResultSlot { by_id, id, result: None };
            slot.set(stopping.run_until_cancelled(work).await);
            Ok::<_, Infallible>(())
        });
    }

    async fn abandoned(&self, id: &str) {
        let expiry = || self.by_id.lock().get(id).map(|job| job.polled_at + LEASE);
        while let Some(expiry) = expiry().filter(|expiry| *expiry > Instant::now()) {
            sleep_until(expiry).await;
        }
    }
}

/// Publishes the result of a job when the job's task ends.
struct ResultSlot {
    by_id: Arc<Mutex<BTreeMap<String, Job>>>,
    id: String,
    result: Option<Result<Value, String>>,
}

impl ResultSlot {
    fn set(&mut self, result: Option<Result<Value, String>>) {
        self.result = result;
    }
}

impl Drop for ResultSlot {
    fn drop(&mut self) {
        let unfinished =
            || Err("the operation did not complete; see the node's log, and run the command again".into());
        if let Some(job) = self.by_id.lock().get_mut(&self.id) {
            job.result = Some(self.result.take().unwrap_or_else(unfinished));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    fn jobs() -> Jobs {
        Jobs::new(Random::seeded(1), TaskGroup::new())
    }

    async fn endless_verification(jobs: &Jobs) -> Result<String, String> {
        jobs.start_verification(watch::channel(VerifyProgress::default()).1, Box::pin(pending())).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_completes_without_polls() {
        let jobs = jobs();
        let work = async {
            sleep(3 * LEASE).await;
            Ok(Value::from(7))
        };
        let id = jobs.start(Box::pin(work)).expect("started");
        assert_eq!(jobs.poll(&id), Ok(JobState::Running(None)));
        sleep(4 * LEASE).await;
        assert_eq!(jobs.poll(&id), Ok(JobState::Done(7.into())));
        assert!(jobs.poll("other").is_err_and(|error| error.contains("restarted")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_polled_verification_continues_and_excludes_another() {
        let jobs = jobs();
        let id = endless_verification(&jobs).await.expect("started");
        let polls = async {
            for _ in 0..10 {
                sleep(LEASE / 2).await;
                assert_eq!(jobs.poll(&id), Ok(JobState::Running(Some(VerifyProgress::default()))));
            }
        };
        let (second, ()) = tokio::join!(endless_verification(&jobs), polls);
        assert!(second.is_err_and(|error| error.contains("is running")));
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_verification_is_cancelled_and_the_next_one_starts() {
        let jobs = jobs();
        let first = endless_verification(&jobs).await.expect("started");
        endless_verification(&jobs).await.expect("the first one is cancelled");
        assert!(matches!(jobs.poll(&first), Ok(JobState::Failed(reason)) if reason.contains("cancelled")));
    }
}
