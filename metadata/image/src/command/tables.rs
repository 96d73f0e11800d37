//! The command for tables.

use aquifer_types::TopicId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{CatalogKey, TableVersion};

/// See [`Command::ChangeTable`](crate::Command::ChangeTable).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTable {
    /// The first id of the table's topic.
    pub topic: TopicId,
    /// The id of the table, so that a late command cannot affect its successor.
    pub table: Uuid,
    /// The change.
    pub step: TableStep,
}

/// A part of [`ChangeTable`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableStep {
    /// Adds a table without a version, for a topic that has `table.enable` and no table.
    Create {
        /// The URL of the warehouse.
        warehouse: String,
        /// The table's folder in the warehouse.
        folder: String,
    },
    /// Makes a metadata file the current one.
    Commit {
        /// The version on which the file is based. It must still be the current one.
        previous: Option<TableVersion>,
        /// The new version.
        next: TableVersion,
        /// Whether the owner has seen [`Resume`](Self::Resume). The table accepts no other commit after that step.
        resumes: bool,
    },
    /// Ends a pause.
    Resume,
    /// Ends the commits, and has the owner delete the files.
    Drop,
    /// Removes the table from the metadata, and leaves the warehouse as it is.
    Forget,
}

/// See [`Command::SetCatalogKey`](crate::Command::SetCatalogKey).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCatalogKey {
    /// A random key.
    pub key: CatalogKey,
}
