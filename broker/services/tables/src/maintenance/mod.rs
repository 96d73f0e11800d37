//! Keeps the number of a table's files, and the time of its commits, bounded.

mod deletion;
mod join;
mod resume;
mod retention;
mod sweep;

use futures::FutureExt as _;

pub(crate) use self::deletion::Deletion;
pub(crate) use self::resume::resume;
use crate::error::Result;
use crate::turn::{Turn, Version};

/// Commits whatever is due. `version` follows these commits. The steps that must read files to find their work wait for a sweep.
pub(crate) async fn run(turn: &Turn<'_>, version: &mut Version, is_sweep_due: bool) -> Result<()> {
    retention::run(turn, version, is_sweep_due).boxed().await?;
    expire_idle_snapshots(turn, version).await?;
    if is_sweep_due {
        sweep::run(turn, version).boxed().await?;
    }
    join::run(turn, version).boxed().await
}

/// Every commit expires snapshots, but a table without new records needs a commit for that alone.
async fn expire_idle_snapshots(turn: &Turn<'_>, version: &mut Version) -> Result<()> {
    match version.metadata.snapshots() {
        [_, .., current] if current.timestamp_ms <= turn.history_start_ms() => {
            turn.draft(version).commit(None, version).boxed().await
        }
        _ => Ok(()),
    }
}
