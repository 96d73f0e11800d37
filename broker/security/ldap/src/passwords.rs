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

/// How long a rejection applies if the directory has counted it, and shows when the password changes.
const WRONG: Duration = Duration::from_secs(86_400);
/// How long it applies if the directory shows too little.
const WRONG_UNWATCHED: Duration = Duration::from_secs(35 * 60);
/// How long it applies if the directory has not counted it. A locked or expired account rejects the right password too.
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
    is_counted: bool,
    until: Instant,
    /// An earlier end, unless a failure appears meanwhile. A replica that forwards failures shows them late.
    uncounted_until: Option<Instant>,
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

    /// Whether the password was rejected earlier, or was the account's before its last change. It may have been set again.
    pub(crate) fn is_doubtful(&self, attempt: &CredentialHash, state: &PasswordState) -> bool {
        self.accepted.get(attempt).is_some_and(|((_, version), _)| version.changed != state.changed)
            || self.rejected.get(attempt).is_some_and(|it| it.is_counted && it.state.changed == state.changed)
    }

    /// Whether the attempt is refused without a bind.
    pub(crate) fn refuses(&self, attempt: &CredentialHash, state: &PasswordState, now: Instant) -> bool {
        let Some(Rejection { state: then, until, uncounted_until, .. }) = self.rejected.get(attempt) else {
            return false;
        };
        // Without the time of a change, a reset of the failures may be a new password. Without failures too, any change may be.
        let has_changed = match (then.changed.or(state.changed), then.failures) {
            (Some(_), _) => then.changed != state.changed,
            (None, 0) => then.modified != state.modified,
            (None, _) => state.failures == 0,
        };
        let was_unlocked = then.is_locked && !state.is_locked;
        let until = uncounted_until.filter(|_| !state.has_failed_since(then)).unwrap_or(*until);
        now < until && !has_changed && !was_unlocked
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
        (before, after): (PasswordState, PasswordState),
        now: Instant,
    ) {
        self.accepted.remove(&attempt);
        if self.rejected.len() >= MAX_REJECTIONS {
            let first = self.rejected.iter().min_by_key(|(_, it)| it.until).map(|(attempt, _)| *attempt);
            self.rejected.remove(&first.expect("the limit is not zero"));
        }
        let is_counted = verdict == Verdict::Wrong && after.has_failed_since(&before);
        // The account may have been unlocked or given this password during the bind.
        let is_locked = after.is_locked || (before.is_locked && !is_counted);
        let state = PasswordState { changed: before.changed, is_locked, ..after };
        let lifetime = match state.changed {
            _ if verdict == Verdict::Barred || is_locked => BARRED,
            Some(_) if is_counted => WRONG,
            _ => WRONG_UNWATCHED,
        };
        // Without any failure in the entry, the counter may be hidden. Behind a load balancer, another server may have counted.
        let is_uncounted = !is_counted && before.failures > 0 && !self.rejected.contains_key(&attempt);
        let uncounted_until = is_uncounted.then_some(now + BARRED);
        self.rejected
            .insert(attempt, Rejection { state, is_counted, until: now + lifetime, uncounted_until });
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
                if !broker.refuses(&OLD, &state, now)
                    && (state.failures < 2 || !broker.is_doubtful(&OLD, &state))
                {
                    let before = state;
                    state.failures += 1;
                    broker.reject(OLD, Verdict::Wrong, (before, state), now);
                }
            }
        }
        assert_eq!(state.failures, 2);
    }

    #[test]
    fn a_rejection_that_the_directory_has_not_counted_ends_soon() {
        let state = PasswordState {
            changed: Some(1),
            failures: 1,
            last_failure: Some(2),
            ..PasswordState::default()
        };
        let (mut passwords, now) = (Passwords::new(), Instant::now());
        passwords.reject(OLD, Verdict::Wrong, (state, state), now);
        assert!(!passwords.refuses(&OLD, &state, now + BARRED));
        assert!(passwords.refuses(&OLD, &PasswordState { last_failure: Some(3), ..state }, now + BARRED));
        passwords.reject(OLD, Verdict::Wrong, (state, state), now);
        assert!(passwords.refuses(&OLD, &state, now + BARRED), "only the first one does");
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
            (counted, counted, WRONG, false),
            (PasswordState { failures: 1, ..bare }, bare, Duration::ZERO, false),
            (locked, locked, BARRED, false),
            (bare, bare, Duration::from_secs(1_800), true),
            (bare, bare, WRONG_UNWATCHED, false),
            (bare, PasswordState { modified: Some(2), ..bare }, Duration::ZERO, false),
        ] {
            let mut passwords = Passwords::new();
            passwords.reject(OLD, Verdict::Wrong, (PasswordState { failures: 0, ..then }, then), now);
            assert!(passwords.refuses(&OLD, &then, now + later / 2));
            assert_eq!(passwords.refuses(&OLD, &state, now + later), is_refused, "{then:?} {state:?}");
        }
    }
}
