use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::Instant;

/// The idle timeout of a session.
const LONGEST_IDLE: Duration = Duration::from_secs(3600);
/// The maximum lifetime of a session.
const LONGEST: Duration = Duration::from_secs(12 * 3600);
/// The maximum number of sessions. A further sign-in evicts the session that has been idle longest.
const MOST: usize = 200;

/// The sessions, by the token in the browser's cookie.
#[derive(Debug)]
pub(crate) struct Sessions<T>(HashMap<String, Entry<T>>);

#[derive(Debug)]
struct Entry<T> {
    session: T,
    began: Instant,
    used: Instant,
}

impl<T> Default for Sessions<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> Sessions<T> {
    /// Begins a session that is found by `token`.
    pub(crate) fn begin(&mut self, token: String, session: T, now: Instant) {
        self.0.retain(|_, entry| entry.lasts(now));
        if self.0.len() >= MOST
            && let Some(idlest) =
                self.0.iter().min_by_key(|(_, entry)| entry.used).map(|(token, _)| token.clone())
        {
            self.0.remove(&idlest);
        }
        self.0.insert(token, Entry { session, began: now, used: now });
    }

    /// Looks up an unexpired session. A user action resets its idle timeout, but an automatic refresh does not.
    pub(crate) fn find(&mut self, token: &str, clicked: bool, now: Instant) -> Option<&mut T> {
        if !self.0.get(token)?.lasts(now) {
            self.0.remove(token);
            return None;
        }
        let entry = self.0.get_mut(token)?;
        if clicked {
            entry.used = now;
        }
        Some(&mut entry.session)
    }

    pub(crate) fn end(&mut self, token: &str) {
        self.0.remove(token);
    }
}

impl<T> Entry<T> {
    fn lasts(&self, now: Instant) -> bool {
        now.duration_since(self.used) < LONGEST_IDLE && now.duration_since(self.began) < LONGEST
    }
}

/// 256 random bits, as text for cookies and forms.
pub(crate) fn secret() -> Result<String, &'static str> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system's random number generator failed")?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_expires_when_it_is_idle_and_at_its_maximum_age() {
        let mut sessions = Sessions::default();
        let began = Instant::now();
        sessions.begin("a".to_owned(), "ann", began);
        assert_eq!(sessions.find("a", false, began + LONGEST_IDLE / 2), Some(&mut "ann"));
        assert_eq!(sessions.find("a", true, began + LONGEST_IDLE / 2), Some(&mut "ann"));
        assert!(sessions.find("a", true, began + LONGEST_IDLE).is_some(), "a click counts");
        assert_eq!(sessions.find("a", false, began + LONGEST_IDLE * 2), None, "a refresh does not");
        assert_eq!(sessions.find("a", true, began), None, "it is gone");

        sessions.begin("b".to_owned(), "bob", began);
        let mut now = began;
        while now < began + LONGEST {
            assert!(sessions.find("b", true, now).is_some());
            now += LONGEST_IDLE / 2;
        }
        assert_eq!(sessions.find("b", true, now), None);
    }

    #[test]
    fn a_session_beyond_the_limit_evicts_the_longest_idle_one() {
        let mut sessions = Sessions::default();
        let began = Instant::now();
        for number in 0..=MOST {
            sessions.begin(number.to_string(), number, began + Duration::from_millis(number as u64));
        }
        assert_eq!(sessions.find("0", true, began), None);
        assert!(sessions.find("1", true, began).is_some());
        sessions.end("1");
        assert_eq!(sessions.find("1", true, began), None);
    }

    #[test]
    fn secrets_differ_and_fit_a_cookie() {
        let [one, other] = [secret(), secret()].map(|secret| secret.expect("random numbers"));
        assert_ne!(one, other);
        assert!(
            one.len() == 43 && one.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        );
    }
}
