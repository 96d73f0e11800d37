//! Keeps the stores under `--store-dir` within `--store-limit`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use super::{Settings, Station};
use crate::BenchError;

/// A deleted topic leaves the store after the next restore point and `store.delete.delay.ms`.
const DELETION_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Station {
    /// Waits until deletions have freed enough of the limit for this system to store `bytes` more.
    pub(crate) fn until_store_has_space(&self, bytes: u64, settings: &Settings) -> Result<(), BenchError> {
        let stores = settings.sizes.stores.as_ref().filter(|_| self.system.has_file_store());
        let (Some(stores), Some(limit)) = (stores, settings.store_limit) else { return Ok(()) };
        let begun = Instant::now();
        loop {
            let used = size_of_tree(stores);
            if used.saturating_add(bytes) <= limit {
                return Ok(());
            }
            if begun.elapsed() > DELETION_LIMIT {
                return Err(BenchError::Wrong(format!(
                    "the stores still hold {used} bytes after {DELETION_LIMIT:?}, and the next load needs {bytes} \
                     more: raise --store-limit"
                )));
            }
            self.pause(POLL_INTERVAL);
        }
    }
}

/// The total size of the files under `directory`. Files that are deleted during the walk are not counted.
fn size_of_tree(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => size_of_tree(&entry.path()),
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_in_subdirectories_are_counted() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        fs::write(root.path().join("a/b/object"), [0; 300]).unwrap();
        fs::write(root.path().join("marker"), [0; 20]).unwrap();
        assert_eq!(size_of_tree(root.path()), 320);
        assert_eq!(size_of_tree(&root.path().join("missing")), 0);
    }
}
