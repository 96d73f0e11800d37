//! Finds the positions that are beyond the copy in a failover, and limits them.

use std::collections::BTreeMap;

use aquifer_groups::{GroupKind, ListedGroup};
use aquifer_image::{LinkState, Topic};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::positions::{Group, Positions};
use super::{LinkedGroups, has_members};
use crate::{Key, Result};

/// The commits of these groups share their writes.
const CONCURRENT_GROUPS: usize = 256;

/// A position of a group that is beyond the copy.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) group: String,
    pub(crate) key: Key,
    pub(crate) offset: i64,
    /// Whether a running consumer of this cluster may have the position.
    pub(crate) consumes_here: bool,
}

impl LinkedGroups {
    /// The positions of this broker's groups that are beyond `ends`. With `starts`, all positions are limited to their logs.
    pub(crate) async fn positions_beyond(
        &self,
        ends: &BTreeMap<Key, i64>,
        starts: Option<&BTreeMap<Key, i64>>,
    ) -> Result<Vec<Position>> {
        drop(self.table.copies.write().await);
        let groups = self.local_groups().await?;
        let steps: Vec<_> =
            groups.values().map(|group| Box::pin(self.group_beyond(group, ends, starts))).collect();
        stream::iter(steps).buffered(CONCURRENT_GROUPS).try_concat().await
    }

    async fn group_beyond(
        &self,
        local: &ListedGroup,
        ends: &BTreeMap<Key, i64>,
        starts: Option<&BTreeMap<Key, i64>>,
    ) -> Result<Vec<Position>> {
        let group = Group { groups: self, id: &local.group_id, is_share: local.kind == GroupKind::Share };
        let (ours, image) = (group.here().await?, self.context.broker.image());
        let consumes_here = has_members(local) || !self.group_follows(group.id);
        let (mut found, mut limited) = (Vec::new(), Positions::new());
        for (place, (offset, metadata)) in &ours {
            let key = image.topic_by_name(&place.topic).map(|topic| (topic.id, place.partition));
            let Some((&key, &end)) = key.and_then(|key| ends.get_key_value(&key)) else { continue };
            if *offset > end {
                found.push(Position { group: group.id.to_owned(), key, offset: *offset, consumes_here });
            }
            // The deletion of processed records is copied sooner than the position, and a reset could skip the remaining ones.
            let start = starts.and_then(|starts| starts.get(&key)).filter(|_| !consumes_here).unwrap_or(&0);
            let next = end.min(*offset.max(start));
            limited.extend((next != *offset).then(|| (place.clone(), (next, metadata.clone()))));
        }
        // The state of a share group can be replaced only while it has no members.
        if starts.is_some() && !limited.is_empty() && !(group.is_share && has_members(local)) {
            // A late request must not take back the progress that a group has made since the failover.
            let image = self.context.broker.current_image().await?;
            let state = |topic: &str| image.topic_by_name(topic).and_then(Topic::link_state);
            limited.retain(|place, _| state(&place.topic) == Some(LinkState::FailingOver));
            group.commit_here(limited, (!group.is_share).then_some(&ours)).await?;
        }
        Ok(found)
    }
}
