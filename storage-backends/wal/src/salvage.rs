//! Reads the intact frames of a log that [`open`](crate::open) has rejected as damaged.
//!
//! Unlike a recovery, this scan decides nothing and writes nothing. A frame with valid checksums was written by the owner of its
//! segment, wherever it is found, so it remains a source for a takeover.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_disk::{BLOCK, BadBlocks, Disk, DiskError};
use aquifer_runtime::boxed;
use bytes::Bytes;

use crate::assembler::Assembler;
use crate::frame::Header;
use crate::reader::Reader;
use crate::ring::{Name, RingFile};
use crate::store::{Entry, Frame};
use crate::{Completeness, CopyOf, Lsn, Record, SealedTail};

/// The remains of a segment's copy.
#[derive(Clone, Debug)]
pub struct SalvagedCopy {
    /// The end of its content. Its commit also covers the frames after a gap.
    pub tail: SealedTail,
    /// The consecutive frames from the trimmed end to the first gap.
    pub frames: Vec<Bytes>,
    /// Replaces `frames` if the copy is in an owner's [intact](crate::intact_copies) WAL, which only that owner reads.
    pub records: Option<Vec<(Lsn, Record)>>,
}

/// Finds the remains of the `wanted` copies in the files of an owner's WAL or of a mirror log. The result is keyed by segment.
///
/// # Errors
/// The directory cannot be listed. Unreadable blocks and files are skipped.
#[boxed]
pub async fn salvage(
    disk: &Arc<dyn Disk>,
    wanted: &[CopyOf],
) -> Result<BTreeMap<u64, SalvagedCopy>, DiskError> {
    let mut log = Log::default();
    let bad = BadBlocks::new(disk.pool());
    let mut files = disk.list().await?;
    files.retain(|file| matches!(Name::parse(&file.name), Some(Name::Ready(_))));
    // The first blocks show how far the log was trimmed, so that the second pass keeps few frames in memory.
    for length in [BLOCK as u64, u64::MAX] {
        for file in &files {
            if let Err(error) = log.read(disk, &bad, &file.name, length, wanted).await {
                tracing::warn!(%error, "skipped the rest of a damaged WAL file");
            }
        }
    }
    Ok(if log.is_mirror { log.mirrored_copies(wanted) } else { log.own_copies() })
}

/// The intact frames of a log, by segment and number.
#[derive(Default)]
struct Log {
    frames: BTreeMap<(u64, u64), Frame>,
    trimmed: u64,
    is_mirror: bool,
}

impl Log {
    async fn read(
        &mut self,
        disk: &Arc<dyn Disk>,
        bad: &BadBlocks,
        name: &str,
        length: u64,
        wanted: &[CopyOf],
    ) -> Result<(), DiskError> {
        let file = RingFile { name: name.to_owned(), file: bad.mask(disk.open(name).await?) };
        let mut reader = Reader::new(&file, 0, length.min(file.length()) / BLOCK as u64 * BLOCK as u64);
        let mut position = 0;
        while reader.has(position, BLOCK) {
            match self.needed_frame(&mut reader, position, wanted).await? {
                Some(frame) => {
                    position += frame.bytes.len() as u64;
                    self.frames.insert((frame.header.segment, frame.header.sequence), frame);
                }
                None => position += BLOCK as u64,
            }
        }
        Ok(())
    }

    /// The frame at `position`, if it is intact and may belong to a wanted copy. Records what its header shows about the log.
    async fn needed_frame(
        &mut self,
        reader: &mut Reader<'_>,
        position: u64,
        wanted: &[CopyOf],
    ) -> Result<Option<Frame>, DiskError> {
        let Ok((header, _)) = Header::open(reader.block(position).await?) else { return Ok(None) };
        // A payload can look like a frame, but only the log's own frames have the id of its disk.
        let Some(copy) = wanted.iter().find(|copy| copy.disk == header.identity.disk) else {
            return Ok(None);
        };
        self.is_mirror = copy.owner != header.identity.owner;
        self.trimmed = self.trimmed.max(header.trim_lsn);

        let is_trimmed = header.touched_end() < self.trimmed;
        // Any frame of a mirror log can contain frames of any copy.
        let is_wanted = self.is_mirror || wanted.iter().any(|copy| copy.segment == header.segment);
        let is_within_file = reader.has(position, header.frame_length());
        if is_trimmed || !is_wanted || !is_within_file {
            return Ok(None);
        }
        Ok(Frame::check(reader.copy(position, header.frame_length()).await?.into()).ok())
    }

    fn own_copies(self) -> BTreeMap<u64, SalvagedCopy> {
        let mut segments = BTreeMap::<u64, Remains>::new();
        for ((segment, _), frame) in self.frames {
            let remains = segments.entry(segment).or_default();
            remains.trimmed = self.trimmed;
            remains.add(frame);
        }
        // Nothing in an owner's log shows whether the damage has removed the end of a segment.
        let has_end = false;
        segments.into_iter().map(|(segment, remains)| (segment, remains.copy(has_end))).collect()
    }

    /// The copies in a mirror log, whose entries are the frames of several segments. A lost entry may have been the last frame of a copy:
    ///
    /// | Lost entries | The copy has its end |
    /// |---|---|
    /// | None is known. | no, because the damage may have removed the end of the log |
    /// | The gaps inside the copies account for all of them. | yes |
    /// | All precede the copy's last frame. | yes |
    /// | Any other case | no |
    fn mirrored_copies(self, wanted: &[CopyOf]) -> BTreeMap<u64, SalvagedCopy> {
        let entries = self.records();
        let end = self.frames.values().map(|frame| frame.header.lsn).max().unwrap_or(0);
        let mut lost = (self.trimmed..end).filter(|place| !entries.contains_key(&Lsn(*place)));
        let lost_count = lost.clone().count() as u64;
        let last_lost = lost.next_back();
        let mut segments = BTreeMap::<u64, (Remains, Lsn)>::new();
        for (place, record) in entries {
            if let Ok(Entry::Frame { segment, frame }) = Entry::read(place, record)
                && wanted.iter().any(|copy| copy.segment == segment)
            {
                let (remains, last_place) = segments.entry(segment).or_default();
                // The mirror writes old frames again to free its files.
                let is_newest_frame = remains.frames.range(frame.header.sequence..).next().is_none();
                if is_newest_frame {
                    *last_place = place;
                }
                remains.add(frame);
            }
        }
        let lost_inside_copies: u64 = segments.values().map(|(remains, _)| remains.missing()).sum();
        let are_all_inside_copies = lost_inside_copies >= lost_count;
        let has_end = |last_place: Lsn| match last_lost {
            None => false,
            Some(last_lost) => are_all_inside_copies || last_lost < last_place.0,
        };
        segments
            .into_iter()
            .map(|(segment, (remains, last))| (segment, remains.copy(has_end(last))))
            .collect()
    }

    /// The records of which all fragments are intact.
    fn records(&self) -> BTreeMap<Lsn, Record> {
        let mut assembler = Assembler::new(0);
        let mut records = Vec::new();
        let mut expected = None;
        for (&(segment, sequence), Frame { header, bytes, .. }) in &self.frames {
            let follows_gap = expected != Some((segment, sequence));
            if follows_gap {
                assembler.begin_at(header.lsn, header.continues);
            }
            let fragments = header.check_body(bytes.clone()).expect("the frame was checked");
            expected = match assembler.add(header, fragments, &mut records) {
                Ok(()) => Some((segment, sequence + 1)),
                Err(_) => None,
            };
        }
        records.into_iter().collect()
    }
}

/// The intact frames of one segment, by number.
#[derive(Default)]
struct Remains {
    frames: BTreeMap<u64, Frame>,
    trimmed: u64,
}

impl Remains {
    fn add(&mut self, frame: Frame) {
        self.trimmed = self.trimmed.max(frame.header.trim_lsn);
        self.frames.insert(frame.header.sequence, frame);
    }

    /// The number of frames that are missing between untrimmed ones.
    fn missing(&self) -> u64 {
        let needed = self.frames.iter().filter(|(_, frame)| frame.header.touched_end() > self.trimmed);
        needed.clone().zip(needed.skip(1)).map(|((before, _), (after, _))| after - before - 1).sum()
    }

    /// `has_end` states that the damage cannot have removed the copy's last frames.
    fn copy(self, has_end: bool) -> SalvagedCopy {
        let mut frames: Vec<_> = self.frames.into_values().collect();
        let commit = frames.iter().map(|frame| frame.header.commit_lsn).max().unwrap_or(0);
        let lacks_nothing_before =
            |frame: &Frame| frame.header.sequence == 0 || frame.header.end_before() <= self.trimmed;
        let first = frames.iter().rposition(lacks_nothing_before).unwrap_or(frames.len());
        frames.drain(..first);
        let follows = |before: &Frame, after: &Frame| after.header.sequence == before.header.sequence + 1;
        let run = frames.chunk_by(follows).next().unwrap_or_default();
        let has_start = !run.is_empty();
        let has_gap = run.len() < frames.len();
        let is_whole = has_start && !has_gap && has_end;
        let tail = SealedTail {
            end: Lsn(run.last().map_or(0, |last| last.whole_end)),
            commit: Lsn(commit),
            completeness: if is_whole { Completeness::Recovered } else { Completeness::Damaged },
        };
        SalvagedCopy { tail, frames: run.iter().map(|frame| frame.bytes.clone()).collect(), records: None }
    }
}
