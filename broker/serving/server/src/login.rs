//! Who is at the other end of a connection, and whether it may ask for anything yet.
//!
//! ```text
//!   a certificate ─────────────────────────────┐
//!   SaslHandshake, SaslAuthenticate … ─────────┼──> Peer with its Principal ──> all other requests
//!   neither is asked for: ANONYMOUS ───────────┘
//! ```
//!
//! With SASL a connection logs in by its first requests, and again before its login ends (KIP-368). A user whose password is changed or
//! taken away is let go with the next request.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_image::Image;
use aquifer_sasl::{
    Credentials, Identity, Login, Mechanism, PlainUsers, Principal, Proven, SaslError, ScramCredential,
    ScramMechanism, Step, TokenLogin,
};
use aquifer_types::LogIndex;
use parking_lot::{Mutex, MutexGuard};

use crate::config::LoginLimits;
use crate::handlers::api_versions;
use crate::handlers::sasl::{AUTHENTICATE, HANDSHAKE};
use crate::server::Context;

/// Largest request of somebody who is not logged in.
pub(crate) const MAX_LOGIN_BYTES: usize = 512 << 10;

/// How the clients of a listener log in.
#[derive(Clone, Debug, Default)]
pub struct Sasl {
    /// Names of the mechanisms that clients may choose.
    pub mechanisms: Vec<String>,
    /// Users of PLAIN.
    pub plain: Arc<PlainUsers>,
    /// Mechanisms other than PLAIN and SCRAM, by name.
    pub others: BTreeMap<String, Arc<dyn Mechanism>>,
    /// After how long a client must log in again, for each mechanism that has a limit.
    pub max_sessions: BTreeMap<String, Duration>,
    /// Limits on attempts to log in.
    pub limits: LoginLimits,
}

impl Sasl {
    fn begin(&self, context: &Arc<Context>, name: &str) -> Login {
        if let Some(mechanism) = ScramMechanism::named(name) {
            let random = &context.services.random;
            let nonce = format!("{:016x}{:016x}", random.next_u64(), random.next_u64());
            let credentials = Arc::new(KeptCredentials(context.clone()));
            return Login::Scram { mechanism, credentials, nonce };
        }
        match self.others.get(name) {
            Some(mechanism) => Login::Other(mechanism.clone().begin()),
            None => Login::Plain(self.plain.clone()),
        }
    }
}

/// A connection of which nothing was read yet.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    /// Name of the listener that took it.
    pub(crate) listener: Arc<str>,
    /// Where it comes from.
    pub(crate) ip: IpAddr,
    /// Whom its certificate names, once the handshake is done.
    pub(crate) certified: Arc<OnceLock<Principal>>,
    /// Whether it begins with a TLS handshake.
    pub(crate) encrypted: bool,
    sasl: Option<Arc<Sasl>>,
    /// Whether it ever fetched.
    fetches: Arc<AtomicBool>,
}

impl Arrival {
    pub(crate) fn new(listener: Arc<str>, ip: IpAddr, sasl: Option<Arc<Sasl>>) -> Self {
        Self { listener, ip, certified: Arc::default(), encrypted: false, sasl, fetches: Arc::default() }
    }

    /// Whether a handshake or a login has to succeed before requests are served.
    pub(crate) fn must_authenticate(&self) -> bool {
        self.encrypted || self.sasl.is_some()
    }

    /// Whether it ever asked for records; clients have a connection of its own for that.
    pub(crate) fn fetches(&self) -> bool {
        self.fetches.load(Ordering::Relaxed)
    }
}

/// Who is at the other end.
#[derive(Debug)]
pub(crate) struct Peer {
    /// Whom it acts for, once that is known.
    principal: OnceLock<Principal>,
    /// Whom it acts for until then.
    anonymous: Principal,
    /// Name of the listener that took the connection.
    pub(crate) listener: Arc<str>,
    /// Address.
    pub(crate) ip: IpAddr,
    session: Option<Session>,
    fetches: Arc<AtomicBool>,
    /// For how long threads worked for the connection, in nanoseconds. Only measured while somebody has a quota of it.
    work_ns: AtomicU64,
}

/// Where a login by SASL stands.
struct Session {
    sasl: Arc<Sasl>,
    exchange: Mutex<Exchange>,
    /// When the client must have logged in again, by the wall clock.
    until_ms: AtomicI64,
    /// Metadata of credentials that were last seen to be as they were at the login.
    checked: AtomicU64,
    refused: AtomicBool,
}

#[derive(Debug, Default)]
struct Exchange {
    /// The mechanism that was chosen, until it is done.
    login: Option<Login>,
    /// Name of the mechanism that the connection logged in with, or tries to.
    mechanism: String,
    /// Whom the client says it is.
    named: Option<String>,
    /// The client sends its tokens without the frame of a request, as before Kafka 1.0.
    raw: bool,
    /// What the login rests on.
    proven: Option<Proven>,
}

impl fmt::Debug for Session {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Session").field("sasl", &self.sasl).finish_non_exhaustive()
    }
}

/// Why a request closes its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotLoggedIn {
    #[error("a request came before the login: the client must use SASL on this listener (security.protocol)")]
    Yet,
    #[error(
        "the client's login has ended, and it did not log in again (connections.max.reauth.ms, or the end of its token)"
    )]
    AnyMore,
    #[error("the password or the delegation token of the connection's user was changed or removed")]
    WithThatPassword,
}

impl Peer {
    pub(crate) fn new(arrival: &Arrival) -> Self {
        let Arrival { listener, ip, certified, sasl, fetches, .. } = arrival.clone();
        let session = sasl.map(|sasl| Session {
            sasl,
            exchange: Mutex::default(),
            until_ms: AtomicI64::new(i64::MAX),
            checked: AtomicU64::new(0),
            refused: AtomicBool::new(false),
        });
        let principal = OnceLock::new();
        // With SASL the login names the user, whatever certificate the client has.
        if session.is_none() {
            let certified = certified.get().cloned();
            principal.get_or_init(|| certified.unwrap_or_else(Principal::anonymous));
        }
        let (anonymous, work_ns) = (Principal::anonymous(), AtomicU64::new(0));
        Self { principal, anonymous, listener, ip, session, fetches, work_ns }
    }

    /// Whom it acts for.
    pub(crate) fn principal(&self) -> &Principal {
        self.principal.get().unwrap_or(&self.anonymous)
    }

    /// Whether requests other than those of a login are answered.
    pub(crate) fn is_known(&self) -> bool {
        self.principal.get().is_some()
    }

    /// Whether it may make and see delegation tokens: it has proved who it is, by more than such a token.
    pub(crate) fn may_have_tokens(&self) -> bool {
        match &self.session {
            Some(session) => !matches!(session.exchange().proven, Some(Proven::Token(_)) | None),
            None => *self.principal() != self.anonymous,
        }
    }

    /// Whether a login failed: the connection ends with the reply that says so.
    pub(crate) fn is_refused(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.refused.load(Ordering::Relaxed))
    }

    /// Whether a request with that API key may be answered now.
    pub(crate) fn may_ask(&self, context: &Context, key: i16) -> Result<(), NotLoggedIn> {
        let Some(session) = &self.session else { return Ok(()) };
        if [api_versions::KEY, HANDSHAKE, AUTHENTICATE].contains(&key) {
            return Ok(());
        }
        if !self.is_known() {
            return Err(NotLoggedIn::Yet);
        }
        // First: a login that is over may be renewed, one of a user who is gone may not. It may also move the end.
        if !session.is_still_right(self.principal(), &context.image()) {
            return Err(NotLoggedIn::WithThatPassword);
        }
        let until_ms = session.until_ms.load(Ordering::Relaxed);
        if until_ms != i64::MAX && context.services.clock.wall_ms() > until_ms {
            return Err(NotLoggedIn::AnyMore);
        }
        Ok(())
    }

    /// The client chooses a mechanism, by name.
    ///
    /// # Errors
    /// The mechanisms that it can choose from; none where it needs no login.
    pub(crate) fn choose(
        &self,
        context: &Arc<Context>,
        name: &str,
        raw: bool,
    ) -> Result<&[String], &[String]> {
        let Some(session) = &self.session else { return Err(&[]) };
        let enabled = &session.sasl.mechanisms;
        if !enabled.iter().any(|mechanism| mechanism == name) {
            session.refused.store(true, Ordering::Relaxed);
            return Err(enabled);
        }
        let mut exchange = session.exchange();
        let login = match &exchange.mechanism {
            first if self.is_known() && first != name => Login::Refused(format!(
                "SASL mechanism '{name}' requested by client is not supported for re-authentication of mechanism '{first}'"
            )),
            _ => {
                name.clone_into(&mut exchange.mechanism);
                session.sasl.begin(context, name)
            }
        };
        (exchange.login, exchange.raw) = (Some(login), raw);
        Ok(enabled)
    }

    /// The largest request that is accepted before the login.
    pub(crate) fn max_login_bytes(&self) -> usize {
        let configured = self.session.as_ref().map(|session| session.sasl.limits.max_request_bytes);
        configured.map_or(MAX_LOGIN_BYTES, |bytes| bytes.min(MAX_LOGIN_BYTES))
    }

    /// How long the answer to a failed login is delayed.
    pub(crate) fn failure_delay(&self) -> Duration {
        self.session.as_ref().map_or(Duration::ZERO, |session| session.sasl.limits.failure_delay)
    }

    /// The mechanism that the connection logged in with, or tries to.
    pub(crate) fn mechanism(&self) -> Option<String> {
        self.session.as_ref().map(|session| session.exchange().mechanism.clone())
    }

    /// Whether the next frame is a token of the chosen mechanism, without a header.
    pub(crate) fn sends_raw_tokens(&self) -> bool {
        self.session.as_ref().is_some_and(|session| {
            let exchange = session.exchange();
            exchange.raw && exchange.login.is_some()
        })
    }

    /// Takes the client's next token; gives the server's, and for how long the login holds once it is done. It may block.
    ///
    /// # Errors
    /// If it is not let in: the connection is to be closed with the answer.
    pub(crate) fn authenticate(
        &self,
        context: &Context,
        token: &[u8],
    ) -> Result<(Vec<u8>, Duration), SaslError> {
        let Some(session) = &self.session else {
            return Err(SaslError::Malformed("this listener has no SASL".to_owned()));
        };
        let stepped = self.step(session, context, token);
        if stepped.is_err() {
            session.refused.store(true, Ordering::Relaxed);
        }
        stepped
    }

    fn step(
        &self,
        session: &Session,
        context: &Context,
        token: &[u8],
    ) -> Result<(Vec<u8>, Duration), SaslError> {
        let mut exchange = session.exchange();
        if let Some(named) = exchange.login.as_ref().and_then(|login| login.named(token)) {
            exchange.named = Some(named);
        }
        let login = exchange.login.as_mut();
        let login = login.ok_or_else(|| SaslError::Malformed("no mechanism was chosen".to_owned()))?;
        let step = match login.step(token) {
            Ok(Step::Challenge(reply)) => return Ok((reply, Duration::ZERO)),
            Ok(step) => step,
            Err(error) => {
                exchange.login = None;
                return Err(error);
            }
        };
        exchange.login = None;
        let Step::Done { reply, identity } = step else { unreachable!("a challenge has returned") };
        let Identity { principal, until_ms, proven } = identity;
        let known = self.principal.get_or_init(|| principal.clone());
        if *known != principal {
            let told = format!("Cannot change principals during re-authentication from {known}: {principal}");
            return Err(SaslError::Denied { why: told.clone(), told });
        }
        exchange.proven = Some(proven);
        session.checked.store(0, Ordering::Relaxed);
        let now_ms = context.services.clock.wall_ms();
        let left = until_ms.map(|until_ms| u64::try_from(until_ms - now_ms).unwrap_or(0));
        let max_session = session.sasl.max_sessions.get(&exchange.mechanism).copied();
        let lifetime = max_session.into_iter().chain(left.map(Duration::from_millis)).min();
        let until_ms = lifetime
            .map(|lifetime| now_ms.saturating_add(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)));
        session.until_ms.store(until_ms.unwrap_or(i64::MAX), Ordering::Relaxed);
        Ok((reply, lifetime.unwrap_or_default()))
    }

    /// Whom the client said it is when it last logged in, or tried to.
    pub(crate) fn named(&self) -> Option<String> {
        self.session.as_ref()?.exchange().named.clone()
    }

    /// A thread has worked for it.
    pub(crate) fn worked(&self, time: Duration) {
        self.work_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }

    /// For how long threads worked for it since this was last asked.
    pub(crate) fn take_work(&self) -> Duration {
        Duration::from_nanos(self.work_ns.swap(0, Ordering::Relaxed))
    }

    /// Tells that it asks for records.
    pub(crate) fn fetching(&self) {
        self.fetches.store(true, Ordering::Relaxed);
    }
}

impl Session {
    fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.exchange.lock()
    }

    /// Whether the password is the one of the login. Looked up only after credentials have changed.
    fn is_still_right(&self, principal: &Principal, image: &Image) -> bool {
        let present = image.changed().security;
        if LogIndex(self.checked.load(Ordering::Relaxed)) == present {
            return true;
        }
        let exchange = self.exchange();
        let right = match &exchange.proven {
            Some(Proven::Scram(mechanism, proven)) => {
                kept(image, *mechanism, principal.name()).as_ref() == Some(proven)
            }
            Some(Proven::Token(id)) => match image.security().tokens.get(id) {
                // Its end may have been moved.
                Some(token) => {
                    self.until_ms.fetch_min(token.until_ms, Ordering::Relaxed);
                    true
                }
                None => false,
            },
            Some(Proven::Elsewhere) | None => true,
        };
        if right {
            self.checked.store(present.0, Ordering::Relaxed);
        }
        right
    }
}

/// Credentials as the metadata have them.
struct KeptCredentials(Arc<Context>);

impl Credentials for KeptCredentials {
    fn scram(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        kept(&self.0.image(), mechanism, user)
    }

    fn token(&self, mechanism: ScramMechanism, id: &str) -> Option<TokenLogin> {
        let Context { tokens, services, .. } = &*self.0;
        tokens.login(&services.metadata.image(), mechanism, id, services.clock.wall_ms())
    }
}

fn kept(image: &Image, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
    let keys = image.security().scram.get(&(user.to_owned(), mechanism as i8))?;
    Some(ScramCredential {
        salt: keys.salt.clone(),
        stored_key: keys.stored_key.clone(),
        server_key: keys.server_key.clone(),
        iterations: keys.iterations,
    })
}
