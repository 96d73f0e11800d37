//! Turns I/O errors, hangs and missing mounts into findings that outlast the process.
//!
//! ```text
//!   a drive fails or hangs ──┬──> damaged/report.txt, as soon as the disk accepts it <──┐ this or a later process
//!                            └──> the metadata, from which the other nodes report it ───┘ moves the finding
//!   a directory's location differs from the one in the metadata ──> damaged/report.txt
//! ```
//!
//! A finding always ends in the report, so an operator clears every finding in the same way.

mod drives;
pub(crate) mod mounts;
mod relay;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient, Source};
use aquifer_disk::{Disk, DiskError};
use aquifer_heartbeat::Port;
use aquifer_image::{DiskChange, DiskFinding, Image, Level, RecordDisks};
use aquifer_lifecycle::{Directory, Tasks, WalMode};
use aquifer_runtime::{DamageReport, OnEnd, Random, TaskGroup, blocking, in_place};
use aquifer_settings::Settings;
use aquifer_types::{NodeId, single_line};
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::{debug, error};

use self::drives::{CHECK_INTERVAL, Drives};
use self::relay::Relay;
use crate::conditions::Monitor;
use crate::disk_id;
use crate::host::{CACHE, MIRROR, SPOOL};

/// The interval between the attempts to write a report, and between the comparisons with the metadata.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// How long an exiting process waits for the write of a report.
const LAST_WRITE_LIMIT: Duration = Duration::from_secs(1);
const MAX_FINDING_BYTES: usize = 1024;

/// Watches the disks of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DiskWatch(Arc<Inner>);

struct Inner {
    node: NodeId,
    wal_dir: Option<DataDirectory>,
    /// `None` on a node that is no controller, and so stores nothing there.
    metadata_dir: Option<DataDirectory>,
    monitor: Arc<Monitor>,
    drives: Mutex<Drives>,
    /// The latest finding about a drive, until the metadata or another controller has it.
    unsent: Mutex<Option<DiskFinding>>,
    relay: OnceLock<Relay>,
    metadata: OnceLock<MetadataClient>,
    /// Set when the locations have been compared with the metadata. It tells whether a mount is missing.
    lacks_mount: OnceLock<bool>,
}

/// `wal.dir` or `metadata.dir`, as this process has found it.
struct DataDirectory {
    path: String,
    /// Whether it was empty, so that earlier findings concern another disk.
    is_new: bool,
    /// The [locations](mounts) of the directories in it that may have a drive of their own.
    locations: BTreeMap<String, String>,
    device: Mutex<Option<u64>>,
}

impl DataDirectory {
    /// Blocks.
    fn new(path: &Path, is_new: bool, mountable: &[PathBuf]) -> Self {
        let locate = |path: &PathBuf| Some((text(path), text(&mounts::location(path)?)));
        Self {
            path: text(path),
            is_new,
            locations: mountable.iter().filter_map(locate).collect(),
            device: Mutex::default(),
        }
    }

    fn finding(&self, text: &str) -> DiskFinding {
        DiskFinding { directory: self.path.clone(), text: single_line(text, MAX_FINDING_BYTES) }
    }

    /// Its directories that were on a file system of their own, and are not any more. The directory itself stands for those in it.
    fn lost_mounts(&self, recorded: &BTreeMap<String, String>) -> Vec<&str> {
        let has_lost = |(path, now): &(&String, &String)| {
            recorded
                .get(*path)
                .is_some_and(|before| mounts::has_lost_mount(Path::new(before), Path::new(now)))
        };
        let lost: Vec<_> = self.locations.iter().filter(has_lost).map(|(path, _)| path.as_str()).collect();
        if lost.contains(&self.path.as_str()) { vec![&self.path] } else { lost }
    }

    /// Whether its device has changed since the previous call. Blocks.
    fn update_device(&self) -> bool {
        let Some((now, _)) = mounts::device(Path::new(&self.path)) else { return false };
        let before = self.device.lock().replace(now);
        before.is_some_and(|before| before != now)
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

impl DiskWatch {
    /// Examines the directories before the node creates anything in them, and starts the tasks.
    pub(crate) fn start(settings: &Settings, monitor: Arc<Monitor>, tasks: &Tasks) -> Self {
        let (wal_dir, metadata_dir) = in_place(|| examine(settings));
        let (drives, unsent, relay, metadata, lacks_mount) = Default::default();
        let node = settings.node;
        let watch = Self(Arc::new(Inner {
            node,
            wal_dir,
            metadata_dir,
            monitor,
            drives,
            unsent,
            relay,
            metadata,
            lacks_mount,
        }));
        // The first task must keep running while the second one waits for a disk.
        let (checking, stopping) = (watch.clone(), tasks.storing.stopping().clone());
        tasks.storing.spawn("disk watch", OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(checking.until_fatal_failure()).await.map_or(Ok(()), Err)
        });
        let recording = watch.clone();
        spawn(&tasks.serving, "disk reports", async move { recording.keep_recording().await });
        watch
    }

    /// Connects the watch to the quorum. A broker must also call [`Self::follow`].
    pub(crate) fn connect(&self, port: Option<&Port>, source: &Source, random: &Random, tasks: &Tasks) {
        self.0.relay.get_or_init(|| Relay { node: self.0.node, port: port.cloned(), source: source.clone() });
        let Source::Member(quorum) = source else { return };
        self.0.drives.lock().add_metadata(quorum.clone());
        if let Some(port) = port {
            relay::serve(port, quorum, &tasks.deciding);
        }
        if self.0.wal_dir.is_none() {
            let (watch, quorum, random, storing) =
                (self.clone(), quorum.clone(), random.clone(), tasks.storing.clone());
            spawn(&tasks.storing, "disk metadata", async move {
                let config = ClientConfig { form_limit: None, ..ClientConfig::default() };
                if let Ok(metadata) = MetadataClient::start(quorum, config, &random, &storing).await {
                    watch.follow(&metadata);
                }
            });
        }
    }

    pub(crate) fn follow(&self, metadata: &MetadataClient) {
        self.0.metadata.get_or_init(|| metadata.clone());
    }

    /// Watches a directory in `wal.dir` from now on, or notes why its drive has refused the opening.
    pub(crate) fn opened(&self, directory: Directory, disk: &Result<Arc<dyn Disk>, DiskError>) {
        match disk {
            Ok(disk) => {
                if let Some(status) = disk.status() {
                    self.0.drives.lock().add(directory, disk.path(), status);
                }
            }
            Err(error) if error.is_drive_fault() || matches!(error, DiskError::Dead(_)) => {
                self.drive_failed(self.0.wal_dir.as_ref(), &error.to_string());
            }
            Err(_) => {}
        }
    }

    /// Notes an I/O error in the disk cache. The finding names no file, so that the report stays short.
    pub(crate) fn cache_failed(&self, error: &std::io::Error, is_beside_wal: bool) {
        let cache = if is_beside_wal { "the disk cache" } else { "the separate drive of the disk cache" };
        if let Some(directory) = &self.0.wal_dir {
            self.found(directory.finding(&format!("an operation on {cache} failed: {error}")));
        }
    }

    /// Reports the mounts that are missing. Only the first call has an effect, and its `image` must be current.
    pub(crate) fn check_mounts(&self, image: &Image) {
        self.0.lacks_mount.get_or_init(|| {
            let Some(recorded) = image.disks(self.0.node) else { return false };
            let mut lacks_mount = false;
            for directory in self.directories() {
                let lost = directory.lost_mounts(&recorded.locations);
                if lost.is_empty() {
                    continue;
                }
                let path = lost.join(" and of ");
                lacks_mount = true;
                self.found(directory.finding(&format!(
                    "the disk of {path} is not mounted, so the node writes to the file system that contains the mount point"
                )));
            }
            lacks_mount
        });
    }

    /// Checks the drives of a process that is about to exit, and sends its finding while the internal port is still open.
    pub(crate) async fn send_last_findings(&self) {
        self.check_drives();
        self.send().await;
    }

    /// Writes the findings of such a process, unless their disk hangs.
    pub(crate) async fn write_last_findings(&self) {
        let _ = timeout(LAST_WRITE_LIMIT, self.write_reports()).await;
    }

    fn directories(&self) -> impl Iterator<Item = &DataDirectory> {
        self.0.wal_dir.iter().chain(&self.0.metadata_dir)
    }

    fn found(&self, finding: DiskFinding) {
        let mut unwritten = self.0.monitor.unwritten_findings.lock();
        if !unwritten.contains(&finding) {
            error!(directory = finding.directory, finding = finding.text, "a disk is suspect");
            unwritten.push(finding);
        }
    }

    fn drive_failed(&self, directory: Option<&DataDirectory>, text: &str) {
        let Some(finding) = directory.map(|directory| directory.finding(text)) else { return };
        *self.0.unsent.lock() = Some(finding.clone());
        self.found(finding);
    }

    fn check_drives(&self) {
        let mut drives = self.0.drives.lock();
        if let Some(text) = drives.check_metadata() {
            self.drive_failed(self.0.metadata_dir.as_ref(), &text);
        }
        for text in drives.check_wal() {
            self.drive_failed(self.0.wal_dir.as_ref(), &text);
        }
    }

    /// An idle broker would otherwise stay ready, and receive partitions, until its next write.
    async fn until_fatal_failure(&self) -> String {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            checks.tick().await;
            self.check_drives();
            if let Some(failure) = self.0.drives.lock().fatal_failure() {
                return failure;
            }
            self.send().await;
        }
    }

    async fn send(&self) {
        let unsent = self.0.unsent.lock().clone();
        if let (Some(finding), Some(relay), Some(metadata)) =
            (unsent, self.0.relay.get(), self.0.metadata.get())
            && relay.send(metadata, &finding).await
        {
            self.0.unsent.lock().take_if(|unsent| *unsent == finding);
        }
    }

    async fn keep_recording(&self) {
        loop {
            sleep(RECORD_INTERVAL).await;
            let watch = self.clone();
            // A panic has been logged, and the next check may succeed.
            let _ = blocking(move || watch.check_devices()).await;
            self.write_reports().await;
            if let Some(metadata) = self.0.metadata.get() {
                self.reconcile(metadata).await;
            }
        }
    }

    /// Notices a mount over a directory whose files are open. It also hides the report, so the finding is added to the new one. Blocks.
    fn check_devices(&self) {
        const FINDING: &str =
            "its mount changed while the node was running, which takes effect only with a restart";
        for directory in self.directories() {
            let has_changed = directory.update_device();
            if has_changed {
                self.found(directory.finding(FINDING));
            }
        }
    }

    /// Returns whether the reports have all findings.
    async fn write_reports(&self) -> bool {
        let monitor = self.0.monitor.clone();
        let findings = monitor.unwritten_findings.lock().clone();
        if findings.is_empty() {
            return true;
        }
        let write = move || {
            for finding in findings {
                match DamageReport::of(Path::new(&finding.directory)).add(&finding.text) {
                    Ok(()) => {
                        // The condition must not end for a moment.
                        monitor.read_damage_reports();
                        monitor.unwritten_findings.lock().retain(|unwritten| *unwritten != finding);
                    }
                    Err(error) => debug!(%error, "could not write the report about a suspect disk yet"),
                }
            }
            monitor.unwritten_findings.lock().is_empty()
        };
        blocking(write).await.unwrap_or(false)
    }

    /// Moves a finding from the metadata to its report, and records the locations. The metadata keeps its evidence until the reports
    /// have every finding.
    async fn reconcile(&self, metadata: &MetadataClient) {
        let node = self.0.node;
        if self.0.lacks_mount.get().is_none() {
            if metadata.catch_up(RECORD_INTERVAL).await.is_err() {
                return;
            }
            self.check_mounts(&metadata.image());
        }
        let recorded = {
            let image = metadata.image();
            if image.level() < Level::STORE_SAFETY || image.is_decommissioned(node) {
                return;
            }
            image.disks(node).cloned().unwrap_or_default()
        };
        let mut changes = Vec::new();
        if let Some(finding) = recorded.finding {
            if !self.is_of_replaced_disk(&finding) {
                self.found(finding);
            }
            changes.push(DiskChange::Finding(None));
        }
        let locations: BTreeMap<_, _> = self.directories().flat_map(|it| it.locations.clone()).collect();
        if locations != recorded.locations {
            changes.push(DiskChange::Locations(locations));
        }
        if !self.write_reports().await {
            return;
        }
        for change in changes {
            if let Err(error) = metadata.propose(RecordDisks { node, change }).await {
                debug!(%error, "could not record the state of this node's disks yet");
            }
        }
    }

    /// An empty directory is on a new disk, unless the old disk is merely not mounted.
    fn is_of_replaced_disk(&self, finding: &DiskFinding) -> bool {
        let lacks_mount = self.0.lacks_mount.get() == Some(&true);
        let directory = self.directories().find(|directory| directory.path == finding.directory);
        directory.is_none_or(|directory| directory.is_new && !lacks_mount)
    }
}

/// `wal.dir` and `metadata.dir`. Blocks.
fn examine(settings: &Settings) -> (Option<DataDirectory>, Option<DataDirectory>) {
    let wal_dir = settings.storage.as_ref().map(|storage| {
        let path = &storage.wal_dir;
        let mountable = match storage.mode {
            WalMode::Object => Vec::new(),
            _ => vec![path.clone(), path.join(CACHE), path.join(MIRROR), path.join(SPOOL)],
        };
        DataDirectory::new(path, matches!(path.join(disk_id::FILE).try_exists(), Ok(false)), &mountable)
    });
    let path = &settings.metadata_dir;
    let has_log = settings.roles.controller || settings.cluster.internal.is_none();
    let metadata_dir = has_log
        .then(|| DataDirectory::new(path, !aquifer_quorum::has_begun(path), std::slice::from_ref(path)));
    (wal_dir, metadata_dir)
}

/// Runs `task` until the group stops.
fn spawn(tasks: &TaskGroup, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    let stopping = tasks.stopping().clone();
    tasks.spawn(name, OnEnd::Continue, async move {
        stopping.run_until_cancelled(task).await;
        Ok::<_, Infallible>(())
    });
}
