//! Memory of fetch sessions.

use std::sync::Arc;

use aquifer_server::ServerConfig;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::FetchPartition;
use uuid::Uuid;

use crate::client::fetch;
use crate::node::{NODE, Node, Setup};
use crate::rights::Rights;

#[tokio::test(start_paused = true)]
async fn a_user_without_permissions_cannot_grow_a_session_beyond_its_share() {
    let mut config = ServerConfig::new(NODE);
    config.limits.fetch_session_bytes = 1 << 20;
    let node =
        Node::start_as(Setup { config, authorizer: Arc::new(Rights::default()), ..Setup::default() }).await;
    let (mut client, mut session, mut codes) = (node.client(), 0, Vec::new());
    for epoch in 0..3 {
        let mut request = fetch(12, "t", Uuid::nil(), 0).with_session_id(session).with_session_epoch(epoch);
        let indexes = epoch * 300..(epoch + 1) * 300;
        request.topics[0].partitions =
            indexes.map(|index| FetchPartition::default().with_partition(index)).collect();
        let response = client.call(12, &request).await;
        session = response.session_id;
        codes.push(response.error_code);
    }
    assert_eq!(codes, [0, 0, Code::FetchSessionIdNotFound.code()]);
    assert_eq!(node.server.fetch_session_bytes(), 0);
    node.stop().await;
}
