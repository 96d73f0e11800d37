//! Commits frames in order, and frees the files that a durable trim has released.
//!
//! A frame is committed when all of these conditions hold:
//!
//! | Condition | Reason |
//! |---|---|
//! | The segment is not frozen. | Its end has been reported, and may be in the metadata. |
//! | All earlier frames are committed. | A recovery ends the log at the first missing frame. |
//! | The frame is synced to the local disk. | The owner's copy is one of those that a takeover counts. |
//! | Enough mirrors have synced it, or all if a producer [requires that](crate::all_copies). | Any set of copies that a takeover accepts then includes one with the frame. |
//!
//! The empty frame of an idle log is an exception. It has no records, so it is committed without the mirrors.

use aquifer_disk::DiskError;
use futures::FutureExt as _;
use tokio::time::Instant;

use crate::preallocation::Removal;
use crate::writer::{FrameInFlight, Writer};

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    /// Handles a finished write, and all others that have finished by now, then commits.
    pub(crate) fn local_write_done(&mut self, first: (u64, Result<(), DiskError>)) -> Result<(), DiskError> {
        let mut synced = Some(first);
        while let Some((sequence, result)) = synced {
            result?;
            let oldest = self.in_flight.front().expect("an unsynced frame is in flight").sequence;
            let flight = &mut self.in_flight[usize::try_from(sequence - oldest).expect("a few in flight")];
            debug_assert!(flight.sequence == sequence && !flight.synced, "each frame is written once");
            flight.synced = true;
            let took = flight.issued.elapsed();
            self.shared.sync_times.add(took);
            self.ack_timeout.observe_disk(took, Instant::now());
            synced = self.local_writes.next().now_or_never().flatten();
        }
        self.commit();
        // After the commit. Without mirrors both ends move together, and the waiters must find the records published.
        self.shared.advance_synced(self.synced_end());
        Ok(())
    }

    /// The end of the records that are synced to the local disk in order, also in a frozen segment.
    fn synced_end(&self) -> u64 {
        let synced = self.in_flight.iter().take_while(|flight| flight.synced).last();
        synced.map_or(self.shared.committed_end(), |flight| flight.end)
    }

    /// Commits, in order, all frames that are synced to the local disk and to enough mirrors.
    pub(crate) fn commit(&mut self) {
        if self.frozen {
            return self.free_announced();
        }
        self.observe_fastest_mirror();
        let needs_all = self.shared.all_copies.reaches(self.shared.committed_end());
        let mirrored = if needs_all { self.ensemble.durable_on_all() } else { self.ensemble.durable() };
        let is_durable = |frame: &mut FrameInFlight<T>| frame.synced && frame.sequence < mirrored;
        let mut committed = None;
        while let Some(mut flight) = self.in_flight.pop_front_if(is_durable) {
            committed = Some((flight.end, flight.trimmed));
            self.end_wait(&flight);
            let took = flight.issued.elapsed();
            self.shared.commit_times.add(took);
            self.ack_timeout.observe_commit(took, Instant::now());
            self.durable.append(&mut flight.tags);
            self.spare_tags.push(flight.tags);
        }
        if let Some(oldest) = self.in_flight.front()
            && oldest.is_judged
            && let Some(host) = self.ensemble.last_missing(oldest.sequence, oldest.synced)
        {
            self.shared.delays.lock().wait_for(host, Instant::now());
        }
        let Some((end, trimmed)) = committed else { return };
        if !self.durable.is_empty() {
            (self.sink)(&mut self.durable);
            self.durable.clear();
        }
        self.shared.commit(end);
        self.note_reached(end);
        self.free(trimmed);
        if self.in_flight.is_empty() && self.needs_idle_frame {
            self.idle_frame_at = Some(Instant::now() + self.idle_frame);
        }
    }

    fn observe_fastest_mirror(&mut self) {
        let mirrored = self.ensemble.durable_on_any();
        let arrived =
            self.in_flight.iter_mut().filter(|flight| flight.sequence < mirrored && !flight.is_on_a_mirror);
        for flight in arrived {
            flight.is_on_a_mirror = true;
            self.ack_timeout.observe_fastest_mirror(flight.issued.elapsed(), Instant::now());
        }
    }

    /// Counts the oldest frame when it is committed, or when its segment freezes.
    pub(crate) fn end_wait(&self, flight: &FrameInFlight<T>) {
        if flight.bytes > 0 && self.ensemble.copies() > 1 {
            self.shared.delays.lock().end_frame(self.ensemble.hosts(), flight.is_judged, Instant::now());
        }
    }

    /// Frees files that only have trimmed records, once a frame on the local disk announces that.
    pub(crate) fn free(&mut self, trimmed: u64) {
        debug_assert!(trimmed <= self.next_frame.trimmed, "a file is freed only by an announced trim");
        if self.ring.frees(trimmed) {
            for surplus in self.ring.release(trimmed) {
                self.file_requests.remove(Removal::Surplus(surplus));
            }
            self.publish(0);
        }
    }
}
