//! Reads the caches of other brokers. A restart moves partitions away from the broker that has cached their records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::boxed;
use aquifer_types::{NodeId, ObjectId};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use super::entries::Name;
use crate::spool::pieces;
use crate::{DiskCache, Spool, remote};

/// The channel on the internal port also serves the opening of partitions.
const READS_IN_FLIGHT: usize = 4;
/// Further requests are declined, so that a slow drive cannot use up the calls that the channel allows.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// The metadata does not name the writer of an object, so all brokers are asked. Their answers are kept for this long.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// The broker that has an object, if any.
type Search = Arc<OnceCell<Option<NodeId>>>;

#[derive(Debug)]
pub(super) struct OtherCaches {
    reads: Semaphore,
    searching: Semaphore,
    serving: Semaphore,
    searches: Mutex<(Instant, BTreeMap<ObjectId, Search>)>,
}

impl Default for OtherCaches {
    fn default() -> Self {
        Self {
            reads: Semaphore::new(READS_IN_FLIGHT),
            searching: Semaphore::new(READS_IN_FLIGHT),
            serving: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            searches: Mutex::new((Instant::now(), BTreeMap::new())),
        }
    }
}

impl OtherCaches {
    fn search(&self, object: ObjectId) -> Search {
        let (since, searches) = &mut *self.searches.lock();
        if since.elapsed() >= SEARCH_INTERVAL {
            (*since, *searches) = (Instant::now(), BTreeMap::new());
        }
        Arc::clone(searches.entry(object).or_default())
    }
}

impl DiskCache {
    /// Answers [`Spool::read_other_cache`].
    pub(crate) async fn serve(&self, object: ObjectId, tag: u64, range: Range<u64>) -> Option<Bytes> {
        let _turn = self.0.others.serving.try_acquire().ok()?;
        self.read_tagged(object, tag, range).await
    }
}

impl Spool {
    /// Reads a range of a stored object from the disk cache of another broker. The caller must verify the bytes.
    #[boxed]
    pub async fn read_other_cache(&self, object: ObjectId, range: Range<u64>) -> Option<Bytes> {
        let cache = self.cache().filter(|cache| cache.state().status.limit_bytes > 0)?;
        let (peers, others, image) = (self.parts.peers.as_ref()?, &cache.0.others, self.image());
        let tag = Name::of(&image, object).filter(|_| image.is_stored(object))?.tag;
        let read =
            |node, range| async move { remote::read(peers, node, object, &range, Some(tag)).await.ok() };
        let search = || async {
            let _turn = others.searching.acquire().await;
            let mut answers = FuturesUnordered::new();
            for node in image.brokers().map(|broker| broker.node) {
                if node != self.parts.node && image.is_live(node) {
                    answers.push(async move { read(node, 0..1).await.map(|_| node) });
                }
            }
            loop {
                if let Some(node) = answers.next().await? {
                    return Some(node);
                }
            }
        };
        let node = (*others.search(object).get_or_init(search).await)?;
        let (mut parts, _turn) = (Vec::new(), others.reads.acquire().await);
        for piece in pieces(range) {
            parts.push(read(node, piece).await?);
        }
        Some(parts.concat().into())
    }
}
