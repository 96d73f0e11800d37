use std::fmt;
use std::path::PathBuf;

/// How a write is made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncStrategy {
    /// `RWF_DSYNC` on the write itself: best where the device has FUA or no volatile cache.
    Dsync,
    /// A write with a linked `fdatasync`: best where a flush follows anyway.
    LinkedSync,
    /// Writes, then one `fdatasync` for all that were waiting (the thread engine).
    BatchedSync,
    /// The simulated disk.
    Simulated,
}

impl fmt::Display for SyncStrategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dsync => "RWF_DSYNC",
            Self::LinkedSync => "write with linked fdatasync",
            Self::BatchedSync => "batched fdatasync",
            Self::Simulated => "simulated",
        })
    }
}

/// A device as it was found at start.
#[derive(Clone, Debug)]
pub struct DeviceInfo {
    /// The directory.
    pub path: PathBuf,
    /// `io_uring`, `threads` or `simulated`.
    pub engine: &'static str,
    /// Why [`Engine::Auto`](crate::Engine::Auto) could not use io_uring, if it selected the threads engine.
    pub fallback: Option<String>,
    /// How a write is made durable.
    pub sync: SyncStrategy,
    /// Whether the page cache is bypassed.
    pub direct: bool,
    /// The filesystem's type, as `statfs` knows it.
    pub filesystem: String,
    /// The block device's attributes from sysfs, or `None` if they are unavailable (overlayfs, tmpfs, btrfs).
    pub block_device: Option<BlockDevice>,
    /// Median time of a durable 4 KiB write at start, in microseconds.
    pub commit_us: Option<u64>,
    /// A device class for operators, derived from `block_device` and `commit_us`.
    pub class: &'static str,
}

/// The queue attributes of a block device, from `/sys/dev/block`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockDevice {
    /// The disk's name, e.g. `nvme0n1`.
    pub name: String,
    /// Logical sector size in bytes.
    pub sector: u64,
    /// Whether the device has a volatile write cache that must be flushed.
    pub write_back: bool,
    /// Whether a single write can be forced through that cache.
    pub fua: bool,
    /// Whether it spins.
    pub rotational: bool,
}

/// The minimum plausible duration of a cache flush, in microseconds.
pub(crate) const LEAST_FLUSH_US: u64 = 15;

impl DeviceInfo {
    /// Whether flushes are implausibly fast for a device with a write cache. If it ignores them, a power cut
    /// loses data.
    pub fn may_ignore_flushes(&self) -> bool {
        self.block_device.as_ref().is_some_and(|device| device.write_back)
            && self.commit_us.is_some_and(|us| us < LEAST_FLUSH_US)
    }
}

impl fmt::Display for DeviceInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} engine, {}, {}", self.path.display(), self.engine, self.sync, self.filesystem)?;
        match &self.block_device {
            Some(device) => write!(
                f,
                " on {} (sector {}, {} cache{}{})",
                device.name,
                device.sector,
                if device.write_back { "write-back" } else { "write-through" },
                if device.fua { ", FUA" } else { "" },
                if device.rotational { ", rotational" } else { "" },
            )?,
            None => write!(f, " on a device that is not listed in sysfs")?,
        }
        if let Some(commit_us) = self.commit_us {
            write!(f, ", a durable 4 KiB write takes {commit_us} us")?;
        }
        write!(f, ": {}", self.class)
    }
}
