use std::future::{Future, poll_fn};
use std::io;
use std::num::NonZero;
use std::ops::ControlFlow;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rustix::process::{getpid, getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// A background thread gets about a third of the processor time of a busy foreground thread. With much less, uploads would fall behind
/// on a host whose processors are saturated.
const BACKGROUND_NICE: i32 = 5;
/// The allocator keeps freed memory for each blocking thread, and idle threads are reused in turn. The threads that a burst leaves
/// behind, such as the opening of a WAL, must exit before they are reused, or they never exit.
const IDLE_THREADS_END_AFTER: Duration = Duration::from_millis(100);

/// The settings of all multi-threaded runtimes of a node.
pub fn runtime_builder(thread_name: &str) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name(thread_name).thread_keep_alive(IDLE_THREADS_END_AFTER);
    builder.worker_threads(threads_per_pool());
    builder
}

/// The number of threads of the caller's runtime, so that the size of a node's main runtime limits all of its pools. Without a
/// multi-threaded runtime, it is the number of processors.
pub fn threads_per_pool() -> usize {
    match Pool::current().handle() {
        Some(handle) => handle.metrics().num_workers(),
        None => std::thread::available_parallelism().map_or(1, NonZero::get),
    }
}

/// A separate thread pool for tasks that process many bytes.
///
/// The kernel schedules a thread that has slept immediately, but delays one that has used up its CPU share.
/// On shared threads, short work would wait both behind long work and for the scheduler. Separate threads
/// avoid both waits.
#[derive(Clone, Debug, Default)]
pub struct Pool(Option<Arc<Owned>>);

#[derive(Debug)]
struct Owned {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Pool {
    /// Starts [as many threads](threads_per_pool) as the caller's runtime has, with this name.
    ///
    /// # Errors
    /// Threads cannot be made.
    pub fn start(name: &str) -> io::Result<Self> {
        Self::build(&mut runtime_builder(name))
    }

    /// Like [`start`](Self::start), for work that must not delay acknowledgements. Its threads, including those for blocking calls,
    /// have a lower priority than the process.
    ///
    /// # Errors
    /// Threads cannot be made.
    pub fn background(name: &str) -> io::Result<Self> {
        let nice = getpriority_process(Some(getpid()))? + BACKGROUND_NICE;
        Self::build(runtime_builder(name).on_thread_start(move || {
            // On Linux, the nice value belongs to the calling thread.
            if let Err(error) = setpriority_process(None, nice) {
                tracing::debug!(%error, "could not lower the priority of a background thread");
            }
        }))
    }

    /// Like [`background`](Self::background), but a single-threaded runtime keeps the work, because its clock may be simulated.
    ///
    /// # Errors
    /// Threads cannot be made.
    pub fn background_unless_simulated(name: &str) -> io::Result<Self> {
        match Self::current().0 {
            Some(_) => Self::background(name),
            None => Ok(Self::none()),
        }
    }

    /// One thread for a task that must not wait for other tasks. On a single-threaded runtime, whose clock may be simulated, the pool
    /// has [none](Self::none).
    ///
    /// # Errors
    /// The thread cannot be made.
    pub fn dedicated(name: &str) -> io::Result<Self> {
        match Self::current().0 {
            Some(_) => Self::build(runtime_builder(name).worker_threads(1)),
            None => Ok(Self::none()),
        }
    }

    fn build(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.build()?;
        Ok(Self(Some(Arc::new(Owned { handle: runtime.handle().clone(), runtime: Some(runtime) }))))
    }

    /// A pool without threads, for the single-threaded simulator. Tasks stay on their original runtime.
    pub fn none() -> Self {
        Self(None)
    }

    /// The caller's own threads, for work that must return to them. A single-threaded runtime has [none](Self::none).
    pub fn current() -> Self {
        let handle =
            Handle::try_current().ok().filter(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
        Self(handle.map(|handle| Arc::new(Owned { handle, runtime: None })))
    }

    /// For libraries that want to know where their tasks run; `None` without threads. It must not outlive the pool.
    pub fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|owned| owned.handle.clone())
    }

    /// Runs `future` in this pool while `belongs_here` returns true, and on the caller's runtime otherwise. The future moves only
    /// while it is pending.
    ///
    /// Sockets and timers stay with the runtime on which the future created them, which must outlive the future.
    pub async fn run<F, B>(&self, future: F, mut belongs_here: B) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send,
        B: FnMut() -> bool + Send + 'static,
    {
        let Some(owned) = &self.0 else { return future.await };
        let mut future = Box::pin(future);
        loop {
            if let Some(output) = poll_while(future.as_mut(), || !belongs_here()).await {
                return output;
            }
            let moved = async move {
                match poll_while(future.as_mut(), &mut belongs_here).await {
                    Some(output) => ControlFlow::Break(output),
                    None => ControlFlow::Continue((future, belongs_here)),
                }
            };
            (future, belongs_here) = match owned.spawn(moved.in_current_span()).await {
                Ok(ControlFlow::Break(output)) => return output,
                Ok(ControlFlow::Continue(returned)) => returned,
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => resume_unwind(panic),
                    // The pool's threads have exited, which happens only after all handles to the pool are dropped.
                    Err(_) => std::future::pending().await,
                },
            };
        }
    }
}

/// Polls `future` until it completes, or until `stays` returns false.
fn poll_while<F: Future>(
    mut future: Pin<&mut F>,
    mut stays: impl FnMut() -> bool,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |context| match stays().then(|| future.as_mut().poll(context)) {
        Some(Poll::Ready(output)) => Poll::Ready(Some(output)),
        Some(Poll::Pending) if stays() => Poll::Pending,
        _ => Poll::Ready(None),
    })
}

impl Owned {
    /// Spawns the rest of a future. It is aborted if the original task ends.
    fn spawn<F>(&self, future: F) -> AbortOnDropHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        AbortOnDropHandle::new(self.handle.spawn(future))
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // The last owner may be an async task, which must not block on threads.
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::task::yield_now;
    use tokio::time::sleep;

    use super::*;

    fn on_pool() -> bool {
        thread::current().name() == Some("a pool")
    }

    #[tokio::test]
    async fn a_future_moves_in_both_directions_and_keeps_its_timers() {
        let pool = Pool::start("a pool").expect("threads");
        let told = Arc::new(AtomicBool::new(false));
        let tell = told.clone();
        let work = async move {
            let mut later = Box::pin(sleep(Duration::from_millis(20)));
            assert!(futures::poll!(&mut later).is_pending());
            yield_now().await;
            let before = on_pool();
            tell.store(true, Ordering::Relaxed);
            // The future moves only while it is pending, and the timer may have expired already.
            yield_now().await;
            later.await;
            let moved = on_pool();
            tell.store(false, Ordering::Relaxed);
            yield_now().await;
            (before, moved, on_pool())
        };
        assert_eq!(pool.run(work, move || told.load(Ordering::Relaxed)).await, (false, true, false));
        assert!(!Pool::none().run(async { on_pool() }, || true).await);
    }

    #[tokio::test]
    async fn a_moved_future_is_cancelled_with_its_caller_and_its_panics_propagate() {
        let pool = Pool::start("a pool").expect("threads");
        let alive = Arc::new(());
        let held = alive.clone();
        let forever = async move {
            std::future::pending::<()>().await;
            drop(held);
        };
        tokio::time::timeout(Duration::from_millis(20), pool.run(forever, || true))
            .await
            .expect_err("it waits");
        while Arc::strong_count(&alive) > 1 {
            sleep(Duration::from_millis(1)).await;
        }
        let panics = pool.run(async { panic!("a bug") }, || true);
        assert!(AssertUnwindSafe(panics).catch_unwind().await.is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn work_in_a_pool_can_return_to_the_original_threads() {
        let (home, pool) = (Pool::current(), Pool::start("a pool").expect("threads"));
        let both = async move { (on_pool(), home.run(async { on_pool() }, || true).await) };
        assert_eq!(pool.run(both, || true).await, (true, false));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn a_pool_has_as_many_threads_as_the_runtime_that_starts_it() {
        let pool = Pool::background("background").expect("threads");
        assert_eq!(pool.handle().expect("it has threads").metrics().num_workers(), 3);
    }

    #[tokio::test]
    async fn only_the_threads_of_a_background_pool_have_a_lower_priority() {
        let nice = || getpriority_process(None).expect("a priority");
        let (before, pool) = (nice(), Pool::background("background").expect("threads"));
        let both = async move { [nice(), crate::blocking(nice).await.expect("it ends")] };
        assert_eq!(pool.run(both, || true).await, [(before + BACKGROUND_NICE).min(19); 2]);
        assert_eq!(nice(), before);
    }
}
