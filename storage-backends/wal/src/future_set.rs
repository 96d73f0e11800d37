use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// A few futures that are awaited together.
///
/// It polls all of them each time. `FuturesUnordered` polls only those that were woken, but wakes its own task once more after a poll,
/// also for a single new future. With few futures that costs more, as tokio then wakes another thread.
#[derive(Debug)]
pub(crate) struct FutureSet<F>(Vec<F>);

impl<F: Future + Unpin> FutureSet<F> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn push(&mut self, future: F) {
        self.0.push(future);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The output of the next future that is ready. `None` if there are no futures. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<F::Output> {
        poll_fn(|context| {
            for place in 0..self.0.len() {
                if let Poll::Ready(output) = Pin::new(&mut self.0[place]).poll(context) {
                    self.0.swap_remove(place);
                    return Poll::Ready(Some(output));
                }
            }
            if self.0.is_empty() { Poll::Ready(None) } else { Poll::Pending }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use tokio::sync::oneshot;

    use super::*;

    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_a_completed_future_wakes_the_task() {
        let wakes = Arc::new(Wakes(AtomicUsize::new(0)));
        let waker = Waker::from(wakes.clone());
        let mut context = Context::from_waker(&waker);
        let mut future_set = FutureSet::new();
        assert_eq!(pin!(future_set.next()).poll(&mut context), Poll::Ready(None));
        let (first, receiver) = oneshot::channel();
        future_set.push(receiver);
        let (second, receiver) = oneshot::channel();
        future_set.push(receiver);
        assert!(pin!(future_set.next()).poll(&mut context).is_pending());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        second.send(2).expect("it is waited for");
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert_eq!(pin!(future_set.next()).poll(&mut context), Poll::Ready(Some(Ok(2))));
        assert!(pin!(future_set.next()).poll(&mut context).is_pending());
        first.send(1).expect("it is waited for");
        assert_eq!(pin!(future_set.next()).poll(&mut context), Poll::Ready(Some(Ok(1))));
        assert!(future_set.is_empty());
    }
}
