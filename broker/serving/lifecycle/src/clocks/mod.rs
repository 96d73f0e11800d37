//! Compares a node's clock with those of other nodes, and sets the bounds of its [`ClockGuard`].
//!
//! Every node does so itself, so the clock of the active controller counts no more than any other.

mod judge;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::Source;
use aquifer_heartbeat::Port;
use aquifer_image::Image;
use aquifer_peer::codec::{Empty, Json};
use aquifer_peer::{Rpc, channels};
use aquifer_runtime::{Clock, ClockGuard, OnEnd, TaskGroup, boxed};
use aquifer_types::NodeId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use self::judge::{Judge, Sample, agree};

const CLOCK: Rpc<Empty, Json<i64>> = Rpc::on(&channels::CLOCK);

/// How long a node without peers distrusts its clock after a jump.
pub const JUMP_HOLD: Duration = Duration::from_secs(3_600);
const INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);
/// A node queries all voters, and as many brokers as it takes to reach this number.
const PEERS: usize = 4;

/// Answers the queries of other nodes. A node does so before it joins the quorum, so that a quorum implies an answer.
pub fn serve(port: &Port, clock: &Clock) {
    if let Some(guard) = clock.guard() {
        CLOCK
            .serve(&port.listener, Arc::clone(guard), |guard, _, ()| std::future::ready(Ok(guard.host_ms())));
    }
}

/// The comparison of a node's clock.
pub struct ClockWatch {
    /// A clock without a guard is not compared.
    pub clock: Clock,
    /// A standalone node has no port.
    pub port: Option<Port>,
    /// Names the controllers.
    pub source: Source,
    /// Names the brokers.
    pub image: Box<dyn Fn() -> Arc<Image> + Send + Sync>,
    /// See [`JUMP_HOLD`].
    pub hold: Duration,
}

impl ClockWatch {
    /// Compares the clocks once, and then regularly in one of `tasks`.
    #[boxed]
    pub async fn start(self, tasks: &TaskGroup) {
        let Some(guard) = self.clock.guard().cloned() else { return };
        let mut judge = Judge::new(self.hold);
        self.compare(&guard, &mut judge).await;
        let stopping = tasks.stopping().clone();
        tasks.spawn("clock-watch", OnEnd::StopGroup, async move {
            let comparing = async {
                loop {
                    sleep(INTERVAL).await;
                    self.compare(&guard, &mut judge).await;
                }
            };
            stopping.run_until_cancelled(comparing).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn compare(&self, guard: &ClockGuard, judge: &mut Judge) {
        let sample = self.sample(guard, judge.is_new()).await;
        let Some((bounds, skew_ms)) = judge.decide(&sample, Instant::now()) else { return };
        let state = || guard.is_skewed().then(|| guard.is_uncertain());
        let before = state();
        guard.set(bounds, skew_ms);
        let seconds_ahead = skew_ms / 1_000;
        match state() {
            now if now == before => {}
            None => info!("this node uses its host's clock again"),
            Some(false) => warn!(
                seconds_ahead,
                "this host's clock differs from those of the other nodes, so this node uses their time; check NTP on this host"
            ),
            Some(true) => warn!(
                seconds_ahead,
                "this host's clock has jumped or differs from another node's, and no majority shows which time is right; this \
                 node deletes only data that has expired by both times, and suspends log compaction; check NTP on all hosts"
            ),
        }
    }

    /// A start `is_waiting` for the first sample, which therefore ends as soon as a majority agrees with this node.
    async fn sample(&self, guard: &ClockGuard, is_waiting: bool) -> Sample {
        let own_ms = guard.host_ms() - guard.age_ms();
        let mut sample = Sample { own_ms, others_ms: Vec::new(), is_isolated: false };
        let Some(port) = &self.port else { return sample };
        let query = |node| async move {
            let sent_ms = guard.age_ms();
            let time_ms = CLOCK.call(&port.peers, node, &(), RESPONSE_LIMIT).await;
            (time_ms, sent_ms, guard.age_ms())
        };
        let mut queries: FuturesUnordered<_> = self.peers(port).into_iter().map(query).collect();
        let peers = queries.len();
        sample.is_isolated = peers > 0;
        while let Some((response, sent_ms, received_ms)) = queries.next().await {
            match response {
                // This process may have been paused while the response was waiting.
                Ok(_) if Duration::from_millis(received_ms.abs_diff(sent_ms)) > RESPONSE_LIMIT => continue,
                Ok(time_ms) => sample.others_ms.push(time_ms.saturating_sub(sent_ms.midpoint(received_ms))),
                Err(error) if error.is_unknown_channel() => {}
                Err(_) => continue,
            }
            sample.is_isolated = false;
            if is_waiting
                && 2 * sample.others_ms.iter().filter(|other| agree(**other, own_ms)).count() >= peers
            {
                break;
            }
        }
        sample
    }

    fn peers(&self, port: &Port) -> BTreeSet<NodeId> {
        let (node, image) = (port.peers.node(), (self.image)());
        port.learn_addresses(&image);
        let mut peers = BTreeSet::from_iter(match &self.source {
            Source::Member(quorum) => {
                for member in quorum.members() {
                    port.peers.set_address(member.node, &member.address);
                }
                quorum.status().voters
            }
            Source::Remote(quorum) => quorum.controllers(),
        });
        peers.remove(&node);
        let live = || image.brokers().filter(|broker| broker.is_live()).map(|broker| broker.node);
        for broker in live().filter(|other| *other > node).chain(live().filter(|other| *other < node)) {
            if peers.len() < PEERS {
                peers.insert(broker);
            }
        }
        peers
    }
}
