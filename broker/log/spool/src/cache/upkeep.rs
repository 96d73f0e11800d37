//! Keeps the cache within its limit, and deletes the files of unreferenced objects.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_disk::Urgency;
use aquifer_image::{Image, Level};
use aquifer_runtime::OnEnd;
use aquifer_sizing::cache_room_bytes;
use aquifer_types::ObjectId;
use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use super::directory::or_empty;
use super::entries::Name;
use super::{CacheStatus, DiskCache, WRITERS, urgent_if};
use crate::{SpoolFiles, SpoolParts};

const ROUND: Duration = Duration::from_millis(500);
/// A round compares this many of the newest files with the metadata, and as many of the others.
const FILES_PER_ROUND: usize = 1_000;
/// The interval between two listings, which find the files that were deleted by hand or could not be deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(120);
/// Writes wait for a listing, so a large cache is listed rarely.
const LISTING_INTERVAL_PER_FILE: Duration = Duration::from_millis(100);
/// After this time, the deletions of a round are urgent.
const PATIENT_DELETIONS: Duration = Duration::from_secs(10);
/// The same applies if the spool has grown by this much, which excerpts alone do not cause.
const SPOOL_GROWTH: u64 = 64 << 20;
/// How long a stopping broker writes the objects that are still in memory.
const STOP_LIMIT: Duration = Duration::from_secs(2);

impl DiskCache {
    /// Starts the tasks. They end with their group.
    pub(crate) fn start(&self, parts: &SpoolParts) {
        let handles = || (self.clone(), parts.metadata.clone(), parts.tasks.stopping().clone());
        let ((cache, metadata, stopping), spool) = (handles(), parts.files.clone());
        parts.tasks.spawn("cache-upkeep", OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(cache.keep_up(&metadata, spool.as_ref())).await;
            Ok::<_, Infallible>(())
        });
        let (cache, metadata, stopping) = handles();
        parts.tasks.spawn("cache-writer", OnEnd::StopGroup, async move {
            let write = async || {
                loop {
                    let is_stopping = stopping.is_cancelled();
                    match cache.write_next(&metadata.image(), is_stopping).await {
                        true => {}
                        false if is_stopping => return,
                        false => {
                            _ = stopping.run_until_cancelled(timeout(ROUND, cache.0.pushed.notified())).await;
                        }
                    }
                }
            };
            let limit = async {
                stopping.cancelled().await;
                sleep_until(Instant::now() + STOP_LIMIT).await;
            };
            tokio::select! {
                biased;
                _ = join_all((0..WRITERS).map(|_| write())) => {}
                () = limit => {}
            }
            Ok::<_, Infallible>(())
        });
    }

    /// Whether the option and the feature level allow a cache.
    pub fn is_enabled(&self, image: &Image) -> bool {
        // An earlier release, to which the cluster can still be rolled back, would neither erase nor evict the files.
        image.level() >= Level::FULL_ERASURE && self.0.limits.size_bytes != Some(0)
    }

    /// Durably deletes all files that belong to no referenced object.
    ///
    /// # Errors
    /// Some files may remain.
    pub async fn scrub(&self, metadata: &MetadataClient) -> io::Result<()> {
        self.discard_unneeded(metadata, ObjectId(0), usize::MAX);
        for name in self.compare_with_listing().await? {
            or_empty(self.0.files.remove(&name.to_string(), Urgency::Urgent).await)?;
        }
        or_empty(self.0.files.sync().await)
    }

    async fn keep_up(&self, metadata: &MetadataClient, spool: Option<&SpoolFiles>) {
        let mut from = self.discard_unneeded(metadata, ObjectId(0), usize::MAX);
        let mut was_enabled = None;
        let (mut listed, spooled) = (Instant::now(), || spool.map_or(0, SpoolFiles::bytes_taken_from_cache));
        loop {
            let (began, spool_used) = (Instant::now(), spooled());
            from = self.discard_unneeded(metadata, from, FILES_PER_ROUND);
            self.expire_holds();
            let is_short_of_space =
                self.resize(&metadata.image(), spool.map_or(0, SpoolFiles::limit_bytes), spool_used).await;
            let CacheStatus { bytes, limit_bytes, .. } = self.status();
            if was_enabled.replace(limit_bytes > 0) != Some(limit_bytes > 0) {
                match limit_bytes {
                    0 => info!(
                        "the disk cache is not in use; it needs cache.disk.bytes above 0, aquifer.version 12 and free space"
                    ),
                    _ => info!(bytes, limit_bytes, "the disk cache is in use"),
                }
            }
            let files = self.state().entries.files.len() as u32;
            if listed.elapsed() >= LISTING_INTERVAL + files * LISTING_INTERVAL_PER_FILE {
                listed = began;
                let unknown = self.compare_with_listing().await.inspect_err(|error| self.warn(error));
                self.state().entries.garbage.extend(unknown.unwrap_or_default());
            }
            // Files that wait for their deletion would count as used space, and the next round would evict more.
            while let Some(name) = self.next_garbage() {
                let is_late = began.elapsed() > PATIENT_DELETIONS || spooled() > spool_used + SPOOL_GROWTH;
                let urgency = urgent_if(is_short_of_space || is_late);
                if let Err(error) = or_empty(self.0.files.remove(&name.to_string(), urgency).await) {
                    self.warn(&error);
                }
            }
            sleep_until(began + ROUND).await;
        }
    }

    /// The newest file comes first, so that many outdated files cannot delay the evictions.
    fn next_garbage(&self) -> Option<Name> {
        self.state().entries.garbage.pop_last()
    }

    /// Examines the newest files, and `count` files beginning with `from`. Returns where to continue.
    fn discard_unneeded(&self, metadata: &MetadataClient, from: ObjectId, count: usize) -> ObjectId {
        // The image is taken second, so that it has the commit of each file with a final name.
        let (entries, image) = (&mut self.state().entries, metadata.image());
        let mut next = entries.files.range(from..);
        let examined = entries.files.iter().rev().take(FILES_PER_ROUND).chain(next.by_ref().take(count));
        let unneeded: Vec<_> =
            examined.map(|(_, (name, _))| *name).filter(|name| !entries.is_needed(&image, *name)).collect();
        let next = next.next().map_or(ObjectId(0), |(object, _)| *object);
        for name in unneeded {
            entries.discard(name);
        }
        next
    }

    /// Applies the limit that the spool and the free space leave. Returns whether the free space is well below its target.
    async fn resize(&self, image: &Image, spool_size: u64, spool_used: u64) -> bool {
        let size = if self.is_enabled(image) { self.0.limits.size_bytes.unwrap_or(spool_size) } else { 0 };
        let available = if size == 0 { Ok(0) } else { self.0.files.available().await };
        let Ok(available) = available.inspect_err(|error| self.warn(error)) else { return false };
        let mut state = self.state();
        let (used, room) = (state.entries.file_bytes, cache_room_bytes(available + state.entries.file_bytes));
        let limit = size.min(size.max(spool_size).saturating_sub(spool_used)).min(room);
        state.status.limit_bytes = limit;
        state.entries.evict(limit);
        used.saturating_sub(room) > available / 4
    }

    /// Forgets the files that no longer exist, and returns those that have no entry.
    async fn compare_with_listing(&self) -> io::Result<Vec<Name>> {
        // A write or a rename could hide a file from the listing.
        let _all_writers = self.0.writing.acquire_many(WRITERS).await;
        let listed = or_empty(self.0.files.list().await)?;
        let listed: BTreeSet<_> = listed.iter().filter_map(|file| Name::parse(&file.name)).collect();
        let entries = &mut self.state().entries;
        let gone = entries.files.values().filter(|(name, length)| *length > 0 && !listed.contains(name));
        for (name, _) in gone.copied().collect::<Vec<_>>() {
            entries.take(name);
        }
        Ok(listed.into_iter().filter(|name| !entries.contains(*name)).collect())
    }
}
