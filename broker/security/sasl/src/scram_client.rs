//! The client side of SCRAM (RFC 5802 and 7677): proves the password without sending it, and authenticates the server.
//!
//! ```text
//!   ScramClient::begin ──> client-first
//!   server-first ──> ScramClient::prove ──> client-final
//!   server-final ──> ScramProof::verify
//! ```

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest;

use crate::ScramMechanism;

/// More iterations would let a server keep a client busy.
const MOST_ITERATIONS: u32 = 10_000_000;
/// The header for no channel binding.
const HEADER: &str = "n,,";

/// Why a SCRAM login failed on the client side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramClientError {
    /// The server does not follow the protocol.
    #[error("the server's SCRAM message is malformed")]
    Malformed,
    /// The server refuses, with its reason.
    #[error("the server rejected the login: {0}")]
    Refused(String),
    /// The server's signature is wrong, so the server may be an impostor.
    #[error("the server cannot prove that it knows the password")]
    Impostor,
}

/// A login whose first answer is awaited.
#[derive(Debug)]
pub struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    /// The first message without its header.
    bare: String,
}

/// The expected server signature.
#[derive(Debug)]
pub struct ScramProof(Vec<u8>);

impl ScramClient {
    /// Begins a login; gives the first message. The nonce must be fresh, and printable without a comma.
    pub fn begin(mechanism: ScramMechanism, user: &str, nonce: &str) -> (Self, String) {
        Self::with_extensions(mechanism, user, nonce, "")
    }

    /// Begins a login with a delegation token. The token's HMAC, in base64, takes the place of the password.
    pub fn begin_with_token(mechanism: ScramMechanism, token_id: &str, nonce: &str) -> (Self, String) {
        Self::with_extensions(mechanism, token_id, nonce, ",tokenauth=true")
    }

    fn with_extensions(
        mechanism: ScramMechanism,
        user: &str,
        nonce: &str,
        extensions: &str,
    ) -> (Self, String) {
        let name = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={name},r={nonce}{extensions}");
        let message = format!("{HEADER}{bare}");
        (Self { mechanism, nonce: nonce.to_owned(), bare }, message)
    }

    /// Answers the server's first message with the proof of the password.
    ///
    /// # Errors
    /// If the message is malformed, or a refusal.
    pub fn prove(self, message: &[u8], password: &str) -> Result<(String, ScramProof), ScramClientError> {
        let message = readable(message)?;
        let mut fields = message.split(',');
        let mut field = |name: &str| fields.next().and_then(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| STANDARD.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse().ok());
        let iterations = iterations.filter(|count: &NonZeroU32| count.get() <= MOST_ITERATIONS);
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(ScramClientError::Malformed);
        };
        let salted = self.mechanism.salted_password(&salt, iterations, password);
        let without_proof = format!("c={},r={nonce}", STANDARD.encode(HEADER));
        let transcript = format!("{},{message},{without_proof}", self.bare);
        let client_key = self.mechanism.hmac(&salted, b"Client Key");
        let stored_key = digest::digest(self.mechanism.hash(), client_key.as_ref());
        let signature = self.mechanism.hmac(stored_key.as_ref(), transcript.as_bytes());
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
        let server_key = self.mechanism.hmac(&salted, b"Server Key");
        let expected = self.mechanism.hmac(server_key.as_ref(), transcript.as_bytes()).as_ref().to_vec();
        Ok((format!("{without_proof},p={}", STANDARD.encode(proof)), ScramProof(expected)))
    }
}

impl ScramProof {
    /// Verifies the server's final message.
    ///
    /// # Errors
    /// If the server refuses, or does not know the password.
    pub fn verify(self, message: &[u8]) -> Result<(), ScramClientError> {
        let proof = readable(message)?.strip_prefix("v=").ok_or(ScramClientError::Malformed)?;
        let proof = STANDARD.decode(proof).map_err(|_| ScramClientError::Malformed)?;
        if proof == self.0 { Ok(()) } else { Err(ScramClientError::Impostor) }
    }
}

/// A message as text, unless it is a refusal.
fn readable(message: &[u8]) -> Result<&str, ScramClientError> {
    let text = std::str::from_utf8(message).map_err(|_| ScramClientError::Malformed)?;
    match text.strip_prefix("e=") {
        Some(reason) => Err(ScramClientError::Refused(reason.to_owned())),
        None => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScramCredential;
    use crate::scram::{ClientFirst, Exchange};

    fn login(mechanism: ScramMechanism, user: &str, password: &str, kept: &str) -> Result<(), String> {
        let credential =
            ScramCredential::from_password(mechanism, b"salt".to_vec(), NonZeroU32::new(4096).unwrap(), kept);
        let (client, first) = ScramClient::begin(mechanism, user, "abc");
        let greeting = ClientFirst::parse(first.as_bytes()).map_err(|error| error.to_string())?;
        assert_eq!(greeting.username, user);
        let (exchange, reply) = Exchange::begin(mechanism, greeting, credential, "def");
        let (last, proof) = client.prove(reply.as_bytes(), password).map_err(|error| error.to_string())?;
        let answer = exchange.finish(last.as_bytes()).map_err(|error| error.to_string())?;
        proof.verify(answer.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn client_and_server_agree_on_a_password_and_on_no_other() {
        for mechanism in ScramMechanism::ALL {
            assert_eq!(login(mechanism, "a=b,c", "secret", "secret"), Ok(()));
            assert_eq!(login(mechanism, "ann", "wrong", "secret"), Err("invalid credentials".to_owned()));
        }
    }

    /// The exchange of RFC 7677.
    #[test]
    fn the_proof_is_the_one_of_the_standard() {
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let (client, first) = ScramClient::begin(ScramMechanism::Sha256, "user", nonce);
        assert_eq!(first, format!("n,,n=user,r={nonce}"));
        let reply = format!("r={nonce}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (last, proof) = client.prove(reply.as_bytes(), "pencil").expect("well formed");
        assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{last}");
        assert_eq!(proof.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(()));
    }

    #[test]
    fn invalid_challenges_server_errors_and_impostors_are_distinguished() {
        let begun = || ScramClient::begin(ScramMechanism::Sha256, "user", "abc").0;
        for message in ["", "r=other,s=YQ==,i=4096", "r=abcd,s=YQ==,i=0", "r=abcd,s=YQ==,i=999999999"] {
            assert!(begun().prove(message.as_bytes(), "x").is_err(), "{message}");
        }
        let refused = begun().prove(b"e=unknown-user", "x").expect_err("refused");
        assert_eq!(refused, ScramClientError::Refused("unknown-user".to_owned()));
        let (_, proof) = begun().prove(b"r=abcd,s=YQ==,i=4096", "x").expect("well formed");
        assert_eq!(proof.verify(b"v=YQ=="), Err(ScramClientError::Impostor));
    }
}
