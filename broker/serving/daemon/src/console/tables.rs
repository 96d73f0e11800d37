//! Gives the web console and the catalog access to the tables of this node's broker.

use aquifer_runtime::boxed;
use aquifer_tables::{TableError, Tables};
use aquifer_types::tables::{CatalogEntry, LoadedTable, TableStatus};

use super::host::ConsoleHost;

impl ConsoleHost {
    fn service(&self) -> Result<Tables, String> {
        Ok(self.links()?.0.tables()?.0)
    }
}

#[boxed]
impl aquifer_console::Tables for ConsoleHost {
    async fn status(&self, name: &str) -> Result<Option<TableStatus>, String> {
        Ok(self.links()?.0.table_status(name).await?.pop())
    }

    async fn catalog(&self) -> Result<Vec<CatalogEntry>, String> {
        self.service()?.catalog().await.map_err(text)
    }

    async fn load(&self, name: &str) -> Result<LoadedTable, String> {
        self.service()?.load(name).await.map_err(text)
    }

    async fn token_key(&self, offered: Option<[u8; 32]>) -> Result<Option<[u8; 32]>, String> {
        self.service()?.catalog_key(offered).await.map_err(text)
    }

    fn s3_endpoint(&self) -> Option<String> {
        self.links().ok()?.0.tables().ok()?.1.s3_endpoint
    }
}

fn text(error: TableError) -> String {
    error.to_string()
}
