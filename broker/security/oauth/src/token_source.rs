//! Supplies a client with a valid access token for each login.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_runtime::{Clock, blocking};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use url::Url;

use crate::endpoint::MAX_RESPONSE_BYTES;
use crate::{AccessToken, ProviderOutage, TokenEndpoint, TokenRequestError};

/// The lifetime that is assumed if neither the provider nor the token states one.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);
/// A token is not cached for longer, whatever its lifetime.
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// After a failed request, logins share its outcome for this long, so that many connections do not each wait for the provider.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The source of a client's tokens. All connections of the client share it.
#[derive(Debug)]
pub struct TokenSource(Source);

#[derive(Debug)]
enum Source {
    Fixed(AccessToken),
    /// Read for each login, because another program replaces the file before the token expires.
    File(PathBuf),
    ClientCredentials(Box<Renewal>),
}

#[derive(Debug)]
struct Renewal {
    endpoint: TokenEndpoint,
    scope: Option<String>,
    /// Concurrent logins wait for one request.
    requests: Semaphore,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    /// The token and its expiry.
    token: Option<(AccessToken, Instant)>,
    /// Why the last request failed, if the provider was unavailable.
    outage: Option<ProviderOutage>,
    next_request: Option<Instant>,
}

impl TokenSource {
    /// One token that is never renewed.
    pub fn fixed(token: AccessToken) -> Self {
        Self(Source::Fixed(token))
    }

    /// The token in a file; `None` if `url` is not a `file:` URL.
    pub fn file(url: &str) -> Option<Self> {
        let url = Url::parse(url).ok().filter(|url| url.scheme() == "file")?;
        Some(Self(Source::File(url.to_file_path().ok()?)))
    }

    /// Tokens from the client credentials grant. Each is renewed after three quarters of its lifetime.
    pub fn client_credentials(endpoint: TokenEndpoint, scope: Option<String>) -> Self {
        let renewal = Renewal { endpoint, scope, requests: Semaphore::new(1), cache: Mutex::default() };
        Self(Source::ClientCredentials(Box::new(renewal)))
    }

    /// The token for the next login.
    ///
    /// # Errors
    /// No token can be obtained, or the token has expired.
    pub async fn token(&self, clock: &Clock) -> Result<AccessToken, TokenRequestError> {
        let (token, origin) = match &self.0 {
            Source::ClientCredentials(renewal) => return renewal.token(clock).await,
            Source::Fixed(token) => (token.clone(), String::new()),
            Source::File(path) => {
                let (origin, path) = (format!(" in {}", path.display()), path.clone());
                let read =
                    blocking(move || read_file(&path)).await.unwrap_or_else(|error| Err(error.to_string()));
                let failed = |reason| {
                    TokenRequestError::Failed(format!("cannot read the OAuth token{origin}: {reason}"))
                };
                (read.map_err(failed)?, origin)
            }
        };
        // A broker accepts a token that has only just expired, and then closes the connection without an explanation.
        match token.expires_ms().map(|expires_ms| clock.wall_ms() - expires_ms) {
            Some(late_ms @ 0..) => Err(TokenRequestError::Failed(format!(
                "the OAuth token{origin} expired {} s ago; get a new token",
                late_ms / 1000
            ))),
            _ => Ok(token),
        }
    }
}

impl Renewal {
    async fn token(&self, clock: &Clock) -> Result<AccessToken, TokenRequestError> {
        let _permit = self.requests.acquire().await;
        let started = Instant::now();
        if self.cache.lock().next_request.is_none_or(|next| started >= next) {
            let mut grant = vec![("grant_type", "client_credentials")];
            grant.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
            match self.endpoint.request(&grant).await {
                Ok((token, stated)) => {
                    // The stated lifetime is preferred because it does not depend on this host's clock.
                    let claimed = || {
                        u64::try_from(token.expires_ms()? - clock.wall_ms()).ok().map(Duration::from_millis)
                    };
                    let lifetime = stated.or_else(claimed).unwrap_or(DEFAULT_LIFETIME).min(MAX_LIFETIME);
                    let (cached, next_request) =
                        (Some((token.clone(), started + lifetime)), Some(started + lifetime * 3 / 4));
                    *self.cache.lock() = Cache { token: cached, outage: None, next_request };
                    return Ok(token);
                }
                Err(TokenRequestError::Unavailable(outage)) => {
                    let mut cache = self.cache.lock();
                    cache.outage = Some(outage);
                    cache.next_request = Some(Instant::now() + RETRY_AFTER);
                }
                Err(error) => return Err(error),
            }
        }
        let cache = self.cache.lock();
        match (&cache.token, &cache.outage) {
            (Some((token, _)), None) => Ok(token.clone()),
            (Some((token, expiry)), Some(_)) if Instant::now() < *expiry => Ok(token.clone()),
            (_, outage) => Err(TokenRequestError::Unavailable(outage.clone().unwrap_or_default())),
        }
    }
}

fn read_file(path: &Path) -> Result<AccessToken, String> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_RESPONSE_BYTES as u64).read_to_string(&mut text));
    read.map_err(|error| error.to_string())?;
    AccessToken::parse(&text).ok_or_else(|| "the file must contain only the access token".to_owned())
}
