//! Free space in `metadata.dir`. A member with a full disk rejects writes, but keeps running.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::DISK_RESERVE_BYTES;
use crate::directory::free_bytes;
use crate::error::ProposeError;
use crate::quorum::Quorum;

/// How often a member logs that it cannot follow.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl Quorum {
    /// Checks that there is enough free space for entries, and for a previously rejected snapshot.
    ///
    /// # Errors
    /// [`ProposeError::DiskFull`]: this member accepts no entries, so its image falls behind.
    pub fn check_space(&self) -> Result<(), ProposeError> {
        let needed = DISK_RESERVE_BYTES + self.inner().snapshot_bytes.load(Ordering::Relaxed);
        let Some(directory) = &self.inner().directory else { return Ok(()) };
        // If the query fails, continue: a write will report any real problem.
        let free = free_bytes(directory.path()).unwrap_or(u64::MAX);
        if free >= needed {
            return Ok(());
        }
        let dir = directory.path().to_owned();
        Err(ProposeError::DiskFull { node: self.inner().node, dir, free, needed })
    }

    pub(crate) fn warn_of_full_disk(&self, full: &ProposeError) {
        let mut told = self.inner().full_told.lock();
        if told.is_none_or(|told| told.elapsed() >= LOG_INTERVAL) {
            *told = Some(Instant::now());
            tracing::warn!(node = %self.inner().node, reason = %full, "this quorum member cannot replicate the metadata log from the leader");
        }
    }
}
