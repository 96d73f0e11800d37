//! Provides the web console with data from this node and from the other nodes.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_admin::{Action, Answer, Diagnostics as _, Health as _, NodeOperations, Queried, Request, State};
use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_console::{
    AccessMode, Console, Gathered, GroupActivity, Host, Lags, LegacyClients, NodeChange, NodeDetails,
    NodeReport, Point, ReadConditions, ReadQuery, Registry, SAMPLE_EVERY, TopicPoint, TopicRates, shown,
};
use aquifer_heartbeat::Port;
use aquifer_image::{Endpoint, Image};
use aquifer_kafka_client::{Condition, ScramMechanism};
use aquifer_peer::codec::{Empty, Json, Raw};
use aquifer_peer::{Rpc, channels};
use aquifer_runtime::{Clock, OnEnd, TaskGroup, boxed};
use aquifer_settings::Settings;
use aquifer_types::{BalanceStatus, NodeId};
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::LISTENER;
use super::details::{self, LocalDetails};
use super::measurements::{CurrentTraffic, Measurements, Query, STARTING};
use super::queries::{self, EARLIER_RELEASE, Queries};
use crate::health::NodeHealth;

const HISTORY: Rpc<Empty, Json<Vec<Point>>> = Rpc::on(&channels::CONSOLE_HISTORY);
/// The request is a group's name. The response covers the time in which the node coordinated that group.
const LAGS: Rpc<Raw, Json<Vec<(i64, i64)>>> = Rpc::on(&channels::CONSOLE_LAGS);

/// The time limit of a query to the controllers or to another node while a page loads.
pub(super) const QUERY_LIMIT: Duration = Duration::from_secs(3);
/// How long after a multiple of the interval a sample is taken.
const SAMPLE_MARGIN: Duration = Duration::from_millis(20);
/// The most load values that the chart of the balance page needs, counted over all brokers.
const MAX_CHART_LOADS: usize = 15_000;

/// The console's interface to this node. Its parts are set while the node starts.
pub(crate) struct ConsoleHost {
    node: NodeId,
    cluster_name: Option<String>,
    clock: Clock,
    health: Arc<NodeHealth>,
    pub(super) audit: Audit,
    measurements: Arc<Measurements>,
    lags: Arc<Mutex<Lags>>,
    schemas: Option<Registry>,
    links: OnceLock<(NodeOperations, Option<Port>, TaskGroup)>,
}

impl ConsoleHost {
    pub(crate) fn new(
        settings: &Settings,
        endpoints: &[Endpoint],
        clock: Clock,
        health: Arc<NodeHealth>,
        audit: Audit,
        schemas: Option<Registry>,
    ) -> Arc<Self> {
        let measurements = Arc::new(Measurements::new(&health, LocalDetails::new(settings, endpoints)));
        Arc::new(Self {
            node: settings.node,
            cluster_name: settings.http.cluster_name.clone(),
            clock,
            health,
            audit,
            measurements,
            lags: Arc::default(),
            schemas,
            links: OnceLock::new(),
        })
    }

    /// A console that reaches the cluster through one of this node's listeners.
    pub(crate) fn console(self: &Arc<Self>, access: AccessMode) -> Console {
        let open = |access_mode| Console::new(access_mode, self.clone(), self.clock.clone());
        open(access).unwrap_or_else(|error| {
            warn!(%error, "the web console cannot connect to the brokers");
            open(AccessMode::Closed(error.to_string())).expect("nothing is opened")
        })
    }

    /// Starts sampling and responding to other nodes. Call it once the internal port is open.
    pub(crate) fn start(self: &Arc<Self>, operations: NodeOperations, port: Option<Port>, tasks: &TaskGroup) {
        if let Some(port) = &port {
            queries::serve(port, self.measurements.clone());
            HISTORY.serve(&port.listener, self.measurements.clone(), |measurements, _, ()| async move {
                Ok(measurements.history.lock().export())
            });
            LAGS.serve(&port.listener, self.lags.clone(), |lags, _, group| async move {
                Ok(lags.lock().of(&String::from_utf8_lossy(&group)))
            });
        }
        assert!(self.links.set((operations, port, tasks.clone())).is_ok(), "a node starts once");
        let (this, stopping) = (self.clone(), tasks.stopping().clone());
        tasks.spawn("console sampling", OnEnd::Continue, async move {
            while stopping.run_until_cancelled(sleep(until_next_sample(this.clock.wall_ms()))).await.is_some()
            {
                let now_ms = this.clock.wall_ms();
                this.measurements.sample(now_ms);
                let lags = this.health.lags();
                this.lags.lock().add(now_ms, lags.iter().map(|(group, lag)| (group.as_str(), *lag)));
            }
            Ok::<_, Infallible>(())
        });
    }

    pub(super) fn links(&self) -> Result<&(NodeOperations, Option<Port>, TaskGroup), String> {
        self.links.get().ok_or_else(|| "this node is starting".to_owned())
    }

    fn queries(&self) -> Queries<'_> {
        let port = self.links.get().and_then(|(_, port, _)| port.as_ref());
        Queries { node: self.node, local: &self.measurements, port }
    }

    /// The responses of all brokers to the query that `query` builds from the metadata.
    async fn gather<T: DeserializeOwned>(
        &self,
        query: impl FnOnce(&Image) -> Result<Query, &'static str>,
    ) -> Gathered<T> {
        match self.health.image().ok_or(STARTING).and_then(|image| Ok((query(&image)?, image))) {
            Ok((query, image)) => self.queries().query_all_brokers(&image, &query).await,
            Err(reason) => Gathered::from_iter([(self.node.get(), Err(reason.to_owned()))]),
        }
    }

    async fn ask(&self, node: u32, action: Action) -> Result<Answer, String> {
        self.links()?.0.ask(Request { node: NodeId(node), action }).await
    }

    /// Runs a change and records its audit event.
    pub(super) async fn audited(
        &self,
        actor: Actor,
        action: &'static str,
        resource: String,
        change: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Result<(), String> {
        let audit = self.audit.clone();
        self.detached(async move {
            let result = change.await;
            audit.record(|| Event {
                kind: Kind::Change,
                actor,
                action: action.to_owned(),
                resource,
                details: String::new(),
                error: result.clone().err(),
            });
            result
        })
        .await
    }

    /// Runs a change as a task of its own: a browser that disconnects ends neither the change nor its audit event.
    pub(super) async fn detached(
        &self,
        change: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Result<(), String> {
        let (done, result) = oneshot::channel();
        self.links()?.2.spawn("console change", OnEnd::Continue, async move {
            // The request may have ended.
            let _ = done.send(change.await);
            Ok::<_, Infallible>(())
        });
        result
            .await
            .unwrap_or_else(|_| Err("the change failed; see the node's log for the reason".to_owned()))
    }
}

/// All nodes sample at the same multiples of the interval on the clock. Otherwise the traffic of a partition that moves would be counted
/// twice or not at all in the sum over the brokers.
fn until_next_sample(now_ms: i64) -> Duration {
    let interval_ms = SAMPLE_EVERY.as_secs() * 1000;
    // The timer and the wall clock drift apart. The margin keeps a sample from being taken just before its multiple.
    Duration::from_millis(interval_ms - now_ms.unsigned_abs() % interval_ms) + SAMPLE_MARGIN
}

/// Another node's history of a group's lag. Empty if the node does not respond.
async fn lags_of(port: &Port, node: NodeId, group: &str) -> Vec<(i64, i64)> {
    let ask =
        |group: &str| LAGS.call(&port.peers, node, &Bytes::copy_from_slice(group.as_bytes()), QUERY_LIMIT);
    // A release that does not know the channel tolerates only empty requests.
    let known = async {
        ask("").await.ok()?;
        ask(group).await.ok()
    };
    known.await.unwrap_or_default()
}

#[boxed]
impl Host for ConsoleHost {
    fn scram_mechanisms(&self, user: &str) -> Vec<&'static str> {
        let Some(image) = self.health.image() else { return Vec::new() };
        let stored = image.security().scram.range((user.to_owned(), i8::MIN)..=(user.to_owned(), i8::MAX));
        stored.filter_map(|((_, number), _)| Some(ScramMechanism::numbered(*number)?.name())).collect()
    }

    fn restores(&self) -> Option<&dyn aquifer_console::Restores> {
        Some(self)
    }

    fn tables(&self) -> Option<&dyn aquifer_console::Tables> {
        Some(self)
    }

    fn schemas(&self) -> Option<&Registry> {
        self.schemas.as_ref()
    }

    fn node(&self) -> u32 {
        self.node.get()
    }

    fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.as_deref()
    }

    fn ready(&self) -> Result<(), String> {
        self.health.ready()
    }

    fn concerns(&self) -> Vec<String> {
        let findings = self.health.findings();
        let holds = |condition| findings.iter().any(|it| it.is(condition) && it.unready_reason().is_none());
        Condition::ALL.iter().filter(|it| holds(**it)).map(|it| it.summary.to_owned()).collect()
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

    async fn details(&self, node: u32) -> NodeDetails {
        self.queries().ask(NodeId(node), Query::Details).await.unwrap_or_else(|reason| {
            let image = self.health.image();
            details::registered(image.as_ref().and_then(|image| image.broker(NodeId(node))), reason)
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
        match self.queries().ask(NodeId(node), Query::History { since_ms }).await {
            // An earlier release can only send its whole history.
            Err(reason) if reason == EARLIER_RELEASE => {}
            response => return response,
        }
        let port = self.links()?.1.as_ref().ok_or_else(|| format!("there is no node {node}"))?;
        let asked = HISTORY.call(&port.peers, NodeId(node), &(), QUERY_LIMIT).await;
        let points =
            asked.map_err(|error| format!("cannot get the performance history of node {node}: {error}"))?;
        Ok(shown(&points, since_ms))
    }

    async fn lags(&self, group: &str) -> Vec<(i64, i64)> {
        // The group's coordinator may have changed, and each coordinator has only its own part of the history.
        let mut known = self.lags.lock().of(group);
        if let Ok((_, Some(port), _)) = self.links() {
            let others = self.health.other_brokers().into_iter().filter(|node| *node != self.node);
            let responses = join_all(others.map(|node| lags_of(port, node, group))).await;
            known.extend(responses.into_iter().flatten());
        }
        known.sort_unstable();
        known
    }

    async fn topic_rates(&self) -> TopicRates {
        let Gathered { responses, missing } = self.gather::<CurrentTraffic>(|_| Ok(Query::TopicRates)).await;
        let mut rates = TopicRates { missing, ..TopicRates::default() };
        let Some(image) = self.health.image() else { return rates };
        for (id, [bytes_in, records_in, bytes_out, _]) in responses.into_values().flatten() {
            let Some(topic) = image.topic(id) else { continue };
            let rate = rates.topics.entry(topic.name.to_string()).or_default();
            rate.bytes_in += f64::from(bytes_in);
            rate.records_in += f64::from(records_in);
            rate.bytes_out += f64::from(bytes_out);
        }
        rates
    }

    async fn topic_history(&self, topic: &str, since_ms: i64) -> Gathered<Vec<TopicPoint>> {
        let query = |image: &Image| {
            let topic = image.topic_by_name(topic).ok_or("the broker does not know the topic yet")?.id;
            Ok(Query::TopicHistory { topic, since_ms })
        };
        self.gather(query).await
    }

    async fn group_activity(&self, group: &str) -> Result<GroupActivity, String> {
        let broker = self.health.started().and_then(|layers| layers.broker.as_ref()).ok_or(STARTING)?;
        let coordinator = broker.groups.leader_of(group).ok_or("the group has no coordinator")?;
        let activity = self.queries().ask(coordinator, Query::Group(group.to_owned())).await;
        activity.map_err(|reason| {
            format!("broker {coordinator}, the group's coordinator, did not report them: {reason}")
        })
    }

    async fn read_conditions(&self, query: ReadQuery) -> Gathered<ReadConditions> {
        self.gather(|_| Ok(Query::Reads(Arc::new(query)))).await
    }

    async fn cluster_links(&self) -> Result<Vec<aquifer_console::LinkView>, String> {
        Ok(self.links()?.0.links().await?.iter().map(super::links::view).collect())
    }

    async fn legacy_clients(&self) -> Result<LegacyClients, String> {
        self.links()?.0.legacy_clients.run().await
    }

    fn refused(&self, user: &str, address: &str, reason: &str) {
        self.audit.record(|| Event::refused_login(actor(user, address), reason.to_owned()));
    }
}

pub(super) fn actor(user: &str, address: &str) -> Actor {
    Actor {
        user: format!("User:{user}"),
        address: address.to_owned(),
        listener: LISTENER.to_owned(),
        client_id: String::new(),
    }
}
