//! The metadata that a starting node returns to its first client.

use std::time::Duration;

use aquifer_compat::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Version 1 of Metadata, of no topic, by a client without a name.
const METADATA: [u8; 18] = [0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0];

/// Connects as soon as the port is open. Gives how many brokers the answer names.
async fn brokers_in_first_response(port: u16) -> i32 {
    let mut stream = loop {
        match TcpStream::connect(("127.0.0.1", port)).await {
            Ok(stream) => break stream,
            Err(_) => sleep(Duration::from_millis(1)).await,
        }
    };
    stream.write_all(&METADATA).await.expect("it is taken");
    // Length, correlation id, number of brokers.
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await.expect("it is answered");
    i32::from_be_bytes(answer[8..].try_into().expect("four bytes"))
}

/// librdkafka's administrative calls wait for a minute after a response that describes a cluster without
/// brokers.
#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_first_metadata_response_of_a_node_lists_the_node_itself() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    for _ in 0..3 {
        let (told, ()) = tokio::join!(brokers_in_first_response(node.port()), node.start_again());
        assert_eq!(told, 1);
        node.stop().await;
    }
}
