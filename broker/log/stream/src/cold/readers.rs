use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_types::StreamId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A reader loses its share of the cache after this time without a read from objects.
const IDLE: Duration = Duration::from_secs(2);
/// The number of windows that a reader may have in the cache: the next window, the previous window (which is evicted only after
/// older data), and one spare.
const WINDOWS: u64 = 3;
/// Maximum number of concurrent read-aheads. Beyond it none is started, and the reader fetches when it gets there.
const READ_AHEADS_IN_FLIGHT: usize = 8;

/// The current readers of objects, which share the block cache. Each is identified by one of its streams.
///
/// A block that is evicted before its reader reaches it was fetched in vain, so more readers get less read-ahead each.
#[derive(Debug)]
pub(crate) struct Readers {
    pub(super) read_aheads: Arc<Semaphore>,
    cache_bytes: u64,
    active: Mutex<Active>,
}

#[derive(Debug)]
struct Active {
    last_reads: HashMap<StreamId, Instant>,
    /// When idle streams were last removed.
    checked: Instant,
}

impl Readers {
    pub(crate) fn new(cache_bytes: u64) -> Self {
        let active = Active { last_reads: HashMap::new(), checked: Instant::now() };
        Readers {
            read_aheads: Arc::new(Semaphore::new(READ_AHEADS_IN_FLIGHT)),
            cache_bytes,
            active: Mutex::new(active),
        }
    }

    /// Records a read, and returns how many bytes may be read ahead for its reader.
    pub(super) fn share(&self, stream: StreamId) -> u64 {
        let now = Instant::now();
        let mut active = self.active.lock();
        let Active { last_reads, checked } = &mut *active;
        last_reads.insert(stream, now);
        if now.duration_since(*checked) >= IDLE {
            last_reads.retain(|_, last| now.duration_since(*last) < IDLE);
            *checked = now;
        }
        self.cache_bytes / (WINDOWS * last_reads.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_reads_now_shares_the_cache() {
        let readers = Readers::new(48 << 20);
        assert_eq!(readers.share(StreamId(1)), 16 << 20);
        assert_eq!(readers.share(StreamId(1)), 16 << 20);
        assert_eq!(readers.share(StreamId(2)), 8 << 20);
        tokio::time::advance(IDLE).await;
        assert_eq!(readers.share(StreamId(2)), 16 << 20, "the first one has stopped");
    }
}
