//! Decides which copy of a mirrored segment determines its end, and reads its records. Pure.

use std::cmp::Reverse;

use bytes::Bytes;

use crate::assembler::Assembler;
use crate::store::Frame;
use crate::{Lsn, Member, Record};

/// The number of copies from which an acknowledged record survives any damage to one of them.
const PROTECTED_COPIES: usize = 3;

/// The end of a sealed copy. It never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedTail {
    /// The LSN after the last whole record, or 0 for a copy without frames.
    pub end: Lsn,
    /// The largest committed end in its frames. The segment does not end before it.
    pub commit: Lsn,
    /// Whether the copy may have been longer.
    pub completeness: Completeness,
}

impl SealedTail {
    /// A copy of which nothing is left.
    pub const LOST: Self = Self { end: Lsn(0), commit: Lsn(0), completeness: Completeness::Damaged };
}

/// What a node knows about the completeness of its copy. Checksums prove only that the frames which are present are right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Completeness {
    /// The copy is damaged, or its disk was replaced. The remaining frames can still be read.
    Damaged,
    /// The copy was read from the disk after a start. A truncated or outdated copy looks the same as a whole one.
    Recovered,
    /// The process has run since the segment was opened, so it remembers every frame that it acknowledged.
    Certain,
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
    /// The answers suffice only if no disk has lost data unnoticed.
    #[error("no loss is known, but one more copy must confirm that a restarted node's copy is complete")]
    Unconfirmed {
        /// The fault model holds without the confirmation: another disk is already known to be the bad one, or the
        /// records were acknowledged with fewer than three copies.
        dispensable: bool,
    },
}

/// The longest copy. Of equal ones, the most reliable is preferred.
pub fn longest(answers: &[(Member, SealedTail)]) -> Option<(Member, SealedTail)> {
    let rank = |(member, tail): &(Member, SealedTail)| (tail.end, tail.completeness, Reverse(*member));
    answers.iter().copied().max_by_key(rank)
}

/// Chooses the longest copy, if enough have answered.
///
/// If `needed` of `copies` copies have all acknowledged records, then one of any `copies - needed + 1` has them too. One
/// recovered copy may have lost records unnoticed, so a decision that depends on such a copy needs one more answer. With
/// `need = copies - needed + 1`, the first matching row applies:
///
/// | Answers | Result |
/// |---|---|
/// | Fewer than `need` copies are undamaged. | [`Undecided::TooFew`] |
/// | A copy knows of a commit beyond the end of the longest one. | [`Undecided::Short`] |
/// | `need` copies are [certain](Completeness::Certain). | the longest copy |
/// | More than `need` copies are undamaged, so one of them may be wrong. | the longest copy |
/// | All copies have answered. | the longest copy |
/// | None of these | [`Undecided::Unconfirmed`] |
pub fn choose(
    copies: usize,
    needed: usize,
    answers: &[(Member, SealedTail)],
) -> Result<(Member, SealedTail), Undecided> {
    debug_assert!(answers.len() <= copies, "each copy answers at most once");
    let count = |least| answers.iter().filter(|(_, tail)| tail.completeness >= least).count();
    let have = count(Completeness::Recovered);
    let need = copies - needed + 1;
    if have < need {
        return Err(Undecided::TooFew { have, need });
    }
    let (member, tail) = longest(answers).expect("at least one answer is needed");
    let commit = answers.iter().map(|(_, tail)| tail.commit).max().unwrap_or_default();
    if tail.end < commit {
        return Err(Undecided::Short { end: tail.end, commit });
    }
    let is_certain = count(Completeness::Certain) >= need;
    let has_spare_copy = have > need;
    let have_all_answered = answers.len() == copies;
    if is_certain || has_spare_copy || have_all_answered {
        return Ok((member, tail));
    }
    let is_bad_disk_known = answers.len() > have;
    let is_protected = needed >= PROTECTED_COPIES;
    Err(Undecided::Unconfirmed { dispensable: is_bad_disk_known || !is_protected })
}

/// Reads the records from all frames of a sealed copy, which are in order.
///
/// # Errors
/// The frames are not a gapless part of one segment, or they do not reach the `end` that the copy has reported.
pub fn records(segment: u64, frames: Vec<Bytes>, end: Lsn) -> Result<Vec<(Lsn, Record)>, String> {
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
    if assembler.next_lsn() < end.0 {
        return Err(format!("the copy ends at LSN {}, but was sealed at LSN {end}", assembler.next_lsn()));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::Completeness::{Certain, Damaged, Recovered};
    use super::*;

    fn answer(node: u32, end: u64, commit: u64) -> (Member, SealedTail) {
        (Member { node, disk: 0 }, SealedTail { end: Lsn(end), commit: Lsn(commit), completeness: Certain })
    }

    /// The end that copies with these ends and this completeness decide.
    fn end(copies: usize, needed: usize, answers: &[(u64, Completeness)]) -> Result<u64, Undecided> {
        let answer = |(&(end, completeness), node)| {
            (Member { node, disk: 0 }, SealedTail { end: Lsn(end), commit: Lsn(0), completeness })
        };
        let answers: Vec<_> = answers.iter().zip(1..).map(answer).collect();
        choose(copies, needed, &answers).map(|(_, tail)| tail.end.0)
    }

    #[test]
    fn a_recovered_copy_needs_one_more_answer() {
        assert_eq!(end(3, 3, &[(3, Recovered)]), Err(Undecided::Unconfirmed { dispensable: false }));
        assert_eq!(end(3, 3, &[(3, Recovered), (9, Recovered)]), Ok(9));
        assert_eq!(end(3, 3, &[(0, Recovered), (0, Recovered)]), Ok(0));
        assert_eq!(end(2, 2, &[(3, Recovered), (9, Recovered)]), Ok(9));
    }

    #[test]
    fn the_confirmation_is_dispensable_where_the_fault_model_does_not_depend_on_it() {
        let dispensable = Err(Undecided::Unconfirmed { dispensable: true });
        assert_eq!(end(2, 2, &[(3, Recovered)]), dispensable);
        assert_eq!(end(3, 2, &[(3, Recovered), (3, Certain)]), dispensable);
        assert_eq!(end(3, 3, &[(3, Recovered), (0, Damaged)]), dispensable);
    }

    #[test]
    fn a_damaged_copy_provides_records_but_proves_no_end() {
        assert_eq!(end(3, 3, &[(9, Damaged); 3]), Err(Undecided::TooFew { have: 0, need: 1 }));
        assert_eq!(end(3, 3, &[(3, Recovered), (9, Damaged), (0, Damaged)]), Ok(9));
    }

    #[test]
    fn the_longest_of_enough_copies_determines_the_end() {
        let answers = [answer(1, 5, 3), answer(2, 7, 4)];
        assert_eq!(choose(3, 3, &answers[..1]).map(|(_, tail)| tail.end), Ok(Lsn(5)));
        assert_eq!(choose(3, 2, &answers).map(|(_, tail)| tail.end), Ok(Lsn(7)));
        assert_eq!(choose(3, 2, &answers[..1]), Err(Undecided::TooFew { have: 1, need: 2 }));
        assert_eq!(choose(2, 2, &[]), Err(Undecided::TooFew { have: 0, need: 1 }));
    }

    #[test]
    fn the_end_is_undecided_if_a_copy_reports_a_commit_beyond_it() {
        let answers = [answer(1, 5, 3), answer(2, 4, 6)];
        assert_eq!(choose(3, 2, &answers), Err(Undecided::Short { end: Lsn(5), commit: Lsn(6) }));
    }

    #[test]
    fn a_corrupt_or_shortened_copy_yields_no_records() {
        let frame = Frame::empty(3, 5, 0, 0).bytes;
        assert!(records(5, vec![frame.clone()], Lsn(10)).expect("it is whole").is_empty());
        assert!(records(5, vec![frame.clone()], Lsn(11)).is_err(), "it has lost frames since its seal");
        for at in (0..frame.len()).step_by(61) {
            let mut rotten = frame.to_vec();
            rotten[at] ^= 1;
            assert!(records(5, vec![rotten.into()], Lsn(10)).is_err(), "byte {at}");
        }
    }
}
