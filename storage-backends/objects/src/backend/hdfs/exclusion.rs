//! Keeps new blocks away from DataNodes that have failed, until the NameNode notices that itself.
//!
//! The NameNode starts every pipeline with the DataNode on the writer's host, and `hdfs-native` cannot exclude a DataNode. A file's first
//! block is therefore allocated in advance, in the name of that client. The NameNode takes the client's own request for a retry, and
//! returns the same block.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{OnEnd, Resolver, TaskGroup};
use futures::future::join_all;
use hdfs_native::{Client, HdfsError};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::client::Connected;
use super::layout::{BlocksRequest, Location};
use super::namenode::NameNode;

/// How long a DataNode may take to accept and close a connection.
const CHECK_LIMIT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the 10.5 minutes after which a NameNode declares a DataNode dead by default.
const LONGEST_EXCLUSION: Duration = Duration::from_secs(15 * 60);

/// The DataNodes that do not respond.
#[derive(Debug)]
pub(super) struct Exclusions {
    /// By address, each with the description that the NameNode has sent.
    excluded: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    resolver: Resolver,
    tasks: TaskGroup,
}

impl Exclusions {
    pub(super) fn new(resolver: Resolver) -> Self {
        Self { excluded: Arc::default(), resolver, tasks: TaskGroup::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.excluded.lock().is_empty()
    }

    /// Checks the DataNodes of the last block of `path` after a failed transfer, whose error names none of them.
    pub(super) async fn investigate(&self, hdfs: &Connected, path: &str) {
        let Ok(Ok(Some(block))) = timeout(hdfs.datanode_limit(), hdfs.namenode().last_block(path)).await
        else {
            return;
        };
        let check = async |description: Vec<u8>| {
            let Some(datanode) = Location::decode(&description[..]).ok().and_then(|it| it.datanode) else {
                return;
            };
            let address = hdfs.address_of(&datanode);
            if !responds(&self.resolver, &address).await {
                self.exclude(address, description);
            }
        };
        join_all(block.locations.into_iter().map(check)).await;
    }

    fn exclude(&self, address: String, description: Vec<u8>) {
        if self.excluded.lock().insert(address.clone(), description).is_some() {
            return;
        }
        warn!(
            datanode = address,
            "a DataNode does not respond; new blocks are written to the other DataNodes"
        );
        let (excluded, resolver) = (Arc::clone(&self.excluded), self.resolver.clone());
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn("DataNode check", OnEnd::Continue, async move {
            let recovery = async {
                while !responds(&resolver, &address).await {
                    sleep(CHECK_INTERVAL).await;
                }
                info!(datanode = address, "a DataNode responds again");
            };
            stopping.run_until_cancelled(timeout(LONGEST_EXCLUSION, recovery)).await;
            excluded.lock().remove(&address);
            Ok::<_, Infallible>(())
        });
    }

    /// Allocates the first block of a file that `client` has just created, and returns the number of its replicas. Without a
    /// result, the client allocates the block itself.
    pub(super) async fn allocate(&self, hdfs: &Connected, client: &Client, path: &str) -> Option<usize> {
        let excluded: Vec<_> = self.excluded.lock().values().cloned().collect();
        if excluded.is_empty() {
            return None;
        }
        let request = AddBlockRequest { path: path.to_owned(), client: name_of(client)?, excluded };
        let allocating = hdfs.namenode().call::<AddBlockResponse>("addBlock", &request);
        let allocated = hdfs.in_time(Box::pin(allocating)).await;
        let allocated = allocated
            .inspect_err(|error| debug!(%error, "could not allocate a block without the failed DataNodes"));
        Some(allocated.ok()?.block?.locations.len())
    }
}

impl Drop for Exclusions {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

/// The kernel accepts connections for a frozen DataNode too, but only a running one closes a connection without a request.
async fn responds(resolver: &Resolver, address: &str) -> bool {
    let Ok(addresses) = resolver.resolve_with_port(address).await else { return false };
    let closed = async {
        let Ok(mut stream) = TcpStream::connect(&addresses[..]).await else { return false };
        let _ = stream.shutdown().await;
        let _ = stream.read(&mut [0]).await;
        true
    };
    timeout(CHECK_LIMIT, closed).await.unwrap_or(false)
}

/// The name under which `client` holds its leases. Only its debug output reveals the name.
fn name_of(client: &Client) -> Option<String> {
    let text = format!("{client:?}");
    Some(text.split_once("client_name: \"")?.1.split('"').next()?.to_owned())
}

impl NameNode {
    async fn last_block(&self, path: &str) -> Result<Option<Placement>, HdfsError> {
        let response: BlocksResponse = self.call("getBlockLocations", &BlocksRequest::all(path)).await?;
        Ok(response.blocks.and_then(|blocks| blocks.last))
    }
}

// The fields of Hadoop's `ClientNamenodeProtocol.proto` and `hdfs.proto` that these calls need. DataNodes stay encoded, because
// they return to the NameNode unchanged.

#[derive(Message)]
struct BlocksResponse {
    #[prost(message, optional, tag = "1")]
    blocks: Option<Blocks>,
}

#[derive(Message)]
struct Blocks {
    #[prost(message, optional, tag = "4")]
    last: Option<Placement>,
}

#[derive(Message)]
struct Placement {
    #[prost(bytes = "vec", repeated, tag = "3")]
    locations: Vec<Vec<u8>>,
}

#[derive(Message)]
struct AddBlockRequest {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(string, tag = "2")]
    client: String,
    #[prost(bytes = "vec", repeated, tag = "4")]
    excluded: Vec<Vec<u8>>,
}

#[derive(Message)]
struct AddBlockResponse {
    #[prost(message, optional, tag = "1")]
    block: Option<Placement>,
}
