//! Connections to the directory's servers, always over TLS.

use std::sync::Arc;
use std::time::Duration;

use aquifer_tls::{RejectedCertificate, TlsOptions, https_client_config};
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, Scope, SearchEntry, SearchOptions};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::{Instant, timeout};

use crate::LdapOptions;

/// The time limit of a connection attempt and of an operation.
const LIMIT: Duration = Duration::from_secs(4);
/// After all servers have failed, requests fail immediately for this long.
const PAUSE: Duration = Duration::from_secs(2);
const PORT_REMEDY: &str =
    "check that the server runs, and that the port suits the scheme: 636 for ldaps://, or 389 for ldap://";
/// Result codes of RFC 4511.
const SIZE_LIMIT_EXCEEDED: u32 = 4;
/// 389 Directory Server returns this for a locked account.
const CONSTRAINT_VIOLATION: u32 = 19;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;

/// Why the directory gave no answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LdapError {
    /// The truststore is unusable.
    #[error("cannot use {0}")]
    Truststore(String),
    /// No server accepts the service account's connection. The text has the reason of each.
    #[error("no server of ldap.url can be used: {0}")]
    Unavailable(String),
    /// A server has failed an operation.
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug)]
pub(crate) struct Servers {
    options: LdapOptions,
    tls: Arc<ClientConfig>,
    state: Mutex<State>,
    /// Held while the service account connects.
    connecting: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The service account's connection, which concurrent searches share.
    connection: Option<Ldap>,
    /// The position of the server that is tried first.
    preferred: usize,
    failure: Option<(Instant, LdapError)>,
}

impl Servers {
    /// Reads the truststore. Blocks.
    pub(crate) fn new(options: &LdapOptions) -> Result<Self, LdapError> {
        let trust = TlsOptions {
            truststore: options.truststore.clone(),
            truststore_type: "PEM".to_owned(),
            ..TlsOptions::default()
        };
        let tls =
            https_client_config(&trust).map_err(|error| LdapError::Truststore(for_directory(&error)))?;
        let (state, connecting) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(Self { options: options.clone(), tls: Arc::new(tls), state, connecting })
    }

    /// The entries of a subtree that match a filter. Referrals are not followed. A result that the server has truncated is an error,
    /// unless it has the `most` entries that were requested.
    pub(crate) async fn search(
        &self,
        base: &str,
        filter: &str,
        attributes: &[&str],
        most: Option<i32>,
    ) -> Result<Vec<SearchEntry>, LdapError> {
        let mut retried = false;
        loop {
            let mut ldap = self.connection().await?;
            ldap.with_search_options(SearchOptions::new().sizelimit(most.unwrap_or(0)));
            let reason = match timeout(LIMIT, ldap.search(base, Scope::Subtree, filter, attributes)).await {
                Ok(Ok(ldap3::SearchResult(entries, result))) => {
                    let is_full = result.rc == SIZE_LIMIT_EXCEEDED
                        && most.is_some_and(|most| entries.len() >= most as usize);
                    if result.rc == 0 || is_full {
                        return Ok(entries.into_iter().map(SearchEntry::construct).collect());
                    }
                    return Err(LdapError::Failed(match result.rc {
                        NO_SUCH_OBJECT => format!(
                            "'{base}' does not exist or is hidden; check ldap.user.base.dn and ldap.group.base.dn"
                        ),
                        _ => format!("the search below '{base}' failed: {result}"),
                    }));
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {LIMIT:?}"),
            };
            // Servers close idle connections, so the first failure says little.
            self.disconnect();
            if std::mem::replace(&mut retried, true) {
                return Err(self.failed(format!("the search below '{base}' failed: {reason}")));
            }
        }
    }

    /// Whether the directory accepts a password. The bind has a connection of its own, because it changes the connection's identity.
    pub(crate) async fn accepts(&self, dn: &str, password: &str) -> Result<bool, LdapError> {
        // RFC 4513 makes this an unauthenticated bind, which many servers accept.
        if password.is_empty() {
            return Ok(false);
        }
        let url = &self.options.urls[self.state.lock().preferred];
        match self.bind(url, dn, password).await {
            Ok(Ok(mut ldap)) => {
                drop(timeout(LIMIT, ldap.unbind()).await);
                Ok(true)
            }
            Ok(Err(result)) if matches!(result.rc, INVALID_CREDENTIALS | CONSTRAINT_VIOLATION) => Ok(false),
            Ok(Err(result)) => Err(LdapError::Failed(format!("{url} could not check a password: {result}"))),
            Err(reason) => {
                self.disconnect();
                Err(LdapError::Unavailable(format!("{url}: {reason}")))
            }
        }
    }

    /// Connects the service account to one server.
    pub(crate) async fn connect(&self, url: &str) -> Result<Ldap, String> {
        let LdapOptions { bind_dn, bind_password, .. } = &self.options;
        let password = bind_password.as_ref().map_or("", |password| password.reveal());
        match self.bind(url, bind_dn.as_deref().unwrap_or_default(), password).await {
            Ok(Ok(ldap)) => Ok(ldap),
            Ok(Err(result)) => Err(format!(
                "{url} rejects the service account; check ldap.bind.dn and ldap.bind.password: {result}"
            )),
            Err(reason) => Err(format!("{url}: {reason}")),
        }
    }

    /// The inner error is the server's rejection.
    async fn bind(
        &self,
        url: &str,
        dn: &str,
        password: &str,
    ) -> Result<Result<Ldap, ldap3::LdapResult>, String> {
        let binding = async {
            let settings = LdapConnSettings::new().set_config(Arc::clone(&self.tls)).set_starttls(true);
            let (connection, mut ldap) = LdapConnAsync::with_settings(settings, url).await?;
            #[expect(
                clippy::disallowed_methods,
                reason = "the task ends when the connection's last handle is dropped"
            )]
            tokio::spawn(connection.drive());
            let result = ldap.simple_bind(dn, password).await?;
            Ok::<_, ldap3::LdapError>(if result.rc == 0 { Ok(ldap) } else { Err(result) })
        };
        let bound = timeout(LIMIT, Box::pin(binding)).await;
        bound
            .map_err(|_| format!("no response within {LIMIT:?}; {PORT_REMEDY}"))?
            .map_err(|error| described(&error))
    }

    async fn connection(&self) -> Result<Ldap, LdapError> {
        let _connecting = self.connecting.lock().await;
        let first = {
            let state = self.state.lock();
            match (&state.connection, &state.failure) {
                (Some(ldap), _) => return Ok(ldap.clone()),
                (None, Some((at, error))) if at.elapsed() < PAUSE => return Err(error.clone()),
                (None, _) => state.preferred,
            }
        };
        let (urls, mut reasons) = (&self.options.urls, Vec::new());
        for at in (first..urls.len()).chain(0..first) {
            match self.connect(&urls[at]).await {
                Ok(ldap) => {
                    *self.state.lock() =
                        State { connection: Some(ldap.clone()), preferred: at, failure: None };
                    return Ok(ldap);
                }
                Err(reason) => reasons.push(reason),
            }
        }
        Err(self.failed(reasons.join("; ")))
    }

    /// Drops the connection. The next one tries another server first.
    fn disconnect(&self) {
        let mut state = self.state.lock();
        if state.connection.take().is_some() {
            state.preferred = (state.preferred + 1) % self.options.urls.len();
        }
    }

    fn failed(&self, reason: String) -> LdapError {
        let error = LdapError::Unavailable(reason);
        self.state.lock().failure = Some((Instant::now(), error.clone()));
        error
    }
}

/// A failure to connect, with its remedy.
fn described(error: &ldap3::LdapError) -> String {
    let ldap3::LdapError::Io { source } = error else { return error.to_string() };
    match RejectedCertificate::of(source) {
        Some(rejected) => for_directory(rejected),
        None => format!("{source}; {PORT_REMEDY}"),
    }
}

/// A message about TLS, with the name of the directory's option.
fn for_directory(message: &impl ToString) -> String {
    message.to_string().replace("ssl.truststore.", "ldap.ssl.truststore.")
}
