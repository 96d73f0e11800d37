//! Following a leader or a candidate: entries, heartbeats and votes.

use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::time::timeout;

use crate::network::CallError;
use crate::quorum::{Quorum, refused};
use crate::raft::TypeConfig;
use crate::standing::Voting;
use crate::wire::{AppendResponse, VoteRequest, VoteResponse};

/// A follower accepts no entries while its committed entries that are not applied yet exceed this size. Raft decodes thousands of
/// such entries in advance, whatever their size.
const MAX_UNAPPLIED_BYTES: u64 = 16 << 20;
/// How long entries wait for the follower to apply earlier ones. The leader then sends them again.
const APPLY_LIMIT: Duration = Duration::from_secs(1);

impl Quorum {
    /// Handles entries or a heartbeat from a leader.
    pub(crate) async fn follow(
        &self,
        sent: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResponse, CallError> {
        if !sent.entries.is_empty() {
            // A leader that sends entries is no longer sending a snapshot, so release the snapshot's space.
            self.abandon_snapshot();
            // Rejecting the entries makes this member unavailable, which is better than crashing on a full
            // disk.
            if let Err(full) = self.check_space() {
                self.warn_of_full_disk(&full);
                return Err(CallError::NotDelivered(full.to_string()));
            }
            self.wait_for_small_backlog().await?;
        }
        let ids = sent.prev_log_id.into_iter().chain(sent.entries.iter().map(|entry| entry.log_id));
        self.check_history(&sent.vote, ids)?;
        let last = sent.last_log_id();
        let catches_up =
            last >= sent.leader_commit && last.is_some_and(|last| last.leader_id == sent.vote.leader_id);
        let result = self.inner().raft.append_entries(sent).await.map_err(refused)?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.heard();
        }
        if catches_up && result.is_ok() {
            self.set_voting(Voting::Confirmed);
        }
        Ok(result.into())
    }

    async fn wait_for_small_backlog(&self) -> Result<(), CallError> {
        let inner = self.inner();
        let mut applied = inner.machine.applied();
        let waiting = async {
            loop {
                let index = *applied.borrow_and_update();
                if inner.log.committed_bytes_after(index) <= MAX_UNAPPLIED_BYTES {
                    return;
                }
                // The sender lives in the machine that we hold.
                let _ = applied.changed().await;
            }
        };
        timeout(APPLY_LIMIT, waiting)
            .await
            .map_err(|_| refused("the controller is still applying earlier entries"))
    }

    /// Handles a candidate's request for a vote.
    pub(crate) async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, CallError> {
        let raft = &self.inner().raft;
        // The request does not name the leader that has given up, so it overrides the lease of any leader. That is safe, because
        // reads are confirmed by a majority and not by a lease.
        let mut overridden = None;
        if request.leadership_transfer {
            overridden = Some(raft.with_raft_state(|state| *state.vote_ref()).await.map_err(refused)?);
        }
        Ok(raft.vote(request.overriding(overridden)).await.map_err(refused)?.into())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use aquifer_image::{Command, RemoveObjects};
    use aquifer_runtime::{Random, TaskGroup};
    use aquifer_types::{NodeId, ObjectId};
    use openraft::EntryPayload;
    use openraft::testing::blank_ent;
    use tokio::sync::oneshot;

    use super::*;
    use crate::raft::{Proposal, Vote};
    use crate::samples::at;
    use crate::{Formation, MemoryStorage, QuorumConfig, Router, Storage};

    #[tokio::test(start_paused = true)]
    async fn a_follower_accepts_entries_only_as_fast_as_it_applies_them() {
        let (node, random) = (NodeId(1), Random::seeded(1));
        let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), Formation::Join);
        let network = Router::new(random.clone()).endpoint(node);
        let member = Quorum::start(config, network, &random, &TaskGroup::new()).await.unwrap();
        let (resume, resumed) = oneshot::channel::<()>();
        let stall =
            member.inner().raft.external_state_machine_request(|_| Box::pin(async { drop(resumed.await) }));
        stall.await.unwrap();

        let objects = (0..400_000).map(|id| ObjectId(u64::MAX - id)).collect();
        let large = Proposal::new(Arc::new(Command::from(RemoveObjects { objects })));
        let send = |index: u64| {
            let mut entry = blank_ent::<TypeConfig>(3, 7, index);
            if index > 0 {
                entry.payload = EntryPayload::Normal(large.clone());
            }
            member.follow(AppendEntriesRequest {
                vote: Vote::new_committed(3, 7),
                prev_log_id: index.checked_sub(1).map(at),
                entries: vec![entry],
                leader_commit: Some(at(index)),
            })
        };
        let first_excess = MAX_UNAPPLIED_BYTES / large.encoded().len() as u64 + 1;
        for index in 0..=first_excess {
            send(index).await.unwrap();
        }
        assert!(send(first_excess + 1).await.unwrap_err().to_string().contains("still applying"));
        drop(resume);
        assert!(matches!(send(first_excess + 1).await, Ok(AppendResponse::Success)));
        member.shutdown().await;
    }
}
