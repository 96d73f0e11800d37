//! Classic, consumer, share and streams groups: listing, describing and deleting them, and their offsets.

mod assignment;
mod describe;
mod lag;
mod offsets;
mod share;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use aquifer_runtime::boxed;
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;

pub use self::assignment::Assignment;
pub use self::lag::{GroupLag, PartitionLag, TotalLag};
pub use self::offsets::{Committed, GroupOffsets};
use crate::client::Client;
use crate::error::{ClientError, accepted};

/// The protocol by which the members of a group coordinate. Kafka calls it the group type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupKind {
    /// JoinGroup and SyncGroup. A group that only stores offsets is classic too.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

impl GroupKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// Kafka's name of the group type, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

impl fmt::Display for GroupKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for GroupKind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(text));
        found.ok_or("expected classic, consumer, share or streams")
    }
}

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    /// The group id.
    pub id: String,
    /// `None` for a kind that this client does not know.
    pub kind: Option<GroupKind>,
    /// `consumer` for consumers, `connect` for Kafka Connect, and so on.
    pub protocol_type: String,
    /// The state, such as `Stable` or `Empty`. Old brokers do not report it.
    pub state: Option<String>,
}

/// A group with its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group id.
    pub id: String,
    /// Its protocol.
    pub kind: GroupKind,
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The assignor, such as `range`. Empty if the broker does not report one.
    pub assignor: String,
    /// Rises when the members, their subscriptions or their topics change. Classic groups have no epochs.
    pub group_epoch: Option<i32>,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: Option<i32>,
    /// Sorted by client id and member id.
    pub members: Vec<Member>,
    /// For each input topic of a streams group, the subtopology that reads it.
    pub subtopologies: BTreeMap<String, String>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// Its `client.id`.
    pub client_id: String,
    /// Its address.
    pub host: String,
    /// The assignment epoch that the member has reached. Members of classic groups have none.
    pub epoch: Option<i32>,
    /// Whether it uses the classic protocol. A consumer group has such members during a migration.
    pub is_classic: bool,
    /// The current assignment.
    pub assignment: Assignment,
    /// The assignment that the member is moving to. Only consumer and streams groups report it.
    pub target: Option<Assignment>,
}

impl Client {
    /// All groups, sorted by id.
    ///
    /// # Errors
    /// A broker does not list its groups.
    #[boxed]
    pub async fn groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let request = ListGroupsRequest::default();
        self.with_retries(|| async {
            let mut groups = Vec::new();
            for (node, answer) in self.each(&request).await? {
                let answer = answer?;
                accepted(format_args!("groups of node {node}"), answer.error_code, None)?;
                groups.extend(answer.groups.iter().map(|group| ListedGroup {
                    id: group.group_id.to_string(),
                    kind: listed_kind(&group.group_type),
                    protocol_type: group.protocol_type.to_string(),
                    state: Some(group.group_state.to_string()).filter(|state| !state.is_empty()),
                }));
            }
            groups.sort();
            // A group that moves between two responses is in both.
            groups.dedup_by(|one, other| one.id == other.id);
            Ok(groups)
        })
        .await
    }

    /// Deletes a group of any kind, with its offsets.
    ///
    /// # Errors
    /// The group does not exist, or has members.
    #[boxed]
    pub async fn delete_group(&self, id: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(id)]);
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(id).await?, &request).await?;
            accepted(about(id), only(id, answer.results)?.error_code, None)
        })
        .await
    }
}

/// A broker that reports no group type has only classic groups.
fn listed_kind(group_type: &str) -> Option<GroupKind> {
    if group_type.is_empty() { Some(GroupKind::Classic) } else { group_type.parse().ok() }
}

/// The entry of a response to a request for one group.
fn only<T>(group: &str, entries: Vec<T>) -> Result<T, ClientError> {
    entries.into_iter().next().ok_or_else(|| ClientError::Missing(about(group)))
}

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

fn about(group: &str) -> String {
    format!("group '{group}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_group_types_are_read_from_old_and_new_brokers() {
        assert_eq!(listed_kind(""), Some(GroupKind::Classic));
        assert_eq!(listed_kind("Share"), Some(GroupKind::Share));
        assert_eq!(listed_kind("streams"), Some(GroupKind::Streams));
        assert_eq!(listed_kind("future"), None);
    }
}
