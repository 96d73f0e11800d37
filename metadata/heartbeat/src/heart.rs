//! A broker's side of failure detection: it sends heartbeats, tests its network, and notices that it is fenced or isolated.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{MetadataClient, Source};
use aquifer_controller::WorkReport;
use aquifer_image::Image;
use aquifer_peer::Peers;
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{BrokerEpoch, LogIndex, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

use crate::echo::{NetworkTest, TEST_INTERVAL};
use crate::isolation::is_isolated;
use crate::messages::{HEARTBEAT, HeartbeatRequest, Reply};
use crate::port::Port;

/// A failed heartbeat is retried after the interval divided by this number.
const HURRY: u32 = 5;
/// A broker checks whether it is isolated once no active controller has replied for this long.
const ISOLATED_AFTER: Duration = Duration::from_secs(4);
const ISOLATION_INTERVAL: Duration = Duration::from_millis(500);
/// A failure of the network test is logged if it is this one in a row.
const LOGGED_FAILURE: u32 = 2;

/// The broker's process must exit.
#[derive(Debug, thiserror::Error)]
#[error(
    "broker {node} was fenced by the active controller, or another process has registered with the same node id; this process cannot continue and must be restarted"
)]
struct Fenced {
    node: NodeId,
}

/// The values that the heartbeats exchange with the broker's other layers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Pulse {
    /// The next heartbeat carries this report. The [`Heart`] itself tests only the network.
    pub report: watch::Sender<WorkReport>,
    /// Whether the active controller requests tests of the store.
    pub needs_store_tests: watch::Sender<bool>,
    /// Whether other brokers may have taken over without this broker's knowledge, so that its clients should look for them.
    pub is_isolated: watch::Sender<bool>,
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
    /// The connection to the other layers.
    pub pulse: Pulse,
}

/// The last heartbeat that an active controller has confirmed, or the start of the heartbeats.
#[derive(Clone, Copy)]
struct LastHeard {
    by: Option<NodeId>,
    at: Instant,
}

/// The result of one heartbeat.
enum Beat {
    /// This active controller has received it.
    Heard(NodeId),
    /// No active controller has received it. Carries the recipient's hint at the active controller, if any.
    Missed(Option<NodeId>),
    Fenced,
}

impl Heart {
    /// Sends heartbeats in a task of `tasks`, and tracks the other brokers' addresses. The task fails when
    /// this broker is fenced.
    pub fn start(self, tasks: &TaskGroup) {
        let stopping = tasks.stopping().clone();
        tasks.spawn("heartbeats", OnEnd::StopGroup, async move {
            let heard = watch::Sender::new(LastHeard { by: None, at: Instant::now() });
            tokio::select! {
                biased;
                () = stopping.cancelled() => return Ok(()),
                () = self.beat_until_fenced(&heard) => {}
                () = self.follow_image_until_fenced() => {}
                () = self.test_network_until_fenced(&heard) => {}
                never = self.watch_isolation(&heard) => match never {},
            }
            Err(Fenced { node: self.port.peers.node() })
        });
    }

    async fn beat_until_fenced(&self, heard: &watch::Sender<LastHeard>) {
        // A large request that a faulty link does not pass would block the heartbeats behind it.
        let peers = self.port.peers.with_own_connections();
        let mut beats = interval(self.interval);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut hint, mut misses) = (None, 0);
        loop {
            beats.tick().await;
            match self.send_heartbeat(&peers, hint, misses).await {
                Beat::Heard(controller) => {
                    (hint, misses) = (Some(controller), 0);
                    heard.send_replace(LastHeard { by: Some(controller), at: Instant::now() });
                }
                Beat::Missed(leader) => {
                    (hint, misses) = (leader, misses + 1);
                    beats.reset_after(self.interval / HURRY);
                }
                Beat::Fenced => return,
            }
        }
    }

    /// Sends one heartbeat to the presumed active controller.
    async fn send_heartbeat(&self, peers: &Peers, hint: Option<NodeId>, misses: usize) -> Beat {
        let Some(controller) = hint.or_else(|| likely_controller(&self.source, misses)) else {
            return Beat::Missed(None);
        };
        let interval_ms = u32::try_from(self.interval.as_millis()).unwrap_or(u32::MAX);
        let work = WorkReport { interval_ms, ..*self.pulse.report.borrow() };
        let beat = HeartbeatRequest { epoch: self.epoch, work: Some(work) };
        let reply = HEARTBEAT.call(peers, controller, &beat, self.interval * 2).await;
        self.pulse.needs_store_tests.send_replace(matches!(reply, Ok(Reply::TestStore)));
        match reply {
            Ok(Reply::Heard | Reply::TestStore) => Beat::Heard(controller),
            Ok(Reply::NotActive(leader)) => Beat::Missed(leader.filter(|leader| *leader != controller)),
            Ok(Reply::Fenced) => Beat::Fenced,
            Err(_) => Beat::Missed(None),
        }
    }

    async fn follow_image_until_fenced(&self) {
        let node = self.port.peers.node();
        let mut changes = self.metadata.changes();
        let mut known = LogIndex(0);
        loop {
            let image: Arc<Image> = changes.borrow_and_update().clone();
            let is_present =
                image.broker(node).is_some_and(|broker| broker.epoch == self.epoch && broker.is_live());
            // A decommissioned broker has been removed from the metadata, and its node shuts down gracefully.
            if !is_present && !image.is_decommissioned(node) {
                return;
            }
            if known != image.changed().brokers {
                known = image.changed().brokers;
                self.port.learn_addresses(&image);
            }
            drop(image);
            if changes.changed().await.is_err() {
                // The feed ends only with the node.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn test_network_until_fenced(&self, heard: &watch::Sender<LastHeard>) {
        let mut test = NetworkTest::new(&self.port, Some(self.epoch));
        let mut failures = 0;
        while !test.is_fenced {
            sleep(TEST_INTERVAL).await;
            let LastHeard { by, at } = *heard.borrow();
            // If heartbeats do not arrive either, a large message shows nothing new.
            let is_heard = at.elapsed() < self.interval + TEST_INTERVAL;
            let paths = test.run(&self.metadata.image(), if is_heard { by } else { None }).await;
            self.pulse.report.send_modify(|report| {
                report.brokers = paths.brokers;
                report.controller = paths.controller;
            });
            if !paths.has_failed() && failures >= LOGGED_FAILURE {
                info!("large messages reach other nodes again");
            }
            failures = if paths.has_failed() { failures + 1 } else { 0 };
            if failures == LOGGED_FAILURE {
                warn!(
                    brokers = ?paths.brokers,
                    active_controller = ?paths.controller,
                    "large messages do not reach other nodes; if those nodes are running, check the MTU, the routes and the firewall"
                );
            }
        }
    }

    async fn watch_isolation(&self, heard: &watch::Sender<LastHeard>) -> Infallible {
        loop {
            sleep(ISOLATION_INTERVAL).await;
            let is_unheard = heard.borrow().at.elapsed() >= self.interval + ISOLATED_AFTER;
            let isolated =
                is_unheard && is_isolated(&self.port.peers, &self.metadata.image(), &self.voters()).await;
            if isolated == *self.pulse.is_isolated.borrow() {
                continue;
            }
            self.pulse.is_isolated.send_replace(isolated);
            if isolated {
                warn!(
                    "this broker is cut off from the controllers and from its mirrors, and closes the connections of clients that it cannot serve; check the network between the nodes"
                );
            } else {
                info!("this broker is no longer cut off from the other nodes");
            }
        }
    }

    fn voters(&self) -> Vec<NodeId> {
        match &self.source {
            Source::Member(quorum) => quorum.status().voters,
            Source::Remote(quorum) => quorum.controllers(),
        }
    }
}

/// The known leader or, after `misses` failed heartbeats, each controller in turn.
pub(crate) fn likely_controller(source: &Source, misses: usize) -> Option<NodeId> {
    let controllers = match source {
        Source::Member(quorum) => match quorum.leader() {
            Some(leader) if misses == 0 => return Some(leader.node),
            _ => quorum.members().iter().map(|member| member.node).collect(),
        },
        Source::Remote(quorum) => quorum.controllers(),
    };
    controllers.get(misses % controllers.len().max(1)).copied()
}
