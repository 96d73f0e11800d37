//! Transitions of the login state machine.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use aquifer_sasl::{Identity, Mechanism, Negotiation, Principal, Proof, SaslError, Step};
use aquifer_types::LogIndex;
use kafka_protocol::messages::ApiKey;

use super::state::{
    CredentialStatus, EnabledMechanism, Environment, Framing, HandshakeError, LoginState, MAX_LOGGED_NAME,
    SessionError, TokenReply,
};

const NOW_MS: i64 = 1_000_000;
const MAX_SESSION_MS: i64 = 60_000;
const FETCH: i16 = ApiKey::Fetch as i16;
const LOGIN_APIS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

/// A mechanism whose token dictates the outcome: `more`, `wrong`, `later`, `USER` or `USER@EXPIRY_MS`.
#[derive(Debug)]
struct Scripted;

impl Mechanism for Scripted {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(Self)
    }
}

impl Negotiation for Scripted {
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let (user, until_ms) = match std::str::from_utf8(token).expect("text") {
            "more" => return Ok(Step::Challenge(b"challenge".to_vec())),
            "wrong" => return Err(SaslError::InvalidCredentials),
            "later" => return Err(SaslError::Unavailable("no keys".to_owned())),
            text => text.split_once('@').map_or((text, None), |(user, until)| (user, until.parse().ok())),
        };
        let identity = Identity { principal: Principal::user(user), until_ms, proof: Proof::External };
        Ok(Step::Done { reply: b"done".to_vec(), identity })
    }

    fn claimed_user(&self, token: &[u8]) -> Option<String> {
        String::from_utf8(token.to_vec()).ok()
    }
}

/// A connection's state, with a clock and stored credentials that the test controls.
struct Connection {
    state: LoginState,
    cluster: Cluster,
}

struct Cluster {
    now_ms: i64,
    version: u64,
    status: CredentialStatus,
    lookups: Cell<usize>,
}

impl Environment for Cluster {
    fn now_ms(&self) -> i64 {
        self.now_ms
    }

    fn credentials_version(&self) -> LogIndex {
        LogIndex(self.version)
    }

    fn credential_status(&self, _: &Principal, _: &Proof) -> CredentialStatus {
        self.lookups.set(self.lookups.get() + 1);
        self.status
    }
}

const STATES: [&str; 6] =
    ["NotRequired", "AwaitingHandshake", "Authenticating", "Authenticated", "Reauthenticating", "Failed"];

impl Connection {
    /// A connection in one of the [`STATES`]. Its session, if any, is ann's with the mechanism `LIMITED`.
    fn at(state: &str) -> Self {
        let cluster =
            Cluster { now_ms: NOW_MS, version: 1, status: CredentialStatus::Valid, lookups: Cell::new(0) };
        let mut this = Self { state: LoginState::AwaitingHandshake, cluster };
        match state {
            "NotRequired" => this.state = LoginState::NotRequired,
            "Failed" => this.state = LoginState::Failed,
            "AwaitingHandshake" => {}
            "Authenticating" => this.handshake("LIMITED").expect("enabled"),
            _ => drop(this.log_in("LIMITED", "ann").expect("accepted")),
        }
        if state == "Reauthenticating" {
            this.handshake("LIMITED").expect("enabled");
        }
        assert_eq!(this.name(), state);
        this
    }

    fn name(&self) -> &'static str {
        match self.state {
            LoginState::NotRequired => "NotRequired",
            LoginState::AwaitingHandshake => "AwaitingHandshake",
            LoginState::Authenticating(_) => "Authenticating",
            LoginState::Authenticated(_) => "Authenticated",
            LoginState::Reauthenticating(..) => "Reauthenticating",
            LoginState::Failed => "Failed",
        }
    }

    fn handshake(&mut self, mechanism: &str) -> Result<(), HandshakeError> {
        self.state.on_handshake(enabled(mechanism), Framing::Requests)
    }

    fn token(&mut self, token: &str) -> Result<TokenReply, SaslError> {
        self.state.on_token(token.as_bytes(), &self.cluster)
    }

    fn log_in(&mut self, mechanism: &str, token: &str) -> Result<TokenReply, SaslError> {
        self.handshake(mechanism).expect("enabled");
        self.token(token)
    }

    fn request(&mut self, key: i16) -> Result<(), SessionError> {
        self.state.on_request(key, &self.cluster)
    }

    fn change_credential(&mut self, status: CredentialStatus) {
        self.cluster.version += 1;
        self.cluster.status = status;
    }
}

fn enabled(name: &str) -> Option<EnabledMechanism> {
    let max_session = match name {
        "LIMITED" => Some(Duration::from_millis(MAX_SESSION_MS.unsigned_abs())),
        "UNLIMITED" => None,
        _ => return None,
    };
    Some(EnabledMechanism { name: name.to_owned(), implementation: Arc::new(Scripted), max_session })
}

#[test]
fn a_handshake_starts_an_exchange_only_with_an_enabled_mechanism() {
    use HandshakeError::{IllegalState, NotEnabled};
    for (from, with_enabled, with_unknown) in [
        ("NotRequired", (Err(IllegalState), "NotRequired"), (Err(IllegalState), "NotRequired")),
        ("AwaitingHandshake", (Ok(()), "Authenticating"), (Err(NotEnabled), "Failed")),
        ("Authenticating", (Ok(()), "Authenticating"), (Err(NotEnabled), "Failed")),
        ("Authenticated", (Ok(()), "Reauthenticating"), (Err(NotEnabled), "Failed")),
        ("Reauthenticating", (Ok(()), "Reauthenticating"), (Err(NotEnabled), "Failed")),
        ("Failed", (Err(IllegalState), "Failed"), (Err(IllegalState), "Failed")),
    ] {
        for (mechanism, expected) in [("LIMITED", with_enabled), ("UNKNOWN", with_unknown)] {
            let mut connection = Connection::at(from);
            assert_eq!((connection.handshake(mechanism), connection.name()), expected, "{from}, {mechanism}");
        }
    }
}

#[test]
fn a_token_continues_completes_or_fails_an_exchange() {
    for from in ["Authenticating", "Reauthenticating"] {
        for (token, accepted, to) in [
            ("more", true, from),
            ("ann", true, "Authenticated"),
            ("wrong", false, "Failed"),
            ("later", false, "Failed"),
        ] {
            let mut connection = Connection::at(from);
            assert_eq!(
                (connection.token(token).is_ok(), connection.name()),
                (accepted, to),
                "{from}, {token}"
            );
            assert_eq!(connection.state.identity().is_some(), to == "Authenticated");
        }
    }
    let challenge = TokenReply { token: b"challenge".to_vec(), lifetime: Duration::ZERO };
    assert_eq!(Connection::at("Authenticating").token("more"), Ok(challenge));
}

#[test]
fn a_token_outside_an_exchange_is_illegal() {
    for (from, to) in [
        ("NotRequired", "NotRequired"),
        ("AwaitingHandshake", "Failed"),
        ("Authenticated", "Failed"),
        ("Failed", "Failed"),
    ] {
        let mut connection = Connection::at(from);
        assert!(matches!(connection.token("ann"), Err(SaslError::Malformed(_))), "{from}");
        assert_eq!(connection.name(), to);
    }
}

#[test]
fn without_a_session_only_the_login_apis_are_allowed() {
    for state in STATES {
        let has_access = ["NotRequired", "Authenticated", "Reauthenticating"].contains(&state);
        let mut connection = Connection::at(state);
        for key in -1..200 {
            let is_login = LOGIN_APIS.iter().any(|api| *api as i16 == key);
            let allowed = has_access || (is_login && state != "Failed");
            let expected = if allowed { Ok(()) } else { Err(SessionError::NotAuthenticated) };
            assert_eq!((connection.request(key), connection.name()), (expected, state), "API key {key}");
        }
    }
}

#[test]
fn the_mechanism_can_change_before_the_first_login_but_not_after() {
    let mut connection = Connection::at("Authenticating");
    connection.log_in("UNLIMITED", "ann").expect("the first login");
    assert_eq!(connection.state.session_mechanism(), Some("UNLIMITED"));
    // A repeated handshake must not make the session forget its mechanism.
    connection.handshake("LIMITED").expect("the handshake succeeds, as in Kafka");
    let error = connection.log_in("LIMITED", "ann").expect_err("another mechanism").to_string();
    assert!(error.contains("'LIMITED' requested") && error.ends_with("of mechanism 'UNLIMITED'"), "{error}");
    assert_eq!(connection.name(), "Failed");
}

#[test]
fn the_principal_cannot_change() {
    let mut connection = Connection::at("Reauthenticating");
    connection.token("more").expect("a challenge");
    let error = connection.log_in("LIMITED", "bob").expect_err("another user").to_string();
    assert_eq!(error, "Cannot change principals during re-authentication from User:ann: User:bob");
    assert_eq!(connection.name(), "Failed");
}

#[test]
fn a_session_lasts_until_the_mechanisms_limit_or_the_credentials_expiry() {
    for (mechanism, expiry_in_ms, lifetime_ms) in [
        ("LIMITED", None, MAX_SESSION_MS),
        ("LIMITED", Some(10), 10),
        ("LIMITED", Some(MAX_SESSION_MS + 1), MAX_SESSION_MS),
        ("UNLIMITED", Some(10), 10),
        ("UNLIMITED", Some(-10), 0),
    ] {
        let mut connection = Connection::at("AwaitingHandshake");
        let token = expiry_in_ms.map_or("ann".to_owned(), |ms: i64| format!("ann@{}", NOW_MS + ms));
        let reply = connection.log_in(mechanism, &token).expect("accepted");
        assert_eq!(reply.lifetime, Duration::from_millis(lifetime_ms.unsigned_abs()), "{mechanism}, {token}");
        connection.cluster.now_ms += lifetime_ms;
        assert_eq!(connection.request(FETCH), Ok(()));
        connection.cluster.now_ms += 1;
        assert_eq!(connection.request(FETCH), Err(SessionError::Expired));
    }
    let mut connection = Connection::at("AwaitingHandshake");
    assert_eq!(connection.log_in("UNLIMITED", "ann").expect("accepted").lifetime, Duration::ZERO);
    connection.cluster.now_ms = i64::MAX;
    assert_eq!(connection.request(FETCH), Ok(()));
}

#[test]
fn only_a_completed_reauthentication_renews_an_expired_session() {
    let mut connection = Connection::at("Authenticated");
    connection.cluster.now_ms += MAX_SESSION_MS + 1;
    assert!(LOGIN_APIS.iter().all(|api| connection.request(*api as i16).is_ok()));
    connection.log_in("LIMITED", "more").expect("a challenge");
    assert_eq!(connection.request(FETCH), Err(SessionError::Expired));
    connection.token("ann").expect("accepted");
    assert_eq!(connection.request(FETCH), Ok(()));
}

#[test]
fn a_revoked_credential_ends_the_session_at_the_next_request() {
    for state in ["Authenticated", "Reauthenticating"] {
        let mut connection = Connection::at(state);
        assert_eq!((connection.request(FETCH), connection.request(FETCH)), (Ok(()), Ok(())));
        assert_eq!(connection.cluster.lookups.get(), 1, "one lookup for each change of the credentials");
        connection.change_credential(CredentialStatus::Revoked);
        assert_eq!(connection.request(FETCH), Err(SessionError::Revoked));
        connection.cluster.now_ms += MAX_SESSION_MS + 1;
        assert_eq!(connection.request(FETCH), Err(SessionError::Revoked), "it takes precedence over expiry");
    }
}

#[test]
fn a_credential_that_is_revoked_during_the_exchange_gives_no_access() {
    for state in ["Authenticating", "Reauthenticating"] {
        let mut connection = Connection::at(state);
        connection.change_credential(CredentialStatus::Revoked);
        connection.token("ann").expect("the mechanism read the credential before");
        assert_eq!(connection.request(FETCH), Err(SessionError::Revoked));
    }
}

#[test]
fn a_changed_token_expiry_shortens_the_session_but_never_extends_it() {
    let mut connection = Connection::at("Authenticated");
    for until_ms in [NOW_MS + 10, NOW_MS + 20] {
        connection.change_credential(CredentialStatus::ValidUntil(until_ms));
        assert_eq!(connection.request(FETCH), Ok(()));
    }
    connection.cluster.now_ms += 11;
    assert_eq!(connection.request(FETCH), Err(SessionError::Expired));
}

#[test]
fn raw_tokens_are_expected_from_a_version_0_handshake_to_the_end_of_its_exchange() {
    assert!(STATES.iter().all(|state| !Connection::at(state).state.expects_raw_token()));
    for from in ["AwaitingHandshake", "Authenticated"] {
        for last in ["ann", "wrong"] {
            let mut connection = Connection::at(from);
            connection.state.on_handshake(enabled("LIMITED"), Framing::Raw).expect("enabled");
            connection.token("more").expect("a challenge");
            assert!(connection.state.expects_raw_token());
            assert_eq!(connection.token(last).is_ok(), last == "ann");
            assert!(!connection.state.expects_raw_token(), "{from}, {last}");
        }
    }
}

#[test]
fn the_claimed_user_is_shortened_and_read_only_during_an_exchange() {
    let long = "a".repeat(10_000);
    let claimed = |state| Connection::at(state).state.claimed_user(long.as_bytes());
    assert_eq!(claimed("Authenticating").map(|name| name.len()), Some(MAX_LOGGED_NAME));
    assert_eq!((claimed("AwaitingHandshake"), claimed("Authenticated")), (None, None));
}
