//! The access of the console and the catalog to the tables of topics.

use aquifer_runtime::boxed;
use aquifer_types::tables::{CatalogEntry, LoadedTable, TableStatus};

/// The tables of topics. The caller checks the user's permissions, and every error is a message for the user.
#[boxed]
pub trait Tables: Send + Sync {
    /// The status of a table with its columns, if the table exists.
    async fn status(&self, name: &str) -> Result<Option<TableStatus>, String>;

    /// The tables that query engines can load, by name.
    async fn catalog(&self) -> Result<Vec<CatalogEntry>, String>;

    /// The current version of one of them.
    async fn load(&self, name: &str) -> Result<LoadedTable, String>;

    /// The key that all brokers share for the catalog's tokens. `offered` becomes that key if the cluster has none.
    async fn token_key(&self, offered: Option<[u8; 32]>) -> Result<Option<[u8; 32]>, String>;

    /// The endpoint of a warehouse on a self-hosted S3 service.
    fn s3_endpoint(&self) -> Option<String>;
}
