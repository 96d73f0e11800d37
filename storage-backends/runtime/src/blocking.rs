use tokio::runtime::{Handle, RuntimeFlavor};

/// The work panicked, or the runtime is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("a blocking task did not complete: {0}")]
pub struct Unfinished(#[from] tokio::task::JoinError);

/// Runs blocking work without stalling other tasks.
///
/// A single-threaded runtime runs the work inline. The simulator uses such a runtime: its disks do not block,
/// and a second thread would make runs nondeterministic.
///
/// # Errors
/// The work panicked, or the runtime is shutting down. A panic of inline work propagates to the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Unfinished> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Ok(work()),
        _ => Ok(tokio::task::spawn_blocking(work).await?),
    }
}

/// Runs usually short blocking work inside a task, while the thread's other tasks move to another thread. A
/// single-threaded runtime blocks.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn same_thread() -> bool {
        let here = std::thread::current().id();
        blocking(move || std::thread::current().id() == here).await.expect("it ends")
    }

    #[tokio::test]
    async fn blocking_work_runs_inline_on_a_single_threaded_runtime() {
        assert!(same_thread().await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_work_runs_on_another_thread_on_a_multi_threaded_runtime() {
        assert!(!same_thread().await);
        blocking(|| panic!("a bug")).await.expect_err("a panic is an error");
    }

    #[expect(clippy::disallowed_methods, reason = "a task group would be more than what is tested")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_in_place_lets_other_tasks_run() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let waiting = tokio::spawn(async move {
            // The new task is queued on this thread, ahead of all other tasks.
            tokio::spawn(async move { sender.send(7) });
            in_place(|| receiver.recv())
        });
        assert_eq!(waiting.await.expect("it ends"), Ok(7));
    }
}
