//! Heartbeats from the brokers to the active controller, which is the leader of the metadata quorum.
//!
//! The controller fences a broker whose heartbeats stop or whose process has certainly exited.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{MetadataClient, Source};
use aquifer_controller::Liveness;
use aquifer_image::{FenceBroker, Image};
use aquifer_peer::codec::Json;
use aquifer_peer::{Caller, Declined, End, Gone, Peers, Probe, Rpc, channels};
use aquifer_quorum::{ProposeError, Quorum, Role};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{BrokerEpoch, LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{debug, info, warn};

use crate::pending::{FenceAttempt, PendingFences};
use crate::port::{Port, address, instance};

const HEARTBEAT: Rpc<Json<HeartbeatRequest>, Json<Reply>> = Rpc::on(&channels::HEARTBEAT);

/// Capacity of the controller's heartbeat queue. If it is full, a heartbeat is dropped and the next one
/// counts.
const BEATS: usize = 1_024;
/// A failed heartbeat is retried after the interval divided by this number.
const HURRY: u32 = 5;
/// The number of expiry checks per session timeout.
const LOOKS: u32 = 10;
/// A leader without contact to a majority for this long may have been replaced: the other voters start an
/// election after about two seconds.
const MAY_BE_SUCCEEDED: Duration = Duration::from_secs(1);
/// Time limit of a probe of a process. Without a response, the session timeout applies.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// Time limit and interval for retrying to fence a process that has exited. The limit exceeds that of a
/// proposal.
const FENCE_LIMIT: Duration = Duration::from_secs(15);
const FENCE_AGAIN: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct HeartbeatRequest {
    epoch: BrokerEpoch,
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Heard,
    /// This node is not the active controller. Carries the active controller, if known.
    NotActive(Option<NodeId>),
}

/// The broker's process must exit.
#[derive(Debug, thiserror::Error)]
#[error(
    "broker {node} was fenced by the active controller, or another process has registered with the same node id; this process cannot continue and must be restarted"
)]
struct Fenced {
    node: NodeId,
}

/// Serves heartbeats and, while `quorum` is the leader, fences dead brokers.
pub fn start_controller(port: &Port, quorum: &Quorum, session: Duration, tasks: &TaskGroup) {
    let (beats, heard) = mpsc::channel(BEATS);
    HEARTBEAT.serve(&port.listener, quorum.clone(), move |quorum, caller, beat| {
        std::future::ready(take_beat(&quorum, &beats, caller, beat.epoch))
    });
    let controller = Controller {
        peers: port.peers.clone(),
        listener: port.endpoint.listener.clone(),
        quorum: quorum.clone(),
        session,
        began: Instant::now(),
        active: None,
        pending: PendingFences::default(),
        tasks: tasks.clone(),
    };
    tasks.spawn("active-controller", OnEnd::Continue, controller.run(heard));
}

fn take_beat(
    quorum: &Quorum,
    beats: &mpsc::Sender<(NodeId, BrokerEpoch)>,
    caller: Caller,
    epoch: BrokerEpoch,
) -> Result<Reply, Declined> {
    Ok(match quorum.role() {
        Role::Leader => {
            beats.try_send((caller.node, epoch)).map_err(|error| Declined(error.to_string()))?;
            // A replaced leader must reject heartbeats, so that brokers find its successor before the
            // successor fences them.
            let may_lead = quorum.silence() < MAY_BE_SUCCEEDED;
            if may_lead { Reply::Heard } else { Reply::NotActive(None) }
        }
        _ => Reply::NotActive(quorum.leader().map(|leader| leader.node)),
    })
}

struct Controller {
    peers: Peers,
    /// The internal port's listener name.
    listener: String,
    quorum: Quorum,
    session: Duration,
    began: Instant,
    /// Present while this node leads the quorum.
    active: Option<Liveness>,
    pending: PendingFences,
    tasks: TaskGroup,
}

impl Controller {
    async fn run(mut self, mut beats: mpsc::Receiver<(NodeId, BrokerEpoch)>) -> Result<(), Infallible> {
        let stopping = self.tasks.stopping().clone();
        let mut gone = self.peers.gone();
        let mut looks = interval(self.session / LOOKS);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut role = self.quorum.role();
        loop {
            tokio::select! {
                () = stopping.cancelled() => return Ok(()),
                // A new leader checks immediately: the former leader may have died with its broker.
                other = self.quorum.other_role(role) => {
                    role = other;
                    self.check_sessions();
                }
                Some((node, epoch)) = beats.recv() => {
                    let now_ms = self.now_ms();
                    if let Some(liveness) = &mut self.active {
                        liveness.heard(node, epoch, now_ms);
                    }
                }
                gone = gone.recv() => match gone {
                    Ok(Gone { end: End::Goodbye, .. }) => {}
                    Ok(Gone { node, .. }) => self.probe_broker(node),
                    Err(RecvError::Lagged(_)) => self.probe_all_brokers(),
                    Err(RecvError::Closed) => return Ok(()),
                },
                _ = looks.tick() => self.check_sessions(),
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).expect("no process runs for so long")
    }

    fn check_sessions(&mut self) {
        if self.quorum.role() != Role::Leader {
            self.active = None;
            self.pending = PendingFences::default();
            return;
        }
        let (image, now_ms) = (self.quorum.image(), self.now_ms());
        let fresh = self.active.is_none();
        let session_ms = u64::try_from(self.session.as_millis()).expect("bounded by its option");
        let due = self.active.get_or_insert_with(|| Liveness::new(session_ms)).due(&image, now_ms);
        for attempt in self.pending.attempts(due, now_ms) {
            if attempt.is_first {
                let broker = attempt.fence.node;
                warn!(%broker, session = ?self.session, "fencing a broker: no heartbeat within the session timeout");
            }
            self.fence(attempt);
        }
        if fresh {
            // The former leader may have died with its broker, without this node being notified.
            self.probe_all_brokers();
        }
    }

    fn probe_all_brokers(&self) {
        let image = self.quorum.image();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.node != self.quorum.node());
        others.for_each(|broker| self.probe_broker(broker.node));
    }

    /// Probes a broker's registered process, and fences the broker if the process has certainly exited.
    fn probe_broker(&self, node: NodeId) {
        let image = self.quorum.image();
        let Some(broker) = image.broker(node).filter(|broker| broker.is_live() && self.active.is_some())
        else {
            return;
        };
        // Use this registration's address: other known addresses may belong to an earlier process.
        let Some(address) = broker.endpoint(&self.listener).map(address) else { return };
        let (peers, quorum) = (self.peers.clone(), self.quorum.clone());
        let registered = instance(broker.incarnation);
        self.spawn_check("probe", async move {
            let ended = match peers.probe(node, &address, PROBE_LIMIT).await {
                Probe::Alive { instance } => instance != registered,
                Probe::Refused => true,
                Probe::Duplicate | Probe::Silent => false,
            };
            if ended && let Some(fence) = Liveness::ended(&quorum.image(), node, registered) {
                warn!(broker = %node, "fencing a broker: its process has exited");
                fence_ended(&quorum, fence).await;
            }
        });
    }

    fn fence(&self, attempt: FenceAttempt) {
        let quorum = self.quorum.clone();
        self.spawn_check("fence", async move {
            // The next check proposes the fencing again.
            let broker = attempt.fence.node;
            match propose(&quorum, &attempt.fence).await {
                Ok(()) => {}
                Err(error) if attempt.warns => warn!(%broker, %error, "could not fence the broker yet"),
                Err(error) => debug!(%broker, %error, "could not fence the broker yet"),
            }
            // The block must own all of the attempt, not only the fields it reads, to keep it in flight.
            drop(attempt);
        });
    }

    /// Runs `work` concurrently with the session checks until this node stops. The next leader checks again.
    fn spawn_check(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn(name, OnEnd::Continue, async move {
            stopping.run_until_cancelled(work).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Fences a process that has exited. A new leader's first proposals may fail, so it retries while it leads.
async fn fence_ended(quorum: &Quorum, fence: FenceBroker) {
    let deadline = Instant::now() + FENCE_LIMIT;
    while let Err(error) = propose(quorum, &fence).await {
        if quorum.role() != Role::Leader || Instant::now() >= deadline {
            // The next leader checks again.
            return warn!(broker = %fence.node, %error, "could not fence the broker yet");
        }
        debug!(broker = %fence.node, %error, "could not fence the broker yet; retrying");
        sleep(FENCE_AGAIN).await;
    }
}

async fn propose(quorum: &Quorum, fence: &FenceBroker) -> Result<(), ProposeError> {
    let command = aquifer_image::Command::from(fence.clone());
    if let (_, Err(rejection)) = quorum.propose(command).await? {
        info!(broker = %fence.node, %rejection, "the request to fence the broker was rejected");
    }
    Ok(())
}

/// A broker's heartbeats.
#[derive(Debug)]
pub struct Heart {
    /// The port through which the controllers are reached.
    pub port: Port,
    /// Identifies the controllers.
    pub source: Source,
    /// Where this broker reads that it was fenced.
    pub metadata: MetadataClient,
    /// The epoch of this broker's registration.
    pub epoch: BrokerEpoch,
    /// The time between heartbeats.
    pub interval: Duration,
}

impl Heart {
    /// Sends heartbeats in a task of `tasks`, and tracks the other brokers' addresses. The task fails when
    /// this broker is fenced.
    pub fn start(self, tasks: &TaskGroup) {
        let stopping = tasks.stopping().clone();
        tasks.spawn("heartbeats", OnEnd::StopGroup, async move {
            tokio::select! {
                () = stopping.cancelled() => Ok(()),
                fenced = self.beat() => Err(fenced),
            }
        });
    }

    async fn beat(self) -> Fenced {
        let node = self.port.peers.node();
        let mut changes = self.metadata.changes();
        let mut beats = interval(self.interval);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut hint, mut misses, mut known) = (None, 0, LogIndex(0));
        loop {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    // The feed ends only with the node.
                    std::future::pending::<()>().await;
                },
                _ = beats.tick() => match self.send_heartbeat(hint, misses).await {
                    Ok(controller) => (hint, misses) = (Some(controller), 0),
                    Err(leader) => {
                        (hint, misses) = (leader, misses + 1);
                        beats.reset_after(self.interval / HURRY);
                    }
                },
            }
            let image: Arc<Image> = changes.borrow_and_update().clone();
            let present = image.broker(node).filter(|broker| broker.epoch == self.epoch && broker.is_live());
            if present.is_none() && image.is_decommissioned(node) {
                // The broker has been removed from the metadata, and the node shuts down gracefully.
                std::future::pending::<()>().await;
            }
            if present.is_none() {
                return Fenced { node };
            }
            if known != image.changed().brokers {
                known = image.changed().brokers;
                self.port.learn_addresses(&image);
            }
        }
    }

    /// Sends one heartbeat to the presumed active controller. The error carries the recipient's hint at the
    /// active controller, if any.
    async fn send_heartbeat(&self, hint: Option<NodeId>, misses: usize) -> Result<NodeId, Option<NodeId>> {
        let controller = hint.or_else(|| self.likely(misses)).ok_or(None)?;
        let beat = HeartbeatRequest { epoch: self.epoch };
        match HEARTBEAT.call(&self.port.peers, controller, &beat, self.interval * 2).await {
            Ok(Reply::Heard) => Ok(controller),
            Ok(Reply::NotActive(leader)) => Err(leader.filter(|leader| *leader != controller)),
            Err(_) => Err(None),
        }
    }

    /// The known leader or, after failed heartbeats, each controller in turn.
    fn likely(&self, misses: usize) -> Option<NodeId> {
        let controllers = match &self.source {
            Source::Member(quorum) => {
                let leader = quorum.leader().filter(|_| misses == 0).map(|leader| leader.node);
                leader.map_or_else(
                    || quorum.members().iter().map(|member| member.node).collect(),
                    |leader| vec![leader],
                )
            }
            Source::Remote(quorum) => quorum.controllers(),
        };
        controllers.get(misses % controllers.len().max(1)).copied()
    }
}
