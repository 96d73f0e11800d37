//! Compares a recovered log with the evidence of how far it had come.

use std::path::PathBuf;

use aquifer_disk::{BLOCK, BadBlocks};

use crate::ring::{Name, RingFile};
use crate::verdict::FrameLocation;
use crate::witness::Reached;
use crate::{Corruption, LossPoint, Lsn};

/// The least that a log must contain.
#[derive(Debug)]
pub(crate) struct Expected {
    pub(crate) reached: Reached,
    /// The file or directory that should have the end of the log.
    path: PathBuf,
    /// The source of the evidence, for messages.
    source: &'static str,
    bad: BadBlocks,
}

impl Expected {
    /// The later of the positions in the witness and in the metadata.
    pub(crate) fn new(
        directory: PathBuf,
        witness: Reached,
        metadata: Option<(u64, Lsn)>,
        bad: BadBlocks,
    ) -> Self {
        if let Some((segment, Lsn(end))) = metadata
            && (segment, end) > (witness.segment, witness.end)
        {
            let reached = Reached { segment, end, ..witness };
            return Self { reached, path: directory, source: "the metadata", bad };
        }
        let (file_number, _) = witness.file;
        let name = Name::Ready(u32::try_from(file_number).unwrap_or_default());
        Self { reached: witness, path: directory.join(name.to_string()), source: "its witness file", bad }
    }

    /// Whether the evidence applies to a log with this newest segment. A later segment's first frame supersedes it.
    pub(crate) fn applies(&self, newest: u64) -> bool {
        let has_evidence = self.reached.segment > 0;
        let is_superseded = newest > self.reached.segment;
        has_evidence && !is_superseded
    }

    /// Checks that no unreadable block hides the frame `next`, before which the log seems to end. That frame can have been
    /// acknowledged after the last write of the witness. `length` is the number of bytes that may belong to it.
    pub(crate) fn hidden_end(
        &self,
        next: Option<FrameLocation>,
        length: usize,
        files: &[RingFile],
    ) -> Option<Corruption> {
        let next = next?;
        let is_file_full = files.iter().any(|it| it.file.path() == next.path && it.length() <= next.position);
        let is_hidden = if is_file_full {
            // The frame would begin another file, and any file can be the next one.
            files.iter().any(|it| self.bad.is_within(&it.file.path(), 0..BLOCK as u64))
        } else {
            self.bad.is_within(&next.path, next.position..next.position + length as u64)
        };
        is_hidden.then(|| next.corruption("the end of the WAL is unreadable".to_owned(), Vec::new()))
    }

    /// Checks a log that ends at the LSN `end`, before the frame `next`. `last_file` has its last frame. The first matching row applies:
    ///
    /// | Finding | Result |
    /// |---|---|
    /// | The evidence does not [apply](Self::applies). | no shortfall |
    /// | The last file is shorter than the witness has recorded. | the file was truncated |
    /// | The log has the segment of the evidence, up to its LSN. | no shortfall |
    /// | None of these | the end of the log is missing |
    pub(crate) fn shortfall(
        &self,
        end: u64,
        next: Option<FrameLocation>,
        last_file: Option<&RingFile>,
    ) -> Option<Corruption> {
        let newest = next.as_ref().map_or(0, |next| next.at.segment);
        if !self.applies(newest) {
            return None;
        }
        let Reached { segment, end: wanted, file: (witnessed_number, witnessed_length), .. } = self.reached;
        let (number, length) = last_file.map(RingFile::number_and_length).unzip();
        let ends_in_witnessed_file = number == Some(witnessed_number);
        let has_segment = newest == segment;

        let cause = if let Some(length) = length
            && ends_in_witnessed_file
            && length < witnessed_length
        {
            format!("the file was truncated from {witnessed_length} to {length} bytes")
        } else if has_segment && end >= wanted {
            return None;
        } else {
            let source = self.source;
            format!(
                "the WAL ends at LSN {end} of segment {newest}, but {source} shows that it had reached LSN {wanted} of \
                 segment {segment}, so a file is missing, truncated, overwritten or an older copy"
            )
        };
        let in_expected_path = |at| FrameLocation { path: self.path.clone(), position: 0, at };
        let location = match next {
            Some(next) if has_segment && ends_in_witnessed_file => next,
            Some(next) if has_segment => in_expected_path(next.at),
            _ => in_expected_path(LossPoint { segment, sequence: 0 }),
        };
        Some(location.corruption(cause, Vec::new()))
    }
}
