//! Chooses among the directory's servers, and keeps the service account connected to each.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aquifer_options::Secret;
use aquifer_runtime::Clock;
use aquifer_tls::{TlsOptions, https_client_config};
use ldap3::{Scope, ldap_escape};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::Instant;

use crate::LdapOptions;
use crate::connection::{Connection, Verdict, for_directory};
use crate::entry::PasswordState;
use crate::service_password::{REMEDY, ServicePassword};

/// After a server was unreachable, connections to it fail immediately for this long.
const PAUSE: Duration = Duration::from_secs(2);
/// A server that has failed is tried after the others for this long, in which it can catch up with them.
const PROBATION: Duration = Duration::from_secs(300);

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
            reasons.push(format!("{}: {error}", self.options.urls[at]));
        }
        Err(LdapError::Unavailable(reasons.join("; ")))
    }

    /// Runs a test, which may return a warning, on every server. Returns the warnings and the failures, unless all servers fail.
    pub(crate) async fn test<F>(&self, test: impl Fn(Arc<Connection>) -> F) -> Result<Vec<String>, LdapError>
    where
        F: Future<Output = Result<Option<String>, LdapError>>,
    {
        let (mut is_usable, mut problems) = (false, Vec::new());
        for (at, url) in self.options.urls.iter().enumerate() {
            let tested = async {
                let session = self.session(at).await?;
                let warning =
                    test(Arc::clone(&session.connection)).await.map_err(|error| self.failed(at, error))?;
                is_usable = true;
                self.follow_rotation(&session).await.map(|()| warning)
            };
            let problem = Box::pin(tested).await.unwrap_or_else(|error| Some(error.to_string()));
            problems.extend(problem.map(|problem| format!("{url}: {problem}")));
        }
        if is_usable { Ok(problems) } else { Err(LdapError::Unavailable(problems.join("; "))) }
    }

    /// Checks a user's password. The bind has a connection of its own, because it changes the connection's identity.
    pub(crate) async fn verify(&self, server: usize, dn: &str, password: &str) -> Result<Verdict, LdapError> {
        let connection = self.open(server).await?;
        let (verdict, _) = connection.bind(dn, password).await?;
        connection.close().await;
        Ok(verdict)
    }

    /// Notices a new password of the service account without a failed bind, and binds again once the node has that password.
    async fn follow_rotation(&self, session: &Session) -> Result<(), LdapError> {
        let (state, at) = (self.own_password(&session.connection).await?, session.connection.server);
        // A domain controller accepts a new password before replication has brought it the time of the change.
        if state.changed == session.password_changed || state.changed < Some(session.bound_at) {
            self.password.lock().confirm(session.generation, at);
            return Ok(());
        }
        self.password.lock().outdate(session.generation);
        self.password_for(at)?;
        if !state.tolerates_failure() {
            return Err(LdapError::Failed(format!(
                "the service account's new password is untested, because the account has recent failed logins; {REMEDY}"
            )));
        }
        self.connect(at).await.map(drop)
    }

    async fn own_password(&self, connection: &Connection) -> Result<PasswordState, LdapError> {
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
            Ok([entry]) => Ok(PasswordState::of(entry, self.now())),
            // The account need not be able to read its own entry.
            Ok(_) | Err(LdapError::Failed(_)) => Ok(PasswordState::default()),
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
        self.password_for(at)?;
        Box::pin(self.connect(at)).await.map_err(|error| self.failed(at, error))
    }

    async fn connect(&self, at: usize) -> Result<Session, LdapError> {
        let connection = self.open(at).await?;
        let binding = self.binding.lock().await;
        let ((password, generation), bound_at) = (self.password_for(at)?, self.now());
        let name = self.options.bind_dn.as_deref().unwrap_or_default();
        let (verdict, result) = connection.bind(name, password.reveal()).await?;
        // The directory counts no failure for an account that is barred, so that bind may be repeated.
        if verdict == Verdict::Wrong {
            self.password.lock().reject(generation, at, Instant::now());
        }
        if verdict != Verdict::Accepted {
            return Err(LdapError::Failed(format!("it rejects the service account: {result}; {REMEDY}")));
        }
        self.password.lock().confirm(generation, at);
        drop(binding);
        let password_changed = self.own_password(&connection).await?.changed;
        let session = Session { connection: Arc::new(connection), generation, bound_at, password_changed };
        *self.servers[at].session.lock() = Some(session.clone());
        Ok(session)
    }

    async fn open(&self, at: usize) -> Result<Connection, LdapError> {
        let tls = Arc::clone(&self.tls.lock());
        Connection::open(at, &self.options.urls[at], tls).await
    }

    fn password_for(&self, at: usize) -> Result<(Secret, u64), LdapError> {
        let password = self.password.lock().for_server(at, Instant::now());
        password.map_err(|reason| LdapError::Failed(format!("{reason}; {REMEDY}")))
    }

    fn failed(&self, at: usize, error: LdapError) -> LdapError {
        *self.servers[at].failure.lock() = Some((Instant::now(), error.clone()));
        error
    }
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
