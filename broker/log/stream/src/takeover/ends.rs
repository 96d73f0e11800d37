//! Finds the end of a segment, and its records, from its copies.

use std::time::Duration;

use aquifer_image::{Broker, Image, Segment, SegmentEnd, SegmentState};
use aquifer_types::{LogIndex, NodeId};
use aquifer_wal::{CopyOf, Lsn, Member, Record, SealedTail, Undecided, choose};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::{Blocked, Copies, DiscardedTail, Loss, TakeOverError};

/// How long to wait for the other copies once enough have answered. A disk that has lost synced writes has a shorter copy that looks
/// intact. A broker that counts as dead may be restarting, and answer too.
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
}

/// Seals all copies, and reads the longest one.
pub(super) async fn find<C: Copies>(
    copies: &C,
    image: &Image,
    segment: &Segment,
    loss: Loss,
) -> Result<Tail, TakeOverError> {
    let mut answers = CopyResponses::default();
    answers.ask_missing(copies, image, segment).await;
    loop {
        let decided = decide(segment, &answers.sealed);
        let (chosen, given_up) = match decided {
            Ok(chosen) => (Some(chosen), None),
            Err(undecided) if loss == Loss::Refused => {
                return Err(Blocked::error(image, segment, undecided, answers.silent));
            }
            Err(undecided) => {
                (answers.sealed.iter().max_by_key(|(_, tail)| tail.end).copied(), Some(undecided))
            }
        };
        let records = match chosen {
            None => Vec::new(),
            Some((member, _)) => match copies.records(member, copy(segment, member)).await {
                Ok(records) => records,
                // A copy that cannot be read does not count: ask the others, and choose again.
                Err(error) => {
                    answers.sealed.retain(|(other, _)| *other != member);
                    answers.silent.push((member, error.to_string()));
                    answers.ask_missing(copies, image, segment).await;
                    continue;
                }
            },
        };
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

/// Chooses the copy that determines the segment's end.
fn decide(segment: &Segment, sealed: &[(Member, SealedTail)]) -> Result<(Member, SealedTail), Undecided> {
    let (member, tail) = choose(segment.copies(), segment.needed_copies(), sealed)?;
    match segment.state {
        SegmentState::Closed { end_lsn }
            if tail.end.0 < end_lsn && !without_frames(segment, end_lsn, tail) =>
        {
            Err(Undecided::Short { end: tail.end, commit: Lsn(end_lsn) })
        }
        _ => Ok((member, tail)),
    }
}

/// Whether the copy shows that nothing was acknowledged in the segment, as it has no frames. A doubtful copy may have lost some: it counts
/// only if the segment ends where it begins.
fn without_frames(segment: &Segment, end_lsn: u64, tail: SealedTail) -> bool {
    let is_empty = segment.continues.is_some_and(|(_, base)| base == end_lsn);
    SealedTail { doubtful: false, ..tail } == SealedTail::default() && (is_empty || !tail.doubtful)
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
    /// Concurrently queries all copies that have not responded yet. After enough responses, it waits a little
    /// longer to include late ones.
    async fn ask_missing<C: Copies>(&mut self, copies: &C, image: &Image, segment: &Segment) {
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
            missing.retain(|other| *other != member);
            match answer {
                Ok(tail) => self.sealed.push((member, tail)),
                Err(error) => self.silent.push((member, error.to_string())),
            }
            let doubtful = self.sealed.iter().any(|(_, tail)| tail.doubtful);
            decided = match !doubtful && decide(segment, &self.sealed).is_ok() {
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
mod tests {
    use aquifer_image::{
        Bootstrap, Command, Endpoint, FenceBroker, RegisterBroker, SecurityProtocol, SegmentMember,
    };
    use aquifer_types::{BrokerEpoch, ClusterId, DiskId, SegmentId};
    use uuid::Uuid;

    use super::*;
    use crate::takeover::CopyError;

    /// Copies without records. The copy on node `n` reports its end after `n - 1` times 20 ms.
    struct Ends([Option<u64>; 3]);

    impl Copies for Ends {
        async fn seal(&self, member: Member, _: CopyOf, _: u64) -> Result<SealedTail, CopyError> {
            tokio::time::sleep(Duration::from_millis(20) * (member.node - 1)).await;
            match self.0[member.node as usize - 1] {
                Some(end) => Ok(SealedTail { end: Lsn(end), ..SealedTail::default() }),
                None => std::future::pending().await,
            }
        }

        async fn records(&self, _: Member, _: CopyOf) -> Result<Vec<(Lsn, Record)>, CopyError> {
            Ok(Vec::new())
        }
    }

    /// Finds the end of a segment whose acknowledgements need all three copies. Also returns the time taken.
    async fn end(ends: [Option<u64>; 3]) -> (u64, Duration) {
        let member = |node| SegmentMember { node: NodeId(node), disk: DiskId::ZERO };
        let segment = Segment {
            id: SegmentId(9),
            owner: NodeId(1),
            broker_epoch: BrokerEpoch(8),
            disk: DiskId::ZERO,
            members: vec![member(2), member(3)],
            state: SegmentState::Sealing { at: LogIndex(10) },
            needed: 0,
            continues: None,
            reached_lsn: 0,
        };
        let mut image = Image::new();
        image.apply(LogIndex(1), &Bootstrap::new(ClusterId(Uuid::nil())).into()).expect("new");
        for node in 1..=3 {
            image.apply(LogIndex(1 + u64::from(node)), &register(node)).expect("registers");
        }
        // The broker with the last copy is dead.
        let fence = FenceBroker { node: NodeId(3), broker_epoch: BrokerEpoch(4) };
        image.apply(LogIndex(5), &fence.into()).expect("fenced");
        let start = Instant::now();
        let tail = find(&Ends(ends), &image, &segment, Loss::Refused).await.expect("one is enough");
        (tail.end.end_lsn, start.elapsed())
    }

    fn register(node: u32) -> Command {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let incarnation = Uuid::from_u128(node.into());
        RegisterBroker::new(NodeId(node), incarnation, vec![endpoint], None).into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_copy_is_not_chosen_before_the_others_could_answer() {
        assert_eq!(end([Some(3), Some(7), Some(9)]).await, (9, Duration::from_millis(40)));
        assert_eq!(
            end([Some(7), Some(7), None]).await,
            (7, OTHER_ANSWERS),
            "a dead broker is not waited for as long"
        );
        assert_eq!(end([Some(7), None, None]).await, (7, LIVE_ANSWERS));
    }
}
