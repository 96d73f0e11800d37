use std::time::Duration;

use aquifer_options::{Kind, MILLIS, NATURAL, kafka, options};
use url::Url;

use crate::source::KeySource;

options! {
    /// How OAUTHBEARER tokens are validated.
    #[derive(Clone, Debug)]
    pub struct OAuthOptions {
        /// URL of the identity provider's JSON Web Key Set (JWKS): `https://`, `http://` or `file:///path`. Required for
        /// OAUTHBEARER. The certificate of an `https://` server is verified against `ssl.truststore.location` in the mechanism's
        /// `sasl.jaas.config`, or against the operating system's CAs if that is not set.
        pub jwks_url: Option<String> = kafka("sasl.oauthbearer.jwks.endpoint.url", Kind::Text).per_mechanism(),
        /// Interval at which the JWKS is reloaded from an HTTP or HTTPS URL. A JWKS file is reloaded every 10 s.
        pub refresh: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.refresh.ms", MILLIS).default("3600000").per_mechanism(),
        /// Initial wait before a failed JWKS load is retried. The wait doubles after each failure.
        pub backoff: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", MILLIS).default("100").per_mechanism(),
        /// Maximum wait before a failed JWKS load is retried.
        pub max_backoff: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", MILLIS).default("10000").per_mechanism(),
        /// Required value of a token's `iss` claim.
        pub issuer: Option<String> = kafka("sasl.oauthbearer.expected.issuer", Kind::Text).per_mechanism(),
        /// Accepted audiences. A token's `aud` claim must contain at least one of them.
        pub audience: Vec<String> =
            kafka("sasl.oauthbearer.expected.audience", Kind::List).default("").per_mechanism(),
        /// Whether tokens from any issuer are accepted when `sasl.oauthbearer.expected.issuer` is not set.
        pub any_issuer: bool =
            kafka("sasl.oauthbearer.allow.unverified.issuer", Kind::Bool).default("false").per_mechanism(),
        /// Whether tokens for any audience are accepted when `sasl.oauthbearer.expected.audience` is not set.
        pub any_audience: bool =
            kafka("sasl.oauthbearer.allow.unverified.audience", Kind::Bool).default("false").per_mechanism(),
        /// Allowed difference between the clocks of the identity provider and the broker, in seconds.
        pub clock_skew_s: i64 =
            kafka("sasl.oauthbearer.clock.skew.seconds", NATURAL).default("30").per_mechanism(),
        /// Name of the claim that contains the user name.
        pub subject_claim: String =
            kafka("sasl.oauthbearer.sub.claim.name", Kind::Text).default("sub").per_mechanism(),
        /// Name of the claim that lists the user's groups, such as `groups` or `realm_access.roles`. `Group:` principals match its entries.
        pub groups_claim: Option<String> = aquifer_options::ours("sasl.oauthbearer.groups.claim.name", Kind::Text).per_mechanism(),
        /// Name of the claim that contains the token's scopes.
        pub scope_claim: String =
            kafka("sasl.oauthbearer.scope.claim.name", Kind::Text).default("scope").per_mechanism(),
    }
}

/// An option that is missing or wrong, and what is expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidOption {
    /// Its name.
    pub name: &'static str,
    /// A description of a valid value.
    pub expected: String,
}

impl OAuthOptions {
    /// As Kafka does, rejects options that are incomplete or that would admit any client. Returns the URL of the keys.
    ///
    /// # Errors
    /// The first option that is missing or wrong.
    pub fn check(&self) -> Result<Url, InvalidOption> {
        let url = KeySource::parse(self.jwks_url.as_deref())?;
        let wrong = |name, expected: &str| Err(InvalidOption { name, expected: expected.to_owned() });
        if self.issuer.is_none() && !self.any_issuer {
            return wrong(
                "sasl.oauthbearer.expected.issuer",
                "the 'iss' of the identity provider's tokens, or sasl.oauthbearer.allow.unverified.issuer=true",
            );
        }
        if self.audience.is_empty() && !self.any_audience {
            return wrong(
                "sasl.oauthbearer.expected.audience",
                "the 'aud' of tokens for this cluster, or sasl.oauthbearer.allow.unverified.audience=true",
            );
        }
        Ok(url)
    }
}
