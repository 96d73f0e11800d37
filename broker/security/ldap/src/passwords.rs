//! Remembers the directory's verdicts on passwords, so that a client that keeps retrying does not lock its account. Pure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ring::hmac;
use ring::rand::SystemRandom;
use tokio::time::Instant;

/// How long a wrong password is rejected without a bind.
const REJECTION: Duration = Duration::from_secs(120);
/// The number of rejections that are remembered. Any client can cause them.
const MAX_REJECTIONS: usize = 10_000;

/// A keyed hash of a name and a password.
pub(crate) type CredentialHash = [u8; 32];

#[derive(Debug)]
pub(crate) struct Passwords {
    key: hmac::Key,
    /// The account's name, and the time of the bind.
    accepted: HashMap<CredentialHash, (Arc<str>, Instant)>,
    rejected: HashMap<CredentialHash, Instant>,
}

impl Passwords {
    pub(crate) fn new() -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .expect("the system has random numbers");
        Self { key, accepted: HashMap::new(), rejected: HashMap::new() }
    }

    /// PLAIN allows no zero byte in a name.
    pub(crate) fn attempt(&self, name: &str, password: &str) -> CredentialHash {
        let tag = hmac::sign(&self.key, format!("{name}\0{password}").as_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// The account that this attempt has signed in to within `max_age`.
    pub(crate) fn accepted(&self, attempt: &CredentialHash, max_age: Duration) -> Option<Arc<str>> {
        self.accepted.get(attempt).filter(|(_, at)| at.elapsed() < max_age).map(|(name, _)| Arc::clone(name))
    }

    pub(crate) fn is_rejected(&self, attempt: &CredentialHash) -> bool {
        self.rejected.get(attempt).is_some_and(|at| at.elapsed() < REJECTION)
    }

    /// Replaces the account's previous password, which must not work during an outage.
    pub(crate) fn accept(&mut self, attempt: CredentialHash, account: Arc<str>) {
        self.accepted.retain(|_, (name, _)| *name != account);
        self.accepted.insert(attempt, (account, Instant::now()));
    }

    pub(crate) fn reject(&mut self, attempt: CredentialHash) {
        self.accepted.remove(&attempt);
        if self.rejected.len() < MAX_REJECTIONS {
            self.rejected.insert(attempt, Instant::now());
        }
    }

    pub(crate) fn expire(&mut self, max_age: Duration) {
        self.accepted.retain(|_, (_, at)| at.elapsed() < max_age);
        self.rejected.retain(|_, at| at.elapsed() < REJECTION);
    }
}
