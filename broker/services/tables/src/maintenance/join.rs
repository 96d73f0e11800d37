//! Joins small data files, and merges manifests.
//!
//! A manifest has the files of one day, and each commit adds one. It is *open* until it has [`FULL_MANIFEST`] files. The open manifests
//! of a day are merged when there are many, and once more after the day has ended. A full one is never read again, so the work does
//! not grow with the table.

use std::collections::BTreeMap;

use aquifer_iceberg::{DataFileWriter, Day, Manifest, ManifestEntry, Operation};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use crate::error::Result;
use crate::folder::{self, CONCURRENT_REQUESTS};
use crate::turn::{Draft, Turn, Version, WORK_LIMIT};
use crate::upload::{DataFile, FILE_BYTES};

const FULL_MANIFEST: usize = 128;
/// The open manifests at which a day is merged.
const MANIFESTS_PER_MERGE: usize = 10;
/// A past day without new files for this long has ended.
const QUIET_MS: i64 = 600_000;
/// A join makes each of its files at least this much larger, which limits how often a row is rewritten.
const GROWTH: u64 = 4;

pub(super) async fn run(turn: &Turn<'_>, version: &mut Version) -> Result<()> {
    let mut days: BTreeMap<Option<Day>, Vec<&Manifest>> = BTreeMap::new();
    for manifest in version.manifests.iter().filter(|manifest| manifest.files() < FULL_MANIFEST) {
        days.entry(manifest.day).or_default().push(manifest);
    }
    let (deadline, mut draft) = (Instant::now() + WORK_LIMIT, None);
    for (day, manifests) in days {
        let has_ended = manifests.len() > 1 && has_ended(turn, version, day, &manifests);
        if (has_ended || manifests.len() >= MANIFESTS_PER_MERGE) && Instant::now() < deadline {
            merge(draft.get_or_insert_with(|| turn.draft(version)), day, &manifests, has_ended, deadline)
                .await?;
        }
    }
    match draft {
        Some(draft) => draft.commit(Some(Operation::Replace), version).await,
        None => Ok(()),
    }
}

fn has_ended(turn: &Turn<'_>, version: &Version, day: Option<Day>, manifests: &[&Manifest]) -> bool {
    let quiet_since_ms = turn.now_ms() - QUIET_MS;
    let newest = manifests.iter().map(|manifest| manifest.sequence_number()).max();
    let snapshot =
        version.metadata.snapshots().iter().find(|snapshot| Some(snapshot.sequence_number) == newest);
    day.is_some_and(|day| day.end_ms() < quiet_since_ms)
        && snapshot.is_none_or(|snapshot| snapshot.timestamp_ms < quiet_since_ms)
}

/// Replaces the open manifests of a day, and joins as many of their small files as the time allows.
async fn merge(
    draft: &mut Draft<'_>,
    day: Option<Day>,
    manifests: &[&Manifest],
    has_ended: bool,
    deadline: Instant,
) -> Result<()> {
    let small_bytes = draft.turn.broker.parts.options.buffer_bytes() as u64;
    let (mut large, mut small) = (Vec::new(), BTreeMap::<i32, Vec<ManifestEntry>>::new());
    for manifest in manifests {
        for file in draft.turn.folder.read_entries(manifest).await? {
            match folder::schema_of(&file.path) {
                Some(schema) if file.metrics.bytes < small_bytes => {
                    small.entry(schema).or_default().push(file);
                }
                _ => large.push(file),
            }
        }
    }
    let mut remaining = Vec::new();
    for (schema, mut files) in small {
        files.sort_by_key(|file| file.metrics.bytes);
        let count = if has_ended {
            files.len()
        } else {
            worth_joining(&Vec::from_iter(files.iter().map(|file| file.metrics.bytes)))
        };
        remaining.extend(files.split_off(count));
        // The names begin with the version, so the rows stay in the order of their commits.
        files.sort_by(|one, other| one.path.cmp(&other.path));
        for group in groups(&files, FILE_BYTES) {
            if group.len() == 1 || Instant::now() >= deadline {
                remaining.extend_from_slice(group);
                continue;
            }
            let joined = join(draft, schema, group, small_bytes).await?;
            if joined.metrics.bytes < small_bytes { remaining.push(joined) } else { large.push(joined) }
        }
    }

    draft.next.manifests.retain(|other| manifests.iter().all(|merged| merged.path() != other.path()));
    // Small files stay out of a full manifest, where no later join would find them.
    if large.len() + remaining.len() < FULL_MANIFEST {
        large.append(&mut remaining);
    }
    for files in [large, remaining].iter().filter(|files| !files.is_empty()) {
        draft.add_manifest(day, files).await?;
    }
    Ok(())
}

/// How many of the smallest files to join. `sizes` is sorted.
fn worth_joining(sizes: &[u64]) -> usize {
    let totals = sizes.iter().scan(0, |total, size| {
        *total += size;
        Some(*total)
    });
    let grows_enough = sizes.iter().zip(totals).map(|(largest, total)| total >= GROWTH * largest);
    grows_enough.zip(1..).filter(|(is_enough, _)| *is_enough).last().map_or(0, |(_, count)| count)
}

/// Divides files into consecutive groups of at most `bytes`, or of one file.
fn groups(mut files: &[ManifestEntry], bytes: u64) -> Vec<&[ManifestEntry]> {
    let mut groups = Vec::new();
    while !files.is_empty() {
        let (mut count, mut total) = (1, files[0].metrics.bytes);
        while let Some(next) = files.get(count).filter(|next| total + next.metrics.bytes <= bytes) {
            (count, total) = (count + 1, total + next.metrics.bytes);
        }
        groups.extend(files.split_off(..count));
    }
    groups
}

async fn join(
    draft: &mut Draft<'_>,
    schema: i32,
    files: &[ManifestEntry],
    row_group_bytes: u64,
) -> Result<ManifestEntry> {
    let (folder, mut joined) = (&draft.turn.folder, None::<DataFile>);
    for group in groups(files, row_group_bytes) {
        if let Some(joined) = &mut joined {
            joined.send().await?;
        }
        let reads: Vec<_> = group.iter().map(|file| folder.read_data(file)).collect();
        let contents: Vec<_> = stream::iter(reads).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let damaged = |error| {
            folder::damaged(
                format!("{}, or one of the next {} files", group[0].path, group.len() - 1),
                &error,
            )
        };
        let joined = match &mut joined {
            Some(joined) => joined,
            none => none.insert(DataFile::new(
                draft,
                DataFileWriter::like(contents[0].clone()).map_err(damaged)?,
                schema,
            )),
        };
        joined.writer.copy(&contents).map_err(damaged)?;
    }
    let joined = joined.expect("a group has files").finish(draft).await?;
    // The inputs are about to leave the table, so a file that was replaced or read wrongly must not go unnoticed.
    if joined.metrics.rows != files.iter().map(|file| file.metrics.rows).sum::<u64>() {
        return Err(format!(
            "{} and the files after it have other rows than their manifests state",
            files[0].path
        )
        .into());
    }
    files.iter().for_each(|file| draft.change.remove_file(file));
    Ok(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_joined_only_if_it_grows_fourfold() {
        assert_eq!(worth_joining(&[1, 1, 1]), 0);
        assert_eq!(worth_joining(&[1, 1, 1, 1, 10, 500]), 4);
        assert_eq!(worth_joining(&[5, 5, 5, 5, 10, 500]), 4);
        assert_eq!(worth_joining(&[5, 5, 5, 5, 10, 10, 500]), 6);
    }
}
