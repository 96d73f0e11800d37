//! The files of the cache in memory, for tests and the simulation.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use aquifer_disk::{FileEntry, Urgency};
use aquifer_runtime::boxed;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::CacheFiles;

/// A directory that outlives the processes that use it.
#[derive(Debug, Default)]
pub struct SimulatedCache(Mutex<SimulatedCacheState>);

/// The content and the faults of a [`SimulatedCache`].
#[derive(Clone, Debug, Default)]
pub struct SimulatedCacheState {
    /// The content of each file.
    pub files: BTreeMap<String, Vec<u8>>,
    /// The files that were deleted since the last sync. A power cut can bring them back.
    pub unsynced_deletions: BTreeMap<String, Vec<u8>>,
    /// Whether a sync has no effect.
    pub ignores_syncs: bool,
    /// The duration of each operation.
    pub latency: Duration,
    /// Whether all operations fail.
    pub is_failing: bool,
    /// Whether the file system has no free space.
    pub is_full: bool,
}

impl SimulatedCache {
    /// Gives access to the files and the faults.
    pub fn state(&self) -> MutexGuard<'_, SimulatedCacheState> {
        self.0.lock()
    }

    async fn after_latency(&self) -> io::Result<MutexGuard<'_, SimulatedCacheState>> {
        let latency = self.state().latency;
        tokio::time::sleep(latency).await;
        Some(self.state())
            .filter(|state| !state.is_failing)
            .ok_or_else(|| io::Error::other("simulated I/O error"))
    }
}

#[boxed]
impl CacheFiles for SimulatedCache {
    async fn list(&self) -> io::Result<Vec<FileEntry>> {
        let state = self.after_latency().await?;
        Ok(state
            .files
            .iter()
            .map(|(name, file)| FileEntry { name: name.clone(), length: file.len() as u64 })
            .collect())
    }

    async fn available(&self) -> io::Result<u64> {
        Ok(if self.state().is_full { 0 } else { 1 << 50 })
    }

    async fn append(&self, name: &str, position: u64, parts: Vec<Bytes>, _: Urgency) -> io::Result<()> {
        let mut state = self.after_latency().await?;
        if state.is_full {
            return Err(ErrorKind::StorageFull.into());
        }
        if position == 0 {
            state.files.insert(name.to_owned(), Vec::new());
        }
        let file = state.files.get_mut(name).ok_or(ErrorKind::NotFound)?;
        file.resize(position as usize, 0);
        file.append(&mut parts.concat());
        Ok(())
    }

    async fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let state = self.after_latency().await?;
        let file = state.files.get(name).ok_or(ErrorKind::NotFound)?;
        Ok(Bytes::copy_from_slice(file.get(range.start as usize..range.end as usize).unwrap_or_default()))
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.after_latency().await?;
        let file = state.files.remove(from).ok_or(ErrorKind::NotFound)?;
        state.files.insert(to.to_owned(), file);
        Ok(())
    }

    async fn remove(&self, name: &str, _: Urgency) -> io::Result<()> {
        let mut state = self.after_latency().await?;
        let deleted = state.files.remove_entry(name);
        state.unsynced_deletions.extend(deleted);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        let mut state = self.after_latency().await?;
        if !state.ignores_syncs {
            state.unsynced_deletions.clear();
        }
        Ok(())
    }
}
