//! Loads, commits and publishes the versions of a table.
//!
//! | Step | If the owner fails or stalls here |
//! |---|---|
//! | 1. Write data files, manifests and the metadata file, under unique names | No version names them, and a sweep deletes them. |
//! | 2. Propose the metadata file, together with the previous version | The quorum rejects it if another owner has committed since. |
//! | 3. Copy it to `metadata/vN.metadata.json` | The catalog already serves it. The next turn repeats steps 3 and 4. |
//! | 4. Replace `version-hint.text` | As for step 3. An older hint that arrives late is replaced by the next commit or sweep. |

use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_iceberg::{Change, Day, Manifest, ManifestEntry, Operation, TableMetadata};
use aquifer_image::{Table, TablePhase, TableStep, TableVersion};
use aquifer_objects::ErrorKind;
use aquifer_types::TopicId;
use bytes::Bytes;

use crate::Broker;
use crate::error::{Result, TableError};
use crate::folder::{Folder, damaged};
use crate::progress::Progress;
use crate::settings::Settings;

/// How long a turn appends, joins or deletes before it commits, and lets other tables proceed.
pub(crate) const WORK_LIMIT: Duration = Duration::from_secs(20);
/// Every version repeats all snapshots.
const MAX_SNAPSHOTS: usize = 200;

/// One table, as its owner has found it at the start of a turn.
pub(crate) struct Turn<'a> {
    pub(crate) broker: &'a Broker,
    /// The first id of the topic.
    pub(crate) topic: TopicId,
    pub(crate) table: Table,
    pub(crate) folder: Folder,
    pub(crate) settings: Settings,
}

/// A committed version, or the state before the first one.
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) id: Option<TableVersion>,
    pub(crate) metadata: TableMetadata,
    /// The manifests of the current snapshot.
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) progress: Progress,
    /// The content of the metadata file.
    file: Bytes,
}

/// The next version, while it is being written.
pub(crate) struct Draft<'a> {
    pub(crate) turn: &'a Turn<'a>,
    pub(crate) number: u64,
    pub(crate) change: Change,
    /// Its id is still that of the previous version.
    pub(crate) next: Version,
}

impl Version {
    pub(crate) fn number(&self) -> u64 {
        self.id.map_or(0, |id| id.number)
    }
}

impl Turn<'_> {
    pub(crate) async fn load(&self) -> Result<Version> {
        let Some(id) = self.table.current else {
            let (now_ms, partitions) =
                (self.now_ms(), self.settings.topic.as_ref().map_or(0, |topic| topic.partition_count));
            let metadata = TableMetadata::new(self.table.id, self.folder.url(self.folder.name()), now_ms);
            let progress = Progress::new(self.topic, partitions, now_ms);
            return Ok(Version { id: None, metadata, manifests: Vec::new(), progress, file: Bytes::new() });
        };
        let key = self.folder.proposed_key(id);
        let file = self.folder.read(&key).await?;
        let decoded =
            TableMetadata::decode(&file).and_then(|metadata| Ok((Progress::read(&metadata)?, metadata)));
        let (progress, metadata) = decoded.map_err(|error| damaged(self.folder.url(&key), &error))?;
        let manifests = self.folder.read_manifests(&metadata).await?;
        Ok(Version { id: Some(id), metadata, manifests, progress, file })
    }

    pub(crate) fn draft(&self, base: &Version) -> Draft<'_> {
        self.draft_numbered(base, base.number() + 1)
    }

    /// The number of a version is also the sequence number of its snapshot.
    pub(crate) fn draft_numbered(&self, base: &Version, number: u64) -> Draft<'_> {
        Draft {
            turn: self,
            number,
            change: Change::new(number, self.broker.parts.random.next_u64()),
            next: base.clone(),
        }
    }

    /// Makes a committed version visible to the readers that use the table's path.
    pub(crate) async fn publish(&self, version: &Version) -> Result<()> {
        let (store, key) = (&self.folder.store, self.folder.published_key(version.number()));
        match store.put_new(&key, vec![version.file.clone()]).await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => {
                if self.folder.read(&key).await? != version.file {
                    return Err(TableError::Foreign(self.folder.url(&key)));
                }
            }
            written => written?,
        }
        self.write_hint(version).await
    }

    pub(crate) async fn write_hint(&self, version: &Version) -> Result<()> {
        Ok(self.folder.store.replace(&self.folder.hint_key(), version.number().to_string().into()).await?)
    }

    /// Fails if the warehouse has a later version than the quorum. Query engines write one if they modify the table through its path.
    pub(crate) async fn check_for_foreign_version(&self, version: &Version) -> Result<()> {
        let key = self.folder.published_key(version.number() + 1);
        match self.folder.store.head(&key).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        let current = self.broker.current_image().await?.table(self.topic).and_then(|table| table.current);
        Err(if current == version.id {
            TableError::Foreign(self.folder.url(&key))
        } else {
            TableError::Superseded
        })
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.broker.parts.clock.wall_ms()
    }

    /// Snapshots and files that were replaced before this time are no longer needed.
    pub(crate) fn history_start_ms(&self) -> i64 {
        self.broker.parts.clock.expiry_ms().saturating_sub(self.settings.history_ms)
    }
}

impl Draft<'_> {
    /// Writes a manifest, and adds it to the next snapshot.
    pub(crate) async fn add_manifest(&mut self, day: Option<Day>, entries: &[ManifestEntry]) -> Result<()> {
        let key = self.avro_key();
        let (file, manifest) =
            self.next.metadata.encode_manifest(&self.change, self.turn.folder.url(&key), day, entries)?;
        self.put(&key, file.into()).await?;
        self.next.manifests.push(manifest);
        Ok(())
    }

    /// Commits and publishes the draft, with a new snapshot if there is an `operation`. `version` becomes the committed version.
    pub(crate) async fn commit(mut self, operation: Option<Operation>, version: &mut Version) -> Result<()> {
        let turn = self.turn;
        self.next.metadata.last_updated_ms = turn.now_ms().max(self.next.metadata.last_updated_ms + 1);
        if let Some(operation) = operation {
            let key = self.avro_key();
            self.put(&key, self.change.encode_manifest_list(&self.next.manifests)?.into()).await?;
            self.next.metadata.add_snapshot(&self.change, operation, turn.folder.url(&key));
        }
        self.expire_snapshots();
        self.next.progress.write(&mut self.next.metadata);
        let (file, id) = (
            Bytes::from(self.next.metadata.encode()),
            TableVersion { number: self.number, file: turn.broker.parts.random.uuid() },
        );
        self.put(&turn.folder.proposed_key(id), file.clone()).await?;

        let step = TableStep::Commit {
            previous: self.next.id,
            next: id,
            resumes: turn.table.phase == TablePhase::Resuming,
        };
        match turn.broker.propose(turn.topic, turn.table.id, step).await {
            Err(TableError::Metadata(ProposeError::Rejected(_))) => return Err(TableError::Superseded),
            proposed => proposed?,
        }
        *version = Version { id: Some(id), file, ..self.next };
        turn.publish(version).await
    }

    /// Keeps the snapshots that were current within the history.
    fn expire_snapshots(&mut self) {
        let start_ms = self.turn.history_start_ms();
        let recent =
            self.next.metadata.snapshots().iter().filter(|snapshot| snapshot.timestamp_ms > start_ms).count();
        self.next.metadata.keep_snapshots((recent + 1).min(MAX_SNAPSHOTS));
    }

    fn avro_key(&self) -> String {
        self.turn.folder.avro_key(self.number, self.turn.broker.parts.random.uuid())
    }

    async fn put(&self, key: &str, content: Bytes) -> Result<()> {
        Ok(self.turn.folder.store.put_new(key, vec![content]).await?)
    }
}
