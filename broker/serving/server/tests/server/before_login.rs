//! Limits on connections that have not logged in.

use std::time::Duration;

use aquifer_server::ServerConfig;
use kafka_protocol::messages::ApiVersionsRequest;
use tokio::time::{Instant, sleep};

use crate::logins::{connected, log_in, secured_as};
use crate::node::{NODE, Setup};

#[tokio::test]
async fn unfinished_requests_before_the_login_take_no_memory_from_clients_or_other_logins() {
    let (node, address) = secured_as(Setup::default()).await;
    let mut begun = vec![0; 9_000];
    begun[..4].copy_from_slice(&(512_i32 << 10).to_be_bytes());
    let mut strangers = Vec::new();
    for _ in 0..40 {
        let mut stranger = connected(&node, address).await;
        stranger.bytes(&begun).await;
        strangers.push(stranger);
    }
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    assert_eq!(node.server.request_memory_bytes(), 0);
    drop(strangers);
    node.stop().await;
}

#[tokio::test]
async fn a_login_has_a_deadline_that_requests_do_not_extend() {
    let mut config = ServerConfig::new(NODE);
    config.limits.login = Duration::from_secs(2);
    let (node, address) = secured_as(Setup { config, ..Setup::default() }).await;
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    let (mut stranger, began) = (connected(&node, address).await, Instant::now());
    for _ in 0..3 {
        stranger.call(0, &ApiVersionsRequest::default()).await;
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(stranger.reply().await, None);
    assert!(began.elapsed() < Duration::from_secs(30), "it was not the idle time");
    assert_eq!(ann.call(0, &ApiVersionsRequest::default()).await.error_code, 0, "it ends with the login");
    node.stop().await;
}

#[tokio::test]
async fn at_the_connection_limit_the_oldest_connection_without_a_login_is_closed() {
    let mut config = ServerConfig::new(NODE);
    config.options.insert("max.connections".to_owned(), "3".to_owned());
    let (node, address) = secured_as(Setup { config, ..Setup::default() }).await;
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    let (mut oldest, mut newer) = (connected(&node, address).await, connected(&node, address).await);
    let mut bob = connected(&node, address).await;
    assert_eq!(log_in(&mut bob, "PLAIN", b"\0bob\0b").await.error_code, 0);
    assert_eq!(oldest.reply().await, None);
    for client in [&mut ann, &mut newer] {
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).await.error_code, 0);
    }
    node.stop().await;
}
