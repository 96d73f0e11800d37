//! The partitions that recently left this broker or moved to it, and the last change of the brokers. The image has no such history.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_coordinator::OFFSETS_TOPIC;
use aquifer_image::Image;
use aquifer_runtime::CancellationToken;
use aquifer_types::NodeId;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::codec::Batch;
use super::{FORWARDING_PERIOD, Key};

/// How long after a partition's arrival, or after its last forwarded batch, more forwarded batches are expected. kafka-go switches to
/// the new leader within 6 s.
const EXPECTATION: Duration = Duration::from_secs(7);

/// A forwarded request with this many bytes or batches without acknowledgements, or one that takes this long, shows that
/// its sender is behind its client.
const BACKLOG_BYTES: usize = 2 << 20;
const BACKLOG_BATCHES: usize = 100;
const BACKLOG_DURATION: Duration = Duration::from_millis(100);
/// How long after such a request the rest of the backlog is expected. The sender may mute its client for 500 ms.
const BACKLOG_GAP: Duration = Duration::from_millis(750);

/// Derives the recent moves from the images that this broker sees.
pub(crate) struct MoveHistory(RwLock<RecentMoves>);

/// The moves up to one image.
pub(crate) struct RecentMoves {
    node: NodeId,
    image: Arc<Image>,
    /// When this broker stopped leading each partition.
    departed: HashMap<Key, Instant>,
    /// When each partition moved here or last received a forwarded batch.
    arrived: HashMap<Key, Instant>,
    backlogs: HashMap<Key, Backlog>,
    brokers_changed: Instant,
    started_with_groups: Option<Instant>,
}

impl MoveHistory {
    pub(crate) fn new(node: NodeId, image: Arc<Image>) -> Self {
        let (departed, arrived, backlogs) = Default::default();
        Self(RwLock::new(RecentMoves {
            started_with_groups: image.topic_by_name(OFFSETS_TOPIC).map(|_| Instant::now()),
            node,
            image,
            departed,
            arrived,
            backlogs,
            brokers_changed: Instant::now(),
        }))
    }

    /// The time since a broker last joined, left or changed its state.
    pub(crate) fn since_brokers_changed(&self) -> Duration {
        self.0.read().brokers_changed.elapsed()
    }

    /// The time since this broker started, if the cluster already had group coordinators then.
    pub(crate) fn since_start_with_groups(&self) -> Option<Duration> {
        self.0.read().started_with_groups.map(|at| at.elapsed())
    }

    /// Records moves when they happen, until `stopping` is cancelled.
    pub(crate) async fn follow(
        self: Arc<Self>,
        mut images: watch::Receiver<Arc<Image>>,
        stopping: CancellationToken,
    ) -> Result<(), Infallible> {
        loop {
            let image = images.borrow_and_update().clone();
            self.0.write().advance(&image);
            if !matches!(stopping.run_until_cancelled(images.changed()).await, Some(Ok(()))) {
                return Ok(());
            }
        }
    }

    /// The moves up to `image` at least. A request may see an image before [`follow`](Self::follow) does.
    pub(crate) fn up_to(&self, image: &Arc<Image>) -> RwLockReadGuard<'_, RecentMoves> {
        let moves = self.0.read();
        if moves.image.changed().topics >= image.changed().topics {
            return moves;
        }
        drop(moves);
        self.0.write().advance(image);
        self.0.read()
    }

    /// Records that another broker has forwarded these batches in one request, which is in progress until the result is dropped.
    pub(crate) fn begin_forwarded<'a>(&'a self, batches: &'a [Batch]) -> ForwardedRequest<'a> {
        let request = ForwardedRequest { history: self, batches, began: Instant::now() };
        let mut moves = self.0.write();
        moves.arrived.extend(batches.iter().map(|batch| (batch.key, request.began)));
        for batch in request.unacknowledged() {
            moves.backlogs.entry(batch.key).or_default().in_progress += 1;
        }
        drop(moves);
        request
    }

    /// Whether a former leader probably still has batches with acks=0 for the partition.
    pub(crate) fn has_backlog(&self, key: Key) -> bool {
        self.0.read().backlogs.get(&key).is_some_and(Backlog::exists)
    }
}

/// The forwarding of one partition's batches with acks=0.
#[derive(Default)]
struct Backlog {
    /// The number of batches in requests that are in progress.
    in_progress: usize,
    /// Until when further batches are expected.
    until: Option<Instant>,
}

impl Backlog {
    fn exists(&self) -> bool {
        self.in_progress > 0 || self.until.is_some_and(|until| Instant::now() < until)
    }
}

/// A forwarded request that is in progress.
pub(crate) struct ForwardedRequest<'a> {
    history: &'a MoveHistory,
    batches: &'a [Batch],
    began: Instant,
}

impl ForwardedRequest<'_> {
    fn unacknowledged(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(|batch| batch.acks == 0)
    }
}

impl Drop for ForwardedRequest<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let is_behind = now - self.began >= BACKLOG_DURATION
            || self.unacknowledged().count() >= BACKLOG_BATCHES
            || self.unacknowledged().map(|batch| batch.records.len()).sum::<usize>() >= BACKLOG_BYTES;
        let mut moves = self.history.0.write();
        moves.arrived.extend(self.batches.iter().map(|batch| (batch.key, now)));
        for batch in self.unacknowledged() {
            let backlog =
                moves.backlogs.get_mut(&batch.key).expect("it is kept while a batch is in progress");
            backlog.in_progress -= 1;
            backlog.until = backlog.until.max(is_behind.then(|| now + BACKLOG_GAP));
        }
    }
}

impl RecentMoves {
    /// Whether this broker led the partition less than `period` ago.
    pub(crate) fn departed_within(&self, key: Key, period: Duration) -> bool {
        self.departed.get(&key).is_some_and(|at| at.elapsed() < period)
    }

    /// Whether a former leader may be forwarding batches for the partition to this broker.
    pub(crate) fn expects_forwarded(&self, key: Key) -> bool {
        self.arrived.get(&key).is_some_and(|at| at.elapsed() < EXPECTATION)
    }

    fn advance(&mut self, image: &Arc<Image>) {
        if image.applied() <= self.image.applied() {
            return;
        }
        let older = std::mem::replace(&mut self.image, image.clone());
        if older.changed().brokers != image.changed().brokers {
            self.brokers_changed = Instant::now();
        }
        if older.changed().topics == image.changed().topics {
            return;
        }
        let (node, now) = (Some(self.node), Instant::now());
        self.departed.retain(|_, at| now - *at < FORWARDING_PERIOD);
        self.arrived.retain(|_, at| now - *at < EXPECTATION);
        self.backlogs.retain(|_, backlog| backlog.exists());
        for change in image.partition_changes(&older) {
            let key = (change.topic, change.index);
            let (Some(old), Some(new)) = (change.old, change.new) else { continue };
            if old.leader == node && new.leader != node {
                self.departed.insert(key, now);
            } else if old.leader != node && new.leader == node && old.moving.map(|moving| moving.to) == node {
                self.arrived.insert(key, now);
            }
        }
    }
}
