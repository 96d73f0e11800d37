//! Frames without records. They announce a trim, and show a recovery that the frames before them are whole.

use aquifer_disk::BLOCK;

use crate::frame::HEADER;
use crate::writer::{Contents, Delivery, Writer};

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    /// Whether a frame without records is due. It announces a trim that frees a file, or frames of the members, or it is the last frame
    /// of a log that closes.
    ///
    /// Such a frame takes space too, in the files and on the members. The last block of each is kept for a frame that frees space there.
    pub(crate) fn is_notice_due(&self) -> bool {
        const LAST: u64 = BLOCK as u64;
        let trimmed = self.shared.trimmed_end();
        let frees_frames = self.shared.freed_frames() > self.announced_frames;
        let frees_file = self.ring.frees(trimmed) && (self.ensemble.free_space() > LAST || frees_frames);
        let feeds = frees_frames
            && self.ensemble.needs_trim_notice(self.shared.is_short_of_space())
            && self.ring.free_space() > LAST;
        (trimmed > self.next_frame.trimmed && (frees_file || feeds))
            || (self.scrub.wants_frame && self.ensemble.free_space() > LAST && self.ring.free_space() > LAST)
            || (self.taken.is_empty() && self.closing && self.needs_idle_frame && self.all_done())
    }

    /// Writes the empty frame of an idle log, unless the mirrors have no space left. A mirror does not need it immediately, because
    /// the mirror log writes an empty frame of its own.
    pub(crate) fn write_idle_frame(&mut self) {
        self.idle_frame_at = None;
        if !self.frozen && self.ensemble.free_record_space() >= BLOCK as u64 {
            self.launch_empty(Delivery::WithNextFrame);
        }
    }

    /// Writes an empty frame, which also announces the trimmed end.
    pub(crate) fn issue_empty(&mut self) {
        self.idle_frame_at = None;
        if !self.frozen {
            self.launch_empty(Delivery::Immediate);
        }
    }

    /// Writes a frame without records, if there is space for it.
    pub(crate) fn launch_empty(&mut self, delivery: Delivery) {
        if self.largest_frame(self.ensemble.free_space()).is_none() {
            return;
        }
        let mut frame = self.pool.take(HEADER);
        frame.extend_zeros(HEADER);
        // This frame proves nothing about records that are still being written.
        self.needs_idle_frame &= self.in_flight.iter().any(|flight| !flight.synced && flight.bytes > 0);
        let tags = self.spare_tags.pop().unwrap_or_default();
        let (lsn, continues, records) = (self.next_frame.lsn, self.cut > 0, Vec::new());
        let contents = Contents { lsn, continues, fragments: 0, checksum: 0, bytes: 0, tags, records };
        self.launch(frame, contents, delivery);
        self.publish(0);
    }
}
