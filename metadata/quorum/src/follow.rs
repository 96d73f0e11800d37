//! Following a leader: its entries and its heartbeats.

use std::pin::pin;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::oneshot;

use crate::network::CallError;
use crate::quorum::{Quorum, refused};
use crate::raft::{LogId, TypeConfig, Vote};

impl Quorum {
    /// Takes what a leader sends: entries, or nothing but its word that it leads.
    pub(crate) async fn follow(
        &self,
        sent: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, CallError> {
        if !sent.entries.is_empty() {
            // Who sends entries sends no snapshot: its room is not needed any more.
            self.abandon_snapshot();
            // Without room for them this member is as good as away; dying of a full disk is worse.
            if let Err(full) = self.check_space() {
                self.tell_full(&full);
                return Err(CallError::NotDelivered(full.to_string()));
            }
        }
        let (vote, matching, is_heartbeat) = (sent.vote, sent.prev_log_id, sent.entries.is_empty());
        let mut answer = pin!(self.inner().raft.append_entries(sent));
        let answer = tokio::select! {
            // Raft hears of it before it is asked below.
            biased;
            answer = &mut answer => answer.map_err(refused)?,
            true = self.has(vote, matching), if is_heartbeat => AppendEntriesResponse::Success,
        };
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.heard();
        }
        Ok(answer)
    }

    /// Whether this member follows the leader of `vote`, and has its log up to `matching` on its disk.
    ///
    /// Raft answers a heartbeat only when all is on the disk that it has taken by then, also entries that came after those which the
    /// heartbeat is about. With a slow disk that is too late: the leader would miss its majority, and refuse proposals.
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
