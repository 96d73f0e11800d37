//! The broker as a mirror: the copies of WAL segments that it keeps for other brokers.

use aquifer_client::MetadataClient;
use aquifer_heartbeat::Port;
use aquifer_mirror::MirrorServer;
use aquifer_types::{ClusterId, DiskId};
use aquifer_wal::{MirrorStore, OpenError};

use crate::Result;
use crate::config::WalMode;
use crate::host::{Directory, Host, identity};
use crate::start::BrokerDeps;

/// The server of the copies, and the disk that holds them.
#[derive(Debug)]
pub(crate) struct Mirror {
    pub(crate) server: MirrorServer,
    pub(crate) disk: DiskId,
}

impl Mirror {
    /// Opens the copies and serves them, so that takeovers can read them from now on. A broker whose disk may be lost has copies
    /// only if an earlier process kept them, in another mode.
    pub(crate) async fn open(
        deps: &BrokerDeps,
        host: &dyn Host,
        port: &Port,
        cluster: ClusterId,
        metadata: &MetadataClient,
    ) -> Result<Option<Self>> {
        if deps.config.mode == WalMode::Object && !host.exists(Directory::Mirror) {
            return Ok(None);
        }
        let (store, disk) = match open_store(deps, host, cluster).await {
            Err(error) => match error.downcast_ref() {
                // Damaged copies must not count in a takeover. Under a new disk id, this broker makes no claim about them.
                Some(damage @ (OpenError::Corrupt(_) | OpenError::Mirror(_))) => {
                    host.discard_mirror(damage)?;
                    open_store(deps, host, cluster).await?
                }
                _ => return Err(error),
            },
            Ok(opened) => opened,
        };
        let server = MirrorServer::serve(store, metadata.clone(), &port.listener, &deps.tasks.storing);
        Ok(Some(Self { server, disk }))
    }
}

async fn open_store(deps: &BrokerDeps, host: &dyn Host, cluster: ClusterId) -> Result<(MirrorStore, DiskId)> {
    let disk = host.open_disk(Directory::Mirror).await?;
    let id = host.disk_id(Directory::Mirror)?;
    let identity = identity(cluster, id, deps.config.node);
    Ok((MirrorStore::open(deps.config.mirror.clone(), disk, identity, &deps.tasks.storing).await?, id))
}
