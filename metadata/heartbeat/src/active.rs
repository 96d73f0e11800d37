//! The active controller's side of failure detection. The active controller is the leader of the metadata quorum.
//!
//! It fences a broker whose heartbeats stop or whose process has certainly exited, and relieves a broker that cannot work.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_controller::{Fitness, Liveness, Ruling};
use aquifer_image::{Command, FenceBroker, Image, MarkDegraded};
use aquifer_peer::{Declined, End, Gone, Peers, Probe};
use aquifer_quorum::{ProposeError, Quorum, Role};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::NodeId;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{debug, info, warn};

use crate::echo::{NetworkTest, TEST_INTERVAL, serve_echo};
use crate::messages::{HEARTBEAT, HeartbeatRequest, Reply, is_fenced};
use crate::pending::{FenceAttempt, PendingFences};
use crate::port::{Port, address, instance};

/// Capacity of the controller's heartbeat queue. If it is full, a heartbeat is dropped and the next one
/// counts.
const BEATS: usize = 1_024;
/// The number of checks per session timeout.
const CHECKS_PER_SESSION: u32 = 10;
/// The longest time between two checks. The brokers' tests are judged equally fast with any session timeout.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A leader without contact to a majority for this long may have been replaced: the other voters start an
/// election after about two seconds.
const MAY_BE_SUCCEEDED: Duration = Duration::from_secs(1);
/// A follower that has heard no node for this long is cut off. If only the leader has failed, brokers call in search of its successor.
const FOLLOWER_CUT_OFF: Duration = Duration::from_secs(3);
/// Time limit of a probe of a process. Without a response, the session timeout applies.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// Time limit and interval for retrying to fence a process that has exited. The limit exceeds that of a
/// proposal.
const FENCE_LIMIT: Duration = Duration::from_secs(15);
const FENCE_AGAIN: Duration = Duration::from_millis(20);
/// A leader that is no broker resigns after this many failed tests of its network in a row.
const FAILURES_BEFORE_RESIGNING: u32 = 2;
const RESIGN_LIMIT: Duration = Duration::from_secs(3);

/// What the active controller has concluded from the brokers' last reports.
#[derive(Clone, Copy, Debug, Default)]
struct Conclusions {
    needs_store_tests: bool,
    is_controller_in_doubt: bool,
}

/// Serves heartbeats and, while `quorum` is the leader, fences dead brokers.
pub fn start_controller(port: &Port, quorum: &Quorum, session: Duration, tasks: &TaskGroup) {
    let (beats, heard) = mpsc::channel(BEATS);
    let (conclusions, concluded) = watch::channel(Conclusions::default());
    let member = quorum.clone();
    serve_echo(port, move || Arc::new(member.image()));
    let own_network = resign_without_network(port.clone(), quorum.clone(), concluded.clone());
    HEARTBEAT.serve(&port.listener, quorum.clone(), move |quorum, caller, beat| {
        let queued = beats.try_send((caller.node, beat)).map_err(|error| Declined(error.to_string()));
        std::future::ready(queued.map(|()| reply(&quorum, caller.node, beat, *concluded.borrow())))
    });
    let controller = Controller {
        peers: port.peers.clone(),
        listener: port.endpoint.listener.clone(),
        quorum: quorum.clone(),
        session,
        began: Instant::now(),
        called_at: Instant::now(),
        liveness: Liveness::new(millis(session)),
        active: None,
        conclusions,
        tasks: tasks.clone(),
    };
    controller.spawn_check("own-network", own_network);
    tasks.spawn("active-controller", OnEnd::Continue, controller.run(heard));
}

fn reply(quorum: &Quorum, broker: NodeId, beat: HeartbeatRequest, conclusions: Conclusions) -> Reply {
    let knows_all_replies = beat.work.is_some();
    if knows_all_replies && is_fenced(&quorum.image(), broker, beat.epoch) {
        return Reply::Fenced;
    }
    if quorum.role() != Role::Leader {
        return Reply::NotActive(quorum.leader().map(|leader| leader.node));
    }
    // A replaced leader must reject heartbeats, so that brokers find its successor before the successor fences them.
    if quorum.silence() >= MAY_BE_SUCCEEDED {
        return Reply::NotActive(None);
    }
    if knows_all_replies && conclusions.needs_store_tests { Reply::TestStore } else { Reply::Heard }
}

/// Gives up the leadership while large messages do not reach this node, because large proposals do not either. A live broker is
/// fenced for that instead, which ends its leadership too.
async fn resign_without_network(port: Port, quorum: Quorum, conclusions: watch::Receiver<Conclusions>) {
    let mut test = NetworkTest::new(&port, None);
    let mut failures = 0;
    loop {
        sleep(TEST_INTERVAL).await;
        let image = quorum.image();
        let is_tested = conclusions.borrow().is_controller_in_doubt && !image.is_live(quorum.node());
        let has_failed = is_tested && test.run(&image, None).await.has_failed();
        failures = if has_failed { failures + 1 } else { 0 };
        if failures == FAILURES_BEFORE_RESIGNING {
            warn!(
                "resigning as the leader of the metadata quorum, because large messages do not reach the brokers; check the MTU, the routes and the firewall of this host"
            );
            quorum.resign(RESIGN_LIMIT).await;
            failures = 0;
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

struct Controller {
    peers: Peers,
    /// The internal port's listener name.
    listener: String,
    quorum: Quorum,
    session: Duration,
    began: Instant,
    /// When the last heartbeat of another node arrived.
    called_at: Instant,
    liveness: Liveness,
    /// Present while this node leads the quorum.
    active: Option<Active>,
    conclusions: watch::Sender<Conclusions>,
    tasks: TaskGroup,
}

/// The state that is reset whenever this controller becomes the leader.
struct Active {
    since: Instant,
    fitness: Fitness,
    pending: PendingFences,
    /// Alive while the proposal of a [`Ruling`] is in flight.
    ruling: Weak<()>,
}

impl Controller {
    async fn run(mut self, mut beats: mpsc::Receiver<(NodeId, HeartbeatRequest)>) -> Result<(), Infallible> {
        let stopping = self.tasks.stopping().clone();
        let mut gone = self.peers.gone();
        let mut checks = interval(MAX_CHECK_INTERVAL.min(self.session / CHECKS_PER_SESSION));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut role = self.quorum.role();
        loop {
            tokio::select! {
                () = stopping.cancelled() => return Ok(()),
                // A new leader checks immediately: the former leader may have died with its broker.
                other = self.quorum.other_role(role) => {
                    role = other;
                    self.check();
                }
                Some((node, beat)) = beats.recv() => self.record(node, beat),
                gone = gone.recv() => match gone {
                    Ok(Gone { end: End::Goodbye, .. }) => {}
                    Ok(Gone { node, .. }) => self.probe_broker(node),
                    Err(RecvError::Lagged(_)) => self.probe_all_brokers(),
                    Err(RecvError::Closed) => return Ok(()),
                },
                _ = checks.tick() => self.check(),
            }
        }
    }

    fn now_ms(&self) -> u64 {
        millis(self.began.elapsed())
    }

    fn record(&mut self, node: NodeId, HeartbeatRequest { epoch, work }: HeartbeatRequest) {
        let now_ms = self.now_ms();
        if node != self.quorum.node() {
            self.called_at = Instant::now();
        }
        let Some(active) = &mut self.active else { return };
        self.liveness.heard(node, epoch, now_ms);
        if let Some(report) = work {
            active.fitness.heard(node, epoch, report, now_ms);
        }
    }

    /// For how long this node has been cut off from the other nodes, if it is.
    fn outage(&self) -> Option<Duration> {
        let silence = self.quorum.silence();
        let (outage, threshold) = match &self.active {
            // The silence of a new leader includes its election.
            Some(active) => (silence.min(active.since.elapsed()), MAY_BE_SUCCEEDED),
            None => (silence.min(self.called_at.elapsed()), FOLLOWER_CUT_OFF),
        };
        (outage >= threshold).then_some(outage)
    }

    fn check(&mut self) {
        let now_ms = self.now_ms();
        if let Some(outage) = self.outage() {
            self.liveness.cut_off(millis(outage), now_ms);
        }
        if self.quorum.role() != Role::Leader {
            self.active = None;
            self.conclusions.send_replace(Conclusions::default());
            return;
        }
        let mut active = self.active.take();
        let is_new_leader = active.is_none();
        let state = active.get_or_insert_with(|| Active {
            since: Instant::now(),
            fitness: Fitness::default(),
            pending: PendingFences::default(),
            ruling: Weak::new(),
        });
        if is_new_leader {
            self.liveness.restart_sessions();
        }
        let image = self.quorum.image();
        self.check_sessions(state, &image, now_ms);
        self.check_work(state, &image, now_ms);
        self.active = active;
        if is_new_leader {
            // The former leader may have died with its broker, without this node being notified.
            self.probe_all_brokers();
        }
    }

    fn check_sessions(&mut self, active: &mut Active, image: &Image, now_ms: u64) {
        let due = self.liveness.due(image, now_ms);
        for attempt in active.pending.attempts(due, now_ms) {
            if attempt.is_first {
                let broker = attempt.fence.node;
                warn!(%broker, session = ?self.session, "fencing a broker: no heartbeat within the session timeout");
            }
            self.fence(attempt);
        }
    }

    fn check_work(&self, active: &mut Active, image: &Image, now_ms: u64) {
        let fitness = &mut active.fitness;
        self.conclusions.send_replace(Conclusions {
            needs_store_tests: fitness.needs_store_tests(image, now_ms),
            is_controller_in_doubt: fitness.is_controller_in_doubt(image, now_ms),
        });
        if self.liveness.excuses_all(now_ms) {
            fitness.excuse_all();
        }
        let Some(ruling) = fitness.due(image, now_ms) else { return };
        if active.ruling.strong_count() > 0 {
            return;
        }
        let in_flight = Arc::new(());
        active.ruling = Arc::downgrade(&in_flight);
        let quorum = self.quorum.clone();
        self.spawn_check("ruling", async move {
            execute(&quorum, ruling).await;
            drop(in_flight);
        });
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

/// Proposes a ruling once. If that fails, the ruling is due again at the next check.
async fn execute(quorum: &Quorum, ruling: Ruling) {
    let command = match ruling.clone() {
        Ruling::Mark(mark) => Command::from(mark),
        Ruling::Fence(fence, symptom) => {
            // Logged first, because this node exits if it is that broker.
            warn!(broker = %fence.node, %symptom, "fencing a broker: it cannot hand over its partitions");
            Command::from(fence)
        }
    };
    match (quorum.propose(command).await, ruling) {
        (Ok((_, Ok(_))), Ruling::Mark(MarkDegraded { node, symptom: Some(symptom) })) => {
            warn!(%node, %symptom, "marked a broker as degraded, because it cannot work while its peers can; check its host");
        }
        (Ok((_, Ok(_))), Ruling::Mark(MarkDegraded { node, symptom: None })) => {
            info!(%node, "a degraded broker has recovered, and receives partitions again");
        }
        (Ok((_, Ok(_))), Ruling::Fence(..)) => {}
        (Ok((_, Err(rejection))), ruling) => debug!(?ruling, %rejection, "a ruling on a broker was rejected"),
        (Err(error), ruling) => debug!(?ruling, %error, "could not propose a ruling on a broker yet"),
    }
}

async fn propose(quorum: &Quorum, fence: &FenceBroker) -> Result<(), ProposeError> {
    let command = Command::from(fence.clone());
    if let (_, Err(rejection)) = quorum.propose(command).await? {
        info!(broker = %fence.node, %rejection, "the request to fence the broker was rejected");
    }
    Ok(())
}
