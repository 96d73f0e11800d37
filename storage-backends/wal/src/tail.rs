//! Decides which copy of a mirrored segment determines its end, and reads its records. Pure.

use bytes::Bytes;

use crate::assembler::Assembler;
use crate::store::Frame;
use crate::{Lsn, Member, Record};

/// The end of a sealed copy. It never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SealedTail {
    /// The LSN after the last whole record, or 0 for a copy without frames.
    pub end: Lsn,
    /// The largest committed end in its frames. The segment does not end before it.
    pub commit: Lsn,
    /// The copy may have been longer, as its last bytes were damaged when its node started. Another copy may have more.
    pub doubtful: bool,
}

/// Why the end of a segment is not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecided {
    /// Too few copies have answered.
    #[error("{have} intact copies responded, but recovery requires {need}")]
    TooFew {
        /// Number of answers.
        have: usize,
        /// Number of answers that are needed. This many copies always include one with all acknowledged
        /// records.
        need: usize,
    },
    /// No copy has all records that were committed.
    #[error("the copies that responded end at LSN {end}, but records up to LSN {commit} were committed")]
    Short {
        /// The end of the longest copy.
        end: Lsn,
        /// The committed end.
        commit: Lsn,
    },
}

/// Chooses the longest copy, if enough have answered. Of equal ones it prefers a copy that is not doubtful.
///
/// If `needed` of `copies` copies have all acknowledged records, then one of any `copies - needed + 1` has them too.
pub fn choose(
    copies: usize,
    needed: usize,
    answers: &[(Member, SealedTail)],
) -> Result<(Member, SealedTail), Undecided> {
    let need = copies - needed + 1;
    let longest = answers
        .iter()
        .max_by_key(|(member, tail)| (tail.end, !tail.doubtful, std::cmp::Reverse(*member)))
        .copied();
    let Some((member, tail)) = longest.filter(|_| answers.len() >= need) else {
        return Err(Undecided::TooFew { have: answers.len(), need });
    };
    let commit = answers.iter().map(|(_, tail)| tail.commit).max().unwrap_or_default();
    if tail.end < commit {
        return Err(Undecided::Short { end: tail.end, commit });
    }
    Ok((member, tail))
}

/// Reads the records from all frames of a sealed copy, which are in order.
///
/// # Errors
/// The frames are not a gapless part of one segment, so that the copy is damaged.
pub fn records(segment: u64, frames: Vec<Bytes>) -> Result<Vec<(Lsn, Record)>, String> {
    let mut assembler = Assembler::new(0);
    let mut records = Vec::new();
    let mut before: Option<(u64, u32)> = None;
    for bytes in frames {
        let frame = Frame::check(bytes.clone())?;
        let header = &frame.header;
        if header.segment != segment {
            return Err(format!("found a frame of segment {} in segment {segment}", header.segment));
        }
        match before {
            None => assembler.begin_at(header.lsn, header.continues),
            Some((sequence, checksum)) => {
                if (header.sequence, header.previous_checksum) != (sequence + 1, checksum) {
                    return Err(format!("frame {} does not follow frame {sequence}", header.sequence));
                }
            }
        }
        let fragments = header.check_body(bytes).map_err(|fault| fault.to_string())?;
        assembler.add(header, fragments, &mut records).map_err(str::to_owned)?;
        before = Some((header.sequence, frame.checksum));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(node: u32, end: u64, commit: u64) -> (Member, SealedTail) {
        (Member { node, disk: 0 }, SealedTail { end: Lsn(end), commit: Lsn(commit), doubtful: false })
    }

    #[test]
    fn the_longest_of_enough_copies_tells_the_end() {
        let answers = [answer(1, 5, 3), answer(2, 7, 4)];
        assert_eq!(choose(3, 3, &answers[..1]).map(|(_, tail)| tail.end), Ok(Lsn(5)));
        assert_eq!(choose(3, 2, &answers).map(|(_, tail)| tail.end), Ok(Lsn(7)));
        assert_eq!(choose(3, 2, &answers[..1]), Err(Undecided::TooFew { have: 1, need: 2 }));
        assert_eq!(choose(2, 2, &[]), Err(Undecided::TooFew { have: 0, need: 1 }));
    }

    #[test]
    fn a_copy_that_knows_of_a_later_commit_is_listened_to() {
        let answers = [answer(1, 5, 3), answer(2, 4, 6)];
        assert_eq!(choose(3, 2, &answers), Err(Undecided::Short { end: Lsn(5), commit: Lsn(6) }));
    }

    #[test]
    fn a_copy_that_rotted_on_its_mirror_gives_no_records() {
        let frame = Frame::empty(3, 5, 0, 0).bytes;
        assert!(records(5, vec![frame.clone()]).expect("it is whole").is_empty());
        for at in (0..frame.len()).step_by(61) {
            let mut rotten = frame.to_vec();
            rotten[at] ^= 1;
            assert!(records(5, vec![rotten.into()]).is_err(), "byte {at}");
        }
    }
}
