//! Scrubs, which remove trimmed records from the log's directory. An idle log would keep them until it reuses their files.
//!
//! A scrub *condemns* all files that have been written. The writer leaves the current file early, and each condemned file is deleted
//! instead of being reused. New files take their places, and are zeroed like those of a new log.

use tokio::sync::oneshot;

use crate::preallocation::Removal;
use crate::writer::Writer;

/// The writer's state for scrubs.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    waiting: Vec<oneshot::Sender<()>>,
    /// The number of the first frame in the current file.
    first_frame: u64,
    /// Whether a frame is due even if it has no records.
    pub(crate) wants_frame: bool,
}

impl Scrub {
    /// Notes that a frame is being written at this position of the current file.
    pub(crate) fn launched(&mut self, sequence: u64, position: u64) {
        self.wants_frame = false;
        if position == 0 {
            self.first_frame = sequence;
        }
    }
}

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    pub(crate) fn begin_scrub(&mut self, done: oneshot::Sender<()>) {
        self.ring.condemn();
        self.scrub.waiting.push(done);
    }

    pub(crate) fn continue_scrub(&mut self) {
        if self.scrub.waiting.is_empty() {
            return;
        }
        // A recovery needs a durable frame that has announced the trims, in a file that stays.
        if !self.ring.is_at_file_start()
            && self.oldest_write().is_none_or(|it| it.sequence > self.scrub.first_frame)
        {
            for file in self.ring.take_retired() {
                self.file_requests.remove(Removal::Replace(file));
            }
        }
        if self.ring.writes_condemned()
            && !self.frozen
            && self.ring.free_space_in_next_file().is_some_and(|room| self.shared.try_limit_space(room))
        {
            self.ring.begin_file(self.next_frame.touched);
            self.publish(0);
        }
        self.scrub.wants_frame |= self.ring.is_at_file_start();
        if !self.ring.has_condemned() {
            for done in self.scrub.waiting.drain(..) {
                self.file_requests.remove(Removal::Confirm(done));
            }
        }
    }
}
