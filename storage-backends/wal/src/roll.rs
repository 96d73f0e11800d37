//! Segment rolls, as the log's writer performs them: it stops committing, and writes uncommitted records
//! again in the next segment.

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::ack_timeout;
use crate::shared::Entry;
use crate::writer::{Delivery, Writer};
use crate::{Ensemble, Lsn, MirrorHealth};

/// Maximum number of commands that wait for the writer. They are sent one at a time.
const MAX_COMMANDS: usize = 4;

/// The end of a frozen segment. Records at or beyond `end` will never be committed in this segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frozen {
    /// The segment.
    pub segment: u64,
    /// The LSN after the last committed record.
    pub end: Lsn,
}

/// A command to the writer.
#[derive(Debug)]
pub(crate) enum Command {
    /// Stop committing in this segment, and report its end.
    Freeze(oneshot::Sender<Frozen>),
    /// Continue in this segment, as the frozen one was closed.
    Resume(u64, Box<Ensemble>),
    /// Replace all files that have been written, and then respond.
    Scrub(oneshot::Sender<()>),
    /// Announce the trimmed end to the mirrors, even if that frees no space.
    AnnounceTrim,
}

/// The handles' side of the connection to the writer.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) health: watch::Sender<MirrorHealth>,
}

impl Control {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Command>) {
        let (commands, receiver) = mpsc::channel(MAX_COMMANDS);
        (Self { commands, health: watch::Sender::new(MirrorHealth::default()) }, receiver)
    }
}

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    pub(crate) fn execute(&mut self, order: Command) {
        match order {
            Command::Freeze(reply) => {
                if !self.frozen
                    && let Some(oldest) = self.in_flight.front()
                {
                    self.end_wait(oldest);
                }
                self.frozen = true;
                let end = Lsn(self.shared.committed_end());
                // The receiver may be gone. The segment stays frozen all the same.
                let _ = reply.send(Frozen { segment: self.next_frame.segment, end });
            }
            Command::Resume(segment, ensemble) => {
                assert!(self.frozen, "only a frozen segment is continued in another one");
                assert!(
                    segment > self.next_frame.segment,
                    "segment {segment} is older than the one before it"
                );
                self.next_segment = Some((segment, ensemble));
            }
            Command::Scrub(done) => self.begin_scrub(done),
            Command::AnnounceTrim => {
                self.scrub.wants_frame |= self.shared.trimmed_end() > self.next_frame.trimmed;
            }
        }
    }

    /// Begins the next segment, once all writes of the old one have ended and a file is free. Each segment begins with a file of its own,
    /// so that a recovery finds it.
    pub(crate) fn try_roll(&mut self) {
        if self.next_segment.is_none() || !self.local_writes.is_empty() {
            return;
        }
        debug_assert!(self.oldest_write().is_none(), "no write of the old segment can complete later");
        // Files of segments without commits may be free now.
        self.free_announced();
        let end = self.shared.committed_end();
        if !self.ring.begin_file(end) {
            self.announce_trim_locally();
            if let Some(bytes) = self.ring.extra()
                && self.file_requests.add(bytes)
            {
                self.ring.expect(bytes);
                self.publish(0);
            }
            if !std::mem::replace(&mut self.logged_waiting, true) {
                tracing::info!(
                    "the WAL is waiting for a free file: all files contain records that have not been uploaded yet, or are being zeroed"
                );
            }
            return self.file_requests.need_now();
        }
        self.logged_waiting = false;
        let (segment, ensemble) = self.next_segment.take().expect("checked above");
        self.requeue_uncommitted();
        // Uncommitted records are written again. Their old files are free once a frame of the new segment announces the trim, as that
        // frame also says where the old segment ends.
        self.ring.forget(end);
        self.shared.segment_begins(end);
        self.next_frame.segment = segment;
        self.next_frame.sequence = 0;
        self.next_frame.lsn = end;
        self.ensemble = *ensemble;
        self.frozen = false;
        self.publish_health();
        tracing::info!(
            segment,
            base = end,
            copies = self.ensemble.copies(),
            "the WAL continues in a new segment"
        );
        debug_assert!(self.ring.is_at_file_start(), "a segment begins with a file of its own");
        debug_assert!(self.in_flight.is_empty(), "no frame of the old segment can be committed later");
        self.issue_empty();
    }

    /// Announces a trim in the frozen segment, to free files. Otherwise a log whose files all belong to small segments could never roll.
    /// The segment is closed by now, so that this frame is only for the local disk.
    fn announce_trim_locally(&mut self) {
        let trimmed = self.shared.trimmed_end();
        if trimmed > self.next_frame.trimmed && self.ring.frees(trimmed) {
            self.ensemble = Ensemble::alone();
            self.launch_empty(Delivery::Immediate);
        }
    }

    /// Frees files in the frozen segment, once all of its frames are on the local disk. A recovery finds the announced trims there.
    pub(crate) fn free_announced(&mut self) {
        if self.local_writes.is_empty()
            && let Some(announced) = self.in_flight.iter().map(|flight| flight.trimmed).max()
        {
            self.free(announced);
        }
    }

    /// Queues all records again that no committed frame has as a whole.
    fn requeue_uncommitted(&mut self) {
        let before = self.taken_bytes;
        let frames = self.in_flight.iter().filter(|flight| flight.bytes > 0).count();
        for flight in self.in_flight.drain(..).rev() {
            // The time that the records have already waited counts as commit latency.
            self.shared.commit_times.add(flight.issued.elapsed());
            for (record, tag) in flight.records.into_iter().zip(flight.tags).rev() {
                self.taken.push_front(Entry { record, tag });
            }
        }
        self.cut = 0;
        self.taken_bytes = self.taken.iter().map(Entry::bytes).sum();
        self.shared.requeued(self.taken_bytes - before, frames);
    }

    /// Updates the state of the members from their reports.
    pub(crate) fn refresh_members(&mut self) {
        let now = Instant::now();
        self.ensemble.refresh(now, self.ack_timeout(now));
        self.publish_health();
        self.publish(0);
        let ailing = !self.shared.control.health.borrow().is_healthy();
        if self.closing && ailing && self.local_writes.is_empty() {
            // A log that closes does not roll any more. Its local copy has all records, and a recovery decides which ones count.
            self.shared.end_with(
                "the WAL was closed while acknowledgements from mirrors were outstanding".to_owned(),
            );
        }
    }

    /// Checks for slow members, and whether a log that closes has waited for too long.
    pub(crate) fn check_members(&mut self) {
        let now = Instant::now();
        let waited = self.recheck_at.take_if(|at| *at <= now).is_some();
        self.refresh_members();
        if waited {
            self.recheck_at = Some(now + ack_timeout::SHORTEST);
            // The task that rolls may have ended before.
            if self.frozen && self.next_segment.is_none() && self.local_writes.is_empty() {
                self.shared.end_with("the WAL was closed during a segment roll".to_owned());
            }
        }
    }

    /// Publishes the state of the members, for the task that rolls.
    fn publish_health(&self) {
        let health = self.ensemble.health(self.next_frame.segment);
        self.shared.control.health.send_if_modified(|present| {
            let changed = *present != health;
            *present = health;
            changed
        });
    }
}
