//! Who sends a request to the catalog.
//!
//! | Cluster | Credentials |
//! |---|---|
//! | Clients log in | A user and password, as OAuth client credentials or with basic authentication; or a token of the identity provider |
//! | Clients do not log in | `http.password` if it is set, and otherwise none. The ACLs of `User:ANONYMOUS` apply. |

use std::sync::Arc;

use aquifer_kafka_client::Client;
use aquifer_oauth::AccessToken;
use aquifer_runtime::Clock;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Answer;
use super::refusal::{Refusal, respond};
use super::token::{self, Credentials};
use crate::admission::{AccessMode, HttpPeer, SignInMethods};
use crate::clients::Clients;
use crate::credentials::{self, MAX_KDC_THREADS, SignInError, SignedIn};
use crate::fields::Fields;
use crate::host::Host;
use crate::sessions::Sessions;
use crate::sign_in_limiter::SignInLimiter;

/// Clients renew a token before it expires.
const TOKEN_LIFETIME_MS: i64 = 3_600_000;
const UNENCRYPTED: &str = "the catalog accepts no credentials over an unencrypted connection; set http.security.protocol=SSL, and use https";
const INVALID_TOKEN: &str = "the token has expired, or is not valid for this cluster";

pub(super) struct Logins {
    access: Access,
    host: Arc<dyn Host>,
    clock: Clock,
    /// By the `Authorization` header, so that not every request logs in.
    sessions: Mutex<Sessions<Arc<SignedIn>>>,
    attempts: SignInLimiter,
    kdc_threads: Arc<Semaphore>,
}

enum Access {
    Open(Box<Clients>),
    Login(Box<SignInMethods>),
    Closed(String),
}

impl Logins {
    pub(super) fn new(access: AccessMode, host: Arc<dyn Host>, clock: Clock) -> Self {
        let access = match access {
            AccessMode::Open(open) => Access::Open(Box::new(Clients::new(open.config))),
            AccessMode::Login(methods) => Access::Login(methods),
            AccessMode::Closed(reason) => Access::Closed(reason),
        };
        let (sessions, attempts) = Default::default();
        Self {
            access,
            host,
            clock,
            sessions,
            attempts,
            kdc_threads: Arc::new(Semaphore::new(MAX_KDC_THREADS)),
        }
    }

    pub(super) fn has_users(&self) -> bool {
        !matches!(self.access, Access::Open(_))
    }

    /// A client that has the permissions of the request's sender.
    pub(super) async fn client(
        &self,
        request: &Request<Bytes>,
        peer: HttpPeer,
    ) -> Result<Arc<Client>, Refusal> {
        let methods = match (self.admit(peer)?, peer.password) {
            (Access::Login(methods), _) => methods,
            (Access::Open(clients), None | Some(true)) => return Ok(clients.for_browser(peer.address)?),
            _ => {
                return Err(Refusal::unauthorized(
                    "the catalog requires http.password; set the credential to aquifer:PASSWORD",
                ));
            }
        };
        let header = authorization(request);
        let is_valid = |session: &Arc<SignedIn>| {
            session.expires_ms.is_none_or(|expires_ms| self.clock.wall_ms() < expires_ms)
        };
        let known = self.sessions.lock().find(header, true, Instant::now()).cloned();
        let session = match known.filter(is_valid) {
            Some(session) => session,
            None => {
                let session = Arc::new(self.sign_in(methods, header, peer).await?);
                self.sessions.lock().begin(header.to_owned(), Arc::clone(&session), Instant::now());
                session
            }
        };
        Ok(session.clients.for_browser(peer.address)?)
    }

    /// Ends the session of a request whose credentials the brokers no longer accept.
    pub(super) fn forget(&self, request: &Request<Bytes>) {
        self.sessions.lock().end(authorization(request));
    }

    /// Serves OAuth's grant of client credentials, and the exchange with which Iceberg's Java client renews a token.
    pub(super) async fn issue_token(&self, request: &Request<Bytes>, peer: HttpPeer) -> Answer {
        let form = Fields::parse(request.body());
        let in_form = form.given("client_secret").map(|_| Credentials {
            user: form.text("client_id").to_owned(),
            password: form.text("client_secret").to_owned(),
        });
        let given = in_form.or_else(|| basic_credentials(authorization(request)));
        let Access::Login(methods) = self.admit(peer)? else {
            // The HTTP port checks `http.password` in each request, so the password serves as the token.
            let token = given.map_or_else(|| form.text("subject_token").to_owned(), |given| given.password);
            return Ok(respond(
                StatusCode::OK,
                json!({ "access_token": token, "token_type": "bearer" }).to_string().into(),
            ));
        };
        let credentials = match given {
            Some(credentials) => {
                self.guess(methods, &credentials, peer).await?;
                credentials
            }
            None => {
                let (credentials, _) = self.open(form.text("subject_token")).await?;
                self.log_in(methods, &credentials, peer).await?;
                credentials
            }
        };
        let no_token = || Refusal::unavailable("the system's random number generator has failed");
        let key = self.key(Some(token::new_key().ok_or_else(no_token)?)).await?.ok_or_else(no_token)?;
        let body = json!({
            "access_token": token::seal(&key, &credentials, self.clock.wall_ms() + TOKEN_LIFETIME_MS).ok_or_else(no_token)?,
            "token_type": "bearer",
            "expires_in": TOKEN_LIFETIME_MS / 1_000,
            "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        });
        Ok(respond(StatusCode::OK, body.to_string().into()))
    }

    fn admit(&self, peer: HttpPeer) -> Result<&Access, Refusal> {
        let needs_secret = self.has_users() || peer.password.is_some();
        match &self.access {
            Access::Closed(reason) => {
                Err(Refusal::forbidden(format!("this node cannot serve the catalog. {reason}")))
            }
            _ if needs_secret && peer.may_sign_in().is_err() => Err(Refusal::forbidden(UNENCRYPTED)),
            access => Ok(access),
        }
    }

    async fn sign_in(
        &self,
        methods: &SignInMethods,
        header: &str,
        peer: HttpPeer,
    ) -> Result<SignedIn, Refusal> {
        if let Some(credentials) = basic_credentials(header) {
            return self.guess(methods, &credentials, peer).await;
        }
        let missing =
            || Refusal::unauthorized("the catalog requires a login; set the credential to USER:PASSWORD");
        let bearer = parameter_of(header, "bearer").ok_or_else(missing)?;
        match methods.oauth.as_ref().filter(|_| !bearer.starts_with(token::PREFIX)) {
            Some(method) => {
                let signed_in =
                    credentials::with_token(method, AccessToken::parse(bearer), peer.address, &self.clock)
                        .await;
                signed_in.map_err(|error| self.refusal(error, INVALID_TOKEN, peer))
            }
            // Without a credential, PyIceberg sends the token `None`.
            None if !bearer.starts_with(token::PREFIX) => Err(missing()),
            None => {
                let (credentials, expires_ms) = self.open(bearer).await?;
                let signed_in = self.log_in(methods, &credentials, peer).await?;
                Ok(SignedIn {
                    expires_ms: Some(
                        signed_in.expires_ms.map_or(expires_ms, |own_ms| own_ms.min(expires_ms)),
                    ),
                    ..signed_in
                })
            }
        }
    }

    /// Logs in with a password that the sender may be guessing.
    async fn guess(
        &self,
        methods: &SignInMethods,
        credentials: &Credentials,
        peer: HttpPeer,
    ) -> Result<SignedIn, Refusal> {
        // The realm is optional, and directories ignore case.
        let identity = credentials.user.split('@').next().unwrap_or_default().trim().to_lowercase();
        if !self.attempts.begin(peer.address, &identity, Instant::now()) {
            return Err(Refusal::too_frequent());
        }
        let outcome = self.log_in(methods, credentials, peer).await;
        if !outcome.as_ref().is_err_and(Refusal::is_of_credentials) {
            self.attempts.forget(peer.address, &identity);
        }
        outcome
    }

    /// A name with a realm is a Kerberos principal, unless the brokers know it as a SCRAM user.
    async fn log_in(
        &self,
        methods: &SignInMethods,
        Credentials { user, password }: &Credentials,
        peer: HttpPeer,
    ) -> Result<SignedIn, Refusal> {
        let is_principal = user.contains('@') && self.host.scram_mechanisms(user).is_empty();
        let kerberos = methods.kerberos.as_ref().filter(|_| is_principal || methods.password.is_none());
        let outcome = match (kerberos, &methods.password) {
            (Some(method), _) => {
                credentials::with_kerberos(
                    method,
                    &self.kdc_threads,
                    (user, password),
                    peer.address,
                    &self.clock,
                )
                .await
            }
            (None, Some(method)) => {
                credentials::with_password(method, &*self.host, (user, password), peer.address).await
            }
            (None, None) => {
                return Err(Refusal::unauthorized(
                    "the brokers accept no passwords; send a token of the identity provider",
                ));
            }
        };
        outcome.map_err(|error| self.refusal(error, "invalid user name or password", peer))
    }

    /// Wrong credentials are audited, and the sender sees only the text `invalid`.
    fn refusal(&self, error: SignInError, invalid: &str, peer: HttpPeer) -> Refusal {
        match error {
            SignInError::Unverified(reason) => Refusal::unavailable(reason),
            SignInError::Rejected { user, reason } => {
                self.host.refused(&user, &peer.address.to_canonical().to_string(), &reason);
                Refusal::unauthorized(invalid)
            }
        }
    }

    async fn open(&self, token: &str) -> Result<(Credentials, i64), Refusal> {
        let opened = self.key(None).await?.and_then(|key| token::open(&key, token));
        opened
            .filter(|(_, expires_ms)| self.clock.wall_ms() < *expires_ms)
            .ok_or_else(|| Refusal::unauthorized(INVALID_TOKEN))
    }

    async fn key(&self, offered: Option<[u8; 32]>) -> Result<Option<[u8; 32]>, Refusal> {
        self.host
            .tables()
            .ok_or_else(Refusal::unknown_path)?
            .token_key(offered)
            .await
            .map_err(Refusal::unavailable)
    }
}

fn authorization(request: &Request<Bytes>) -> &str {
    request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn parameter_of<'a>(header: &'a str, scheme: &str) -> Option<&'a str> {
    header
        .split_once(' ')
        .filter(|(given, _)| given.eq_ignore_ascii_case(scheme))
        .map(|(_, parameter)| parameter.trim())
}

fn basic_credentials(header: &str) -> Option<Credentials> {
    let text = String::from_utf8(STANDARD.decode(parameter_of(header, "basic")?).ok()?).ok()?;
    text.split_once(':')
        .map(|(user, password)| Credentials { user: user.to_owned(), password: password.to_owned() })
}
