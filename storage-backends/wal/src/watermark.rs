use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// An LSN that only grows, with waiters.
#[derive(Debug)]
pub(crate) struct Watermark {
    end: AtomicU64,
    /// The waiters, ordered by LSN.
    waiters: Mutex<VecDeque<(u64, oneshot::Sender<()>)>>,
}

/// The result of a wait.
pub(crate) enum Wait {
    /// The LSN was passed already.
    Passed,
    /// The log has ended.
    Over,
    /// Resolves when the LSN is passed. An error if the log ends before.
    Until(oneshot::Receiver<()>),
}

impl Watermark {
    pub(crate) fn new(end: u64) -> Self {
        Self { end: AtomicU64::new(end), waiters: Mutex::default() }
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Waits until the record at `lsn` was passed. `over` must be true before [`release`](Self::release) is called.
    pub(crate) fn wait(&self, lsn: u64, over: impl FnOnce() -> bool) -> Wait {
        if self.end() > lsn {
            return Wait::Passed;
        }
        let mut waiters = self.waiters();
        // The writer moves the end before it takes the lock to look for waiters. So either it finds this one, or this one finds the new
        // end.
        if self.end() > lsn {
            return Wait::Passed;
        }
        if over() {
            return Wait::Over;
        }
        let (sender, receiver) = oneshot::channel();
        let place = waiters.partition_point(|(other, _)| *other <= lsn);
        waiters.insert(place, (lsn, sender));
        Wait::Until(receiver)
    }

    /// Moves the end, and wakes its waiters in LSN order. A smaller end than before changes nothing.
    pub(crate) fn advance(&self, end: u64) {
        if end <= self.end() {
            return;
        }
        self.end.store(end, Ordering::Release);
        let mut waiters = self.waiters();
        while waiters.front().is_some_and(|(lsn, _)| *lsn < end) {
            let (_, waiter) = waiters.pop_front().expect("it is there");
            // The receiver may be gone.
            let _ = waiter.send(());
        }
    }

    /// Whether there are waiters.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.waiters().is_empty()
    }

    /// Wakes all waiters with an error.
    pub(crate) fn release(&self) {
        let waiters = std::mem::take(&mut *self.waiters());
        drop(waiters);
    }

    fn waiters(&self) -> MutexGuard<'_, VecDeque<(u64, oneshot::Sender<()>)>> {
        self.waiters.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn until(watermark: &Watermark, lsn: u64) -> oneshot::Receiver<()> {
        match watermark.wait(lsn, || false) {
            Wait::Until(receiver) => receiver,
            Wait::Passed | Wait::Over => panic!("{lsn} has not been passed"),
        }
    }

    #[test]
    fn waiters_wake_when_their_position_is_passed_and_the_watermark_never_decreases() {
        let watermark = Watermark::new(5);
        assert!(
            matches!(watermark.wait(4, || true), Wait::Passed),
            "passed is passed, also when all is over"
        );
        let (mut seventh, mut fifth) = (until(&watermark, 7), until(&watermark, 5));
        watermark.advance(7);
        assert_eq!((&mut fifth).now_or_never(), Some(Ok(())));
        assert_eq!((&mut seventh).now_or_never(), None);
        watermark.advance(6);
        assert_eq!(watermark.end(), 7);
        watermark.release();
        assert!(matches!((&mut seventh).now_or_never(), Some(Err(_))));
        assert!(matches!(watermark.wait(7, || true), Wait::Over));
    }
}
