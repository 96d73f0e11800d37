//! Limits the rate of sign-in attempts for each user and address, so that wrong passwords do not lock out other users.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The time between two attempts for one user from one address, unless the first succeeds.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// In the extensions of a response: the HTTP port delays the response by this long, after it has released the request's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay(pub Duration);

/// When the recent attempts began. They count from their start, so that a browser gains nothing by disconnecting.
#[derive(Debug, Default)]
pub(crate) struct SignInLimiter {
    /// By a keyed hash, because a name can be as long as a form.
    began: Mutex<HashMap<u64, Instant>>,
    hasher: RandomState,
}

impl SignInLimiter {
    /// Records an attempt; false if the previous one was too recent.
    pub(crate) fn begin(&self, address: IpAddr, user: &str, now: Instant) -> bool {
        let (key, mut began) = (self.hasher.hash_one((address, user)), self.lock());
        began.retain(|_, began| now - *began < RETRY_AFTER);
        let is_allowed = !began.contains_key(&key);
        began.entry(key).or_insert(now);
        is_allowed
    }

    /// Forgets an attempt that was not a wrong guess.
    pub(crate) fn forget(&self, address: IpAddr, user: &str) {
        self.lock().remove(&self.hasher.hash_one((address, user)));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Instant>> {
        self.began.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_delays_only_the_same_user_at_the_same_address() {
        let (attempts, now) = (SignInLimiter::default(), Instant::now());
        let (here, there) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        assert!(attempts.begin(here, "ann", now) && !attempts.begin(here, "ann", now + RETRY_AFTER / 2));
        assert!(attempts.begin(here, "bob", now) && attempts.begin(there, "ann", now));
        attempts.forget(here, "bob");
        assert!(attempts.begin(here, "bob", now) && attempts.begin(here, "ann", now + RETRY_AFTER));
    }
}
