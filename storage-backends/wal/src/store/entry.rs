//! The records of the store's log: frames of segments, as their owners wrote them, and seals.

use aquifer_checksum::{Checksum, SummedBytes};
use bytes::Bytes;

use crate::frame::{HEADER, Header};
use crate::{Lsn, Record};

/// The number of a seal, which no frame has.
const SEAL: u64 = u64::MAX - 1;
/// Bytes of a seal: epoch and owner.
const SEAL_BYTES: usize = 8 + 4;

/// One record of the store's log.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// A frame of a segment.
    Frame { segment: u64, frame: Frame },
    /// The promise to a recovery that no more frames of the segment are taken.
    Seal { segment: u64, owner: u32, epoch: u64 },
}

/// A frame with valid checksums, and its header.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    pub(crate) header: Header,
    pub(crate) checksum: u32,
    /// The LSN after the last record that ends in it.
    pub(crate) whole_end: u64,
}

impl Frame {
    /// Checks all bytes of a frame.
    pub(crate) fn check(bytes: Bytes) -> Result<Self, String> {
        if bytes.len() < aquifer_disk::BLOCK {
            return Err("the frame is shorter than one block".to_owned());
        }
        let (header, checksum) = Header::open(&bytes).map_err(|fault| fault.to_string())?;
        if header.frame_length() != bytes.len() {
            return Err("the frame's length does not match its header".to_owned());
        }
        let fragments = header.check_body(bytes.clone()).map_err(|fault| fault.to_string())?;
        let whole = fragments.iter().filter(|fragment| fragment.last()).count() as u64;
        Ok(Self { whole_end: header.lsn + whole, bytes, header, checksum })
    }

    /// The checksum of all bytes. It follows from those that were checked.
    fn whole_checksum(&self) -> Checksum {
        let body = self.header.body_length as usize;
        let padding = Checksum::of_zeros(self.bytes.len() - HEADER - body);
        let body = Checksum::known(self.header.body_checksum, body);
        Checksum::of(&self.bytes[..HEADER]).concat(body).concat(padding)
    }
}

impl Entry {
    /// Bytes of its payload.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Frame { frame, .. } => frame.bytes.len(),
            Self::Seal { .. } => SEAL_BYTES,
        }
    }

    /// The entry as a record of the log.
    pub(crate) fn record(&self) -> Record {
        let (stream, number, payload) = match self {
            Self::Frame { segment, frame } => {
                let payload = SummedBytes::new(frame.bytes.clone(), frame.whole_checksum());
                (*segment, frame.header.sequence, payload)
            }
            Self::Seal { segment, owner, epoch } => {
                let mut payload = Vec::with_capacity(SEAL_BYTES);
                payload.extend(epoch.to_le_bytes());
                payload.extend(owner.to_le_bytes());
                (*segment, SEAL, Bytes::from(payload).into())
            }
        };
        Record { stream, first_offset: number, end_offset: number + 1, payload }
    }

    /// Reads an entry. The log's checksums cover it, so that an error here is a bug of the writer.
    pub(crate) fn read(lsn: Lsn, record: Record) -> Result<Self, String> {
        let segment = record.stream;
        if record.first_offset != SEAL {
            let frame =
                Frame::check(record.payload.into()).map_err(|reason| format!("entry {lsn}: {reason}"))?;
            return Ok(Self::Frame { segment, frame });
        }
        let seal: [u8; SEAL_BYTES] =
            record.payload[..].try_into().map_err(|_| format!("entry {lsn}: not a valid seal entry"))?;
        let (epoch, owner) = seal.split_first_chunk().expect("eight of twelve bytes");
        let owner = u32::from_le_bytes(owner.try_into().expect("the other four"));
        Ok(Self::Seal { segment, owner, epoch: u64::from_le_bytes(*epoch) })
    }
}

#[cfg(test)]
impl Frame {
    /// A frame without records, of a segment of which nothing was trimmed.
    pub(crate) fn empty(owner: u32, segment: u64, sequence: u64, previous_checksum: u32) -> Self {
        let mut bytes = aquifer_disk::BufferPool::new().zeros(crate::frame::HEADER);
        let header = Header {
            identity: crate::Identity { cluster: 1, disk: 2, owner },
            continues: false,
            epoch: segment,
            segment,
            sequence,
            lsn: 10 + sequence,
            oldest_in_flight: 0,
            commit_lsn: 0,
            trim_lsn: 0,
            body_length: 0,
            fragments: 0,
            previous_checksum,
            body_checksum: 0,
        };
        header.seal(&mut bytes);
        Self::check(Bytes::copy_from_slice(&bytes)).expect("it is whole")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Fragment;

    /// A frame with two records, as it comes from its owner.
    fn frame() -> Bytes {
        let mut bytes = aquifer_disk::BufferPool::new().take(2 * aquifer_disk::BLOCK);
        bytes.extend_zeros(HEADER);
        let mut body = Checksum::default();
        for fill in [3, 4] {
            let payload = Bytes::from(vec![fill; 3_000]).into();
            let record = Record { stream: 1, first_offset: 0, end_offset: 1, payload };
            Fragment::write(&mut bytes, &mut body, &record, 0, 3_000, None);
        }
        let header = Frame::empty(3, 5, 0, 0).header;
        Header { fragments: 2, body_checksum: body.crc(), ..header }.seal(&mut bytes);
        Bytes::copy_from_slice(&bytes)
    }

    #[test]
    fn a_bit_that_was_flipped_on_the_way_to_a_mirror_is_found_wherever_it_is() {
        let sent = frame();
        assert!(Frame::check(sent.clone()).is_ok());
        for at in (0..sent.len()).step_by(61) {
            let mut received = sent.to_vec();
            received[at] ^= 4;
            assert!(Frame::check(received.into()).is_err(), "byte {at}");
        }
    }

    #[test]
    fn the_derived_checksum_of_a_frame_equals_that_of_its_bytes() {
        let frame = Frame::check(frame()).expect("it is whole");
        assert_eq!(frame.whole_checksum(), Checksum::of(&frame.bytes));
    }
}
