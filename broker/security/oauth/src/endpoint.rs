//! Requests to an identity provider's token endpoint (RFC 6749).

use std::time::Duration;

use aquifer_options::{Secret, redact_url};
use aquifer_tls::{TlsOptions, http_client, http_failure, https_client_config};
use reqwest::StatusCode;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use serde_json::Value;
use url::{Url, form_urlencoded};

use crate::AccessToken;

/// Maximum duration of one request.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of a response, and of a token file.
pub(crate) const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Maximum length of the provider's explanation in an error message.
const MAX_REASON_CHARS: usize = 300;

/// Why no token is available.
#[derive(Debug, thiserror::Error)]
pub enum TokenRequestError {
    /// The provider cannot be reached or is overloaded. A retry may succeed.
    #[error("{}", .0.reason)]
    Unavailable(ProviderOutage),
    /// The provider rejects the request, or the token cannot be used.
    #[error("{0}")]
    Failed(String),
}

/// Why the provider has not answered a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProviderOutage {
    /// The cause, and a possible remedy.
    pub reason: String,
    /// Whether TLS has failed, for example because the provider's certificate is not trusted.
    pub is_tls_failure: bool,
}

/// The identity of an application at the provider.
#[derive(Clone, Debug)]
pub struct OAuthClient {
    /// The client id.
    pub id: String,
    /// The client secret. A public client has none.
    pub secret: Option<Secret>,
    /// Whether the id and the secret are URL-encoded in the `Authorization` header, as RFC 6749 requires.
    pub url_encodes: bool,
}

/// A token endpoint, with the credentials of the application that uses it.
#[derive(Clone)]
pub struct TokenEndpoint {
    url: Url,
    client: OAuthClient,
    http: reqwest::Client,
}

impl std::fmt::Debug for TokenEndpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} for {:?}", redact_url(self.url.as_str()), self.client)
    }
}

/// Parses an `http://` or `https://` URL.
pub(crate) fn http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()) && url.has_host())
}

impl TokenEndpoint {
    /// Without a truststore in `trust`, the CAs of the operating system are trusted.
    ///
    /// # Errors
    /// The URL or the truststore cannot be used.
    pub fn new(url: &str, client: OAuthClient, trust: &TlsOptions) -> Result<Self, String> {
        let url = http_url(url).ok_or("expected a URL such as https://host/path")?;
        aquifer_runtime::Resolver::system().prefetch(url.host_str().unwrap_or_default());
        let mut http = http_client(None).timeout(REQUEST_LIMIT);
        if url.scheme() == "https" {
            http = http
                .tls_backend_preconfigured(https_client_config(trust).map_err(|error| error.to_string())?);
        }
        Ok(Self { url, client, http: http.build().map_err(|error| error.to_string())? })
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.client.id
    }

    /// Requests a token with the parameters of a grant. Returns it with its lifetime, if the provider states one.
    pub(crate) async fn request(
        &self,
        grant: &[(&str, &str)],
    ) -> Result<(AccessToken, Option<Duration>), TokenRequestError> {
        let explain = |reason: &str| {
            format!("cannot get an OAuth token from {}: {reason}", redact_url(self.url.as_str()))
        };
        let (status, body) = self.post(grant).await.map_err(|error| {
            // The remedy for an untrusted certificate names the option, but only the login module's truststore applies here.
            let option = "ssl.truststore.location";
            let is_tls_failure = aquifer_tls::is_tls_failure(&error);
            let reason = http_failure(&error.without_url());
            let reason = reason.replace(option, &format!("{option} in sasl.jaas.config"));
            TokenRequestError::Unavailable(ProviderOutage { reason: explain(&reason), is_tls_failure })
        })?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = |name: &str| response.get(name).and_then(Value::as_str);
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            let reason = explain(&format!("HTTP status {status}; try again later"));
            return Err(TokenRequestError::Unavailable(ProviderOutage { reason, is_tls_failure: false }));
        }
        if !status.is_success() {
            let details: Vec<_> = ["error", "error_description"].into_iter().filter_map(text).collect();
            let details = if details.is_empty() { "no details".to_owned() } else { details.join(": ") };
            return Err(TokenRequestError::Failed(explain(&format!(
                "HTTP status {status} ({details:.MAX_REASON_CHARS$}); check the URL, the client id, the client secret and the scope"
            ))));
        }
        let token = text("access_token").and_then(AccessToken::parse).ok_or_else(|| {
            TokenRequestError::Failed(explain(
                "the response has no access token; check that the URL is the provider's 'token_endpoint'",
            ))
        })?;
        // Some providers send the number as a string.
        let seconds =
            response.get("expires_in").and_then(Value::as_u64).or_else(|| text("expires_in")?.parse().ok());
        Ok((token, seconds.map(Duration::from_secs)))
    }

    /// A body that exceeds the limit is returned as empty.
    async fn post(&self, grant: &[(&str, &str)]) -> Result<(StatusCode, Vec<u8>), reqwest::Error> {
        let OAuthClient { id, secret, url_encodes } = &self.client;
        let public = secret.is_none().then_some(("client_id", id.as_str()));
        let form =
            form_urlencoded::Serializer::new(String::new()).extend_pairs(grant).extend_pairs(public).finish();
        let mut request = self.http.post(self.url.clone()).body(form);
        request = request
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json");
        if let Some(secret) = secret {
            let encode = |text: &str| -> String {
                if *url_encodes {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect()
                } else {
                    text.to_owned()
                }
            };
            request = request.basic_auth(encode(id), Some(encode(secret.reveal())));
        }
        let mut response = request.send().await?;
        let mut body = Vec::new();
        while let Some(part) = response.chunk().await? {
            if body.len() + part.len() > MAX_RESPONSE_BYTES {
                return Ok((response.status(), Vec::new()));
            }
            body.extend_from_slice(&part);
        }
        Ok((response.status(), body))
    }
}
