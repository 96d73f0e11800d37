//! Keystores that `kafka-configs.sh` changes while the broker runs.

use std::path::Path;
use std::sync::Arc;

use aquifer_options::Secret;
use aquifer_runtime::Clock;
use aquifer_server::{Listener, ServerConfig};
use aquifer_tls::{Tls, TlsOptions, first_certificate};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use tokio::net::TcpListener;

use crate::admin::alter;
use crate::client::text;
use crate::node::{NODE, Node};

const BROKER: (i8, &str) = (4, "1");
const LOCATION: &str = "listener.name.out.ssl.keystore.location";
const SET: i8 = 0;
const DELETE: i8 = 1;
const INVALID_REQUEST: i16 = 42;

/// Writes a keystore whose certificate ends in `year`, and returns that end.
fn keystore(path: &Path, year: i32) -> i64 {
    let mut params = CertificateParams::default();
    params.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().expect("a key");
    let staged = path.with_extension("new");
    let pem = key.serialize_pem() + &params.self_signed(&key).expect("a certificate").pem();
    std::fs::write(&staged, pem).expect("written");
    std::fs::rename(staged, path).expect("renamed");
    first_certificate(path).expect("written").ends_at
}

/// A node with the TLS listener `OUT` and the plain listener `OTHER` in its configuration.
async fn start() -> Node {
    let listeners = ["OUT", "OTHER"].map(str::to_owned).into();
    Node::start_with(ServerConfig { listeners, ..ServerConfig::new(NODE) }).await
}

/// Starts the listener `OUT` as a broker does from its configuration file.
async fn listen(node: &Node, keystore: &Path) -> Arc<Tls> {
    let options = TlsOptions {
        keystore: Some(keystore.to_owned()),
        keystore_type: "PEM".to_owned(),
        key_password: Some(Secret::new("hush")),
        ..TlsOptions::default()
    };
    let tls = Arc::new(Tls::load(options, Clock::system()).expect("it loads"));
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    node.server.listen(Listener { name: "OUT".to_owned(), socket, tls: Some(tls.clone()), sasl: None });
    tls
}

#[tokio::test]
async fn a_changed_location_is_in_use_when_acknowledged_and_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let (first, second) = (dir.path().join("first.pem"), dir.path().join("second.pem"));
    keystore(&first, 2200);
    let node = start().await;
    let (tls, mut client) = (listen(&node, &first).await, node.client());

    let renewed = keystore(&first, 2201);
    assert_eq!(alter(&mut client, BROKER, LOCATION, SET, first.to_str()).await, 0);
    assert_eq!(tls.ends_at(), renewed, "the same path is read again");

    let moved = keystore(&second, 2202);
    assert_eq!(alter(&mut client, BROKER, LOCATION, SET, second.to_str()).await, 0);
    assert_eq!(tls.ends_at(), moved);
    let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name(text("1"));
    let described = client.call(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).await;
    let line = described.results[0].configs.iter().find(|line| &*line.name == LOCATION).expect("listed");
    assert_eq!((line.value.as_deref(), line.config_source), (second.to_str(), 2));

    let restarted = listen(&node, &first).await;
    assert_eq!(restarted.ends_at(), moved);
    assert_eq!(alter(&mut client, BROKER, LOCATION, DELETE, None).await, 0);
    assert_eq!(restarted.ends_at(), renewed);
}

#[tokio::test]
async fn a_change_that_cannot_take_effect_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (good, expired) = (dir.path().join("good.pem"), dir.path().join("expired.pem"));
    let end = keystore(&good, 2200);
    keystore(&expired, 2001);
    let missing = dir.path().join("missing.pem");
    let node = start().await;
    let (tls, mut client) = (listen(&node, &good).await, node.client());
    for (resource, name, value) in [
        (BROKER, LOCATION, missing.to_str()),
        (BROKER, LOCATION, dir.path().to_str()),
        (BROKER, LOCATION, expired.to_str()),
        (BROKER, "listener.name.out.ssl.keystore.type", Some("JKS")),
        (BROKER, "listener.name.out.ssl.truststore.location", missing.to_str()),
        (BROKER, "listener.name.out.ssl.key.password", Some("another")),
        (BROKER, "listener.name.other.ssl.keystore.location", good.to_str()),
        (BROKER, "ssl.keystore.location", good.to_str()),
        ((4, ""), LOCATION, good.to_str()),
    ] {
        assert_eq!(alter(&mut client, resource, name, SET, value).await, INVALID_REQUEST, "{name}={value:?}");
    }
    assert_eq!(alter(&mut client, BROKER, "listener.name.out.ssl.key.password", SET, Some("hush")).await, 0);
    let stored = aquifer_image::ConfigResource::Broker(Some(NODE));
    assert!(node.metadata.image().configs(&stored).is_none(), "nothing is stored, the password least of all");
    assert_eq!(tls.ends_at(), end);
}
