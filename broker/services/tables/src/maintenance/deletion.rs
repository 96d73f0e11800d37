//! Deletes the folder of a dropped table.

use aquifer_image::TableStep;
use tokio::time::Instant;
use tracing::info;

use crate::error::Result;
use crate::folder::{Folder, VERSIONS_PER_SUBFOLDER};
use crate::turn::{Turn, WORK_LIMIT};

/// The progress of a deletion, which can take several turns.
#[derive(Default)]
pub(crate) struct Deletion {
    /// The subfolders of earlier versions are gone.
    next_version: u64,
}

impl Deletion {
    /// Removes the table from the metadata when its last file is gone.
    pub(crate) async fn proceed(&mut self, turn: &Turn<'_>) -> Result<()> {
        let (folder, deadline) = (&turn.folder, Instant::now() + WORK_LIMIT);
        let below = |name: &str| format!("{}/{name}", folder.name());
        // Readers must find no table rather than one with missing files.
        delete_all(folder, &below("metadata")).await?;
        let last_version = turn.table.current.map_or(0, |version| version.number) + 1;
        while self.next_version <= last_version {
            if Instant::now() >= deadline {
                return Ok(());
            }
            for subfolder in folder.subfolders(self.next_version) {
                delete_all(folder, &subfolder).await?;
            }
            self.next_version += VERSIONS_PER_SUBFOLDER;
        }
        for rest in [below("data"), below("commits"), folder.name().to_owned()] {
            delete_all(folder, &rest).await?;
        }
        turn.broker.propose(turn.topic, turn.table.id, TableStep::Forget).await?;
        info!(
            topic = &*turn.table.topic_name,
            folder = folder.name(),
            "deleted the files of a dropped table"
        );
        Ok(())
    }
}

async fn delete_all(folder: &Folder, prefix: &str) -> Result<()> {
    let keys = folder.store.list(prefix).await?.into_iter().map(|object| object.key);
    // Hadoop's local file system leaves hidden checksum files, whose names the store's client refuses.
    folder.delete(keys.filter(|key| !key.contains("/.")).collect()).await?;
    Ok(folder.store.remove_empty_folder(prefix).await?)
}
