//! Deletes the files that no version of the history needs.
//!
//! ```text
//!   oldest published version ────────> horizon ────────────────────────> current version
//!   the previous horizon               was current when the history began, and is not after the oldest snapshot
//! ```
//!
//! A file never returns to a table. A version from the horizon on therefore needs only the files of the horizon, and files that were
//! written for later versions. The latter include those of commits that are still undecided, so no deletion depends on a clock for its
//! safety. The candidates are the files of the previous horizon and those written since, so the work does not grow with the table.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_iceberg::{Manifest, TableMetadata};

use crate::error::{Result, TableError};
use crate::folder::{self, Folder, Published, VERSIONS_PER_SUBFOLDER};
use crate::turn::{Turn, Version};

/// An upload that began this long ago was abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The files that a version names directly.
#[derive(Default)]
struct Listed {
    manifest_list: Option<String>,
    manifests: Vec<Manifest>,
}

pub(super) async fn run(turn: &Turn<'_>, version: &Version) -> Result<()> {
    turn.write_hint(version).await?;
    let published = turn.folder.published_versions().await?;
    if let (Some(oldest), Some(horizon)) =
        (published.first(), horizon(&published, version, turn.history_start_ms()))
        && oldest.number < horizon
    {
        delete_between(&turn.folder, oldest.number, horizon).await?;
        // The oldest version goes last, because a sweep that is interrupted begins with it again.
        let outdated =
            published.iter().filter(|it| it.number < horizon).map(|it| turn.folder.published_key(it.number));
        turn.folder.delete(outdated.skip(1).collect()).await?;
        turn.folder.delete(vec![turn.folder.published_key(oldest.number)]).await?;
    }
    // The store lists these for the whole warehouse, so one table's owner removes them for all.
    let is_first_table = turn.broker.image().tables().next().is_some_and(|(topic, _)| topic == turn.topic);
    if is_first_table {
        turn.folder.store.sweep(ABANDONED_AFTER, folder::is_of_a_table).await?;
    }
    Ok(())
}

fn horizon(published: &[Published], version: &Version, history_start_ms: i64) -> Option<u64> {
    let last_with_oldest_snapshot =
        version.metadata.snapshots().get(1).map_or(version.number(), |second| second.sequence_number - 1);
    let allowed = version.progress.first_own_version..=last_with_oldest_snapshot;
    published
        .iter()
        .rfind(|it| it.at_ms <= history_start_ms && allowed.contains(&it.number))
        .map(|it| it.number)
}

async fn delete_between(folder: &Folder, previous: u64, horizon: u64) -> Result<()> {
    let new = listed(folder, horizon).await?;
    // An interrupted sweep may have deleted some of the old files, and another history may have written the old version.
    let old = unless_damaged(listed(folder, previous).await)?;
    let (mut candidates, mut needed) = (BTreeSet::new(), BTreeSet::from_iter(new.manifest_list.clone()));
    candidates.extend(old.manifest_list.clone());
    for manifest in only_in(&old, &new) {
        candidates
            .extend(unless_damaged(folder.read_entries(manifest).await)?.into_iter().map(|file| file.path));
        candidates.insert(manifest.path().to_owned());
    }
    for manifest in only_in(&new, &old) {
        needed.extend(folder.read_entries(manifest).await?.into_iter().map(|file| file.path));
        needed.insert(manifest.path().to_owned());
    }
    for index in previous / VERSIONS_PER_SUBFOLDER..=horizon / VERSIONS_PER_SUBFOLDER {
        for subfolder in folder.subfolders(index * VERSIONS_PER_SUBFOLDER) {
            let keys = folder.store.list(&subfolder).await?.into_iter().map(|object| object.key);
            candidates
                .extend(keys.filter(|key| is_candidate(key, previous, horizon)).map(|key| folder.url(&key)));
        }
    }

    let unused = candidates.difference(&needed).filter_map(|url| folder.key(url)).map(str::to_owned);
    let (data, mut others): (Vec<_>, Vec<_>) = unused.partition(|key| folder::schema_of(key).is_some());
    let emptied = data
        .iter()
        .chain(&others)
        .filter_map(|key| folder::version_of(key))
        .map(|it| it / VERSIONS_PER_SUBFOLDER);
    let emptied: BTreeSet<_> = emptied.filter(|index| *index < horizon / VERSIONS_PER_SUBFOLDER).collect();
    // A file is deleted before the file that names it, so that the next sweep still finds what this one has missed.
    let old_list = old.manifest_list.as_deref().and_then(|url| folder.key(url));
    let last = others.extract_if(.., |key| Some(key.as_str()) == old_list).collect();
    for keys in [data, others, last] {
        folder.delete(keys).await?;
    }
    for subfolder in emptied.into_iter().flat_map(|index| folder.subfolders(index * VERSIONS_PER_SUBFOLDER)) {
        folder.store.remove_empty_folder(&subfolder).await?;
    }
    Ok(())
}

fn is_candidate(key: &str, previous: u64, horizon: u64) -> bool {
    let Some(version) = folder::version_of(key) else { return false };
    if folder::is_metadata_file(key) { version < horizon } else { previous < version && version <= horizon }
}

async fn listed(folder: &Folder, version: u64) -> Result<Listed> {
    let key = folder.published_key(version);
    let metadata = TableMetadata::decode(&folder.read(&key).await?)
        .map_err(|error| folder::damaged(folder.url(&key), &error))?;
    let manifest_list = metadata.current_snapshot().map(|snapshot| snapshot.manifest_list.clone());
    Ok(Listed { manifest_list, manifests: folder.read_manifests(&metadata).await? })
}

fn only_in<'a>(one: &'a Listed, other: &Listed) -> Vec<&'a Manifest> {
    let shared: BTreeSet<_> = other.manifests.iter().map(Manifest::path).collect();
    one.manifests.iter().filter(|manifest| !shared.contains(manifest.path())).collect()
}

fn unless_damaged<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(TableError::Damaged { .. }) => Ok(T::default()),
        other => other,
    }
}
