//! Records outside sled how far the log had come. sled takes damage near its end for a torn write, and silently drops the rest.
//!
//! ```text
//!   two slots, 4 KiB apart:   member | term | leader | end | crc32c        (big endian)
//! ```
//!
//! A position is written after the log's sync and before the acknowledgement, so the witness is never ahead of an intact log, and is
//! exact after the death of the process. It is synced in the background, so it may lag by [`SYNC_DELAY`] after a power cut.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::CancellationToken;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::raft::{LogId, Vote};

/// The name of the file in `metadata.dir`.
pub(crate) const WITNESS: &str = "witness";
const SLOT_BYTES: usize = 4 << 10;
const FIELD_BYTES: usize = 32;
const SYNC_DELAY: Duration = Duration::from_millis(200);

/// How far a member has come. Unlike the end of its log, the position never decreases, so a witness remains valid while a release
/// that ignores it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    term: u64,
    leader: u64,
    /// The index after the last entry of that leader, or 0. Entries of earlier leaders do not count, because they may be truncated.
    end: u64,
}

impl Position {
    pub(crate) fn new(vote: Option<Vote>, last: Option<LogId>) -> Self {
        let Some(Vote { leader_id, .. }) = vote else { return Self::default() };
        let end = last.filter(|last| last.leader_id == leader_id).map_or(0, |last| last.index + 1);
        Self { term: leader_id.term, leader: leader_id.node_id, end }
    }

    /// Whether the member has seen a later vote than `vote`.
    pub(crate) fn supersedes(self, vote: &Vote) -> bool {
        (self.term, self.leader) > (vote.leader_id.term, vote.leader_id.node_id)
    }

    /// Whether a member at this position certainly has the vote and the entries of a member at `other`.
    pub(crate) fn covers(self, other: Self) -> bool {
        (self.term, self.leader) == (other.term, other.leader) && (1..=self.end).contains(&other.end)
    }

    /// Describes the loss if a log at this position is behind its witness.
    pub(crate) fn loss_since(self, witnessed: Self) -> Option<String> {
        (self < witnessed)
            .then(|| format!("the log ends at {self}, but it had been synced up to {witnessed}"))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end.checked_sub(1) {
            Some(index) => write!(f, "entry {index} of term {}", self.term),
            None => write!(f, "the start of term {}", self.term),
        }
    }
}

/// Where the position is kept.
pub(crate) trait Witness: Send + Sync + 'static {
    /// Records a position that is durable in the log. Does not wait for the device.
    fn record(&self, position: Position) -> io::Result<()>;
}

pub(crate) struct WitnessFile {
    file: File,
    member: u64,
    /// The slot that is written. The other slot is durable, or is being synced.
    slot: Mutex<usize>,
    written: Notify,
}

impl WitnessFile {
    /// The latest position of `member`, or `None` if the file is missing or has no intact slot of that member. Blocks.
    pub(crate) fn read(dir: &Path, member: u64) -> io::Result<Option<Position>> {
        let bytes = match fs::read(dir.join(WITNESS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let positions = bytes.chunks(SLOT_BYTES).filter_map(|slot| {
            let [_, term, leader, end] = slot.as_chunks::<8>().0.first_chunk()?.map(u64::from_be_bytes);
            let position = Position { term, leader, end };
            slot.starts_with(&encode(member, position)).then_some(position)
        });
        Ok(positions.max())
    }

    /// Opens or creates the file, and makes `position` durable in both slots. Blocks.
    pub(crate) fn open(dir: &Path, member: u64, position: Position) -> io::Result<Self> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(WITNESS))?;
        let witness = Self { file, member, slot: Mutex::new(0), written: Notify::new() };
        for _ in 0..2 {
            witness.record(position)?;
            witness.sync()?;
        }
        Ok(witness)
    }

    fn sync(&self) -> io::Result<()> {
        *self.slot.lock() ^= 1;
        self.file.sync_data()
    }

    /// Syncs the file shortly after each write, and when `stopping` is cancelled.
    pub(crate) async fn keep_synced(self: Arc<Self>, stopping: CancellationToken) -> io::Result<()> {
        while !stopping.is_cancelled() {
            let due = async {
                self.written.notified().await;
                sleep(SYNC_DELAY).await;
            };
            stopping.run_until_cancelled(due).await;
            let witness = self.clone();
            aquifer_runtime::blocking(move || witness.sync()).await.map_err(io::Error::other)??;
        }
        Ok(())
    }
}

impl Witness for WitnessFile {
    fn record(&self, position: Position) -> io::Result<()> {
        let slot = self.slot.lock();
        self.file.write_all_at(&encode(self.member, position), (*slot * SLOT_BYTES) as u64)?;
        self.written.notify_one();
        Ok(())
    }
}

fn encode(member: u64, Position { term, leader, end }: Position) -> [u8; FIELD_BYTES + 4] {
    let mut slot = [0; FIELD_BYTES + 4];
    let (fields, crc) = slot.split_at_mut(FIELD_BYTES);
    fields.copy_from_slice([member, term, leader, end].map(u64::to_be_bytes).as_flattened());
    crc.copy_from_slice(&crc32c::crc32c(fields).to_be_bytes());
    slot
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::TypeConfig;

    fn at(vote: u64, term: u64, index: u64) -> Position {
        Position::new(Some(Vote::new(vote, 7)), Some(log_id::<TypeConfig>(term, 7, index)))
    }

    #[test]
    fn a_truncation_by_a_later_leader_is_no_loss() {
        assert!([at(2, 2, 10), at(3, 2, 10), at(3, 1, 5), at(3, 3, 6)].is_sorted());
        assert!(at(3, 3, 6).loss_since(at(3, 3, 7)).is_some());
        assert!(at(2, 2, 10).loss_since(at(3, 2, 10)).is_some(), "a vote is lost");
    }

    #[test]
    fn a_torn_slot_leaves_the_last_synced_position() {
        let dir = tempfile::tempdir().unwrap();
        let witness = WitnessFile::open(dir.path(), 7, at(1, 1, 1)).unwrap();
        witness.record(at(1, 1, 2)).and_then(|()| witness.sync()).unwrap();
        witness.record(at(1, 1, 3)).and_then(|()| witness.record(at(1, 1, 4))).unwrap();
        assert_eq!(WitnessFile::read(dir.path(), 7).unwrap(), Some(at(1, 1, 4)));
        witness.file.write_all_at(b"torn", SLOT_BYTES as u64 + 20).unwrap();
        assert_eq!(WitnessFile::read(dir.path(), 7).unwrap(), Some(at(1, 1, 2)));
        assert_eq!(WitnessFile::read(dir.path(), 8).unwrap(), None);
    }
}
