//! Checks the disks of the WAL and the metadata: durability of flushes, latency and free space.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use aquifer_disk::{DeviceInfo, DiskError, DiskOptions, Engine};
use aquifer_runtime::DamageReport;
use indicatif::BinaryBytes;
use rustix::fs::{Access, access};
use rustix::io::Errno;

use super::finding::Findings;
use super::unit::Unit;

/// The minimum free space for the metadata.
const METADATA_BYTES: u64 = 1 << 30;
/// The disk latency above which producers are noticeably delayed, in microseconds.
const SLOW_US: u64 = 4_000;
/// With the value 1, only privileged processes and the members of one group may use io_uring.
const IO_URING_DISABLED: &str = "/proc/sys/kernel/io_uring_disabled";
/// The directories that systemd creates when it starts the unit.
const UNIT_DIRECTORIES: [&str; 2] = ["/var/lib/aquifer", "/var/log/aquifer"];
/// The directories in `wal.dir` that can have a drive of their own, each with the subject of its findings.
pub(super) const MOUNTABLE: [(&str, &str); 3] =
    [("cache", CACHE), ("mirror", "wal.dir/mirror"), ("spool", SPOOL)];
const CACHE: &str = "wal.dir/cache";
const SPOOL: &str = "wal.dir/spool";

/// A directory that a node writes.
pub(super) struct DataDir<'a> {
    pub(super) option: &'static str,
    pub(super) path: &'a Path,
    pub(super) engine: Engine,
    /// The disk space that the directory will need.
    pub(super) needed: u64,
}

impl DataDir<'static> {
    /// The data directory of a packaged installation.
    pub(super) fn packaged() -> Self {
        Self {
            option: "disk",
            path: Path::new("/var/lib/aquifer"),
            engine: Engine::Auto,
            needed: METADATA_BYTES,
        }
    }
}

impl<'a> DataDir<'a> {
    pub(super) fn metadata(path: &'a Path) -> Self {
        Self { option: "metadata.dir", path, engine: Engine::Threads, needed: METADATA_BYTES }
    }

    /// Checks the disk by writing a few blocks to a temporary directory.
    pub(super) async fn diagnose(&self, unit: Option<&Unit>, findings: &mut Findings) {
        let subject = self.option;
        if let Some(unit) = unit {
            self.owner(unit, findings);
        }
        if let Some(finding) = DamageReport::of(self.path).latest() {
            let remedy = "check or replace the disk; see docs/operate/monitoring.md#a-suspect-disk";
            findings.warn(subject, format!("the node has reported this disk as suspect ({finding})"), remedy);
        }
        let existing = existing(self.path);
        match rustix::fs::statvfs(&existing) {
            Ok(disk) => {
                let free = disk.f_bavail.saturating_mul(disk.f_frsize);
                if free < self.needed {
                    let found = format!(
                        "{} has {} of free space, and the node needs {}",
                        existing.display(),
                        BinaryBytes(free),
                        BinaryBytes(self.needed)
                    );
                    findings.problem(
                        subject,
                        found,
                        "free up disk space, or use a directory on a larger disk",
                    );
                }
            }
            Err(error) => findings.refusal(subject, format!("{}: {error}", existing.display())),
        }
        findings.fine(subject, super::encryption::describe(&existing));
        match measure(&existing, self.engine).await {
            Ok(info) => {
                judge(subject, &info, findings);
                if self.engine != Engine::Threads {
                    let is_restricted =
                        fs::read_to_string(IO_URING_DISABLED).is_ok_and(|mode| mode.trim() == "1");
                    judge_engine(&info, is_restricted && rustix::process::geteuid().is_root(), findings);
                }
            }
            Err(error) => findings.refusal(subject, error),
        }
    }

    /// Checks file ownership. Starting a node manually as root leaves files that the unit's user cannot write.
    fn owner(&self, unit: &Unit, findings: &mut Findings) {
        let Ok(found) = fs::metadata(self.path) else { return };
        if found.uid() != unit.uid {
            let (path, user) = (self.path.display(), &unit.user);
            findings.problem(
                self.option,
                format!("{path} is not owned by '{user}', the user of the systemd unit"),
                format!("chown -R {user}: {path}"),
            );
        }
    }
}

/// Checks that this process could write or create `path`, without changing anything.
pub(super) fn check_writable(subject: &str, path: &Path, findings: &mut Findings) {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let nearest = path.ancestors().find_map(|place| match access(place, Access::WRITE_OK) {
        Err(Errno::NOENT) => UNIT_DIRECTORIES.map(Path::new).contains(&place).then_some(Ok(())),
        result => Some(result),
    });
    let Some(Err(error)) = nearest else { return };
    let remedy = match error {
        Errno::ROFS => "add the directory to ReadWritePaths= of the systemd unit, or mount it for writing",
        _ => "correct the path, or allow the node's user to write to it",
    };
    findings.problem(subject, format!("cannot write to {}: {error}", path.display()), remedy);
}

/// The nearest existing ancestor. A node creates the missing directories.
fn existing(path: &Path) -> PathBuf {
    path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

async fn measure(directory: &Path, engine: Engine) -> Result<DeviceInfo, DiskError> {
    let own = directory.join(format!("aquifer-doctor-{}", std::process::id()));
    let opened = aquifer_disk::open(&own, &DiskOptions { engine, ..DiskOptions::default() }).await;
    let info = opened.map(|disk| disk.info().clone());
    // The directory may not have been created.
    let _ = fs::remove_dir_all(&own);
    info
}

/// `needed_privilege` means that this process could use io_uring although an ordinary user may be denied.
fn judge_engine(info: &DeviceInfo, needed_privilege: bool, findings: &mut Findings) {
    const SUBJECT: &str = "I/O engine";
    const REMEDY: &str = "the threads engine is as durable as io_uring but slower. Remove the cause (see \
                          docs/start/install.md#io_uring), or set wal.io.engine=threads to accept this engine";
    match &info.fallback {
        Some(reason) => findings.warn(SUBJECT, format!("the node falls back to threads: {reason}"), REMEDY),
        None if needed_privilege => findings.warn(
            SUBJECT,
            "kernel.io_uring_disabled is 1: root can use io_uring, but the node's user can use it only as a \
             member of kernel.io_uring_group",
            REMEDY,
        ),
        None => findings.fine(SUBJECT, info.engine),
    }
}

fn judge(subject: &str, info: &DeviceInfo, findings: &mut Findings) {
    let commit_us = info.commit_us.unwrap_or(0);
    let device = info.block_device.as_ref().map_or("the disk", |device| device.name.as_str());
    let found = format!("{} on {device}, a durable write takes {commit_us} us", info.filesystem);
    if subject == CACHE {
        // The cache need not be durable.
        return findings.fine(subject, format!("{} on {device}", info.filesystem));
    }
    match info.filesystem.as_str() {
        "tmpfs" => {
            return findings.problem(
                subject,
                "the directory is in memory (tmpfs)",
                "use a directory on a disk",
            );
        }
        "nfs" => {
            return findings.problem(
                subject,
                "the directory is on a network file system (nfs)",
                "use a directory on a local disk",
            );
        }
        "overlayfs" => {
            return findings.warn(
                subject,
                format!("{found}; the data is lost when the container is removed"),
                "mount an ext4 or XFS volume at this path",
            );
        }
        _ => {}
    }
    if info.may_ignore_flushes() {
        findings.problem(
            subject,
            format!("{found}, which is implausibly fast: the device has a volatile write cache and appears to ignore flushes"),
            format!(
                "a power failure may lose acknowledged records. Disable the write cache (`nvme set-feature /dev/{device} -f 6 -v 0`, \
                 `hdparm -W 0 /dev/{device}`); in a virtual machine, set the disk's cache mode to none or writethrough"
            ),
        );
    } else if commit_us >= SLOW_US {
        let remedy = match subject {
            "metadata.dir" => {
                "this latency delays elections and topic changes: check for other processes that write to the disk"
            }
            SPOOL => "this latency delays takeovers, and uploads during a store outage: use an SSD",
            _ => {
                "this latency delays every acknowledgement: use an NVMe disk, or check for other processes \
                 that write to the disk"
            }
        };
        findings.warn(subject, found, remedy);
    } else if !["ext4", "xfs"].contains(&info.filesystem.as_str()) {
        findings.warn(subject, found, "use ext4 or XFS; Aquifer is designed for these, and tested on ext4");
    } else {
        findings.fine(subject, found);
    }
}

#[cfg(test)]
mod tests {
    use aquifer_disk::{BlockDevice, SyncStrategy};

    use super::super::finding::State;
    use super::*;

    fn info(filesystem: &str, write_back: bool, commit_us: u64) -> DeviceInfo {
        let device =
            BlockDevice { name: "sda".to_owned(), sector: 512, write_back, fua: false, rotational: false };
        DeviceInfo {
            path: PathBuf::from("/w"),
            engine: "threads",
            fallback: None,
            sync: SyncStrategy::BatchedSync,
            direct: false,
            filesystem: filesystem.to_owned(),
            block_device: Some(device),
            commit_us: Some(commit_us),
            class: "",
        }
    }

    #[test]
    fn a_fallback_and_io_uring_that_only_root_may_use_are_warnings() {
        let state = |fallback: Option<&str>, needed_privilege| {
            let info = DeviceInfo { fallback: fallback.map(str::to_owned), ..info("ext4", false, 100) };
            let mut findings = Findings::default();
            judge_engine(&info, needed_privilege, &mut findings);
            findings.0[0].state
        };
        assert_eq!(state(None, false), State::Ok);
        assert_eq!(state(None, true), State::Warning);
        assert_eq!(state(Some("io_uring is not available"), false), State::Warning);
    }

    #[test]
    fn a_disk_that_ignores_flushes_is_a_problem_with_a_remedy() {
        let judged = |info: &DeviceInfo| {
            let mut findings = Findings::default();
            judge("wal.dir", info, &mut findings);
            findings.0.remove(0)
        };
        let lies = judged(&info("ext4", true, 3));
        assert_eq!(lies.state, State::Problem);
        assert!(lies.remedy.is_some_and(|remedy| remedy.contains("hdparm -W 0 /dev/sda")));
        assert_eq!(
            judged(&info("ext4", false, 3)).state,
            State::Ok,
            "without a cache there is nothing to flush"
        );
        assert_eq!(judged(&info("xfs", true, 300)).state, State::Ok);
        assert_eq!(judged(&info("xfs", true, 9_000)).state, State::Warning);
        assert_eq!(judged(&info("btrfs", true, 300)).state, State::Warning);
        assert_eq!(judged(&info("tmpfs", false, 1)).state, State::Problem);
    }
}
