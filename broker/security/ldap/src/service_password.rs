//! Decides when the service account may bind. All brokers share its lockout counter, so a rejection is not retried like a network
//! fault. Pure.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use aquifer_options::Secret;
use tokio::time::Instant;

/// Longer than the period in which the usual policies count failures. It doubles with each rejection by the same server.
const FIRST_DELAY: Duration = Duration::from_secs(35 * 60);
const MAX_DOUBLINGS: u32 = 5;
/// A replica that is empty or lags rejects the right password, so one more server is tried with a new password after this time.
const SECOND_SERVER: Duration = Duration::from_secs(60);
pub(crate) const REMEDY: &str = "check ldap.bind.dn and that the account is not locked, and then write the current password to \
     ldap.bind.password.file, or set ldap.bind.password and restart the node";

#[derive(Debug, Default)]
pub(crate) struct ServicePassword {
    /// The password, and the time at which its file was written.
    source: Option<(Secret, Option<SystemTime>)>,
    /// Counts the changes of `source`.
    generation: u64,
    is_outdated: bool,
    was_tried: bool,
    /// No server is tried before this time.
    paused_until: Option<Instant>,
    /// For each server, the time of the next attempt and the number of rejections.
    rejections: HashMap<usize, (Instant, u32)>,
}

impl ServicePassword {
    /// Writing the same password again permits a new attempt, for example after the account was unlocked.
    pub(crate) fn load(&mut self, password: Secret, written: Option<SystemTime>) {
        if self.source.as_ref().is_none_or(|(old, at)| old.reveal() != password.reveal() || *at != written) {
            *self = Self {
                source: Some((password, written)),
                generation: self.generation + 1,
                ..Self::default()
            };
        }
    }

    /// The password and its generation, or the reason why it must not be sent to this server.
    pub(crate) fn for_server(&self, server: usize, now: Instant) -> Result<(Secret, u64), &'static str> {
        if self.is_outdated {
            return Err("the service account's password has changed in the directory");
        }
        if self.rejections.get(&server).is_some_and(|(until, _)| now < *until) {
            return Err("it has rejected the service account, and more attempts could lock the account");
        }
        if self.paused_until.is_some_and(|until| now < until) {
            return Err("not tried, because another server has rejected the service account");
        }
        let (password, _) = self.source.as_ref().ok_or("the service account has no password")?;
        Ok((password.clone(), self.generation))
    }

    /// A server has accepted the password, or shows that it has not changed since then.
    pub(crate) fn confirm(&mut self, generation: u64, server: usize) {
        if generation == self.generation {
            (self.was_tried, self.paused_until) = (true, None);
            self.rejections.remove(&server);
        }
    }

    pub(crate) fn reject(&mut self, generation: u64, server: usize, now: Instant) {
        if generation == self.generation {
            let (until, count) = self.rejections.entry(server).or_insert((now, 0));
            *until = now + FIRST_DELAY * 2_u32.pow(MAX_DOUBLINGS.min(*count));
            *count += 1;
            self.paused_until = Some(if self.was_tried { *until } else { now + SECOND_SERVER });
            self.was_tried = true;
        }
    }

    /// The directory has a newer password.
    pub(crate) fn outdate(&mut self, generation: u64) {
        self.is_outdated |= generation == self.generation;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded() -> ServicePassword {
        let mut password = ServicePassword::default();
        password.load(Secret::new("a"), None);
        password
    }

    /// The minutes of two hours in which one of three rejecting servers receives the password.
    fn attempts(password: &mut ServicePassword) -> Vec<u64> {
        let (start, mut minutes) = (Instant::now(), Vec::new());
        for (minute, server) in (0..120).flat_map(|minute| [0, 1, 2].map(|server| (minute, server))) {
            let now = start + Duration::from_secs(minute * 60);
            password.load(Secret::new("a"), None);
            if let Ok((_, generation)) = password.for_server(server, now) {
                password.reject(generation, server, now);
                minutes.push(minute);
            }
        }
        minutes
    }

    #[test]
    fn a_rejected_password_is_retried_rarely_and_an_outdated_one_never() {
        assert_eq!(attempts(&mut loaded()), [0, 1, 36, 106]);
        let (mut worked, mut outdated) = (loaded(), loaded());
        worked.confirm(1, 0);
        assert_eq!(attempts(&mut worked), [0, 35, 105]);
        outdated.outdate(1);
        assert!(attempts(&mut outdated).is_empty());
        outdated.load(Secret::new("a"), Some(SystemTime::UNIX_EPOCH));
        outdated.outdate(1);
        assert!(outdated.for_server(0, Instant::now()).is_ok());
    }

    #[test]
    fn one_rejecting_replica_does_not_block_the_others() {
        let (mut password, now) = (loaded(), Instant::now());
        password.reject(1, 1, now);
        password.confirm(1, 0);
        assert_eq!([0, 1, 2].map(|server| password.for_server(server, now).is_ok()), [true, false, true]);
    }
}
