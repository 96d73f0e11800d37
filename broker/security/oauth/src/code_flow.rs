//! The authorization code flow with PKCE (RFC 6749 and 7636), by which a browser's user obtains a token for the web console.

use aquifer_options::{Kind, Secret, options, ours};
use aquifer_tls::TlsOptions;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use url::Url;

use crate::endpoint::http_url;
use crate::{AccessToken, InvalidOption, OAuthClient, TokenEndpoint, TokenRequestError};

const CLIENT_ID: &str = "console.oauth.client.id";
const AUTHORIZATION_URL: &str = "console.oauth.authorization.endpoint.url";
const TOKEN_URL: &str = "console.oauth.token.endpoint.url";
const REDIRECT_URL: &str = "console.oauth.redirect.url";

options! {
    /// How the web console is registered at the identity provider.
    #[derive(Clone, Debug)]
    pub struct CodeFlowOptions {
        /// Client id of the web console at the identity provider. If it is set, users sign in at the provider. Otherwise, users of
        /// a listener with OAUTHBEARER paste an access token.
        pub client_id: Option<String> = ours(CLIENT_ID, Kind::Text),
        /// Client secret of the web console. Leave it unset for a public client.
        pub client_secret: Option<Secret> = ours("console.oauth.client.secret", Kind::Secret),
        /// URL of the provider's authorization endpoint, to which the console sends browsers. Its query parameters are kept.
        pub authorization_url: Option<String> = ours(AUTHORIZATION_URL, Kind::Text),
        /// URL of the provider's token endpoint. Its certificate is verified like that of `sasl.oauthbearer.jwks.endpoint.url`.
        pub token_url: Option<String> = ours(TOKEN_URL, Kind::Text),
        /// Space-separated scopes that the console requests. They must yield an access token that the brokers accept.
        pub scope: Option<String> = ours("console.oauth.scope", Kind::Text),
        /// URL to which the provider returns browsers. It must end with `/console/sign-in/callback`. Set it if a proxy changes the
        /// scheme or the host name. By default, it is derived from the browser's request.
        pub redirect_url: Option<String> = ours(REDIRECT_URL, Kind::Text),
    }
}

impl CodeFlowOptions {
    /// Verifies that the options are either all unset or complete.
    ///
    /// # Errors
    /// The first option that is missing or invalid.
    pub fn check(&self) -> Result<(), InvalidOption> {
        let invalid = |name, expected: &str| Err(InvalidOption { name, expected: expected.to_owned() });
        if self.client_id.is_none() {
            let others = [&self.authorization_url, &self.token_url, &self.scope, &self.redirect_url];
            return match self.client_secret.is_some() || others.iter().any(|option| option.is_some()) {
                true => {
                    invalid(CLIENT_ID, "the console's client id, because other console.oauth options are set")
                }
                false => Ok(()),
            };
        }
        for (name, url) in [(AUTHORIZATION_URL, &self.authorization_url), (TOKEN_URL, &self.token_url)] {
            if url.as_deref().and_then(http_url).is_none() {
                return invalid(name, "an endpoint of the identity provider, as https://host/path");
            }
        }
        let is_callback = |url: &str| http_url(url).is_some_and(|url| url.path() == CodeFlow::CALLBACK_PATH);
        match self.redirect_url.as_deref().is_none_or(is_callback) {
            true => Ok(()),
            false => invalid(REDIRECT_URL, &format!("https://host:port{}", CodeFlow::CALLBACK_PATH)),
        }
    }
}

/// The console as a client of an identity provider.
#[derive(Clone, Debug)]
pub struct CodeFlow {
    authorization_url: Url,
    endpoint: TokenEndpoint,
    scope: Option<String>,
    redirect_url: Option<String>,
}

impl CodeFlow {
    /// The path to which the provider returns browsers.
    pub const CALLBACK_PATH: &str = "/console/sign-in/callback";

    /// Returns `None` if no client is configured.
    ///
    /// # Errors
    /// An endpoint or the truststore cannot be used.
    pub fn new(options: &CodeFlowOptions, trust: &TlsOptions) -> Result<Option<Self>, String> {
        let Some(id) = options.client_id.clone() else { return Ok(None) };
        let client = OAuthClient { id, secret: options.client_secret.clone(), url_encodes: true };
        let endpoint = TokenEndpoint::new(options.token_url.as_deref().unwrap_or_default(), client, trust)
            .map_err(|reason| format!("{TOKEN_URL}: {reason}"))?;
        let authorization_url = options.authorization_url.as_deref().and_then(http_url);
        let authorization_url = authorization_url
            .ok_or_else(|| format!("{AUTHORIZATION_URL}: expected a URL such as https://host/path"))?;
        let (scope, redirect_url) = (options.scope.clone(), options.redirect_url.clone());
        Ok(Some(Self { authorization_url, endpoint, scope, redirect_url }))
    }

    /// The URL at which the user signs in. `origin` is the scheme, host and port at which the browser reached the console.
    /// `state` and `verifier` must be new random values.
    pub fn authorization_url(&self, origin: &str, state: &str, verifier: &str) -> String {
        let mut url = self.authorization_url.clone();
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", self.endpoint.client_id())
            .append_pair("redirect_uri", &self.redirect_url(origin))
            .append_pair("state", state)
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes())))
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(self.scope.as_deref().map(|scope| ("scope", scope)));
        url.into()
    }

    /// Exchanges the code with which the browser returned for a token.
    ///
    /// # Errors
    /// The provider rejects the code, or is unavailable.
    pub async fn redeem(
        &self,
        origin: &str,
        code: &str,
        verifier: &str,
    ) -> Result<AccessToken, TokenRequestError> {
        let redirect_url = self.redirect_url(origin);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_url),
            ("code_verifier", verifier),
        ];
        Ok(self.endpoint.request(&grant).await?.0)
    }

    fn redirect_url(&self, origin: &str) -> String {
        self.redirect_url.clone().unwrap_or_else(|| format!("{origin}{}", Self::CALLBACK_PATH))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete() -> CodeFlowOptions {
        CodeFlowOptions {
            client_id: Some("console".to_owned()),
            authorization_url: Some("http://idp.test/authorize?audience=kafka".to_owned()),
            token_url: Some("http://idp.test/token".to_owned()),
            ..CodeFlowOptions::default()
        }
    }

    #[test]
    fn incomplete_options_are_reported() {
        let invalid = |options: CodeFlowOptions| options.check().err().map(|invalid| invalid.name);
        assert_eq!((invalid(CodeFlowOptions::default()), invalid(complete())), (None, None));
        assert_eq!(invalid(CodeFlowOptions { client_id: None, ..complete() }), Some(CLIENT_ID));
        assert_eq!(invalid(CodeFlowOptions { token_url: None, ..complete() }), Some(TOKEN_URL));
        let redirect_url = Some("https://console.test/".to_owned());
        assert_eq!(invalid(CodeFlowOptions { redirect_url, ..complete() }), Some(REDIRECT_URL));
    }

    /// The example of RFC 7636, appendix B.
    #[test]
    fn the_authorization_url_has_the_challenge_of_the_standard() {
        let flow = CodeFlow::new(&complete(), &TlsOptions::default()).expect("valid").expect("configured");
        let url = flow.authorization_url("https://a:1", "s", "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
        assert!(url.starts_with("http://idp.test/authorize?audience=kafka&response_type=code&"), "{url}");
        assert!(url.contains("&code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&"), "{url}");
    }
}
