//! ACLs that name a host or a network.

use std::sync::Arc;

use aquifer_access::{Authorizer, Operation, Requester, Resource};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;

use crate::client::{Client, batch, text};
use crate::node::{LISTENER, Node, Setup};

/// Stores ACLs, and allows everything to clients on the loopback address 127.0.0.1 or in 192.0.2.0/24.
#[derive(Debug)]
pub(crate) struct ByAddress;

impl Authorizer for ByAddress {
    fn allows(&self, requester: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        let host = requester.host.to_string();
        host == "127.0.0.1" || host.starts_with("192.0.2.")
    }

    fn keeps_acls(&self) -> bool {
        true
    }

    fn is_unlimited(&self, _: Requester<'_>) -> bool {
        false
    }
}

/// Denies `User:ann` to read a topic from a host.
pub(crate) fn denial(topic: &str, host: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_resource_pattern_type(3)
        .with_principal(text("User:ann"))
        .with_host(text(host))
        .with_operation(3)
        .with_permission_type(2)
}

#[tokio::test(start_paused = true)]
async fn networks_are_stored_and_hosts_that_cannot_match_are_rejected() {
    let node = Node::start_as(Setup { authorizer: Arc::new(ByAddress), ..Setup::default() }).await;
    let creations = ["10.0.0.0/8", "10.0.0.0/33", "db.example.org"].map(|host| denial("t", host));
    let response =
        node.client().call(3, &CreateAclsRequest::default().with_creations(creations.into())).await;
    let codes: Vec<i16> = response.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [0, Code::InvalidRequest.code(), Code::InvalidRequest.code()]);
    assert_eq!(node.metadata.image().security().acls.len(), 1);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_of_the_console_must_be_allowed_from_the_node_and_from_the_browser() {
    let node = Node::start_as(Setup { authorizer: Arc::new(ByAddress), ..Setup::default() }).await;
    node.client().create("t", 1).await;
    let denied = Code::TopicAuthorizationFailed.code();
    for (from, client_id, code) in [
        ([127, 0, 0, 1], "console-192.0.2.7", 0),
        ([127, 0, 0, 1], "console-203.0.113.7", denied),
        ([203, 0, 113, 7], "console-192.0.2.7", denied),
    ] {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        node.server.serve(LISTENER.into(), from.into(), std::future::ready(Ok(tokio::io::split(theirs))));
        let mut client = Client::new(ours);
        client.client_id = client_id;
        assert_eq!(client.produce("t", batch(&["a"])).await.error_code, code, "{client_id} from {from:?}");
        assert_eq!(client.fetch("t", 0).await.error_code, code, "{client_id} from {from:?}");
    }
    node.stop().await;
}
