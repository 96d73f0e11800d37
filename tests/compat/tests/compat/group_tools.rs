//! `aquifer group`, the console and the lag metrics with classic, consumer, share and streams groups.

use std::process::Stdio;
use std::time::Duration;

use aquifer_compat::{JavaTools, LIMIT, Node, Script, aquifer};
use aquifer_services::http;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use kafka_protocol::messages::{
    GroupId, RequestHeader, ResponseHeader, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

const SHARE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";

/// Runs a command whose arguments are separated by spaces. Returns its output, or its error message.
async fn run(node: &Node, command: &str, input: &str) -> Result<String, String> {
    let mut process = tokio::process::Command::new(aquifer());
    process.args(command.split(' ')).args(["--bootstrap-server", &node.bootstrap()]).kill_on_drop(true);
    let process = process.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = process.spawn().expect("the binary runs");
    child.stdin.take().expect("it is piped").write_all(input.as_bytes()).await.expect("it reads its input");
    let output = tokio::time::timeout(LIMIT, child.wait_with_output()).await.expect("it exits in time");
    let output = output.expect("it exits");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

async fn succeeds(node: &Node, command: &str) -> Value {
    let output = run(node, &format!("{command} --format json"), "").await;
    serde_json::from_str(&output.unwrap_or_else(|error| panic!("{command}: {error}"))).expect("JSON")
}

async fn fails(node: &Node, command: &str, reason: &str) {
    let error = run(node, command, "").await.expect_err(command);
    assert!(error.contains(reason), "{command}: {error}");
}

async fn describe(node: &Node, group: &str) -> Value {
    succeeds(node, &format!("group describe {group}")).await[0].take()
}

async fn produce(node: &Node, records: usize) {
    run(node, "produce orders", &"record\n".repeat(records)).await.expect("the records are written");
}

/// Waits until a page of the HTTP port contains all these texts, and returns it.
async fn page_with(node: &Node, path: &str, texts: &[&str]) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        let page = http::get(node.http_port(), path).await.expect("the node responds").body;
        let Some(missing) = texts.iter().find(|text| !page.contains(**text)) else { return page };
        assert!(Instant::now() < deadline, "{path} lacks {missing}:\n{page}");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Sends a heartbeat for the only member of the group `counter`. A Streams application would need another JVM.
async fn streams_heartbeat(node: &Node, member_epoch: i32) -> StreamsGroupHeartbeatResponse {
    let mut request = StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId("counter".into()))
        .with_member_id("thread-1".into())
        .with_member_epoch(member_epoch);
    if member_epoch == 0 {
        let subtopology = Subtopology::default()
            .with_subtopology_id("0".into())
            .with_source_topics(vec![TopicName("orders".into())]);
        request.topology = Some(Topology::default().with_epoch(0).with_subtopologies(vec![subtopology]));
        request.process_id = Some("process".into());
        request.rebalance_timeout_ms = 60_000;
        for tasks in [&mut request.active_tasks, &mut request.standby_tasks, &mut request.warmup_tasks] {
            *tasks = Some(Vec::new());
        }
    }
    let header = RequestHeader::default().with_request_api_key(StreamsGroupHeartbeatRequest::KEY);
    let mut frame = BytesMut::new();
    header.with_client_id(Some("streams".into())).encode(&mut frame, 2).expect("the header encodes");
    request.encode(&mut frame, 0).expect("the request encodes");
    let mut stream = TcpStream::connect(node.bootstrap()).await.expect("the node listens");
    stream.write_u32(frame.len().try_into().expect("a small frame")).await.expect("the node reads");
    stream.write_all(&frame).await.expect("the node reads");
    let mut response = vec![0; stream.read_u32().await.expect("the node responds") as usize];
    stream.read_exact(&mut response).await.expect("the node responds");
    let mut response = Bytes::from(response);
    ResponseHeader::decode(&mut response, 1).expect("a header");
    let response = StreamsGroupHeartbeatResponse::decode(&mut response, 0).expect("a response");
    assert_eq!(response.error_code, 0, "{response:?}");
    response
}

async fn start_streams_member(node: &Node) {
    succeeds(node, "config alter group counter --set streams.initial.rebalance.delay.ms=0").await;
    succeeds(node, "group reset counter --topic orders --to-offset 30 --execute").await;
    let deadline = Instant::now() + LIMIT;
    let mut response = streams_heartbeat(node, 0).await;
    while response.active_tasks.as_ref().is_none_or(Vec::is_empty) {
        assert!(Instant::now() < deadline, "no task is assigned: {response:?}");
        sleep(Duration::from_millis(100)).await;
        response = streams_heartbeat(node, response.member_epoch).await;
    }
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn all_kinds_of_group_are_shown_and_can_be_reset_and_deleted() {
    let mut java = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    // The streams member sends no heartbeats during the checks.
    let session =
        [("group.streams.max.session.timeout.ms", "600000"), ("group.streams.session.timeout.ms", "600000")];
    let mut node = Node::start(dir.path(), &session).await;
    let bootstrap = node.bootstrap();
    succeeds(&node, "topic create orders --partitions 1").await;
    produce(&node, 60).await;
    succeeds(&node, "group reset archive --topic orders --to-earliest --execute").await;
    succeeds(&node, "group reset jobs --share --topic orders --to-offset 20 --execute").await;
    let mut consumer = Script::start("kip848_member.py", &[&bootstrap, "orders", "billing"]).await;
    let share =
        ["--bootstrap-server", &bootstrap, "--topic", "orders", "--group", "jobs", "--max-messages", "40"];
    assert_eq!(java.run(SHARE_CONSUMER, &share).await.ok().lines().count(), 40);
    consumer.expect("committed", LIMIT).await;
    produce(&node, 40).await;
    start_streams_member(&node).await;

    check_descriptions(&node).await;
    check_console(&node).await;
    for group in ["billing", "counter"] {
        fails(&node, &format!("group reset {group} --to-latest --execute"), "active members").await;
        fails(&node, &format!("group delete-offsets {group} --topic orders"), "subscribe to the topic").await;
        fails(&node, &format!("group delete {group}"), "NON_EMPTY_GROUP").await;
    }
    fails(&node, "group delete-offsets jobs --topic orders:0", "whole topics").await;
    fails(&node, "consume orders --group jobs --until-end", "is a share group").await;
    fails(&node, "group reset archive --share --topic orders --to-latest --execute", "not a share group")
        .await;
    fails(&node, "group reset archive --share --to-latest", "is a classic group").await;
    check_metrics(&node).await;

    streams_heartbeat(&node, -1).await;
    consumer.tell("leave").await;
    consumer.finish(LIMIT).await;
    for group in ["archive", "billing", "counter", "jobs"] {
        succeeds(&node, &format!("group reset {group} --to-offset 95 --execute")).await;
        assert_eq!(describe(&node, group).await["lag"], 5, "{group}");
        let delete_offsets = format!("group delete-offsets {group} --topic orders");
        assert_eq!(succeeds(&node, &delete_offsets).await["changed"], true, "{group}");
        assert_eq!(succeeds(&node, &delete_offsets).await["changed"], false, "{group}");
        succeeds(&node, &format!("group delete {group} --if-exists")).await;
        fails(&node, &format!("group describe {group}"), "GROUP_ID_NOT_FOUND").await;
    }
    node.stop().await;
}

async fn check_descriptions(node: &Node) {
    let expected = [
        ("archive", "classic", 100),
        ("billing", "consumer", 90),
        ("jobs", "share", 40),
        ("counter", "streams", 70),
    ];
    for (group, kind, lag) in expected {
        let listed = succeeds(node, &format!("group list --kind {kind}")).await;
        assert_eq!(
            (&listed[0]["group"], &listed[0]["kind"], listed.get(1)),
            (&json!(group), &json!(kind), None)
        );
        let described = describe(node, group).await;
        assert_eq!((&described["kind"], &described["lag"]), (&json!(kind), &json!(lag)), "{described}");
        assert_eq!(described["group_epoch"].is_null(), kind == "classic", "{described}");
    }
    assert_eq!(describe(node, "jobs").await["partitions"][0]["start"], 60);
    let billing = describe(node, "billing").await;
    assert_eq!(billing["partitions"][0]["client"], "python");
    assert_eq!(billing["member_details"][0]["target_assignment"], json!({"partitions": {"orders": [0]}}));
    assert_eq!(describe(node, "counter").await["partitions"][0]["member"], "thread-1");
    let members = run(node, "group describe counter --members", "").await.expect("the group exists");
    assert!(members.contains("active 0:0  same"), "{members}");
}

async fn check_console(node: &Node) {
    let list = page_with(node, "/console/groups?kind=share", &[">jobs<", "<td>share</td>", ">40<"]).await;
    assert!(!list.contains("billing"), "{list}");
    page_with(node, "/console/group?id=jobs", &["Start offset", ">60<", ">40<"]).await;
    page_with(node, "/console/group?id=billing", &["Group epoch", "python", ">90<"]).await;
    page_with(node, "/console/group/members?id=counter", &["thread-1", "active 0:0"]).await;
    page_with(node, "/console/group/options?id=counter", &["streams.initial.rebalance.delay.ms"]).await;
}

async fn check_metrics(node: &Node) {
    let series = [
        "aquifer_group_lag_records{group=\"archive\",topic=\"orders\"} 100\n",
        "aquifer_group_lag_records{group=\"billing\",topic=\"orders\"} 90\n",
        "aquifer_group_lag_records{group=\"counter\",topic=\"orders\"} 70\n",
        "aquifer_group_lag_records{group=\"jobs\",topic=\"orders\"} 40\n",
        "aquifer_groups{kind=\"classic\",state=\"Empty\"} 1\n",
        "aquifer_groups{kind=\"consumer\",state=\"Stable\"} 1\n",
        "aquifer_groups{kind=\"share\",state=\"Empty\"} 1\n",
        "aquifer_groups{kind=\"streams\",state=\"Stable\"} 1\n",
    ];
    let page = page_with(node, "/metrics", &series).await;
    assert_eq!(page.matches("aquifer_group_members{group=\"jobs\"}").count(), 1, "{page}");
}
