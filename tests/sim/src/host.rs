//! A simulated machine as the host of the real start-up, and the configuration of its broker.

use std::sync::Arc;
use std::time::Duration;

use aquifer_disk::Disk;
use aquifer_groups::GroupConfig;
use aquifer_image::{Endpoint, RegisterBroker, SecurityProtocol};
use aquifer_lifecycle::{BrokerConfig, Directory, Host, Opened, Result, SpoolSettings, WalMode};
use aquifer_objects::Store;
use aquifer_partition::PartitionsConfig;
use aquifer_recovery::JournalConfig;
use aquifer_runtime::{DamageReport, Random};
use aquifer_sizing::FinalSizes;
use aquifer_spool::{CacheFiles, SpoolConfig};
use aquifer_stream::{Durability, StoreSet, StreamsConfig};
use aquifer_transactions::TransactionConfig;
use aquifer_types::{BrokerEpoch, DiskId};
use aquifer_wal::{MirrorStoreConfig, WalConfig};
use futures::future::BoxFuture;

use crate::groups;
use crate::idle_compaction::FORGET_ABORTED_AFTER;
use crate::machine::Machine;
use crate::planted::Planted;

/// `broker.heartbeat.interval.ms`
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// `store.start.wait.ms`
const STORE_WAIT: Duration = Duration::from_secs(20);
/// `store.delete.delay.ms`
pub(crate) const REMOVAL_DELAY_MS: i64 = 2_000;

pub(crate) struct SimulatedHost<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) store: &'a Store,
    pub(crate) random: &'a Random,
    /// Whether the process imitates the first release, which had neither a spool nor feature levels.
    pub(crate) first_release: bool,
}

impl Host for SimulatedHost<'_> {
    fn open_stores(&self) -> BoxFuture<'_, Result<StoreSet>> {
        Box::pin(async move { Ok(self.store.clone().into()) })
    }

    /// A machine keeps its `wal.mode`, and object mode creates neither a mirror nor a spool.
    fn exists(&self, directory: Directory) -> bool {
        directory == Directory::Wal || self.machine.wal_mode != WalMode::Object
    }

    fn open_disk(&self, directory: Directory) -> BoxFuture<'_, Result<Arc<dyn Disk>>> {
        Box::pin(async move {
            let disk = match directory {
                Directory::Wal => self.machine.wal_disk().0,
                Directory::Mirror => self.machine.mirror_disk().0,
                Directory::Spool => self.machine.spool().disk.clone(),
            };
            Ok(disk.attach()?)
        })
    }

    fn cache_files(&self) -> Arc<dyn CacheFiles> {
        self.machine.cache().directory.clone()
    }

    fn disk_id(&self, directory: Directory) -> Result<DiskId> {
        match directory {
            Directory::Wal => Ok(self.machine.wal_disk().1),
            Directory::Mirror => Ok(self.machine.mirror_disk().1),
            Directory::Spool => Err("the spool holds no WAL files".into()),
        }
    }

    fn set_aside(&self, directory: Directory, _: Arc<dyn Disk>) -> Result<Arc<dyn Disk>> {
        Ok(self.machine.set_aside(directory, self.random).attach()?)
    }

    fn open_set_aside(&self, directory: Directory) -> BoxFuture<'_, Result<Option<Arc<dyn Disk>>>> {
        Box::pin(async move {
            let Some(disk) = self.machine.set_aside.lock().get(&directory).cloned() else { return Ok(None) };
            // The process that attached the disk before may not have released it.
            disk.kill();
            Ok(Some(disk.attach()?))
        })
    }

    fn set_aside_paths(&self) -> Vec<std::path::PathBuf> {
        Vec::new()
    }

    fn damage_report(&self) -> Option<DamageReport> {
        None
    }

    fn opened(&self, layer: Opened<'_>) {
        match (layer, &self.machine.takeovers) {
            (Opened::Metadata(metadata), _) => self.machine.follows(metadata.changes()),
            (Opened::Takeovers(takeovers), Some(last)) => *last.lock() = Some(takeovers.clone()),
            (Opened::Mirror(server), _) if self.machine.planted == Some(Planted::TrustedRestart) => {
                // The mirror then claims to have run since before every segment.
                server.registered(BrokerEpoch(0));
            }
            _ => {}
        }
    }

    /// The first release registers all its endpoints immediately, and no feature levels.
    fn registration(&self, registration: RegisterBroker) -> RegisterBroker {
        let machine = self.machine;
        match self.first_release && machine.planted != Some(Planted::BoastfulRelease) {
            true => RegisterBroker {
                endpoints: vec![client_endpoint(machine), machine.endpoint()],
                ..registration
            },
            false => registration,
        }
    }
}

impl SimulatedHost<'_> {
    /// Small sizes and short intervals, so that every mechanism runs often in a short simulation.
    pub(crate) fn config(&self) -> BrokerConfig {
        let machine = self.machine;
        let has_spool = !self.first_release && machine.planted != Some(Planted::NoSpool);
        let spool = SpoolSettings {
            files: SpoolConfig {
                size_bytes: Some(machine.spool_bytes),
                cache_bytes: Some(machine.cache_bytes),
                ..SpoolConfig::default()
            },
            min_copies: if machine.planted == Some(Planted::SingleCopy) { 1 } else { machine.min_copies },
        };
        BrokerConfig {
            node: machine.node,
            rack: machine.rack.clone(),
            weight: machine.weight,
            endpoints: vec![client_endpoint(machine)],
            heartbeat_interval: HEARTBEAT_INTERVAL,
            clock_hold: Duration::from_secs(3),
            mode: machine.wal_mode,
            min_copies: machine.min_copies,
            wal: WalConfig { capacity_bytes: machine.wal_bytes, ..WalConfig::default() },
            mirror: mirror_config(machine),
            spool: has_spool.then_some(spool),
            streams: streams_config(machine),
            journal: JournalConfig {
                enable: !self.first_release,
                interval: Some(machine.journal_interval),
                keep_ms: machine.keep_ms,
                ..JournalConfig::default()
            },
            partitions: PartitionsConfig {
                retention_interval: Duration::from_secs(5),
                forget_aborted_after: FORGET_ABORTED_AFTER,
                options: [("log.cleaner.backoff.ms".to_owned(), "1500".to_owned())].into(),
                ..PartitionsConfig::new(machine.node)
            },
            groups: GroupConfig {
                initial_rebalance_delay_ms: 300,
                min_session_timeout_ms: 500,
                options: groups::options(),
                ..GroupConfig::default()
            },
            shares: groups::shares_config(),
            transactions: TransactionConfig {
                abort_interval_ms: 500,
                first_epoch: machine.first_epoch,
                ..TransactionConfig::default()
            },
        }
    }
}

fn client_endpoint(machine: &Machine) -> Endpoint {
    Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: machine.host(),
        port: 9092,
        security: SecurityProtocol::Plaintext,
    }
}

fn mirror_config(machine: &Machine) -> MirrorStoreConfig {
    // As many files as a real mirror has.
    let capacity_bytes = machine.mirror_bytes;
    let wal = WalConfig { capacity_bytes, file_bytes: Some(capacity_bytes / 16), ..WalConfig::default() };
    let mut config = MirrorStoreConfig { wal, ..MirrorStoreConfig::default() };
    if machine.planted == Some(Planted::FullMirrors) {
        config.segments = 1;
    }
    config
}

fn streams_config(machine: &Machine) -> StreamsConfig {
    let (durability, upload_age_ms) = match machine.wal_mode {
        WalMode::Local | WalMode::Mirror | WalMode::MirrorFast => (Durability::Wal, 1_500),
        WalMode::Object => (Durability::Store, 250),
    };
    let idle_sweeper = machine.planted == Some(Planted::IdleSweeper);
    let config = StreamsConfig {
        durability,
        unoffloaded_max_bytes: 2 << 20,
        upload_bytes: 64 << 10,
        upload_age: Duration::from_millis(upload_age_ms),
        // The limit must exceed the difference between two clocks.
        prepared_limit: Duration::from_secs(if machine.lag.is_some() { 90 } else { 12 }),
        retain_after_offload: Duration::from_millis(500),
        log_cache_bytes: 64 << 10,
        block_cache_bytes: 256 << 10,
        takeover_partitions: 3,
        store_wait: STORE_WAIT,
        accept_store_state: machine.accepted_state.lock().clone(),
        removal_delay_ms: REMOVAL_DELAY_MS,
        merged_object_bytes: machine.merged_object_bytes,
        // A partition that moves changes between brokers with and without final objects.
        final_sizes: match machine.node.0 % 2 {
            0 => FinalSizes::SMALLEST,
            _ => FinalSizes { range_bytes: 2 << 10, object_bytes: 4 << 10 },
        },
        merge_from: 2 + machine.node.0 as usize % 2,
        merge_age: Duration::from_secs(1),
        merge_interval: Duration::from_millis(500),
        seal_from: 2,
        manifest_ranges: 8,
        manifest_cache_bytes: 4 << 10,
        sweep_interval: if idle_sweeper { Duration::from_secs(3_600) } else { Duration::from_secs(1) },
        leftover_interval: Duration::from_secs(if idle_sweeper { 3_600 } else { 5 }),
        ..StreamsConfig::default()
    };
    if machine.is_among_many {
        return StreamsConfig {
            upload_age: if durability == Durability::Wal {
                Duration::from_secs(300)
            } else {
                config.upload_age
            },
            merge_from: 4,
            merge_interval: Duration::from_secs(5),
            sweep_interval: Duration::from_secs(10),
            leftover_interval: Duration::from_secs(60),
            ..config
        };
    }
    if !machine.is_busy {
        return config;
    }
    StreamsConfig {
        unoffloaded_max_bytes: 8 << 20,
        upload_bytes: 2 << 20,
        upload_age: Duration::from_secs(5),
        log_cache_bytes: 4 << 20,
        block_cache_bytes: 4 << 20,
        merge_interval: Duration::from_secs(3_600),
        ..config
    }
}
