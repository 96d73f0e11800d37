//! The real machine of a broker: the directories below `wal.dir`, and the object stores that the settings name.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use aquifer_admin::OpenLayers;
use aquifer_disk::{DeviceInfo, Disk, DiskOptions, Drives, is_same_file_system};
use aquifer_image::{Endpoint, Image};
use aquifer_lifecycle::{
    BrokerConfig, CacheDirectory, CacheFiles, Directory, DiskCache, Host, Opened, Result, SpoolConfig,
    SpoolSettings,
};
use aquifer_mirror::{PeerCopies, Takeovers};
use aquifer_objects::{StoreOptions, is_on_file_system_of};
use aquifer_runtime::{Clock, DamageReport, Random};
use aquifer_settings::{Settings, StorageSettings};
use aquifer_shares::SharesConfig;
use aquifer_stream::StoreSet;
use aquifer_types::DiskId;
use aquifer_wal::MirrorStoreConfig;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tracing::warn;

use crate::disk_id;
use crate::disks::{DiskWatch, mounts};
use crate::set_aside::{self, SetAside};

/// The directory of the mirror log below `wal.dir`.
pub(crate) const MIRROR: &str = "mirror";
/// The directory of the spool below `wal.dir`.
pub(crate) const SPOOL: &str = "spool";
/// The directory of the disk cache below `wal.dir`.
pub(crate) const CACHE: &str = "cache";
/// With less free space, a node may fail before its disk cache can shrink.
const START_BYTES: u64 = 32 << 20;
/// The directory below `wal.dir` in which earlier releases kept a damaged mirror log.
const DAMAGED_MIRROR: &str = "mirror.damaged";

/// Opens the stores of `store.url` and `store.secondary.url`, without waiting for them to respond.
///
/// # Errors
/// The URL or the options of a store cannot be used.
pub fn open_stores(
    storage: &StorageSettings,
    clock: Clock,
    random: Random,
    drives: Drives,
) -> BoxFuture<'_, std::result::Result<StoreSet, aquifer_objects::OpenError>> {
    Box::pin(async move {
        let options = |options: &StoreOptions| StoreOptions { drives: drives.clone(), ..options.clone() };
        let first =
            aquifer_objects::open(&storage.url, &options(&storage.store), clock.clone(), random.clone())
                .await?;
        let Some(secondary) = &storage.secondary else { return Ok(first.into()) };
        let opened = aquifer_objects::open(&secondary.url, &options(&secondary.store), clock, random).await;
        Ok(StoreSet::new(first, Some(opened.map_err(with_secondary_names)?)))
    })
}

/// The store's client names its options as those of the first store.
fn with_secondary_names(error: aquifer_objects::OpenError) -> aquifer_objects::OpenError {
    use aquifer_objects::OpenError::{Option, Unusable};
    let (url, reason) = match error {
        Option { url, option, reason } => {
            (url, format!("option store.{}: {reason}", option.trim_start_matches("store.")))
        }
        Unusable { url, reason } => (url, reason),
        other => return other,
    };
    let reason =
        reason.replace("store.s3.", "store.secondary.s3.").replace("store.hdfs.", "store.secondary.hdfs.");
    Unusable { url, reason }
}

fn cache_directory(storage: &StorageSettings, drives: &Drives) -> CacheDirectory {
    let path = storage.wal_dir.join(CACHE);
    let gate = drives.gate(&path);
    CacheDirectory::new(path, storage.streams.block_cache_bytes, gate)
}

/// Empties the disk cache if other files have filled its file system while the node was stopped.
pub(crate) async fn free_space_for_start(storage: &StorageSettings) {
    let files = cache_directory(storage, &Drives::default());
    if files.available().await.is_ok_and(|bytes| bytes < START_BYTES) && DiskCache::clear(&files).await {
        warn!("emptied the disk cache, because its file system is full");
    }
}

pub(crate) struct Machine<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) storage: &'a StorageSettings,
    pub(crate) clock: &'a Clock,
    pub(crate) random: &'a Random,
    /// The admin API answers before the broker serves, from the layers that are open by then.
    pub(crate) open: OpenLayers,
    pub(crate) takeovers: watch::Sender<Option<Takeovers<PeerCopies>>>,
    /// Set when the WAL's directory is opened.
    pub(crate) wal_device: &'a OnceLock<DeviceInfo>,
    pub(crate) disks: &'a DiskWatch,
    pub(crate) drives: Drives,
}

impl Machine<'_> {
    /// The configuration of a broker whose clients connect to `endpoints`.
    pub(crate) fn config(&self, endpoints: Vec<Endpoint>) -> BrokerConfig {
        let Self { settings, storage, .. } = self;
        let files = self.spool_config();
        BrokerConfig {
            node: settings.node,
            rack: settings.rack.clone(),
            weight: settings.weight,
            endpoints,
            heartbeat_interval: settings.cluster.heartbeat,
            clock_hold: aquifer_lifecycle::clocks::JUMP_HOLD,
            mode: storage.mode,
            min_copies: storage.min_copies,
            wal: storage.wal.clone(),
            mirror: MirrorStoreConfig { wal: storage.mirror.clone(), ..MirrorStoreConfig::default() },
            spool: Some(SpoolSettings { files, min_copies: storage.min_copies }),
            streams: storage.streams.clone(),
            journal: storage.journal.clone(),
            partitions: settings.partitions.clone(),
            groups: settings.groups.clone(),
            shares: SharesConfig {
                options: settings.groups.options.clone(),
                topic_defaults: settings.partitions.options.clone(),
                default_partitions: settings.server.default_partitions,
                default_replication_factor: settings.server.default_replication_factor,
                ..SharesConfig::default()
            },
            transactions: settings.transactions.clone(),
        }
    }

    /// The spool's options, with the defaults that depend on the file systems that are mounted below `wal.dir`.
    fn spool_config(&self) -> SpoolConfig {
        let Self { storage, .. } = self;
        let mut config = storage.spool.clone().with_reserve_for(storage.streams.unoffloaded_max_bytes);
        let cache = storage.wal_dir.join(CACHE);
        config.shares_space_with_cache = is_same_file_system(&cache, &self.path(Directory::Spool));
        if is_on_file_system_of(&storage.url, &cache) {
            // A second copy on the same drive would be no faster.
            config.cache_bytes.get_or_insert(0);
        } else if !config.shares_space_with_cache && !self.is_cache_beside_wal() {
            config.cache_bytes.get_or_insert(u64::MAX);
        }
        config
    }

    fn is_cache_beside_wal(&self) -> bool {
        is_same_file_system(&self.storage.wal_dir.join(CACHE), &self.storage.wal_dir)
    }

    fn disk_options(&self) -> DiskOptions {
        DiskOptions { engine: self.storage.engine, drives: self.drives.clone() }
    }

    fn path(&self, directory: Directory) -> PathBuf {
        let wal = &self.storage.wal_dir;
        match directory {
            Directory::Wal => wal.clone(),
            Directory::Mirror => wal.join(MIRROR),
            Directory::Spool => wal.join(SPOOL),
        }
    }

    fn aside(&self, directory: Directory) -> SetAside {
        let name = match directory {
            Directory::Wal => "wal",
            Directory::Mirror => MIRROR,
            Directory::Spool => SPOOL,
        };
        let (from, wal_dir) = (self.path(directory), &self.storage.wal_dir);
        // A file cannot be renamed to another file system.
        let parent = if mounts::is_same_mount(&from, wal_dir) { wal_dir } else { &from };
        SetAside { to: parent.join(DamageReport::DIRECTORY).join(name), from }
    }

    /// Warns of each user in `cluster.first.users` who cannot log in, because the cluster was founded without that user.
    fn warn_of_missing_users(&self, image: &Image) {
        let scram = &image.security().scram;
        for user in &self.settings.first_users {
            if !scram.contains_key(&(user.name.clone(), user.mechanism as i8)) {
                warn!(
                    user = user.name,
                    "cluster.first.users lists a user that does not exist in this cluster: the option applies only when a cluster \
                     is created; add users later with `aquifer access apply`"
                );
            }
        }
    }
}

impl Host for Machine<'_> {
    fn open_stores(&self) -> BoxFuture<'_, Result<StoreSet>> {
        let opening = open_stores(self.storage, self.clock.clone(), self.random.clone(), self.drives.clone());
        Box::pin(async move { Ok(opening.await?) })
    }

    fn set_spool_aside(&self, damage: &str) -> Result<()> {
        let report = DamageReport::of(&self.storage.wal_dir);
        let SetAside { from, to: kept } = self.aside(Directory::Spool);
        let moved = report.add(damage).and_then(|()| set_aside::move_spool(&from, &kept));
        let failed = |error| {
            format!(
                "cannot move the damaged spool to {}: {error}; repair or replace the disk",
                kept.display()
            )
        };
        Ok(moved.map_err(failed)?)
    }

    fn exists(&self, directory: Directory) -> bool {
        self.path(directory).exists()
    }

    fn open_disk(&self, directory: Directory) -> BoxFuture<'_, Result<Arc<dyn Disk>>> {
        Box::pin(async move {
            let disk = aquifer_disk::open(&self.path(directory), &self.disk_options()).await;
            self.disks.opened(directory, &disk);
            let disk = disk?;
            self.aside(directory).complete()?;
            if matches!(directory, Directory::Wal) {
                self.wal_device.get_or_init(|| disk.info().clone());
            }
            Ok(disk)
        })
    }

    fn cache_files(&self) -> Arc<dyn CacheFiles> {
        let (disks, is_beside_wal) = (self.disks.clone(), self.is_cache_beside_wal());
        let files = cache_directory(self.storage, &self.drives);
        Arc::new(files.on_drive_fault(move |error| disks.cache_failed(error, is_beside_wal)))
    }

    fn disk_id(&self, directory: Directory) -> Result<DiskId> {
        Ok(disk_id::of(&self.path(directory), &self.storage.wal_dir, self.random)?)
    }

    fn set_aside(&self, directory: Directory, disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>> {
        self.aside(directory).run()?;
        Ok(disk)
    }

    fn open_set_aside(&self, directory: Directory) -> BoxFuture<'_, Result<Option<Arc<dyn Disk>>>> {
        Box::pin(async move {
            let (path, options) = (self.aside(directory).to, self.disk_options());
            Ok(if path.exists() { Some(aquifer_disk::open(&path, &options).await?) } else { None })
        })
    }

    fn set_aside_paths(&self) -> Vec<PathBuf> {
        let paths =
            [Directory::Wal, Directory::Mirror, Directory::Spool].map(|directory| self.aside(directory).to);
        paths.into_iter().chain([self.storage.wal_dir.join(DAMAGED_MIRROR)]).collect()
    }

    fn damage_report(&self) -> Option<DamageReport> {
        Some(DamageReport::of(&self.storage.wal_dir))
    }

    fn opened(&self, layer: Opened<'_>) {
        match layer {
            Opened::Metadata(metadata) => {
                self.warn_of_missing_users(&metadata.image());
                self.disks.follow(metadata);
                self.open.metadata.set(metadata.clone());
            }
            Opened::Mirror(_) => {}
            Opened::Stores(stores) => {
                let secret = self.storage.journal.secret.clone();
                self.open.store.set(stores.clone(), self.open.metadata.clone(), secret);
            }
            Opened::Takeovers(takeovers) => _ = self.takeovers.send_replace(Some(takeovers.clone())),
            Opened::Streams(streams) => self.open.store.set_streams(streams.clone()),
        }
    }
}
