//! Decides what a missing frame means, by the table in `recovery`.

use std::path::PathBuf;

use aquifer_disk::BLOCK;
use bytes::Bytes;

use crate::error::Corruption;
use crate::frame::{Fragment, HEADER, Header};
use crate::reader::Reader;
use crate::recovery::{FileStart, Scanner, Stop};
use crate::ring::RingFile;
use crate::survey::{FrameAfterGap, Survey, WINDOW};
use crate::{LossPoint, LostRange, OpenError, Verdict};

/// The result for a missing frame.
#[derive(Debug)]
pub(crate) enum Decision {
    /// The segment ends here.
    End(Verdict),
    /// All damaged frames were trimmed: continue with this one.
    Resume(FrameAfterGap),
}

/// The location of a frame.
#[derive(Clone, Debug)]
pub(crate) struct FrameLocation {
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
    pub(crate) at: LossPoint,
}

impl FrameLocation {
    pub(crate) fn corruption(self, cause: String, lost: Vec<LostRange>) -> Corruption {
        let Self { path, position, at } = self;
        Corruption { path, position, at, cause, lost, unrecoverable: None, has_read_error: false }
    }
}

impl Scanner<'_> {
    /// Decides what it means that the frame at `stop` is missing or not whole.
    pub(crate) async fn decide(
        &mut self,
        files: &[FileStart],
        later: &[FileStart],
        stop: &Stop,
    ) -> Result<Decision, OpenError> {
        let at = LossPoint { segment: files[0].header.segment, sequence: stop.sequence };
        // Files of this segment after that frame.
        let reached = files.iter().filter(|headed| headed.header.sequence <= stop.sequence).count();
        let beyond = &files[reached..];
        let mut survey = Survey::new(at);
        let claimed = self.find_later_frames(&mut survey, at, stop, beyond).await?;
        self.trimmed = self.trimmed.max(survey.trimmed);
        let spot = match (&claimed, &stop.place) {
            (Some((file, position)), _) | (None, Some((file, position))) => {
                FrameLocation { path: file.file.path(), position: *position, at }
            }
            // The frame's file is missing or blank: name the end of the file before it.
            (None, None) => {
                let file = &files[reached.saturating_sub(1)].file;
                FrameLocation { path: file.file.path(), position: file.length(), at }
            }
        };
        self.previous_end = Some(spot.clone());
        if survey.oldest_in_flight <= stop.sequence {
            self.discarded.extend(beyond.iter().map(|headed| headed.file.clone()));
            return Ok(Decision::End(match (survey.first, claimed) {
                (Some(_), _) => Verdict::Torn,
                (None, Some(_)) => Verdict::DamagedLast,
                (None, None) => Verdict::Clean,
            }));
        }

        // The frame was durable once. Collect details for the operator.
        if let Some((file, position)) = &stop.place {
            survey.file(file, *position, u64::MAX, true).await?;
        }
        let files = beyond.iter().chain(later).map(|headed| &headed.file);
        for file in files.chain(&self.blank) {
            survey.file(file, 0, u64::MAX, true).await?;
        }
        self.trimmed = self.trimmed.max(survey.trimmed);
        if let Some(next) = survey.first.take_if(|next| next.header.end_before() <= self.trimmed) {
            tracing::warn!(path = %spot.path.display(), position = spot.position, %at, stop.cause, "skipped damage in a part of the WAL that had already been uploaded");
            return Ok(Decision::Resume(next));
        }
        let damaged = match &claimed {
            Some((file, position)) => damaged_fragments(file, *position).await?,
            None => Vec::new(),
        };
        let lost = survey.lost(&self.assembler.stream_ends, &damaged);
        Err(OpenError::Corrupt(Box::new(spot.corruption(stop.cause.clone(), lost))))
    }

    /// Looks for frames that were sent after the missing one. Gives its location if damaged bytes still have its numbers.
    async fn find_later_frames(
        &self,
        survey: &mut Survey,
        at: LossPoint,
        stop: &Stop,
        beyond: &[FileStart],
    ) -> Result<Option<(RingFile, u64)>, OpenError> {
        // Frames that were in flight with it may be in the next files, even after the first frame there.
        for headed in beyond {
            survey.file(&headed.file, 0, WINDOW, false).await?;
        }
        if let Some((file, position)) = &stop.place {
            survey.file(file, *position, position + WINDOW, false).await?;
            if claims(file, *position, at).await? {
                return Ok(Some((file.clone(), *position)));
            }
        }
        let mut claimed = None;
        for file in &self.blank {
            // Only after a scrub can the frame begin another file, although this one has space. Unused files are not searched for that.
            if stop.place.is_some() && file.file.read(0, BLOCK).await?.iter().all(|byte| *byte == 0) {
                continue;
            }
            survey.file(file, 0, WINDOW, false).await?;
            if claims(file, 0, at).await? {
                claimed = Some((file.clone(), 0));
            }
        }
        Ok(claimed)
    }
}

/// Whether a damaged block still has the numbers of this frame.
async fn claims(file: &RingFile, position: u64, at: LossPoint) -> Result<bool, OpenError> {
    let mut reader = Reader::new(file, position, position + BLOCK as u64);
    Ok(reader.has(position, BLOCK) && Header::claims(reader.block(position).await?, at.segment, at.sequence))
}

/// The fragments of a damaged frame, as far as they can be read. Only for the message.
async fn damaged_fragments(file: &RingFile, position: u64) -> Result<Vec<Fragment>, OpenError> {
    let mut reader = Reader::new(file, position, u64::MAX);
    let Ok((header, _)) = Header::open(reader.block(position).await?) else { return Ok(Vec::new()) };
    if !reader.has(position, header.frame_length()) {
        return Ok(Vec::new());
    }
    let frame = Bytes::from(reader.copy(position, header.frame_length()).await?);
    let mut fragments = Fragment::read_all(&frame.slice(HEADER..HEADER + header.body_length as usize));
    fragments.truncate(header.fragments as usize);
    Ok(fragments)
}
