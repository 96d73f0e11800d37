//! The order of frames around a login: raw tokens, pipelined requests, and requests that come out of turn.

use std::num::NonZeroU32;

use aquifer_sasl::{ScramClient, ScramMechanism};
use aquifer_server::LoginLimits;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::*;
use tokio::time::Instant;

use crate::client::{Client, text};
use crate::logins::{connected, log_in, secured_as};
use crate::node::{Node, Setup};

const SCRAM: ScramMechanism = ScramMechanism::Sha256;

fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

fn token(bytes: &[u8]) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(bytes.to_vec().into())
}

/// Whether a request that needs a session gets a response.
async fn is_served(client: &mut Client) -> bool {
    client.send(1, &MetadataRequest::default()).await;
    client.reply().await.is_some()
}

async fn set_password(node: &Node, password: &str) {
    let (salt, iterations) = (vec![1; 16], NonZeroU32::new(4096).expect("not zero"));
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("ann"))
        .with_mechanism(SCRAM as i8)
        .with_iterations(4096)
        .with_salted_password(SCRAM.salted_password(&salt, iterations, password).into())
        .with_salt(salt.into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    assert_eq!(node.client().call(0, &request).await.results[0].error_code, 0);
}

#[tokio::test]
async fn a_scram_session_from_raw_tokens_lasts_until_the_password_changes() {
    let (node, address) = secured_as(Setup::default()).await;
    set_password(&node, "old").await;
    let mut client = connected(&node, address).await;
    assert_eq!(client.call(0, &handshake(SCRAM.name())).await.error_code, 0);
    let (scram, first) = ScramClient::begin(SCRAM, "ann", "nonce");
    client.frame(first.as_bytes()).await;
    let (last, proof) = scram.prove(&client.reply().await.expect("a challenge"), "old").expect("well formed");
    client.frame(last.as_bytes()).await;
    proof.verify(&client.reply().await.expect("the server's proof")).expect("it is correct");
    assert!(is_served(&mut client).await);
    set_password(&node, "new").await;
    assert!(!is_served(&mut client).await);
    node.stop().await;
}

#[tokio::test]
async fn a_wrong_raw_token_closes_the_connection_after_the_delay() {
    let (node, address) = secured_as(Setup::default()).await;
    let mut client = connected(&node, address).await;
    assert_eq!(client.call(0, &handshake("PLAIN")).await.error_code, 0);
    let began = Instant::now();
    client.frame(b"\0ann\0wrong").await;
    assert_eq!(client.reply().await, None);
    assert!(began.elapsed() >= LoginLimits::default().failure_delay);
    node.stop().await;
}

#[tokio::test]
async fn a_request_pipelined_behind_a_login_is_served_only_if_the_login_succeeds() {
    let (node, address) = secured_as(Setup::default()).await;
    for (credentials, succeeds) in [(&b"\0ann\0a"[..], true), (b"\0ann\0wrong", false)] {
        let (mut client, began) = (connected(&node, address).await, Instant::now());
        let first = client.send(1, &handshake("PLAIN")).await;
        let second = client.send(2, &token(credentials)).await;
        client.send(1, &MetadataRequest::default()).await;
        assert_eq!(client.receive::<SaslHandshakeRequest>(1, first).await.error_code, 0);
        assert_eq!(client.receive::<SaslAuthenticateRequest>(2, second).await.error_code == 0, succeeds);
        assert!(succeeds || began.elapsed() >= LoginLimits::default().failure_delay);
        assert_eq!(client.reply().await.is_some(), succeeds);
    }
    node.stop().await;
}

#[tokio::test]
async fn requests_out_of_turn_close_the_connection() {
    let (node, address) = secured_as(Setup::default()).await;
    assert!(!is_served(&mut connected(&node, address).await).await, "before the handshake");

    let mut client = connected(&node, address).await;
    assert_eq!(client.call(1, &handshake("PLAIN")).await.error_code, 0);
    assert!(!is_served(&mut client).await, "before the token");

    let mut client = connected(&node, address).await;
    let response = client.call(1, &handshake("GSSAPI")).await;
    assert_eq!((response.error_code, response.mechanisms.len()), (Code::UnsupportedSaslMechanism.code(), 3));
    assert_eq!(client.reply().await, None, "a mechanism that is not enabled");

    let mut client = connected(&node, address).await;
    assert_eq!(log_in(&mut client, "PLAIN", b"\0ann\0a").await.error_code, 0);
    assert_eq!(client.call(2, &token(b"\0ann\0a")).await.error_code, Code::SaslAuthenticationFailed.code());
    assert_eq!(client.reply().await, None, "a token without a new handshake");
    node.stop().await;
}

#[tokio::test]
async fn a_listener_without_sasl_rejects_logins_and_keeps_the_connection() {
    let node = Node::start().await;
    let mut client = node.client();
    let response = client.call(0, &handshake("PLAIN")).await;
    assert_eq!((response.error_code, response.mechanisms.len()), (Code::IllegalSaslState.code(), 0));
    assert_eq!(client.call(2, &token(b"\0ann\0a")).await.error_code, Code::SaslAuthenticationFailed.code());
    assert!(is_served(&mut client).await);
    node.stop().await;
}
