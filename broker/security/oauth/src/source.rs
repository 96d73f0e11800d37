use std::path::PathBuf;
use std::time::Duration;

use aquifer_runtime::blocking;
use aquifer_tls::{TlsOptions, https_client_config};
use url::Url;

use crate::InvalidOption;
use crate::keys::{KeySet, KeySetError};

/// The time limit of a request to the provider. A request that times out is retried later.
const LIMIT: Duration = Duration::from_secs(10);
/// Largest JWKS that is read. Those of large providers have some 10 KiB.
const MAX_BYTES: usize = 1 << 20;

/// Where the keys of an identity provider are.
#[derive(Clone, Debug)]
pub(crate) enum KeySource {
    File(PathBuf),
    Http { url: Url, client: reqwest::Client },
}

/// Why keys could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}; check that the file exists and is readable by the node's user")]
    File(#[from] std::io::Error),
    #[error("{}; check the URL, the network, and whether the server's certificate is trusted", causes(.0))]
    Http(#[source] reqwest::Error),
    #[error("the server returned HTTP status {0}; check the URL")]
    Status(reqwest::StatusCode),
    #[error("the content is larger than {MAX_BYTES} bytes; check the URL")]
    TooLarge,
    #[error("{0}; check that the URL is the identity provider's 'jwks_uri'")]
    Content(#[from] KeySetError),
    #[error(transparent)]
    Unfinished(#[from] aquifer_runtime::Unfinished),
}

impl From<reqwest::Error> for ReadError {
    /// The URL may hold credentials.
    fn from(error: reqwest::Error) -> Self {
        Self::Http(error.without_url())
    }
}

/// Formats an error with its chain of causes, which ends with the reason why the connection failed.
fn causes(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

impl KeySource {
    pub(crate) fn parse(url: Option<&str>) -> Result<Url, InvalidOption> {
        let url = url.and_then(|url| Url::parse(url).ok());
        let is_known = |url: &Url| match url.scheme() {
            "file" => url.to_file_path().is_ok(),
            scheme => ["http", "https"].contains(&scheme) && url.has_host(),
        };
        url.filter(is_known).ok_or_else(|| InvalidOption {
            name: "sasl.oauthbearer.jwks.endpoint.url",
            expected: "the identity provider's JWKS, as https://host/path or file:///path".to_owned(),
        })
    }

    /// Opens the key source at `url`. Without a truststore in `trust`, the system's certificates are trusted.
    pub(crate) fn open(url: Url, trust: &TlsOptions) -> Result<Self, String> {
        if let Ok(path) = url.to_file_path() {
            return Ok(Self::File(path));
        }
        let tls = https_client_config(trust).map_err(|error| error.to_string())?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .dns_resolver(std::sync::Arc::new(aquifer_tls::HttpResolver))
            // A site's own provider is not behind the proxy that the environment may name for the internet.
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(LIMIT)
            .build();
        Ok(Self::Http { url, client: client.map_err(|error| error.to_string())? })
    }

    /// The source's location, for messages.
    pub(crate) fn place(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Http { url, .. } => aquifer_options::redact_url(url.as_str()),
        }
    }

    pub(crate) async fn read(&self) -> Result<KeySet, ReadError> {
        let text = match self {
            Self::File(path) => {
                let path = path.clone();
                blocking(move || read_file(&path)).await??
            }
            Self::Http { url, client } => {
                let mut response = client.get(url.clone()).send().await?;
                if !response.status().is_success() {
                    return Err(ReadError::Status(response.status()));
                }
                let mut text = Vec::new();
                while let Some(part) = response.chunk().await? {
                    if text.len() + part.len() > MAX_BYTES {
                        return Err(ReadError::TooLarge);
                    }
                    text.extend_from_slice(&part);
                }
                text
            }
        };
        Ok(KeySet::parse(&text)?)
    }
}

fn read_file(path: &std::path::Path) -> Result<Vec<u8>, ReadError> {
    if std::fs::metadata(path)?.len() > MAX_BYTES as u64 {
        return Err(ReadError::TooLarge);
    }
    Ok(std::fs::read(path)?)
}
