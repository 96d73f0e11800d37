use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Backoff, CancellationToken, Clock};
use aquifer_sasl::{Identity, Mechanism, Negotiation, Principal, Proof, SaslError, Step};
use aquifer_tls::TlsOptions;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::keys::KeySet;
use crate::message::FirstMessage;
use crate::rules::{TokenError, TokenRules};
use crate::source::{KeySource, ReadError};
use crate::{OAuthOptions, ring_provider};

/// Minimum time between JWKS reloads caused by an unknown key id. Also the polling interval of a JWKS file.
const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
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
    keys: RwLock<Option<Loaded>>,
    /// Notified when a token names an unknown key.
    wanted: Notify,
}

#[derive(Clone)]
struct Loaded {
    keys: Arc<KeySet>,
    at: Instant,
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
            KeySource::File(_) => MIN_RELOAD_INTERVAL,
            KeySource::Http { .. } => options.refresh,
        };
        let backoff = (options.backoff, options.max_backoff.max(options.backoff));
        let (keys, wanted) = (RwLock::default(), Notify::new());
        let opened = Self { rules: TokenRules::new(options), source, refresh, backoff, clock, keys, wanted };
        if let Err(error) = opened.read().await {
            opened.report(&error);
        }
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
            Ok(keys) if keys.is_empty() => {
                Err(format!("the JWKS at {place} has no key that can verify a signature; check the URL"))
            }
            Ok(_) => Ok(place),
            Err(error) => Err(format!("cannot load the OAUTHBEARER JWKS from {place}: {error}")),
        }
    }

    fn source(options: &OAuthOptions, trust: &TlsOptions) -> Result<KeySource, String> {
        ring_provider::install();
        let url = options.check().map_err(|wrong| format!("{}: expected {}", wrong.name, wrong.expected))?;
        KeySource::open(url, trust)
    }

    /// Reloads the keys periodically until `stopping` is cancelled.
    pub async fn keep_fresh(self: Arc<Self>, stopping: CancellationToken) {
        let mut failures = u32::from(self.loaded().is_none());
        loop {
            let pause = match failures {
                0 => self.refresh,
                _ => Backoff::new(self.backoff.0, self.backoff.1).nth_delay(failures - 1),
            };
            // Waiting clients must not increase the request rate to an unavailable provider.
            let wanted = async { if failures == 0 { self.wanted.notified().await } else { pending().await } };
            tokio::select! {
                () = stopping.cancelled() => return,
                () = sleep(pause) => {}
                () = wanted => {}
            }
            match self.read().await {
                Ok(()) => {
                    if failures > 0 {
                        info!("loaded the OAUTHBEARER JWKS from {}", self.source.place());
                    }
                    failures = 0;
                }
                Err(error) => {
                    // Logs once for each outage, which may last for hours.
                    if failures == 0 {
                        self.report(&error);
                    }
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn read(&self) -> Result<(), ReadError> {
        let keys = Arc::new(self.source.read().await?);
        if keys.is_empty() && self.loaded().is_none_or(|before| !before.keys.is_empty()) {
            warn!(
                "the JWKS at {} has no key that can verify a signature: every OAUTHBEARER token is rejected until it has one",
                self.source.place()
            );
        }
        *self.keys.write() = Some(Loaded { keys, at: Instant::now() });
        Ok(())
    }

    fn report(&self, error: &ReadError) {
        let place = self.source.place();
        let meanwhile = match self.loaded() {
            Some(_) => "the previously loaded keys remain in use",
            None => "no client can authenticate with OAUTHBEARER until the JWKS is loaded",
        };
        warn!("cannot load the OAUTHBEARER JWKS from {place}: {error}; retrying, and {meanwhile}");
    }

    fn loaded(&self) -> Option<Loaded> {
        self.keys.read().clone()
    }

    fn log_in(&self, message: &[u8]) -> Result<Step, LoginError> {
        let malformed = || LoginError::Denied("Invalid OAUTHBEARER client first message".to_owned());
        let message = FirstMessage::parse(message).ok_or_else(malformed)?;
        let loaded = self
            .loaded()
            .ok_or_else(|| LoginError::Unavailable("the JWKS has not been loaded yet".to_owned()))?;
        let accepted = match self.rules.check(message.token, &loaded.keys, self.clock.wall_ms()) {
            Ok(accepted) => accepted,
            // The provider may have a new key. The client retries by itself unless it is rejected explicitly.
            Err(error @ TokenError::UnknownKey(_)) if loaded.at.elapsed() >= MIN_RELOAD_INTERVAL => {
                self.wanted.notify_one();
                return Err(LoginError::Unavailable(error.to_string()));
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
        let principal = Principal::user(accepted.user).claiming(accepted.groups);
        let until_ms = Some(accepted.until_ms);
        let identity = Identity { principal, until_ms, proof: Proof::External };
        Ok(Step::Done { reply: Vec::new(), identity })
    }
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
        Box::new(Login { bearer: self, refused: None })
    }
}

struct Login {
    bearer: Arc<OAuthBearer>,
    /// Why the token was rejected, once the error challenge has been sent.
    refused: Option<String>,
}

impl Negotiation for Login {
    fn step(&mut self, message: &[u8]) -> Result<Step, SaslError> {
        if let Some(reason) = self.refused.take() {
            return Err(SaslError::Denied { message: INVALID.to_owned(), reason });
        }
        match self.bearer.log_in(message) {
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
            sleep(MIN_RELOAD_INTERVAL).await;
            assert!(matches!(log_in(&new, ""), Ok(Step::Done { .. })));
            stopping.cancel();
        };
        tokio::join!(fresh, test);
    }

    #[tokio::test]
    async fn a_refusal_is_told_as_kafka_does() {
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
        bearer.read().await.expect_err("half a file");
        assert!(is_accepted());
        std::fs::write(&file, r#"{"keys": []}"#).expect("the directory is writable");
        bearer.read().await.expect("a valid JWKS");
        assert!(!is_accepted());
    }
}
