use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_runtime::{Backoff, CancellationToken, Clock};
use aquifer_sasl::{Identity, Mechanism, Negotiation, Preparation, Principal, Proof, SaslError, Step};
use aquifer_tls::TlsOptions;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::keys::KeySet;
use crate::message::FirstMessage;
use crate::rules::{Accepted, TokenError, TokenRules};
use crate::source::{KeySource, ReadError};
use crate::{OAuthOptions, ring_provider};

/// Minimum time between JWKS reloads caused by an unknown key. A login waits this long, so it is well below the clients' timeouts.
const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for which a login waits for a reload.
const MAX_LOGIN_WAIT: Duration = Duration::from_secs(8);
/// The polling interval of a JWKS file.
const FILE_INTERVAL: Duration = Duration::from_secs(10);
/// Kafka's response to a rejected token.
const INVALID: &str = r#"{"status":"invalid_token"}"#;

/// The mechanism OAUTHBEARER with the keys of an identity provider.
pub struct OAuthBearer {
    rules: TokenRules,
    source: KeySource,
    /// The refresh interval of the keys, followed by the initial and the maximum retry backoff.
    refresh: Duration,
    backoff: (Duration, Duration),
    clock: Clock,
    state: watch::Sender<State>,
    logins_without_groups_claim: AtomicU64,
    has_accepted_token: AtomicBool,
}

/// The keys and their reloads, which are numbered from 1.
#[derive(Clone, Default)]
struct State {
    keys: Arc<KeySet>,
    /// Why the latest reload has failed.
    failure: Option<String>,
    /// The latest reload that has begun.
    begun: u64,
    /// The reload that has returned the keys.
    loaded: u64,
    /// The latest reload that a login has requested.
    wanted: u64,
}

impl fmt::Debug for OAuthBearer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "OAUTHBEARER with {}", self.source.place())
    }
}

impl OAuthBearer {
    /// Loads the provider's keys. If that fails, the error is logged, and [`keep_fresh`](Self::keep_fresh) retries.
    ///
    /// # Errors
    /// The options or the truststore are invalid.
    pub async fn open(options: OAuthOptions, trust: &TlsOptions, clock: Clock) -> Result<Arc<Self>, String> {
        let source = Self::source(&options, trust)?;
        let refresh = match source {
            KeySource::File(_) => FILE_INTERVAL,
            KeySource::Http { .. } => options.refresh,
        };
        let backoff = (options.backoff, options.max_backoff.max(options.backoff));
        let opened = Self {
            rules: TokenRules::new(options),
            source,
            refresh,
            backoff,
            clock,
            state: watch::Sender::default(),
            logins_without_groups_claim: AtomicU64::new(0),
            has_accepted_token: AtomicBool::new(false),
        };
        opened.reload().await;
        Ok(Arc::new(opened))
    }

    /// Reads the provider's keys once, and returns their location.
    ///
    /// # Errors
    /// No token could be verified with these options.
    #[aquifer_runtime::boxed]
    pub async fn check(options: &OAuthOptions, trust: &TlsOptions) -> Result<String, String> {
        let source = Self::source(options, trust)?;
        let place = source.place();
        match source.read().await {
            Ok(keys) if keys.is_empty() => Err(without_keys(&place)),
            Ok(_) => Ok(place),
            Err(error) => Err(unreadable(&place, &error)),
        }
    }

    fn source(options: &OAuthOptions, trust: &TlsOptions) -> Result<KeySource, String> {
        ring_provider::install();
        let url = options.check().map_err(|wrong| format!("{}: expected {}", wrong.name, wrong.expected))?;
        KeySource::open(url, trust)
    }

    /// Why the latest reload has returned no usable key.
    pub fn problem(&self) -> Option<String> {
        let State { keys, failure, .. } = self.state.borrow().clone();
        let Some(failure) = failure else {
            return keys.is_empty().then(|| without_keys(&self.source.place()));
        };
        let meanwhile = match keys.is_empty() {
            true => "no client can authenticate with OAUTHBEARER until the JWKS is loaded",
            false => "the previously loaded keys remain in use",
        };
        Some(format!("{failure}; retrying, and {meanwhile}"))
    }

    /// The number of accepted tokens that lacked the configured groups claim.
    pub fn logins_without_groups_claim(&self) -> u64 {
        self.logins_without_groups_claim.load(Ordering::Relaxed)
    }

    /// Reloads the keys periodically, and for waiting logins, until `stopping` is cancelled.
    pub async fn keep_fresh(self: Arc<Self>, stopping: CancellationToken) {
        let (mut state, mut failures) = (self.state.subscribe(), 0_u32);
        let reloading = async {
            loop {
                if state.borrow().failure.is_some() {
                    // Clients must not increase the request rate to an unavailable provider.
                    sleep(Backoff::new(self.backoff.0, self.backoff.1).nth_delay(failures)).await;
                    failures = failures.saturating_add(1);
                } else {
                    failures = 0;
                    let wanted = async {
                        sleep(MIN_RELOAD_INTERVAL).await;
                        let _ = state.wait_for(|state| state.wanted > state.begun).await;
                    };
                    let _ = timeout(self.refresh, wanted).await;
                }
                self.reload().await;
            }
        };
        stopping.run_until_cancelled(reloading).await;
    }

    async fn reload(&self) {
        let before = self.state.borrow().clone();
        self.state.send_modify(|state| state.begun += 1);
        let (read, place) = (self.source.read().await, self.source.place());
        self.state.send_modify(|state| match read {
            Ok(keys) => (state.keys, state.loaded, state.failure) = (Arc::new(keys), state.begun, None),
            Err(error) => state.failure = Some(unreadable(&place, &error)),
        });
        // Logs once for each outage, which may last for hours.
        let outcome = |state: &State| (state.begun > 0, state.failure.is_some(), state.keys.is_empty());
        if outcome(&before) != outcome(&self.state.borrow()) {
            match self.problem() {
                Some(problem) => warn!("{problem}"),
                None => info!("loaded the OAUTHBEARER JWKS from {place}"),
            }
        }
    }

    /// Requests a reload if no known key has signed the message's token, and returns the number of that reload. A new key may have the id
    /// of an old one, or no id.
    fn request_key(&self, message: &[u8]) -> Option<u64> {
        let keys = Arc::clone(&self.state.borrow().keys);
        let checked = self.rules.check(FirstMessage::parse(message)?.token, &keys, self.clock.wall_ms());
        let Err(TokenError::UnknownKey(_) | TokenError::Signature) = checked else { return None };
        let mut wanted = 0;
        self.state.send_if_modified(|state| {
            // A reload in progress may have been answered before the provider published the key.
            wanted = state.begun + 1;
            std::mem::replace(&mut state.wanted, wanted) != wanted
        });
        Some(wanted)
    }

    /// Providers omit the claim for a user without groups, so it is suspicious only if no earlier token has had it.
    fn note_groups_claim(&self, accepted: &Accepted) {
        self.logins_without_groups_claim.fetch_add(accepted.lacks_groups_claim.into(), Ordering::Relaxed);
        if !self.has_accepted_token.swap(true, Ordering::Relaxed) && accepted.lacks_groups_claim {
            warn!(
                user = ?accepted.user,
                "a token lacks the claim in sasl.oauthbearer.groups.claim.name, so it provides no groups for Allow or Deny ACLs; \
                 unless the user has no groups, correct the option or the identity provider's claims"
            );
        }
    }

    /// An unknown key is final only if the reload with the number `wanted`, or a later one, has succeeded.
    fn log_in(&self, message: &[u8], wanted: u64) -> Result<Step, LoginError> {
        let malformed = || LoginError::Denied("Invalid OAUTHBEARER client first message".to_owned());
        let message = FirstMessage::parse(message).ok_or_else(malformed)?;
        let State { keys, loaded, .. } = self.state.borrow().clone();
        if loaded == 0 {
            return Err(LoginError::Unavailable("the JWKS has not been loaded yet".to_owned()));
        }
        let accepted = match self.rules.check(message.token, &keys, self.clock.wall_ms()) {
            Ok(accepted) => accepted,
            // The client retries by itself unless it is rejected explicitly.
            Err(error @ TokenError::UnknownKey(_)) if loaded < wanted => {
                return Err(LoginError::Unavailable(format!("{error}, and the JWKS could not be reloaded")));
            }
            Err(error) => return Err(LoginError::InvalidToken(error)),
        };
        if message.identity.is_some_and(|identity| identity != accepted.user) {
            return Err(LoginError::Denied(
                "Authentication failed: the client requested an authorization id that is different from the \
                 token's principal name"
                    .to_owned(),
            ));
        }
        self.note_groups_claim(&accepted);
        let principal = Principal::user(accepted.user).claiming(accepted.groups);
        let until_ms = Some(accepted.until_ms);
        let identity = Identity { principal, until_ms, proof: Proof::External };
        Ok(Step::Done { reply: Vec::new(), identity })
    }
}

fn unreadable(place: &str, error: &ReadError) -> String {
    format!("cannot load the OAUTHBEARER JWKS from {place}: {error}")
}

fn without_keys(place: &str) -> String {
    format!(
        "the JWKS at {place} has no key that can verify a signature, so every token is rejected; check the URL"
    )
}

enum LoginError {
    /// The login fails immediately with this message.
    Denied(String),
    /// The client gets an error challenge, and the login fails when it acknowledges that (RFC 7628).
    InvalidToken(TokenError),
    /// The token cannot be verified now.
    Unavailable(String),
}

impl Mechanism for OAuthBearer {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(Login { bearer: self, wanted: 0, refused: None })
    }
}

struct Login {
    bearer: Arc<OAuthBearer>,
    /// The reload that the token has requested, or 0.
    wanted: u64,
    /// Why the token was rejected, once the error challenge has been sent.
    refused: Option<String>,
}

impl Negotiation for Login {
    fn prepare(&mut self, message: &[u8]) -> Option<Preparation> {
        self.wanted = self.bearer.request_key(message)?;
        let (wanted, mut state) = (self.wanted, self.bearer.state.subscribe());
        Some(Box::pin(async move {
            let reloaded = state.wait_for(|state| state.loaded >= wanted || state.failure.is_some());
            let _ = timeout(MAX_LOGIN_WAIT, reloaded).await;
        }))
    }

    fn step(&mut self, message: &[u8]) -> Result<Step, SaslError> {
        if let Some(reason) = self.refused.take() {
            return Err(SaslError::Denied { message: INVALID.to_owned(), reason });
        }
        match self.bearer.log_in(message, self.wanted) {
            Ok(step) => Ok(step),
            Err(LoginError::Denied(message)) => Err(SaslError::denied(message)),
            Err(LoginError::Unavailable(why)) => Err(SaslError::Unavailable(format!(
                "cannot verify the client's OAUTHBEARER token yet: {why}"
            ))),
            Err(LoginError::InvalidToken(error)) => {
                self.refused = Some(format!("the client's token is invalid: {error}"));
                Ok(Step::Challenge(INVALID.as_bytes().to_vec()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use url::Url;

    use super::*;
    use crate::testing::Provider;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn options(url: String) -> OAuthOptions {
        let jwks_url = Some(url);
        OAuthOptions { jwks_url, any_issuer: true, any_audience: true, ..OAuthOptions::default() }
    }

    fn message(provider: &Provider, identity: &str) -> Vec<u8> {
        let now = NOW_MS / 1000;
        let token = provider.sign(&json!({"sub": "ann", "iat": now, "exp": now + 60}));
        format!("n,{identity},\x01auth=Bearer {token}\x01\x01").into_bytes()
    }

    #[tokio::test(start_paused = true)]
    async fn keys_of_a_file_are_read_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("jwks.json");
        let (old, new) = (Provider::new("old"), Provider::new("new"));
        let (clock, _) = Clock::simulated(NOW_MS);
        let url = Url::from_file_path(&file).expect("an absolute path").to_string();
        let bearer = OAuthBearer::open(options(url), &TlsOptions::default(), clock).await.expect("it opens");
        let log_in =
            |provider: &Provider, identity| bearer.clone().begin().step(&message(provider, identity));

        assert!(matches!(log_in(&old, ""), Err(SaslError::Unavailable(_))), "there is no file yet");
        std::fs::write(&file, old.jwks()).expect("the directory is writable");
        let stopping = CancellationToken::new();
        let fresh = bearer.clone().keep_fresh(stopping.clone());
        let test = async {
            sleep(Duration::from_secs(1)).await;
            let done = log_in(&old, "a=ann").expect("it is right");
            assert!(matches!(done, Step::Done { identity, .. } if identity.principal.name() == "ann"));
            assert!(matches!(log_in(&old, "a=bob"), Err(SaslError::Denied { .. })), "she is not bob");
            assert_eq!(log_in(&new, ""), Ok(Step::Challenge(INVALID.into())), "the keys are fresh");
            std::fs::write(&file, new.jwks()).expect("the directory is writable");
            sleep(FILE_INTERVAL).await;
            assert!(matches!(log_in(&new, ""), Ok(Step::Done { .. })));
            stopping.cancel();
        };
        tokio::join!(fresh, test);
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_with_an_unknown_key_waits_for_a_shared_reload() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let publish = |text: &str| std::fs::write(&file, text).expect("written");
        let [old, new, retired] = ["old", "new", "retired"].map(Provider::new);
        publish(&old.jwks());
        let url = Url::from_file_path(&file).expect("an absolute path").to_string();
        let (clock, _) = Clock::simulated(NOW_MS);
        let bearer = OAuthBearer::open(options(url), &TlsOptions::default(), clock).await.expect("it opens");
        let log_in = async |provider: &Provider| {
            let (mut login, message) = (bearer.clone().begin(), message(provider, ""));
            if let Some(preparation) = login.prepare(&message) {
                preparation.await;
            }
            login.step(&message)
        };
        let (stopping, began) = (CancellationToken::new(), tokio::time::Instant::now());
        let test = async {
            assert_eq!(log_in(&retired).await, Ok(Step::Challenge(INVALID.into())));
            publish(&new.jwks());
            let logins = tokio::join!(log_in(&retired), log_in(&new), log_in(&new));
            assert!(matches!(logins, (Ok(Step::Challenge(_)), Ok(Step::Done { .. }), Ok(Step::Done { .. }))));
            assert!(matches!(log_in(&new).await, Ok(Step::Done { .. })));
            assert_eq!((bearer.state.borrow().begun, began.elapsed()), (3, 2 * MIN_RELOAD_INTERVAL));

            publish("an outage");
            for _ in 0..5 {
                assert!(matches!(log_in(&old).await, Err(SaslError::Unavailable(_))));
            }
            assert_eq!(bearer.state.borrow().begun, 4);
            publish(&new.jwks());
            sleep(MIN_RELOAD_INTERVAL).await;
            assert_eq!(bearer.problem(), None);

            let namesake = Provider::new("new");
            publish(&namesake.jwks());
            assert!(matches!(log_in(&namesake).await, Ok(Step::Done { .. })), "a new key has the old id");
            stopping.cancel();
        };
        tokio::join!(bearer.clone().keep_fresh(stopping.clone()), test);
        assert!(matches!(log_in(&old).await, Err(SaslError::Unavailable(_))), "the reload never completes");
    }

    #[tokio::test]
    async fn a_rejected_token_gets_kafkas_error_challenge() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("jwks.json");
        let provider = Provider::new("one");
        std::fs::write(&file, provider.jwks()).expect("the directory is writable");
        let url = Url::from_file_path(&file).expect("an absolute path").to_string();
        let (clock, time) = Clock::simulated(NOW_MS);
        let bearer = OAuthBearer::open(options(url), &TlsOptions::default(), clock).await.expect("it opens");
        time.advance(3_600_000);
        let mut login = bearer.begin();
        assert_eq!(login.step(&message(&provider, "")), Ok(Step::Challenge(INVALID.into())));
        let error = login.step(b"\x01").expect_err("it is over");
        assert_eq!(error.to_string(), INVALID);
        assert!(error.reason().contains("it expired 3540 s ago"), "{}", error.reason());
    }

    #[tokio::test]
    async fn an_emptied_jwks_withdraws_its_keys_and_a_damaged_one_does_not() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("jwks.json");
        let provider = Provider::new("one");
        std::fs::write(&file, provider.jwks()).expect("the directory is writable");
        let url = Url::from_file_path(&file).expect("an absolute path").to_string();
        let (clock, _) = Clock::simulated(NOW_MS);
        let bearer = OAuthBearer::open(options(url), &TlsOptions::default(), clock).await.expect("it opens");
        let is_accepted =
            || matches!(bearer.clone().begin().step(&message(&provider, "")), Ok(Step::Done { .. }));

        std::fs::write(&file, r#"{"keys": ["#).expect("the directory is writable");
        bearer.reload().await;
        assert!(bearer.problem().expect("half a file").contains("not a JWKS"));
        assert!(is_accepted());
        std::fs::write(&file, r#"{"keys": []}"#).expect("the directory is writable");
        bearer.reload().await;
        assert!(bearer.problem().expect("an empty JWKS").contains("has no key"));
        assert!(!is_accepted());
    }
}
