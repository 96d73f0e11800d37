//! Copies the positions of all groups from a primary that no longer accepts commits, before a switch.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::positions::Group;
use super::{LinkedGroups, check_kinds, is_share};
use crate::{LinkError, Result};

/// More than in a regular round, because neither cluster accepts writes meanwhile.
const CONCURRENT_GROUPS: usize = 64;

impl LinkedGroups {
    /// Handles the groups that this broker coordinates.
    pub(crate) async fn copy_last_positions(&self) -> Result<()> {
        let listed = self.context.view()?.client.groups().await?;
        let local = self.local_groups().await?;
        let selection = self.context.link(&self.context.broker.image())?.settings.groups.clone();
        let mut copies = Vec::new();
        for source in listed.iter().filter(|it| selection.contains(&it.id) && self.coordinates(&it.id)) {
            let local = local.get(&source.id);
            let about_group = |error: LinkError| error.about(format_args!("group '{}'", source.id));
            check_kinds(local, Some(source)).map_err(about_group)?;
            let group = Group { groups: self, id: &source.id, is_share: is_share(local, Some(source)) };
            copies.push(Box::pin(async move {
                let _lock = self.table.lock(group.id).await;
                group.follow(true).await.map_err(about_group)
            }));
        }
        stream::iter(copies).buffer_unordered(CONCURRENT_GROUPS).try_collect().await
    }
}
