//! Logins with a user's name and a password: what each side says, without the frames around it.
//!
//! ```text
//!   the client's token ──> Login::step ──> Step::Challenge: more is needed
//!                                    └───> Step::Done: this is who it is
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use subtle::ConstantTimeEq;

use crate::scram::{Exchange, Greeting, ScramCredential, ScramError, ScramMechanism};
use crate::{LoginModule, Principal};

/// Characters of a name that logs show.
const MAX_LOGGED_NAME: usize = 100;

/// What a client hears who is not let in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// Wrong, or unknown.
    #[error("Authentication failed: Invalid username or password")]
    Refused,
    /// The client does not follow the mechanism.
    #[error("Authentication failed: {0}")]
    Malformed(String),
    /// The client hears less than the operator.
    #[error("{told}")]
    Denied {
        /// For the client.
        told: String,
        /// For the log.
        why: String,
    },
    /// Nothing can be said now. The connection ends without an answer, so that the client tries again.
    #[error("{0}")]
    Undecided(String),
}

impl SaslError {
    /// For the log.
    pub fn why(&self) -> String {
        match self {
            Self::Denied { why, .. } => why.clone(),
            _ => self.to_string(),
        }
    }
}

impl From<ScramError> for SaslError {
    fn from(error: ScramError) -> Self {
        match error {
            ScramError::WrongPassword => Self::Refused,
            ScramError::Malformed | ScramError::OtherIdentity => Self::Malformed(error.to_string()),
        }
    }
}

/// What the server answers.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client has to say more.
    Challenge(Vec<u8>),
    /// It is logged in.
    Done {
        /// The last token for the client.
        reply: Vec<u8>,
        /// Who it is.
        identity: Identity,
    },
}

/// Who a client is, and for how long that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Whom it acts for.
    pub principal: Principal,
    /// When what it showed ends by itself, in milliseconds since 1970.
    pub until_ms: Option<i64>,
    /// What it showed, for who looks whether that still holds.
    pub proven: Proven,
}

/// What a client showed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proven {
    /// A password, of which this is kept.
    Scram(ScramMechanism, ScramCredential),
    /// The secret of the delegation token with this id.
    Token(String),
    /// Something that is not in the cluster's metadata.
    Elsewhere,
}

/// A mechanism that needs more than what is in memory: keys of others, files, a library.
pub trait Mechanism: fmt::Debug + Send + Sync {
    /// Begins a login.
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation>;
}

/// A login by such a mechanism.
pub trait Negotiation: Send {
    /// Takes the client's next token. It may block.
    ///
    /// # Errors
    /// If the client is not let in. The login is over then.
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError>;
}

/// Where SCRAM finds what is kept of passwords.
pub trait Credentials: Send + Sync {
    /// Of a user.
    fn scram(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;

    /// Of a delegation token that holds now.
    fn token(&self, mechanism: ScramMechanism, id: &str) -> Option<TokenLogin>;
}

/// A delegation token that a client logs in with.
#[derive(Clone, Debug)]
pub struct TokenLogin {
    /// Whom it acts for.
    pub owner: Principal,
    /// When it ends, in milliseconds since 1970.
    pub until_ms: i64,
    /// What its secret is compared with.
    pub credential: ScramCredential,
}

/// Users with their passwords, from `user_NAME` options of the broker's login module.
#[derive(Clone, Default)]
pub struct PlainUsers(BTreeMap<String, String>);

impl fmt::Debug for PlainUsers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

impl PlainUsers {
    /// From the modules of a `sasl.jaas.config`.
    pub fn of(modules: &[LoginModule]) -> Self {
        let options = modules.iter().flat_map(|module| &module.options);
        let user = |(option, password): (&String, &String)| {
            Some((option.strip_prefix("user_")?.to_owned(), password.clone()))
        };
        Self(options.filter_map(user).collect())
    }

    /// Whether nobody can log in.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn is_right(&self, user: &str, password: &str) -> bool {
        let kept = self.0.get(user);
        // As much is compared for a user who does not exist.
        let right = kept.map_or(password, String::as_str).as_bytes().ct_eq(password.as_bytes());
        kept.is_some() && bool::from(right)
    }
}

/// A login that has begun.
pub enum Login {
    /// One message with name and password.
    Plain(Arc<PlainUsers>),
    /// The client's greeting is awaited.
    Scram {
        /// Which.
        mechanism: ScramMechanism,
        /// Where passwords are.
        credentials: Arc<dyn Credentials>,
        /// Fresh for each login.
        nonce: String,
    },
    /// The client's proof is awaited.
    ScramProof {
        /// What was said.
        exchange: Box<Exchange>,
        /// Who it is, if the proof is right.
        identity: Identity,
    },
    /// One of another kind.
    Other(Box<dyn Negotiation>),
    /// Whatever comes is refused, with these words.
    Refused(String),
    /// Nothing more can come.
    Over,
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Plain(_) => "PLAIN",
            Self::Scram { mechanism, .. } => mechanism.name(),
            Self::ScramProof { .. } => "a SCRAM proof",
            Self::Other(_) => "a login",
            Self::Refused(_) | Self::Over => "over",
        })
    }
}

impl Login {
    /// Whom the client says it is, as far as this token tells: for logs. Nothing of it is proven.
    pub fn named(&self, token: &[u8]) -> Option<String> {
        let name = match self {
            Self::Plain(_) => {
                // Of a malformed token any part could be the password.
                let parts: Vec<&str> = std::str::from_utf8(token).ok()?.split('\0').collect();
                let &[_, user, _] = parts.as_slice() else { return None };
                user.to_owned()
            }
            Self::Scram { .. } => Greeting::parse(token).ok()?.username,
            _ => return None,
        };
        Some(name.chars().take(MAX_LOGGED_NAME).collect())
    }

    /// Takes the client's next token.
    ///
    /// # Errors
    /// If it is not let in. The login is over then.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        match std::mem::replace(self, Self::Over) {
            Self::Plain(users) => plain(&users, token),
            Self::Scram { mechanism, credentials, nonce } => {
                let greeting = Greeting::parse(token)?;
                let name = &greeting.username;
                let (identity, credential) = match greeting.by_token {
                    true => {
                        let token = credentials.token(mechanism, name).ok_or(SaslError::Refused)?;
                        let (until_ms, proven) = (Some(token.until_ms), Proven::Token(name.clone()));
                        (Identity { principal: token.owner, until_ms, proven }, token.credential)
                    }
                    false => {
                        let credential = credentials.scram(mechanism, name).ok_or(SaslError::Refused)?;
                        let principal = Principal::user(name.as_str());
                        let proven = Proven::Scram(mechanism, credential.clone());
                        (Identity { principal, until_ms: None, proven }, credential)
                    }
                };
                let (exchange, reply) = Exchange::begin(mechanism, greeting, credential, &nonce);
                *self = Self::ScramProof { exchange: Box::new(exchange), identity };
                Ok(Step::Challenge(reply.into_bytes()))
            }
            Self::ScramProof { exchange, identity } => {
                let reply = exchange.finish(token)?.into_bytes();
                Ok(Step::Done { reply, identity })
            }
            Self::Other(mut negotiation) => {
                let step = negotiation.step(token)?;
                if let Step::Challenge(_) = step {
                    *self = Self::Other(negotiation);
                }
                Ok(step)
            }
            Self::Refused(told) => Err(SaslError::Denied { why: told.clone(), told }),
            Self::Over => Err(SaslError::Malformed("the login is over".to_owned())),
        }
    }
}

/// Authorization id, name and password, with a zero byte between them.
fn plain(users: &PlainUsers, token: &[u8]) -> Result<Step, SaslError> {
    let malformed = |what: &str| SaslError::Malformed(what.to_owned());
    let text = std::str::from_utf8(token).map_err(|_| malformed("name and password must be UTF-8"))?;
    let parts: Vec<&str> = text.split('\0').collect();
    let &[identity, user, password] = parts.as_slice() else {
        return Err(malformed("PLAIN takes an authorization id, a name and a password"));
    };
    if user.is_empty() || password.is_empty() {
        return Err(malformed("name and password must not be empty"));
    }
    if !users.is_right(user, password) {
        return Err(SaslError::Refused);
    }
    if !identity.is_empty() && identity != user {
        return Err(ScramError::OtherIdentity.into());
    }
    let identity = Identity { principal: Principal::user(user), until_ms: None, proven: Proven::Elsewhere };
    Ok(Step::Done { reply: Vec::new(), identity })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_jaas;

    fn login() -> Login {
        let modules = parse_jaas("PlainLoginModule required username=a password=b user_ann=\"secret\";");
        Login::Plain(Arc::new(PlainUsers::of(&modules.expect("well formed"))))
    }

    #[test]
    fn plain_takes_the_right_password_alone() {
        let done = login().step(b"\0ann\0secret").expect("it is right");
        assert!(matches!(done, Step::Done { identity, .. } if identity.principal.name() == "ann"));
        let refused = |token: &[u8]| login().step(token).expect_err("it is wrong");
        assert_eq!(refused(b"\0ann\0secres"), SaslError::Refused);
        assert_eq!(refused(b"\0bob\0secret"), SaslError::Refused, "an unknown user is told the same");
        for malformed in [&b"ann\0secret"[..], b"\0ann\0", b"bob\0ann\0secret", b"\0\xff\0x", b""] {
            assert!(matches!(refused(malformed), SaslError::Malformed(_)), "{malformed:?}");
        }
    }

    #[test]
    fn logs_are_told_a_name_and_never_a_password() {
        assert_eq!(login().named(b"\0ann\0secret").as_deref(), Some("ann"));
        for malformed in [&b"ann\0secret"[..], b"secret", b"\0ann\0sec\0ret", b"\xff\0ann\0secret"] {
            assert_eq!(login().named(malformed), None, "{malformed:?}");
        }
        let long = format!("\0{}\0secret", "a".repeat(10_000));
        assert_eq!(login().named(long.as_bytes()).map(|name| name.len()), Some(MAX_LOGGED_NAME));
    }

    #[test]
    fn a_login_ends_with_its_first_error() {
        let mut login = login();
        assert!(login.step(b"\0ann\0wrong").is_err());
        assert!(login.step(b"\0ann\0secret").is_err());
    }
}
