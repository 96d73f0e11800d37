//! The audit events of requests.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aquifer_audit::AuditOptions;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::*;
use tokio::time::sleep;

use crate::acl_hosts::{ByAddress, denial};
use crate::admin::alter;
use crate::client::{text, topic};
use crate::node::{Node, Setup};

#[tokio::test(start_paused = true)]
async fn only_changes_are_audited_and_each_with_its_outcome() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("audit.log");
    let audit = AuditOptions { log: Some(path.display().to_string()), ..Default::default() };
    let node = Node::start_as(Setup { audit, ..Setup::default() }).await;
    let mut client = node.client();
    client.call(9, &MetadataRequest::default()).await;
    client.create("t", 1).await;
    assert_eq!(alter(&mut client, (2, "t"), "retention.ms", 0, Some("7")).await, 0);
    assert_ne!(alter(&mut client, (2, "t"), "ssl.key.pasword", 0, Some("hush")).await, 0);
    client.call(1, &DeleteTopicsRequest::default().with_topic_names(vec![topic("gone")])).await;
    node.stop().await;
    let log = fs::read_to_string(path).expect("it is there");
    let lines: Vec<&str> =
        log.lines().map(|line| line.split_once("\"action\":").expect("an action").1).collect();
    assert_eq!(
        lines,
        [
            r#""CreateTopics","resource":"topic:t","outcome":"done"}"#,
            r#""IncrementalAlterConfigs","resource":"topic:t","details":"retention.ms=7","outcome":"done"}"#,
            r#""IncrementalAlterConfigs","resource":"topic:t","details":"ssl.key.pasword=(hidden)","error":"InvalidConfig","outcome":"failed"}"#,
            r#""DeleteTopics","resource":"topic:gone","error":"UnknownTopicOrPartition","outcome":"failed"}"#,
        ]
    );
}

async fn audited(path: &Path) -> Node {
    let audit = AuditOptions { log: Some(path.display().to_string()), ..Default::default() };
    Node::start_as(Setup { audit, authorizer: Arc::new(ByAddress), ..Setup::default() }).await
}

#[tokio::test(start_paused = true)]
async fn automatic_topics_deleted_offsets_and_invalid_acls_name_their_resource() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let node = audited(file.path()).await;
    let (mut client, group) = (node.client(), GroupId(text("billing")));
    let wanted = vec![MetadataRequestTopic::default().with_name(Some(topic("t")))];
    client.call(9, &MetadataRequest::default().with_topics(Some(wanted))).await;
    client.call(2, &FindCoordinatorRequest::default().with_key(text("billing"))).await;
    sleep(Duration::from_secs(5)).await;
    let committed = OffsetCommitRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    client
        .call(8, &OffsetCommitRequest::default().with_group_id(group.clone()).with_topics(vec![committed]))
        .await;
    let deleted = OffsetDeleteRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    client.call(0, &OffsetDeleteRequest::default().with_group_id(group).with_topics(vec![deleted])).await;
    client.call(3, &CreateAclsRequest::default().with_creations(vec![denial("t", "a-name")])).await;
    node.stop().await;
    let log = fs::read_to_string(file.path()).expect("it is there");
    for expected in [
        r#""Metadata","resource":"topic:t","details":"created automatically","outcome":"done""#,
        r#""OffsetDelete","resource":"group:billing","details":"offset of t-0","outcome":"done""#,
        r#""CreateAcls","resource":"acl:topic:t","details":"deny User:ann Read from a-name","error":"InvalidRequest""#,
    ] {
        assert!(log.contains(expected), "{expected} is not in\n{log}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_is_audited_when_its_client_disconnects_meanwhile() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let node = audited(file.path()).await;
    let mut client = node.client();
    // Writing the first reply fails while the change is being proposed.
    client.send(0, &ApiVersionsRequest::default()).await;
    client.send(3, &CreateAclsRequest::default().with_creations(vec![denial("t", "*")])).await;
    drop(client);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(node.metadata.image().security().acls.len(), 1);
    node.stop().await;
    let log = fs::read_to_string(file.path()).expect("it is there");
    assert!(log.contains(r#""CreateAcls","resource":"acl:topic:t""#), "{log}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_tls_handshake_is_a_refused_login_and_a_closed_socket_is_not() {
    use std::io::{Error, ErrorKind};
    let file = tempfile::NamedTempFile::new().expect("a file");
    let node = audited(file.path()).await;
    for kind in [ErrorKind::InvalidData, ErrorKind::UnexpectedEof] {
        let failed = Err::<(tokio::io::Empty, tokio::io::Sink), _>(Error::new(kind, "unknown issuer"));
        node.server.serve("SSL".into(), [192, 0, 2, 9].into(), std::future::ready(failed));
    }
    sleep(Duration::from_secs(1)).await;
    node.stop().await;
    let log = fs::read_to_string(file.path()).expect("it is there");
    let expected = r#""address":"192.0.2.9","listener":"SSL","action":"Login","error":"TLS handshake failed: unknown issuer""#;
    assert!(log.contains(expected) && log.lines().count() == 1, "{log}");
}
