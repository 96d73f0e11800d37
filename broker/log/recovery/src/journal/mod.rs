//! The journal: one object for each restore point.
//!
//! ```text
//!   cluster-journal/00000000000000004711.full                        the whole image of point 4711
//!   cluster-journal/00000000000000004802.since-00000000000000004711  what has changed between that image and point 4802
//! ```
//!
//! Every point needs at most two objects, so a replica that receives them in any order can use each point that has arrived.

mod broken;
mod envelope;
mod kept;
mod writer;

use std::collections::BTreeSet;

use aquifer_image::{Image, decode_delta, decode_snapshot};
use aquifer_objects::{Store, StoreError};
use aquifer_options::Secret;
use aquifer_runtime::{Random, blocking};
use aquifer_tier::JOURNAL_FOLDER;
use aquifer_types::LogIndex;
use bytes::Bytes;

pub(crate) use self::broken::{PointHealth, checkable_point, released};
pub use self::writer::writer_of;
pub(crate) use self::writer::{BASE_INTERVAL, Writer};
use crate::error::Result;

/// Points are kept for this long, or for `store.delete.delay.ms` if that is longer, for replicas of the store that lag behind.
pub(crate) const MIN_RETENTION_MS: i64 = 600_000;
/// Larger points are uploaded in parts of this size, without using the budget of the uploads that producers may wait for.
const PART_BYTES: usize = 8 << 20;

/// The name of a point's object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) point: LogIndex,
    /// The point whose whole image this one builds on.
    pub(crate) base: Option<LogIndex>,
}

impl Name {
    pub(crate) fn full(point: LogIndex) -> Self {
        Self { point, base: None }
    }

    fn key(self) -> String {
        let kind = self.base.map_or_else(|| "full".to_owned(), |base| format!("since-{:020}", base.get()));
        format!("{JOURNAL_FOLDER}/{:020}.{kind}", self.point.get())
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let (point, kind) = key.rsplit('/').next()?.split_once('.')?;
        let base = kind.strip_prefix("since-").and_then(|base| base.parse().ok()).map(LogIndex);
        Some(Self { point: LogIndex(point.parse().ok()?), base }).filter(|name| name.key() == key)
    }
}

/// An object of the journal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) name: Name,
    /// When it was written, by the store's clock.
    written_ms: i64,
}

/// The journal in one store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Journal<'a> {
    pub(crate) store: &'a Store,
    pub(crate) secret: Option<&'a Secret>,
}

impl Journal<'_> {
    /// The points from `oldest` on.
    async fn list_from(self, oldest: Option<LogIndex>) -> std::result::Result<Vec<Entry>, StoreError> {
        let start = oldest.map(|point| format!("{JOURNAL_FOLDER}/{:020}", point.get()));
        let listing = self.store.list_after(JOURNAL_FOLDER, start.as_deref()).await?;
        let entries = listing
            .iter()
            .filter_map(|it| Some(Entry { name: Name::parse(&it.key)?, written_ms: it.modified_ms }));
        Ok(entries.collect())
    }

    /// The name of a point, if the journal has it.
    async fn find(self, point: LogIndex) -> std::result::Result<Option<Name>, StoreError> {
        let entries = self.list_from(Some(point)).await?;
        Ok(entries.into_iter().map(|entry| entry.name).rfind(|name| name.point == point))
    }

    /// The image of a point. `cached` keeps the last whole image, which the next call is likely to need.
    pub(crate) async fn load(self, name: Name, cached: &mut Option<(LogIndex, Image)>) -> Result<Image> {
        let full = Name::full(name.base.unwrap_or(name.point));
        let base = match cached.take().filter(|(point, _)| *point == full.point) {
            Some((_, image)) => image,
            None => self.read(full, None).await?,
        };
        *cached = Some((full.point, base.clone()));
        if name == full { Ok(base) } else { self.read(name, Some(base)).await }
    }

    async fn read(self, name: Name, base: Option<Image>) -> Result<Image> {
        let (key, secret) = (name.key(), self.secret.cloned());
        let stored = self.store.get(&key).await?;
        let decoded = blocking(move || {
            let image = envelope::open(&stored, &key, secret.as_ref()).and_then(|bytes| {
                let decoded =
                    base.map_or_else(|| decode_snapshot(&bytes), |base| decode_delta(&bytes, &base));
                decoded.map_err(|error| error.to_string())
            });
            image.map_err(|reason| format!("'{key}' cannot be read: {reason}"))
        });
        Ok(decoded.await??)
    }

    /// Writes an encoded snapshot or delta.
    pub(crate) async fn write(self, name: Name, encoded: Vec<u8>, random: &Random) -> Result<()> {
        let (key, secret, salt) = (name.key(), self.secret.cloned(), random.uuid().into_bytes());
        let sealing = blocking(move || envelope::seal(encoded, &name.key(), secret.as_ref(), salt));
        let mut sealed = Bytes::from(sealing.await?);
        if sealed.len() <= PART_BYTES {
            return Ok(self.store.put_new(&key, vec![sealed]).await?);
        }
        let mut upload = self.store.background_upload(&key, sealed.len() as u64).await?;
        while !sealed.is_empty() {
            upload.write(sealed.split_to(sealed.len().min(PART_BYTES))).await?;
        }
        Ok(upload.finish().await?)
    }

    /// Deletes the points that have expired. `entries` is a listing from before the point `newest` was written.
    async fn prune(
        self,
        entries: &[Entry],
        newest: Name,
        removal_delay_ms: i64,
        image: &Image,
    ) -> std::result::Result<(), StoreError> {
        for name in expired(entries, newest, removal_delay_ms, |point| image.kept_point(point).is_some()) {
            self.store.delete(&name.key()).await?;
        }
        Ok(())
    }
}

/// Checks that `secret` opens the newest restore point that is small enough for every broker to read it.
///
/// # Errors
/// The point cannot be opened, or the store failed.
#[aquifer_runtime::boxed]
pub async fn check_journal_secret(store: &Store, secret: Option<Secret>) -> Result<()> {
    let points = store.list(JOURNAL_FOLDER).await?.into_iter();
    let small = points.filter(|it| it.size <= PART_BYTES as u64 && Name::parse(&it.key).is_some());
    let Some(key) = small.max_by_key(|it| it.modified_ms).map(|it| it.key) else { return Ok(()) };
    let stored = store.get(&key).await?;
    let opened = blocking(move || {
        envelope::open(&stored, &key, secret.as_ref())
            .map_err(|reason| format!("the restore point '{key}' cannot be read: {reason}"))
    });
    Ok(opened.await?.map(drop)?)
}

/// The entries that are older than the retention time, are not kept, and that no remaining point builds on. Later points come first, so
/// that no point outlives its base.
fn expired(
    entries: &[Entry],
    newest: Name,
    removal_delay_ms: i64,
    is_kept: impl Fn(LogIndex) -> bool,
) -> Vec<Name> {
    let Some(last_ms) = entries.iter().map(|entry| entry.written_ms).max() else { return Vec::new() };
    let oldest_ms = last_ms.saturating_sub(removal_delay_ms.max(MIN_RETENTION_MS));
    let stays = |entry: &&Entry| entry.written_ms >= oldest_ms || is_kept(entry.name.point);
    let remaining = entries.iter().filter(stays).map(|entry| entry.name).chain([newest]);
    let needed: BTreeSet<_> = remaining.flat_map(|name| [Some(name.point), name.base]).flatten().collect();
    entries.iter().rev().map(|entry| entry.name).filter(|name| !needed.contains(&name.point)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(point: u64, base: Option<u64>) -> Name {
        Name { point: LogIndex(point), base: base.map(LogIndex) }
    }

    #[test]
    fn only_keys_of_the_journal_are_parsed() {
        for name in [name(7, None), name(u64::MAX, Some(7))] {
            assert_eq!(Name::parse(&name.key()), Some(name));
        }
        for key in ["cluster-journal/7.full", "cluster-journal/00000000000000000007.tmp", "cluster"] {
            assert_eq!(Name::parse(key), None, "{key}");
        }
    }

    #[test]
    fn an_old_base_is_kept_while_a_retained_point_builds_on_it() {
        let minutes = [(name(1, None), 0), (name(2, Some(1)), 1), (name(3, None), 2), (name(4, Some(3)), 3)];
        let recent = [(name(5, Some(3)), 15), (name(6, None), 20)];
        let entries =
            minutes.iter().chain(&recent).map(|&(name, at)| Entry { name, written_ms: at * 60_000 });
        let (entries, newest) = (entries.collect::<Vec<_>>(), name(7, Some(6)));
        assert_eq!(
            expired(&entries, newest, 0, |_| false),
            [name(4, Some(3)), name(2, Some(1)), name(1, None)]
        );
        assert_eq!(expired(&entries, newest, 0, |point| point == LogIndex(2)), [name(4, Some(3))]);
        assert_eq!(expired(&entries, newest, 17 * 60_000, |_| false), [name(2, Some(1)), name(1, None)]);
        assert_eq!(expired(&entries, newest, i64::MAX, |_| false), []);
    }

    #[test]
    fn the_point_of_an_abandoned_restore_expires_although_it_has_the_highest_id() {
        let entries = [(5, 1), (6, 20), (1 << 32, 0)]
            .map(|(id, at)| Entry { name: name(id, None), written_ms: at * 60_000 });
        assert_eq!(expired(&entries, name(7, None), 0, |_| false), [name(1 << 32, None), name(5, None)]);
    }
}
