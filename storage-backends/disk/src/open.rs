use std::path::Path;
use std::sync::Arc;

use crate::engine::RealDisk;
use crate::{DeviceFailure, Disk, DiskError, Drives};

/// The I/O engine for a real directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Engine {
    /// [`Self::Uring`] where the kernel and the file system support it, and otherwise [`Self::Threads`].
    #[default]
    Auto,
    /// io_uring with `O_DIRECT`.
    Uring,
    /// Plain system calls on a thread, for kernels and containers without io_uring.
    Threads,
}

impl std::str::FromStr for Engine {
    type Err = String;

    /// The values of `wal.io.engine`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "io_uring" => Ok(Self::Uring),
            "threads" => Ok(Self::Threads),
            other => {
                Err(format!("'{other}' is not an I/O engine; use auto (the default), io_uring or threads"))
            }
        }
    }
}

/// How to open a directory.
#[derive(Clone, Debug, Default)]
pub struct DiskOptions {
    /// The I/O engine.
    pub engine: Engine,
    /// The gates that the directory shares with the others of this process.
    pub drives: Drives,
}

/// Locks the directory for this process (creating it if need be), probes its device and starts an engine on
/// it.
///
/// Takes some tens of milliseconds, most of them for the probe, and logs what was found.
pub async fn open(path: &Path, options: &DiskOptions) -> Result<Arc<dyn Disk>, DiskError> {
    let (path, options) = (path.to_owned(), options.clone());
    let started = tokio::task::spawn_blocking(move || RealDisk::start(&path, &options)).await;
    let disk = started.unwrap_or_else(|_| {
        Err(DeviceFailure::new(
            "the disk",
            "starting",
            "the operation panicked, or the process is shutting down",
        )
        .into())
    })?;
    if let Some(reason) = &disk.info().fallback {
        tracing::warn!(
            path = %disk.info().path.display(),
            "falling back to the threads I/O engine, which is as durable as io_uring but slower: {reason}; \
             remove the cause, or set wal.io.engine=threads to accept this engine without a warning"
        );
    }
    tracing::info!("WAL disk: {}", disk.info());
    Ok(Arc::new(disk))
}
