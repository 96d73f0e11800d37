//! The rules by which a broker sizes itself: its budgets follow the host, and its uploads follow the load. Pure.
//!
//! Brokers and `aquifer plan` share these rules. `docs/design/decisions/0043-defaults-follow-the-host.md` has the reasons.

mod cache;
mod host;
mod uploads;

pub use cache::{CACHE_HOLD_TIME, cache_hold_bytes, cache_queue_bytes, cache_room_bytes};
pub use host::{
    Budgets, LOG_BYTES, LOG_CACHE_AGE, LOG_CACHE_BYTES, UPLOADS_IN_FLIGHT, max_connections, option_text,
    threads_per_pool,
};
pub use uploads::{
    CLUSTER_RANGES_PER_SECOND, FinalSizes, SINGLE_PUT_BYTES, UPLOAD_GROWTH, UploadLoad,
    sustainable_bytes_in_flight,
};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
