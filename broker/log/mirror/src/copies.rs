use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_peer::{Peers, RpcError};
use aquifer_stream::{Copies, CopyError};
use aquifer_types::{DiskId, NodeId};
use aquifer_wal::{Absence, CopyOf, Lsn, Member, Record, Recovered, RecoveredSegment, SealedTail, Verdict};
use parking_lot::{Mutex, MutexGuard};

use crate::channels::{Read, Seal, WAL_READ, WAL_SEAL, split_frames};

/// How long a mirror may take to sync a seal to its disk.
const SEAL_LIMIT: Duration = Duration::from_secs(2);
/// How long a mirror may take to read frames from its disk. It has just answered a seal, so it is more likely busy than dead.
const READ_LIMIT: Duration = Duration::from_secs(5);

/// This node's own copies of the segments that its earlier processes wrote.
///
/// They need no seal, because each process appends only to its own segments.
#[derive(Clone, Debug)]
pub struct OwnCopies {
    member: Member,
    /// `None` after [`forget`](Self::forget).
    left: Arc<Mutex<Option<RecoveredLocally>>>,
}

/// The segments that were recovered from the local WAL.
#[derive(Debug)]
struct RecoveredLocally {
    segments: BTreeMap<u64, RecoveredSegment>,
    /// The response for a segment that is not in the WAL. An intact WAL lacks only segments that had no
    /// durable record or are fully offloaded. `None` if parts of the WAL are lost, in which case this copy
    /// abstains.
    not_there: Option<SealedTail>,
}

impl OwnCopies {
    /// Takes ownership of the segments that the WAL of `node` recovered from `disk`.
    pub fn new(node: NodeId, disk: DiskId, recovered: &Recovered) -> Self {
        let not_there = match recovered.absence {
            Absence::Certain => Some(SealedTail::default()),
            Absence::Doubtful => Some(SealedTail { doubtful: true, ..SealedTail::default() }),
            Absence::Unknown => None,
        };
        let segments = recovered.segments.iter().map(|segment| (segment.id, segment.clone())).collect();
        let member = Member { node: node.get(), disk: disk.get().as_u128() };
        Self { member, left: Arc::new(Mutex::new(Some(RecoveredLocally { segments, not_there }))) }
    }

    /// Frees the memory, once all segments were taken over.
    pub fn forget(&self) {
        *self.left() = None;
    }

    fn left(&self) -> MutexGuard<'_, Option<RecoveredLocally>> {
        self.left.lock()
    }

    fn tail(&self, segment: u64) -> Result<SealedTail, CopyError> {
        let left = self.left();
        let found = left.as_ref().and_then(|left| match left.segments.get(&segment) {
            Some(found) => {
                Some(SealedTail { end: found.end, commit: Lsn(0), doubtful: found.verdict != Verdict::Clean })
            }
            None => left.not_there,
        });
        found.ok_or_else(|| CopyError::Abstains("the segment is not in this node's local WAL".to_owned()))
    }

    fn records(&self, segment: u64) -> Result<Vec<(Lsn, Record)>, CopyError> {
        self.tail(segment)?;
        let left = self.left();
        let found = left.as_ref().and_then(|left| left.segments.get(&segment));
        Ok(found.map_or(Vec::new(), |found| found.records.clone()))
    }
}

/// Reaches all copies of segments: those of other nodes over the internal port, and this node's own.
#[derive(Clone, Debug)]
pub struct PeerCopies {
    peers: Peers,
    own: Option<OwnCopies>,
}

impl PeerCopies {
    /// `own` are this node's copies, if it has any.
    pub fn new(peers: Peers, own: Option<OwnCopies>) -> Self {
        Self { peers, own }
    }

    fn own(&self, member: Member) -> Option<&OwnCopies> {
        self.own.as_ref().filter(|own| own.member == member)
    }

    async fn read(&self, member: Member, of: CopyOf) -> Result<Vec<(Lsn, Record)>, CopyError> {
        let mut frames = Vec::new();
        loop {
            let request = Read { copy: of.into(), from: frames.len() };
            let answer = WAL_READ.call(&self.peers, NodeId(member.node), &request, READ_LIMIT).await;
            let part = split_frames(answer.map_err(copy_error)?).ok_or_else(|| {
                CopyError::Abstains("the mirror's response does not contain valid WAL frames".to_owned())
            })?;
            if part.is_empty() {
                return aquifer_wal::records(of.segment, frames).map_err(CopyError::Abstains);
            }
            frames.extend(part);
        }
    }
}

fn copy_error(error: RpcError) -> CopyError {
    match error {
        RpcError::Call(error) => CopyError::Unreachable(error.to_string()),
        RpcError::InvalidResponse(reason) => CopyError::Abstains(reason),
    }
}

impl Copies for PeerCopies {
    async fn seal(&self, member: Member, of: CopyOf, epoch: u64) -> Result<SealedTail, CopyError> {
        if let Some(own) = self.own(member) {
            return own.tail(of.segment);
        }
        let request = Seal { copy: of.into(), epoch };
        let answer = WAL_SEAL.call(&self.peers, NodeId(member.node), &request, SEAL_LIMIT).await;
        answer.map_err(copy_error)?.into_tail().map_err(CopyError::Abstains)
    }

    async fn records(&self, member: Member, of: CopyOf) -> Result<Vec<(Lsn, Record)>, CopyError> {
        match self.own(member) {
            Some(own) => own.records(of.segment),
            None => self.read(member, of).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    /// Returns the copies of a WAL in which segment 7 has no records.
    fn own(absence: Absence, verdict: Verdict) -> OwnCopies {
        let segments = vec![RecoveredSegment { id: 7, records: Vec::new(), end: Lsn(0), verdict }];
        OwnCopies::new(NodeId(1), DiskId(Uuid::from_u128(2)), &Recovered { segments, absence })
    }

    #[test]
    fn an_intact_log_answers_for_segments_that_it_does_not_have() {
        let own = own(Absence::Certain, Verdict::Clean);
        for segment in [7, 8] {
            assert_eq!(own.tail(segment).expect("it answers"), SealedTail::default());
            assert!(own.records(segment).expect("it answers").is_empty());
        }
    }

    #[test]
    fn a_new_or_damaged_log_does_not_answer_for_segments_that_it_does_not_have() {
        let lost = own(Absence::Unknown, Verdict::Clean);
        assert!(matches!(lost.tail(8), Err(CopyError::Abstains(_))));
        assert!(matches!(lost.records(8), Err(CopyError::Abstains(_))));
        // A doubtful answer makes the recovery ask the other copies too.
        let damaged = own(Absence::Doubtful, Verdict::DamagedLast);
        for segment in [7, 8] {
            assert!(damaged.tail(segment).is_ok_and(|tail| tail.doubtful));
        }
    }

    #[test]
    fn forgotten_copies_do_not_answer() {
        let own = own(Absence::Certain, Verdict::Clean);
        own.forget();
        for segment in [7, 8] {
            assert!(matches!(own.tail(segment), Err(CopyError::Abstains(_))));
        }
    }
}
