//! The test of a node's network: a message that fills several packets must reach another node, and return.
//!
//! Heartbeats are small, so they also pass a link with a wrong MTU, on which no record can be mirrored.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{MetadataClient, Source};
use aquifer_controller::TestResult;
use aquifer_image::{Image, Level};
use aquifer_peer::codec::Json;
use aquifer_peer::{Peers, Rpc, channels};
use aquifer_runtime::boxed;
use aquifer_types::{BrokerEpoch, NodeId, Symptom};
use futures::StreamExt as _;
use futures::future::join;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::heart::likely_controller;
use crate::messages::is_fenced;
use crate::port::Port;

const ECHO: Rpc<Json<EchoRequest>, Json<EchoReply>> = Rpc::on(&channels::ECHO);

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10 << 10;
/// The number of brokers that one test calls. One reply suffices, because the other brokers may be the faulty ones.
const SAMPLE: usize = 3;
const ECHO_LIMIT: Duration = Duration::from_secs(2);
/// The pause between two tests.
pub(crate) const TEST_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive tests that a broker must pass after it was fenced for its network.
const TESTS_BEFORE_RETURN: u32 = 5;

#[derive(Serialize, Deserialize)]
struct EchoRequest {
    /// The caller's registration, if it has one.
    epoch: Option<BrokerEpoch>,
    padding: String,
}

#[derive(Serialize, Deserialize)]
struct EchoReply {
    /// A broker that reaches no controller learns from its peers that it was fenced.
    is_fenced: bool,
    padding: String,
}

/// Responds to the network tests of other nodes. `image` returns this node's metadata.
pub fn serve_echo(port: &Port, image: impl Fn() -> Arc<Image> + Clone + Send + Sync + 'static) {
    ECHO.serve(&port.listener, image, |image, caller, EchoRequest { epoch, padding }| {
        let is_fenced = epoch.is_some_and(|epoch| is_fenced(&image(), caller.node, epoch));
        std::future::ready(Ok(EchoReply { is_fenced, padding }))
    });
}

/// Tests this node's network again and again.
pub(crate) struct NetworkTest {
    port: Port,
    /// A message that does not arrive blocks its connection, which must therefore carry nothing else.
    peers: Peers,
    epoch: Option<BrokerEpoch>,
    /// Selects the brokers that are called. Other ones follow only after a failure, so that a node keeps few connections.
    failures: usize,
    /// Whether a node has replied that the registration has ended.
    pub(crate) is_fenced: bool,
}

/// The results of one test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Paths {
    pub(crate) brokers: TestResult,
    pub(crate) controller: TestResult,
}

impl Paths {
    pub(crate) fn has_failed(self) -> bool {
        self.brokers == TestResult::Failed || self.controller == TestResult::Failed
    }
}

impl NetworkTest {
    pub(crate) fn new(port: &Port, epoch: Option<BrokerEpoch>) -> Self {
        Self {
            port: port.clone(),
            peers: port.peers.with_own_connections(),
            epoch,
            failures: 0,
            is_fenced: false,
        }
    }

    /// Tests the paths to some brokers, and to `controller`.
    pub(crate) async fn run(&mut self, image: &Image, controller: Option<NodeId>) -> Paths {
        // At a lower level, the other nodes may be of a release without this test.
        if image.level() < Level::FITNESS {
            return Paths { brokers: TestResult::Unknown, controller: TestResult::Unknown };
        }
        self.port.learn_addresses(image);
        let brokers = sample_of_brokers(image, self.peers.node(), self.failures);
        let replies = join(self.first_reply(&brokers), self.first_reply(controller.as_slice())).await;
        self.is_fenced |= replies.0.iter().chain(&replies.1).any(|reply| reply.is_fenced);
        let result = |was_called: bool, reply: Option<EchoReply>| match reply {
            Some(_) => TestResult::Passed,
            None if was_called => TestResult::Failed,
            None => TestResult::Unknown,
        };
        let paths = Paths {
            brokers: result(!brokers.is_empty(), replies.0),
            controller: result(controller.is_some(), replies.1),
        };
        self.failures += usize::from(paths.brokers == TestResult::Failed);
        paths
    }

    async fn first_reply(&self, nodes: &[NodeId]) -> Option<EchoReply> {
        let request = EchoRequest { epoch: self.epoch, padding: "x".repeat(PADDING_BYTES) };
        let mut calls: FuturesUnordered<_> =
            nodes.iter().map(|node| ECHO.call(&self.peers, *node, &request, ECHO_LIMIT)).collect();
        while let Some(reply) = calls.next().await {
            if let Ok(reply) = reply {
                return Some(reply);
            }
        }
        None
    }
}

/// Up to [`SAMPLE`] other live brokers, and different ones in each `round`. Their ids are far apart, because a rack often has
/// consecutive ids.
pub(crate) fn sample_of_brokers(image: &Image, node: NodeId, round: usize) -> Vec<NodeId> {
    let others: Vec<NodeId> = image
        .brokers()
        .filter(|broker| broker.is_live() && broker.node != node)
        .map(|broker| broker.node)
        .collect();
    let first = others.partition_point(|other| *other < node) + round;
    let count = SAMPLE.min(others.len());
    (0..count).map(|number| others[(first + number * others.len() / count) % others.len()]).collect()
}

/// Delays the registration of a broker that was marked for its network, until that works again or the mark is removed.
///
/// A registered broker would be chosen as a mirror, would hold up restore points, and would be fenced again.
#[boxed]
pub async fn until_network_works(port: &Port, source: &Source, metadata: &MetadataClient) {
    let mut test = NetworkTest::new(port, None);
    let mut passed = 0;
    loop {
        let image = metadata.image();
        if image.degraded(port.peers.node()) != Some(Symptom::NoNetwork) {
            return;
        }
        let paths = test.run(&image, likely_controller(source, 0)).await;
        passed = if paths.has_failed() { 0 } else { passed + 1 };
        if passed == TESTS_BEFORE_RETURN {
            return;
        }
        sleep(TEST_INTERVAL).await;
    }
}
