//! The invariants of a running log. Builds with debug assertions, such as the simulation, check them after every step of the writer.
//!
//! ```text
//!   announced trim <= trimmed <= committed <= end of each frame in flight <= next LSN
//!                                committed <= synced
//! ```
//!
//! The synced end can exceed the next LSN, because a roll writes uncommitted records again.

use crate::writer::Writer;

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    pub(crate) fn check_invariants(&self) {
        if cfg!(debug_assertions) {
            self.check_positions();
            self.check_frames_in_flight();
            self.check_queue();
            assert!(self.frozen || self.next_segment.is_none(), "only a frozen segment has a successor");
        }
    }

    fn check_positions(&self) {
        let trimmed = self.shared.trimmed_end();
        let committed = self.shared.committed_end();
        assert!(self.next_frame.trimmed <= trimmed, "a frame announces only a trim that has happened");
        assert!(trimmed <= committed, "only committed records are trimmed");
        assert!(committed <= self.shared.synced_end(), "a committed record is on the local disk");
        assert!(committed <= self.next_frame.lsn, "a committed record is in a frame");
        let partly_written = u64::from(self.cut > 0);
        assert_eq!(
            self.next_frame.touched,
            self.next_frame.lsn + partly_written,
            "only the last record in the frames can lack its end"
        );
    }

    /// The frames in flight hold exactly the records between the committed end and the next LSN, so a roll can write them again.
    fn check_frames_in_flight(&self) {
        let first_sequence = self.next_frame.sequence - self.in_flight.len() as u64;
        let mut end = self.shared.committed_end();
        for (frame, sequence) in self.in_flight.iter().zip(first_sequence..) {
            assert_eq!(frame.sequence, sequence, "the frames in flight are the newest ones, without a gap");
            end += frame.records.len() as u64;
            assert_eq!(frame.end, end, "a frame keeps the records that end in it");
            assert_eq!(frame.tags.len(), frame.records.len(), "each record has a tag");
        }
        assert_eq!(end, self.next_frame.lsn, "every uncommitted record in a frame is in flight");
        let are_all_synced = self.oldest_write().is_none();
        assert_eq!(are_all_synced, self.local_writes.is_empty(), "each unsynced frame has a pending write");
        assert!(self.durable.is_empty(), "the sink has received the tags of all committed records");
    }

    fn check_queue(&self) {
        assert_eq!(self.taken.is_empty(), self.taken_bytes == 0, "the queue's size follows its records");
        let oldest_bytes = self.taken.front().map_or(0, |entry| entry.record.payload.len());
        assert!(self.cut == 0 || self.cut < oldest_bytes, "the rest of a partly written record is queued");
    }
}
