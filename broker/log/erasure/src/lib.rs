//! Makes removed records leave all storage before their topic's deadline.
//!
//! The [image](aquifer_image::Erasure) records what each erasure still waits for. This crate's tasks do that work, and report it back:
//!
//! | Task | Broker | Work |
//! |---|---|---|
//! | `delays` | The first serving one | Copies the topics' effective delays to the image |
//! | `stages` | The first serving one | Advances the erasures, and reports the complete ones |
//! | `search` | The first serving one | Finds the stale ranges of a topic that has just got a deadline |
//! | `cut` | The leader of the partition | Rewrites the range that contains a start offset |
//! | `objects` | Each | Gives up unfinished objects, and prompts the merger and the sweeper |
//! | `scrub` | Each | Removes old records from its WAL, its mirror log and its spool, and deletes orphaned objects |
//! | `compaction` | Each | Counts the partitions whose compaction is late |
//!
//! All tasks except `delays` and `compaction` sleep while no erasure is pending.

mod compaction;
mod cut;
mod delays;
mod objects;
mod purge;
mod scrub;
mod search;
mod stages;
mod status;

use std::convert::Infallible;
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_image::{Erase, EraseStep, Erased, Image};
use aquifer_partition::Partitions;
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use aquifer_tier::{Context, Tier, is_responsible};
use aquifer_wal::MirrorStore;
use futures::future::{BoxFuture, join_all, join3};
use tokio::time::sleep;
use tracing::warn;

pub use self::compaction::{BrokerReport, BrokerReports, PendingCompaction};
pub use self::status::{EraseStatus, PendingErasure, TopicStatus};

/// A task checks its work this many times within the shortest delay of a pending erasure.
const CHECKS_PER_DELAY: u32 = 60;
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// The maximum number of items in one step.
const ITEMS_PER_STEP: usize = 1_000;

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Listener = Box<dyn Fn(&str, Erased) + Send + Sync>;
type Round = for<'a> fn(&'a Eraser, Arc<Image>) -> BoxFuture<'a, Result>;

/// A broker's part in erasures. Cheap to clone.
#[derive(Clone)]
pub struct Eraser {
    streams: Streams,
    partitions: Partitions,
    mirror: Option<MirrorStore>,
    /// The directories in which the broker keeps damaged files with records.
    set_aside: Vec<PathBuf>,
    listener: Arc<OnceLock<Listener>>,
    late_compactions: Arc<AtomicUsize>,
}

impl fmt::Debug for Eraser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Eraser").finish_non_exhaustive()
    }
}

impl Eraser {
    /// Starts the tasks, which end when `tasks` stops.
    pub fn start(
        streams: Streams,
        partitions: Partitions,
        mirror: Option<MirrorStore>,
        set_aside: Vec<PathBuf>,
        tasks: &TaskGroup,
    ) -> Self {
        let eraser = Self {
            streams,
            partitions,
            mirror,
            set_aside,
            listener: Arc::default(),
            late_compactions: Arc::default(),
        };
        let (task, stopping) = (eraser.clone(), tasks.stopping().clone());
        tasks.spawn("erasure", OnEnd::StopGroup, async move {
            let following = join3(
                Box::pin(delays::follow(&task)),
                Box::pin(compaction::watch(&task)),
                Box::pin(task.erase()),
            );
            stopping.run_until_cancelled(following).await;
            Ok::<_, Infallible>(())
        });
        eraser
    }

    /// Calls `listener` with the topic's name for each erasure that this broker completes. Only the first call has an effect.
    pub fn on_erased(&self, listener: impl Fn(&str, Erased) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    async fn erase(&self) {
        let rounds: [(&str, Round); 6] = [
            ("advance the erasures", |eraser, image| Box::pin(stages::advance(eraser, image))),
            ("search the objects for removed records", |eraser, image| {
                Box::pin(search::search(eraser, image))
            }),
            ("cut removed records out of live ranges", |eraser, image| Box::pin(cut::cut(eraser, image))),
            ("delete the objects", |eraser, image| Box::pin(objects::delete(eraser, image))),
            ("trim the WAL", |eraser, image| Box::pin(scrub::trim_wal(eraser, image))),
            ("scrub the disks", |eraser, image| Box::pin(scrub::scrub(eraser, image))),
        ];
        self.until_pending().await;
        join_all(rounds.map(|(work, round)| self.repeat(work, round))).await;
    }

    async fn repeat(&self, work: &str, round: Round) {
        while let Some(image) = self.until_pending().await {
            let delays = image.pending_erasures().map(|(_, erasure)| erasure.delay_ms().unsigned_abs());
            let shortest_ms = delays.min().unwrap_or(u64::MAX);
            if let Err(error) = round(self, image).await {
                warn!(%error, "erasure could not {work}; retrying, see `aquifer erase status`");
            }
            sleep((Duration::from_millis(shortest_ms) / CHECKS_PER_DELAY).min(LONGEST_PAUSE)).await;
        }
    }

    /// The first image with a pending erasure. `None` if the metadata has ended.
    async fn until_pending(&self) -> Option<Arc<Image>> {
        let mut images = self.context().metadata.changes();
        let image = images.wait_for(|image| image.pending_erasures().next().is_some()).await.ok()?;
        Some(Arc::clone(&image))
    }

    fn tier(&self) -> &Tier {
        self.streams.tier()
    }

    fn context(&self) -> &Context {
        &self.tier().context
    }

    /// Whether this broker does the work that belongs to the whole cluster.
    fn coordinates(&self, image: &Image) -> bool {
        is_responsible(image, self.context().node, 0)
    }

    async fn propose(&self, step: EraseStep) -> std::result::Result<(), ProposeError> {
        let Context { node, broker_epoch, ref clock, ref metadata, .. } = *self.context();
        metadata.propose(Erase { node, broker_epoch, now_ms: clock.wall_ms(), step }).await.map(drop)
    }
}
