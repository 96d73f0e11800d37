use std::collections::BTreeSet;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use serde_json::{Map, Value};

use crate::OAuthOptions;
use crate::keys::KeySet;

/// The requirements on a token's claims.
#[derive(Debug)]
pub(crate) struct TokenRules(OAuthOptions);

/// A verified token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    /// The user name.
    pub(crate) user: String,
    /// When the token expires, in milliseconds since 1970.
    pub(crate) until_ms: i64,
    /// The groups that it claims.
    pub(crate) groups: BTreeSet<String>,
    /// Whether a groups claim is configured, and the token does not have it.
    pub(crate) lacks_groups_claim: bool,
}

/// Why a token is rejected. Only the log gets the reason; the client learns only that the token is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("it is not a signed JWT: {0}")]
    Malformed(String),
    #[error("its signing key is not in the JWKS{}", .0.as_ref().map(|id| format!(": {id:.100?}")).unwrap_or_default())]
    UnknownKey(Option<String>),
    #[error("its signature does not match")]
    Signature,
    #[error("its issuer is {found}, but sasl.oauthbearer.expected.issuer is '{expected}'")]
    Issuer { found: Value, expected: String },
    #[error("its audience is {found}, but sasl.oauthbearer.expected.audience is '{expected}'")]
    Audience { found: Value, expected: String },
    #[error("it expired {0} s ago")]
    Expired(i64),
    #[error("it is not valid for another {0} s; check the clocks of this host and of the identity provider")]
    NotYetValid(i64),
    #[error("its claim '{0}' is missing or malformed")]
    Claim(String),
}

impl TokenRules {
    pub(crate) fn new(options: OAuthOptions) -> Self {
        Self(options)
    }

    /// Checks a token's signature and claims.
    pub(crate) fn check(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Accepted, TokenError> {
        let malformed = |error: jsonwebtoken::errors::Error| TokenError::Malformed(error.to_string());
        let header = decode_header(token).map_err(malformed)?;
        let mut validation = Validation::new(header.alg);
        // The library would use the system clock. The other claims are also checked below, for better error messages.
        validation.validate_exp = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        let mut found = Err(TokenError::UnknownKey(header.kid.clone()));
        for key in keys.of(&header) {
            found =
                decode::<Map<String, Value>>(token, key, &validation).map_err(|error| match error.kind() {
                    ErrorKind::InvalidSignature => TokenError::Signature,
                    _ => malformed(error),
                });
            if found.is_ok() {
                break;
            }
        }
        self.accept(&found?.claims, now_ms)
    }

    fn accept(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<Accepted, TokenError> {
        let options = &self.0;
        let claim = |name: &str| claims.get(name).cloned().unwrap_or_default();
        if let Some(expected) = &options.issuer
            && claim("iss") != **expected
        {
            return Err(TokenError::Issuer { found: claim("iss"), expected: expected.clone() });
        }
        if !options.audience.is_empty() && !names(&claim("aud")).any(|name| options.audience.contains(&name))
        {
            return Err(TokenError::Audience { found: claim("aud"), expected: options.audience.join(",") });
        }
        let malformed = |name: &str| TokenError::Claim(name.to_owned());
        let until_ms = moment_ms(&claim("exp")).ok_or_else(|| malformed("exp"))?;
        moment_ms(&claim("iat")).ok_or_else(|| malformed("iat"))?;
        let skew_ms = options.clock_skew_s.saturating_mul(1000);
        if until_ms.saturating_add(skew_ms) <= now_ms {
            return Err(TokenError::Expired((now_ms - until_ms) / 1000));
        }
        if let Some(begins) = claims.get("nbf") {
            let begins_ms = moment_ms(begins).ok_or_else(|| malformed("nbf"))?;
            if begins_ms.saturating_sub(skew_ms) > now_ms {
                return Err(TokenError::NotYetValid((begins_ms - now_ms) / 1000));
            }
        }
        // Scopes are not used for authorization, but malformed scopes show that the token does not have the format that the site expects.
        if let Some(scopes) = claims.get(&options.scope_claim)
            && !matches!(scopes, Value::String(_) | Value::Array(_) | Value::Null)
        {
            return Err(malformed(&options.scope_claim));
        }
        let user = claim(&options.subject_claim);
        let user = user.as_str().map(str::trim).filter(|user| !user.is_empty());
        let user = user.ok_or_else(|| malformed(&options.subject_claim))?.to_owned();
        let groups = match &options.groups_claim {
            Some(name) => groups(claims, name).ok_or_else(|| malformed(name))?,
            None => BTreeSet::new(),
        };
        let lacks_groups_claim =
            options.groups_claim.as_ref().is_some_and(|name| nested(claims, name).is_none());
        Ok(Accepted { user, until_ms, groups, lacks_groups_claim })
    }
}

/// The groups in a claim. Providers omit the claim for a user without groups. `None` if the groups are unknown, as when Entra ID refers
/// to another source for a long list.
fn groups(claims: &Map<String, Value>, claim: &str) -> Option<BTreeSet<String>> {
    let is_elsewhere = claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
        || claims.contains_key("hasgroups");
    match nested(claims, claim) {
        None | Some(Value::Null) => (!is_elsewhere).then(BTreeSet::new),
        Some(Value::String(name)) => Some([name.clone()].into()),
        Some(Value::Array(names)) => names.iter().map(|name| name.as_str().map(str::to_owned)).collect(),
        Some(_) => None,
    }
}

/// The value at a path of names that dots separate. A name may contain dots itself, as client ids and URLs do; the longest one wins.
fn nested<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let below = |(at, _)| nested(object.get(&path[..at])?.as_object()?, &path[at + 1..]);
    object.get(path).or_else(|| path.rmatch_indices('.').find_map(below))
}

/// The names in a claim that is a string or an array.
fn names(value: &Value) -> impl Iterator<Item = String> {
    let several = value.as_array().map_or_else(|| vec![value.clone()], Clone::clone);
    several.into_iter().filter_map(|name| name.as_str().map(str::to_owned))
}

/// Converts a timestamp in fractional seconds to milliseconds.
pub(crate) fn moment_ms(value: &Value) -> Option<i64> {
    let seconds = value.as_i64().or_else(|| value.as_f64().map(|seconds| seconds as i64))?;
    (seconds >= 0).then(|| seconds.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ring_provider;
    use crate::testing::Provider;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn rules() -> TokenRules {
        let (issuer, audience) = (Some("https://idp".to_owned()), vec!["kafka".to_owned()]);
        TokenRules::new(OAuthOptions { issuer, audience, ..OAuthOptions::default() })
    }

    #[test]
    fn groups_are_known_only_from_a_complete_claim() {
        let of = |claims: Value| {
            groups(claims.as_object().expect("an object"), "groups").map(|groups| groups.len())
        };
        assert_eq!(
            [of(json!({})), of(json!({"groups": "a"})), of(json!({"groups": ["a", "b"]}))],
            [0, 1, 2].map(Some)
        );
        for unknown in
            [json!({"groups": ["a", 1]}), json!({"groups": 1}), json!({"_claim_names": {"groups": "src1"}})]
        {
            assert_eq!(of(unknown), None);
        }
    }

    #[test]
    fn a_groups_claim_may_be_nested_and_its_names_may_contain_dots() {
        let claims = json!({
            "realm_access": {"roles": ["realm"]},
            "https://example.org/groups": ["url"],
            "resource_access": {"kafka": {"roles": ["short"]}, "kafka.example.org": {"roles": ["dotted"]}},
        });
        for (path, group) in [
            ("realm_access.roles", "realm"),
            ("https://example.org/groups", "url"),
            ("resource_access.kafka.roles", "short"),
            ("resource_access.kafka.example.org.roles", "dotted"),
        ] {
            assert_eq!(groups(claims.as_object().expect("an object"), path), Some([group.to_owned()].into()));
        }
    }

    /// Valid claims with `changes` applied. A null removes a claim.
    fn claims(changes: &[(&str, Value)]) -> Value {
        let now = NOW_MS / 1000;
        let mut claims =
            json!({"iss": "https://idp", "aud": ["x", "kafka"], "sub": "ann", "iat": now, "exp": now + 60});
        for (name, value) in changes {
            claims[name] = value.clone();
        }
        claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
        claims
    }

    fn checked(changes: &[(&str, Value)]) -> Result<Accepted, TokenError> {
        ring_provider::install();
        let provider = Provider::new("one");
        let keys = KeySet::parse(provider.jwks().as_bytes()).expect("it is a JWKS");
        rules().check(&provider.sign(&claims(changes)), &keys, NOW_MS)
    }

    #[test]
    fn a_valid_token_yields_its_user_and_its_expiry() {
        let right = Accepted {
            user: "ann".to_owned(),
            until_ms: NOW_MS + 60_000,
            groups: BTreeSet::new(),
            lacks_groups_claim: false,
        };
        assert_eq!(checked(&[]).as_ref(), Ok(&right));
        assert_eq!(checked(&[("aud", json!("kafka")), ("scope", json!("a b"))]), Ok(right));
    }

    #[test]
    fn clocks_may_differ_a_little() {
        let now = NOW_MS / 1000;
        assert!(checked(&[("exp", json!(now - 29))]).is_ok());
        assert_eq!(checked(&[("exp", json!(now - 31))]), Err(TokenError::Expired(31)));
        assert!(checked(&[("nbf", json!(now + 29))]).is_ok());
        assert_eq!(checked(&[("nbf", json!(now + 31))]), Err(TokenError::NotYetValid(31)));
    }

    #[test]
    fn missing_claims_and_foreign_issuers_or_audiences_are_rejected() {
        let refused = |name: &str, value: Value| checked(&[(name, value)]).expect_err("it is wrong");
        for name in ["exp", "iat", "sub"] {
            assert_eq!(refused(name, Value::Null), TokenError::Claim(name.to_owned()));
        }
        assert_eq!(refused("sub", json!(" ")), TokenError::Claim("sub".to_owned()));
        assert_eq!(refused("scope", json!(7)), TokenError::Claim("scope".to_owned()));
        for value in [Value::Null, json!("https://other"), json!(["https://idp"])] {
            assert!(matches!(refused("iss", value), TokenError::Issuer { .. }));
        }
        for value in [Value::Null, json!("x"), json!([])] {
            assert!(matches!(refused("aud", value), TokenError::Audience { .. }));
        }
    }

    #[test]
    fn signatures_of_untrusted_keys_and_unsafe_algorithms_are_rejected() {
        ring_provider::install();
        let (ours, same_name, other) = (Provider::new("one"), Provider::new("one"), Provider::new("two"));
        let keys = KeySet::parse(ours.jwks().as_bytes()).expect("it is a JWKS");
        let check = |token: &str| rules().check(token, &keys, NOW_MS).expect_err("it is wrong");
        assert_eq!(check(&same_name.sign(&claims(&[]))), TokenError::Signature);
        assert_eq!(check(&other.sign(&claims(&[]))), TokenError::UnknownKey(Some("two".to_owned())));
        let token = ours.sign(&claims(&[]));
        let (said, signature) = token.rsplit_once('.').expect("it has three parts");
        // {"alg":"none"}, and {"alg":"HS256"} with a key that everybody can read.
        let (_, body) = said.split_once('.').expect("it has three parts");
        for header in ["eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzI1NiJ9"] {
            assert!(
                rules().check(&format!("{header}.{body}.{signature}"), &keys, NOW_MS).is_err(),
                "{header}"
            );
        }
        assert!(matches!(check(said), TokenError::Malformed(_)));
    }

    /// Signed by `openssl dgst -sha256 -sign`.
    #[test]
    fn rsa_signatures_are_checked() {
        ring_provider::install();
        let modulus = "wdcCDb4v7-y53gKuv6odnVmv7rKgn-upBBgpmTptqKOIiZh-NVfDbu_k0v9zKDrfoCjF9exqU2tR_Vna3Nvza9A_t89B8vYQaAo5sezrKmyXGajW8kZ1iVHnqxvLpivMyxD3Khlpv6d_2rysSNZm-9h0_RXj0MCEKR-dYJXGtTqyKlZlEYpScTky9bD8_0KrPWjRRAIf7bzBUCA9yPTbwub_DQv_L71xP4_ui_WolAAXP9xSkVOhLYH8av6TIAj-MCbCjW4YNwXJvScjFUv9G6LcoLGuCfualGAcWzMgvEASIA3jS2oheSmO_uq94b10OnLU39cPvClJNloWHkeBrw";
        let keys = json!({"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]}).to_string();
        let keys = KeySet::parse(keys.as_bytes()).expect("it is a JWKS");
        let token = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhbm4iLCJpYXQiOjE3MDAwMDAwMDAsImV4cCI6MTcwMDAwMDA2MH0.qAGWWMdTEnK8jF4vbVOSI3SdCjhfibjQXmTvW6uk5OayjVVrwATdwafgr1ZZ8_tlwD0-S4V2AIxAdpdLWnlfMm6VdnjooYMipuwfeAwt0V0ACrxRZoNq6BTdIp-MjMmuvx3FsqlqqgmNVozswZ9m7v1F6YtCWsSOxqzCV8JZA-xId50kel1sJ8PM1MM0kCUbfwiepBViWPaHfSlPLv__HeuIP3U-rWVfyS8_KyTFLc__ryID3YPKW8S8-EowBS0VdS5yH4A17CIX56zINs1blQbhxEbL7rQj17jE5pLmtn46N8KFO-6LhKxMrhyswVifqAPFUDuq9HiZuulBxWN8sQ";
        let any = TokenRules::new(OAuthOptions::default());
        assert!(any.check(token, &keys, NOW_MS).is_ok());
        // "ann" becomes "anz".
        assert_eq!(
            any.check(&token.replacen("eyJzdWIiOiJhbm4", "eyJzdWIiOiJhbno", 1), &keys, NOW_MS),
            Err(TokenError::Signature)
        );
    }
}
