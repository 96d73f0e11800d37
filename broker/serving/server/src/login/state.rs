//! The state machine of a connection's SASL login. It has no I/O of its own: time and stored credentials come from an [`Environment`].
//!
//! ```text
//!                       handshake                   last token                  handshake
//!   AwaitingHandshake ───────────> Authenticating ────────────> Authenticated ───────────> Reauthenticating
//!                                                                     ^                           │
//!                                                                     └─────── last token ────────┘
//! ```
//!
//! A handshake during an exchange restarts the exchange. A mechanism that is not enabled, a token without a handshake and a rejected
//! token lead to `Failed`. Nothing leads out of `Failed` or `NotRequired`.

use std::sync::Arc;
use std::time::Duration;

use aquifer_sasl::{
    Identity, Mechanism, Negotiation, Preparation, Principal, Proof, Refusal, SaslError, Step,
};
use aquifer_types::LogIndex;
use kafka_protocol::messages::ApiKey;

/// The APIs that a client may use without a valid session.
const LOGIN_APIS: [i16; 3] =
    [ApiKey::ApiVersions as i16, ApiKey::SaslHandshake as i16, ApiKey::SaslAuthenticate as i16];

/// Characters of a claimed user name that are logged.
pub(super) const MAX_LOGGED_NAME: usize = 100;

/// The login state of one connection.
pub(super) enum LoginState {
    /// The listener has no SASL.
    NotRequired,
    /// The client has not chosen a mechanism yet.
    AwaitingHandshake,
    /// The first login is in progress.
    Authenticating(Exchange),
    /// The client has a session, which may have expired or been revoked since.
    Authenticated(Session),
    /// The client renews its session (KIP-368). Until that succeeds, the old session applies to other requests.
    Reauthenticating(Session, Exchange),
    /// The connection closes after the response that reports the failure.
    Failed,
}

/// An exchange of tokens in progress.
pub(super) struct Exchange {
    mechanism: EnabledMechanism,
    framing: Framing,
    negotiation: Box<dyn Negotiation>,
}

/// The result of a successful login.
pub(super) struct Session {
    mechanism: String,
    identity: Identity,
    /// When the client must have re-authenticated, in milliseconds since 1970.
    expires_ms: Option<i64>,
    /// The version of the stored credentials in which the session's credential was last found.
    verified: LogIndex,
}

/// A mechanism that the listener offers.
pub(super) struct EnabledMechanism {
    pub(super) name: String,
    pub(super) implementation: Arc<dyn Mechanism>,
    /// `connections.max.reauth.ms`.
    pub(super) max_session: Option<Duration>,
}

/// How the client sends its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// In SaslAuthenticate requests.
    Requests,
    /// As frames without a request header, after SaslHandshake version 0 or without a handshake.
    Raw,
}

/// The server's answer to an accepted token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TokenReply {
    pub(crate) token: Vec<u8>,
    /// The lifetime of the new session; zero if it is unlimited, or if the exchange continues.
    pub(crate) lifetime: Duration,
}

/// Why a handshake is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeError {
    /// The listener has no SASL, or the login has already failed.
    IllegalState,
    /// The listener does not offer the mechanism.
    NotEnabled,
}

/// Why a request closes its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionError {
    #[error(
        "the client sent a request before authenticating; this listener requires SASL, check the client's security.protocol"
    )]
    NotAuthenticated,
    #[error(
        "the client's SASL session expired (connections.max.reauth.ms, or the expiry of its token), and it did not re-authenticate"
    )]
    Expired,
    #[error("the password or the delegation token of the connection's user was changed or removed")]
    Revoked,
    #[error(
        "the client sent a Kerberos token without a SASL handshake, as clients of Kafka 0.9 do, and legacy.protocol.enable is false"
    )]
    HandshakeRequired,
    #[error(
        "the client sent a Kerberos token without a SASL handshake, but GSSAPI is not enabled on this listener"
    )]
    KerberosNotEnabled,
    #[error(transparent)]
    Refused(Refusal),
}

/// The clock and the stored credentials.
pub(super) trait Environment {
    /// Milliseconds since 1970.
    fn now_ms(&self) -> i64;

    /// Changes whenever the stored credentials do.
    fn credentials_version(&self) -> LogIndex;

    /// Looks up the credential of a session. The result is at least as recent as any version returned before.
    fn credential_status(&self, principal: &Principal, proof: &Proof) -> CredentialStatus;
}

/// The current status of the credential that a client logged in with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CredentialStatus {
    Valid,
    /// A delegation token with its current expiry time, which its owner can change.
    ValidUntil(i64),
    Revoked,
}

impl LoginState {
    /// Starts an exchange. `chosen` is `None` if the client names a mechanism that is not enabled.
    pub(super) fn on_handshake(
        &mut self,
        chosen: Option<EnabledMechanism>,
        framing: Framing,
    ) -> Result<(), HandshakeError> {
        let session = match std::mem::replace(self, Self::Failed) {
            unchanged @ (Self::NotRequired | Self::Failed) => {
                *self = unchanged;
                return Err(HandshakeError::IllegalState);
            }
            Self::AwaitingHandshake | Self::Authenticating(_) => None,
            Self::Authenticated(session) | Self::Reauthenticating(session, _) => Some(session),
        };
        let mechanism = chosen.ok_or(HandshakeError::NotEnabled)?;
        let negotiation: Box<dyn Negotiation> = match &session {
            Some(session) if session.mechanism != mechanism.name => {
                Box::new(ChangedMechanism { old: session.mechanism.clone(), new: mechanism.name.clone() })
            }
            _ => mechanism.implementation.clone().begin(),
        };
        *self = Self::exchanging(session, Exchange { mechanism, framing, negotiation });
        Ok(())
    }

    /// The wait that the mechanism needs before it can process this token.
    pub(super) fn prepare(&mut self, token: &[u8]) -> Option<Preparation> {
        let (Self::Authenticating(exchange) | Self::Reauthenticating(_, exchange)) = self else {
            return None;
        };
        exchange.negotiation.prepare(token)
    }

    /// Processes the client's next token. May block.
    pub(super) fn on_token(
        &mut self,
        token: &[u8],
        environment: &impl Environment,
    ) -> Result<TokenReply, SaslError> {
        // Every early return leaves the state `Failed`, unless it sets another one.
        let (previous, mut exchange) = match std::mem::replace(self, Self::Failed) {
            Self::NotRequired => {
                *self = Self::NotRequired;
                return Err(SaslError::Malformed("SASL is not enabled on this listener".to_owned()));
            }
            Self::AwaitingHandshake | Self::Authenticated(_) | Self::Failed => {
                let problem = "a SaslHandshake request must precede SaslAuthenticate";
                return Err(SaslError::Malformed(problem.to_owned()));
            }
            Self::Authenticating(exchange) => (None, exchange),
            Self::Reauthenticating(session, exchange) => (Some(session), exchange),
        };
        let (token, identity) = match exchange.negotiation.step(token)? {
            Step::Challenge(token) => {
                *self = Self::exchanging(previous, exchange);
                return Ok(TokenReply { token, lifetime: Duration::ZERO });
            }
            Step::Done { reply, identity } => (reply, identity),
        };
        if let Some(previous) = previous
            && previous.identity.principal != identity.principal
        {
            let (old, new) = (&previous.identity.principal, &identity.principal);
            return Err(SaslError::denied(format!(
                "Cannot change principals during re-authentication from {old}: {new}"
            )));
        }
        let (session, lifetime) = Session::start(exchange.mechanism, identity, environment.now_ms());
        *self = Self::Authenticated(session);
        Ok(TokenReply { token, lifetime: lifetime.unwrap_or_default() })
    }

    /// Decides whether a request with this API key may be handled.
    pub(super) fn on_request(
        &mut self,
        key: i16,
        environment: &impl Environment,
    ) -> Result<(), SessionError> {
        match self {
            Self::NotRequired => Ok(()),
            Self::Failed => Err(SessionError::NotAuthenticated),
            _ if LOGIN_APIS.contains(&key) => Ok(()),
            Self::AwaitingHandshake | Self::Authenticating(_) => Err(SessionError::NotAuthenticated),
            Self::Authenticated(session) | Self::Reauthenticating(session, _) => session.check(environment),
        }
    }

    /// Whether the next token is one of PLAIN.
    pub(super) fn expects_plain_token(&self) -> bool {
        let is_plain = |mechanism: &str| mechanism == "PLAIN";
        self.exchange().is_some_and(|it| is_plain(&it.mechanism.name))
            && self.session_mechanism().is_none_or(is_plain)
    }

    /// Makes the next token end the exchange with a result that was determined elsewhere.
    pub(super) fn settle(&mut self, result: Result<Identity, SaslError>) {
        if let Self::Authenticating(exchange) | Self::Reauthenticating(_, exchange) = self {
            exchange.negotiation = Box::new(Settled(result));
        }
    }

    /// The identity of a completed login.
    pub(super) fn identity(&self) -> Option<&Identity> {
        let Self::Authenticated(session) = self else { return None };
        Some(&session.identity)
    }

    /// The mechanism of the connection's session.
    pub(super) fn session_mechanism(&self) -> Option<&str> {
        let (Self::Authenticated(session) | Self::Reauthenticating(session, _)) = self else { return None };
        Some(&session.mechanism)
    }

    /// Whether the next frame is a token without a request header.
    pub(super) fn expects_raw_token(&self) -> bool {
        self.exchange().is_some_and(|exchange| exchange.framing == Framing::Raw)
    }

    /// The unverified user name in the client's next token, shortened for logs.
    pub(super) fn claimed_user(&self, token: &[u8]) -> Option<String> {
        let name = self.exchange()?.negotiation.claimed_user(token)?;
        Some(name.chars().take(MAX_LOGGED_NAME).collect())
    }

    fn exchange(&self) -> Option<&Exchange> {
        let (Self::Authenticating(exchange) | Self::Reauthenticating(_, exchange)) = self else {
            return None;
        };
        Some(exchange)
    }

    fn exchanging(session: Option<Session>, exchange: Exchange) -> Self {
        match session {
            Some(session) => Self::Reauthenticating(session, exchange),
            None => Self::Authenticating(exchange),
        }
    }
}

impl Session {
    /// Returns a new session and its lifetime, which both the mechanism's limit and the credential's expiry bound.
    fn start(mechanism: EnabledMechanism, identity: Identity, now_ms: i64) -> (Self, Option<Duration>) {
        let left_ms = identity.until_ms.map(|until_ms| u64::try_from(until_ms - now_ms).unwrap_or(0));
        let lifetime = mechanism.max_session.into_iter().chain(left_ms.map(Duration::from_millis)).min();
        let expires_ms = lifetime
            .map(|lifetime| now_ms.saturating_add(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)));
        // The credential may have changed during the exchange, so the first request looks it up again.
        (Self { mechanism: mechanism.name, identity, expires_ms, verified: LogIndex(0) }, lifetime)
    }

    fn check(&mut self, environment: &impl Environment) -> Result<(), SessionError> {
        // The credential comes first, because the lookup can bring the expiry forward.
        let version = environment.credentials_version();
        if version != self.verified {
            match environment.credential_status(&self.identity.principal, &self.identity.proof) {
                CredentialStatus::Revoked => return Err(SessionError::Revoked),
                CredentialStatus::ValidUntil(until_ms) => {
                    self.expires_ms = Some(self.expires_ms.map_or(until_ms, |old_ms| old_ms.min(until_ms)));
                }
                CredentialStatus::Valid => {}
            }
            self.verified = version;
        }
        match self.expires_ms {
            Some(expires_ms) if environment.now_ms() > expires_ms => Err(SessionError::Expired),
            _ => Ok(()),
        }
    }
}

/// See [`LoginState::settle`].
struct Settled(Result<Identity, SaslError>);

impl Negotiation for Settled {
    fn step(&mut self, _: &[u8]) -> Result<Step, SaslError> {
        self.0.clone().map(|identity| Step::Done { reply: Vec::new(), identity })
    }
}

/// Re-authentication with another mechanism. As in Kafka, the handshake succeeds and the first token fails.
struct ChangedMechanism {
    old: String,
    new: String,
}

impl Negotiation for ChangedMechanism {
    fn step(&mut self, _: &[u8]) -> Result<Step, SaslError> {
        let Self { old, new } = self;
        Err(SaslError::denied(format!(
            "SASL mechanism '{new}' requested by client is not supported for re-authentication of mechanism '{old}'"
        )))
    }
}
