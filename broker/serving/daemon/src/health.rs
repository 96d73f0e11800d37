//! A node's readiness and metrics, as the HTTP port reports them.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_admin::{BuildInfo, Diagnostics, Health};
use aquifer_console::Counters;
use aquifer_groups::Groups;
use aquifer_image::Image;
use aquifer_kafka_client::Finding;
use aquifer_partition::Partitions;
use aquifer_quorum::{Quorum, Role};
use aquifer_runtime::{OnEnd, TaskGroup, blocking};
use aquifer_share_state::ShareStates;
use aquifer_stream::Streams;
use aquifer_transactions::Transactions;
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::conditions::{self, Monitor};
use crate::metrics::{self, Page};
use crate::readiness::{LEADER_SILENCE, Readiness};

/// How often a running node checks its readiness and its conditions.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The layers that determine readiness.
pub(crate) struct StartedLayers {
    pub(crate) page: Arc<Page>,
    /// Absent on a node that is a controller only.
    pub(crate) broker: Option<BrokerHealth>,
    /// Absent on a node that is a broker only.
    pub(crate) quorum: Option<Quorum>,
    pub(crate) serving: TaskGroup,
}

/// The health of a node from the moment that its HTTP port opens. The node is starting until its layers are set.
pub(crate) struct NodeHealth {
    pub(crate) build: BuildInfo,
    pub(crate) monitor: Arc<Monitor>,
    layers: OnceLock<StartedLayers>,
}

impl NodeHealth {
    pub(crate) fn new(build: BuildInfo, monitor: Monitor) -> Self {
        Self { build, monitor: Arc::new(monitor), layers: OnceLock::new() }
    }

    /// Sets the layers when they have started.
    pub(crate) fn complete(&self, health: StartedLayers) {
        // A node that has just repaired itself must not appear healthy until the next check.
        aquifer_runtime::in_place(|| self.monitor.read_damage_reports());
        assert!(self.layers.set(health).is_ok(), "a node starts once");
    }

    /// The layers, once they have started.
    pub(crate) fn started(&self) -> Option<&StartedLayers> {
        self.layers.get()
    }

    /// The node's current counters, if it is a running broker.
    pub(crate) fn counters(&self) -> Option<Counters> {
        Some(self.layers.get()?.page.broker.as_ref()?.counters())
    }

    /// The lag of each group that this node coordinates.
    pub(crate) fn lags(&self) -> Vec<(String, i64)> {
        self.layers.get().map_or_else(Vec::new, |health| health.page.group_lags())
    }

    /// The other brokers that serve.
    pub(crate) fn other_brokers(&self) -> Vec<NodeId> {
        self.image().map_or_else(Vec::new, |image| {
            image.brokers().filter(|broker| broker.serves()).map(|broker| broker.node).collect()
        })
    }
}

impl Diagnostics for NodeHealth {
    fn build(&self) -> BuildInfo {
        self.build
    }

    fn findings(&self) -> Vec<Finding> {
        self.monitor.lasting(self.monitor.probe(self.started()))
    }

    fn stop_obstacles(&self, node: NodeId) -> Vec<Finding> {
        let findings = self.monitor.probe(self.started()).into_iter();
        findings.filter(|finding| finding.blocks_stop_of.contains(&conditions::id(node))).collect()
    }

    fn image(&self) -> Option<Arc<Image>> {
        Some(self.layers.get()?.page.broker.as_ref()?.metadata.image())
    }

    fn legacy_clients(&self) -> Vec<aquifer_server::LegacyClient> {
        let broker = self.layers.get().and_then(|health| health.page.broker.as_ref());
        broker.map_or_else(Vec::new, |broker| broker.server.legacy_clients())
    }
}

impl Health for NodeHealth {
    fn ready(&self) -> Result<(), String> {
        let starting = || Err("starting; see the log for what the node is waiting for".to_owned());
        self.layers.get().map_or_else(starting, StartedLayers::ready)
    }

    fn metrics(&self) -> String {
        let page = self.layers.get().map(|layers| layers.page.clone());
        metrics::render(self.build, self.ready().is_ok(), self.findings(), page)
    }

    fn kafka_exporter_metrics(&self) -> BoxFuture<'_, Result<String, &'static str>> {
        Box::pin(async {
            let layers = self.layers.get().ok_or("the node is starting")?;
            metrics::render_kafka_exporter(&layers.page).await
        })
    }
}

/// The broker's layers that determine readiness.
pub(crate) struct BrokerHealth {
    pub(crate) partitions: Partitions,
    pub(crate) groups: Groups,
    pub(crate) share_states: ShareStates,
    pub(crate) transactions: Transactions,
    pub(crate) streams: Streams,
}

impl StartedLayers {
    pub(crate) fn ready(&self) -> Result<(), String> {
        let stopping = self.serving.stopping().is_cancelled();
        let broker = self.broker.as_ref();
        let all_open = broker.is_none_or(|broker| broker.partitions.all_open());
        let loading = broker.map_or(0, |broker| {
            broker.groups.still_loading()
                + broker.share_states.still_loading()
                + broker.transactions.still_loading()
        });
        readiness(stopping, all_open, loading, broker.map(|broker| broker.streams.stats().wal_copies))?;
        self.quorum.as_ref().map_or(Ok(()), check_quorum_contact)?;
        // Checked after the quorum, because a lost quorum also stops offloads.
        broker.map_or(Ok(()), |broker| broker.streams.write_readiness())
    }
}

fn check_quorum_contact(quorum: &Quorum) -> Result<(), String> {
    if quorum.leader().is_none() {
        return Err("this node knows no leader of the metadata quorum".to_owned());
    }
    if let Err(full) = quorum.check_space() {
        return Err(format!("this node cannot apply metadata changes: {full}"));
    }
    let silence = quorum.silence();
    if silence >= LEADER_SILENCE {
        let who = match quorum.status().role {
            Role::Leader => "a majority of the metadata quorum, which this node leads,",
            _ => "the leader of the metadata quorum",
        };
        return Err(format!("no contact with {who} for {} s", silence.as_secs()));
    }
    Ok(())
}

/// Logs the reason while the node is not ready, until the node stops.
pub(crate) fn watch_readiness(health: Arc<dyn Health>, serving: &TaskGroup) {
    let stopping = serving.stopping().clone();
    serving.spawn("readiness", OnEnd::Continue, async move {
        let mut readiness = Readiness::default();
        let watching = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                if let Some(event) = readiness.observe(health.ready(), Instant::now()) {
                    event.log();
                }
            }
        };
        let _: Option<()> = stopping.run_until_cancelled(watching).await;
        Ok::<_, Infallible>(())
    });
}

/// Runs the probes until the node stops, so that the delay of a condition counts from its beginning.
pub(crate) fn watch_conditions(health: Arc<NodeHealth>, serving: &TaskGroup) {
    let stopping = serving.stopping().clone();
    serving.spawn("conditions", OnEnd::Continue, async move {
        let watching = async {
            loop {
                let health = health.clone();
                let check = move || {
                    health.monitor.read_damage_reports();
                    health.findings();
                };
                // A panic has been logged, and the next check may succeed.
                let _ = blocking(check).await;
                sleep(CHECK_INTERVAL).await;
            }
        };
        let _: Option<()> = stopping.run_until_cancelled(watching).await;
        Ok::<_, Infallible>(())
    });
}

/// On a broker, `wal_copies` describes the copies of the current WAL segment.
fn readiness(
    stopping: bool,
    all_open: bool,
    groups_loading: usize,
    wal_copies: Option<u64>,
) -> Result<(), String> {
    if stopping {
        return Err("stopping".to_owned());
    }
    if !all_open {
        return Err("some partitions are not open yet".to_owned());
    }
    if groups_loading > 0 {
        return Err(format!(
            "coordinators are still loading {groups_loading} of the partitions of __consumer_offsets, __transaction_state and __share_group_state"
        ));
    }
    if wal_copies == Some(0) {
        return Err(
            "too few brokers mirror this node's WAL (wal.min.copies), so writes are not acknowledged"
                .to_owned(),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{BuildInfo, Health, Monitor, NodeHealth, NodeId, readiness};

    #[test]
    fn a_starting_node_is_not_ready_but_exports_process_metrics() {
        let monitor = Monitor::new(NodeId(1), false, Vec::new(), tokio::sync::watch::channel(None).1);
        let health = NodeHealth::new(BuildInfo { version: "1.2.3", commit: "abc" }, monitor);
        for (name, value) in [("node-starting", 1), ("disk-suspect", 0)] {
            let series = format!(r#"aquifer_condition{{condition="{name}",severity="warning"}} {value}"#);
            assert!(health.metrics().contains(&series), "{}", health.metrics());
        }
        assert!(health.ready().is_err_and(|reason| reason.contains("starting")));
        let build_info = r#"aquifer_build_info{version="1.2.3",commit="abc"} 1"#;
        assert!(health.metrics().contains(build_info), "{}", health.metrics());
        assert!(health.metrics().lines().any(|line| line == "aquifer_ready 0"), "{}", health.metrics());
    }

    #[test]
    fn a_node_is_ready_when_partitions_are_open_groups_loaded_and_the_wal_has_copies() {
        assert_eq!(readiness(false, true, 0, Some(1)), Ok(()));
        assert_eq!(readiness(false, true, 0, None), Ok(()), "a controller has no WAL");
        let unready = [
            (true, true, 0, 3, "stopping"),
            (false, false, 0, 3, "open"),
            (false, true, 3, 3, "loading 3 of"),
            (false, true, 0, 0, "wal.min.copies"),
        ];
        for (stopping, all_open, loading, copies, word) in unready {
            let reason = readiness(stopping, all_open, loading, Some(copies)).expect_err("not ready");
            assert!(reason.contains(word), "{reason}");
        }
    }
}
