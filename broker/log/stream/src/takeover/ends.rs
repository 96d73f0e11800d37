//! Finds the end of a segment, and its records, from its copies.

use std::time::Duration;

use aquifer_image::{Broker, Image, Segment, SegmentEnd, SegmentState};
use aquifer_types::{LogIndex, NodeId};
use aquifer_wal::{Completeness, CopyOf, Lsn, Member, Record, SealedTail, Undecided, choose, longest};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::{Blocked, Copies, DiscardedTail, Loss, TakeOverError};

/// How long to wait for the other copies once enough have answered. They can have records that were acknowledged with `acks=1`,
/// and the comparison reveals bad disks. A broker that counts as dead may be restarting, and answer too.
const OTHER_ANSWERS: Duration = Duration::from_millis(50);
/// The wait that applies while a live broker has not responded. That broker must first sync the seal to its
/// disk.
const LIVE_ANSWERS: Duration = Duration::from_millis(250);

/// A segment's end and the records before it.
pub(super) struct Tail {
    pub(super) end: SegmentEnd,
    pub(super) records: Vec<(Lsn, Record)>,
    pub(super) given_up: Option<DiscardedTail>,
}

/// The answers of a segment's copies.
#[derive(Default)]
struct CopyResponses {
    sealed: Vec<(Member, SealedTail)>,
    silent: Vec<(Member, String)>,
    /// The largest committed end that any copy has reported, even one that could not be read afterwards.
    commit: Lsn,
}

/// Seals all copies, and reads the longest one.
pub(super) async fn find<C: Copies>(
    copies: &C,
    image: &Image,
    segment: &Segment,
    loss: Loss,
) -> Result<Tail, TakeOverError> {
    let mut answers = CopyResponses::default();
    answers.query_missing_copies(copies, image, segment).await;
    loop {
        let chosen = longest(&answers.sealed).filter(|(_, tail)| tail.end > Lsn(0));
        let given_up = match (answers.decide(segment), loss) {
            (Ok(()), _) => None,
            (Err(Undecided::Unconfirmed { dispensable: true }), Loss::RefusedAfterWait) => {
                warn!(owner = %segment.owner, segment = %segment.id, "continuing a takeover without the WAL copies that have not responded; no loss is known");
                None
            }
            (Err(undecided), Loss::Accepted) => Some(undecided),
            (Err(undecided), _) => return Err(Blocked::error(image, segment, undecided, answers.unusable())),
        };
        let records = match chosen {
            None => Vec::new(),
            Some((member, tail)) => match copies.records(member, copy(segment, member), tail.end).await {
                Ok(records) => records,
                // A copy that cannot be read does not count: ask the others, and choose again.
                Err(error) => {
                    answers.sealed.retain(|(other, _)| *other != member);
                    answers.silent.push((member, error.to_string()));
                    answers.query_missing_copies(copies, image, segment).await;
                    continue;
                }
            },
        };
        for member in answers.short_copies(segment, &records) {
            warn!(node = member.node, segment = %segment.id, "the disk of a node has an outdated or truncated copy of a WAL segment; using a longer copy");
            copies.report_short(member, copy(segment, member), epoch(image, segment)).await;
        }
        let end = chosen.map_or(Lsn(0), |(_, tail)| tail.end);
        return Ok(tail(segment, end, records, given_up));
    }
}

fn tail(segment: &Segment, end: Lsn, mut records: Vec<(Lsn, Record)>, undecided: Option<Undecided>) -> Tail {
    let base = segment.continues.map_or(0, |(_, base)| base);
    let (sealed_at, end_lsn) = match segment.state {
        SegmentState::Closed { end_lsn } => {
            // Records beyond the end were not acknowledged in this segment. The owner has written them again in the next one.
            records.retain(|(lsn, _)| lsn.0 < end_lsn);
            (None, end_lsn)
        }
        SegmentState::Sealing { at } => (Some(at), end.0.max(base)),
        SegmentState::Open => unreachable!("an open segment is its owner's, it is not taken over"),
    };
    let given_up =
        undecided.map(|undecided| DiscardedTail { segment: segment.id, end: Lsn(end_lsn), undecided });
    Tail { end: SegmentEnd { segment: segment.id, sealed_at, end_lsn }, records, given_up }
}

/// The epoch of the seals.
fn epoch(image: &Image, segment: &Segment) -> u64 {
    match segment.state {
        SegmentState::Sealing { at } => at.get(),
        // The end is known already, and the copy is sealed only to be read. All brokers that take this owner over use the same epoch.
        SegmentState::Open | SegmentState::Closed { .. } => image
            .broker(segment.owner)
            .map_or(0, |owner| owner.fenced.map_or(owner.epoch.get(), LogIndex::get)),
    }
}

impl CopyResponses {
    /// Checks that the longest copy has all acknowledged records. The first matching row applies:
    ///
    /// | Finding | Result |
    /// |---|---|
    /// | The metadata has the segment's end, and a copy reaches it or the segment has no records. | decided |
    /// | Too few undamaged copies have responded. | [`Undecided::TooFew`] |
    /// | The longest copy ends before a known commit. | [`Undecided::Short`], unless the segment may be empty |
    /// | None of these | the result of [`choose`] |
    fn decide(&self, segment: &Segment) -> Result<(), Undecided> {
        let base = segment.continues.map(|(_, base)| Lsn(base));
        let end = longest(&self.sealed).map(|(_, tail)| tail.end).max(base).unwrap_or_default();
        let commit = self.committed(segment);
        let reaches_commit = end >= commit;
        let is_end_in_metadata = matches!(segment.state, SegmentState::Closed { .. });
        if is_end_in_metadata && reaches_commit {
            return Ok(());
        }
        // The metadata does not show where the first segment of a process begins, so it may have ended without a frame.
        let may_be_empty = base.is_none() && end.max(self.commit) == Lsn(0);
        match choose(segment.copies(), segment.needed_copies(), &self.sealed) {
            Err(too_few @ Undecided::TooFew { .. }) => Err(too_few),
            _ if !reaches_commit && !may_be_empty => Err(Undecided::Short { end, commit }),
            chosen => chosen.map(drop),
        }
    }

    /// The LSN below which records are known to have been committed.
    fn committed(&self, segment: &Segment) -> Lsn {
        match segment.state {
            SegmentState::Closed { end_lsn } => Lsn(end_lsn),
            SegmentState::Open | SegmentState::Sealing { .. } => self.commit,
        }
    }

    /// The copies that look intact, but lack one of `records` that they had synced before its commit.
    fn short_copies(&self, segment: &Segment, records: &[(Lsn, Record)]) -> Vec<Member> {
        let last = records.iter().map(|(lsn, _)| *lsn).rfind(|lsn| *lsn < self.committed(segment));
        let is_short = |(member, tail): &&(Member, SealedTail)| {
            let had_synced =
                segment.needed_copies() == segment.copies() || member.node == segment.owner.get();
            let has_restarted = tail.completeness == Completeness::Recovered;
            let lacks_last = last.is_some_and(|last| tail.end <= last);
            had_synced && has_restarted && lacks_last
        };
        self.sealed.iter().filter(is_short).map(|(member, _)| *member).collect()
    }

    /// The copies that do not count, each with the reason.
    fn unusable(mut self) -> Vec<(Member, String)> {
        let damaged = self.sealed.iter().filter(|(_, tail)| tail.completeness == Completeness::Damaged);
        let reason = "its copy is damaged, or its disk was replaced";
        self.silent.extend(damaged.map(|(member, _)| (*member, reason.to_owned())));
        self.silent
    }

    /// Concurrently queries all copies that have not responded yet. After enough responses, it waits a little
    /// longer to include late ones.
    async fn query_missing_copies<C: Copies>(&mut self, copies: &C, image: &Image, segment: &Segment) {
        let epoch = epoch(image, segment);
        let lives = |member: &Member| image.broker(NodeId(member.node)).is_some_and(Broker::is_live);
        let mut missing: Vec<_> = members(segment).filter(|member| !self.has(member)).collect();
        let mut asked: FuturesUnordered<_> = missing
            .iter()
            .map(|&member| async move { (member, copies.seal(member, copy(segment, member), epoch).await) })
            .collect();
        let mut decided = None;
        loop {
            let time_limit = if missing.iter().any(lives) { LIVE_ANSWERS } else { OTHER_ANSWERS };
            let answer = match decided {
                None => asked.next().await,
                Some(at) => timeout_at(at + time_limit, asked.next()).await.unwrap_or(None),
            };
            let Some((member, answer)) = answer else { break };
            debug_assert!(!self.has(&member), "each copy is counted once");
            missing.retain(|other| *other != member);
            match answer {
                Ok(tail) => {
                    self.commit = self.commit.max(tail.commit);
                    self.sealed.push((member, tail));
                }
                Err(error) => self.silent.push((member, error.to_string())),
            }
            decided = match self.decide(segment).is_ok() {
                true => decided.or_else(|| Some(Instant::now())),
                false => None,
            };
        }
    }

    fn has(&self, member: &Member) -> bool {
        let sealed = self.sealed.iter().map(|(other, _)| other);
        sealed.chain(self.silent.iter().map(|(other, _)| other)).any(|other| other == member)
    }
}

/// The owner's own copy.
pub(super) fn own_copy(segment: &Segment) -> (Member, CopyOf) {
    let own = Member { node: segment.owner.get(), disk: segment.disk.get().as_u128() };
    (own, copy(segment, own))
}

/// All nodes with a copy: the mirrors, and the owner itself.
fn members(segment: &Segment) -> impl Iterator<Item = Member> {
    let (own, _) = own_copy(segment);
    let mirrors = segment
        .members
        .iter()
        .map(|member| Member { node: member.node.get(), disk: member.disk.get().as_u128() });
    mirrors.chain([own])
}

fn copy(segment: &Segment, member: Member) -> CopyOf {
    CopyOf { segment: segment.id.get(), owner: segment.owner.get(), disk: member.disk }
}

#[cfg(test)]
mod tests;
