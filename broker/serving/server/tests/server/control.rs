//! Broker loggers and UnregisterBroker, with stand-ins for the node's side of them.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use aquifer_audit::AuditOptions;
use aquifer_client::MetadataClient;
use aquifer_image::{DrainBroker, UnregisterBroker};
use aquifer_server::{Decommissioner, Loggers, ROOT_LOGGER};
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{BrokerId, UnregisterBrokerRequest};
use tracing::level_filters::LevelFilter;

use crate::admin::alter;
use crate::client::Client;
use crate::listed_configs::listed;
use crate::node::{NODE, Node, Setup};
use crate::reassignments::second;

const LOGGERS: (i8, &str) = (8, "1");

/// Two loggers at INFO, and the levels that were set.
#[derive(Default)]
pub(crate) struct StoredLevels(Mutex<BTreeMap<String, LevelFilter>>);

impl Loggers for StoredLevels {
    fn levels(&self) -> BTreeMap<String, LevelFilter> {
        let initial = [ROOT_LOGGER, "wal"].map(|logger| (logger.to_owned(), LevelFilter::INFO));
        initial.into_iter().chain(self.0.lock().expect("not poisoned").clone()).collect()
    }

    fn set(&self, logger: &str, level: Option<LevelFilter>) {
        let mut levels = self.0.lock().expect("not poisoned");
        match level {
            Some(level) => levels.insert(logger.to_owned(), level),
            None => levels.remove(logger),
        };
    }
}

/// Starts to decommission any node but the one under test. No controller completes that.
pub(crate) struct Drainer(pub(crate) MetadataClient);

impl Decommissioner for Drainer {
    fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if node == NODE {
                return Err("it is the only voter".to_owned());
            }
            let drained = match self.0.image().broker(node).is_some() {
                true => self.0.propose(DrainBroker { node, for_good: true }).await,
                false => self.0.propose(UnregisterBroker { node }).await,
            };
            drained.map(drop).map_err(|error| error.to_string())
        })
    }
}

async fn unregister(client: &mut Client, id: i32) -> (Option<Code>, String) {
    let response = client.call(0, &UnregisterBrokerRequest::default().with_broker_id(BrokerId(id))).await;
    (Code::try_from_code(response.error_code), response.error_message.unwrap_or_default().to_string())
}

#[tokio::test(start_paused = true)]
async fn a_log_level_is_set_described_and_removed() {
    let node = Node::start().await;
    let mut client = node.client();
    for (logger, initial) in [("wal", Some("INFO")), ("wal::writer", None)] {
        assert_eq!(alter(&mut client, LOGGERS, logger, 0, Some("DEBUG")).await, 0);
        assert_eq!(listed(&mut client, LOGGERS, logger).await, Ok(Some("DEBUG".to_owned())));
        assert_eq!(alter(&mut client, LOGGERS, logger, 1, None).await, 0);
        assert_eq!(listed(&mut client, LOGGERS, logger).await, Ok(initial.map(str::to_owned)));
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_changes_of_log_levels_are_refused() {
    let node = Node::start().await;
    let mut client = node.client();
    for (broker, logger, operation, level, code) in [
        ("1", "kafka.controller", 0, "DEBUG", Code::InvalidConfig),
        ("1", "wal::a=trace,b", 0, "DEBUG", Code::InvalidConfig),
        ("1", "wal", 0, "LOUD", Code::InvalidConfig),
        ("1", "wal", 2, "DEBUG", Code::InvalidRequest),
        ("1", ROOT_LOGGER, 1, "", Code::InvalidRequest),
        ("2", "wal", 0, "DEBUG", Code::InvalidRequest),
        ("", "wal", 0, "DEBUG", Code::InvalidRequest),
    ] {
        let refused = alter(&mut client, (8, broker), logger, operation, Some(level)).await;
        assert_eq!(refused, code.code(), "{broker} {logger} {operation} {level}");
    }
    assert_eq!(listed(&mut client, LOGGERS, "wal").await, Ok(Some("INFO".to_owned())));
    assert_eq!(listed(&mut client, (8, ""), "wal").await, Err(Code::InvalidRequest.code()));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unregistering_succeeds_only_once_the_broker_is_removed() {
    let node = Node::start().await;
    second(&node).await;
    let mut client = node.client();
    for unknown in [-1, 9] {
        assert_eq!(unregister(&mut client, unknown).await.0, Some(Code::BrokerIdNotRegistered));
    }
    assert_eq!(
        unregister(&mut client, 1).await,
        (Some(Code::InvalidRequest), "it is the only voter".to_owned())
    );
    let (code, message) = unregister(&mut client, 2).await;
    assert!(code == Some(Code::RequestTimedOut) && message.contains("aquifer node resume 2"), "{message}");
    node.metadata.propose(UnregisterBroker { node: NodeId(2) }).await.expect("it was drained");
    assert_eq!(unregister(&mut client, 2).await.0, None, "the client's retry");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn log_levels_and_unregistering_are_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.log");
    let audit = AuditOptions { log: Some(path.display().to_string()), ..Default::default() };
    let node = Node::start_as(Setup { audit, ..Setup::default() }).await;
    second(&node).await;
    let mut client = node.client();
    assert_eq!(alter(&mut client, LOGGERS, "wal", 0, Some("DEBUG")).await, 0);
    unregister(&mut client, 2).await;
    node.stop().await;
    let log = fs::read_to_string(path).expect("it is there");
    for change in [
        r#""resource":"broker-logger:1","details":"wal=DEBUG","outcome":"done""#,
        r#""UnregisterBroker","resource":"broker:2","details":"decommission","outcome":"done""#,
    ] {
        assert!(log.contains(change), "{log}");
    }
}
