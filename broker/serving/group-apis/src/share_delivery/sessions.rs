//! Share sessions: the partitions that a member fetches from on this broker.
//!
//! A session ends with its final request, or with the connection that opened it. The member's records are then released.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_image::features::SHARE_VERSION;
use aquifer_server::handler::{ApiError, Call};
use aquifer_shares::{MAX_GROUP_ID_BYTES, SharePartition, Shares};
use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;

use super::PartitionKey;
use super::errors::invalid;

/// The epoch of the request that opens a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// The most partitions in all sessions of a broker together.
const MAX_PARTITIONS: usize = 1_000_000;
/// The most partitions in one session.
const MAX_SESSION_PARTITIONS: usize = 100_000;
/// The length of a UUID, as in Kafka.
const MAX_MEMBER_ID_CHARS: usize = 36;

/// A member of a share group, as its requests name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) group_id: Arc<str>,
    pub(crate) id: Arc<str>,
}

impl Member {
    /// Makes the checks with which both APIs begin.
    pub(crate) fn authorize(call: &Call, group_id: Option<&str>, id: Option<&str>) -> Result<Self, ApiError> {
        if call.image().group_feature(SHARE_VERSION) < 1 {
            let message = "Share groups are disabled. They require aquifer.version 9 and share.version 1 or higher; \
                           raise the levels with `aquifer feature upgrade --all`.";
            return Err(ApiError::new(Code::UnsupportedVersion, message));
        }
        let group_id = group_id.ok_or_else(|| invalid("The request has no group id."))?;
        if group_id.len() > MAX_GROUP_ID_BYTES {
            return Err(invalid(format!("The group id is longer than {MAX_GROUP_ID_BYTES} bytes.")));
        }
        call.allow(Operation::Read, Resource::Group(group_id))?;
        let id = id.filter(|id| (1..=MAX_MEMBER_ID_CHARS).contains(&id.chars().count()));
        let id = id.ok_or_else(|| {
            invalid(format!("The member id must have 1 to {MAX_MEMBER_ID_CHARS} characters."))
        })?;
        Ok(Self { group_id: group_id.into(), id: id.into() })
    }
}

/// One partition of a session.
#[derive(Clone, Debug)]
pub(crate) struct SessionPartition {
    /// `None` until a fetch has opened it.
    pub(crate) share: Option<Arc<SharePartition>>,
    /// The next response must list the partition, because it is new in the session or its last result was an error.
    pub(crate) must_report: bool,
}

#[derive(Debug)]
struct Session {
    connection: u64,
    next_epoch: i32,
    partitions: BTreeMap<PartitionKey, SessionPartition>,
    /// Share partitions that have left the session while the member had records of them.
    forgotten: Vec<Arc<SharePartition>>,
    /// The next fetch begins after this partition, so that all partitions get their turn.
    last_served: Option<PartitionKey>,
}

impl Session {
    fn into_shares(self) -> impl Iterator<Item = Arc<SharePartition>> {
        self.partitions.into_values().filter_map(|partition| partition.share).chain(self.forgotten)
    }

    fn advance(&mut self, epoch: i32) -> Result<(), ApiError> {
        if epoch != self.next_epoch {
            let message = format!("The share session expects epoch {}, not {epoch}.", self.next_epoch);
            return Err(ApiError::new(Code::InvalidShareSessionEpoch, message));
        }
        self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Table {
    sessions: BTreeMap<Member, Session>,
    partitions: usize,
    last_connection: u64,
}

impl Table {
    fn get(&mut self, member: &Member) -> Result<&mut Session, ApiError> {
        let missing =
            || ApiError::new(Code::ShareSessionNotFound, "The member has no share session on this broker.");
        self.sessions.get_mut(member).ok_or_else(missing)
    }

    fn remove(&mut self, member: &Member) -> Option<Session> {
        self.sessions.remove(member).inspect(|session| self.partitions -= session.partitions.len())
    }
}

/// The share sessions of a broker, and the state of its share APIs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ShareSessions {
    pub(crate) shares: Shares,
    table: Arc<Mutex<Table>>,
}

/// Ends the sessions of a connection when it is dropped.
struct Connection {
    id: u64,
    sessions: ShareSessions,
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut table = self.sessions.table.lock();
        let own = table.sessions.iter().filter(|(_, session)| session.connection == self.id);
        let members: Vec<Member> = own.map(|(member, _)| member.clone()).collect();
        let ended: Vec<_> =
            members.iter().filter_map(|member| Some((member, table.remove(member)?))).collect();
        drop(table);
        ended.into_iter().for_each(|(member, session)| self.sessions.release(member, session));
    }
}

impl ShareSessions {
    /// Creates an empty set of sessions.
    pub fn new(shares: Shares) -> Self {
        Self { shares, table: Arc::default() }
    }

    /// The share partitions that the sessions fetch from.
    pub fn shares(&self) -> &Shares {
        &self.shares
    }

    /// The number of open sessions.
    pub fn count(&self) -> usize {
        self.table.lock().sessions.len()
    }

    /// Opens a session, which replaces the member's earlier one. As in Kafka, the member keeps its records.
    pub(crate) fn open(
        &self,
        call: &Call,
        member: &Member,
        partitions: &[PartitionKey],
    ) -> Result<(), ApiError> {
        let connection = call.connection_state(|| {
            let mut table = self.table.lock();
            table.last_connection += 1;
            Connection { id: table.last_connection, sessions: self.clone() }
        });
        let (mut table, limit) = (self.table.lock(), self.shares.options().share.max_share_sessions);
        let earlier = table.remove(member);
        if table.sessions.len() >= limit {
            let message =
                format!("This broker already has {limit} share sessions (group.share.max.share.sessions).");
            return Err(ApiError::new(Code::ShareSessionLimitReached, message));
        }
        let session = Session {
            connection: connection.id,
            next_epoch: 1,
            partitions: BTreeMap::new(),
            forgotten: earlier.into_iter().flat_map(Session::into_shares).collect(),
            last_served: None,
        };
        table.sessions.insert(member.clone(), session);
        drop(table);
        self.change_partitions(member, partitions, &[])
    }

    /// Checks the epoch of a request in an open session. The final epoch is always valid.
    pub(crate) fn advance(&self, member: &Member, epoch: i32) -> Result<(), ApiError> {
        let mut table = self.table.lock();
        let session = table.get(member)?;
        if epoch == FINAL_EPOCH { Ok(()) } else { session.advance(epoch) }
    }

    /// Adds and removes partitions. A session that exceeds a limit is closed.
    pub(crate) fn change_partitions(
        &self,
        member: &Member,
        added: &[PartitionKey],
        removed: &[PartitionKey],
    ) -> Result<(), ApiError> {
        let mut table = self.table.lock();
        let session = table.get(member)?;
        let before = session.partitions.len();
        for key in added.iter().take(MAX_SESSION_PARTITIONS + 1) {
            session.partitions.entry(*key).or_insert(SessionPartition { share: None, must_report: true });
        }
        for share in removed.iter().filter_map(|key| session.partitions.remove(key)?.share) {
            session.forgotten.push(share);
        }
        session.forgotten.sort_unstable_by_key(|share| {
            let id = share.partition().id();
            (id.topic_id, id.index)
        });
        session.forgotten.retain(|share| share.has_locks_of(&member.id));
        session.forgotten.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let after = session.partitions.len();
        table.partitions = table.partitions + after - before;
        if after.max(added.len()) <= MAX_SESSION_PARTITIONS && table.partitions <= MAX_PARTITIONS {
            return Ok(());
        }
        drop(table);
        self.close(member);
        let message = format!(
            "A share session can have {MAX_SESSION_PARTITIONS} partitions, and all sessions of a broker {MAX_PARTITIONS}."
        );
        Err(ApiError::new(Code::ShareSessionLimitReached, message))
    }

    /// The partitions of a session, in the order in which the next fetch serves them.
    pub(crate) fn partitions(&self, member: &Member) -> Vec<(PartitionKey, SessionPartition)> {
        let table = self.table.lock();
        let Some(Session { partitions, last_served, .. }) = table.sessions.get(member) else {
            return Vec::new();
        };
        let later = partitions.range((last_served.map_or(Unbounded, Excluded), Unbounded));
        let in_turn = later.chain(partitions).take(partitions.len());
        in_turn.map(|(key, partition)| (*key, partition.clone())).collect()
    }

    /// Records the outcome of a fetch. If the session has ended meanwhile, the records of that fetch are released.
    pub(crate) fn fetched(
        &self,
        member: &Member,
        partitions: impl Iterator<Item = (PartitionKey, SessionPartition)>,
        last_served: Option<PartitionKey>,
    ) {
        let mut table = self.table.lock();
        let Some(session) = table.sessions.get_mut(member) else {
            let rules = self.shares.rules(&member.group_id);
            let shares = partitions.filter_map(|(_, partition)| partition.share);
            return shares.for_each(|share| share.release(&member.id, &rules));
        };
        session.last_served = last_served.or(session.last_served);
        for (key, partition) in partitions {
            match session.partitions.get_mut(&key) {
                Some(known) => *known = partition,
                None => session.forgotten.extend(partition.share),
            }
        }
    }

    /// Ends a session, and releases the member's records.
    pub(crate) fn close(&self, member: &Member) {
        let session = self.table.lock().remove(member);
        if let Some(session) = session {
            self.release(member, session);
        }
    }

    fn release(&self, member: &Member, session: Session) {
        let rules = self.shares.rules(&member.group_id);
        session.into_shares().for_each(|share| share.release(&member.id, &rules));
    }
}
