//! Removes the frames that their owners have trimmed from a mirror's directory.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use super::{MirrorStore, REWRITTEN_BYTES, is_nearly_full};
use crate::WalDead;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl MirrorStore {
    /// Waits until all records that the mirror has received so far are trimmed or released, and then [scrubs](crate::Wal::scrub) its log.
    ///
    /// # Errors
    /// The log has ended.
    pub async fn scrub(&self) -> Result<(), WalDead> {
        let ends = self.copy_table().ends();
        let is_needed = |&(segment, end): &(u64, u64)| {
            self.copy_table().copy(segment).is_some_and(|copy| copy.has_records_before(end))
        };
        while ends.iter().any(is_needed) {
            sleep(POLL_INTERVAL).await;
        }
        tokio::select! {
            biased;
            scrubbed = self.0.wal.scrub() => scrubbed,
            Err(dead) = self.vacate_files() => Err(dead),
        }
    }

    /// Keeps moving the needed entries out of the condemned files. The last frame of an idle owner would otherwise stay there.
    async fn vacate_files(&self) -> Result<Infallible, WalDead> {
        let mut interval = POLL_INTERVAL;
        loop {
            sleep(interval).await;
            let end = self.0.wal.usage().committed;
            // In a nearly full log, the usual rewrites do this work within their limits.
            while !is_nearly_full(&self.0.wal.usage()) && self.rewrite(end, REWRITTEN_BYTES).await? {}
            self.trim();
            interval = interval.saturating_mul(2).min(POLL_INTERVAL * 64);
        }
    }
}
