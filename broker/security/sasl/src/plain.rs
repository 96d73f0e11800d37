//! The PLAIN mechanism (RFC 4616): one token with a user name and a password.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use subtle::ConstantTimeEq;

use crate::{Identity, LoginModule, Mechanism, Negotiation, Principal, Proof, SaslError, ScramError, Step};

/// The PLAIN mechanism, with the users from the `user_NAME` options of the broker's login module.
#[derive(Clone, Default)]
pub struct PlainUsers(BTreeMap<String, String>);

impl fmt::Debug for PlainUsers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

impl PlainUsers {
    /// Collects the users from the modules of a `sasl.jaas.config`.
    pub fn of(modules: &[LoginModule]) -> Self {
        let options = modules.iter().flat_map(|module| &module.options);
        let user = |(option, password): (&String, &String)| {
            Some((option.strip_prefix("user_")?.to_owned(), password.clone()))
        };
        Self(options.filter_map(user).collect())
    }

    /// Whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether there is a user with this name.
    pub fn has(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// The name and the password in a token that is valid, except that its user is not among these.
    pub fn foreign_credentials<'a>(&self, token: &'a [u8]) -> Option<(&'a str, &'a str)> {
        let [authorization_id, user, password] = fields(token).ok()?;
        let is_valid = !user.is_empty() && !password.is_empty() && ["", user].contains(&authorization_id);
        (is_valid && !self.has(user)).then_some((user, password))
    }

    fn verify(&self, user: &str, password: &str) -> bool {
        let stored = self.0.get(user);
        // The comparison also runs for an unknown user, so that timing does not reveal who exists.
        let matches = stored.map_or(password, String::as_str).as_bytes().ct_eq(password.as_bytes());
        stored.is_some() && bool::from(matches)
    }
}

impl Mechanism for PlainUsers {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(PlainLogin(self))
    }
}

struct PlainLogin(Arc<PlainUsers>);

impl Negotiation for PlainLogin {
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let [authorization_id, user, password] = fields(token)?;
        if user.is_empty() || password.is_empty() {
            return Err(malformed("the user name and password must not be empty"));
        }
        if !self.0.verify(user, password) {
            return Err(SaslError::InvalidCredentials);
        }
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(ScramError::OtherIdentity.into());
        }
        let identity = Identity { principal: Principal::user(user), until_ms: None, proof: Proof::External };
        Ok(Step::Done { reply: Vec::new(), identity })
    }

    fn claimed_user(&self, token: &[u8]) -> Option<String> {
        // In a malformed token, any field could be the password.
        fields(token).ok().map(|[_, user, _]| user.to_owned())
    }
}

/// Splits a token at its zero bytes into authorization id, user name and password.
fn fields(token: &[u8]) -> Result<[&str; 3], SaslError> {
    let text =
        std::str::from_utf8(token).map_err(|_| malformed("the user name and password must be UTF-8"))?;
    let fields: Vec<&str> = text.split('\0').collect();
    fields.try_into().map_err(|_| {
        malformed("a PLAIN message must have three fields: authorization id, user name and password")
    })
}

fn malformed(problem: &str) -> SaslError {
    SaslError::Malformed(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_jaas;

    fn login() -> Box<dyn Negotiation> {
        let modules = parse_jaas("PlainLoginModule required username=a password=b user_ann=\"secret\";");
        Arc::new(PlainUsers::of(&modules.expect("well formed"))).begin()
    }

    #[test]
    fn only_the_correct_password_is_accepted() {
        let done = login().step(b"\0ann\0secret").expect("it is correct");
        assert!(matches!(done, Step::Done { identity, .. } if identity.principal.name() == "ann"));
        let error = |token: &[u8]| login().step(token).expect_err("it is wrong");
        assert_eq!(error(b"\0ann\0secres"), SaslError::InvalidCredentials);
        assert_eq!(error(b"\0bob\0secret"), SaslError::InvalidCredentials, "the same for an unknown user");
        for malformed in [&b"ann\0secret"[..], b"\0ann\0", b"bob\0ann\0secret", b"\0\xff\0x", b""] {
            assert!(matches!(error(malformed), SaslError::Malformed(_)), "{malformed:?}");
        }
    }

    #[test]
    fn the_claimed_user_is_never_a_password() {
        assert_eq!(login().claimed_user(b"\0ann\0secret").as_deref(), Some("ann"));
        for malformed in [&b"ann\0secret"[..], b"secret", b"\0ann\0sec\0ret", b"\xff\0ann\0secret"] {
            assert_eq!(login().claimed_user(malformed), None, "{malformed:?}");
        }
    }
}
