//! The witness, a file that records how far the log has come. Frames reveal a gap between them, but not that the last ones are gone.
//!
//! ```text
//!   0      4       12        28        36    44          52     60           68
//!   | crc  | magic | disk id | segment | end | offloaded | file | file bytes | notes | zeros … |   one block
//! ```
//!
//! It is written in the background, after the frames that it describes, so it delays no commit and is never ahead of an intact log.
//! All of its values are lower bounds. They stay true while a release runs that ignores the file.

use std::sync::Arc;
use std::time::Duration;

use aquifer_checksum::crc32c;
use aquifer_disk::{BLOCK, BadBlocks, BlockFile, BufferPool, Disk, DiskError};
use bytes::{Buf, BufMut};
use tokio::time::{Instant, sleep};

use crate::shared::Shared;
use crate::{Identity, WalDead};

pub(crate) const FILE: &str = "witness";
const MAGIC: u64 = u64::from_le_bytes(*b"AquiferP");
/// The witness is written when the log has not advanced for this long, so that the write rarely competes with a frame.
const QUIET: Duration = Duration::from_millis(50);
/// The interval between the writes for a log that is never quiet.
const LONGEST_LAG: Duration = Duration::from_secs(1);

/// Numbers that the log's user keeps beside it. They are zeros if they were never set, or are lost.
pub type Notes = [u64; 10];

/// How far a log has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reached {
    /// A segment whose first frame is durable, or 0.
    pub(crate) segment: u64,
    /// The LSN after the last committed record.
    pub(crate) end: u64,
    /// The records below this LSN are stored elsewhere, although they may not be trimmed.
    pub(crate) offloaded: u64,
    /// The number and the length of the file that is being written.
    pub(crate) file: (u64, u64),
    pub(crate) notes: Notes,
}

impl Reached {
    /// Reads the witness. One that is missing, damaged or from another disk proves nothing.
    pub(crate) async fn read(
        disk: &Arc<dyn Disk>,
        ours: &Identity,
        bad: &BadBlocks,
    ) -> Result<Self, DiskError> {
        let block = match disk.open(FILE).await {
            Ok(file) if file.length() == BLOCK as u64 => bad.mask(file).read(0, BLOCK).await?,
            Ok(_) | Err(DiskError::NotFound { .. }) => return Ok(Self::default()),
            Err(error) => return Err(error),
        };
        let found = Self::decode(&block, ours);
        if found.is_none() && block.iter().any(|byte| *byte != 0) {
            let path = disk.path().join(FILE);
            tracing::warn!(path = %path.display(), "replacing a damaged WAL witness file, which holds no records; check the disk");
        }
        Ok(found.unwrap_or_default())
    }

    fn decode(mut block: &[u8], ours: &Identity) -> Option<Self> {
        let is_valid = block.get_u32_le() == crc32c(block)
            && block.get_u64_le() == MAGIC
            && block.get_u128_le() == ours.disk;
        let [segment, end, offloaded, number, bytes] = std::array::from_fn(|_| block.get_u64_le());
        let notes = std::array::from_fn(|_| block.get_u64_le());
        is_valid.then_some(Self { segment, end, offloaded, file: (number, bytes), notes })
    }

    /// Changes only the first sector, which a power failure does not tear.
    fn encode(self, block: &mut [u8], disk: u128) {
        let Self { segment, end, offloaded, file: (number, bytes), notes } = self;
        let mut rest = &mut block[4..];
        rest.put_u64_le(MAGIC);
        rest.put_u128_le(disk);
        for value in [segment, end, offloaded, number, bytes].into_iter().chain(notes) {
            rest.put_u64_le(value);
        }
        let checksum = crc32c(&block[4..]);
        block[..4].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Writes the witness.
#[derive(Debug)]
pub(crate) struct Witness {
    file: Arc<dyn BlockFile>,
    pool: BufferPool,
    disk: u128,
    written: Reached,
}

impl Witness {
    /// Opens the file without changing a valid one, or creates it.
    pub(crate) async fn open(disk: &Arc<dyn Disk>, ours: &Identity) -> Result<Self, DiskError> {
        let file = crate::identity::open_or_create(disk, FILE, BLOCK).await?;
        Ok(Self { file, pool: disk.pool().clone(), disk: ours.disk, written: Reached::default() })
    }

    /// Records how far the log has come, unless the file has that already.
    pub(crate) async fn write<T>(&mut self, shared: &Shared<T>) -> Result<(), DiskError> {
        let reached = *shared.reached.lock();
        debug_assert!(self.written.segment <= reached.segment, "the witness never returns to a segment");
        debug_assert!(self.written.end <= reached.end, "the witness never revokes a commit");
        if reached != self.written {
            let mut block = self.pool.zeros(BLOCK);
            reached.encode(&mut block, self.disk);
            self.file.write(0, Arc::new(block)).await?;
            self.written = reached;
        }
        Ok(())
    }

    /// Follows the log until it ends.
    pub(crate) async fn run<T>(mut self, shared: Arc<Shared<T>>) -> Result<(), WalDead> {
        loop {
            let runs = shared.ended.run_until_cancelled(self.until_due(&shared)).await.is_some();
            let written = tokio::select! {
                biased;
                _ = shared.died() => return Ok(()),
                written = self.write(&shared) => written,
            };
            if let Err(error) = written {
                shared.die(error.to_string());
                return Err(shared.death());
            }
            if !runs {
                return Ok(());
            }
        }
    }

    async fn until_due<T>(&self, shared: &Shared<T>) {
        shared.advanced.notified().await;
        let (deadline, mut before) = (Instant::now() + LONGEST_LAG, self.written);
        loop {
            sleep(QUIET).await;
            let reached = *shared.reached.lock();
            if reached == before || reached.file != self.written.file || deadline <= Instant::now() {
                return;
            }
            before = reached;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_and_the_notes_keep_their_released_positions() {
        let notes = [6, 7, 8, 9, 10, 11, 12, 13, 14, 15];
        let mut block = [0; BLOCK];
        Reached { segment: 1, end: 2, offloaded: 3, file: (4, 5), notes }.encode(&mut block, 0);
        let expected: Vec<u8> = (1..=15).flat_map(u64::to_le_bytes).collect();
        assert_eq!(block[28..148], expected[..]);
    }
}
