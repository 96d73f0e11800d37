//! Chooses among the directory's servers, and keeps the service account connected to each.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aquifer_options::Secret;
use aquifer_runtime::Clock;
use aquifer_tls::{TlsOptions, https_client_config};
use ldap3::{Scope, ldap_escape};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::{Instant, sleep};

use crate::LdapOptions;
use crate::account::PREVIOUS_PASSWORD_PERIOD;
use crate::connection::{Connection, Verdict, for_directory};
use crate::entry::PasswordState;
use crate::service_password::{Attempt, REJECTED, ServicePassword};

/// After a server was unreachable, connections to it fail immediately for this long.
const PAUSE: Duration = Duration::from_secs(2);
/// A server that has failed is tried after the others for this long, in which it can catch up with them.
const PROBATION: Duration = Duration::from_secs(300);
const SPREAD_MS: u64 = 3_000;
const REMEDY: &str = "check ldap.bind.dn and that the account is not locked, test the current password with `aquifer check` on \
     one node, and then write it to ldap.bind.password.file, or set ldap.bind.password and restart the node";

/// Why the directory gave no answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LdapError {
    /// The truststore or the password file is unusable.
    #[error("cannot use {0}")]
    File(String),
    /// All servers have failed. The text has the reason of each.
    #[error("no server of ldap.url can be used: {0}")]
    Unavailable(String),
    /// A server has not responded.
    #[error("{0}")]
    Unreachable(String),
    /// The service account cannot bind to a server with the configured password.
    #[error("{0}")]
    ServiceAccount(String),
    /// A server's response is an error, or cannot be used.
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug)]
pub(crate) struct Servers {
    options: LdapOptions,
    clock: Clock,
    tls: Mutex<Arc<ClientConfig>>,
    password: Mutex<ServicePassword>,
    /// Held during a bind of the service account, so that a wrong password reaches only one server.
    binding: tokio::sync::Mutex<()>,
    servers: Vec<Server>,
}

#[derive(Debug, Default)]
struct Server {
    session: Mutex<Option<Session>>,
    failure: Mutex<Option<(Instant, LdapError)>>,
    connecting: tokio::sync::Mutex<()>,
}

/// A connection of the service account. It stays usable after a change of the password.
#[derive(Clone, Debug)]
struct Session {
    connection: Arc<Connection>,
    generation: u64,
    bound_at: i64,
    password_changed: Option<i64>,
}

impl Servers {
    /// Reads the truststore and the password. Blocks.
    pub(crate) fn new(options: &LdapOptions, clock: Clock) -> Result<Self, LdapError> {
        let servers = Self {
            options: options.clone(),
            clock,
            tls: Mutex::new(read_truststore(options)?),
            password: Mutex::default(),
            binding: tokio::sync::Mutex::default(),
            servers: options.urls.iter().map(|_| Server::default()).collect(),
        };
        servers.load_password()?;
        for address in options.urls.iter().filter_map(|url| crate::connection::address(url)) {
            aquifer_runtime::Resolver::system().prefetch_with_port(&address);
        }
        Ok(servers)
    }

    /// Reads the files again. An unusable file leaves its previous content in use. Blocks.
    pub(crate) fn reload(&self) -> Result<(), LdapError> {
        let loaded = self.load_password();
        if self.options.truststore.is_some() {
            *self.tls.lock() = read_truststore(&self.options)?;
        }
        loaded
    }

    fn load_password(&self) -> Result<(), LdapError> {
        if let Some(path) = &self.options.bind_password_file {
            let (password, written) = read_password(path).map_err(|error| {
                LdapError::File(format!("ldap.bind.password.file {}: {error}", path.display()))
            })?;
            self.password.lock().load(password, Some(written));
        } else if let Some(password) = &self.options.bind_password {
            self.password.lock().load(password.clone(), None);
        }
        Ok(())
    }

    /// The Unix time in seconds.
    pub(crate) fn now(&self) -> i64 {
        self.clock.wall_ms() / 1_000
    }

    /// Runs a query on one server after the other, until it succeeds.
    pub(crate) async fn query<T, F>(&self, query: impl Fn(Arc<Connection>) -> F) -> Result<T, LdapError>
    where
        F: Future<Output = Result<T, LdapError>>,
    {
        let (mut order, mut reasons) = (Vec::from_iter(0..self.servers.len()), Vec::new());
        order.sort_by_cached_key(|at| {
            self.servers[*at].failure.lock().as_ref().map(|(at, _)| *at).filter(|at| at.elapsed() < PROBATION)
        });
        for at in order {
            let error = match self.session(at).await {
                Ok(session) => match Box::pin(query(session.connection)).await {
                    Ok(result) => return Ok(result),
                    Err(error @ LdapError::Unreachable(_)) => self.failed(at, error),
                    // The error may concern only one entry, so the periodic test judges the server.
                    Err(error) => error,
                },
                Err(error) => error,
            };
            reasons.push((at, error));
        }
        Err(LdapError::Unavailable(self.describe(&reasons).join("; ")))
    }

    /// Runs a test, which may return warnings, on every server. Returns the warnings and the failures, unless all servers fail.
    pub(crate) async fn test<F>(&self, test: impl Fn(Arc<Connection>) -> F) -> Result<Vec<String>, LdapError>
    where
        F: Future<Output = Result<Vec<String>, LdapError>>,
    {
        let (mut is_usable, mut problems) = (false, Vec::new());
        for at in 0..self.servers.len() {
            let tested = async {
                let session = self.session(at).await?;
                let warnings =
                    test(Arc::clone(&session.connection)).await.map_err(|error| self.failed(at, error))?;
                is_usable = true;
                problems.extend(warnings.into_iter().map(|warning| (at, LdapError::Failed(warning))));
                self.follow_rotation(&session).await
            };
            let result = Box::pin(tested).await;
            problems.extend(result.err().map(|error| (at, error)));
        }
        let problems = self.describe(&problems);
        if is_usable { Ok(problems) } else { Err(LdapError::Unavailable(problems.join("; "))) }
    }

    fn describe(&self, errors: &[(usize, LdapError)]) -> Vec<String> {
        let mut texts: Vec<_> =
            errors.iter().map(|(at, error)| format!("{}: {error}", self.options.urls[*at])).collect();
        if let Some(last) =
            errors.iter().rposition(|(_, error)| matches!(error, LdapError::ServiceAccount(_)))
        {
            texts[last].extend(["; ", REMEDY]);
        }
        texts
    }

    /// Checks a user's password. The bind has a connection of its own, because it changes the connection's identity. The inner error
    /// is a bind without a response, which the server may have counted.
    pub(crate) async fn verify(
        &self,
        server: usize,
        dn: &str,
        password: &str,
    ) -> Result<Result<Verdict, LdapError>, LdapError> {
        let connection = self.open(server).await?;
        let (verdict, _) = match connection.bind(dn, password).await {
            Err(error @ LdapError::Unreachable(_)) => {
                return Ok(Err(LdapError::Unreachable(format!(
                    "{}: {}",
                    self.options.urls[server],
                    self.failed(server, error)
                ))));
            }
            result => result?,
        };
        connection.close().await;
        Ok(Ok(verdict))
    }

    /// Tests the configured password if it, or the directory's, has changed since the session began. A failure leaves the session open.
    async fn follow_rotation(&self, session: &Session) -> Result<(), LdapError> {
        let attempt = self.attempt(&session.connection, true).await?;
        let changed = attempt.entry.and_then(|entry| entry.changed);
        {
            let mut password = self.password.lock();
            // A domain controller accepts a new password before replication has brought it the time of the change.
            if changed == session.password_changed || changed < Some(session.bound_at) {
                password.confirm(session.generation);
                if password.is_configured(session.generation) {
                    return Ok(());
                }
            } else {
                // An earlier test would succeed, and hide that the file is outdated.
                let seconds =
                    if self.options.schema == "active-directory" { PREVIOUS_PASSWORD_PERIOD } else { 0 };
                password
                    .outdate(session.generation, attempt.now + Duration::from_secs(seconds.unsigned_abs()));
            }
        }
        let testing = async {
            self.offer(&attempt)?;
            spread().await;
            self.connect(attempt.server, Some(&session.connection)).await.map(drop)
        };
        testing.await.map_err(|error| match error {
            LdapError::ServiceAccount(reason) => LdapError::ServiceAccount(format!(
                "{reason}, but the broker is still connected with the earlier password"
            )),
            other => other,
        })
    }

    async fn attempt(&self, connection: &Connection, is_test: bool) -> Result<Attempt, LdapError> {
        let entry = self.own_password(connection).await?;
        Ok(Attempt { server: connection.server, entry, is_test, now: Instant::now() })
    }

    async fn own_password(&self, connection: &Connection) -> Result<Option<PasswordState>, LdapError> {
        let (name, attributes) =
            (self.options.bind_dn.as_deref().unwrap_or_default(), PasswordState::attributes());
        let found = if name.contains('=') {
            connection.find((name, Scope::Base), "(objectClass=*)", &attributes).await
        } else {
            // Active Directory also accepts `name@domain` and `DOMAIN\name`.
            let short = name.rsplit('\\').next().and_then(|name| name.split('@').next()).unwrap_or(name);
            let filter = format!(
                "(|(userPrincipalName={})(sAMAccountName={}))",
                ldap_escape(name),
                ldap_escape(short)
            );
            connection.find((&self.options.domain(), Scope::Subtree), &filter, &attributes).await
        };
        match found.as_deref() {
            Ok([entry]) => Ok(Some(PasswordState::of(entry, self.now()))),
            // The account need not be able to read its own entry.
            Ok(_) | Err(LdapError::Failed(_)) => Ok(None),
            Err(error) => Err(error.clone()),
        }
    }

    async fn session(&self, at: usize) -> Result<Session, LdapError> {
        let server = &self.servers[at];
        let _connecting = server.connecting.lock().await;
        if let Some(session) = server.session.lock().clone().filter(|session| session.connection.is_open()) {
            return Ok(session);
        }
        if let Some((_, error)) = server.failure.lock().clone().filter(|(at, _)| at.elapsed() < PAUSE) {
            return Err(error);
        }
        Box::pin(self.connect(at, None)).await.map_err(|error| self.failed(at, error))
    }

    /// Without a session, the account's entry is read anonymously, which only some directories allow.
    async fn connect(&self, at: usize, session: Option<&Connection>) -> Result<Session, LdapError> {
        let connection = self.open(at).await?;
        let reader = session.unwrap_or(&connection);
        let attempt = self.attempt(reader, session.is_some()).await?;
        let binding = self.binding.lock().await;
        let ((password, generation), bound_at) = (self.offer(&attempt)?, self.now());
        let name = self.options.bind_dn.as_deref().unwrap_or_default();
        let (verdict, result) = connection.bind(name, password.reveal()).await?;
        if verdict != Verdict::Accepted {
            // The directory counts no failure for an account that is barred or locked, so that bind may be repeated.
            let states = attempt.entry.zip(self.own_password(reader).await.ok().flatten());
            let was_locked =
                states.is_some_and(|(before, after)| before.is_locked && !after.has_failed_since(&before));
            if verdict == Verdict::Wrong && !was_locked {
                self.password.lock().reject(generation, &attempt);
            }
            return Err(LdapError::ServiceAccount(format!("{REJECTED}: {result}")));
        }
        self.password.lock().accept(generation, at);
        drop(binding);
        let password_changed = self.own_password(&connection).await?.and_then(|entry| entry.changed);
        let session = Session { connection: Arc::new(connection), generation, bound_at, password_changed };
        *self.servers[at].session.lock() = Some(session.clone());
        Ok(session)
    }

    async fn open(&self, at: usize) -> Result<Connection, LdapError> {
        let tls = Arc::clone(&self.tls.lock());
        Connection::open(at, &self.options.urls[at], tls).await
    }

    fn offer(&self, attempt: &Attempt) -> Result<(Secret, u64), LdapError> {
        self.password.lock().offer(attempt).map_err(|reason| LdapError::ServiceAccount(reason.to_owned()))
    }

    fn failed(&self, at: usize, error: LdapError) -> LdapError {
        *self.servers[at].failure.lock() = Some((Instant::now(), error.clone()));
        error
    }
}

/// Waits for a random time before a bind with a doubtful password, so that each broker sees the failures of the others.
pub(crate) async fn spread() {
    sleep(Duration::from_millis(RandomState::new().hash_one(()) % SPREAD_MS)).await;
}

fn read_truststore(options: &LdapOptions) -> Result<Arc<ClientConfig>, LdapError> {
    let trust = TlsOptions {
        truststore: options.truststore.clone(),
        truststore_type: "PEM".to_owned(),
        ..TlsOptions::default()
    };
    https_client_config(&trust).map(Arc::new).map_err(|error| LdapError::File(for_directory(&error)))
}

fn read_password(path: &Path) -> std::io::Result<(Secret, SystemTime)> {
    let written = fs::metadata(path)?.modified()?;
    match fs::read_to_string(path)?.trim_end_matches(['\r', '\n']) {
        "" => Err(std::io::Error::other("the file is empty")),
        password => Ok((Secret::new(password), written)),
    }
}
