//! SASL logins, re-authentication, and delegation tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{AllowAll, Authorizer, Operation, Resource};
use aquifer_options::Secret;
use aquifer_runtime::OnEnd;
use aquifer_sasl::{
    Identity, Mechanism, Negotiation, PlainUsers, Principal, Proof, SaslError, Step, parse_jaas,
};
use aquifer_server::{Listener, LoginLimits, Sasl, ServerConfig, TokenOptions};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::*;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use crate::client::{Client, batch, fetch, text};
use crate::node::{NODE, NOW_MS, Node, Setup};
use crate::rights::Rights;

/// Authenticates every client as ann: for a minute or, if the client sends a delegation token's id, while that token exists.
/// A client that sends `Group:` and a name has that group.
#[derive(Debug)]
struct Anyone;

impl Mechanism for Anyone {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(Self)
    }
}

impl Negotiation for Anyone {
    fn step(&mut self, shown: &[u8]) -> Result<Step, SaslError> {
        let shown = std::str::from_utf8(shown).unwrap_or_default();
        let group = shown.strip_prefix("Group:").map(str::to_owned);
        let proof = if shown.is_empty() || group.is_some() {
            Proof::External
        } else {
            Proof::Token(shown.to_owned())
        };
        let (principal, until_ms) =
            (Principal::user("ann").claiming(group.into_iter().collect()), Some(NOW_MS + 60_000));
        Ok(Step::Done { reply: Vec::new(), identity: Identity { principal, until_ms, proof } })
    }
}

/// A node with delegation tokens, and the address where its clients log in.
async fn secured() -> (Node, std::net::SocketAddr) {
    secured_by(Arc::new(AllowAll)).await
}

async fn secured_by(authorizer: Arc<dyn Authorizer>) -> (Node, std::net::SocketAddr) {
    let tokens = TokenOptions { secret: Some(Secret::new("key")), ..TokenOptions::default() };
    let config = ServerConfig { tokens, ..ServerConfig::new(NODE) };
    secured_as(Setup { config, authorizer, ..Setup::default() }).await
}

/// A node with a listener where ann, bob and eve log in by PLAIN.
pub(crate) async fn secured_as(setup: Setup) -> (Node, std::net::SocketAddr) {
    let node = Node::start_as(setup).await;
    let users =
        parse_jaas("PlainLoginModule required user_ann=a user_bob=b user_eve=e;").expect("well formed");
    let sasl = Sasl {
        mechanisms: ["PLAIN", "SCRAM-SHA-256", "ANYONE"].map(str::to_owned).into(),
        plain: Arc::new(PlainUsers::of(&users)),
        others: BTreeMap::from([("ANYONE".to_owned(), Arc::new(Anyone) as Arc<dyn Mechanism>)]),
        max_sessions: BTreeMap::from([("PLAIN".to_owned(), Duration::from_secs(50))]),
        limits: LoginLimits { max_request_bytes: 4096, ..LoginLimits::default() },
        ..Sasl::default()
    };
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    let (name, sasl) = ("SECURED".to_owned(), Some(Arc::new(sasl)));
    node.server.listen(Listener { name, socket, tls: None, sasl });
    (node, address)
}

pub(crate) async fn connected(node: &Node, address: std::net::SocketAddr) -> Client {
    let (ours, mut theirs) = tokio::io::duplex(1 << 16);
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let stopping = node.tasks.stopping().child_token();
    node.tasks.spawn("bridge", OnEnd::Continue, async move {
        // Either side may close the connection. The test detects that from the missing response.
        let _ = stopping.run_until_cancelled(copy_bidirectional(&mut theirs, &mut stream)).await;
        Ok::<(), std::convert::Infallible>(())
    });
    Client::new(ours)
}

pub(crate) async fn log_in(client: &mut Client, mechanism: &str, token: &[u8]) -> SaslAuthenticateResponse {
    let chosen = client.call(1, &SaslHandshakeRequest::default().with_mechanism(text(mechanism))).await;
    assert_eq!(chosen.error_code, 0);
    client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(token.to_vec().into())).await
}

fn message(response: &SaslAuthenticateResponse) -> &str {
    assert_eq!(response.error_code, Code::SaslAuthenticationFailed.code());
    response.error_message.as_deref().unwrap_or_default()
}

#[tokio::test]
async fn a_connection_keeps_its_mechanism_and_its_user() {
    let (node, address) = secured().await;
    let mut client = connected(&node, address).await;
    assert_eq!(log_in(&mut client, "PLAIN", b"\0ann\0a").await.error_code, 0);
    assert_eq!(log_in(&mut client, "PLAIN", b"\0ann\0a").await.error_code, 0, "again is allowed");
    let refused = log_in(&mut client, "ANYONE", b"").await;
    let said = "SASL mechanism 'ANYONE' requested by client is not supported for re-authentication of mechanism 'PLAIN'";
    assert_eq!(message(&refused), said);

    let mut client = connected(&node, address).await;
    assert_eq!(log_in(&mut client, "PLAIN", b"\0ann\0a").await.error_code, 0);
    let refused = log_in(&mut client, "PLAIN", b"\0bob\0b").await;
    assert!(message(&refused).starts_with("Cannot change principals during re-authentication"));
    node.stop().await;
}

#[tokio::test]
async fn the_session_lifetime_follows_the_expiry_of_the_credential() {
    let (node, address) = secured().await;
    let mut client = connected(&node, address).await;
    assert_eq!(log_in(&mut client, "ANYONE", b"").await.session_lifetime_ms, 60_000);
    node.stop().await;
}

#[tokio::test]
async fn a_mechanism_has_its_own_session_limit() {
    let (node, address) = secured().await;
    let mut client = connected(&node, address).await;
    assert_eq!(log_in(&mut client, "PLAIN", b"\0ann\0a").await.session_lifetime_ms, 50_000);
    node.stop().await;
}

#[tokio::test]
async fn a_login_request_above_the_configured_size_closes_the_connection() {
    let (node, address) = secured().await;
    let mut client = connected(&node, address).await;
    client.send(1, &SaslHandshakeRequest::default().with_mechanism(text(&"X".repeat(5000)))).await;
    assert_eq!(client.reply().await, None);
    node.stop().await;
}

#[tokio::test]
async fn tokens_belong_to_their_owner_and_renewers() {
    let (node, address) = secured().await;
    let mut clients = Vec::new();
    for (token, user) in [(&b"\0ann\0a"[..], "ann"), (b"\0bob\0b", "bob"), (b"\0eve\0e", "eve")] {
        let mut client = connected(&node, address).await;
        assert_eq!(log_in(&mut client, "PLAIN", token).await.error_code, 0, "{user}");
        clients.push(client);
    }
    let [ann, bob, eve] = &mut clients[..] else { unreachable!("there are three") };

    let renewer = |kind: &str| {
        CreatableRenewers::default().with_principal_type(text(kind)).with_principal_name(text("bob"))
    };
    let create = |kind| CreateDelegationTokenRequest::default().with_renewers(vec![renewer(kind)]);
    let wrong = ann.call(3, &create("Group")).await;
    assert_eq!(wrong.error_code, Code::InvalidPrincipalType.code());
    let made = ann.call(3, &create("User").with_max_lifetime_ms(3_600_000)).await;
    assert_eq!((made.error_code, &*made.principal_name, made.hmac.len()), (0, "ann", 64));
    assert_eq!((made.issue_timestamp_ms, made.max_timestamp_ms), (NOW_MS, NOW_MS + 3_600_000));
    assert_eq!(made.expiry_timestamp_ms, made.max_timestamp_ms, "no token outlives its longest time");

    let hmac = made.hmac.clone();
    let renew = |period_ms| {
        RenewDelegationTokenRequest::default().with_hmac(hmac.clone()).with_renew_period_ms(period_ms)
    };
    let renewed = bob.call(2, &renew(60_000)).await;
    assert_eq!((renewed.error_code, renewed.expiry_timestamp_ms), (0, NOW_MS + 60_000));
    assert_eq!(eve.call(2, &renew(-1)).await.error_code, Code::DelegationTokenOwnerMismatch.code());

    let described = bob.call(3, &DescribeDelegationTokenRequest::default().with_owners(None)).await;
    assert_eq!(described.tokens.len(), 1);
    assert_eq!((&described.tokens[0].token_id, &described.tokens[0].hmac), (&made.token_id, &made.hmac));
    let older = bob.call(1, &DescribeDelegationTokenRequest::default().with_owners(None)).await;
    assert_eq!(older.tokens[0].token_id, made.token_id);
    let nobodys = DescribeDelegationTokenRequest::default().with_owners(Some(Vec::new()));
    assert!(ann.call(3, &nobodys).await.tokens.is_empty());

    let expire =
        ExpireDelegationTokenRequest::default().with_hmac(hmac.clone()).with_expiry_time_period_ms(-1);
    assert_eq!(ann.call(2, &expire).await.error_code, 0);
    assert_eq!(ann.call(2, &expire).await.error_code, Code::DelegationTokenNotFound.code());
    assert!(node.metadata.image().security().tokens.is_empty());

    let unknown = node.client().call(3, &create("User")).await;
    assert_eq!(unknown.error_code, Code::DelegationTokenRequestNotAllowed.code(), "nobody knows who asks");
    node.stop().await;
}

#[tokio::test]
async fn a_waiting_fetch_gets_no_records_after_its_delegation_token_is_expired() {
    let (node, address) = secured().await;
    let mut admin = node.client();
    admin.create("t", 1).await;
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    let made = ann.call(3, &CreateDelegationTokenRequest::default()).await;
    let mut job = connected(&node, address).await;
    assert_eq!(log_in(&mut job, "ANYONE", made.token_id.as_bytes()).await.error_code, 0);
    let waiting = fetch(12, "t", Uuid::nil(), 0).with_max_wait_ms(60_000);
    job.send(12, &waiting).await;
    let expire = ExpireDelegationTokenRequest::default().with_hmac(made.hmac).with_expiry_time_period_ms(-1);
    assert_eq!(ann.call(2, &expire).await.error_code, 0);
    assert_eq!(admin.produce("t", batch(&["a"])).await.error_code, 0);
    assert_eq!(job.reply().await, None, "the connection ends");
    node.stop().await;
}

#[tokio::test]
async fn a_login_with_claimed_groups_lists_tokens_but_creates_none() {
    let (node, address) = secured().await;
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "ANYONE", b"Group:ops").await.error_code, 0);
    let refused = ann.call(3, &CreateDelegationTokenRequest::default()).await;
    assert_eq!(refused.error_code, Code::DelegationTokenRequestNotAllowed.code());
    let all = DescribeDelegationTokenRequest::default().with_owners(None);
    assert_eq!(ann.call(3, &all).await.error_code, 0);
    node.stop().await;
}

#[tokio::test]
async fn tokens_of_other_users_need_permissions() {
    let rights = Arc::new(Rights::default());
    let (node, address) = secured_by(rights.clone()).await;
    let mut ann = connected(&node, address).await;
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    let mut bob = connected(&node, address).await;
    assert_eq!(log_in(&mut bob, "PLAIN", b"\0bob\0b").await.error_code, 0);

    let for_eve = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text("eve")));
    let refused = ann.call(3, &for_eve).await;
    assert_eq!(refused.error_code, Code::DelegationTokenAuthorizationFailed.code());
    rights.set(&[(Operation::CreateTokens, Resource::User("User:eve"))]);
    let made = ann.call(3, &for_eve).await;
    assert_eq!(
        (made.error_code, &*made.principal_name, &*made.token_requester_principal_name),
        (0, "eve", "ann")
    );

    let all = DescribeDelegationTokenRequest::default().with_owners(None);
    assert!(bob.call(3, &all).await.tokens.is_empty(), "bob has nothing to do with it");
    for right in [
        (Operation::DescribeTokens, Resource::User("User:eve")),
        (Operation::Describe, Resource::DelegationToken(&made.token_id)),
    ] {
        rights.set(&[right]);
        assert_eq!(bob.call(3, &all).await.tokens.len(), 1, "{right:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn tokens_are_revoked_when_their_owner_or_requester_loses_the_last_credential() {
    use alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
    let (node, address) = secured().await;
    let upsertions = [1, 2].map(|mechanism| {
        ScramCredentialUpsertion::default()
            .with_name(text("ann"))
            .with_mechanism(mechanism)
            .with_iterations(4096)
            .with_salt(vec![1; 16].into())
            .with_salted_password(vec![2; 32].into())
    });
    let mut admin = node.client();
    let set =
        admin.call(0, &AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.into())).await;
    assert_eq!(set.results[0].error_code, 0);
    for (login, owner) in [(&b"\0ann\0a"[..], "ann"), (b"\0ann\0a", "eve"), (b"\0bob\0b", "bob")] {
        let mut client = connected(&node, address).await;
        assert_eq!(log_in(&mut client, "PLAIN", login).await.error_code, 0);
        let request = CreateDelegationTokenRequest::default()
            .with_owner_principal_type(Some(text("User")))
            .with_owner_principal_name(Some(text(owner)));
        assert_eq!(client.call(3, &request).await.error_code, 0);
    }
    // bob has no SCRAM credential, so deleting one fails and changes nothing.
    for (user, mechanism, left) in [("bob", 1, 3), ("ann", 1, 3), ("ann", 2, 1)] {
        let deletion = ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(mechanism);
        admin.call(0, &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])).await;
        assert_eq!(node.metadata.image().security().tokens.len(), left, "{user} {mechanism}");
    }
    assert!(node.metadata.image().security().tokens.values().all(|token| token.owner == "bob"));
    node.stop().await;
}

#[tokio::test]
async fn an_administrator_can_revoke_the_token_of_another_user_but_not_renew_it() {
    let (node, address) = secured_by(Arc::new(crate::acl_hosts::ByAddress)).await;
    let (mut ann, mut admin) = (connected(&node, address).await, connected(&node, address).await);
    assert_eq!(log_in(&mut ann, "PLAIN", b"\0ann\0a").await.error_code, 0);
    assert_eq!(log_in(&mut admin, "PLAIN", b"\0bob\0b").await.error_code, 0);
    let hmac = ann.call(3, &CreateDelegationTokenRequest::default()).await.hmac;
    let expire =
        |ms| ExpireDelegationTokenRequest::default().with_hmac(hmac.clone()).with_expiry_time_period_ms(ms);
    assert_eq!(admin.call(2, &expire(60_000)).await.error_code, Code::DelegationTokenOwnerMismatch.code());
    assert_eq!(admin.call(2, &expire(-1)).await.error_code, 0);
    assert!(node.metadata.image().security().tokens.is_empty());
    node.stop().await;
}
