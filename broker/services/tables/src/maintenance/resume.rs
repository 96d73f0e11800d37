//! Ends a pause, after an operator's `aquifer table resume`.
//!
//! The version in the quorum matches the topic, even after a restore. Later versions in the warehouse are from the lost history or from
//! another writer. Readers without the catalog take the highest version, so the quorum's version is published again under a higher number.

use std::collections::BTreeSet;

use aquifer_schemas::SchemaId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tracing::info;

use crate::error::{Result, TableError};
use crate::folder::CONCURRENT_REQUESTS;
use crate::turn::{Turn, Version};

/// The records of the `unusable_schemas` become undecodable rows from now on.
pub(crate) async fn resume(turn: &Turn<'_>, unusable_schemas: &BTreeSet<SchemaId>) -> Result<()> {
    let mut version = turn.load().await?;
    let highest = turn.folder.published_versions().await?.last().map_or(0, |published| published.number);
    let has_other_history = highest > version.number() || is_published_differently(turn, &version).await?;
    let mut draft = turn.draft_numbered(&version, highest.max(version.number()) + 1);
    if has_other_history {
        // That history may have deleted files.
        check_files(turn, &version).await?;
        draft.next.metadata.keep_snapshots(1);
        draft.next.progress.first_own_version = draft.number;
    }
    draft.next.progress.accepted_schemas.extend(unusable_schemas.iter().map(SchemaId::to_string));
    draft.commit(None, &mut version).await?;
    info!(topic = &*turn.table.topic_name, version = version.number(), has_other_history, "resumed a table");
    Ok(())
}

/// Also publishes the version if that has not happened yet, so that the numbers have no gap.
async fn is_published_differently(turn: &Turn<'_>, version: &Version) -> Result<bool> {
    if version.id.is_none() {
        return Ok(false);
    }
    match turn.publish(version).await {
        Err(TableError::Foreign(_)) => Ok(true),
        published => published.map(|()| false),
    }
}

async fn check_files(turn: &Turn<'_>, version: &Version) -> Result<()> {
    for manifest in &version.manifests {
        let files = stream::iter(turn.folder.read_entries(manifest).await?);
        let checks = files.map(|file| async move { turn.folder.check_exists(&file.path).await });
        checks.buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
    }
    Ok(())
}
