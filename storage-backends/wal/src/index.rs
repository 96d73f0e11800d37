//! The positions of a log's records in its files, for a user that reads records back while the log runs.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

use aquifer_disk::BlockFile;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::Lsn;
use crate::frame::{FRAGMENT, Fragment, HEADER, Header};
use crate::ring::FramePosition;

/// A contiguous part of a record's payload. A record has one extent for each frame that contains a part of it.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    pub(crate) lsn: Lsn,
    /// Weak, so that the disk is released when the writer ends.
    pub(crate) file: Weak<dyn BlockFile>,
    pub(crate) position: u64,
    pub(crate) length: usize,
    /// The value of [`Table::consumed_bytes`] before the extent's frame.
    frame_start: u64,
}

/// The extents of all untrimmed records, in LSN order. An owner's log does not enable the index, and then it stores nothing.
#[derive(Debug, Default)]
pub(crate) struct RecordIndex(OnceLock<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    extents: VecDeque<Extent>,
    /// The space that all frames have taken so far, including the unused ends of earlier files.
    consumed_bytes: u64,
    /// The space after the last frame in its file.
    rest_of_file: u64,
}

impl RecordIndex {
    /// Indexes the records that are appended from now on. The log must not roll, because a roll writes LSNs a second time.
    pub(crate) fn enable(&self) {
        self.0.get_or_init(Mutex::default);
    }

    /// Adds the records of a frame that is being written at `place`.
    pub(crate) fn add(&self, place: &FramePosition, frame: impl FnOnce() -> Bytes) {
        let Some(table) = self.0.get() else { return };
        let frame = frame();
        let (header, _) = Header::open(&frame).expect("the writer has sealed the frame");
        let fragments = Fragment::read_all(&frame.slice(HEADER..HEADER + header.body_length as usize));
        let mut position = place.position + HEADER as u64;
        let mut table = table.lock();
        let frame_start = table.consumed_bytes + if place.position == 0 { table.rest_of_file } else { 0 };
        table.consumed_bytes = frame_start + frame.len() as u64;
        table.rest_of_file = place.file.length() - place.position - frame.len() as u64;
        for (fragment, lsn) in fragments.iter().zip(header.lsn..) {
            let (file, length) = (Arc::downgrade(&place.file), fragment.bytes.len());
            position += FRAGMENT as u64;
            table.extents.push_back(Extent { lsn: Lsn(lsn), file, position, length, frame_start });
            position += length as u64;
        }
    }

    /// Removes the records below `below`.
    pub(crate) fn trim(&self, below: Lsn) {
        let Some(table) = self.0.get() else { return };
        let mut table = table.lock();
        while table.extents.pop_front_if(|extent| extent.lsn < below).is_some() {}
    }

    /// The first untrimmed record whose frame begins within the newest `bytes` of the log. Recovered records never count as that new.
    pub(crate) fn first_within(&self, bytes: u64) -> Option<Lsn> {
        let table = self.0.get()?.lock();
        let first = table.extents.partition_point(|extent| table.consumed_bytes - extent.frame_start > bytes);
        table.extents.get(first).map(|extent| extent.lsn)
    }

    /// The extents of committed records, in the order of `records`.
    ///
    /// # Errors
    /// The LSN of the first record that is not in the index.
    pub(crate) fn locate(&self, records: &[Lsn]) -> Result<Vec<Extent>, Lsn> {
        let extents = &self.0.get().expect("a reader enables the index").lock().extents;
        let mut found = Vec::with_capacity(records.len());
        for &lsn in records {
            let first = extents.partition_point(|extent| extent.lsn < lsn);
            let known = found.len();
            found.extend(extents.range(first..).take_while(|extent| extent.lsn == lsn).cloned());
            if found.len() == known {
                return Err(lsn);
            }
        }
        Ok(found)
    }
}
