//! The machine that a broker runs on.

use std::path::PathBuf;
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_disk::Disk;
use aquifer_image::RegisterBroker;
use aquifer_mirror::{MirrorServer, PeerCopies, Takeovers};
use aquifer_runtime::DamageReport;
use aquifer_spool::CacheFiles;
use aquifer_stream::{StoreSet, Streams};
use aquifer_types::{ClusterId, DiskId, NodeId};
use aquifer_wal::Identity;
use futures::future::BoxFuture;

use crate::Result;

/// Opens the disks and the object store of a broker. A host never decides *when* something is opened.
pub trait Host: Sync {
    /// Opens the object stores, without waiting for them to respond.
    fn open_stores(&self) -> BoxFuture<'_, Result<StoreSet>>;

    /// Whether an earlier process created `directory`.
    fn exists(&self, directory: Directory) -> bool;

    /// Opens `directory`, and creates it if necessary.
    fn open_disk(&self, directory: Directory) -> BoxFuture<'_, Result<Arc<dyn Disk>>>;

    /// The directory of the disk cache.
    fn cache_files(&self) -> Arc<dyn CacheFiles>;

    /// The id of an open directory of WAL files. An empty or replaced directory has a new id.
    fn disk_id(&self, directory: Directory) -> Result<DiskId>;

    /// Moves the damaged WAL files in `directory`, which is open as `disk`, aside. They replace the files of an earlier call.
    /// Returns the directory, which is now empty.
    fn set_aside(&self, directory: Directory, disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>>;

    /// Opens the files that any process has [set aside](Self::set_aside), if they still exist.
    fn open_set_aside(&self, directory: Directory) -> BoxFuture<'_, Result<Option<Arc<dyn Disk>>>>;

    /// The directories in which damaged files with records may be kept.
    fn set_aside_paths(&self) -> Vec<PathBuf>;

    /// The report about the disk of `wal.dir`, if the host keeps one.
    fn damage_report(&self) -> Option<DamageReport>;

    /// Reports a layer as soon as it is open. The rest of the start can take long, and operators need answers meanwhile.
    fn opened(&self, layer: Opened<'_>);

    /// Moves a spool directory that cannot be opened out of the way, and reports the disk.
    fn set_spool_aside(&self, damage: &str) -> Result<()> {
        Err(damage.into())
    }

    /// The registration to propose. The simulation changes it to imitate an earlier release.
    fn registration(&self, registration: RegisterBroker) -> RegisterBroker {
        registration
    }
}

/// A directory of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Directory {
    /// The broker's own WAL.
    Wal,
    /// Copies of other brokers' WAL segments.
    Mirror,
    /// Spooled objects and excerpts.
    Spool,
}

/// A layer that has just been opened.
#[derive(Clone, Copy, Debug)]
pub enum Opened<'a> {
    /// The broker has the current metadata.
    Metadata(&'a MetadataClient),
    /// The broker serves its copies of other brokers' WAL segments.
    Mirror(&'a MirrorServer),
    /// The object stores, which may not have responded yet.
    Stores(&'a StoreSet),
    /// Takeovers run. The first one recovers what the previous process of this node left.
    Takeovers(&'a Takeovers<PeerCopies>),
    /// The broker writes a WAL segment of its own.
    Streams(&'a Streams),
}

/// The owner that is recorded in a directory of WAL files.
pub fn identity(cluster: ClusterId, disk: DiskId, node: NodeId) -> Identity {
    let cluster = cluster.0.as_u64_pair();
    Identity { cluster: cluster.0 ^ cluster.1, disk: disk.0.as_u128(), owner: node.get() }
}
