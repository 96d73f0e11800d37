use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_types::StreamId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A reader loses its share of the cache after this time without a read from objects.
const IDLE: Duration = Duration::from_secs(2);
/// The same after a late read, whose blocks wait in the cache until the reader returns.
const IDLE_AFTER_LATE_READ: Duration = Duration::from_secs(60);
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
    /// The time of each reader's last read, and whether that read was late.
    last_reads: HashMap<StreamId, (Instant, bool)>,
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
        last_reads.entry(stream).or_insert((now, false)).0 = now;
        if now.duration_since(*checked) >= IDLE {
            last_reads.retain(|_, (last, is_late)| {
                now.duration_since(*last) < if *is_late { IDLE_AFTER_LATE_READ } else { IDLE }
            });
            *checked = now;
        }
        self.cache_bytes / (WINDOWS * last_reads.len() as u64)
    }

    /// Whether the reader's previous read has ended before all of its blocks had arrived.
    pub(super) fn was_late(&self, stream: StreamId) -> bool {
        self.active.lock().last_reads.get(&stream).is_some_and(|(_, is_late)| *is_late)
    }

    pub(super) fn set_late(&self, stream: StreamId, is_late: bool) {
        self.active.lock().last_reads.insert(stream, (Instant::now(), is_late));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn active_readers_share_the_cache_equally() {
        let readers = Readers::new(48 << 20);
        assert_eq!(readers.share(StreamId(1)), 16 << 20);
        assert_eq!(readers.share(StreamId(1)), 16 << 20);
        assert_eq!(readers.share(StreamId(2)), 8 << 20);
        tokio::time::advance(IDLE).await;
        assert_eq!(readers.share(StreamId(2)), 16 << 20, "the first one has stopped");
    }
}
