//! Topics as Iceberg tables. One broker owns each table, and works on it in *turns*:
//!
//! ```text
//!   load the version ──> append ─────────────────────────> commit ───────────────────> maintain
//!   that the image       reads committed records from      the quorum replaces the     joins small files,
//!   names                the leaders, writes data files    previous version; publish   expires, deletes
//! ```
//!
//! A version contains the next offset of each partition, so rows and offsets are committed together. Between two turns, an owner
//! holds no rows and no open files. A few turns run at a time, and share `table.memory.bytes`.
//!
//! Out of scope: the formats of the files (`aquifer-iceberg`), HTTP, permissions, and how results are displayed.

mod append;
mod catalog;
mod error;
mod folder;
mod maintenance;
mod options;
mod owners;
mod progress;
mod settings;
mod source;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;
mod turn;
mod upload;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{ChangeTable, Image, TableStep};
use aquifer_objects::Store;
use aquifer_partition::Partitions;
use aquifer_partition::config::BrokerOptions;
use aquifer_peer::{Listener, Peers};
use aquifer_runtime::{Clock, Random, boxed};
use aquifer_schema_registry::Registry;
use aquifer_types::{NodeId, TopicId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use uuid::Uuid;

use self::error::Result;
pub use self::error::TableError;
pub use self::options::TableOptions;
use self::status::Report;

const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// Opens the warehouse at a URL. It is called when the first table needs it, and again after a failure.
pub type OpenWarehouse = Box<dyn Fn(String) -> BoxFuture<'static, Result<Store, String>> + Send + Sync>;

/// The dependencies of [`Tables`].
pub struct TablesParts {
    /// `node.id`
    pub node: NodeId,
    /// The options of tables.
    pub options: TableOptions,
    /// The defaults of topic configs.
    pub topic_defaults: BrokerOptions,
    /// Opens `table.store.url`.
    pub open_warehouse: OpenWarehouse,
    /// The site's schema registry, if one is configured.
    pub registry: Option<Registry>,
    /// The broker's access to the metadata.
    pub metadata: MetadataClient,
    /// The partitions that the broker leads.
    pub partitions: Partitions,
    /// The wall clock.
    pub clock: Clock,
    /// The source of ids and file names.
    pub random: Random,
}

/// A broker's part in tables, and the operations that an administrator starts on it. Cheap to clone.
#[derive(Clone)]
pub struct Tables(Arc<Broker>);

/// What the tasks of one broker share.
struct Broker {
    parts: TablesParts,
    peers: Option<Peers>,
    warehouse: OnceCell<Store>,
    turns: Semaphore,
    /// For each table that this broker owns, by the first id of its topic.
    reports: Mutex<BTreeMap<TopicId, Report>>,
}

impl std::fmt::Debug for Tables {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Tables").finish_non_exhaustive()
    }
}

impl Tables {
    /// Begins to serve the other brokers. A standalone node has no internal port.
    pub fn new(parts: TablesParts, port: Option<(&Peers, &Listener)>) -> Self {
        let (turns, peers) = (Semaphore::new(parts.options.turns()), port.map(|(peers, _)| peers.clone()));
        let broker =
            Arc::new(Broker { parts, peers, warehouse: OnceCell::new(), turns, reports: Mutex::default() });
        if let Some((_, listener)) = port {
            source::serve(listener, broker.parts.partitions.clone());
            status::serve(listener, &broker);
        }
        Self(broker)
    }

    /// Works on the tables that this broker owns, until the metadata ends. The future can be dropped at any time.
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(supervisor::run(Arc::clone(&self.0)))
    }

    /// Ends a pause that needs an operator's decision. The owner reports the outcome in the table's status.
    ///
    /// # Errors
    /// There is no such table, or the quorum is unavailable.
    #[boxed]
    pub async fn resume(&self, name: &str) -> Result<()> {
        self.change(name, TableStep::Resume).await
    }

    /// Removes a table, and has its owner delete the files unless they are kept. A topic that still has `table.enable` gets a new table.
    ///
    /// # Errors
    /// There is no such table, its files may belong to another cluster, or the quorum is unavailable.
    #[boxed]
    pub async fn drop_table(&self, name: &str, keeps_files: bool) -> Result<()> {
        self.change(name, if keeps_files { TableStep::Forget } else { TableStep::Drop }).await
    }

    async fn change(&self, name: &str, step: TableStep) -> Result<()> {
        let image = self.0.current_image().await?;
        let topic = catalog::find(&image, name)?;
        let table = image.table(topic).ok_or_else(|| {
            format!("the table '{name}' has not been created yet; see `aquifer table status`")
        })?;
        self.0.propose(topic, table.id, step).await
    }
}

impl Broker {
    fn image(&self) -> Arc<Image> {
        self.parts.metadata.image()
    }

    /// An image with all changes that were committed before the call.
    async fn current_image(&self) -> Result<Arc<Image>> {
        self.parts.metadata.catch_up(CATCH_UP_LIMIT).await.map_err(|behind| behind.to_string())?;
        Ok(self.image())
    }

    async fn propose(&self, topic: TopicId, table: Uuid, step: TableStep) -> Result<()> {
        Ok(self.parts.metadata.propose(ChangeTable { topic, table, step }).await.map(drop)?)
    }

    fn warehouse_url(&self) -> Result<&str> {
        let node = self.parts.node;
        Ok(self
            .parts
            .options
            .url()
            .ok_or_else(|| format!("broker {node} has no table.store.url; set it on all brokers"))?)
    }

    /// The store of a table that was created in the warehouse `url`.
    async fn warehouse(&self, url: &str) -> Result<Store> {
        let (own, node) = (self.warehouse_url()?, self.parts.node);
        if own != url {
            return Err(format!(
                "the table is in {url}, but table.store.url is {own} on broker {node}; correct the option, or build the table again \
                 in the new warehouse with `aquifer table drop --keep-files`"
            )
            .into());
        }
        Ok(self.warehouse.get_or_try_init(|| (self.parts.open_warehouse)(url.to_owned())).await?.clone())
    }
}
