//! The leader's description of the quorum, for administrative tools.

use std::time::Duration;

use aquifer_image::Supported;
use aquifer_types::{LogIndex, NodeId};
use futures::future::{BoxFuture, join_all};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use serde::{Deserialize, Serialize};

use crate::error::ReadIndexError;
use crate::network::{Peer, Request, Response};
use crate::observers::Observer;
use crate::quorum::Quorum;
use crate::transport::peer;

/// How long the leader may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_millis(800);
/// How long a member may take to tell the leader what it supports.
const MEMBER_LIMIT: Duration = Duration::from_millis(400);

/// What the leader knows of the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Described {
    /// The leader's node id.
    pub leader: NodeId,
    /// Raft's term.
    pub term: u64,
    /// The last entry in its image, which is committed.
    pub applied: LogIndex,
    /// All members, including the leader.
    pub members: Vec<DescribedMember>,
    /// Brokers that are not members and follow the log.
    #[serde(default)]
    pub observers: Vec<Observer>,
}

/// A member of the quorum, as its leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedMember {
    /// Its node.
    pub node: NodeId,
    /// The id of the member's storage.
    pub directory: u32,
    /// Its internal port.
    pub address: String,
    /// Whether it votes, or only follows.
    pub votes: bool,
    /// The last entry that it is known to have in its log; `None` if it never answered this leader.
    pub end: Option<LogIndex>,
    /// For how long it has not answered.
    pub silent: Option<Duration>,
    /// The member's supported features, or `None` if it is unavailable or its release predates features.
    #[serde(default)]
    pub supported: Option<Supported>,
}

impl Quorum {
    /// Requests the members, their replication progress and the observing brokers from the leader.
    ///
    /// # Errors
    /// No leader is known, or it does not answer. Ends within a second.
    pub fn describe(&self) -> BoxFuture<'_, Result<Described, ReadIndexError>> {
        Box::pin(async move {
            let (described, observers) = tokio::join!(self.describe_members(), self.observers());
            described.map(|described| Described { observers, ..described })
        })
    }

    async fn describe_members(&self) -> Result<Described, ReadIndexError> {
        let Some(leader) = self.leader() else {
            return Err(ReadIndexError("the quorum leader is unknown".to_owned()));
        };
        if leader.node == self.node() {
            return self.describe_here().await;
        }
        match self.inner().network.call(&leader, Request::Describe, ANSWER_LIMIT).await {
            Ok(Response::Describe(answer)) => answer,
            Ok(_) => {
                Err(ReadIndexError(format!("node {} returned an unexpected response type", leader.node)))
            }
            Err(error) => Err(ReadIndexError(format!("node {}: {error}", leader.node))),
        }
    }

    pub(crate) async fn describe_here(&self) -> Result<Described, ReadIndexError> {
        let mut described = self.describe_logs()?;
        join_all(described.members.iter_mut().map(|member| self.query_supported_features(member))).await;
        Ok(described)
    }

    async fn query_supported_features(&self, member: &mut DescribedMember) {
        let DescribedMember { node, directory, ref address, .. } = *member;
        if node == self.node() {
            member.supported = Some(Supported::here());
            return;
        }
        let peer = Peer { node, directory, address: address.clone() };
        let answer = self.inner().network.call(&peer, Request::Supported, MEMBER_LIMIT).await;
        member.supported = match answer {
            Ok(Response::Supported(supported)) => Some(supported),
            _ => None,
        };
    }

    fn describe_logs(&self) -> Result<Described, ReadIndexError> {
        let receiver = self.inner().raft.metrics();
        let metrics = receiver.borrow_watched();
        let (Some(heard), Some(matched)) = (&metrics.heartbeat, &metrics.replication) else {
            return Err(ReadIndexError(format!("node {} is not the quorum leader", self.node())));
        };
        let membership = metrics.membership_config.membership();
        let members = membership.nodes().map(|(id, node)| {
            let known = peer(*id, node);
            let (end, silent) = if *id == self.inner().member {
                (metrics.last_log_index, Some(Duration::ZERO))
            } else {
                let end = matched.get(id).copied().flatten().map(|last| last.index);
                (end, heard.get(id).copied().flatten().map(|at| at.elapsed()))
            };
            DescribedMember {
                node: known.node,
                directory: known.directory,
                address: known.address,
                votes: membership.voter_ids().any(|voter| voter == *id),
                end: end.map(LogIndex),
                silent,
                supported: None,
            }
        });
        let mut members: Vec<_> = members.collect();
        members.sort_unstable_by_key(|member| member.node);
        Ok(Described {
            leader: self.node(),
            term: metrics.current_term,
            applied: LogIndex(metrics.last_applied.map_or(0, |last| last.index)),
            members,
            observers: Vec::new(),
        })
    }
}
