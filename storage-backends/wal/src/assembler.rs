use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::frame::{Fragment, Header};
use crate::{Lsn, Record};

/// Assembles records from the fragments of consecutive frames, and checks that there is no gap between LSNs.
#[derive(Debug)]
pub(crate) struct Assembler {
    /// The LSN at the beginning of the next frame.
    lsn: u64,
    unfinished: Partial,
    /// Each stream's end offset so far.
    pub(crate) stream_ends: BTreeMap<u64, u64>,
}

/// A record whose last fragment has not come yet.
#[derive(Debug)]
enum Partial {
    None,
    /// Its beginning was in a file that is trimmed: it is skipped.
    DamagedStart,
    Begun {
        first: Fragment,
        payload: BytesMut,
    },
}

impl Assembler {
    /// Expects a frame that begins with the record at `lsn`.
    pub(crate) fn new(lsn: u64) -> Self {
        Self { lsn, unfinished: Partial::None, stream_ends: BTreeMap::new() }
    }

    /// Continues at a frame within a segment. If it `continues` a record, that record is skipped.
    pub(crate) fn begin_at(&mut self, lsn: u64, continues: bool) {
        self.lsn = lsn;
        self.unfinished = if continues { Partial::DamagedStart } else { Partial::None };
    }

    /// The LSN of the next record, or of the partial one.
    pub(crate) fn next_lsn(&self) -> u64 {
        self.lsn
    }

    pub(crate) fn drop_partial(&mut self) {
        self.unfinished = Partial::None;
    }

    /// Adds the next frame's records to `records`. Adds nothing if there is an error.
    pub(crate) fn add(
        &mut self,
        header: &Header,
        fragments: Vec<Fragment>,
        records: &mut Vec<(Lsn, Record)>,
    ) -> Result<(), &'static str> {
        if header.lsn != self.lsn || header.continues == matches!(self.unfinished, Partial::None) {
            return Err("the frame's LSN does not follow the previous frame");
        }
        let known = records.len();
        for fragment in fragments {
            if let Err(cause) = self.fragment(fragment, records) {
                records.truncate(known);
                self.lsn = header.lsn;
                return Err(cause);
            }
        }
        Ok(())
    }

    fn fragment(&mut self, fragment: Fragment, records: &mut Vec<(Lsn, Record)>) -> Result<(), &'static str> {
        let last = fragment.last();
        let (about, payload) = match std::mem::replace(&mut self.unfinished, Partial::None) {
            Partial::None if fragment.position > 0 => {
                return Err("the beginning of the frame's first record is missing");
            }
            Partial::None if last => {
                let payload = fragment.bytes.clone();
                (fragment, payload)
            }
            Partial::None => {
                let mut payload = BytesMut::with_capacity(fragment.bytes.len() * 2);
                payload.extend_from_slice(&fragment.bytes);
                self.unfinished = Partial::Begun { first: fragment, payload };
                return Ok(());
            }
            Partial::DamagedStart => {
                if last {
                    self.lsn += 1;
                } else {
                    self.unfinished = Partial::DamagedStart;
                }
                return Ok(());
            }
            Partial::Begun { first, mut payload } => {
                let follows = fragment.stream == first.stream
                    && fragment.first_offset == first.first_offset
                    && fragment.payload_length == first.payload_length
                    && fragment.position as usize == payload.len();
                if !follows {
                    return Err("the frame's first fragment does not continue the previous record");
                }
                payload.extend_from_slice(&fragment.bytes);
                if !last {
                    self.unfinished = Partial::Begun { first, payload };
                    return Ok(());
                }
                (first, payload.freeze())
            }
        };
        self.finish(&about, payload, records);
        Ok(())
    }

    fn finish(&mut self, about: &Fragment, payload: Bytes, records: &mut Vec<(Lsn, Record)>) {
        let Fragment { stream, first_offset, end_offset, .. } = *about;
        records.push((Lsn(self.lsn), Record { stream, first_offset, end_offset, payload: payload.into() }));
        self.stream_ends.insert(stream, end_offset);
        self.lsn += 1;
    }
}
