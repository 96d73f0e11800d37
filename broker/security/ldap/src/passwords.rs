//! Remembers the directory's verdicts on passwords, so that a client that keeps retrying does not lock its account. Pure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_sasl::{PasswordVersion, fold_case};
use ring::hmac;
use ring::rand::SystemRandom;
use tokio::time::Instant;

use crate::connection::Verdict;
use crate::entry::PasswordState;

/// How long a wrong password is remembered after its last use, if the directory shows when the password changes.
const WRONG: Duration = Duration::from_secs(86_400);
/// How long it is remembered after the bind otherwise.
const WRONG_UNWATCHED: Duration = Duration::from_secs(35 * 60);
/// A locked account rejects the right password too, and further failures do it no harm.
const BARRED: Duration = Duration::from_secs(15);
/// The number of rejections that are remembered. Any client can cause them.
const MAX_REJECTIONS: usize = 10_000;

/// A keyed hash of a name and a password.
pub(crate) type CredentialHash = [u8; 32];

/// An account's name, and the version of the password that it has accepted.
pub(crate) type Login = (Arc<str>, PasswordVersion);

#[derive(Debug)]
pub(crate) struct Passwords {
    key: hmac::Key,
    /// The latest two passwords of each account. Only the latest has the time of its bind.
    accepted: HashMap<CredentialHash, (Login, Option<Instant>)>,
    rejected: HashMap<CredentialHash, Rejection>,
}

#[derive(Debug)]
struct Rejection {
    /// The state just after the bind.
    state: PasswordState,
    until: Instant,
    is_watched: bool,
}

impl Passwords {
    pub(crate) fn new() -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .expect("the system has random numbers");
        Self { key, accepted: HashMap::new(), rejected: HashMap::new() }
    }

    /// PLAIN allows no zero byte in a name.
    pub(crate) fn attempt(&self, name: &str, password: &str) -> CredentialHash {
        let tag = hmac::sign(&self.key, format!("{}\0{password}", fold_case(name)).as_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// The result of this attempt, if it has succeeded within `max_age`.
    pub(crate) fn accepted(&self, attempt: &CredentialHash, max_age: Duration) -> Option<Login> {
        let (login, at) = self.accepted.get(attempt)?;
        ((*at)?.elapsed() < max_age).then(|| login.clone())
    }

    /// Whether this was the account's password before its last change. It is probably wrong, but may have been set again.
    pub(crate) fn is_previous(&self, attempt: &CredentialHash, state: &PasswordState) -> bool {
        self.accepted.get(attempt).is_some_and(|((_, version), _)| version.changed != state.changed)
    }

    /// Whether the attempt is refused without a bind.
    pub(crate) fn refuses(&mut self, attempt: &CredentialHash, state: &PasswordState, now: Instant) -> bool {
        // The directory's counter shows that other brokers have already tried.
        if self.is_previous(attempt, state) && !state.tolerates_failure() {
            return true;
        }
        let Some(Rejection { state: then, until, is_watched }) = self.rejected.get_mut(attempt) else {
            return false;
        };
        // Without a password policy, any change may be a new password. With one, a failed bind is a change too.
        let has_policy = then.changed.is_some() || then.failures > 0;
        let has_changed = then.changed != state.changed
            || (then.is_locked && !state.is_locked)
            || (!has_policy && then.modified != state.modified);
        let applies = now < *until && !has_changed;
        if applies && *is_watched {
            *until = now + WRONG;
        }
        applies
    }

    /// Replaces the account's previous password, which must not work during an outage.
    pub(crate) fn accept(&mut self, attempt: CredentialHash, login: Login) {
        if self.accepted.get(&attempt).is_none_or(|(_, at)| at.is_none()) {
            self.accepted.retain(|_, ((name, _), at)| *name != login.0 || at.take().is_some());
        }
        self.rejected.remove(&attempt);
        self.accepted.insert(attempt, (login, Some(Instant::now())));
    }

    pub(crate) fn reject(
        &mut self,
        attempt: CredentialHash,
        verdict: Verdict,
        state: PasswordState,
        now: Instant,
    ) {
        self.accepted.remove(&attempt);
        if self.rejected.len() >= MAX_REJECTIONS {
            let first = self.rejected.iter().min_by_key(|(_, it)| it.until).map(|(attempt, _)| *attempt);
            self.rejected.remove(&first.expect("the limit is not zero"));
        }
        let lifetime = match state.changed {
            _ if verdict == Verdict::Barred || state.is_locked => BARRED,
            // If the directory has counted no failure, the reason may be another one, such as a lock that is hidden.
            Some(_) if state.failures > 0 => WRONG,
            _ => WRONG_UNWATCHED,
        };
        self.rejected
            .insert(attempt, Rejection { state, until: now + lifetime, is_watched: lifetime == WRONG });
    }

    /// Ensures that an attempt does not succeed during an outage.
    pub(crate) fn forget(&mut self, attempt: &CredentialHash) {
        self.accepted.remove(attempt);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: CredentialHash = [1; 32];

    #[test]
    fn thirty_brokers_stop_trying_a_previous_password_at_two_failures() {
        let mut brokers = [(); 30].map(|()| Passwords::new());
        for broker in &mut brokers {
            broker.accept(OLD, ("ann".into(), PasswordVersion::default()));
            for _ in 0..2 {
                broker.accept(
                    [2; 32],
                    ("ann".into(), PasswordVersion { changed: Some(1), accepts_previous: false }),
                );
            }
            assert_eq!(broker.accepted(&OLD, Duration::MAX), None);
        }
        let mut state = PasswordState { changed: Some(1), ..PasswordState::default() };
        for now in (0..72).map(|hour| Instant::now() + Duration::from_secs(hour * 3_600)) {
            for broker in &mut brokers {
                if !broker.refuses(&OLD, &state, now) {
                    state.failures += 1;
                    broker.reject(OLD, Verdict::Wrong, state, now);
                }
            }
        }
        assert_eq!(state.failures, 2);
    }

    #[test]
    fn a_rejection_ends_with_its_possible_cause() {
        let (bare, now) = (PasswordState::default(), Instant::now());
        let counted = PasswordState { changed: Some(1), failures: 1, ..bare };
        let locked = PasswordState { is_locked: true, ..counted };
        for (then, state, later, is_refused) in [
            (counted, PasswordState { modified: Some(2), ..locked }, WRONG_UNWATCHED, true),
            (counted, PasswordState { changed: Some(2), ..counted }, Duration::ZERO, false),
            (locked, counted, Duration::ZERO, false),
            (locked, locked, BARRED, false),
            (bare, bare, Duration::from_secs(1_800), true),
            (bare, bare, WRONG_UNWATCHED, false),
            (bare, PasswordState { modified: Some(2), ..bare }, Duration::ZERO, false),
        ] {
            let mut passwords = Passwords::new();
            passwords.reject(OLD, Verdict::Wrong, then, now);
            assert_eq!(passwords.refuses(&OLD, &state, now + later), is_refused, "{then:?} {state:?}");
        }
    }
}
