//! The files of one table in the warehouse.
//!
//! ```text
//!   orders-1f0c2b7a/
//!     data/000012/000012345-UUID-3.parquet         written for version 12 345, with the schema 3
//!     commits/000012/000012345-UUID.avro           its manifests, and its manifest list
//!     commits/000012/000012345-UUID.metadata.json  the version, as an owner has proposed it
//!     metadata/v12345.metadata.json                a copy of the committed version, for readers without the catalog
//!     metadata/version-hint.text                   12345
//! ```
//!
//! Every name outside `metadata` is unique, so two owners never write the same file. It begins with the version for which the file was
//! written. Once the quorum has decided that version, the file either belongs to the table or never will.

use aquifer_iceberg::{
    FormatError, Manifest, ManifestEntry, TableMetadata, decode_manifest, decode_manifest_list,
};
use aquifer_image::{Table, TableVersion};
use aquifer_objects::Store;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use uuid::Uuid;

use crate::error::{Result, TableError};

/// HDFS limits the entries of a directory, and a sweep lists only the recent subfolders.
pub(crate) const VERSIONS_PER_SUBFOLDER: u64 = 1_000;
/// The small requests that a turn sends concurrently.
pub(crate) const CONCURRENT_REQUESTS: usize = 8;
/// The length of a folder's name without its suffix. Stores limit the length of a name.
const MAX_NAME_BYTES: usize = 100;
const SUFFIX_BYTES: usize = 8;
const METADATA_EXTENSION: &str = ".metadata.json";

/// The folder of a new table. The suffix separates it from the tables of a former topic, a standby, or another cluster.
pub(crate) fn name_for(topic: &str, table: Uuid) -> String {
    // Hadoop hides names that begin with these characters.
    let visible = topic.trim_start_matches(['.', '_']);
    format!(
        "{}-{}",
        &visible[..visible.len().min(MAX_NAME_BYTES)],
        &table.simple().to_string()[..SUFFIX_BYTES]
    )
}

/// Whether a key of the warehouse is in a folder that Aquifer has named.
pub(crate) fn is_of_a_table(key: &str) -> bool {
    let mut segments = key.split('/');
    let suffix = segments.next().and_then(|folder| folder.rsplit_once('-')).map_or("", |(_, suffix)| suffix);
    let has_suffix = suffix.len() == SUFFIX_BYTES && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
    has_suffix && matches!(segments.next(), Some("data" | "commits" | "metadata"))
}

/// The version for which a file with a unique name was written.
pub(crate) fn version_of(key: &str) -> Option<u64> {
    key.rsplit('/').next()?.split_once('-')?.0.parse().ok()
}

/// The id of the schema of a data file.
pub(crate) fn schema_of(key: &str) -> Option<i32> {
    key.strip_suffix(".parquet")?.rsplit_once('-')?.1.parse().ok()
}

pub(crate) fn is_metadata_file(key: &str) -> bool {
    key.ends_with(METADATA_EXTENSION)
}

/// A version in `metadata`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Published {
    pub(crate) number: u64,
    pub(crate) at_ms: i64,
}

pub(crate) struct Folder {
    pub(crate) store: Store,
    warehouse: String,
    name: String,
}

/// The names. A key is relative to the warehouse.
impl Folder {
    pub(crate) fn new(store: Store, table: &Table) -> Self {
        Self { store, warehouse: table.warehouse.to_string(), name: table.folder.to_string() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.warehouse)
    }

    /// The key of a URL, unless the URL is outside this folder.
    pub(crate) fn key<'a>(&self, url: &'a str) -> Option<&'a str> {
        let key = url.strip_prefix(&self.warehouse)?.strip_prefix('/')?;
        key.strip_prefix(&self.name)?.starts_with('/').then_some(key)
    }

    /// The subfolders for the data files and for the other files of a version.
    pub(crate) fn subfolders(&self, version: u64) -> [String; 2] {
        ["data", "commits"]
            .map(|kind| format!("{}/{kind}/{:06}", self.name, version / VERSIONS_PER_SUBFOLDER))
    }

    pub(crate) fn data_key(&self, version: u64, unique: Uuid, schema: i32) -> String {
        let [data, _] = self.subfolders(version);
        format!("{data}/{version:09}-{}-{schema}.parquet", unique.simple())
    }

    pub(crate) fn avro_key(&self, version: u64, unique: Uuid) -> String {
        self.commit_key(version, unique, ".avro")
    }

    pub(crate) fn proposed_key(&self, version: TableVersion) -> String {
        self.commit_key(version.number, version.file, METADATA_EXTENSION)
    }

    pub(crate) fn published_key(&self, version: u64) -> String {
        format!("{}/metadata/v{version}{METADATA_EXTENSION}", self.name)
    }

    pub(crate) fn hint_key(&self) -> String {
        format!("{}/metadata/version-hint.text", self.name)
    }

    fn commit_key(&self, version: u64, unique: Uuid, extension: &str) -> String {
        let [_, commits] = self.subfolders(version);
        format!("{commits}/{version:09}-{}{extension}", unique.simple())
    }
}

/// The requests.
impl Folder {
    pub(crate) async fn read(&self, key: &str) -> Result<Bytes> {
        self.store.get(key).await.map_err(|error| TableError::of_read(self.url(key), error))
    }

    pub(crate) async fn read_data(&self, file: &ManifestEntry) -> Result<Bytes> {
        let read = self.store.get_range(self.own_key(&file.path)?, 0..file.metrics.bytes).await;
        read.map_err(|error| TableError::of_read(file.path.clone(), error))
    }

    pub(crate) async fn check_exists(&self, url: &str) -> Result<()> {
        self.store
            .head(self.own_key(url)?)
            .await
            .map(drop)
            .map_err(|error| TableError::of_read(url.to_owned(), error))
    }

    /// The manifests of the current snapshot.
    pub(crate) async fn read_manifests(&self, metadata: &TableMetadata) -> Result<Vec<Manifest>> {
        let Some(url) = metadata.current_snapshot().map(|snapshot| &snapshot.manifest_list) else {
            return Ok(Vec::new());
        };
        decode_manifest_list(&self.read(self.own_key(url)?).await?)
            .map_err(|error| damaged(url.clone(), &error))
    }

    pub(crate) async fn read_entries(&self, manifest: &Manifest) -> Result<Vec<ManifestEntry>> {
        let url = manifest.path();
        decode_manifest(manifest, &self.read(self.own_key(url)?).await?)
            .map_err(|error| damaged(url.to_owned(), &error))
    }

    /// The versions in `metadata`, oldest first.
    pub(crate) async fn published_versions(&self) -> Result<Vec<Published>> {
        let listed = self.store.list(&format!("{}/metadata", self.name)).await?;
        let number = |key: &str| key.rsplit_once("/v")?.1.strip_suffix(METADATA_EXTENSION)?.parse().ok();
        let mut versions: Vec<_> = listed
            .iter()
            .filter_map(|it| Some(Published { number: number(&it.key)?, at_ms: it.modified_ms }))
            .collect();
        versions.sort_by_key(|version| version.number);
        Ok(versions)
    }

    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<()> {
        let deletions = stream::iter(keys).map(|key| async move { self.store.delete(&key).await });
        Ok(deletions.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?)
    }

    fn own_key<'a>(&self, url: &'a str) -> Result<&'a str> {
        self.key(url).ok_or_else(|| {
            damaged(url.to_owned(), &FormatError::Unexpected("it is outside the table's folder"))
        })
    }
}

pub(crate) fn damaged(url: String, error: &FormatError) -> TableError {
    TableError::Damaged { url, reason: error.to_string() }
}
