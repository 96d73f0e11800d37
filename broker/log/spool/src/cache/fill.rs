//! Takes new objects into the cache. An upload never waits for it: an object that the drive cannot take in time is skipped.

use std::time::Duration;

use aquifer_image::Image;
use aquifer_sizing::CACHE_HOLD_TIME;
use aquifer_types::ObjectId;
use bytes::Bytes;
use tokio::time::{Instant, timeout};

use super::directory::is_absent;
use super::entries::Name;
use super::{DiskCache, State, urgent_if};

/// How long a merge waits for the drive before its objects are skipped.
const MERGE_WAIT: Duration = Duration::from_secs(3);

/// How an object enters the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// An object whose writer cannot wait.
    Upload,
    /// An upload that a merge is likely to replace soon.
    ShortLived,
    /// An object whose writer [waits for the drive](DiskCache::drained).
    Merge,
}

/// An object that is being added. It is discarded unless it is finished.
#[derive(Debug)]
pub struct Filling {
    cache: DiskCache,
    name: Name,
}

impl Filling {
    /// Appends the next bytes of the object.
    pub fn push(&self, parts: impl IntoIterator<Item = Bytes>) {
        let (State { entries, status, .. }, limits) = (&mut *self.cache.state(), self.cache.0.limits);
        let held_bytes = entries.tail_bytes(|tail| tail.held_until.is_some());
        let Some(tail) = entries.tails.get_mut(&self.name) else { return };
        parts.into_iter().for_each(|part| tail.push(part));
        tail.held_until.take_if(|_| held_bytes > limits.hold_bytes);
        if tail.held_until.is_none() && entries.queued_bytes() > limits.queue_bytes {
            entries.discard(self.name);
            status.skipped_objects += 1;
        }
        self.cache.0.pushed.notify_one();
    }

    /// Makes the object readable, once the store has it.
    pub fn finish(self) {
        if let Some(tail) = self.cache.state().entries.tails.get_mut(&self.name) {
            tail.is_complete = true;
        }
        self.cache.0.pushed.notify_one();
    }
}

impl Drop for Filling {
    fn drop(&mut self) {
        let entries = &mut self.cache.state().entries;
        if entries.tails.get(&self.name).is_some_and(|tail| !tail.is_complete) {
            entries.discard(self.name);
        }
    }
}

impl DiskCache {
    /// Begins an object of about `bytes` bytes, unless the cache is too small for it.
    pub fn begin(&self, object: ObjectId, bytes: u64, kind: ObjectKind) -> Option<Filling> {
        let is_held = kind == ObjectKind::ShortLived && bytes <= self.0.limits.hold_bytes;
        let (held_until, mut state) = (is_held.then(|| Instant::now() + CACHE_HOLD_TIME), self.state());
        let limit_bytes = state.status.limit_bytes;
        state.status.skipped_objects += u64::from((1..=bytes).contains(&limit_bytes));
        (bytes < limit_bytes).then(|| Filling {
            cache: self.clone(),
            name: state.entries.begin(object, kind == ObjectKind::Merge, held_until),
        })
    }

    /// Waits while merges are ahead of the drive, so that their objects are not skipped.
    pub async fn drained(&self) {
        let drained = async {
            loop {
                let written = self.0.written.notified();
                if self.state().entries.tail_bytes(|tail| tail.is_merge) <= self.0.limits.queue_bytes / 16 {
                    return;
                }
                written.await;
            }
        };
        if timeout(MERGE_WAIT, drained).await.is_err() {
            let State { entries, status, .. } = &mut *self.state();
            while let Some((&name, _)) = entries.tails.iter().find(|(_, tail)| tail.is_merge) {
                status.skipped_objects += u64::from(entries.discard(name));
            }
        }
    }

    /// Names the complete files, and performs one write. Returns whether there may be more work.
    pub(super) async fn write_next(&self, image: &Image, is_stopping: bool) -> bool {
        let _turn = self.0.writing.acquire().await;
        self.name_files(image).await;
        let (next, queued_bytes) = {
            let entries = &mut self.state().entries;
            (entries.begin_write(), entries.queued_bytes())
        };
        let Some((name, range, parts)) = next else { return self.release_held(is_stopping) };
        // Another file may be ready too.
        self.0.pushed.notify_one();
        let urgency = urgent_if(is_stopping || queued_bytes > self.0.limits.queue_bytes / 3);
        match self.0.files.append(&name.to_string(), range.start, parts, urgency).await {
            Ok(()) => {
                let State { entries, status, .. } = &mut *self.state();
                status.written_bytes += range.end - range.start;
                entries.written(name, &range);
                entries.evict(status.limit_bytes);
            }
            // The file was evicted, or the operator has deleted it.
            Err(error) if is_absent(&error) && range.start > 0 => _ = self.state().entries.discard(name),
            Err(error) => {
                self.warn(&error);
                let State { entries, status, .. } = &mut *self.state();
                status.skipped_objects += u64::from(entries.discard(name));
            }
        }
        self.0.written.notify_waiters();
        true
    }

    /// Queues one upload that has not been merged in time, once the queue is empty. All of them together would overflow it.
    fn release_held(&self, is_stopping: bool) -> bool {
        let is_due = |until: &mut Instant| is_stopping || *until <= Instant::now();
        let tails = &mut self.state().entries.tails;
        !tails.values().any(|tail| tail.is_busy)
            && tails.values_mut().any(|tail| tail.held_until.take_if(is_due).is_some())
    }

    /// Gives the complete files of committed objects the names under which the next process accepts them.
    async fn name_files(&self, image: &Image) {
        let renames = self.state().entries.begin_renames(image);
        for (from, to) in renames {
            let renamed = self.0.files.rename(&from.to_string(), &to.to_string()).await;
            let entries = &mut self.state().entries;
            match (renamed, entries.take(from)) {
                (Ok(()), Some(length)) => entries.insert(to, length),
                _ => entries.garbage.extend([from, to]),
            }
        }
    }
}
