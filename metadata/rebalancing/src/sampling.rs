//! The active controller's poll of the brokers' load, and the decisions that follow each sample.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_controller::{LoadReport, SAMPLE_INTERVAL_MS};
use aquifer_heartbeat::Port;
use aquifer_image::MarkDegraded;
use aquifer_peer::RpcError;
use aquifer_quorum::Quorum;
use aquifer_types::NodeId;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, info, warn};

use crate::active::propose;
use crate::handle::BalancerHandle;
use crate::port::{COPY_DELAYS, LOAD, SWAP_MIRROR};

/// How long a broker may take to respond. The late report of a stalled broker is the evidence of its stall, so it is worth the wait.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// How long a sample waits for slow brokers. A later report enters the next sample.
const PATIENCE: Duration = Duration::from_millis(500);

pub(crate) struct Sampler {
    quorum: Quorum,
    port: Port,
    balancer: BalancerHandle,
    /// At most one call for each broker.
    calls: FuturesUnordered<BoxFuture<'static, (NodeId, Result<LoadReport, RpcError>)>>,
    called: BTreeSet<NodeId>,
}

impl Sampler {
    pub(crate) fn new(quorum: Quorum, port: Port, balancer: BalancerHandle) -> Self {
        Self { quorum, port, balancer, calls: FuturesUnordered::new(), called: BTreeSet::new() }
    }

    pub(crate) async fn run(mut self) {
        let mut ticks = interval(Duration::from_millis(SAMPLE_INTERVAL_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Some(reports) = self.collect_reports().await else {
                self.calls.clear();
                self.called.clear();
                continue;
            };
            let diagnosis = self.balancer.with(|balancer, image, now_ms| {
                balancer.observe(image, &reports, now_ms);
                balancer.diagnose(image, now_ms)
            });
            match diagnosis.flatten() {
                Some(mark) => self.mark(mark).await,
                None => self.swap_mirrors().await,
            }
        }
    }

    /// Asks all brokers for their reports, if this node is the active controller.
    async fn collect_reports(&mut self) -> Option<BTreeMap<NodeId, LoadReport>> {
        let (image, digests) =
            self.balancer.with(|balancer, image, _| (image.clone(), balancer.digests(image)))?;
        // A controller that is not a broker does not follow the brokers' addresses.
        self.port.learn_addresses(&image);
        for (node, digest) in digests.into_iter().filter(|(node, _)| self.called.insert(*node)) {
            let (peers, digest) = (self.port.peers.clone(), LOAD.encode(&digest));
            let call = async move {
                let mut report = LOAD.call_encoded(&peers, node, digest, CALL_LIMIT).await;
                if let Ok(report) = &mut report {
                    // An earlier release declines the request.
                    report.delays = COPY_DELAYS.call(&peers, node, &(), PATIENCE).await.unwrap_or_default();
                }
                (node, report)
            };
            self.calls.push(call.boxed());
        }
        drop(image);

        let mut reports = BTreeMap::new();
        let receiving = async {
            while let Some((node, report)) = self.calls.next().await {
                self.called.remove(&node);
                match report {
                    Ok(report) => _ = reports.insert(node, report),
                    Err(reason) => debug!(%node, %reason, "cannot get the load report of a broker"),
                }
            }
        };
        let _ = timeout(PATIENCE, receiving).await;
        Some(reports)
    }

    async fn mark(&mut self, mark: MarkDegraded) {
        let MarkDegraded { node, symptom } = mark;
        if propose(&self.quorum, mark).await {
            match symptom {
                Some(symptom) => warn!(
                    %node,
                    %symptom,
                    "marked a broker as degraded, because it is much slower than its peers; check its host, and see `aquifer balance status`"
                ),
                None => info!(%node, "a degraded broker has recovered, and receives partitions again"),
            }
        }
    }

    async fn swap_mirrors(&mut self) {
        let swaps = self.balancer.with(aquifer_controller::Balancer::swap_mirrors).unwrap_or_default();
        self.balancer.count(swaps.iter().map(|(_, moved)| moved.reason));
        let peers = &self.port.peers;
        let requests = swaps.iter().map(|(swap, moved)| async move {
            let (owner, from, to) = (swap.owner, swap.leaving, swap.joining);
            info!(%owner, %from, %to, reason = moved.detail, "asking a broker to replace a mirror of its WAL");
            if let Err(reason) = SWAP_MIRROR.call(peers, owner, swap, PATIENCE).await {
                info!(%owner, %reason, "the broker did not confirm the request to replace a mirror");
            }
        });
        join_all(requests).await;
    }
}
