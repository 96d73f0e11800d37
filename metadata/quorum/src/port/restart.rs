//! The start of a controller whose `metadata.dir` may be damaged or outdated.
//!
//! ```text
//!   open, and compare with the others ── intact ──> take part; vote only for the most recent log until confirmed
//!        │ damaged                │ diverged
//!        v                        └──> wait for an operator
//!   wait until the others have a leader and a majority ──> move the files aside ──> join as a new voter
//! ```

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_peer::{Listener, Peers};
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::{ClusterId, NodeId};
use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::formation::{FormationStatus, ask};
use super::network::serve;
use super::{FORMATION, READ_INDEX};
use crate::config::{Formation, QuorumConfig};
use crate::error::StartError;
use crate::network::{Network, Peer};
use crate::open::Unusable;
use crate::quorum::{Quorum, Role};
use crate::raft::LogId;
use crate::standing::{Standing, Voting};
use crate::start::draw_directory;

/// How long a restarted majority waits for the other voters before it elects a leader.
const GRACE: Duration = Duration::from_secs(5);
/// The same for a voter whose process is still opening its log. An outdated log is shorter, and opens sooner.
const OPENING_GRACE: Duration = Duration::from_secs(30);
/// How long only the most recent log may win. Its voter may be unable to reach a majority.
const PREFERENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const POLL_LIMIT: Duration = Duration::from_millis(500);
/// The time limit for finding a controller, and for its query of the leader.
const LEADER_LIMIT: Duration = Duration::from_secs(2);
const LEADER_INTERVAL: Duration = Duration::from_millis(300);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// How long a controller whose log was not read in time waits for a quorum. The disks of a majority may only have stalled.
const HUNG_WAIT: Duration = Duration::from_secs(10);

/// Starts a controller's member, and serves it on `listener`. A damaged storage is replaced as soon as the other controllers at
/// `servers` have a quorum. There is no time limit.
///
/// # Errors
/// As [`Quorum::start`]. Damage is an error only if `servers` names no other controller, or if reading the log has timed out.
pub fn start_or_repair<'a>(
    mut config: QuorumConfig,
    network: Arc<dyn Network>,
    (peers, listener): (&'a Peers, &'a Listener),
    servers: &'a [String],
    random: &'a Random,
    tasks: &'a TaskGroup,
) -> BoxFuture<'a, Result<Quorum, StartError>> {
    Box::pin(async move {
        let others = Some(Box::pin(survey(peers, servers)) as _);
        let quorum = match Quorum::start_member(config.clone(), network.clone(), others, random, tasks).await
        {
            Err(damage @ (StartError::Damaged { .. } | StartError::ReadTimedOut { .. })) => {
                config.cluster_id = Some(repair(&config, damage, (peers, listener), servers, random).await?);
                config.formation = Formation::Join;
                Quorum::start(config, network, random, tasks).await?
            }
            Err(diverged @ StartError::Diverged { .. }) => {
                // The process keeps running, so that the tools can report the reason.
                serve_without_log(listener);
                loop {
                    error!("{diverged}");
                    sleep(LOG_INTERVAL).await;
                }
            }
            started => started?,
        };
        serve(&quorum, listener);
        let (member, peers) = (quorum.clone(), peers.clone());
        quorum.inner().tasks.spawn("metadata-first-election", OnEnd::Continue, async move {
            member.inner().stopped.run_until_cancelled(Box::pin(guard_election(&member, &peers))).await;
            Ok::<_, Infallible>(())
        });
        Ok(quorum)
    })
}

/// Keeps the other controllers from founding a cluster, and from waiting for this controller's log.
fn serve_without_log(listener: &Listener) {
    FORMATION.serve(listener, (), |(), _, ()| async {
        Ok(FormationStatus::Member { cluster: None, members: Vec::new(), applied: None, standing: None })
    });
}

/// The standings of the controllers that respond promptly. The leader's standing makes the remaining ones unnecessary.
async fn survey(peers: &Peers, servers: &[String]) -> Vec<(ClusterId, Standing)> {
    let mut answers: FuturesUnordered<_> =
        servers.iter().map(|it| timeout(POLL_LIMIT, ask(peers, it))).collect();
    let mut found: Vec<(_, Standing)> = Vec::new();
    while !found.last().is_some_and(|(_, standing)| standing.leads)
        && let Some(answer) = answers.next().await
    {
        if let Ok(Some((_, FormationStatus::Member { cluster, standing, .. }))) = answer {
            found.extend(cluster.zip(standing.map(|standing| *standing)));
        }
    }
    found
}

/// Moves the damaged files aside once the other voters have a quorum, which proves that they have every committed entry. Returns the
/// cluster's id.
///
/// | The other controllers | Action |
/// |---|---|
/// | do not exist | fail, because this is the only copy |
/// | have a leader with a majority, in this member's cluster | move the files aside |
/// | have no such leader | wait; if the disk may only have stalled, fail after [`HUNG_WAIT`] and keep the files |
async fn repair(
    config: &QuorumConfig,
    damage: StartError,
    (peers, listener): (&Peers, &Listener),
    servers: &[String],
    random: &Random,
) -> Result<ClusterId, StartError> {
    let Some((path, finding)) = damage.damage() else { return Err(damage) };
    let is_still_reading = matches!(damage, StartError::ReadTimedOut { .. });
    let storage = aquifer_runtime::in_place(|| Unusable::lock(config))?;
    serve_without_log(listener);
    let began = Instant::now();
    let mut log_at = began;
    let cluster = loop {
        let found = join_all(servers.iter().map(|server| peers.discover(server, LEADER_LIMIT))).await;
        let is_only_controller = found.iter().all(|node| node.as_ref() == Ok(&peers.node()));
        if is_only_controller {
            return Err(damage);
        }
        let clusters = join_all(found.into_iter().flatten().map(|node| working_cluster(peers, node))).await;
        if let Some(cluster) = clusters.into_iter().flatten().find(|cluster| storage.may_belong_to(*cluster))
        {
            break cluster;
        }
        if is_still_reading && began.elapsed() >= HUNG_WAIT {
            let reason = "reading the log has timed out, and the other voters have no majority; check the disk, and start the node again";
            return Err(StartError::Raft { dir: path.to_owned(), reason: reason.to_owned() });
        }
        if Instant::now() >= log_at {
            log_at = Instant::now() + LOG_INTERVAL;
            warn!(
                "{finding}; this controller does not vote, and repairs itself when the other voters have a majority; start them, or \
                 see docs/operate/recovery.md#damaged-metadata if too few of them are intact"
            );
        }
        sleep(LEADER_INTERVAL).await;
    };
    aquifer_runtime::in_place(|| storage.set_aside(cluster, draw_directory(&Formation::Join, random)))?;
    warn!(
        "{finding}; moved the metadata to damaged/ in metadata.dir, and rejoining the quorum as a new voter; check the disk"
    );
    if is_still_reading {
        let reason = "a thread is still reading the damaged log; start the node again to complete the repair";
        return Err(StartError::Raft { dir: path.to_owned(), reason: reason.to_owned() });
    }
    Ok(cluster)
}

/// The cluster of a controller whose leader has a majority.
async fn working_cluster(peers: &Peers, node: NodeId) -> Option<ClusterId> {
    READ_INDEX.call(peers, node, &(), LEADER_LIMIT).await.ok()?.ok()?;
    match FORMATION.call(peers, node, &(), LEADER_LIMIT).await.ok()? {
        FormationStatus::Member { cluster, .. } => cluster,
        FormationStatus::Blank => None,
    }
}

/// A voter's response to a restarted member.
enum Presence {
    Absent,
    /// Its process runs, but does not serve the quorum yet.
    Opening,
    /// It has no usable log.
    Empty,
    /// An earlier release reports no standing.
    Running(Option<Box<Standing>>),
}

async fn presence(peers: &Peers, voter: &Peer) -> Presence {
    match FORMATION.call(peers, voter.node, &(), POLL_LIMIT).await {
        Ok(FormationStatus::Blank) => Presence::Empty,
        Ok(FormationStatus::Member { members, standing: None, .. }) if members.is_empty() => Presence::Empty,
        Ok(FormationStatus::Member { standing, .. }) => Presence::Running(standing),
        Err(_) => match peers.discover(&voter.address, POLL_LIMIT).await {
            Ok(node) if node == voter.node => Presence::Opening,
            _ => Presence::Absent,
        },
    }
}

/// The responses of the other voters in one poll.
#[derive(Default)]
struct Poll {
    /// The number of voters that serve the quorum.
    running: usize,
    /// The number of those that follow Raft's rules alone.
    confirmed: usize,
    /// The end of the most recent log among them.
    most_recent: Option<LogId>,
    /// How long a majority waits for the voters that are not running yet.
    grace: Duration,
}

impl Poll {
    async fn of(peers: &Peers, voters: &[Peer]) -> Self {
        let mut poll = Self::default();
        for presence in join_all(voters.iter().map(|voter| presence(peers, voter))).await {
            match presence {
                Presence::Absent => poll.grace = poll.grace.max(GRACE),
                Presence::Opening => poll.grace = OPENING_GRACE,
                Presence::Empty => {}
                Presence::Running(None) => {
                    poll.running += 1;
                    poll.confirmed += 1;
                }
                Presence::Running(Some(standing)) => {
                    poll.running += 1;
                    poll.confirmed += usize::from(standing.is_confirmed);
                    poll.most_recent = poll.most_recent.max(standing.last.map(Into::into));
                }
            }
        }
        poll
    }
}

/// Restricts the votes of a restarted member until it leads or has caught up with a leader. If its directory is an older copy, its
/// vote could otherwise elect a voter that lacks committed entries.
///
/// | Phase | The member supports | The phase ends when |
/// |---|---|---|
/// | 1 | no candidate | this member and the confirmed voters are a majority, or a majority has waited for its grace |
/// | 2 | only the most recent log among the running voters | [`PREFERENCE`] has passed |
/// | 3 | any candidate that Raft's rules allow | the member leads, or has caught up |
///
/// With an even number of voters, half of them count as a majority here. An election then needs one more vote anyway.
async fn guard_election(quorum: &Quorum, peers: &Peers) {
    let mut majority_since = None;
    let mut voting_since = None;
    while !quorum.is_confirmed() && quorum.role() != Role::Leader {
        let others: Vec<_> = quorum.voters().into_iter().filter(|it| it.node != quorum.node()).collect();
        let Poll { running, confirmed, most_recent, grace } = Poll::of(peers, &others).await;
        let now = Instant::now();
        let needed_others = others.len() / 2;
        // A candidate may know of voters that this member does not know yet.
        let has_majority = running >= needed_others || quorum.inner().has_candidate.load(Ordering::Relaxed);
        // A grace begins with the majority, and does not end with a single missed response.
        let is_majority_new = has_majority && majority_since.is_none();
        if is_majority_new {
            majority_since = Some(now);
        }
        let has_confirmed_majority = confirmed >= needed_others.max(1);
        let is_grace_over = majority_since.is_some_and(|since| now - since >= grace);
        if has_confirmed_majority || is_grace_over {
            voting_since.get_or_insert(now);
        } else if is_majority_new {
            info!(?grace, "waiting for the remaining voters before the first election");
        }
        quorum.set_voting(match voting_since {
            None => Voting::Suspended,
            Some(since) if now - since < PREFERENCE => Voting::From(most_recent),
            Some(_) => Voting::From(None),
        });
        sleep(POLL_INTERVAL).await;
    }
    quorum.set_voting(Voting::Confirmed);
}

#[cfg(test)]
mod tests {
    use aquifer_peer::{SimulatedNetwork, channels};

    use super::*;
    use crate::{MemoryStorage, Storage};

    #[tokio::test(start_paused = true)]
    async fn a_controller_whose_disk_has_stalled_keeps_its_log_and_exits_without_a_quorum() {
        let (random, tasks, disk) = (Random::seeded(1), TaskGroup::new(), MemoryStorage::new());
        let network = SimulatedNetwork::new(random.clone());
        let peers = Peers::new(NodeId(1), 1, channels::ALL, network.transport(NodeId(1), "1"), &tasks);
        let (listener, servers) = (Listener::start(&peers), ["2".to_owned()]);
        let config = QuorumConfig::new(NodeId(1), Storage::Memory(disk.clone()), Formation::Join);
        let damage = StartError::ReadTimedOut { path: "log".into() };
        let repairing = Box::pin(repair(&config, damage, (&peers, &listener), &servers, &random));
        assert!(matches!(timeout(2 * HUNG_WAIT, repairing).await, Ok(Err(StartError::Raft { .. }))));
        assert_eq!(disk.repairs(), 0);
    }
}
