//! The size and the concurrency of uploads.

use crate::MIB;

/// Uploads grow to at most this many times `store.offload.bytes`.
pub const UPLOAD_GROWTH: u64 = 4;
/// Uploads grow when all brokers together would otherwise commit more ranges than this.
pub const CLUSTER_RANGES_PER_SECOND: u64 = 150_000;
/// Larger uploads are written in parts. S3 takes several parts concurrently, so such an upload takes little more time than a small one.
pub const SINGLE_PUT_BYTES: u64 = 48 * MIB;

/// Each object in the cluster raises the size of a final object by this much. A million objects then ask for uploads of 32 MB, and
/// uploads of 128 MiB stay final until the cluster has eight million objects, which is a petabyte.
const FINAL_BYTES_PER_OBJECT: u64 = 24;
/// The metadata entries of an upload cost about as much as this many ranges.
const RANGES_PER_UPLOAD: f64 = 200.0;
/// The backlog must have space for this many uploads, because uploads start early once it is half full.
const UPLOADS_PER_BACKLOG: f64 = 8.0;
/// An upload grows only while it takes less than this time. Moves and restore points wait for it.
const UPLOAD_SECONDS: f64 = 1.0;
/// More concurrent uploads than the store completes in this time only delay each other.
const IN_FLIGHT_SECONDS: f64 = 1.5;

/// The smallest ranges and objects that are final when they are uploaded, and so are never merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalSizes {
    /// A partition with ranges of this size is large.
    pub range_bytes: u64,
    /// The large partitions of one class get a final object if they have this many bytes together.
    pub object_bytes: u64,
}

impl FinalSizes {
    /// The sizes in a cluster with few objects. A consumer reads such a range with one request at little cost.
    pub const SMALLEST: Self = Self { range_bytes: MIB, object_bytes: 8 * MIB };

    /// The sizes in a cluster that has this many objects. Every node keeps a row for each object, so their number must grow more slowly
    /// than the retained data: with its square root while uploads can grow, and with merged objects after that.
    #[must_use]
    pub fn among(self, objects: u64) -> Self {
        Self { object_bytes: self.object_bytes.max(objects * FINAL_BYTES_PER_OBJECT), ..self }
    }

    /// The size that counts for a partition whose ranges are final. A partition near a limit thus keeps its treatment.
    pub fn favoured(bytes: u64) -> u64 {
        bytes + bytes / 2
    }

    /// The number of objects in a cluster at which uploads of this size cease to be final.
    pub fn most_objects(upload_bytes: u64) -> u64 {
        Self::favoured(upload_bytes) / FINAL_BYTES_PER_OBJECT
    }

    /// The upload size at which large partitions fill a final object, although other partitions and early cuts take a part.
    pub fn upload_bytes(self) -> u64 {
        self.object_bytes / 3 * 4
    }
}

/// The inputs for the size of a broker's uploads.
#[derive(Clone, Copy, Debug)]
pub struct UploadLoad {
    /// The broker's write rate.
    pub bytes_per_second: f64,
    /// The ranges of one upload.
    pub ranges: f64,
    /// The broker's share of [`CLUSTER_RANGES_PER_SECOND`].
    pub allowed_ranges_per_second: f64,
    /// The rate at which the store takes a single upload.
    pub upload_bytes_per_second: f64,
    /// The backlog for which the memory, the WAL and all mirrors have space.
    pub backlog_bytes: f64,
    /// The size that the broker's large partitions [need](FinalSizes::upload_bytes), or 0 if it has none.
    pub final_upload_bytes: f64,
}

impl UploadLoad {
    /// The smallest size from `least_bytes` on that keeps the broker within its share and its large partitions unmerged, as far as the
    /// limits allow.
    pub fn upload_bytes(&self, least_bytes: u64) -> u64 {
        let for_share =
            self.bytes_per_second * (self.ranges + RANGES_PER_UPLOAD) / self.allowed_ranges_per_second;
        let wanted = for_share.max(self.final_upload_bytes);
        let possible =
            (self.backlog_bytes / UPLOADS_PER_BACKLOG).min(self.upload_bytes_per_second * UPLOAD_SECONDS);
        (wanted.min(possible) as u64).clamp(least_bytes, least_bytes.saturating_mul(UPLOAD_GROWTH))
    }
}

/// The total size of concurrent uploads for a store that has needed `seconds` for an upload with `bytes_in_flight`.
pub fn sustainable_bytes_in_flight(bytes_in_flight: u64, seconds: f64) -> u64 {
    (bytes_in_flight as f64 * IN_FLIGHT_SECONDS / seconds) as u64
}
