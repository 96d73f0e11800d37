//! Opens the WAL or the mirror log, and replaces it if it is damaged and other brokers have its records.
//!
//! The new log has a new disk id, so it makes no claim about earlier segments. The intact frames of the damaged log remain a source
//! for takeovers. They are read at every start for as long as the metadata lists their segments.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_disk::Disk;
use aquifer_image::Segment;
use aquifer_mirror::LogDamage;
use aquifer_spool::DiskCache;
use aquifer_types::DiskId;
use aquifer_wal::{CopyOf, Identity, OpenError, SalvagedCopy};
use futures::future::BoxFuture;
use tracing::{error, warn};

use crate::Result;
use crate::host::{Directory, Host, identity};
use crate::start::BrokerDeps;

/// A directory of WAL files, and what its repair needs.
pub(crate) struct LogDirectory<'a> {
    pub(crate) directory: Directory,
    pub(crate) deps: &'a BrokerDeps,
    pub(crate) host: &'a dyn Host,
    pub(crate) metadata: &'a MetadataClient,
}

/// A log, which is new if its predecessor was damaged.
pub(crate) struct OpenLog<T> {
    pub(crate) log: T,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) disk_id: DiskId,
    pub(crate) damage: LogDamage,
}

impl<'a> LogDirectory<'a> {
    /// Opens the log on `disk` with `open`, which is called again after a repair.
    pub(crate) async fn open<T>(
        self,
        mut disk: Arc<dyn Disk>,
        open: impl Fn(Arc<dyn Disk>, Identity) -> BoxFuture<'a, std::result::Result<T, OpenError>>,
    ) -> Result<OpenLog<T>> {
        let Self { directory, deps, host, metadata } = self;
        let cluster = metadata.image().cluster_id().expect("the client waits until there is a cluster");
        let (mut repaired, mut freed) = (false, false);
        loop {
            let disk_id = host.disk_id(directory)?;
            let error = match open(disk.clone(), identity(cluster, disk_id, deps.config.node)).await {
                Ok(log) => {
                    let salvaged = self.salvage(disk_id).await.unwrap_or_else(|error| {
                        warn!(%error, "could not read the WAL files that were set aside; takeovers use the other copies");
                        BTreeMap::new()
                    });
                    return Ok(OpenLog {
                        log,
                        disk,
                        disk_id,
                        damage: LogDamage::new(salvaged, host.damage_report()),
                    });
                }
                Err(error) => error,
            };
            let is_full = matches!(error, OpenError::NoSpace { .. });
            if error.is_damage() && !repaired && self.is_replaceable().await {
                let finding = error.finding();
                error!(
                    finding,
                    "setting damaged WAL files aside; their records are recovered from the other brokers' copies. Check the disk of wal.dir"
                );
                if let Some(report) = host.damage_report() {
                    let path = report.directory().display();
                    report.add(&finding).map_err(|error| format!("cannot write to {path}: {error}"))?;
                }
                (disk, repaired) = (host.set_aside(directory, disk)?, true);
            } else if is_full && DiskCache::clear(&*host.cache_files()).await {
                warn!("emptied the disk cache, because a log needs its space");
            } else if is_full && !freed && self.free_space(disk_id).await? {
                freed = true;
            } else {
                return Err(error.into());
            }
        }
    }

    /// Whether every segment that the log may hold has a copy on another broker.
    async fn is_replaceable(&self) -> bool {
        if self.deps.port.is_none() {
            return false;
        }
        self.metadata.wait_until_current().await;
        self.directory == Directory::Mirror
            || self
                .metadata
                .image()
                .segments_of(self.deps.config.node)
                .all(|segment| !segment.members.is_empty())
    }

    /// The copies that the metadata still lists for this directory under an id other than the `present` one.
    async fn earlier_copies(&self, present: DiskId) -> Vec<CopyOf> {
        self.metadata.wait_until_current().await;
        let node = self.deps.config.node;
        let copy = |segment: &Segment| {
            let disk = match self.directory == Directory::Wal {
                true => (segment.owner == node).then_some(segment.disk)?,
                false => segment.members.iter().find(|member| member.node == node)?.disk,
            };
            let (segment, owner) = (segment.id.get(), segment.owner.get());
            (disk != present).then(|| CopyOf { segment, owner, disk: disk.get().as_u128() })
        };
        self.metadata.image().segments().filter_map(copy).collect()
    }

    async fn salvage(&self, present: DiskId) -> Result<BTreeMap<u64, SalvagedCopy>> {
        let Some(files) = self.host.open_set_aside(self.directory).await? else { return Ok(BTreeMap::new()) };
        let wanted = self.earlier_copies(present).await;
        Ok(if wanted.is_empty() { BTreeMap::new() } else { aquifer_wal::salvage(&files, &wanted).await? })
    }

    /// Deletes the files that were set aside, unless a takeover may need them. Returns whether it has deleted them.
    async fn free_space(&self, present: DiskId) -> Result<bool> {
        let Ok(Some(files)) = self.host.open_set_aside(self.directory).await else { return Ok(false) };
        if !self.earlier_copies(present).await.is_empty() {
            return Ok(false);
        }
        warn!(path = %files.path().display(), "deleting damaged WAL files whose records are safe, because the new log needs their space");
        for file in files.list().await? {
            files.remove(&file.name).await?;
        }
        Ok(true)
    }
}
