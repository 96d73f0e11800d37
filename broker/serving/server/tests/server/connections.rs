//! The conditions that close a connection, and those that do not.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use aquifer_server::{ConnectionUsage, ServerConfig};
use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::MetadataRequest;
use tokio::io::DuplexStream;

use crate::admin::alter;
use crate::client::{Client, batch, fetch, produce};
use crate::node::{LISTENER, NODE, Node};

#[tokio::test(start_paused = true)]
async fn malformed_frames_close_their_connection_and_nothing_else() {
    let node = Node::start().await;
    let mut well = node.client();
    let frames: Vec<Vec<u8>> = vec![
        vec![],
        vec![0, 3, 0],
        vec![0; 7],
        vec![0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff], // 2^31-1 topics
        vec![0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xfe],                         // a client id of length -2
        vec![0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0, 0],                         // an unknown API
        vec![0, 3, 0, 99, 0, 0, 0, 1, 0, 0],                              // an unknown version
        vec![0, 0, 0, 2, 0, 0, 0, 1, 0, 0],                               // Produce 2 without a body
        vec![0, 3, 0, 1, 0, 0, 0, 1, 0, 1, 0xff, 0, 0, 0, 0],             // a client id that is not UTF-8
    ];
    for frame in &frames {
        let mut client = node.client();
        client.frame(frame).await;
        assert!(client.reply().await.is_none(), "{frame:?}");
    }
    for size in [-1, i32::MAX] {
        let mut client = node.client();
        client.bytes(&size.to_be_bytes()).await;
        assert!(client.reply().await.is_none(), "{size}");
    }
    well.call(9, &MetadataRequest::default()).await;
    assert_eq!(node.server.request_memory_bytes(), 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unsupported_requests_are_counted_apart_from_malformed_requests() {
    let node = Node::start().await;
    for frame in
        [vec![0, 0, 0, 99, 0, 0, 0, 1, 0, 0], vec![0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0, 0], vec![0, 3, 0]]
    {
        let mut client = node.client();
        client.frame(&frame).await;
        assert!(client.reply().await.is_none());
    }
    let counted = |name: &str| {
        let samples = node.server.metrics().samples();
        samples.iter().find(|sample| sample.name.contains(name)).expect("counted").value
    };
    assert_eq!((counted("unsupported_requests"), counted("malformed_requests")), (2, 1));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_produce_body_of_random_bytes_never_panics() {
    let node = Node::start().await;
    let random = aquifer_runtime::Random::seeded(3);
    for round in 0..300u64 {
        let mut client = node.client();
        let mut frame = BytesMut::new();
        frame.put_i16([0, 1, 2, 3, 19, 32][(round % 6) as usize]);
        frame.put_i16((round % 13) as i16);
        frame.put_i32(1);
        frame.put_i16(-1);
        for _ in 0..random.below(60) {
            frame.put_u8([0, 1, 2, 0xff, random.next_u64() as u8][random.below(5) as usize]);
        }
        client.frame(&frame).await;
        let _answered_or_closed = client.reply().await;
    }
    let panics =
        node.server.metrics().samples().into_iter().find(|s| s.name.contains("panics")).expect("counted");
    assert_eq!(panics.value, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn connections_beyond_the_limit_are_closed_immediately() {
    let mut config = ServerConfig::new(NODE);
    config.options.insert("max.connections".to_owned(), "1".to_owned());
    let node = Node::start_with(config).await;
    let mut first = node.client();
    first.call(9, &MetadataRequest::default()).await;
    let mut second = node.client();
    assert!(second.reply().await.is_none());
    assert_eq!(alter(&mut first, (4, ""), "max.connections", 0, Some(" 2 ")).await, 0);
    node.client().call(9, &MetadataRequest::default()).await;
    assert_eq!(alter(&mut first, (4, "1"), "max.connections", 0, Some("1")).await, 0);
    assert!(
        node.client().reply().await.is_none(),
        "what is set for one broker goes before what is set for all"
    );
    first.call(9, &MetadataRequest::default()).await;
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_never_opens_is_closed_and_one_that_opens_late_is_served() {
    let node = Node::start().await;
    let local = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let (ours, theirs) = tokio::io::duplex(100);
    let never = async move {
        let _theirs = theirs;
        std::future::pending::<std::io::Result<(DuplexStream, DuplexStream)>>().await
    };
    node.server.serve(LISTENER.into(), local, never);
    assert!(Client::new(ours).reply().await.is_none());
    let (ours, theirs) = tokio::io::duplex(1 << 10);
    let late = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(tokio::io::split(theirs))
    };
    node.server.serve(LISTENER.into(), local, late);
    Client::new(ours).call(9, &MetadataRequest::default()).await;
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn quiet_connections_are_closed_after_ten_minutes() {
    let node = Node::start().await;
    let mut client = node.client();
    let started = tokio::time::Instant::now();
    assert!(client.reply().await.is_none());
    assert_eq!(started.elapsed().as_secs(), 600);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_never_reads_is_closed_and_its_memory_is_released() {
    let node = Node::start().await;
    let mut producer = node.client();
    let id = producer.create("t", 1).await;
    for _ in 0..8 {
        producer.produce("t", batch(&["x".repeat(900_000).as_str()])).await;
    }
    let mut client = node.client();
    for _ in 0..20 {
        let mut request = fetch(13, "t", id, 0);
        request.topics[0].partitions[0].partition_max_bytes = 10 << 20;
        client.send(13, &request).await;
    }
    // A consumer may stop reading while it processes records, but only until the idle timeout.
    tokio::time::sleep(std::time::Duration::from_secs(540)).await;
    assert!(node.server.fetch_memory_bytes() > 0);
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    assert_eq!(node.server.request_memory_bytes(), 0);
    assert_eq!(node.server.fetch_memory_bytes(), 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_and_small_frames_mix() {
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    let large = "y".repeat(700_000);
    for (number, size) in [1, 500_000, 10, 65_000, 66_000, 3, 700_000].into_iter().enumerate() {
        let response = client.call(13, &produce(13, "t", id, 0, -1, batch(&[&large[..size]]))).await;
        assert_eq!(response.responses[0].partition_responses[0].base_offset, number as i64);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_tcp_listener_serves_with_keepalive_until_the_node_stops() {
    let node = Node::start().await;
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = socket.local_addr().expect("bound");
    node.server.listen(aquifer_server::Listener { name: LISTENER.to_owned(), socket, tls: None, sasl: None });
    let mut stream = tokio::net::TcpStream::connect(address).await.expect("listens");
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 9, 0xff, 0xff];
    tokio::io::AsyncWriteExt::write_all(&mut stream, &request).await.expect("open");
    let mut head = [0; 8];
    tokio::io::AsyncReadExt::read_exact(&mut stream, &mut head).await.expect("answered");
    assert_eq!(head[4..], [0, 0, 0, 9]);
    let client_port = stream.local_addr().expect("connected").port();
    // The retransmission timer is shown instead until the response has been acknowledged.
    let waiting = async {
        while !has_keepalive_timer(address.port(), client_port) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), waiting).await.expect("the broker's socket has keepalive");
    drop(Arc::new(stream));
    node.stop().await;
}

fn has_keepalive_timer(local_port: u16, remote_port: u16) -> bool {
    const KEEPALIVE_TIMER: &str = "02:";
    let connection = format!("0100007F:{local_port:04X} 0100007F:{remote_port:04X}");
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the kernel lists its sockets");
    let mut timers = sockets
        .lines()
        .filter(|line| line.contains(&connection))
        .filter_map(|line| line.split_whitespace().nth(5));
    timers.any(|timer| timer.starts_with(KEEPALIVE_TIMER))
}

#[tokio::test(start_paused = true)]
async fn the_usage_names_the_limit_that_is_closest() {
    let mut config = ServerConfig::new(NODE);
    config.options.insert("max.connections".to_owned(), "10".to_owned());
    config
        .options
        .insert(format!("listener.name.{}.max.connections", LISTENER.to_lowercase()), "4".to_owned());
    let node = Node::start_with(config).await;
    let mut clients = [node.client(), node.client()];
    let of_listener = ConnectionUsage { listener: Some(LISTENER.into()), open: 2, limit: 4 };
    assert_eq!(node.server.connection_usage(), of_listener);
    assert_eq!(alter(&mut clients[0], (4, ""), "max.connections", 0, Some("3")).await, 0);
    assert_eq!(node.server.connection_usage(), ConnectionUsage { listener: None, open: 2, limit: 3 });
    node.stop().await;
}
