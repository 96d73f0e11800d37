//! Decompression of gzip (RFC 1952).

use flate2::{Crc, Decompress, FlushDecompress, Status};

use super::{Decoder, DecompressError, Output, PART_BYTES};

const MAGIC: [u8; 2] = [0x1f, 0x8b];
const DEFLATE: u8 = 8;
const HEADER_BYTES: usize = 10;
const HEADER_CHECKSUM: u8 = 1 << 1;
const EXTRA_FIELD: u8 = 1 << 2;
const FILE_NAME: u8 = 1 << 3;
const COMMENT: u8 = 1 << 4;
const RESERVED: u8 = 0xe0;

pub(super) struct Gzip<'a> {
    packed: &'a [u8],
    inflate: &'a mut Decompress,
    checksum: Crc,
    ended: bool,
}

impl<'a> Gzip<'a> {
    pub(super) fn new(section: &'a [u8], kept: &'a mut Option<Decompress>) -> Result<Self, DecompressError> {
        let packed = &section[header_bytes(section)?..];
        let inflate = kept.get_or_insert_with(|| Decompress::new(false));
        inflate.reset(false);
        Ok(Self { packed, inflate, checksum: Crc::new(), ended: false })
    }

    /// The trailer holds the output's length and checksum. Another stream may follow it, which Java reads but
    /// librdkafka does not. Both ignore any other trailing bytes.
    fn check_trailer(&self) -> Result<(), DecompressError> {
        let Some((trailer, behind)) = self.packed.split_first_chunk::<8>() else { return Err(cut_off()) };
        let (sum, amount) = (self.checksum.sum().to_le_bytes(), self.checksum.amount().to_le_bytes());
        if (&trailer[..4], &trailer[4..]) != (&sum, &amount) {
            return Err(DecompressError::corrupt("data checksum mismatch"));
        }
        if behind.starts_with(&MAGIC) {
            return Err(DecompressError::corrupt(
                "the data contains more than one gzip stream, which some consumers cannot read",
            ));
        }
        Ok(())
    }
}

impl Decoder for Gzip<'_> {
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
        while !self.ended {
            let room = output.spare_space(PART_BYTES);
            let (read, written) = (self.inflate.total_in(), self.inflate.total_out());
            let status = self.inflate.decompress(self.packed, room, FlushDecompress::None);
            let status = status.map_err(|error| DecompressError::Corrupt(error.to_string()))?;
            // The counts cannot exceed the lengths of the two slices.
            let read = (self.inflate.total_in() - read) as usize;
            let written = (self.inflate.total_out() - written) as usize;
            self.packed = &self.packed[read..];
            self.checksum.update(&room[..written]);
            output.filled(written)?;
            if status == Status::StreamEnd {
                self.check_trailer()?;
                self.ended = true;
            }
            if written > 0 {
                return Ok(true);
            }
            if read == 0 && !self.ended {
                return Err(cut_off());
            }
        }
        Ok(false)
    }
}

/// How long the header of a gzip stream is.
fn header_bytes(section: &[u8]) -> Result<usize, DecompressError> {
    let header = section.first_chunk::<HEADER_BYTES>().ok_or_else(cut_off)?;
    if !header.starts_with(&MAGIC) || header[2] != DEFLATE || header[3] & RESERVED != 0 {
        return Err(DecompressError::corrupt("invalid gzip header"));
    }
    let flags = header[3];
    let mut end = HEADER_BYTES;
    if flags & EXTRA_FIELD != 0 {
        let length = section.get(end..end + 2).ok_or_else(cut_off)?;
        end += 2 + usize::from(u16::from_le_bytes([length[0], length[1]]));
    }
    for text in [FILE_NAME, COMMENT] {
        if flags & text != 0 {
            let rest = section.get(end..).ok_or_else(cut_off)?;
            end += 1 + rest.iter().position(|byte| *byte == 0).ok_or_else(cut_off)?;
        }
    }
    if flags & HEADER_CHECKSUM != 0 {
        let stated = section.get(end..end + 2).ok_or_else(cut_off)?;
        let mut checksum = Crc::new();
        checksum.update(&section[..end]);
        if stated != &checksum.sum().to_le_bytes()[..2] {
            return Err(DecompressError::corrupt("header checksum mismatch"));
        }
        end += 2;
    }
    if end > section.len() { Err(cut_off()) } else { Ok(end) }
}

fn cut_off() -> DecompressError {
    DecompressError::corrupt("the stream is truncated")
}
