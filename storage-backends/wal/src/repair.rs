//! The recovery of a damaged log that has no other copy. It changes no file.
//!
//! It finds the frames in all blocks, and follows their LSNs from the oldest record that is not offloaded. Damage to older records,
//! and to frames without records, thus costs nothing. The log ends at the first missing record, because later records can depend on
//! it, as the marker of a transaction does.
//!
//! The first frame after an accepted loss has the checksum of the last frame that was kept. Later recoveries recognise the gap by that.

use std::collections::BTreeMap;

use aquifer_disk::{BLOCK, DiskError};
use bytes::Bytes;

use crate::assembler::Assembler;
use crate::expected::Expected;
use crate::frame::{Fragment, Header};
use crate::reader::Reader;
use crate::recovery::Scan;
use crate::ring::{LiveFile, RingFile};
use crate::verdict::FrameLocation;
use crate::witness::Reached;
use crate::{Corruption, Identity, LossPoint, Lsn, Needed, OpenError, RecoveredSegment, Verdict, WalConfig};

/// A frame whose header is intact.
struct Frame<'a> {
    file: &'a RingFile,
    position: u64,
    header: Header,
    checksum: u32,
}

impl Frame<'_> {
    fn key(&self) -> (u64, u64) {
        (self.header.segment, self.header.sequence)
    }

    /// The location of the frame that follows it.
    fn next(&self) -> FrameLocation {
        let at = LossPoint { segment: self.header.segment, sequence: self.header.sequence + 1 };
        let position = self.position + self.header.frame_length() as u64;
        FrameLocation { path: self.file.file.path(), position, at }
    }

    /// `None` if the body is damaged.
    async fn fragments(&self) -> Result<Option<Vec<Fragment>>, DiskError> {
        let length = self.header.frame_length();
        if self.header.fragments == 0 {
            return Ok(Some(Vec::new()));
        }
        if self.position + length as u64 > self.file.length() {
            return Ok(None);
        }
        let bytes = self.file.file.read(self.position, length).await?;
        Ok(self.header.check_body(Bytes::copy_from_slice(&bytes)).ok())
    }
}

/// The headers in all files.
#[derive(Default)]
struct Contents<'a> {
    /// In the order of the log, from the last frame that only trimmed records precede.
    frames: Vec<Frame<'a>>,
    /// The files that have frames, by their newest frame.
    used: BTreeMap<((u64, u64), &'a str), LiveFile>,
    unused: Vec<RingFile>,
    trimmed: u64,
}

impl<'a> Contents<'a> {
    async fn add(&mut self, file: &'a RingFile, ours: &Identity) -> Result<(), DiskError> {
        let mut reader = Reader::new(file, 0, u64::MAX);
        let known = self.frames.len();
        for position in (0..file.length()).step_by(BLOCK) {
            if let Ok((header, checksum)) = Header::open(reader.block(position).await?)
                && header.identity == *ours
            {
                self.frames.push(Frame { file, position, header, checksum });
            }
        }
        let Some(newest) = self.frames[known..].iter().max_by_key(|frame| frame.key()) else {
            self.unused.push(file.clone());
            return Ok(());
        };
        let live = LiveFile { file: file.clone(), end: newest.header.touched_end() };
        self.used.insert((newest.key(), &file.name), live);
        self.trim(newest.header.trim_lsn);
        Ok(())
    }

    fn trim(&mut self, below: u64) {
        self.trimmed = self.trimmed.max(below);
        self.frames.sort_by_key(Frame::key);
        let first = self.frames.iter().rposition(|frame| frame.header.end_before() <= self.trimmed);
        self.frames.drain(..first.unwrap_or(0));
    }
}

/// The records up to the first one that is missing.
struct Chain<'a> {
    assembler: Assembler,
    segments: Vec<RecoveredSegment>,
    last: Option<&'a Frame<'a>>,
    trimmed: u64,
    bytes: u64,
}

impl<'a> Chain<'a> {
    /// Whether no record that is still needed lies between the chain and the frame with this header.
    ///
    /// | The frame is | It continues the chain if |
    /// |---|---|
    /// | the first one | all records before it are trimmed |
    /// | in the chain's last segment | it begins with the next LSN |
    /// | in a later segment | no LSN is missing before it, or it was written after an accepted loss at the end of the chain |
    fn is_continued_by(&self, header: &Header) -> bool {
        let Some(last) = self.last else { return header.end_before() <= self.trimmed };
        let next_lsn = self.assembler.next_lsn();
        if !self.begins_segment(header) {
            return header.lsn == next_lsn;
        }
        let leaves_no_gap = header.end_before() <= next_lsn;
        let follows_accepted_loss = header.previous_checksum == last.checksum;
        leaves_no_gap || follows_accepted_loss
    }

    fn begins_segment(&self, header: &Header) -> bool {
        self.last.is_none_or(|last| last.header.segment < header.segment)
    }

    /// Adds the frame if it continues the chain.
    async fn offer(&mut self, frame: &'a Frame<'a>, needed: &Needed) -> Result<(), DiskError> {
        let header = &frame.header;
        if !self.is_continued_by(header) {
            return Ok(());
        }
        if self.begins_segment(header) {
            self.begin_segment(header);
        }
        let mut records = Vec::new();
        if let Some(fragments) = frame.fragments().await?
            && self.assembler.add(header, fragments, &mut records).is_ok()
        {
            self.last = Some(frame);
            let segment = self.segments.last_mut().expect("the first frame began one");
            for (lsn, record) in records.into_iter().filter(|(lsn, _)| lsn.0 >= self.trimmed) {
                self.bytes += record.payload.len() as u64;
                segment.end = Lsn(lsn.0 + 1);
                if needed.has(&record) {
                    segment.records.push((lsn, record));
                }
            }
        }
        Ok(())
    }

    /// Earlier segments end where this one begins.
    fn begin_segment(&mut self, first: &Header) {
        let base = Lsn(first.end_before());
        for segment in &mut self.segments {
            segment.records.retain(|(lsn, _)| *lsn < base);
            segment.end = segment.end.min(base);
        }
        self.assembler.begin_at(first.lsn, first.continues);
        let verdict = Verdict::DamagedLast;
        self.segments.push(RecoveredSegment { id: first.segment, records: Vec::new(), end: Lsn(0), verdict });
    }

    /// The damage at which the chain ends. That is the `first` damage of the log, unless the chain has passed it.
    fn obstacle(&self, first: Corruption) -> Corruption {
        let Some(last) = self.last else { return first };
        let has_passed_first = last.key() >= (first.at.segment, first.at.sequence);
        if !has_passed_first {
            return first;
        }
        last.next().corruption("the frame is damaged or missing".to_owned(), Vec::new())
    }
}

/// Recovers a log in which the ordinary scan has found `damage`.
///
/// The *chain* has the records that can be kept. The *evidence* is the position in the witness or the metadata. The first matching row
/// applies:
///
/// | Finding | The loss begins |
/// |---|---|
/// | The evidence names a segment of which no frame is left. | at that segment |
/// | Frames with records follow the end of the chain. | at the damage that ends the chain |
/// | The files end before the evidence, or the last one was truncated. | at the end of the files |
/// | The chain ends before the evidence. | at the damage that ends the chain |
/// | The block after the last frame is unreadable. | at that block |
/// | None of these | nowhere |
///
/// # Errors
/// [`OpenError::Corrupt`] if records may be missing, and `config` does not accept their loss.
pub(crate) async fn scan(
    files: &[RingFile],
    ours: &Identity,
    config: &WalConfig,
    expected: &Expected,
    damage: Corruption,
) -> Result<Scan, OpenError> {
    let mut contents = Contents::default();
    for file in files {
        contents.add(file, ours).await?;
    }
    let newest = contents.frames.last().map_or(0, |frame| frame.header.segment);
    let reached = if expected.applies(newest) { expected.reached } else { Reached::default() };
    contents.trim(reached.offloaded);
    let Contents { frames, used, unused, trimmed } = contents;
    let assembler = Assembler::new(trimmed);
    let mut chain = Chain { assembler, segments: Vec::new(), last: None, trimmed, bytes: 0 };
    for frame in &frames {
        chain.offer(frame, &config.needed).await?;
    }

    let kept = chain.assembler.next_lsn().max(trimmed);
    let last = frames.last();
    let written = last.map_or(0, |last| last.header.touched_end());
    let committed = last.map_or(0, |last| last.header.commit_lsn);
    let reaches_last_frame = chain.last.map(Frame::key) == last.map(Frame::key);
    let has_records_after_chain = written > kept && !reaches_last_frame;
    let ends_before_evidence = kept < reached.end;
    let loss = match expected.shortfall(written, last.map(Frame::next), last.map(|last| last.file)) {
        // The damage before a missing segment may be one whose loss was accepted already.
        Some(missing_segment) if missing_segment.at.segment > newest => Some(missing_segment),
        _ if has_records_after_chain => Some(chain.obstacle(damage)),
        Some(missing_end) => Some(missing_end),
        None if ends_before_evidence => Some(chain.obstacle(damage)),
        None => expected.hidden_end(last.map(Frame::next), BLOCK, files),
    };
    let mut next_lsn = kept;
    if let Some(loss) = loss {
        let batches = committed.max(reached.end).saturating_sub(kept);
        let is_accepted = config.accept_loss == Some(loss.at);
        if is_accepted {
            tracing::warn!(path = %loss.path.display(), at = %loss.at, batches, "discarding the rest of the damaged WAL, because wal.accept.loss is set. Remove the option now");
        } else if !config.disposable {
            return Err(OpenError::Corrupt(Box::new(Corruption { unrecoverable: Some(batches), ..loss })));
        }
        // The LSNs of lost records are not used again.
        next_lsn = kept.max(written).max(reached.end);
        chain.segments.iter_mut().for_each(|segment| segment.verdict = Verdict::LossAccepted);
    }
    let keeps_records = kept > trimmed;
    Ok(Scan {
        segments: chain.segments,
        // No file is reused before the next segment's first frame has announced the trim.
        live: used.into_values().map(|live| LiveFile { end: live.end.min(next_lsn), ..live }).collect(),
        free: unused.into(),
        next_lsn,
        // If no record is kept, neither is a frame that the next one could refer to.
        trimmed: if keeps_records { trimmed } else { next_lsn },
        checksum: chain.last.map_or(0, |last| last.checksum),
        newest: Some(newest.max(reached.segment)),
        recovered_bytes: chain.bytes,
        incomplete: true,
    })
}
