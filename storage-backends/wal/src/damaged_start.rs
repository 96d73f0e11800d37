//! Finds a segment whose first frame is damaged.

use aquifer_disk::BLOCK;

use crate::frame::Header;
use crate::reader::Reader;
use crate::recovery::Scanner;
use crate::ring::RingFile;
use crate::verdict::FrameLocation;
use crate::{LossPoint, OpenError};

/// Whole frames in a file that begins with a damaged one.
#[derive(Debug)]
struct DamagedStart {
    segment: u64,
    /// The largest "oldest in flight" in their headers. Everything before it was durable.
    oldest_in_flight: u64,
    /// The LSN after the last record that they touch.
    end: u64,
}

impl Scanner<'_> {
    /// Looks for a segment that is newer than all others, and was not found because all of its files begin with a damaged frame.
    pub(crate) async fn find_damaged_starts(&mut self, newest: u64) -> Result<(), OpenError> {
        for file in self.blank.clone() {
            // The second frame cannot begin before the second block, which a truncated file may lack.
            let blocks = if file.length() > BLOCK as u64 { 2 } else { 1 };
            let start = file.file.read(0, blocks * BLOCK).await?;
            if start.iter().all(|byte| *byte == 0) {
                continue;
            }
            let Some(found) = damaged_start(&file, newest).await? else { continue };
            if found.end <= self.trimmed {
                continue;
            }
            self.incomplete = true;
            if found.oldest_in_flight > 0 {
                let at = LossPoint { segment: found.segment, sequence: 0 };
                let spot = FrameLocation { path: file.file.path(), position: 0, at };
                let cause = "the first frame of the segment is damaged, but later frames exist".to_owned();
                return Err(OpenError::Corrupt(Box::new(spot.corruption(cause, Vec::new()))));
            }
        }
        Ok(())
    }
}

/// Finds the frames of the newest segment in a file that begins with a damaged one, if that segment is newer than `newest`.
async fn damaged_start(file: &RingFile, newest: u64) -> Result<Option<DamagedStart>, OpenError> {
    // The whole file is read, because its first records may be trimmed while later ones are not.
    let mut reader = Reader::new(file, 0, u64::MAX);
    let mut found: Option<DamagedStart> = None;
    let mut position = 0;
    while reader.has(position, BLOCK) {
        if let Ok((header, _)) = Header::open(reader.block(position).await?)
            && header.segment > newest
        {
            let Header { segment, oldest_in_flight, .. } = header;
            let end = header.touched_end();
            match &mut found {
                Some(known) if known.segment > segment => {}
                Some(known) if known.segment == segment => {
                    known.oldest_in_flight = known.oldest_in_flight.max(oldest_in_flight);
                    known.end = known.end.max(end);
                }
                _ => found = Some(DamagedStart { segment, oldest_in_flight, end }),
            }
        }
        position += BLOCK as u64;
    }
    Ok(found)
}
