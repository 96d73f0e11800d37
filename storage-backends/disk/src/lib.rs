//! Block I/O in one directory of one device: concurrent aligned reads and durable writes.
//!
//! The data is opaque to this crate, which contains the `unsafe` code for disk I/O. Entry points: [`open`] for a real directory,
//! and [`SimulatedDisk`] for tests.
//!
//! ```text
//!            Disk (directory) ── BlockFile::read / write ──> Pending (a future)
//!              ├─ io_uring engine   O_DIRECT, one thread with a ring, several operations in flight
//!              ├─ threads engine    pread/pwrite and one fdatasync per batch; the fallback without io_uring
//!              └─ simulated engine  from a seed: lost caches, torn and reordered writes, errors, rot, crash
//! ```
//!
//! The transfers of all directories on a drive, including those of [`direct`], pass that drive's [`Gate`].

mod arena;
mod bad_blocks;
mod buffer;
mod device;
pub mod direct;
mod directory;
mod disk;
mod engine;
mod error;
mod gate;
mod info;
mod mailbox;
mod open;
mod probe;
mod sim;
mod status;
mod sys;
mod threads;
mod uring;

pub use bad_blocks::BadBlocks;
pub use buffer::{AlignedBuf, BufferPool};
pub use device::is_same_file_system;
pub use directory::PROBE as PROBE_FILE;
pub use disk::{BlockFile, Disk, FileEntry, Pending};
pub use error::{DeviceFailure, DiskError};
pub use gate::{Drives, Gate, PIECE_BYTES, Urgency};
pub use info::{BlockDevice, DeviceInfo, SyncStrategy};
pub use open::{DiskOptions, Engine, open};
pub use sim::{SimulatedDisk, SimulatedFaults, SimulatedFile};
pub use status::DiskStatus;
pub use sys::available;

/// The unit of all positions and lengths, in bytes: no common device has larger sectors, and no page is smaller.
pub const BLOCK: usize = 4096;
