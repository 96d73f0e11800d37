//! Detects that two nodes have applied different entries, which is possible only after the quorum has lost a committed entry.
//!
//! Log ids reveal most differences before an entry is accepted. A reverted voter can lead the same term twice, however, so nodes also
//! compare the checksums of their applied entries.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::exclusion::Exclusion;
use crate::network::{CallError, Request, Response};
use crate::quorum::Quorum;
use crate::raft::{LogId, Vote};

/// The number of entries whose checksums a member keeps.
const KEPT_ENTRIES: usize = 1 << 18;
/// The number of checksums in one request to the leader.
const COMPARED_ENTRIES: u64 = 1 << 14;
/// The pause between two comparisons, and the time limit of each.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// The checksums of consecutive applied entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Checksums {
    first: u64,
    values: VecDeque<u32>,
}

impl Checksums {
    /// The index after the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.first.saturating_add(self.values.len() as u64)
    }

    pub(crate) fn push(&mut self, id: LogId, command: &[u8]) {
        // A snapshot has skipped entries.
        if id.index != self.end() {
            *self = Self { first: id.index, values: VecDeque::new() };
        }
        if self.values.len() == KEPT_ENTRIES {
            self.values.pop_front();
            self.first += 1;
        }
        let leader = [id.leader_id.term, id.leader_id.node_id].map(u64::to_be_bytes);
        self.values.push_back(crc32c::crc32c_append(crc32c::crc32c(leader.as_flattened()), command));
    }

    /// The known checksums of the entries from `first` to before `end`.
    pub(crate) fn range(&self, first: u64, end: u64) -> Self {
        let first = first.max(self.first);
        Self { first, values: (first..end).map_while(|index| self.get(index)).collect() }
    }

    /// The first entry for which both have a checksum, but not the same one.
    pub(crate) fn first_difference(&self, other: &Self) -> Option<u64> {
        let mut shared = self.first.max(other.first)..self.end().min(other.end());
        shared.find(|index| self.get(*index) != other.get(*index))
    }

    fn get(&self, index: u64) -> Option<u32> {
        self.values.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }
}

/// Whether no log can contain both entries. Within a log, later entries never have earlier leaders.
pub(crate) fn contradict(one: LogId, other: LogId) -> bool {
    one.cmp(&other) != one.index.cmp(&other.index)
}

impl Quorum {
    /// Excludes this member if entries from the leader of `vote` contradict its applied entries. Raft would assume that they match.
    pub(crate) fn check_history(
        &self,
        vote: &Vote,
        sent: impl IntoIterator<Item = LogId>,
    ) -> Result<(), CallError> {
        let Some(applied) = self.inner().machine.last_applied() else { return Ok(()) };
        let Some(id) = sent.into_iter().find(|id| contradict(*id, applied)) else { return Ok(()) };
        // A former leader may lack committed entries, and Raft rejects its messages.
        let is_former_leader = self.inner().log.position().supersedes(vote);
        if is_former_leader {
            return Ok(());
        }
        self.exclude(Exclusion::diverged_at(id.index.min(applied.index)));
        Err(CallError::NotDelivered("the controller's metadata differs from the leader's".to_owned()))
    }

    /// Compares each applied entry with the leader's, until the member stops. A leader of an earlier release declines.
    pub(crate) async fn compare_with_leader(self) -> Result<(), Infallible> {
        let inner = self.inner();
        let compare = async {
            let mut next = 0;
            loop {
                sleep(COMPARE_INTERVAL).await;
                let own = inner.machine.with_checksums(|all| {
                    next = all.first.max(next);
                    all.range(next, next + COMPARED_ENTRIES)
                });
                let end = own.end();
                let has_new_entries = end > next;
                if !has_new_entries {
                    continue;
                }
                let Some((leader, _)) = self.followed() else { continue };
                match inner.network.call(&leader, Request::Compare(own), COMPARE_INTERVAL).await {
                    Ok(Response::Compare(Ok(known))) => next = known.clamp(next, end),
                    Ok(Response::Compare(Err(index))) => return self.exclude(Exclusion::diverged_at(index)),
                    Ok(_) | Err(_) => {}
                }
            }
        };
        inner.stopped.run_until_cancelled(compare).await;
        Ok(())
    }

    /// Returns the index before which `other` could be compared, or the first entry that differs.
    pub(crate) fn compare(&self, other: &Checksums) -> Result<u64, u64> {
        self.inner().machine.with_checksums(|own| own.first_difference(other).map_or(Ok(own.end()), Err))
    }
}
