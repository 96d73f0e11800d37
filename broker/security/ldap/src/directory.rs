//! The directory as a broker uses it: logins, and memberships that are kept current.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Clock, boxed};
use aquifer_sasl::{AccountState, Membership, Principal, Refusal, SaslError, fold_case};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::account::{Schema, User};
use crate::connection::{Connection, Verdict};
use crate::history::{History, Reading};
use crate::passwords::{CredentialHash, Login, Passwords};
use crate::servers::{Servers, spread};
use crate::{LdapError, LdapOptions};

/// The interval at which the users with open connections are read again, and the time for which a login trusts an earlier result.
const REFRESH: Duration = Duration::from_secs(15);
/// The number of users that are read concurrently, and of concurrent binds.
const IN_FLIGHT: usize = 16;
/// No directory has longer user names or passwords.
const MAX_CREDENTIAL_BYTES: usize = 1_024;

/// A directory, with the results of recent queries.
#[derive(Debug)]
pub struct Directory {
    servers: Arc<Servers>,
    schema: Schema,
    options: LdapOptions,
    users: Mutex<HashMap<Arc<str>, KnownUser>>,
    passwords: Mutex<Passwords>,
    /// The logins of one user take turns, so that the connections of a client cause one bind.
    turns: ([tokio::sync::Mutex<()>; IN_FLIGHT], RandomState),
    health: Mutex<Result<Vec<String>, LdapError>>,
}

#[derive(Debug)]
struct KnownUser {
    /// Each connection of the user has a reference.
    membership: Arc<Membership>,
    /// When the query that returned it began.
    read_at: Instant,
    history: History,
}

impl KnownUser {
    fn new(read_at: Instant) -> Self {
        Self { membership: Arc::default(), read_at, history: History::default() }
    }

    /// An outage must not enable an account again.
    fn is_current(&self, max_age: Duration) -> bool {
        self.read_at.elapsed() < max_age
            || matches!(*self.membership.get(), AccountState::Disabled | AccountState::Removed)
    }
}

impl Directory {
    /// Reads the truststore and the password file, and connects to no server yet. Blocks.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn new(options: &LdapOptions, clock: Clock) -> Result<Self, LdapError> {
        Ok(Self {
            servers: Arc::new(Servers::new(options, clock)?),
            schema: Schema::new(options),
            options: options.clone(),
            users: Mutex::default(),
            passwords: Mutex::new(Passwords::new()),
            turns: Default::default(),
            health: Mutex::new(Ok(Vec::new())),
        })
    }

    /// The directory's options.
    pub fn options(&self) -> &LdapOptions {
        &self.options
    }

    /// Tests the service account, both subtrees and the cost of a lookup on each server. Returns the problems of single servers.
    ///
    /// # Errors
    /// The directory cannot be used.
    #[boxed]
    pub async fn check(&self) -> Result<Vec<String>, LdapError> {
        let test = |connection: Arc<Connection>| async move {
            let now = self.servers.now();
            let mut warnings = self.schema.check(&connection, now).await?;
            warnings.extend(self.schema.advise(&connection, now).await?);
            warnings.extend(self.schema.check_times(&connection, now).await);
            Ok(warnings)
        };
        self.servers.test(test).await
    }

    /// The problems that the latest periodic test has found in a usable directory.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn health(&self) -> Result<Vec<String>, LdapError> {
        self.health.lock().clone()
    }

    /// Whether the latest periodic test has found a usable server.
    pub fn is_available(&self) -> bool {
        self.health.lock().is_ok()
    }

    /// Returns a warning if a principal of an ACL or of `super.users` cannot match as intended.
    ///
    /// # Errors
    /// The directory has failed.
    #[boxed]
    pub async fn check_principal(
        &self,
        principal: &str,
        has_scram_password: bool,
        is_super_user: bool,
    ) -> Result<Option<String>, LdapError> {
        let problem = match principal.split_once(':') {
            Some(("Group", name)) if name != "*" || is_super_user => {
                let resolve =
                    |connection: Arc<Connection>| async move { self.schema.resolve(&connection, name).await };
                match self.servers.query(resolve).await?.as_slice() {
                    [] => {
                        "matches no group in the directory; check the name and ldap.group.base.dn".to_owned()
                    }
                    [_] => return Ok(None),
                    several => format!(
                        "grants nothing, because several groups have this name; use Group:{}",
                        several.join(" or Group:")
                    ),
                }
            }
            Some(("User", name)) if !["*", "ANONYMOUS"].contains(&name) && !self.options.is_local(name) => {
                let find = |connection: Arc<Connection>| async move {
                    self.schema.user(&connection, name, self.servers.now()).await
                };
                match self.servers.query(find).await? {
                    Some(user) if user.name != name => {
                        format!(
                            "does not match the account; use the directory's spelling, User:{}",
                            user.name
                        )
                    }
                    Some(user) if has_scram_password => format!(
                        "is both a SCRAM user and the account '{}'; if they are unrelated, add the user to ldap.local.users",
                        user.dn()
                    ),
                    None if self.options.is_account_required && !is_super_user => {
                        "has no account in the directory; check the name, or add it to ldap.local.users"
                            .to_owned()
                    }
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        };
        Ok(Some(format!("{principal} {problem}")))
    }

    /// Verifies a password, and returns the user under the directory's spelling of the name.
    ///
    /// # Errors
    /// The credentials are wrong, or cannot be verified now.
    #[boxed]
    pub async fn log_in(&self, name: &str, password: &str) -> Result<Principal, SaslError> {
        // RFC 4513 makes a bind with an empty password an unauthenticated one, which many servers accept.
        if password.is_empty() || name.len().max(password.len()) > MAX_CREDENTIAL_BYTES {
            return Err(SaslError::InvalidCredentials);
        }
        let attempt = self.passwords.lock().attempt(name, password);
        let (turns, hasher) = &self.turns;
        let _turn = turns[hasher.hash_one(fold_case(name)) as usize % IN_FLIGHT].lock().await;
        let remembered = |max_age| self.passwords.lock().accepted(&attempt, max_age);
        let principal = |(account, version): Login| Principal::user(account).with_password(version);
        if let Some(login) = remembered(REFRESH).filter(|login| self.agrees_with(login)) {
            return Ok(principal(login));
        }
        let verified =
            self.servers.query(|connection| self.verify(connection, (name, password), attempt)).await;
        match verified.unwrap_or_else(|error| Err(unavailable(&error))) {
            Err(error @ SaslError::Unavailable(_)) => {
                remembered(self.options.max_age).map(principal).ok_or(error)
            }
            result => result.map(principal),
        }
    }

    /// Whether the last known state of the account has the password of this login.
    fn agrees_with(&self, (name, version): &Login) -> bool {
        let state = self.users.lock().get(name).map(|user| user.membership.get());
        matches!(state.as_deref(), Some(AccountState::Enabled(account)) if account.password == Some(*version))
    }

    /// Only the outer error leads to the next server, so a wrong password reaches only one server.
    async fn verify(
        &self,
        connection: Arc<Connection>,
        (name, password): (&str, &str),
        attempt: CredentialHash,
    ) -> Result<Result<Login, SaslError>, LdapError> {
        let now = self.servers.now();
        let find = || self.schema.user(&connection, name, now);
        let user = find().await?;
        let version = match &user {
            Some(user) => self.schema.password_version(&connection, user, now).await?,
            None => None,
        };
        let Some((user, version)) = user.as_ref().zip(version) else {
            self.passwords.lock().forget(&attempt);
            return self.refuse(&connection, name, user).await.map(Err);
        };
        let login = (Arc::from(user.name.as_str()), version);
        if !self.agrees_with(&login) {
            self.read_from(&connection, &user.name).await?;
        }
        if let Some(known) = self.users.lock().get(user.name.as_str()) {
            known.history.check_entry(connection.server, &user.password)?;
        }
        let mut before = user.password;
        if self.passwords.lock().refuses(&attempt, &before, Instant::now()) {
            return Ok(Err(SaslError::InvalidCredentials));
        }
        if self.passwords.lock().is_doubtful(&attempt, &before) {
            if self.schema.tolerates_failure(&connection, &before).await {
                spread().await;
                before = find().await?.map_or(before, |user| user.password);
            }
            if !self.schema.tolerates_failure(&connection, &before).await {
                return Ok(Err(denied(
                    "the password is probably outdated, and another failure could lock the account",
                )));
            }
        }
        Ok(match self.servers.verify(connection.server, user.dn(), password).await? {
            Ok(Verdict::Accepted) => {
                self.passwords.lock().accept(attempt, login.clone());
                Ok(login)
            }
            Ok(verdict) => {
                let after = find().await.ok().flatten().map_or(before, |user| user.password);
                self.passwords.lock().reject(attempt, verdict, (before, after), Instant::now());
                Err(SaslError::InvalidCredentials)
            }
            Err(error) => Err(unavailable(&error)),
        })
    }

    /// Records that an account cannot log in, so that neither a replica nor an outage restores its access.
    async fn refuse(
        &self,
        connection: &Connection,
        name: &str,
        user: Option<User>,
    ) -> Result<SaslError, LdapError> {
        let Some(user) = user else {
            // Any client can invent names, so only known ones are recorded.
            let known = self
                .users
                .lock()
                .keys()
                .filter(|it| it.eq_ignore_ascii_case(name))
                .cloned()
                .collect::<Vec<_>>();
            for name in known {
                self.read_from(connection, &name).await?;
            }
            return Ok(SaslError::InvalidCredentials);
        };
        self.read_from(connection, &user.name).await?;
        Ok(match user.is_disabled {
            true => denied(&Refusal::Disabled.to_string()),
            false => denied("the account does not match ldap.login.filter"),
        })
    }

    /// The membership of a user, which stays current for as long as it is referenced. If the directory fails, an earlier result is used
    /// within `ldap.cache.max.age.ms`.
    ///
    /// # Errors
    /// The user's groups are unknown. The membership that comes with the error becomes known when the directory answers again.
    #[boxed]
    pub async fn membership(&self, name: &str) -> Result<Arc<Membership>, (LdapError, Arc<Membership>)> {
        let is_known = |user: &KnownUser| *user.membership.get() != AccountState::Unknown;
        if let Some(user) =
            self.users.lock().get(name).filter(|user| user.read_at.elapsed() < REFRESH && is_known(user))
        {
            return Ok(Arc::clone(&user.membership));
        }
        self.read(name).await.or_else(|error| {
            let mut users = self.users.lock();
            let user = users.entry(name.into()).or_insert_with(|| KnownUser::new(Instant::now()));
            if is_known(user) && user.is_current(self.options.max_age) {
                return Ok(Arc::clone(&user.membership));
            }
            user.membership.set(AccountState::Unknown);
            Err((error, Arc::clone(&user.membership)))
        })
    }

    /// Reads a user now.
    ///
    /// # Errors
    /// The directory has failed.
    #[boxed]
    pub async fn read(&self, name: &str) -> Result<Arc<Membership>, LdapError> {
        self.servers.query(|connection| async move { self.read_from(&connection, name).await }).await
    }

    async fn read_from(&self, connection: &Connection, name: &str) -> Result<Arc<Membership>, LdapError> {
        let began = Instant::now();
        self.record(name, Box::pin(self.schema.read(connection, name, self.servers.now())).await?, began)
    }

    fn record(&self, name: &str, reading: Reading, read_at: Instant) -> Result<Arc<Membership>, LdapError> {
        let mut users = self.users.lock();
        let user = users.entry(name.into()).or_insert_with(|| KnownUser::new(read_at));
        let previous = user.membership.get();
        // A slow query must not replace the result of a later one.
        if read_at >= user.read_at || *previous == AccountState::Unknown {
            let state = user.history.admit(reading)?;
            if let AccountState::Enabled(account) = &state
                && !account.ambiguous.is_empty()
                && !matches!(&*previous, AccountState::Enabled(old) if old.ambiguous == account.ambiguous)
            {
                warn!(user = ?name, groups = ?account.ambiguous, "several groups in the directory have the same name, which therefore matches only Deny ACLs; use their distinguished names in ACLs");
            }
            user.read_at = read_at;
            user.membership.set(state);
        }
        Ok(Arc::clone(&user.membership))
    }

    /// Keeps the memberships of connected users current. Runs until the future is dropped.
    #[boxed]
    pub async fn keep_current(&self) {
        let refreshing = async {
            loop {
                futures::future::join(self.refresh(), sleep(REFRESH)).await;
            }
        };
        let testing = async {
            loop {
                futures::future::join(self.test(), sleep(REFRESH)).await;
            }
        };
        // A slow directory must not delay the expiry of its results.
        let expiring = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                self.expire();
            }
        };
        futures::future::join3(testing, refreshing, expiring).await;
    }

    async fn test(&self) {
        let servers = Arc::clone(&self.servers);
        let Ok(reloaded) = tokio::task::spawn_blocking(move || servers.reload()).await else { return };
        let test = |connection: Arc<Connection>| async move {
            self.schema.check(&connection, self.servers.now()).await
        };
        let mut health = self.servers.test(test).await;
        match (&mut health, reloaded) {
            (_, Ok(())) => {}
            (Ok(problems), Err(file)) => problems.push(file.to_string()),
            (Err(error), Err(file)) => *error = LdapError::Failed(format!("{file}; {error}")),
        }
        let previous = std::mem::replace(&mut *self.health.lock(), health.clone());
        match health {
            _ if previous.as_ref().ok() == health.as_ref().ok() => {}
            Err(error) => {
                warn!(%error, "the directory cannot be used; users are refused once their last known groups are older than ldap.cache.max.age.ms");
            }
            Ok(problems) if problems.is_empty() => info!("the directory can be used again"),
            Ok(problems) => {
                warn!(problems = problems.join("; "), "the directory can be used, but needs attention");
            }
        }
    }

    async fn refresh(&self) {
        let is_connected = |(_, user): &(_, &KnownUser)| Arc::strong_count(&user.membership) > 1;
        let names: Vec<_> =
            self.users.lock().iter().filter(is_connected).map(|(name, _)| Arc::clone(name)).collect();
        let reads: Vec<_> = names.iter().map(|name| self.read(name)).collect();
        let results: Vec<_> = stream::iter(reads).buffer_unordered(IN_FLIGHT).collect().await;
        if let Some(error) = results.into_iter().find_map(Result::err).filter(|_| self.is_available()) {
            warn!(%error, "could not read the groups of a user from the directory");
        }
    }

    fn expire(&self) {
        self.users.lock().retain(|_, user| {
            let is_recent = user.is_current(self.options.max_age);
            if !is_recent && *user.membership.get() != AccountState::Unknown {
                user.membership.set(AccountState::Unknown);
            }
            is_recent || user.history.had_account || Arc::strong_count(&user.membership) > 1
        });
    }
}

fn unavailable(error: &LdapError) -> SaslError {
    SaslError::Unavailable(format!("cannot verify a password in the directory: {error}"))
}

/// Only the logs get the reason, because the client has not proved its identity.
fn denied(reason: &str) -> SaslError {
    SaslError::Denied { message: SaslError::InvalidCredentials.to_string(), reason: reason.to_owned() }
}
