//! The interface that every SASL mechanism implements, independent of how Kafka frames the tokens.
//!
//! ```text
//!   Mechanism::begin ──> Negotiation::step(client token) ──> Step::Challenge: the client must send another token
//!                                                      ├───> Step::Done: the client is authenticated
//!                                                      └───> SaslError: the client is not authenticated
//! ```

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::{Principal, ScramCredential, ScramError, ScramMechanism};

/// The server side of a SASL mechanism.
pub trait Mechanism: fmt::Debug + Send + Sync {
    /// Starts one authentication. Does not block.
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation>;
}

/// A wait for another system, which occupies no thread.
pub type Preparation = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One authentication in progress. The caller drops it after [`Step::Done`] or an error.
pub trait Negotiation: Send {
    /// Returns a bounded wait that must precede the [`step`](Self::step) for this token, if there is one. Does not block.
    fn prepare(&mut self, _token: &[u8]) -> Option<Preparation> {
        None
    }

    /// Processes the client's next token. May block.
    ///
    /// # Errors
    /// The client is not authenticated.
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError>;

    /// The unverified user name in the client's next token, for logs. Never returns any part of a secret.
    fn claimed_user(&self, _token: &[u8]) -> Option<String> {
        None
    }
}

/// The server's answer to a token.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client must answer this token.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        /// The last token for the client.
        reply: Vec<u8>,
        /// The result of the authentication.
        identity: Identity,
    },
}

/// An authenticated client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user that the client acts as.
    pub principal: Principal,
    /// When the client's credential expires, in milliseconds since 1970.
    pub until_ms: Option<i64>,
    /// The credential that was used, so that the server can detect its revocation.
    pub proof: Proof,
}

/// The credential that a client authenticated with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A SCRAM password, in its stored form.
    Scram(ScramMechanism, ScramCredential),
    /// The delegation token with this id.
    Token(String),
    /// A credential that is not stored in the cluster metadata.
    External,
}

/// Why a client is not authenticated. `Display` gives the message for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// The password is wrong or the user does not exist; the client cannot learn which.
    #[error("Authentication failed: Invalid username or password")]
    InvalidCredentials,
    /// The client violates the protocol.
    #[error("Authentication failed: {0}")]
    Malformed(String),
    /// Any other failure. The log may get more detail than the client.
    #[error("{message}")]
    Denied {
        /// For the client.
        message: String,
        /// For the log.
        reason: String,
    },
    /// The credential cannot be verified now. The connection closes without a response, so that the client retries.
    #[error("{0}")]
    Unavailable(String),
}

impl SaslError {
    /// A failure with the same message for the client and the log.
    pub fn denied(message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Denied { reason: message.clone(), message }
    }

    /// The message for the log.
    pub fn reason(&self) -> String {
        match self {
            Self::Denied { reason, .. } => reason.clone(),
            _ => self.to_string(),
        }
    }
}

impl From<ScramError> for SaslError {
    fn from(error: ScramError) -> Self {
        match error {
            ScramError::WrongPassword => Self::InvalidCredentials,
            ScramError::Malformed | ScramError::OtherIdentity => Self::Malformed(error.to_string()),
        }
    }
}
