//! The memory and the space of the disk cache.

use std::time::Duration;

use crate::GIB;

/// How long an upload may wait in memory for its merge, instead of being written to the disk cache.
pub const CACHE_HOLD_TIME: Duration = Duration::from_secs(60);

/// The memory for uploads that wait for their merge. Their large batches share it with the log cache.
pub fn cache_hold_bytes(log_cache_bytes: u64) -> u64 {
    log_cache_bytes / 8
}

/// The memory for objects that wait for the drive. Running uploads share it.
pub fn cache_queue_bytes(unoffloaded_max_bytes: u64) -> u64 {
    unoffloaded_max_bytes / 2
}

/// The part of a file system's space that the disk cache may use. The rest lets other files grow until the cache has shrunk.
pub fn cache_room_bytes(free_and_cached_bytes: u64) -> u64 {
    free_and_cached_bytes.saturating_sub((free_and_cached_bytes / 5).max(2 * GIB))
}
