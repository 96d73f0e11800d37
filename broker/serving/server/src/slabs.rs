//! A pool of reusable buffers (slabs) for large requests.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::CancellationToken;
use bytes::BytesMut;
use parking_lot::Mutex;

/// Slab sizes are multiples of this, so that little space is wasted.
const STEP: usize = 64 << 10;
/// The largest slab: a batch of 1 MiB with its request around it.
const LARGEST: usize = (1 << 20) + STEP;
/// How often idle slabs are returned to the allocator.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// How many slabs of a size are checked to find a free one. Slabs become free in nearly the order in which they were taken.
const MAX_CHECKED_SLABS: usize = 4;

/// Slabs that were handed out, oldest first, by size. Cheap to clone.
///
/// A request's records stay in its slab for as long as the log cache needs them. The pool keeps an empty handle to each slab, and
/// reuses the slab once all other handles are dropped. New memory would cost a page fault and a zeroed page for every 4 KiB, which
/// takes as much CPU time as receiving the data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slabs(Arc<[Mutex<VecDeque<BytesMut>>; LARGEST / STEP]>);

impl Slabs {
    /// An empty buffer with capacity for `size` bytes; `None` if that size is not pooled.
    pub(crate) fn take(&self, size: usize) -> Option<BytesMut> {
        let shelf = self.shelf(size)?;
        let room = size.next_multiple_of(STEP);
        let mut shelf = shelf.lock();
        let looked_at = shelf.len().min(MAX_CHECKED_SLABS);
        let free = (0..looked_at).find(|at| shelf[*at].try_reclaim(room));
        let slab = free.and_then(|at| shelf.remove(at));
        Some(slab.unwrap_or_else(|| BytesMut::with_capacity(room)))
    }

    /// Registers the slab of `frame` for reuse. `frame` was taken for `size` bytes, and is now full.
    pub(crate) fn hand_out(&self, frame: &mut BytesMut, size: usize) {
        if let Some(shelf) = self.shelf(size) {
            let handle = frame.split_off(frame.len());
            shelf.lock().push_back(handle);
        }
    }

    fn shelf(&self, size: usize) -> Option<&Mutex<VecDeque<BytesMut>>> {
        self.0.get(size.div_ceil(STEP).checked_sub(1)?)
    }

    /// Frees every second unused slab. The slabs of a burst are thus freed within seconds, at little cost under steady load.
    fn trim(&self) {
        for (shelf, room) in self.0.iter().zip((STEP..).step_by(STEP)) {
            let mut keep = true;
            shelf.lock().retain_mut(|slab| {
                if slab.try_reclaim(room) {
                    keep = !keep;
                    return keep;
                }
                true
            });
        }
    }

    /// Gives idle memory back until `stopping`.
    pub(crate) async fn keep_trimmed(self, stopping: CancellationToken) -> Result<(), Infallible> {
        let mut ticks = tokio::time::interval(TRIM_INTERVAL);
        while stopping.run_until_cancelled(ticks.tick()).await.is_some() {
            self.trim();
        }
        Ok(())
    }

    #[cfg(test)]
    fn handles(&self) -> usize {
        self.0.iter().map(|shelf| shelf.lock().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(slabs: &Slabs, size: usize) -> BytesMut {
        let mut frame = slabs.take(size).expect("a size that is kept");
        frame.resize(size, 7);
        slabs.hand_out(&mut frame, size);
        frame
    }

    #[test]
    fn a_slab_is_reused_after_its_last_part_is_dropped() {
        let slabs = Slabs::default();
        let mut first = filled(&slabs, 100_000);
        let address = first.as_ptr();
        let part = first.split_to(50_000).freeze();
        drop(first);
        assert_ne!(filled(&slabs, 100_000).as_ptr(), address, "a part of it is alive");
        drop(part);
        assert_eq!(filled(&slabs, 100_001).as_ptr(), address);
        assert_eq!(slabs.handles(), 2);
    }

    #[test]
    fn sizes_that_are_not_kept_are_left_to_the_allocator() {
        let slabs = Slabs::default();
        assert!(slabs.take(0).is_none() && slabs.take(LARGEST + 1).is_none());
        assert!(slabs.take(1).is_some() && slabs.take(LARGEST).is_some());
    }

    #[test]
    fn each_trim_frees_half_of_the_idle_slabs_and_keeps_those_in_use() {
        let slabs = Slabs::default();
        let alive = filled(&slabs, 100_000);
        drop([100_000; 5].map(|size| filled(&slabs, size)));
        let left = [3, 2, 1, 1].map(|_| {
            slabs.trim();
            slabs.handles()
        });
        assert_eq!(left, [3, 2, 1, 1], "one of them is alive");
        drop(alive);
        slabs.trim();
        assert_eq!(slabs.handles(), 0);
    }
}
