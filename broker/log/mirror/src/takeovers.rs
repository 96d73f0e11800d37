//! Starts takeovers of dead brokers.
//!
//! Any broker can perform a takeover. The mirrors of the dead broker's segments start first and the other
//! brokers follow at intervals, so normally one broker does the work. Concurrent attempts are safe, because
//! the quorum accepts only the first.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Broker, Image};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::{Copies, Loss, Recoverer, TakeOverError, TakeoverOutcome};
use aquifer_types::NodeId;
use aquifer_wal::Undecided;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

/// The delay between the attempts of the highest-ranked brokers.
const STAGGER: Duration = Duration::from_millis(500);
/// The delay between the attempts of the remaining brokers. In a large cluster, they must not all read the
/// same copies concurrently.
const LATE_STAGGER: Duration = Duration::from_secs(5);
/// Number of brokers that begin [`STAGGER`] apart.
const FIRST: u32 = 8;
/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_millis(500);
/// How often the log repeats that a takeover is blocked.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// How long a takeover waits for a confirmation that it can do without. Hosts do not return together after a power failure.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(20);

/// The failed attempts of one takeover.
#[derive(Debug, Default)]
struct Attempts {
    logged: Option<Instant>,
    /// When the takeover first lacked only a dispensable confirmation.
    unconfirmed_since: Option<Instant>,
}

impl Attempts {
    /// Notes a failure, and returns whether to log it.
    fn failed(&mut self, error: &TakeOverError) -> bool {
        if let TakeOverError::Blocked(blocked) = error
            && blocked.undecided == (Undecided::Unconfirmed { dispensable: true })
        {
            self.unconfirmed_since.get_or_insert_with(Instant::now);
        }
        let due = self.logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL);
        if due {
            self.logged = Some(Instant::now());
        }
        due
    }

    /// The rule for the next attempt.
    fn loss(&self) -> Loss {
        let has_waited = self.unconfirmed_since.is_some_and(|since| since.elapsed() >= CONFIRMATION_WAIT);
        if has_waited { Loss::RefusedAfterWait } else { Loss::Refused }
    }
}

/// The takeovers of this broker.
#[derive(Debug)]
pub struct Takeovers<C> {
    recoverer: Arc<Recoverer<C>>,
    blocked: watch::Sender<BTreeMap<NodeId, String>>,
}

impl<C> Clone for Takeovers<C> {
    fn clone(&self) -> Self {
        Self { recoverer: Arc::clone(&self.recoverer), blocked: self.blocked.clone() }
    }
}

/// The result of a takeover whose loss an operator accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// The report of the recovered and the abandoned data.
    pub taken: TakeoverOutcome,
    /// The dead broker's partitions, each with its new log end offset. Records that were acknowledged from there on are lost.
    pub goes_on_at: Vec<(String, i32, u64)>,
}

struct Task<C> {
    recoverer: Arc<Recoverer<C>>,
    under_way: FuturesUnordered<BoxFuture<'static, (NodeId, Result<TakeoverOutcome, TakeOverError>)>>,
    /// When each dead broker's takeover may begin again; `None` while one runs.
    not_before: BTreeMap<NodeId, Option<Instant>>,
    blocked: watch::Sender<BTreeMap<NodeId, String>>,
    attempts: BTreeMap<NodeId, Attempts>,
}

impl<C: Copies + 'static> Takeovers<C> {
    /// Starts a task in `tasks` that takes over dead brokers.
    pub fn start(recoverer: Recoverer<C>, tasks: &TaskGroup) -> Self {
        let blocked = watch::Sender::new(BTreeMap::new());
        let recoverer = Arc::new(recoverer);
        let task = Task {
            recoverer: Arc::clone(&recoverer),
            under_way: FuturesUnordered::new(),
            not_before: BTreeMap::new(),
            blocked: blocked.clone(),
            attempts: BTreeMap::new(),
        };
        let stopping = tasks.stopping().clone();
        tasks.spawn("takeovers", OnEnd::StopGroup, async move {
            tokio::select! {
                () = stopping.cancelled() => {}
                () = task.run() => {}
            }
            Ok::<_, Infallible>(())
        });
        Self { recoverer, blocked }
    }

    /// All registered brokers.
    pub fn brokers(&self) -> Vec<NodeId> {
        self.recoverer.metadata.image().brokers().map(|broker| broker.node).collect()
    }

    /// Whether `owner` is another broker that is alive and still takes over the segments of its own earlier process.
    pub fn recovers_itself(&self, owner: NodeId) -> bool {
        let image = self.recoverer.metadata.image();
        let lives = image.broker(owner).is_some_and(Broker::is_live);
        owner != self.recoverer.node && lives && image.segments_left_by(owner).next().is_some()
    }

    /// Takes over `owner` from the copies that respond, however few. The operator has accepted that
    /// acknowledged records may be lost.
    ///
    /// # Errors
    /// The store or the metadata quorum failed.
    pub fn accept_loss(&self, owner: NodeId) -> BoxFuture<'_, Result<AcceptedLoss, TakeOverError>> {
        Box::pin(async move {
            let metadata = &self.recoverer.metadata;
            let led: Vec<_> = metadata.image().led_by(owner).collect();
            let taken = self.recoverer.take_over(owner, Loss::Accepted).await?;
            let image = metadata.image();
            let goes_on = |(topic, index)| {
                let end = image.stream(image.partition(topic, index)?.data)?.end;
                Some((image.topic(topic)?.name.to_string(), index, end))
            };
            let goes_on_at: Vec<_> = led.into_iter().filter_map(goes_on).collect();
            if taken.given_up.iter().any(|tail| !tail.is_only_unconfirmed()) {
                for (topic, partition, offset) in &goes_on_at {
                    warn!(
                        topic,
                        partition,
                        offset,
                        "accepted data loss: acknowledged records from this offset onward may be lost"
                    );
                }
            }
            Ok(AcceptedLoss { taken, goes_on_at })
        })
    }

    /// Brokers whose takeover is blocked, each with the reason: copies are missing, or the store does not answer.
    pub fn blocked(&self) -> BTreeMap<NodeId, String> {
        self.blocked.borrow().clone()
    }

    /// Takes over the mirrored segments of this node's earlier processes. Call it before writing new
    /// segments. Waits until some broker has completed the takeover, or an operator has accepted the loss.
    ///
    /// # Errors
    /// [`TakeOverError::NotOurs`]: the store belongs to another cluster.
    pub fn recover_own(&self) -> BoxFuture<'_, Result<(), TakeOverError>> {
        Box::pin(async move {
            let (owner, mut attempts) = (self.recoverer.node, Attempts::default());
            while self.recoverer.metadata.image().segments_left_by(owner).next().is_some() {
                match self.recoverer.take_over(owner, attempts.loss()).await {
                    Ok(TakeoverOutcome { segments, records, .. }) => {
                        info!(
                            ?segments,
                            records, "recovered the WAL segments from a previous run of this node"
                        );
                    }
                    Err(error @ TakeOverError::NotOurs(_)) => return Err(error),
                    Err(error) => {
                        if attempts.failed(&error) {
                            warn!(%error, "could not recover the WAL segments from a previous run of this node yet; retrying");
                        }
                        self.blocked.send_modify(|blocked| _ = blocked.insert(owner, error.to_string()));
                        sleep(RETRY).await;
                    }
                }
            }
            self.blocked.send_if_modified(|blocked| blocked.remove(&owner).is_some());
            Ok(())
        })
    }
}

impl<C: Copies + 'static> Task<C> {
    async fn run(mut self) {
        let mut changes = self.recoverer.metadata.changes();
        loop {
            let image = changes.borrow_and_update().clone();
            self.begin(&image);
            let wake_at = self.not_before.values().flatten().min().copied();
            let wake = async move {
                match wake_at {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
                Some((owner, result)) = self.under_way.next() => self.ended(owner, result),
                () = wake => {}
            }
        }
    }

    fn begin(&mut self, image: &Image) {
        let (me, now) = (self.recoverer.node, Instant::now());
        let dead: Vec<_> = dead(image).filter(|owner| *owner != me).collect();
        self.not_before.retain(|owner, begin| begin.is_none() || dead.contains(owner));
        self.attempts.retain(|owner, _| dead.contains(owner));
        self.blocked.send_if_modified(|blocked| {
            let before = blocked.len();
            blocked.retain(|owner, _| *owner == me || dead.contains(owner));
            blocked.len() != before
        });
        for owner in dead {
            if self.not_before.get(&owner).is_some_and(|begin| begin.is_none_or(|at| at > now)) {
                continue;
            }
            let first = !self.not_before.contains_key(&owner);
            self.not_before.insert(owner, None);
            let (recoverer, loss) =
                (Arc::clone(&self.recoverer), self.attempts.entry(owner).or_default().loss());
            self.under_way.push(Box::pin(async move {
                if first {
                    wait_for_turn(&recoverer.metadata, owner, me).await;
                }
                if !dead_now(&recoverer.metadata.image(), owner) {
                    return (owner, Ok(TakeoverOutcome::default()));
                }
                (owner, recoverer.take_over(owner, loss).await)
            }));
        }
    }

    fn ended(&mut self, owner: NodeId, result: Result<TakeoverOutcome, TakeOverError>) {
        let late = rank(&self.recoverer.metadata.image(), owner, self.recoverer.node) >= FIRST;
        self.not_before.insert(owner, Some(Instant::now() + if late { LATE_STAGGER } else { RETRY }));
        let error = match result {
            Ok(_) => {
                self.attempts.remove(&owner);
                self.blocked.send_if_modified(|blocked| blocked.remove(&owner).is_some());
                return;
            }
            Err(TakeOverError::Overtaken { reason, .. }) => {
                return info!(%owner, reason, "abandoned the takeover: another broker is performing it, or the WAL segments have changed");
            }
            Err(error) => error,
        };
        let reason = error.to_string();
        if self.attempts.entry(owner).or_default().failed(&error) {
            warn!(%owner, reason, "could not take over the partitions of a failed broker yet; retrying");
        }
        self.blocked.send_modify(|blocked| _ = blocked.insert(owner, reason));
    }
}

/// Fenced brokers that have to be taken over.
fn dead(image: &Image) -> impl Iterator<Item = NodeId> {
    // This runs for every image, and `dead_now` visits all segments.
    let fenced = image.brokers().filter(|broker| !broker.is_live());
    fenced.map(|broker| broker.node).filter(|owner| dead_now(image, *owner))
}

fn dead_now(image: &Image, owner: NodeId) -> bool {
    let fenced = image.broker(owner).is_some_and(|broker| !broker.is_live());
    let left = image.segments_left_by(owner).next().is_some() || image.led_count(owner) > 0;
    // An unmirrored segment exists only on the owner's disk, and precedes the mirrored segments, so all of
    // them must wait for that disk.
    let unmirrored = image.segments_of(owner).any(|segment| segment.members.is_empty());
    fenced && left && !unmirrored
}

/// How many brokers should begin before this one. Live mirrors of the owner's segments come first, then the others, by id.
fn rank(image: &Image, owner: NodeId, me: NodeId) -> u32 {
    let is_member = |node: NodeId| {
        image.segments_left_by(owner).flat_map(|left| &left.members).any(|member| member.node == node)
    };
    let mine = (!is_member(me), me);
    let before = image
        .brokers()
        .filter(|broker| broker.is_live() && (!is_member(broker.node), broker.node) < mine)
        .count();
    u32::try_from(before).unwrap_or(u32::MAX)
}

/// Waits until it is this broker's turn, or until `owner` was taken over. The turn comes earlier if brokers before this one are dead too.
async fn wait_for_turn(metadata: &MetadataClient, owner: NodeId, me: NodeId) {
    let began = Instant::now();
    loop {
        let (image, now) = (metadata.image(), Instant::now());
        let at = began + turn(rank(&image, owner, me));
        if at <= now || !dead_now(&image, owner) {
            return;
        }
        sleep_until(at.min(now + STAGGER)).await;
    }
}

/// How long a broker of this rank waits for those before it.
fn turn(rank: u32) -> Duration {
    STAGGER * rank.min(FIRST) + LATE_STAGGER * rank.saturating_sub(FIRST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_brokers_begin_close_together_and_the_others_far_apart() {
        assert_eq!([0, 1, FIRST].map(turn), [Duration::ZERO, STAGGER, Duration::from_secs(4)]);
        assert_eq!(turn(FIRST + 2) - turn(FIRST + 1), LATE_STAGGER);
    }
}
