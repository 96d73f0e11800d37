//! Drops the rows that are older than `table.retention.ms`. Their files are deleted when the history no longer needs them.

use aquifer_iceberg::{Manifest, ManifestEntry, Operation};
use tokio::time::Instant;

use crate::error::Result;
use crate::turn::{Turn, Version, WORK_LIMIT};

pub(super) async fn run(turn: &Turn<'_>, version: &mut Version, checks_unpartitioned: bool) -> Result<()> {
    let Some(retention_ms) = turn.settings.retention_ms else { return Ok(()) };
    let oldest_ms = turn.broker.parts.clock.expiry_ms().saturating_sub(retention_ms);
    let may_expire =
        |manifest: &&Manifest| manifest.day.map_or(checks_unpartitioned, |day| day.end_ms() <= oldest_ms);
    let has_expired = |file: &ManifestEntry| {
        version.metadata.newest_timestamp_ms(file).is_some_and(|newest_ms| newest_ms < oldest_ms)
    };

    let (deadline, mut draft) = (Instant::now() + WORK_LIMIT, None);
    for manifest in version.manifests.iter().filter(may_expire) {
        let (expired, kept): (Vec<_>, Vec<_>) =
            turn.folder.read_entries(manifest).await?.into_iter().partition(has_expired);
        if expired.is_empty() {
            continue;
        }
        let draft = draft.get_or_insert_with(|| turn.draft(version));
        draft.next.manifests.retain(|other| other.path() != manifest.path());
        expired.iter().for_each(|file| draft.change.remove_file(file));
        if !kept.is_empty() {
            draft.add_manifest(manifest.day, &kept).await?;
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    match draft {
        Some(draft) => draft.commit(Some(Operation::Delete), version).await,
        None => Ok(()),
    }
}
