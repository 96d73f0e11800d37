//! Brings the caches of a system into a known state before a replay.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};

use super::Station;
use crate::BenchError;

const QUEUED: &str = "aquifer_disk_cache_queued_bytes";
/// Longer than the paced write of an upload takes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_POLLS: u32 = 60;

impl Station {
    /// Waits until the queue of the disk caches has stopped falling. It need not become empty, because uploads may wait for a merge.
    pub(crate) fn until_cache_is_written(&self) {
        let mut previous = 0;
        // The queue can still grow at first, while the last uploads complete.
        for _ in 0..MAX_POLLS {
            let queued = self.broker.metric(QUEUED).unwrap_or(0);
            if queued == 0 || queued == previous {
                return;
            }
            previous = queued;
            self.pause(POLL_INTERVAL);
        }
    }

    /// Drops the files of this system and of its store from the page cache. Other systems are unaffected.
    pub(crate) fn drop_page_cache(&self) -> Result<(), BenchError> {
        self.broker.directories().iter().try_for_each(|directory| {
            drop_pages(directory)
                .map_err(BenchError::io(format!("drop {} from the page cache", directory.display())))
        })
    }
}

fn drop_pages(path: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            match drop_pages(&entry?.path()) {
                // The system keeps running, and may delete files.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
    } else if metadata.is_file() {
        let file = File::open(path)?;
        // The kernel drops only clean pages.
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
