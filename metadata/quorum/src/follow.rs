//! Following a leader: its entries and its heartbeats.

use std::pin::pin;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::oneshot;

use crate::network::CallError;
use crate::quorum::{Quorum, refused};
use crate::raft::{LogId, TypeConfig, Vote};
use crate::standing::Voting;

impl Quorum {
    /// Handles entries or a heartbeat from a leader.
    pub(crate) async fn follow(
        &self,
        sent: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, CallError> {
        if !sent.entries.is_empty() {
            // A leader that sends entries is no longer sending a snapshot, so release the snapshot's space.
            self.abandon_snapshot();
            // Rejecting the entries makes this member unavailable, which is better than crashing on a full
            // disk.
            if let Err(full) = self.check_space() {
                self.warn_of_full_disk(&full);
                return Err(CallError::NotDelivered(full.to_string()));
            }
        }
        let (vote, matching, is_heartbeat) = (sent.vote, sent.prev_log_id, sent.entries.is_empty());
        let mut ids = matching.into_iter().chain(sent.entries.iter().map(|entry| entry.log_id));
        self.check_history(&vote, ids.clone())?;
        let last = ids.next_back();
        let catches_up =
            last >= sent.leader_commit && last.is_some_and(|last| last.leader_id == vote.leader_id);
        let mut answer = pin!(self.inner().raft.append_entries(sent));
        let answer = tokio::select! {
            // Raft must receive the request before the check below queries its state.
            biased;
            answer = &mut answer => answer.map_err(refused)?,
            true = self.has(vote, matching), if is_heartbeat => AppendEntriesResponse::Success,
        };
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.heard();
        }
        if catches_up && matches!(answer, AppendEntriesResponse::Success) {
            self.set_voting(Voting::Confirmed);
        }
        Ok(answer)
    }

    /// Whether this member follows the leader of `vote`, and has its log up to `matching` on its disk.
    ///
    /// Raft responds to a heartbeat only after syncing all accepted entries, even those after the heartbeat's
    /// position. With a slow disk, that delay would cost the leader its majority, and it would reject
    /// proposals.
    async fn has(&self, vote: Vote, matching: Option<LogId>) -> bool {
        let raft = &self.inner().raft;
        let (tell, told) = oneshot::channel();
        let asked = raft.external_request(move |state| {
            // Raft's own answer may have come first.
            let _ = tell.send(*state.vote_ref() == vote);
        });
        let follows = asked.await.is_ok() && told.await.unwrap_or(false);
        let synced = raft.watch_log_progress().get();
        follows && synced.is_some_and(|synced| synced.vote == vote && synced.last_log_id >= matching)
    }
}
