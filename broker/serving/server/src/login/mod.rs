//! The login of a connection.
//!
//! ```text
//!   connection ── owns ──> Login ──> LoginState: decides
//!                            ├─────> metrics, audit log
//!                            └─────> Peer: what the handlers of later requests see
//! ```
//!
//! On a SASL listener, a client logs in with its first requests, and again before its session expires (KIP-368). If a user is deleted
//! or the password changes, the broker closes that user's connections at their next request.

mod credentials;
mod directory;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::blocking;
use aquifer_sasl::{
    Identity, Mechanism, PlainUsers, Principal, Proof, SaslError, ScramMechanism, ScramServer,
};
use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use tokio::time::Instant;
use tracing::info;

use self::credentials::StoredCredentials;
use self::directory::Origin;
use self::state::{CredentialStatus, EnabledMechanism, Environment, LoginState};
use crate::audit::refused_login;
use crate::config::LoginLimits;
use crate::context::Context;
use crate::frame::BeforeLogin;
use crate::peer::Peer;

pub(crate) use self::state::{Framing, HandshakeError, SessionError, TokenReply};

/// Upper bound of `sasl.server.max.receive.size`.
const MAX_LOGIN_BYTES: usize = 512 << 10;

/// The first byte of an initial GSS-API token (RFC 2743, section 3.1). No request starts with it, because no API key is that large.
const GSS_TOKEN_TAG: u8 = 0x60;

/// The SASL configuration of a listener.
#[derive(Clone, Debug, Default)]
pub struct Sasl {
    /// Names of the enabled mechanisms.
    pub mechanisms: Vec<String>,
    /// The PLAIN mechanism with its users.
    pub plain: Arc<PlainUsers>,
    /// The PLAIN users of all listeners of the node.
    pub plain_of_node: Vec<Arc<PlainUsers>>,
    /// Whether PLAIN also accepts the directory's users.
    pub has_directory_logins: bool,
    /// Mechanisms other than PLAIN and SCRAM, by name.
    pub others: BTreeMap<String, Arc<dyn Mechanism>>,
    /// The maximum session lifetime of each mechanism that has one.
    pub max_sessions: BTreeMap<String, Duration>,
    /// Limits on login attempts.
    pub limits: LoginLimits,
}

impl Sasl {
    fn mechanism(&self, context: &Arc<Context>, name: &str) -> Option<EnabledMechanism> {
        let name = self.mechanisms.iter().find(|enabled| *enabled == name)?.clone();
        let implementation: Arc<dyn Mechanism> = match ScramMechanism::named(&name) {
            Some(scram) => Arc::new(ScramServer::new(scram, StoredCredentials(context.clone()))),
            None if name == "PLAIN" => self.plain.clone(),
            None => self.others.get(&name)?.clone(),
        };
        Some(EnabledMechanism { max_session: self.max_sessions.get(&name).copied(), name, implementation })
    }
}

/// Drives the [`LoginState`] of one connection, and reports its outcomes to the metrics and the audit log.
pub(crate) struct Login {
    context: Arc<Context>,
    sasl: Option<Arc<Sasl>>,
    state: LoginState,
    peer: Arc<Peer>,
    /// The last user name that the client sent, unverified. Failures are logged with it.
    claimed_user: String,
}

impl Login {
    /// For a new connection. `sasl` is `None` if the listener has no SASL.
    pub(crate) fn new(context: Arc<Context>, sasl: Option<Arc<Sasl>>, peer: Peer) -> Self {
        let state = if sasl.is_some() { LoginState::AwaitingHandshake } else { LoginState::NotRequired };
        Self { context, sasl, state, peer: Arc::new(peer), claimed_user: String::new() }
    }

    /// The client, for the next request.
    pub(crate) fn peer(&self) -> &Arc<Peer> {
        &self.peer
    }

    /// Names of the enabled mechanisms.
    pub(crate) fn mechanisms(&self) -> &[String] {
        self.sasl.as_ref().map_or(&[], |sasl| &sasl.mechanisms)
    }

    /// The stricter limits on frames that apply until the first login succeeds.
    pub(crate) fn frame_limits(&self) -> Option<BeforeLogin> {
        let sasl = self.sasl.as_ref().filter(|_| !self.peer.is_known())?;
        Some(BeforeLogin {
            memory: self.context.login_memory.clone(),
            max_bytes: sasl.limits.max_request_bytes.min(MAX_LOGIN_BYTES),
            address: self.peer.ip,
        })
    }

    /// Whether the next frame is a token without a request header.
    pub(crate) fn expects_raw_token(&self) -> bool {
        self.state.expects_raw_token()
    }

    /// The mechanism of the connection's session.
    pub(crate) fn session_mechanism(&self) -> Option<&str> {
        self.state.session_mechanism()
    }

    /// Whether the login has failed, so that the connection must close after the current response.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, LoginState::Failed)
    }

    /// How long the response to a failed login is delayed.
    pub(crate) fn failure_delay(&self) -> Duration {
        self.sasl.as_ref().map_or(Duration::ZERO, |sasl| sasl.limits.failure_delay)
    }

    /// Decides whether a request with this API key may be handled.
    pub(crate) fn check_request(&mut self, key: i16) -> Result<(), SessionError> {
        self.state.on_request(key, &*self.context)?;
        check_account(&self.context, &self.peer)
    }

    /// Completes the login of a client that its certificate identifies. Does nothing for other clients.
    pub(crate) async fn accept_certificate(&mut self) -> Result<(), SaslError> {
        let principal = self.peer.principal().clone();
        if principal == Principal::anonymous() {
            return Ok(());
        }
        principal.name().clone_into(&mut self.claimed_user);
        let member = directory::with_groups(&self.context, principal, Origin::External).await;
        self.peer = Arc::new(self.peer.with_groups(member.inspect_err(|error| self.report(error))?));
        self.audit_login("certificate");
        Ok(())
    }

    /// Starts an exchange with the mechanism that the client names.
    pub(crate) fn handshake(&mut self, name: &str, framing: Framing) -> Result<(), HandshakeError> {
        let chosen = self.sasl.as_ref().and_then(|sasl| sasl.mechanism(&self.context, name));
        let result = self.state.on_handshake(chosen, framing);
        if result == Err(HandshakeError::NotEnabled) {
            self.audit_failure("", format!("the SASL mechanism '{name}' is not enabled"));
        }
        result
    }

    /// Starts a GSSAPI exchange if `frame` is a Kerberos token that no handshake precedes, as clients of Kafka 0.9 send it.
    ///
    /// # Errors
    /// The frame is such a token, but the listener does not accept it.
    pub(crate) fn detect_missing_handshake(&mut self, frame: &[u8]) -> Result<(), SessionError> {
        if !matches!(self.state, LoginState::AwaitingHandshake) || frame.first() != Some(&GSS_TOKEN_TAG) {
            return Ok(());
        }
        if !self.context.config.legacy_protocol {
            return Err(SessionError::HandshakeRequired);
        }
        self.handshake("GSSAPI", Framing::Raw).map_err(|_| SessionError::KerberosNotEnabled)
    }

    /// Processes the client's next token. If the future is dropped or the mechanism panics, the login has failed.
    pub(crate) async fn authenticate(&mut self, token: Bytes) -> Result<TokenReply, SaslError> {
        let mut state = std::mem::replace(&mut self.state, LoginState::Failed);
        let context = self.context.clone();
        let is_from_directory = self.authenticate_with_directory(&mut state, &token).await;
        if let Some(preparation) = state.prepare(&token) {
            preparation.await;
        }
        // Some mechanisms read files or compute for milliseconds, which must not delay other connections.
        let permit = self.context.logins.acquire().await;
        let stepped = blocking(move || {
            let claimed_user = state.claimed_user(&token);
            let result = state.on_token(&token, &*context);
            (state, claimed_user, result)
        });
        let stepped = stepped.await;
        drop(permit);
        let (state, claimed_user, result) =
            stepped.map_err(|error| SaslError::Unavailable(error.to_string()))?;
        if let Some(claimed_user) = claimed_user {
            self.claimed_user = claimed_user;
        }
        let reply = result.inspect_err(|error| self.report(error));
        if let (Some(identity), Some(mechanism)) =
            (state.identity().cloned(), state.session_mechanism().map(str::to_owned))
        {
            self.accept(identity, &mechanism, is_from_directory)
                .await
                .inspect_err(|error| self.report(error))?;
        }
        self.state = state;
        reply
    }

    /// Lets the directory decide about a PLAIN token whose user the listener does not list. Returns whether it did.
    async fn authenticate_with_directory(&mut self, state: &mut LoginState, token: &[u8]) -> bool {
        let sasl = self.sasl.as_ref().filter(|sasl| sasl.has_directory_logins && state.expects_plain_token());
        let Some((sasl, directory)) = sasl.zip(self.context.services.directory.as_ref()) else {
            return false;
        };
        let Some(credentials) = sasl.plain.foreign_credentials(token) else { return false };
        self.claimed_user = state.claimed_user(token).unwrap_or_default();
        state.settle(directory::log_in(&self.context, directory, sasl, credentials).await);
        true
    }

    /// Gives later requests the identity that a mechanism has established.
    async fn accept(
        &mut self,
        identity: Identity,
        mechanism: &str,
        is_from_directory: bool,
    ) -> Result<(), SaslError> {
        let origin = match identity.proof {
            _ if is_from_directory => Origin::Directory,
            Proof::Scram(..) => Origin::Local,
            Proof::Token(_) => Origin::Token,
            _ if mechanism == "PLAIN" => Origin::Local,
            _ => Origin::External,
        };
        let principal = directory::with_groups(&self.context, identity.principal.clone(), origin).await?;
        let (is_first, identity) = (!self.peer.is_known(), Identity { principal, ..identity });
        self.peer = Arc::new(self.peer.logged_in(&identity));
        if is_first {
            self.context.metrics.logins.add(1);
            match &identity.proof {
                Proof::Token(id) => self.audit_login(&format!("delegation token {id}")),
                _ => self.audit_login(mechanism),
            }
        }
        Ok(())
    }

    fn audit_login(&self, method: &str) {
        self.context.services.audit.record_login(|| self.peer.actor(""), method);
    }

    fn report(&self, error: &SaslError) {
        let (peer, user, reason) = (&self.peer, &self.claimed_user, &error.reason());
        self.audit_failure(user, reason.clone());
        // This is no verdict on the client. The connection closes, and that is logged.
        if matches!(error, SaslError::Unavailable(_)) {
            return;
        }
        self.context.metrics.failed_logins.add(1);
        let key = (peer.ip, ApiKey::SaslAuthenticate as i16, -1);
        if let Some(times) = self.context.log_limiter.note(key, Instant::now()) {
            info!(peer = %peer.ip, listener = %peer.listener, ?user, times, "a login was refused: {reason}");
        }
    }

    fn audit_failure(&self, user: &str, reason: String) {
        refused_login(&self.context.services.audit, self.peer.ip, &self.peer.listener, user, reason);
    }
}

/// For a request that has waited: fails if the client's credential was revoked meanwhile. An expired session is no error here, because
/// the client can re-authenticate only after the response.
pub(crate) fn check_not_revoked(context: &Context, peer: &Peer) -> Result<(), SessionError> {
    match peer.proof().map(|proof| context.credential_status(peer.principal(), proof)) {
        Some(CredentialStatus::Revoked) => Err(SessionError::Revoked),
        _ => check_account(context, peer),
    }
}

/// Fails if the directory rules out the client's user.
fn check_account(context: &Context, peer: &Peer) -> Result<(), SessionError> {
    let Some(refusal) = peer.principal().refusal() else { return Ok(()) };
    refused_login(
        &context.services.audit,
        peer.ip,
        &peer.listener,
        peer.principal().name(),
        refusal.to_string(),
    );
    Err(SessionError::Refused(refusal))
}
