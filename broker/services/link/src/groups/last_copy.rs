//! Copies the positions of all groups from a primary that no longer accepts commits, before a switch.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::positions::Group;
use super::{LinkedGroups, has_members, is_share};
use crate::Result;

/// More than in a regular round, because neither cluster accepts writes meanwhile.
const CONCURRENT_GROUPS: usize = 64;

impl LinkedGroups {
    /// Handles the groups that this broker coordinates. A group with members here keeps its own positions.
    pub(crate) async fn copy_last_positions(&self) -> Result<()> {
        let listed = self.context.view()?.client.groups().await?;
        let local = self.local_groups().await?;
        let selection = self.context.link(&self.context.broker.image())?.settings.groups.clone();
        let mut copies = Vec::new();
        for source in listed.iter().filter(|it| selection.contains(&it.id) && self.coordinates(&it.id)) {
            let local = local.get(&source.id);
            if local.is_some_and(has_members) {
                continue;
            }
            let group = Group { groups: self, id: &source.id, is_share: is_share(local, Some(source)) };
            copies.push(Box::pin(async move {
                let _lock = self.table.lock(group.id).await;
                group.follow(true).await.map_err(|error| error.about(format_args!("group '{}'", group.id)))
            }));
        }
        stream::iter(copies).buffer_unordered(CONCURRENT_GROUPS).try_collect().await
    }
}
