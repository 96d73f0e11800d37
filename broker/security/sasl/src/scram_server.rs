//! The SCRAM mechanisms on the server: looks up the user or delegation token, and runs the exchange of [`crate::scram`].

use std::fmt;
use std::sync::Arc;

use crate::scram::{ClientFirst, Exchange};
use crate::{
    Identity, Mechanism, Negotiation, Principal, Proof, SaslError, ScramCredential, ScramMechanism, Step,
};

/// What SCRAM needs from the broker.
pub trait ScramBackend: Send + Sync {
    /// The stored credential of a user.
    fn user(&self, mechanism: ScramMechanism, name: &str) -> Option<ScramCredential>;

    /// The delegation token with this id, unless it has expired.
    fn token(&self, mechanism: ScramMechanism, id: &str) -> Option<TokenLogin>;

    /// A new random nonce of printable characters, without a comma.
    fn nonce(&self) -> String;
}

/// A delegation token that a client can log in with.
#[derive(Clone, Debug)]
pub struct TokenLogin {
    /// The user that the client acts as.
    pub owner: Principal,
    /// When the token expires, in milliseconds since 1970.
    pub until_ms: i64,
    /// The credential derived from the token's HMAC.
    pub credential: ScramCredential,
}

/// SCRAM-SHA-256 or SCRAM-SHA-512.
pub struct ScramServer {
    mechanism: ScramMechanism,
    backend: Box<dyn ScramBackend>,
}

impl fmt::Debug for ScramServer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.mechanism.name())
    }
}

impl ScramServer {
    /// Authenticates the users and delegation tokens of `backend`.
    pub fn new(mechanism: ScramMechanism, backend: impl ScramBackend + 'static) -> Self {
        Self { mechanism, backend: Box::new(backend) }
    }

    /// The identity that the client has if its proof is correct, and the credential that verifies the proof.
    fn look_up(&self, first: &ClientFirst) -> Option<(Identity, ScramCredential)> {
        let name = first.username.as_str();
        if first.by_token {
            let TokenLogin { owner, until_ms, credential } = self.backend.token(self.mechanism, name)?;
            let proof = Proof::Token(name.to_owned());
            return Some((Identity { principal: owner, until_ms: Some(until_ms), proof }, credential));
        }
        let credential = self.backend.user(self.mechanism, name)?;
        let proof = Proof::Scram(self.mechanism, credential.clone());
        Some((Identity { principal: Principal::user(name), until_ms: None, proof }, credential))
    }
}

impl Mechanism for ScramServer {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(ScramLogin::AwaitingFirst(self))
    }
}

enum ScramLogin {
    AwaitingFirst(Arc<ScramServer>),
    AwaitingProof(Box<Exchange>, Identity),
    Finished,
}

impl Negotiation for ScramLogin {
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        match std::mem::replace(self, Self::Finished) {
            Self::AwaitingFirst(server) => {
                let first = ClientFirst::parse(token)?;
                let (identity, credential) = server.look_up(&first).ok_or(SaslError::InvalidCredentials)?;
                let (exchange, reply) =
                    Exchange::begin(server.mechanism, first, credential, &server.backend.nonce());
                *self = Self::AwaitingProof(Box::new(exchange), identity);
                Ok(Step::Challenge(reply.into_bytes()))
            }
            Self::AwaitingProof(exchange, identity) => {
                Ok(Step::Done { reply: exchange.finish(token)?.into_bytes(), identity })
            }
            Self::Finished => Err(SaslError::Malformed("the SCRAM exchange has already ended".to_owned())),
        }
    }

    fn claimed_user(&self, token: &[u8]) -> Option<String> {
        let Self::AwaitingFirst(_) = self else { return None };
        ClientFirst::parse(token).ok().map(|first| first.username)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::ScramClient;

    const SHA_256: ScramMechanism = ScramMechanism::Sha256;

    /// Knows the user ann and the delegation token `t1`.
    struct Backend;

    fn credential() -> ScramCredential {
        ScramCredential::from_password(SHA_256, b"salt".to_vec(), NonZeroU32::MIN, "secret")
    }

    impl ScramBackend for Backend {
        fn user(&self, _: ScramMechanism, name: &str) -> Option<ScramCredential> {
            (name == "ann").then(credential)
        }

        fn token(&self, _: ScramMechanism, id: &str) -> Option<TokenLogin> {
            (id == "t1").then(|| TokenLogin {
                owner: Principal::user("bob"),
                until_ms: 7,
                credential: credential(),
            })
        }

        fn nonce(&self) -> String {
            "server".to_owned()
        }
    }

    fn begin() -> Box<dyn Negotiation> {
        Arc::new(ScramServer::new(SHA_256, Backend)).begin()
    }

    fn log_in(user: &str, password: &str) -> Result<Identity, SaslError> {
        let (mut login, (client, first)) = (begin(), ScramClient::begin(SHA_256, user, "client"));
        assert_eq!(login.claimed_user(first.as_bytes()).as_deref(), Some(user));
        let Step::Challenge(challenge) = login.step(first.as_bytes())? else {
            panic!("no proof was requested")
        };
        let (last, _) = client.prove(&challenge, password).expect("well formed");
        let step = login.step(last.as_bytes());
        assert!(login.step(last.as_bytes()).is_err(), "a proof is verified only once");
        let Step::Done { identity, .. } = step? else { panic!("a second challenge") };
        Ok(identity)
    }

    #[test]
    fn a_user_needs_the_correct_password() {
        let proof = Proof::Scram(SHA_256, credential());
        assert_eq!(
            log_in("ann", "secret"),
            Ok(Identity { principal: Principal::user("ann"), until_ms: None, proof })
        );
        assert_eq!(log_in("ann", "wrong"), Err(SaslError::InvalidCredentials));
        assert_eq!(log_in("eve", "secret"), Err(SaslError::InvalidCredentials));
    }

    #[test]
    fn users_and_delegation_tokens_are_separate_namespaces() {
        assert_eq!(log_in("t1", "secret"), Err(SaslError::InvalidCredentials));
        assert_eq!(begin().step(b"n,,n=ann,r=x,tokenauth=true"), Err(SaslError::InvalidCredentials));
        let first = ClientFirst::parse(b"n,,n=t1,r=x,tokenauth=true").expect("well formed");
        let (identity, _) = ScramServer::new(SHA_256, Backend).look_up(&first).expect("it exists");
        let proof = Proof::Token("t1".to_owned());
        assert_eq!(identity, Identity { principal: Principal::user("bob"), until_ms: Some(7), proof });
    }
}
