//! The server side of SCRAM (RFC 5802 and 7677): stored credentials, and the exchange that verifies a password.
//!
//! ```text
//!   client-first ──> ClientFirst ──┐
//!   stored credential ─────────────┴──> Exchange ──> server-first
//!   client-final ──> Exchange::finish ──> server-final, or an error
//! ```

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

/// Which hash an exchange uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];
    /// Fewer iterations make a stolen credential cheap to guess.
    pub const MIN_ITERATIONS: u32 = 4096;
    /// More iterations would let clients keep a CPU busy.
    pub const MAX_ITERATIONS: u32 = 16384;

    /// Its name in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism with that name in SASL.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The mechanism with that number in Kafka's requests.
    pub fn numbered(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| *mechanism as i8 == number)
    }

    /// Derives the salted password that clients send in AlterUserScramCredentials. This takes milliseconds.
    pub fn salted_password(self, salt: &[u8], iterations: NonZeroU32, password: &str) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; length];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    pub(crate) fn hash(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }

    pub(crate) fn hmac(self, key: &[u8], data: &[u8]) -> hmac::Tag {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), data)
    }
}

/// The stored form of a password. It does not reveal the password, but it suffices to impersonate the server, so it must never be shown.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Makes equal passwords look different.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Authenticates the server to the client.
    pub server_key: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ScramCredential({} iterations)", self.iterations)
    }
}

impl ScramCredential {
    /// Derives the credential from the salted password of an AlterUserScramCredentials request.
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salt: Vec<u8>,
        iterations: u32,
        salted_password: &[u8],
    ) -> Self {
        let client_key = mechanism.hmac(salted_password, b"Client Key");
        Self {
            salt,
            stored_key: digest::digest(mechanism.hash(), client_key.as_ref()).as_ref().to_vec(),
            server_key: mechanism.hmac(salted_password, b"Server Key").as_ref().to_vec(),
            iterations,
        }
    }

    /// Derives the credential from a plaintext password. This takes milliseconds.
    pub fn from_password(
        mechanism: ScramMechanism,
        salt: Vec<u8>,
        iterations: NonZeroU32,
        password: &str,
    ) -> Self {
        let salted = mechanism.salted_password(&salt, iterations, password);
        Self::from_salted_password(mechanism, salt, iterations.get(), &salted)
    }
}

/// Why an exchange failed. The message is safe to send to an unauthenticated client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// The client does not follow the protocol.
    #[error("the client's SCRAM message is malformed")]
    Malformed,
    /// The authorization id differs from the user name.
    #[error("the client requested an authorization id that is different from its user name")]
    OtherIdentity,
    /// The password is wrong.
    #[error("invalid credentials")]
    WrongPassword,
}

/// The client's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientFirst {
    /// The user name, or the id of a delegation token.
    pub(crate) username: String,
    /// Whether `username` is the id of a delegation token.
    pub(crate) by_token: bool,
    /// The channel binding header, which the client repeats in its final message.
    header: String,
    /// The message without the header.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses the message.
    ///
    /// # Errors
    /// The message is malformed, requests channel binding, or names another identity.
    pub(crate) fn parse(message: &[u8]) -> Result<Self, ScramError> {
        let message = std::str::from_utf8(message).map_err(|_| ScramError::Malformed)?;
        let rest = message.strip_prefix("n,").ok_or(ScramError::Malformed)?;
        let (identity, bare) = rest.split_once(',').ok_or(ScramError::Malformed)?;
        let mut fields = bare.split(',');
        let mut name = fields.next().ok_or(ScramError::Malformed)?;
        if name.starts_with("m=") {
            // Reserved for extensions that a server must understand; none is defined.
            name = fields.next().ok_or(ScramError::Malformed)?;
        }
        let username = name.strip_prefix("n=").and_then(unescape).ok_or(ScramError::Malformed)?;
        let nonce = fields.next().and_then(|field| field.strip_prefix("r=")).unwrap_or_default();
        let by_token = fields.any(|field| field.eq_ignore_ascii_case("tokenauth=true"));
        if username.is_empty() || nonce.is_empty() {
            return Err(ScramError::Malformed);
        }
        let identity = match identity {
            "" => None,
            identity => Some(identity.strip_prefix("a=").and_then(unescape).ok_or(ScramError::Malformed)?),
        };
        if identity.is_some_and(|identity| identity != username) {
            return Err(ScramError::OtherIdentity);
        }
        Ok(Self {
            username,
            by_token,
            header: message[..message.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        })
    }
}

/// A name as SCRAM writes it: `=2C` for a comma, `=3D` for an equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (letter, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return None,
        };
        text.push(letter);
        text.push_str(rest);
    }
    Some(text)
}

/// An exchange whose second message from the client is awaited.
#[derive(Debug)]
pub(crate) struct Exchange {
    mechanism: ScramMechanism,
    credential: ScramCredential,
    header: String,
    nonce: String,
    /// The messages of both sides so far, without the header.
    transcript: String,
}

impl Exchange {
    /// Answers the client's first message with salt and iterations. The nonce must be fresh, and printable without a comma.
    pub(crate) fn begin(
        mechanism: ScramMechanism,
        first: ClientFirst,
        credential: ScramCredential,
        nonce: &str,
    ) -> (Self, String) {
        let nonce = format!("{}{nonce}", first.nonce);
        let reply = format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let transcript = format!("{},{reply}", first.bare);
        (Self { mechanism, credential, header: first.header, nonce, transcript }, reply)
    }

    /// Verifies the client's proof, and answers with the server's.
    ///
    /// # Errors
    /// If the message is malformed or the password wrong.
    pub(crate) fn finish(self, message: &[u8]) -> Result<String, ScramError> {
        let message = std::str::from_utf8(message).map_err(|_| ScramError::Malformed)?;
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(ScramError::Malformed)?;
        let proof = STANDARD.decode(proof).map_err(|_| ScramError::Malformed)?;
        let mut fields = without_proof.split(',');
        let header = fields.next().and_then(|field| field.strip_prefix("c=")).unwrap_or_default();
        let nonce = fields.next().and_then(|field| field.strip_prefix("r=")).unwrap_or_default();
        // librdkafka up to 2.1 repeats its part of the nonce, and Kafka accepts that. It is safe, because the proof covers the
        // nonce as sent, which includes the server's part.
        let is_ours = nonce.ends_with(&self.nonce);
        if STANDARD.decode(header).ok().as_deref() != Some(self.header.as_bytes()) || !is_ours {
            return Err(ScramError::Malformed);
        }
        let transcript = format!("{},{without_proof}", self.transcript);
        let signature = self.mechanism.hmac(&self.credential.stored_key, transcript.as_bytes());
        if signature.as_ref().len() != proof.len() {
            return Err(ScramError::Malformed);
        }
        let client_key: Vec<u8> = signature.as_ref().iter().zip(&proof).map(|(a, b)| a ^ b).collect();
        let stored_key = digest::digest(self.mechanism.hash(), &client_key);
        if !bool::from(stored_key.as_ref().ct_eq(&self.credential.stored_key)) {
            return Err(ScramError::WrongPassword);
        }
        let proof = self.mechanism.hmac(&self.credential.server_key, transcript.as_bytes());
        Ok(format!("v={}", STANDARD.encode(proof.as_ref())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn pencil() -> ScramCredential {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let iterations = NonZeroU32::new(4096).expect("not zero");
        ScramCredential::from_password(ScramMechanism::Sha256, salt, iterations, "pencil")
    }

    fn exchange() -> Exchange {
        let first = ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").expect("well formed");
        assert_eq!(first.username, "user");
        let (exchange, reply) = Exchange::begin(ScramMechanism::Sha256, first, pencil(), NONCE);
        assert_eq!(
            reply,
            format!("r=rOprNGfwEbeRWgbNEkqO{NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"),
            "the example of RFC 7677"
        );
        exchange
    }

    #[test]
    fn the_example_of_rfc_7677_logs_in() {
        let last =
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let reply = exchange().finish(last.as_bytes());
        assert_eq!(reply.as_deref(), Ok("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
    }

    /// The client's last message with that nonce, and a proof that covers it.
    fn last_with(exchange: &Exchange, nonce: &str) -> String {
        let without_proof = format!("c=biws,r={nonce}");
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let mut salted = [0; digest::SHA256_OUTPUT_LEN];
        let iterations = NonZeroU32::new(4096).expect("not zero");
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, b"pencil", &mut salted);
        let client_key = ScramMechanism::Sha256.hmac(&salted, b"Client Key");
        let transcript = format!("{},{without_proof}", exchange.transcript);
        let signature = ScramMechanism::Sha256.hmac(&pencil().stored_key, transcript.as_bytes());
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, sign)| key ^ sign).collect();
        format!("{without_proof},p={}", STANDARD.encode(proof))
    }

    #[test]
    fn a_client_may_send_its_part_of_the_nonce_twice_but_not_leave_ours_out() {
        let (own, exchange) = ("rOprNGfwEbeRWgbNEkqO", exchange());
        let last = last_with(&exchange, &format!("{own}{own}{NONCE}"));
        assert!(exchange.finish(last.as_bytes()).is_ok());
        for wrong in [own.to_owned(), format!("{own}{NONCE}x"), NONCE.to_owned()] {
            let exchange = self::exchange();
            let last = last_with(&exchange, &wrong);
            assert_eq!(exchange.finish(last.as_bytes()), Err(ScramError::Malformed), "{wrong}");
        }
    }

    #[test]
    fn a_wrong_proof_is_refused() {
        let last =
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVA=");
        assert_eq!(exchange().finish(last.as_bytes()), Err(ScramError::WrongPassword));
    }

    #[test]
    fn another_nonce_or_header_is_refused() {
        let proof = "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        for last in [
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO,{proof}"),
            format!("c=eSws,r=rOprNGfwEbeRWgbNEkqO{NONCE},{proof}"),
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{NONCE}"),
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{NONCE},p=AAAA"),
        ] {
            assert_eq!(exchange().finish(last.as_bytes()), Err(ScramError::Malformed), "{last}");
        }
    }

    #[test]
    fn names_are_unescaped_and_must_be_the_identity() {
        let name = |message: &str| ClientFirst::parse(message.as_bytes()).map(|first| first.username);
        assert_eq!(name("n,,n=a=2Cb=3Dc,r=x").as_deref(), Ok("a,b=c"));
        assert_eq!(name("n,a=ann,n=ann,r=x").as_deref(), Ok("ann"));
        assert_eq!(name("n,a=root,n=ann,r=x"), Err(ScramError::OtherIdentity));
        for malformed in [
            "",
            "n,,",
            "y,,n=ann,r=x",
            "p=tls-unique,,n=ann,r=x",
            "n,,n=a=2Db,r=x",
            "n,,n=,r=x",
            "n,,n=ann,r=",
        ] {
            assert_eq!(name(malformed), Err(ScramError::Malformed), "{malformed}");
        }
    }
}
