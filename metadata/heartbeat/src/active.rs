//! Heartbeats: brokers send them, and the active controller, which is the leader of the metadata quorum, fences those
//! that it does not hear or whose process has certainly ended.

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

/// Heartbeats on their way to the controller's task; a broker whose beat finds no room is heard by its next one.
const BEATS: usize = 1_024;
/// A beat that nobody heard is repeated in this part of the interval.
const HURRY: u32 = 5;
/// Looks at the sessions in one session.
const LOOKS: u32 = 10;
/// A leader that hears no majority for so long may have been succeeded: the others hold an election after about two seconds.
const MAY_BE_SUCCEEDED: Duration = Duration::from_secs(1);
/// How long a probe of a process may take. Without an answer the session decides.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// For how long it is proposed again to fence a process that has ended, and how often. Longer than a proposal may take.
const FENCE_LIMIT: Duration = Duration::from_secs(15);
const FENCE_AGAIN: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct HeartbeatRequest {
    epoch: BrokerEpoch,
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Heard,
    /// This one is not the active controller; who is, as far as known.
    NotActive(Option<NodeId>),
}

/// A broker whose process must end.
#[derive(Debug, thiserror::Error)]
#[error(
    "broker {node} was fenced by the active controller, or another process has registered with the same node id; this process cannot continue and must be restarted"
)]
struct Fenced {
    node: NodeId,
}

/// Serves heartbeats and, while `quorum` leads, decides who is dead.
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
            // It may hear brokers whom its successor does not, and fences: they must look for that one.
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
    /// While this node leads the quorum.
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
                // A new leader looks at once: the former one may have died with its broker.
                other = self.quorum.other_role(role) => {
                    role = other;
                    self.look();
                }
                Some((node, epoch)) = beats.recv() => {
                    let now_ms = self.now_ms();
                    if let Some(liveness) = &mut self.active {
                        liveness.heard(node, epoch, now_ms);
                    }
                }
                gone = gone.recv() => match gone {
                    Ok(Gone { end: End::Goodbye, .. }) => {}
                    Ok(Gone { node, .. }) => self.look_after(node),
                    Err(RecvError::Lagged(_)) => self.look_after_all(),
                    Err(RecvError::Closed) => return Ok(()),
                },
                _ = looks.tick() => self.look(),
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).expect("no process runs for so long")
    }

    fn look(&mut self) {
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
            // The former leader may have died with its broker, and nobody has told this one.
            self.look_after_all();
        }
    }

    fn look_after_all(&self) {
        let image = self.quorum.image();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.node != self.quorum.node());
        others.for_each(|broker| self.look_after(broker.node));
    }

    /// Asks whether the registered process of a broker still lives, and fences it if it certainly does not.
    fn look_after(&self, node: NodeId) {
        let image = self.quorum.image();
        let Some(broker) = image.broker(node).filter(|broker| broker.is_live() && self.active.is_some())
        else {
            return;
        };
        // Where this registration says that it listens: what else is known may be an earlier one's.
        let Some(address) = broker.endpoint(&self.listener).map(address) else { return };
        let (peers, quorum) = (self.peers.clone(), self.quorum.clone());
        let registered = instance(broker.incarnation);
        self.look_into("probe", async move {
            let ended = match peers.probe(node, &address, PROBE_LIMIT).await {
                Probe::Alive { instance } => instance != registered,
                Probe::Refused => true,
                Probe::Silent => false,
            };
            if ended && let Some(fence) = Liveness::ended(&quorum.image(), node, registered) {
                warn!(broker = %node, "fencing a broker: its process has exited");
                fence_ended(&quorum, fence).await;
            }
        });
    }

    fn fence(&self, attempt: FenceAttempt) {
        let quorum = self.quorum.clone();
        self.look_into("fence", async move {
            // The next look says it again.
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

    /// Runs beside the looks until this node stops: whoever leads next looks again.
    fn look_into(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn(name, OnEnd::Continue, async move {
            stopping.run_until_cancelled(work).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Fences a process that has ended. A leader of the first moments may be refused: it asks again while it leads.
async fn fence_ended(quorum: &Quorum, fence: FenceBroker) {
    let deadline = Instant::now() + FENCE_LIMIT;
    while let Err(error) = propose(quorum, &fence).await {
        if quorum.role() != Role::Leader || Instant::now() >= deadline {
            // Whoever leads next looks again.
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
    /// The way to the controllers.
    pub port: Port,
    /// Who they are.
    pub source: Source,
    /// Where this broker reads that it was fenced.
    pub metadata: MetadataClient,
    /// Of this broker's registration.
    pub epoch: BrokerEpoch,
    /// From beat to beat.
    pub interval: Duration,
}

impl Heart {
    /// Beats as a task of `tasks` until they stop, and follows where the other brokers are. When this broker is
    /// fenced the task fails.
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
                _ = beats.tick() => match self.tell(hint, misses).await {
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
                // Nothing of it is left, and the node stops in good order.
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

    /// One beat to the controller that is believed active. If it was not heard: who is active, as far as that one says.
    async fn tell(&self, hint: Option<NodeId>, misses: usize) -> Result<NodeId, Option<NodeId>> {
        let controller = hint.or_else(|| self.likely(misses)).ok_or(None)?;
        let beat = HeartbeatRequest { epoch: self.epoch };
        match HEARTBEAT.call(&self.port.peers, controller, &beat, self.interval * 2).await {
            Ok(Reply::Heard) => Ok(controller),
            Ok(Reply::NotActive(leader)) => Err(leader.filter(|leader| *leader != controller)),
            Err(_) => Err(None),
        }
    }

    /// The leader as this node knows it, and after misses one controller after the other.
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
