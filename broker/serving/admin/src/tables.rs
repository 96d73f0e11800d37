//! `aquifer table`: the routes of the tables of topics.

use aquifer_runtime::boxed;
use aquifer_tables::Tables;
use aquifer_types::tables::{TableAccess, TableStatus};
use serde::{Deserialize, Serialize};

use super::open_broker::OpenBroker;
use super::{NodeOperations, Router, routes};

/// The body of a request to drop a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropTableRequest {
    /// Whether the table's folder stays in the warehouse.
    pub keep_files: bool,
}

pub(super) fn handlers(router: Router, broker: &OpenBroker) -> Router {
    router
        .route(routes::TABLES, broker, |broker, _| async move {
            Ok(broker.get()?.tables.status(None).await.map_err(text)?)
        })
        // A list, so that the response omits a table whose topic the caller may not describe.
        .route(
            routes::TABLE,
            broker,
            |broker, call| async move { Ok(status(&broker, &call.parameter).await?) },
        )
        .route(routes::RESUME_TABLE, broker, |broker, call| async move {
            Ok(broker.get()?.tables.resume(&call.parameter).await.map_err(text)?)
        })
        .route(routes::DROP_TABLE, broker, |broker, call| async move {
            let DropTableRequest { keep_files } = call.json()?;
            Ok(broker.get()?.tables.drop_table(&call.parameter, keep_files).await.map_err(text)?)
        })
}

impl NodeOperations {
    /// The tables of this node's broker, and how query engines reach them.
    ///
    /// # Errors
    /// The node has no broker, or it is still starting.
    pub fn tables(&self) -> Result<(Tables, TableAccess), String> {
        self.broker.get().map(|broker| (broker.tables.clone(), broker.table_access.clone()))
    }

    /// The status of one table, with its columns. The list is empty if there is no such table.
    ///
    /// # Errors
    /// The node has no broker, or the quorum is unavailable.
    #[boxed]
    pub async fn table_status(&self, name: &str) -> Result<Vec<TableStatus>, String> {
        status(&self.broker, name).await
    }
}

async fn status(broker: &OpenBroker, name: &str) -> Result<Vec<TableStatus>, String> {
    let broker = broker.get()?;
    let found = broker.tables.status(Some(name)).await.map_err(text)?;
    Ok(found
        .into_iter()
        .map(|status| TableStatus { access: Some(broker.table_access.clone()), ..status })
        .collect())
}

fn text(error: aquifer_tables::TableError) -> String {
    error.to_string()
}
