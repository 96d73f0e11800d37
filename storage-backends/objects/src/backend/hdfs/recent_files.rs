//! The files that range reads have opened recently. Without them, each read would need a request to the NameNode, and to the KMS.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hdfs_native::file::FileReader;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::layout::Layout;

/// This is far shorter than the lifetime of a block token. An object that another node has deleted may be readable for this long.
const REUSED_FOR: Duration = Duration::from_secs(10);
const MAX_FILES: usize = 1_024;

/// What is known about an open file.
pub(super) struct Located {
    pub(super) reader: FileReader,
    pub(super) layout: OnceCell<Option<Layout>>,
    pub(super) has_corrupt_replica: AtomicBool,
}

#[derive(Default)]
pub(super) struct RecentFiles(Mutex<BTreeMap<String, (Instant, Arc<Located>)>>);

impl RecentFiles {
    pub(super) fn get(&self, path: &str) -> Option<Arc<Located>> {
        let files = self.0.lock();
        let (opened, file) = files.get(path)?;
        (opened.elapsed() < REUSED_FOR).then(|| Arc::clone(file))
    }

    pub(super) fn insert(&self, path: &str, file: &Arc<Located>) {
        let (mut files, now) = (self.0.lock(), Instant::now());
        files.retain(|_, (opened, _)| now - *opened < REUSED_FOR);
        if files.len() < MAX_FILES {
            files.insert(path.to_owned(), (now, Arc::clone(file)));
        }
    }

    pub(super) fn remove(&self, path: &str) {
        self.0.lock().remove(path);
    }
}

impl fmt::Debug for RecentFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecentFiles").finish_non_exhaustive()
    }
}
