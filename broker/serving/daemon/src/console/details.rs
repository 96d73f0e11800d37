//! The addresses and disks that the console shows for a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aquifer_console::{NodeAddress, NodeCache, NodeDetails, NodeDisk};
use aquifer_image::{Broker, Endpoint};
use aquifer_runtime::blocking;
use aquifer_settings::Settings;
use aquifer_stream::Streams;
use rustix::fs::statvfs;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::host::MIRROR;

const DISK_LIMIT: Duration = Duration::from_secs(2);

/// Describes this node.
pub(super) struct LocalDetails {
    addresses: Vec<NodeAddress>,
    metadata_dir: PathBuf,
    wal_dir: Option<PathBuf>,
    /// A disk that hangs must not take another thread with each refresh of the page.
    measuring: Arc<Semaphore>,
}

impl LocalDetails {
    pub(super) fn new(settings: &Settings, endpoints: &[Endpoint]) -> Self {
        let row = |listener: &str, bound, advertised| NodeAddress {
            listener: listener.to_owned(),
            bound: Some(bound),
            advertised,
        };
        let clients = settings.listeners.iter().zip(endpoints).map(|(it, endpoint)| {
            row(&it.name, address(&it.host, it.port), Some(address(&endpoint.host, endpoint.port)))
        });
        let internal = settings.cluster.internal.iter().map(|it| {
            let advertised = it.advertised.as_ref().map(|(host, port)| address(host, *port));
            row(&it.name, it.listen.clone(), advertised.or_else(|| Some(it.listen.clone())))
        });
        let http = settings.http.listen.iter().map(|listen| row("HTTP", listen.clone(), None));
        Self {
            addresses: clients.chain(internal).chain(http).collect(),
            metadata_dir: settings.metadata_dir.clone(),
            wal_dir: settings.storage.as_ref().map(|storage| storage.wal_dir.clone()),
            measuring: Arc::new(Semaphore::new(1)),
        }
    }

    pub(super) async fn measure(&self, streams: Option<&Streams>) -> NodeDetails {
        let disks = timeout(DISK_LIMIT, self.disks()).await;
        let disks =
            disks.unwrap_or_else(|_| Err(format!("a file system did not respond within {DISK_LIMIT:?}")));
        let cache = streams.and_then(Streams::cache_status).map(|it| NodeCache {
            bytes: it.bytes,
            limit_bytes: it.limit_bytes,
            hit_bytes: it.hit_bytes,
            miss_bytes: it.miss_bytes,
        });
        NodeDetails { is_broker: self.wal_dir.is_some(), addresses: self.addresses.clone(), disks, cache }
    }

    async fn disks(&self) -> Result<Vec<NodeDisk>, String> {
        let permit = self.measuring.clone().acquire_owned().await;
        let (metadata, wal) = (self.metadata_dir.clone(), self.wal_dir.clone());
        let measured = blocking(move || {
            let _permit = permit;
            // The operator may have mounted another drive for the mirror log.
            let mirror = wal.as_ref().map(|wal| wal.join(MIRROR)).filter(|mirror| mirror.exists());
            let directories = [("WAL and spool", wal), ("Mirror log", mirror), ("Metadata", Some(metadata))];
            directories.into_iter().filter_map(|(content, path)| Some(disk(content, &path?))).collect()
        });
        measured.await.map_err(|error| error.to_string())
    }
}

fn disk(content: &str, path: &Path) -> NodeDisk {
    let space = statvfs(path).map_err(|error| error.to_string());
    let space =
        space.map(|it| (it.f_blocks.saturating_mul(it.f_frsize), it.f_bavail.saturating_mul(it.f_frsize)));
    NodeDisk { content: content.to_owned(), path: path.display().to_string(), space }
}

/// The advertised endpoints of a broker's client listeners.
pub(crate) fn client_endpoints(broker: &Broker) -> impl Iterator<Item = &Endpoint> {
    // Only the names of pseudo-endpoints contain a colon.
    broker.endpoints.iter().filter(|it| !it.listener.contains(':'))
}

/// What the metadata has about a node that did not describe itself.
pub(super) fn registered(broker: Option<&Broker>, reason: String) -> NodeDetails {
    let addresses = broker.into_iter().flat_map(client_endpoints).map(|it| NodeAddress {
        listener: it.listener.clone(),
        bound: None,
        advertised: Some(address(&it.host, it.port)),
    });
    NodeDetails {
        is_broker: broker.is_some(),
        addresses: addresses.collect(),
        disks: Err(reason),
        cache: None,
    }
}

pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
