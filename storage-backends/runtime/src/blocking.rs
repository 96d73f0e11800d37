use tokio::runtime::{Handle, RuntimeFlavor};

/// The work panicked, or the runtime is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("a blocking task did not complete: {0}")]
pub struct Unfinished(#[from] tokio::task::JoinError);

/// Runs work that blocks where it keeps no other task from running.
///
/// A runtime of one thread runs it at once, in place: that is the simulator's, whose disks do not block, and where a second
/// thread would make a run depend on more than its seed.
///
/// # Errors
/// The work panicked, or the runtime shuts down. In place a panic goes on to the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Unfinished> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Ok(work()),
        _ => Ok(tokio::task::spawn_blocking(work).await?),
    }
}

/// Runs work that may block in the midst of a task: the other tasks of its thread go on in another one. For what is short as a
/// rule; a runtime of one thread waits.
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
    async fn one_thread_stays_alone() {
        assert!(same_thread().await);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn several_threads_are_not_held_up() {
        assert!(!same_thread().await);
        blocking(|| panic!("a bug")).await.expect_err("a panic is an error");
    }

    #[expect(clippy::disallowed_methods, reason = "a task group would be more than what is tested")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn what_blocks_in_place_waits_for_another_task() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let waiting = tokio::spawn(async move {
            // It goes to this thread, before all others.
            tokio::spawn(async move { sender.send(7) });
            in_place(|| receiver.recv())
        });
        assert_eq!(waiting.await.expect("it ends"), Ok(7));
    }
}
