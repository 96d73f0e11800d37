//! The temporary directory of the demonstration.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use aquifer_runtime::Random;
use tokio::time::{Duration, sleep};

/// A node that was killed during startup may still create a file, which makes one removal fail.
const SECOND_ATTEMPT_AFTER: Duration = Duration::from_millis(500);

/// The directory cannot be created or removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScratchError {
    #[error("cannot create {path}: {source}; set TMPDIR to another directory", path = path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error("cannot remove {path}: {source}", path = path.display())]
    Remove { path: PathBuf, source: io::Error },
}

/// A new directory under `TMPDIR` that only its owner can access.
pub(super) struct ScratchDir(PathBuf);

impl ScratchDir {
    pub(super) fn create() -> Result<Self, ScratchError> {
        let name = format!("aquifer-demo-{:08x}", Random::from_os().below(1 << 32));
        let path = std::env::temp_dir().join(name);
        let created = DirBuilder::new().mode(0o700).create(&path).and_then(|()| path.canonicalize());
        created.map(Self).map_err(|source| ScratchError::Create { path, source })
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) async fn remove(self) -> Result<(), ScratchError> {
        if fs::remove_dir_all(&self.0).is_ok() {
            return Ok(());
        }
        sleep(SECOND_ATTEMPT_AFTER).await;
        fs::remove_dir_all(&self.0).map_err(|source| ScratchError::Remove { path: self.0, source })
    }
}
