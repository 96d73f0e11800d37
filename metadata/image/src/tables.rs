//! Iceberg tables of topics. The files of a table are in the warehouse, and the image names its current metadata file.
//!
//! ```text
//!   Create ──> Commit ──> Commit … ──> Drop ──> Forget
//!                └─ restore, or new quorum ──> paused ── Resume ──> Commit …
//! ```
//!
//! A commit names the version that it replaces. That comparison is all that makes a commit atomic, and it also fences a former owner.

use std::sync::Arc;

use aquifer_types::{LogIndex, TopicId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Image, Topic};

/// The start of the names of the topic configs that describe a table.
pub const TABLE_CONFIG_PREFIX: &str = "table.";
/// The topic config that makes the brokers write a table.
pub const TABLE_ENABLE_CONFIG: &str = "table.enable";
/// The maximum number of tables in a cluster.
pub const MAX_TABLES: usize = 10_000;

/// The state that exists from [`Level::TABLES`](crate::Level::TABLES) on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tables {
    /// By the first id of their topic, which they can outlive.
    pub(crate) by_topic: OrdMap<TopicId, Arc<Table>>,
    pub(crate) catalog_key: Option<CatalogKey>,
    /// The last entry that added or removed a table, or changed its phase.
    pub(crate) changed_at: LogIndex,
}

/// The key with which every broker seals and opens the tokens of the catalog.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogKey(pub [u8; 32]);

impl std::fmt::Debug for CatalogKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("(hidden)")
    }
}

/// The table of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// Iceberg's id of the table. A table that replaces a dropped one has another id.
    pub id: Uuid,
    /// The name of its topic at the last commit.
    pub topic_name: Arc<str>,
    /// The `table.store.url` with which it was created.
    pub warehouse: Arc<str>,
    /// Its folder in the warehouse.
    pub folder: Arc<str>,
    /// Its current metadata file. `None` until the first commit.
    pub current: Option<TableVersion>,
    /// What its owner has to do.
    pub phase: TablePhase,
    /// The last entry that created, committed or resumed it.
    pub confirmed_at: LogIndex,
}

/// A metadata file of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableVersion {
    /// Increases with every commit.
    pub number: u64,
    /// Distinguishes the file from those that other owners have proposed for the same number.
    pub file: Uuid,
}

/// What the owner of a [`Table`] has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TablePhase {
    /// It appends records and maintains the files.
    Active,
    /// An operator has ended a pause. The next commit supersedes all versions in the warehouse.
    Resuming,
    /// It deletes the files.
    Dropping,
}

impl Topic {
    /// Whether its new records are appended to a table.
    pub fn feeds_table(&self) -> bool {
        self.configs.get(TABLE_ENABLE_CONFIG).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}

impl Image {
    /// All tables, each with the first id of its topic.
    pub fn tables(&self) -> impl Iterator<Item = (TopicId, &Table)> {
        self.tables.by_topic.iter().map(|(topic, table)| (*topic, &**table))
    }

    /// The table of the topic that has or has had this id.
    pub fn table(&self, topic: TopicId) -> Option<&Table> {
        self.tables.by_topic.get(&self.first_topic_id(topic)).map(AsRef::as_ref)
    }

    /// The last entry that added or removed a table, or changed its phase.
    pub fn tables_changed_at(&self) -> LogIndex {
        self.tables.changed_at
    }

    /// Whether a table waits for an operator, because the cluster was restored or given a new quorum. The warehouse may then have
    /// versions that this cluster does not know, and the folder may still belong to the original cluster.
    pub fn is_table_paused(&self, table: &Table) -> bool {
        table.phase != TablePhase::Dropping && Self::is_recovery_between(table.confirmed_at, self.applied)
    }

    /// The key of the catalog's tokens, once a broker has drawn it.
    pub fn catalog_key(&self) -> Option<CatalogKey> {
        self.tables.catalog_key
    }
}
