//! The operations on the WAL that an erasure needs.

use aquifer_wal::{Lsn, WalDead};

use crate::Streams;
use crate::upload::oldest_needed;

impl Streams {
    /// Uploads all records that have been appended, trims the WAL without waiting for `wal.retain.after.offload.ms`, and tells the
    /// mirrors.
    ///
    /// # Errors
    /// The uploader or the WAL has ended.
    pub async fn empty_wal(&self) -> Result<(), String> {
        let Streams(shared) = self;
        self.flush().await.map_err(|error| error.to_string())?;
        shared.wal.trim(Lsn(oldest_needed(shared)));
        shared.wal.announce_trim().await.map_err(|error| error.to_string())
    }

    /// See [`aquifer_wal::Wal::scrub`].
    ///
    /// # Errors
    /// The WAL has ended.
    pub async fn scrub_wal(&self) -> Result<(), WalDead> {
        self.0.wal.scrub().await
    }
}
