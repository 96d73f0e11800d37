//! The directory as a broker uses it: logins, and memberships that are kept current.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::{Clock, boxed};
use aquifer_sasl::{AccountState, Membership, Principal, SaslError, fold_case};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::account::Schema;
use crate::passwords::Passwords;
use crate::servers::Servers;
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
    servers: Servers,
    schema: Schema,
    urls: Vec<String>,
    max_age: Duration,
    clock: Clock,
    users: Mutex<HashMap<Arc<str>, KnownUser>>,
    passwords: Mutex<Passwords>,
    /// The logins of one user take turns, so that the connections of a client cause one bind.
    turns: ([tokio::sync::Mutex<()>; IN_FLIGHT], RandomState),
    is_available: AtomicBool,
}

#[derive(Debug)]
struct KnownUser {
    /// Each connection of the user has a reference.
    membership: Arc<Membership>,
    /// When the query that returned it began.
    read_at: Instant,
}

impl Directory {
    /// Reads the truststore, and connects to no server yet. Blocks.
    ///
    /// # Errors
    /// The truststore is unusable.
    pub fn new(options: &LdapOptions, clock: Clock) -> Result<Self, LdapError> {
        Ok(Self {
            servers: Servers::new(options)?,
            schema: Schema::new(options),
            urls: options.urls.clone(),
            max_age: options.max_age,
            clock,
            users: Mutex::default(),
            passwords: Mutex::new(Passwords::new()),
            turns: Default::default(),
            is_available: AtomicBool::new(true),
        })
    }

    /// Tests each server, the service account and both subtrees. Returns the failures of servers that others make up for.
    ///
    /// # Errors
    /// The directory cannot be used.
    #[boxed]
    pub async fn check(&self) -> Result<Vec<String>, LdapError> {
        self.schema.check(&self.servers, self.clock.wall_ms()).await?;
        let connections =
            futures::future::join_all(self.urls.iter().map(|url| self.servers.connect(url))).await;
        Ok(connections.into_iter().filter_map(Result::err).collect())
    }

    /// Whether the latest periodic test of the directory has succeeded.
    pub fn is_available(&self) -> bool {
        self.is_available.load(Ordering::Relaxed)
    }

    /// Verifies a password, and returns the user under the directory's spelling of the name.
    ///
    /// # Errors
    /// The credentials are wrong, or cannot be verified now.
    #[boxed]
    pub async fn log_in(&self, name: &str, password: &str) -> Result<Principal, SaslError> {
        let attempt = self.passwords.lock().attempt(name, password);
        let (turns, hasher) = &self.turns;
        let _turn = turns[hasher.hash_one(fold_case(name)) as usize % IN_FLIGHT].lock().await;
        if name.len().max(password.len()) > MAX_CREDENTIAL_BYTES
            || self.passwords.lock().is_rejected(&attempt)
        {
            return Err(SaslError::InvalidCredentials);
        }
        if let Some(account) = self.passwords.lock().accepted(&attempt, REFRESH) {
            return Ok(Principal::user(account));
        }
        let verified = async {
            let Some(user) = self.schema.user(&self.servers, name).await? else { return Ok(None) };
            let is_accepted = self.servers.accepts(user.dn(), password).await?;
            Ok::<_, LdapError>(is_accepted.then(|| Arc::<str>::from(user.name)))
        };
        let (verified, mut passwords) = (verified.await, self.passwords.lock());
        match verified {
            Ok(Some(account)) => {
                passwords.accept(attempt, Arc::clone(&account));
                Ok(Principal::user(account))
            }
            Ok(None) => {
                passwords.reject(attempt);
                Err(SaslError::InvalidCredentials)
            }
            Err(error) => passwords.accepted(&attempt, self.max_age).map(Principal::user).ok_or_else(|| {
                SaslError::Unavailable(format!("cannot verify a password in the directory: {error}"))
            }),
        }
    }

    /// The membership of a user, which stays current for as long as it is referenced. If the directory fails, an earlier result is used
    /// within `ldap.cache.max.age.ms`.
    ///
    /// # Errors
    /// The user's groups are unknown. The membership that comes with the error becomes known when the directory answers again.
    #[boxed]
    pub async fn membership(&self, name: &str) -> Result<Arc<Membership>, (LdapError, Arc<Membership>)> {
        let known = |max_age| {
            let users = self.users.lock();
            let user = users.get(name).filter(|user| user.read_at.elapsed() < max_age)?;
            (*user.membership.get() != AccountState::Unknown).then(|| Arc::clone(&user.membership))
        };
        if let Some(membership) = known(REFRESH) {
            return Ok(membership);
        }
        self.read(name).await.or_else(|error| {
            let disabled = || known(Duration::MAX).filter(|it| *it.get() == AccountState::Disabled);
            let last = known(self.max_age).or_else(disabled);
            last.ok_or_else(|| (error, self.record(name, AccountState::Unknown, Instant::now())))
        })
    }

    /// Reads a user now.
    ///
    /// # Errors
    /// The directory has failed.
    #[boxed]
    pub async fn read(&self, name: &str) -> Result<Arc<Membership>, LdapError> {
        let began = Instant::now();
        let state = self.schema.read(&self.servers, name, self.clock.wall_ms()).await?;
        Ok(self.record(name, state, began))
    }

    fn record(&self, name: &str, state: AccountState, read_at: Instant) -> Arc<Membership> {
        let mut users = self.users.lock();
        let user =
            users.entry(name.into()).or_insert_with(|| KnownUser { membership: Arc::default(), read_at });
        // A slow query must not replace the result of a later one.
        if read_at >= user.read_at || *user.membership.get() == AccountState::Unknown {
            user.read_at = read_at;
            user.membership.set(state);
        }
        Arc::clone(&user.membership)
    }

    /// Keeps the memberships of connected users current. Runs until the future is dropped.
    #[boxed]
    pub async fn keep_current(&self) {
        let refreshing = async {
            loop {
                futures::future::join(self.refresh(), sleep(REFRESH)).await;
            }
        };
        // A slow directory must not delay the expiry of its results.
        let expiring = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                self.expire();
            }
        };
        futures::future::join(refreshing, expiring).await;
    }

    async fn refresh(&self) {
        let checked = self.schema.check(&self.servers, self.clock.wall_ms()).await;
        match (self.is_available.swap(checked.is_ok(), Ordering::Relaxed), &checked) {
            (true, Err(error)) => {
                warn!(%error, "the directory cannot be used; users are refused once their last known groups are older than ldap.cache.max.age.ms");
            }
            (false, Ok(())) => info!("the directory can be used again"),
            _ => {}
        }
        let is_connected = |(_, user): &(_, &KnownUser)| Arc::strong_count(&user.membership) > 1;
        let names: Vec<_> =
            self.users.lock().iter().filter(is_connected).map(|(name, _)| Arc::clone(name)).collect();
        let reads: Vec<_> = names.iter().map(|name| self.read(name)).collect();
        let results: Vec<_> = stream::iter(reads).buffer_unordered(IN_FLIGHT).collect().await;
        if let (Ok(()), Some(error)) = (checked, results.into_iter().find_map(Result::err)) {
            warn!(%error, "could not read the groups of a user from the directory");
        }
    }

    fn expire(&self) {
        self.passwords.lock().expire(self.max_age);
        self.users.lock().retain(|_, user| {
            // An outage must not enable an account again.
            let is_recent =
                user.read_at.elapsed() < self.max_age || *user.membership.get() == AccountState::Disabled;
            if !is_recent {
                user.membership.set(AccountState::Unknown);
            }
            is_recent || Arc::strong_count(&user.membership) > 1
        });
    }
}
