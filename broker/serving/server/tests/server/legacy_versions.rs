//! The versions that Kafka 4 has removed, apart from those that carry records. The bytes are written out from Kafka 3.9's schemas.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use aquifer_guard::{check_response, shapes};
use aquifer_image::CreateTopic;
use aquifer_sasl::{Identity, Mechanism, Negotiation, Principal, Proof, SaslError, Step};
use aquifer_server::{Listener, Sasl, ServerConfig};
use aquifer_types::{NodeId, TopicId};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::*;
use tokio::net::TcpListener;
use uuid::Uuid;

use crate::acl_hosts::{ByAddress, denial};
use crate::client::{Client, text};
use crate::logins::connected;
use crate::node::{NODE, NOW_MS, Node, Setup};
use crate::reassignments::registration;
use crate::versions::api_versions;

/// A list of one element.
const ONE: &[u8] = b"\0\0\0\x01";
/// An empty list, or the number 0.
const ZERO: &[u8] = &[0; 4];
const NULL: &[u8] = b"\xff\xff";
/// The name of the topic `t`.
const T: &[u8] = b"\0\x01t";
const NO_ERROR: &[u8] = &[0; 2];

/// Sends a request as the client `old`, and returns the body of the response; `None` if the connection is closed.
async fn send(client: &mut Client, key: ApiKey, version: i16, body: &[&[u8]]) -> Option<Bytes> {
    let header = [&(key as i16).to_be_bytes()[..], &version.to_be_bytes(), ONE, b"\0\x03old"].concat();
    client.frame(&[header, body.concat()].concat()).await;
    let mut response = client.reply().await?;
    assert_eq!(response.split_to(4), ONE);
    let shape = shapes::responses::of(key as i16).expect("a known API");
    assert_eq!(check_response(shape, version, &response).map(|passed| passed.trailing), Ok(0), "{key:?}");
    Some(response)
}

async fn call(client: &mut Client, key: ApiKey, version: i16, body: &[&[u8]]) -> Vec<u8> {
    send(client, key, version, body).await.expect("the connection is open").into()
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn without_legacy() -> ServerConfig {
    ServerConfig { legacy_protocol: false, ..ServerConfig::new(NODE) }
}

#[tokio::test(start_paused = true)]
async fn topics_are_created_described_and_deleted() {
    let node = Node::start().await;
    let client = &mut node.client();
    let create = [ONE, T, ONE, b"\0\x01", ZERO, ONE, b"\0\x0cretention.ms\0\x011", ONE].concat();
    let validated = call(client, ApiKey::CreateTopics, 1, &[&create, &[1]]).await;
    assert_eq!(validated, [ONE, T, NO_ERROR, NULL].concat());
    assert!(node.metadata.image().topic_by_name("t").is_none());
    assert_eq!(call(client, ApiKey::CreateTopics, 0, &[&create]).await, [ONE, T, NO_ERROR].concat());
    assert_eq!(call(client, ApiKey::CreateTopics, 0, &[&create]).await, [ONE, T, &[0, 36]].concat());

    let configs = call(client, ApiKey::DescribeConfigs, 0, &[ONE, &[2], T, NULL, NULL]).await;
    // The flags are read_only, is_default and is_sensitive.
    assert!(contains(&configs, b"\0\x0cretention.ms\0\x011\0\0\0"));
    assert!(contains(&configs, b"\0\x0ecleanup.policy\0\x06delete\0\x01\0"));

    client.produce("t", crate::client::batch(&["x"])).await;
    let (asked, end) = ([ONE, T, ONE, ZERO, ZERO], 1_i64.to_be_bytes());
    let found = call(client, ApiKey::OffsetForLeaderEpoch, 0, &asked).await;
    assert_eq!(found, [ONE, T, ONE, NO_ERROR, ZERO, &end].concat());
    let found = call(client, ApiKey::OffsetForLeaderEpoch, 1, &asked).await;
    assert_eq!(found, [ONE, T, ONE, NO_ERROR, ZERO, ZERO, &end].concat());

    assert_eq!(call(client, ApiKey::DeleteTopics, 0, &[ONE, T, ONE]).await, [ONE, T, NO_ERROR].concat());
    assert_eq!(call(client, ApiKey::DeleteTopics, 0, &[ONE, T, ONE]).await, [ONE, T, &[0, 3]].concat());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn version_0_of_the_acl_apis_sees_only_literal_patterns() {
    let node = Node::start_as(Setup { authorizer: Arc::new(ByAddress), ..Setup::default() }).await;
    let client = &mut node.client();
    let prefixed = denial("t", "*").with_resource_pattern_type(4);
    client.call(1, &CreateAclsRequest::default().with_creations(vec![prefixed])).await;
    let (resource, rule): (&[u8], &[u8]) = (b"\x02\0\x01t", b"\0\x08User:bob\0\x01*\x03\x03");
    let created = call(client, ApiKey::CreateAcls, 0, &[ONE, resource, rule]).await;
    assert_eq!(created, [ZERO, ONE, NO_ERROR, NULL].concat());

    let any = [&[1][..], NULL, NULL, NULL, &[1, 1]].concat();
    let described = call(client, ApiKey::DescribeAcls, 0, &[&any]).await;
    assert_eq!(described, [ZERO, NO_ERROR, NULL, ONE, resource, ONE, rule].concat());
    let deleted = call(client, ApiKey::DeleteAcls, 0, &[ONE, &any]).await;
    assert_eq!(deleted, [ZERO, ONE, NO_ERROR, NULL, ONE, NO_ERROR, NULL, resource, rule].concat());
    assert_eq!(node.metadata.image().security().acls.len(), 1, "the prefixed ACL remains");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_remaining_apis_respond_in_version_0() {
    let node = Node::start().await;
    let client = &mut node.client();
    let producer = 7_i64.to_be_bytes();
    let marker = [ONE, &producer, &[0, 0, 0], ONE, T, ONE, ZERO, ZERO];
    let written = call(client, ApiKey::WriteTxnMarkers, 0, &marker).await;
    assert_eq!(written, [ONE, &producer, ONE, T, ONE, ZERO, &[0, 3]].concat());
    // In these APIs, zeros are empty lists and valid numbers.
    for key in [34, 35, 38, 39, 40, 41] {
        call(client, ApiKey::try_from(key).expect("a known key"), 0, &[&[0; 12]]).await;
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_metadata_versions_get_only_errors_and_replicas_that_their_clients_know() {
    let node = Node::start().await;
    let mut elsewhere = registration(2);
    elsewhere.endpoints[0].listener = "OTHER".to_owned();
    node.metadata.propose(elsewhere).await.expect("registers");
    let (name, id, leaders) = ("t".to_owned(), TopicId(Uuid::from_u128(77)), vec![NODE, NodeId(2)]);
    let topic = CreateTopic { name, id, replication_factor: 2, configs: Vec::new(), leaders };
    node.metadata.propose(topic).await.expect("created");
    for (version, expected) in [
        (0, [(Code::ReplicaNotAvailable.code(), 1), (Code::LeaderNotAvailable.code(), 1)]),
        (5, [(0, 2), (Code::LeaderNotAvailable.code(), 2)]),
        (6, [(0, 2), (Code::ListenerNotFound.code(), 2)]),
    ] {
        let all = MetadataRequest::default().with_topics((version == 0).then(Vec::new));
        let partitions = node.client().call(version, &all).await.topics.remove(0).partitions;
        let found: Vec<_> = partitions.iter().map(|one| (one.error_code, one.replica_nodes.len())).collect();
        assert_eq!(found, expected, "version {version}");
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_legacy_requests_are_recorded() {
    let node = Node::start().await;
    let client = &mut node.client();
    call(client, ApiKey::DeleteTopics, 1, &[ZERO, ZERO]).await;
    call(client, ApiKey::Metadata, 0, &[ZERO]).await;
    assert!(node.server.legacy_clients().is_empty());
    call(client, ApiKey::DeleteTopics, 0, &[ZERO, ZERO]).await;
    call(client, ApiKey::OffsetFetch, 0, &[T, ZERO]).await;
    call(client, ApiKey::OffsetFetch, 0, &[T, ZERO]).await;
    assert_eq!(node.server.legacy_requests(), [("DeleteTopics", 0, 1), ("OffsetFetch", 0, 2)]);
    let old = node.server.legacy_clients().remove(0);
    assert_eq!((&*old.client_id, &*old.principal, old.requests), ("old", "User:ANONYMOUS", 3));
    assert_eq!(old.versions, [("DeleteTopics", 0), ("OffsetFetch", 0)]);
    assert!(old.address.is_loopback() && old.last_seen_ms >= NOW_MS);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn disabled_versions_are_not_advertised_and_close_the_connection() {
    let node = Node::start_with(without_legacy()).await;
    let advertised = api_versions(&mut node.client()).await.api_keys;
    let oldest: BTreeMap<_, _> = advertised.iter().map(|api| (api.api_key, api.min_version)).collect();
    assert_eq!([0, 1, 2, 3, 8, 11, 19, 32].map(|key| oldest[&key]), [0, 4, 1, 0, 2, 0, 2, 1]);
    for (key, version) in [(ApiKey::DeleteTopics, 0), (ApiKey::OffsetCommit, 1), (ApiKey::Produce, 2)] {
        assert_eq!(send(&mut node.client(), key, version, &[&[0; 20]]).await, None, "{key:?}");
    }
    call(&mut node.client(), ApiKey::DeleteTopics, 1, &[ZERO, ZERO]).await;
    assert_eq!(node.server.legacy_clients()[0].client_id, "old", "rejected clients are listed too");
    node.stop().await;
}

/// Has the frames of GSSAPI with mutual authentication: the client's second token is empty, and its last token gets no reply.
#[derive(Debug)]
struct FakeKerberos;

impl Mechanism for FakeKerberos {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(Self)
    }
}

impl Negotiation for FakeKerberos {
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let identity = Identity { principal: Principal::user("ann"), until_ms: None, proof: Proof::External };
        match token {
            b"\x60ticket" | b"" => Ok(Step::Challenge(b"challenge".to_vec())),
            b"last" => Ok(Step::Done { reply: Vec::new(), identity }),
            _ => Err(SaslError::Malformed("unexpected token".to_owned())),
        }
    }
}

async fn listening(config: ServerConfig, mechanism: &str) -> (Node, SocketAddr) {
    let node = Node::start_with(config).await;
    let others = BTreeMap::from([("GSSAPI".to_owned(), Arc::new(FakeKerberos) as Arc<dyn Mechanism>)]);
    let sasl = Some(Arc::new(Sasl { mechanisms: vec![mechanism.to_owned()], others, ..Sasl::default() }));
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    node.server.listen(Listener { name: "SECURED".to_owned(), socket, tls: None, sasl });
    (node, address)
}

#[tokio::test]
async fn raw_kerberos_tokens_log_in_with_and_without_a_handshake() {
    let (node, address) = listening(ServerConfig::new(NODE), "GSSAPI").await;
    for with_handshake in [false, true] {
        let client = &mut connected(&node, address).await;
        if with_handshake {
            let handshake = SaslHandshakeRequest::default().with_mechanism(text("GSSAPI"));
            assert_eq!(client.call(0, &handshake).await.error_code, 0);
        }
        for token in [&b"\x60ticket"[..], b""] {
            client.frame(token).await;
            assert_eq!(client.reply().await.expect("a challenge"), "challenge");
        }
        client.frame(b"last").await;
        call(client, ApiKey::DeleteTopics, 0, &[ZERO, ZERO]).await;
        client.frame(b"\x60ticket").await;
        assert_eq!(client.reply().await, None, "only the first login may lack the handshake");
    }
    assert_eq!(node.server.legacy_clients()[0].principal, "User:ann");
    node.stop().await;
}

#[tokio::test]
async fn a_token_without_a_handshake_needs_kerberos_and_the_option() {
    for (config, mechanism) in [(ServerConfig::new(NODE), "PLAIN"), (without_legacy(), "GSSAPI")] {
        let (node, address) = listening(config, mechanism).await;
        let mut client = connected(&node, address).await;
        client.frame(b"\x60ticket").await;
        assert_eq!(client.reply().await, None, "{mechanism}");
        node.stop().await;
    }
}
