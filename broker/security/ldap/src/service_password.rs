//! Decides when the service account may bind. All brokers share its lockout counter, so a rejection is not retried like a network
//! fault. Pure.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use aquifer_options::Secret;
use tokio::time::Instant;

use crate::entry::PasswordState;

/// Longer than the period in which the usual policies count failures. It doubles with each rejection by the same server.
const FIRST_DELAY: Duration = Duration::from_secs(35 * 60);
const MAX_DOUBLINGS: u32 = 5;
/// The time for a new password to reach a replica, or the node's file.
const GRACE: Duration = Duration::from_secs(60);
pub(crate) const REJECTED: &str = "it rejects the service account";
const OUTDATED: &str = "the service account's password has changed in the directory";
const PAUSED: &str = "not tried, because another attempt with the service account's password has failed";
const UNTESTED: &str =
    "the configured password is untested, because the service account has recent failed logins";

/// The circumstances of a bind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) server: usize,
    /// The account's entry, if the server shows it before the bind.
    pub(crate) entry: Option<PasswordState>,
    /// The broker has a session on this server, so the bind only tests the configured password.
    pub(crate) is_test: bool,
    pub(crate) now: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct ServicePassword {
    configured: Option<Candidate>,
    written: Option<SystemTime>,
    /// The password that worked last, until the configured one is accepted.
    previous: Option<Candidate>,
}

#[derive(Debug)]
struct Candidate {
    password: Secret,
    generation: u64,
    standing: Standing,
    /// Whether this broker, or probably another one, has failed with it.
    is_doubtful: bool,
    /// One for each doubtful predecessor, so that its failure does not hold up a correction.
    tolerated_failures: i64,
    /// Applies to all servers.
    pause: Option<Delay>,
    /// For each server, the delay and the number of rejections.
    rejections: HashMap<usize, (Delay, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    New,
    Accepted,
    /// The directory has changed the password, and rejects the old one from this time on. The same password may have been set again.
    Outdated(Instant),
}

#[derive(Clone, Copy, Debug)]
struct Delay {
    until: Instant,
    entry: Option<PasswordState>,
}

impl Delay {
    /// A rejection says nothing about an entry that the rejecting server lacked, or had with another password.
    fn applies(&self, attempt: &Attempt) -> bool {
        attempt.now < self.until
            && attempt.entry.is_none_or(|entry| self.entry.is_some_and(|then| then.changed == entry.changed))
    }
}

impl Candidate {
    fn offer(&mut self, attempt: &Attempt) -> Result<(Secret, u64), &'static str> {
        if self.rejections.get(&attempt.server).is_some_and(|(delay, _)| delay.applies(attempt)) {
            return Err(REJECTED);
        }
        if self.pause.is_some_and(|delay| delay.applies(attempt)) {
            return Err(PAUSED);
        }
        let others_have_failed = attempt.entry.is_some_and(|entry| entry.failures > self.tolerated_failures);
        // Without the counter, nothing keeps all brokers from trying.
        let wait = if attempt.entry.is_some() { GRACE } else { FIRST_DELAY };
        match self.standing {
            Standing::Outdated(_) if others_have_failed => {
                // The counter may become unreadable when the session ends.
                self.pause = Some(Delay { until: attempt.now + FIRST_DELAY, entry: None });
                Err(OUTDATED)
            }
            Standing::Outdated(since) if attempt.now < since + wait => Err(OUTDATED),
            Standing::New if others_have_failed && attempt.is_test => {
                self.is_doubtful = true;
                Err(UNTESTED)
            }
            _ => Ok((self.password.clone(), self.generation)),
        }
    }
}

impl ServicePassword {
    /// Writing the same password again permits a new attempt, for example after the account was unlocked.
    pub(crate) fn load(&mut self, password: Secret, written: Option<SystemTime>) {
        let is_same = |old: &Candidate| old.password.reveal() == password.reveal();
        if self.configured.as_ref().is_some_and(is_same) && self.written == written {
            return;
        }
        let (mut generation, mut tolerated_failures) = (0, 0);
        if let Some(old) = self.configured.take() {
            generation = old.generation + 1;
            match old.standing {
                Standing::Accepted => self.previous = Some(old),
                _ => tolerated_failures = old.tolerated_failures + 1,
            }
        }
        let is_known = self.previous.take_if(|old| is_same(old)).is_some();
        let standing = if is_known { Standing::Accepted } else { Standing::New };
        self.written = written;
        self.configured = Some(Candidate {
            password,
            generation,
            standing,
            is_doubtful: false,
            tolerated_failures,
            pause: None,
            rejections: HashMap::new(),
        });
    }

    /// A password and its generation, or the reason why none may be sent.
    pub(crate) fn offer(&mut self, attempt: &Attempt) -> Result<(Secret, u64), &'static str> {
        let falls_back = !attempt.is_test && self.configured.as_ref().is_some_and(|it| it.is_doubtful);
        match self.previous.as_mut().filter(|_| falls_back).map(|it| it.offer(attempt)) {
            Some(Ok(previous)) => Ok(previous),
            _ => self.configured.as_mut().ok_or("the service account has no password")?.offer(attempt),
        }
    }

    pub(crate) fn is_configured(&self, generation: u64) -> bool {
        self.configured.as_ref().is_some_and(|it| it.generation == generation)
    }

    fn candidate(&mut self, generation: u64) -> Option<&mut Candidate> {
        self.configured.iter_mut().chain(&mut self.previous).find(|it| it.generation == generation)
    }

    pub(crate) fn accept(&mut self, generation: u64, server: usize) {
        if let Some(it) = self.candidate(generation) {
            (it.standing, it.pause, it.tolerated_failures) = (Standing::Accepted, None, 0);
            it.rejections.remove(&server);
        }
        self.previous.take_if(|it| it.generation < generation);
    }

    /// A session shows no change of the password, so a rejection by another server concerns only that server.
    pub(crate) fn confirm(&mut self, generation: u64) {
        if let Some(it) = self.candidate(generation).filter(|it| it.standing == Standing::Accepted) {
            it.pause = None;
        }
    }

    pub(crate) fn reject(&mut self, generation: u64, &Attempt { server, entry, now, .. }: &Attempt) {
        let Some(it) = self.candidate(generation) else { return };
        it.is_doubtful = true;
        let count = it.rejections.get(&server).map_or(0, |(_, count)| *count);
        let until = now + FIRST_DELAY * 2_u32.pow(MAX_DOUBLINGS.min(count));
        let may_lag = it.standing == Standing::New && it.rejections.is_empty() && entry.is_none();
        it.pause = Some(Delay { until: if may_lag { now + GRACE } else { until }, entry });
        // The longer delay gives the next attempt to another server.
        it.rejections.insert(server, (Delay { until: until + GRACE, entry }, count + 1));
    }

    /// The directory's password was set after this one was accepted.
    pub(crate) fn outdate(&mut self, generation: u64, since: Instant) {
        self.previous.take_if(|it| it.generation == generation);
        if let Some(it) = self.candidate(generation).filter(|it| it.standing == Standing::Accepted) {
            it.standing = Standing::Outdated(since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn working() -> ServicePassword {
        let mut password = ServicePassword::default();
        password.load(Secret::new("a"), None);
        password.accept(0, 0);
        password
    }

    fn blind(server: usize, minute: u32) -> Attempt {
        Attempt { server, entry: None, is_test: false, now: Instant::now() + GRACE * minute }
    }

    fn test(failures: i64) -> Attempt {
        Attempt {
            entry: Some(PasswordState { failures, ..PasswordState::default() }),
            is_test: true,
            ..blind(0, 1)
        }
    }

    #[test]
    fn a_rejected_password_is_retried_rarely_and_on_another_server() {
        let (mut password, mut attempts) = (working(), Vec::new());
        for (minute, server) in (0..120).flat_map(|minute| [(minute, 0), (minute, 1)]) {
            if password.offer(&blind(server, minute)).is_ok() {
                password.reject(0, &blind(server, minute));
                attempts.push((minute, server));
            }
        }
        assert_eq!(attempts, [(0, 0), (35, 1), (70, 0)]);
    }

    #[test]
    fn one_rejecting_replica_does_not_block_the_others() {
        let mut password = working();
        password.reject(0, &blind(1, 0));
        assert!(password.offer(&Attempt { is_test: false, ..test(0) }).is_ok());
        password.confirm(0);
        assert_eq!([0, 1, 2].map(|server| password.offer(&blind(server, 0)).is_ok()), [true, false, true]);
    }

    #[test]
    fn a_password_that_may_have_been_set_again_is_tried_unless_another_broker_has_failed() {
        let mut password = working();
        password.outdate(0, Instant::now());
        let attempts = [blind(0, 1), blind(0, 35), test(1), blind(0, 35), test(0)];
        assert_eq!(attempts.map(|it| password.offer(&it).is_ok()), [false, true, false, false, true]);
    }

    #[test]
    fn a_file_that_changes_during_an_outage_is_tried_first() {
        let mut password = working();
        password.load(Secret::new("b"), None);
        assert_eq!(password.offer(&blind(0, 0)).unwrap().0.reveal(), "b");
    }

    #[test]
    fn thirty_brokers_try_a_mistyped_file_once_and_its_correction_immediately() {
        let mut failures = 0;
        for mut broker in [(); 30].map(|()| working()) {
            broker.load(Secret::new("typo"), None);
            if let Ok((_, generation)) = broker.offer(&test(failures)) {
                broker.reject(generation, &test(failures));
                failures += 1;
            }
            assert_eq!(broker.offer(&blind(0, 1)).unwrap().0.reveal(), "a");
            broker.load(Secret::new("b"), None);
            assert_eq!(broker.offer(&test(failures)).unwrap().0.reveal(), "b");
        }
        assert_eq!(failures, 1);
    }
}
