//! What the web console learns from this node, and from the other nodes through it.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_console::{
    AccessMode, Console, History, Host, Lags, LegacyClients, NodeChange, NodeReport, Point, SAMPLE_EVERY,
    shown,
};
use aquifer_controller::BalanceStatus;
use aquifer_heartbeat::Port;
use aquifer_image::Endpoint;
use aquifer_peer::{Caller, Channel, Class};
use aquifer_runtime::{Clock, OnEnd, TaskGroup};
use aquifer_settings::Listener;
use aquifer_types::NodeId;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{interval, timeout};
use tracing::warn;

use super::LISTENER;
use super::access::access_mode;
use crate::admin::{Action, Answer, NodeOperations, Queried, Request, State};
use crate::health::NodeHealth;

/// A node's numbers over time, for the console of another one. Questions are empty: a release that does not know the channel takes
/// nothing else, and says so.
pub(crate) const HISTORY: Channel = Channel {
    id: 25,
    name: "console-history",
    class: Class::Bulk,
    max_bytes: 4 << 20,
    in_flight_bytes: 16 << 20,
    in_flight_calls: 16,
};

/// How far a group was behind while the node that is asked coordinated it. The question is the group's name.
pub(crate) const LAGS: Channel = Channel { id: 26, name: "console-lags", ..HISTORY };

/// How long the controllers, or another node, may take to answer somebody who looks at a page.
const QUERY_LIMIT: Duration = Duration::from_secs(3);
/// The most load values that the chart of the balance page needs, counted over all brokers.
const MAX_CHART_LOADS: usize = 15_000;

/// This node, as the console sees it. Its parts come while the node starts.
pub(crate) struct ConsoleHost {
    node: NodeId,
    clock: Clock,
    health: Arc<NodeHealth>,
    audit: Audit,
    history: Arc<Mutex<History>>,
    lags: Arc<Mutex<Lags>>,
    links: OnceLock<(NodeOperations, Option<Port>, TaskGroup)>,
}

impl ConsoleHost {
    pub(crate) fn new(node: NodeId, clock: Clock, health: Arc<NodeHealth>, audit: Audit) -> Arc<Self> {
        let (history, lags) = (Arc::default(), Arc::default());
        Arc::new(Self { node, clock, health, audit, history, lags, links: OnceLock::new() })
    }

    /// A console that reaches the cluster through one of this node's listeners.
    pub(crate) fn console(self: &Arc<Self>, listeners: &[Listener], endpoints: &[Endpoint]) -> Console {
        let open = |access_mode| Console::new(access_mode, self.clone(), self.clock.clone());
        open(access_mode(listeners, endpoints)).unwrap_or_else(|error| {
            warn!(%error, "the web console cannot connect to the brokers");
            open(AccessMode::Closed(error.to_string())).expect("nothing is opened")
        })
    }

    /// The ways to the other nodes are there: from now on it answers them, and counts.
    pub(crate) fn start(self: &Arc<Self>, operations: NodeOperations, port: Option<Port>, tasks: &TaskGroup) {
        if let Some(port) = &port {
            let history = self.history.clone();
            port.listener.serve(&HISTORY, move |_: Caller, _: Bytes| {
                let points = history.lock().export();
                async move { Ok(serde_json::to_vec(&points).expect("numbers always encode").into()) }
            });
            let lags = self.lags.clone();
            port.listener.serve(&LAGS, move |_: Caller, group: Bytes| {
                let known = lags.lock().of(&String::from_utf8_lossy(&group));
                async move { Ok(serde_json::to_vec(&known).expect("numbers always encode").into()) }
            });
        }
        assert!(self.links.set((operations, port, tasks.clone())).is_ok(), "a node starts once");
        let (this, stopping) = (self.clone(), tasks.stopping().clone());
        tasks.spawn("console sampling", OnEnd::Continue, async move {
            let mut ticks = interval(SAMPLE_EVERY);
            while stopping.run_until_cancelled(ticks.tick()).await.is_some() {
                let now_ms = this.clock.wall_ms();
                if let Some(counters) = this.health.counters() {
                    this.history.lock().add(now_ms, counters);
                }
                let lags = this.health.lags();
                this.lags.lock().add(now_ms, lags.iter().map(|(group, lag)| (group.as_str(), *lag)));
            }
            Ok::<_, Infallible>(())
        });
    }

    fn links(&self) -> Result<&(NodeOperations, Option<Port>, TaskGroup), String> {
        self.links.get().ok_or_else(|| "this node is starting".to_owned())
    }

    async fn ask(&self, node: u32, action: Action) -> Result<Answer, String> {
        self.links()?.0.ask(Request { node: NodeId(node), action }).await
    }

    /// Runs a change as a task of its own: a browser that disconnects ends neither the change nor its audit event.
    async fn audited(
        &self,
        actor: Actor,
        action: &'static str,
        resource: String,
        change: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Result<(), String> {
        let (audit, (done, result)) = (self.audit.clone(), oneshot::channel());
        self.links()?.2.spawn("console change", OnEnd::Continue, async move {
            let result = change.await;
            audit.record(|| Event {
                kind: Kind::Change,
                actor,
                action: action.to_owned(),
                resource,
                details: String::new(),
                error: result.clone().err(),
            });
            // The request may have ended.
            let _ = done.send(result);
            Ok::<_, Infallible>(())
        });
        result
            .await
            .unwrap_or_else(|_| Err("the change failed; see the node's log for the reason".to_owned()))
    }
}

/// What another node knows of a group's lag; nothing if it does not answer.
async fn lags_of(port: &Port, node: NodeId, group: &str) -> Vec<(i64, i64)> {
    let ask =
        |group: &str| port.peers.call(node, &LAGS, Bytes::copy_from_slice(group.as_bytes()), QUERY_LIMIT);
    // A release that does not know the channel takes no question with bytes.
    let known = async {
        ask("").await.ok()?;
        ask(group).await.ok()
    };
    let known = known.await.and_then(|answer| serde_json::from_slice(&answer).ok());
    known.unwrap_or_default()
}

#[async_trait]
impl Host for ConsoleHost {
    fn node(&self) -> u32 {
        self.node.get()
    }

    fn ready(&self) -> Result<(), String> {
        crate::http::Health::ready(&*self.health)
    }

    fn concerns(&self) -> Vec<String> {
        self.health.concerns()
    }

    async fn quorum_lost(&self) -> Option<String> {
        self.links().ok()?.0.quorum_lost().await
    }

    async fn describe(&self, node: u32) -> Result<NodeReport, String> {
        let asked = timeout(QUERY_LIMIT, self.ask(node, Action::Describe)).await;
        let answer =
            asked.map_err(|_| format!("the controllers did not respond within {QUERY_LIMIT:?}"))??;
        let Answer::Node(report) = answer else {
            return Err("the active controller sent an unexpected response".to_owned());
        };
        Ok(NodeReport {
            state: report.state.to_string(),
            in_service: report.state == State::InService,
            leads: report.leads,
            moving: report.moving,
            left: report.left,
            degraded: report.degraded.map(|symptom| symptom.to_string()),
        })
    }

    async fn hazards(&self, node: u32) -> Result<Vec<String>, String> {
        match self.ask(node, Action::SafeToStop).await? {
            Answer::Verdict(verdict) => Ok(verdict.reasons),
            Answer::Node(_) => Err("the active controller sent an unexpected response".to_owned()),
        }
    }

    async fn change(&self, node: u32, change: NodeChange, user: &str, address: &str) -> Result<(), String> {
        let (action, name) = match change {
            NodeChange::Drain => (Action::Drain, "drain"),
            NodeChange::Resume => (Action::Resume, "resume"),
        };
        let operations = self.links()?.0.clone();
        let change = async move { operations.ask(Request { node: NodeId(node), action }).await.map(drop) };
        self.audited(actor(user, address), name, format!("node:{node}"), change).await
    }

    async fn balance(&self) -> Result<BalanceStatus, String> {
        let status = timeout(QUERY_LIMIT, self.links()?.0.balance.status(MAX_CHART_LOADS)).await;
        match status.map_err(|_| format!("the controllers did not respond within {QUERY_LIMIT:?}"))?? {
            Queried::Current(status) => Ok(status),
            Queried::Unavailable { .. } => {
                Err("no partition can move while the metadata quorum is lost".to_owned())
            }
        }
    }

    async fn pause_balancing(&self, paused: bool, user: &str, address: &str) -> Result<(), String> {
        let balance = self.links()?.0.balance.clone();
        let change = async move { balance.set_paused(paused).await.map(drop) };
        let action = if paused { "pause" } else { "resume" };
        self.audited(actor(user, address), action, "balance".to_owned(), change).await
    }

    async fn history(&self, node: u32, since_ms: i64) -> Result<Vec<Point>, String> {
        if node == self.node.get() {
            return Ok(self.history.lock().since(since_ms));
        }
        let port = self.links()?.1.as_ref().ok_or_else(|| format!("there is no node {node}"))?;
        let asked = port.peers.call(NodeId(node), &HISTORY, Bytes::new(), QUERY_LIMIT).await;
        let answer =
            asked.map_err(|error| format!("cannot get the performance history of node {node}: {error}"))?;
        let points: Vec<Point> =
            serde_json::from_slice(&answer).map_err(|error| format!("node {node}: {error}"))?;
        Ok(shown(&points, since_ms))
    }

    async fn lags(&self, group: &str) -> Vec<(i64, i64)> {
        // A group may have had several coordinators in these hours: each knows its part.
        let mut known = self.lags.lock().of(group);
        if let Ok((_, Some(port), _)) = self.links() {
            let others = self.health.other_brokers().into_iter().filter(|node| *node != self.node);
            let responses = join_all(others.map(|node| lags_of(port, node, group))).await;
            known.extend(responses.into_iter().flatten());
        }
        known.sort_unstable();
        known
    }

    async fn legacy_clients(&self) -> Result<LegacyClients, String> {
        self.links()?.0.legacy_clients.run().await
    }

    fn refused(&self, user: &str, address: &str, reason: &str) {
        self.audit.record(|| Event::refused_login(actor(user, address), reason.to_owned()));
    }
}

fn actor(user: &str, address: &str) -> Actor {
    Actor {
        user: format!("User:{user}"),
        address: address.to_owned(),
        listener: LISTENER.to_owned(),
        client_id: String::new(),
    }
}
