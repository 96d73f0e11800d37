use std::time::Duration;

use aquifer_options::{Kind, MILLIS, NATURAL, kafka, options};
use url::Url;

use crate::source::KeySource;

options! {
    /// Whose tokens are taken, and for whom.
    #[derive(Clone, Debug)]
    pub struct OAuthOptions {
        /// The keys of the identity provider, a JWKS: an `https://` or `http://` URL, or a file as `file:///path`. OAUTHBEARER needs
        /// it. An `https://` URL must have a certificate that the system trusts, or one of `ssl.truststore.location` in the
        /// `sasl.jaas.config` of the mechanism.
        pub jwks_url: Option<String> = kafka("sasl.oauthbearer.jwks.endpoint.url", Kind::Text).per_mechanism(),
        /// How long the provider's keys are used before they are read again. A file is looked at every 10 s.
        pub refresh: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.refresh.ms", MILLIS).default("3600000").per_mechanism(),
        /// The first pause after the keys could not be read. It doubles with each failure.
        pub backoff: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", MILLIS).default("100").per_mechanism(),
        /// The longest such pause.
        pub max_backoff: Duration =
            kafka("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", MILLIS).default("10000").per_mechanism(),
        /// The issuer that a token must name (`iss`).
        pub issuer: Option<String> = kafka("sasl.oauthbearer.expected.issuer", Kind::Text).per_mechanism(),
        /// Names of this cluster, one of which a token must be meant for (`aud`).
        pub audience: Vec<String> =
            kafka("sasl.oauthbearer.expected.audience", Kind::List).default("").per_mechanism(),
        /// Whether tokens of any issuer are taken, if no issuer is expected.
        pub any_issuer: bool =
            kafka("sasl.oauthbearer.allow.unverified.issuer", Kind::Bool).default("false").per_mechanism(),
        /// Whether tokens that are meant for others are taken, if no audience is expected.
        pub any_audience: bool =
            kafka("sasl.oauthbearer.allow.unverified.audience", Kind::Bool).default("false").per_mechanism(),
        /// How many seconds the clocks of the provider and of this machine may differ.
        pub clock_skew_s: i64 =
            kafka("sasl.oauthbearer.clock.skew.seconds", NATURAL).default("30").per_mechanism(),
        /// The claim that names the user.
        pub subject_claim: String =
            kafka("sasl.oauthbearer.sub.claim.name", Kind::Text).default("sub").per_mechanism(),
        /// The claim that lists the token's scopes.
        pub scope_claim: String =
            kafka("sasl.oauthbearer.scope.claim.name", Kind::Text).default("scope").per_mechanism(),
    }
}

/// An option that is missing or wrong, and what is expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongOption {
    /// Its name.
    pub name: &'static str,
    /// What it should be.
    pub expected: String,
}

impl OAuthOptions {
    /// Looks for what is missing, and for what would let anybody in, as Kafka does. Gives the address of the keys.
    ///
    /// # Errors
    /// The first option that is missing or wrong.
    pub fn check(&self) -> Result<Url, WrongOption> {
        let url = KeySource::parse(self.jwks_url.as_deref())?;
        let wrong = |name, expected: &str| Err(WrongOption { name, expected: expected.to_owned() });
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
