//! Reads the log of earlier processes, and decides where each segment ends.
//!
//! The frames of a segment are numbered. Let x be the first frame that is missing or not whole, and m the largest "oldest in flight" of
//! later frames. Everything before m was durable when that later frame was sent. Except at the end of the log, an unreadable block
//! counts as one with wrong bytes.
//!
//! | found | means |
//! |---|---|
//! | x is unreadable, and the last segment would end there | x may have been acknowledged: corruption |
//! | x < m | x was durable once: corruption |
//! | an end before the one in the witness or the metadata | the last frames are gone: corruption |
//! | later frames, x >= m | a torn tail: nothing from x on was acknowledged |
//! | nothing later, zeros or an older generation | a clean end |
//! | nothing later, damaged bytes of frame x | torn, as far as this copy knows |
//!
//! The next segment's first frame has the LSN where this one ends. So later recoveries find the same end.

use std::collections::VecDeque;

use aquifer_disk::BLOCK;
use bytes::Bytes;

use crate::assembler::Assembler;
use crate::error::Corruption;
use crate::expected::Expected;
use crate::frame::{Fault, Fragment, Header, MAX_FRAME};
use crate::reader::Reader;
use crate::ring::{LiveFile, RingFile};
use crate::survey::FrameAfterGap;
use crate::verdict::{Decision, FrameLocation};
use crate::{Identity, LossPoint, Lsn, Needed, OpenError, Record, RecoveredSegment, Verdict, identity};

/// The content of all files.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) segments: Vec<RecoveredSegment>,
    /// Files that may have records that are not trimmed, in LSN order.
    pub(crate) live: Vec<LiveFile>,
    /// The other files, in the order in which they were trimmed.
    pub(crate) free: VecDeque<RingFile>,
    /// The LSN of the next record.
    pub(crate) next_lsn: u64,
    /// Everything below this LSN was trimmed.
    pub(crate) trimmed: u64,
    /// The checksum of the last frame's header.
    pub(crate) checksum: u32,
    /// The newest segment's id.
    pub(crate) newest: Option<u64>,
    /// Size of all records that are not trimmed, needed or not, within a few MiB.
    pub(crate) recovered_bytes: u64,
    /// Whether a part of the log is lost.
    pub(crate) incomplete: bool,
}

/// A file that begins with a whole header.
#[derive(Debug)]
pub(crate) struct FileStart {
    pub(crate) file: RingFile,
    pub(crate) header: Header,
}

/// Scans all files.
pub(crate) async fn scan(
    files: &[RingFile],
    ours: &Identity,
    expected: &Expected,
    needed: &Needed,
) -> Result<Scan, OpenError> {
    let (mut headed, mut blank) = (Vec::new(), Vec::new());
    let blocks = futures::future::try_join_all(files.iter().map(|file| file.file.read(0, BLOCK))).await?;
    for (file, block) in files.iter().cloned().zip(blocks) {
        match Header::open(&block) {
            Ok((header, _)) => {
                identity::compare(&file.file.path(), &header.identity, ours)?;
                headed.push(FileStart { file, header });
            }
            Err(_) => blank.push(file),
        }
    }
    headed.sort_by_key(|headed| (headed.header.segment, headed.header.sequence));
    let newest = headed.last().map(|headed| headed.header.segment);
    let trimmed = headed.iter().map(|headed| headed.header.trim_lsn).max().unwrap_or(0);
    let stale = headed.windows(2).take_while(|pair| pair[1].header.end_before() <= trimmed).count();
    let chain = headed.split_off(stale);

    let mut scanner = Scanner {
        needed,
        blank,
        trimmed,
        durable_trim: 0,
        segments: Vec::new(),
        sizes: Vec::new(),
        spans: Vec::new(),
        discarded: Vec::new(),
        assembler: Assembler::new(chain.first().map_or(0, |first| first.header.lsn)),
        checksum: 0,
        previous_end: None,
        missing: Vec::new(),
        incomplete: false,
    };
    if let Some(first) = chain.first() {
        scanner.spans.extend(headed.into_iter().map(|stale| (stale.file, first.header.end_before())));
    }
    let mut rest: &[FileStart] = &chain;
    while let Some(first) = rest.first() {
        let count = rest.iter().take_while(|headed| headed.header.segment == first.header.segment).count();
        let (files, later) = rest.split_at(count);
        scanner.segment(files, later).await?;
        rest = later;
    }
    scanner.find_damaged_starts(newest.unwrap_or(0)).await?;
    let next = scanner.previous_end.clone();
    let scan = scanner.finish(newest)?;
    let has_clean_end = scan.segments.last().is_none_or(|last| last.verdict == Verdict::Clean);
    let hidden = expected.hidden_end(next.clone(), if has_clean_end { BLOCK } else { MAX_FRAME }, files);
    match expected.shortfall(scan.next_lsn, next, chain.last().map(|last| &last.file)).or(hidden) {
        Some(corruption) => Err(OpenError::Corrupt(Box::new(corruption))),
        None => Ok(scan),
    }
}

pub(crate) struct Scanner<'a> {
    needed: &'a Needed,
    /// Files that begin without a whole header.
    pub(crate) blank: Vec<RingFile>,
    /// The largest trimmed end in any frame.
    pub(crate) trimmed: u64,
    /// The largest trimmed end in a frame before its segment's end. Only this one frees files. A frame beyond the end may be overwritten,
    /// and the trim would then be unknown while the freed files are overwritten too.
    durable_trim: u64,
    segments: Vec<RecoveredSegment>,
    /// Sizes of records: each entry has an LSN, and the number of bytes between the entry before and that LSN.
    sizes: Vec<(u64, u64)>,
    /// Files with valid frames, and the LSN after the last record in each.
    spans: Vec<(RingFile, u64)>,
    /// Files that only have frames beyond their segment's end.
    pub(crate) discarded: Vec<RingFile>,
    pub(crate) assembler: Assembler,
    checksum: u32,
    /// Where the previous segment ends.
    pub(crate) previous_end: Option<FrameLocation>,
    /// Missing parts that may have been trimmed, which is not known yet.
    missing: Vec<MissingPart>,
    pub(crate) incomplete: bool,
}

/// A missing part. That is an error unless everything below the LSN `needed` was trimmed.
struct MissingPart {
    needed: u64,
    otherwise: GapConsequence,
}

enum GapConsequence {
    Corrupt(Corruption),
    /// The segment with this index began with a torn frame, so that nothing of it was acknowledged.
    TornStart(usize),
}

/// A position where the scan of a segment continues.
#[derive(Debug)]
struct Run {
    file: RingFile,
    position: u64,
    sequence: u64,
}

/// The first frame of a segment that is missing or not whole.
#[derive(Debug)]
pub(crate) struct Stop {
    pub(crate) sequence: u64,
    /// The file and the position in it. `None` if the frame would begin a file that is not there.
    pub(crate) place: Option<(RingFile, u64)>,
    pub(crate) cause: String,
}

impl Scanner<'_> {
    /// Scans the files of one segment, which all begin with whole headers.
    async fn segment(&mut self, files: &[FileStart], later: &[FileStart]) -> Result<(), OpenError> {
        let first = &files[0].header;
        let mut found =
            RecoveredSegment { id: first.segment, records: Vec::new(), end: Lsn(0), verdict: Verdict::Clean };
        let headless = first.sequence > 0 && self.previous_end.is_none();
        let mut runs = runs(files, 0);
        if first.sequence == 0 {
            self.begin(&files[0]);
        } else if headless {
            self.assembler.begin_at(first.lsn, first.continues);
        } else {
            // The first frame lay in a file that is missing.
            runs.clear();
        }
        let mut oldest_in_flight = 0;
        found.verdict = loop {
            let stop = self.frames(&mut found, &runs, &mut oldest_in_flight).await?;
            // A record without its end was not acknowledged. Its LSN is used again.
            self.assembler.drop_partial();
            match self.decide(files, later, &stop).await? {
                Decision::End(verdict) => break verdict,
                Decision::Resume(FrameAfterGap { file, position, header }) => {
                    self.assembler.begin_at(header.lsn, header.continues);
                    runs = self::runs(files, header.sequence + 1);
                    runs.insert(0, Run { file, position, sequence: header.sequence });
                }
            }
        };
        if headless {
            self.check_head(&files[0], oldest_in_flight);
        }
        self.segments.push(found);
        Ok(())
    }

    /// Uses a segment's first frame, which says where the segment before it ends.
    fn begin(&mut self, first: &FileStart) {
        let base = first.header.lsn;
        let end = self.assembler.next_lsn();
        let missing = match &self.previous_end {
            Some(previous) if end < base => Some(previous.clone()),
            None if base > 0 => {
                let at = LossPoint { segment: first.header.segment, sequence: 0 };
                Some(FrameLocation { path: first.file.file.path(), position: 0, at })
            }
            _ => None,
        };
        if let Some(spot) = missing {
            let cause = format!("the WAL continues at LSN {base}, but the preceding data ends at LSN {end}");
            let cause = if self.previous_end.is_none() {
                "the preceding WAL files are missing".to_owned()
            } else {
                cause
            };
            let otherwise = GapConsequence::Corrupt(spot.corruption(cause, Vec::new()));
            self.missing.push(MissingPart { needed: base, otherwise });
        }
        // Records that an earlier recovery has dropped stay dropped, even if their writes have completed since.
        for segment in &mut self.segments {
            segment.records.retain(|(lsn, _)| lsn.0 < base);
            segment.end = segment.end.min(Lsn(base));
        }
        self.sizes.retain(|(end, _)| *end <= base);
        // Parts after that end do not count as missing either, because their files may have been overwritten.
        for doubt in &mut self.missing {
            doubt.needed = doubt.needed.min(base);
        }
        self.assembler.begin_at(base, false);
    }

    /// The oldest file begins within a segment. The frames before it must have been trimmed, or never have been durable.
    fn check_head(&mut self, first: &FileStart, oldest_in_flight: u64) {
        let otherwise = if oldest_in_flight == 0 {
            GapConsequence::TornStart(self.segments.len())
        } else {
            let at = LossPoint { segment: first.header.segment, sequence: first.header.sequence - 1 };
            let spot = FrameLocation { path: first.file.file.path(), position: 0, at };
            let cause = "the frame, which was stored in the preceding file, is missing".to_owned();
            GapConsequence::Corrupt(spot.corruption(cause, Vec::new()))
        };
        self.missing.push(MissingPart { needed: first.header.end_before(), otherwise });
    }

    /// Reads whole frames in order, up to the first one that is missing.
    async fn frames(
        &mut self,
        segment: &mut RecoveredSegment,
        runs: &[Run],
        oldest_in_flight: &mut u64,
    ) -> Result<Stop, OpenError> {
        let mut sequence = runs.first().map_or(0, |run| run.sequence);
        let mut before = None;
        for (at, run) in runs.iter().enumerate() {
            if run.sequence != sequence {
                break;
            }
            let mut reader = Reader::new(&run.file, run.position, run.file.length());
            let (mut position, mut end) = (run.position, None);
            let cause = loop {
                if !reader.has(position, BLOCK) {
                    break None;
                }
                let (header, checksum, fragments) =
                    match whole_frame(&mut reader, position, (segment.id, sequence), before).await? {
                        Ok(frame) => frame,
                        Err(cause) => break Some(cause),
                    };
                let mut records = Vec::new();
                if let Err(cause) = self.assembler.add(&header, fragments, &mut records) {
                    break Some(cause.to_owned());
                }
                self.add_records(segment, records);
                *oldest_in_flight = header.oldest_in_flight.max(*oldest_in_flight);
                self.durable_trim = self.durable_trim.max(header.trim_lsn);
                self.checksum = checksum;
                before = Some(checksum);
                end = Some(header.touched_end());
                position += header.frame_length() as u64;
                sequence += 1;
            };
            self.trimmed = self.trimmed.max(self.durable_trim);
            self.span(&run.file, end);
            // A scrub leaves a file before it is full.
            let continues =
                position > run.position && runs.get(at + 1).is_some_and(|next| next.sequence == sequence);
            if !continues && let Some(cause) = cause {
                return Ok(Stop { sequence, place: Some((run.file.clone(), position)), cause });
            }
        }
        Ok(Stop { sequence, place: None, cause: "the frame is missing".to_owned() })
    }

    /// Keeps the needed records of a frame.
    fn add_records(&mut self, segment: &mut RecoveredSegment, records: Vec<(Lsn, Record)>) {
        let Some((last, _)) = records.last() else { return };
        segment.end = Lsn(last.0 + 1);
        let bytes = records.iter().map(|(_, record)| record.payload.len() as u64).sum();
        match self.sizes.last_mut() {
            // One entry for several small frames.
            Some((end, known)) if *known < MAX_FRAME as u64 => {
                *end = segment.end.0;
                *known += bytes;
            }
            _ => self.sizes.push((segment.end.0, bytes)),
        }
        let needed = |(lsn, record): &(Lsn, Record)| self.trimmed <= lsn.0 && self.needed.has(record);
        segment.records.extend(records.into_iter().filter(needed));
    }

    /// Notes the LSN after the last record in a file, if there is any.
    fn span(&mut self, file: &RingFile, end: Option<u64>) {
        let known = self.spans.last_mut().filter(|(known, _)| known.name == file.name);
        match (known, end) {
            // The scan has skipped damage in this file.
            (Some((_, known)), Some(end)) => *known = end,
            (Some(_), None) => {}
            (None, Some(end)) => self.spans.push((file.clone(), end)),
            (None, None) => self.discarded.push(file.clone()),
        }
    }

    fn finish(self, newest: Option<u64>) -> Result<Scan, OpenError> {
        let mut segments = self.segments;
        for doubt in self.missing.into_iter().filter(|doubt| self.trimmed < doubt.needed) {
            match doubt.otherwise {
                GapConsequence::TornStart(segment) => {
                    segments[segment].records.clear();
                    segments[segment].end = Lsn(0);
                }
                GapConsequence::Corrupt(corruption) => return Err(OpenError::Corrupt(Box::new(corruption))),
            }
        }
        let next_lsn = self.assembler.next_lsn().max(self.trimmed);
        for segment in &mut segments {
            segment.records.retain(|(lsn, _)| lsn.0 >= self.trimmed);
            if segment.end.0 <= self.trimmed {
                segment.end = Lsn(0);
            }
        }
        let not_trimmed = self.sizes.iter().filter(|(end, _)| self.trimmed < *end);
        let recovered_bytes = not_trimmed.map(|(_, bytes)| bytes).sum();
        let (mut live, mut free) = (Vec::new(), VecDeque::new());
        let mut others = self.discarded;
        others.extend(self.blank);
        // The scan may have found valid frames in a file that begins with damage.
        others.retain(|other| self.spans.iter().all(|(file, _)| file.name != other.name));
        for (file, end) in self.spans {
            if end <= self.durable_trim {
                free.push_back(file);
            } else {
                live.push(LiveFile { file, end: end.min(next_lsn) });
            }
        }
        free.extend(others);
        Ok(Scan {
            segments,
            live,
            free,
            next_lsn,
            trimmed: self.trimmed,
            checksum: self.checksum,
            newest,
            recovered_bytes,
            incomplete: self.incomplete,
        })
    }
}

/// The positions where the segment's files begin, from the frame with this number on.
fn runs(files: &[FileStart], from: u64) -> Vec<Run> {
    let run =
        |headed: &FileStart| Run { file: headed.file.clone(), position: 0, sequence: headed.header.sequence };
    files.iter().filter(|headed| headed.header.sequence >= from).map(run).collect()
}

/// Reads the frame of this segment and number, or says why it is missing.
async fn whole_frame(
    reader: &mut Reader<'_>,
    position: u64,
    wanted: (u64, u64),
    before: Option<u32>,
) -> Result<Result<(Header, u32, Vec<Fragment>), String>, OpenError> {
    let (header, checksum) = match Header::open(reader.block(position).await?) {
        Ok(opened) => opened,
        Err(fault) => return Ok(Err(fault.to_string())),
    };
    if (header.segment, header.sequence) != wanted {
        return Ok(Err(Fault::NotAFrame.to_string()));
    }
    if !reader.has(position, header.frame_length()) {
        return Ok(Err(Fault::Length.to_string()));
    }
    if before.is_some_and(|before| before != header.previous_checksum) {
        return Ok(Err("the frame does not follow the previous frame".to_owned()));
    }
    let frame = Bytes::from(reader.copy(position, header.frame_length()).await?);
    Ok(match header.check_body(frame) {
        Ok(fragments) => Ok((header, checksum, fragments)),
        Err(fault) => Err(fault.to_string()),
    })
}
