use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use aquifer_options::{FromValue, Kind, Value, options, ours};

use crate::{Lsn, Needed};

/// Identifies the writer. Every frame has it, so that another node's disk is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// A hash of the cluster's id.
    pub cluster: u64,
    /// The disk's uuid, which the node stores too, so that a replaced disk is noticed.
    pub disk: u128,
    /// The node's id.
    pub owner: u32,
}

options! {
    /// The settings of a WAL.
    #[derive(Clone, Debug)]
    pub struct WalConfig {
        /// The size of the write-ahead log (WAL). Its files are preallocated at the first start. Each file is filled with zeros
        /// shortly before its first use, if the disk has spare bandwidth. The default grows with the host.
        pub capacity_bytes: u64 =
            ours("wal.size", Kind::Bytes { min: 64 << 20, max: i64::MAX }).default("2GiB"),
        /// Set for one start only. Discards all records after a damaged position in the WAL, or accepts metadata that is older than
        /// the WAL. Use the value from the error message of the failed start.
        pub accept_loss: Option<LossPoint> = ours("wal.accept.loss", Kind::Text),
    } and {
        /// After this time without appends an empty frame is written. It shows a recovery that the frames before it were
        /// written whole.
        pub idle_frame: Duration = Duration::from_millis(5),
        /// Maximum number of frames in flight, 1 to [`WalConfig::MAX_IN_FLIGHT`].
        pub frames_in_flight: usize = WalConfig::MAX_IN_FLIGHT,
        /// How fast new files are zeroed while the log runs, in bytes per second. Frames that the log writes count too. A log
        /// that needs a file earlier gets one that is not zeroed.
        pub zeroing_bytes_per_second: u64 = 32 << 20,
        /// Size of a file, in whole blocks. `None`: a sixteenth of the capacity, 1 to 64 MiB.
        pub file_bytes: Option<u64> = None,
        /// The records of earlier processes are not needed. Damage ends the recovery, but never refuses a start.
        pub disposable: bool = false,
        /// No other node has the records. Damage then refuses a start only if a record that is not offloaded may be missing.
        pub only_copy: bool = false,
        /// A segment, and an LSN up to which it was committed according to the metadata.
        pub reached: Option<(u64, Lsn)> = None,
        /// The records of earlier processes that are needed. The others are checked, and not kept in memory.
        pub needed: Needed = Needed::default(),
    }
}

impl WalConfig {
    /// The minimum `capacity_bytes`.
    pub const MIN_CAPACITY: u64 = 4 << 20;
    /// Maximum of `frames_in_flight`. A part of the format, as a recovery looks that many frames ahead.
    pub const MAX_IN_FLIGHT: usize = 8;
    /// Minimum number of files: one is written, one comes next, the others wait to be trimmed.
    const MIN_FILES: u64 = 4;

    /// The size of a file.
    pub(crate) fn ring_file_bytes(&self) -> u64 {
        let block = aquifer_disk::BLOCK as u64;
        let bytes = self.file_bytes.unwrap_or((self.capacity_bytes / 16).clamp(1 << 20, 64 << 20));
        (bytes.min(self.capacity_bytes / Self::MIN_FILES) / block * block).max(block)
    }
}

/// A frame of a segment, written `SEGMENT:SEQUENCE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossPoint {
    /// The segment's id.
    pub segment: u64,
    /// The frame's number in it.
    pub sequence: u64,
}

impl fmt::Display for LossPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.sequence)
    }
}

impl FromStr for LossPoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (segment, sequence) = text.split_once(':')?;
            Some(Self { segment: segment.parse().ok()?, sequence: sequence.parse().ok()? })
        };
        parse().ok_or_else(|| {
            format!("'{text}' is not SEGMENT:SEQUENCE; use the two numbers from the error message of the failed start")
        })
    }
}

impl FromValue for LossPoint {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        String::from_value(value)?.parse()
    }
}
