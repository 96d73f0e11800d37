use std::time::Duration;

use aquifer_sasl::ScramClientError;
use kafka_protocol::error::ResponseError;

use crate::config::ConfigError;

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A broker cannot be reached, or broke off.
    #[error("{address}: {reason}")]
    Connection {
        /// Which.
        address: String,
        /// Why, and what may help.
        reason: String,
    },
    /// A broker is silent.
    #[error(
        "{address} did not respond within {limit:?}; the node may be overloaded, or this may not be a Kafka port"
    )]
    Timeout {
        /// Which.
        address: String,
        /// How long it was waited for.
        limit: Duration,
    },
    /// An answer cannot be read.
    #[error("{address} sent a malformed response: {reason}")]
    Malformed {
        /// Who sent it.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A broker lacks an API or the versions of it that this client speaks.
    #[error("{address} does not support the {api} API in a version that this client can use")]
    Unsupported {
        /// Which broker.
        address: String,
        /// Kafka's name of the API.
        api: &'static str,
    },
    /// The login failed.
    #[error("{address}: authentication failed for user '{user}': {reason}")]
    Login {
        /// Who refused.
        address: String,
        /// Who wanted to log in.
        user: String,
        /// The broker's reason.
        reason: String,
    },
    /// A broker refuses what was asked for.
    #[error("{what}: {}", refusal(*code, message.as_deref()))]
    Refused {
        /// What it was about.
        what: String,
        /// Kafka's error code.
        code: ResponseError,
        /// What the broker adds to the code.
        message: Option<String>,
    },
    /// An answer lacks what was asked for.
    #[error("{0}: missing from the broker's response")]
    Missing(String),
    /// Records cannot be read or made.
    #[error("{what}: {reason}")]
    Records {
        /// Which.
        what: String,
        /// What is wrong with them.
        reason: String,
    },
}

impl ClientError {
    /// Whether the same call may succeed soon.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Connection { .. } | Self::Timeout { .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// Kafka's error code, if a broker gave one.
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether a topic is not there, as far as the broker knows.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        matches!(self.code(), Some(ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId))
    }

    pub(crate) fn login(address: &str, user: &str, reason: &ScramClientError) -> Self {
        Self::Login { address: address.to_owned(), user: user.to_owned(), reason: reason.to_string() }
    }
}

/// An error if `code` is one. `what` is what it is about.
pub(crate) fn accepted(what: impl ToString, code: i16, message: Option<&str>) -> Result<(), ClientError> {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(code) => {
            let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
            Err(ClientError::Refused { what: what.to_string(), code, message })
        }
    }
}

fn refusal(code: ResponseError, message: Option<&str>) -> String {
    let name = code_name(code);
    let text = match message.or_else(|| meaning(code)) {
        // Some brokers repeat the code's name.
        Some(text) if !text.contains(&name) => format!("{} ({name})", text.trim_end_matches('.')),
        _ => name,
    };
    match remedy(code) {
        Some(remedy) => format!("{text}; {remedy}"),
        None => text,
    }
}

/// What to do where that is not plain.
fn remedy(code: ResponseError) -> Option<&'static str> {
    match code {
        ResponseError::SecurityDisabled => Some(
            "ACLs require authorizer.class.name on the brokers; `aquifer quickstart --secure` starts a \
             cluster with ACLs enabled",
        ),
        _ => None,
    }
}

/// Explanations of common error codes, for responses without an error message.
fn meaning(code: ResponseError) -> Option<&'static str> {
    use ResponseError as Code;
    Some(match code {
        Code::UnknownTopicOrPartition => {
            "the topic or partition does not exist, or you are not authorized to describe it"
        }
        Code::LeaderNotAvailable => "the partition has no leader",
        Code::NotLeaderOrFollower => "the partition's leader is moving to another broker",
        Code::CoordinatorNotAvailable => "the coordinator is not available yet",
        Code::CoordinatorLoadInProgress => "the coordinator is still loading",
        Code::TransactionalIdNotFound => "the transactional id does not exist, or it has expired",
        Code::InvalidProducerEpoch => "the producer's epoch has changed; describe the producers again",
        Code::InvalidRegularExpression => "the regular expression is invalid",
        Code::DelegationTokenAuthDisabled => {
            "delegation tokens are disabled; set delegation.token.secret.key on all nodes"
        }
        Code::DelegationTokenRequestNotAllowed => {
            "managing tokens requires a login with SASL or a client certificate, and not with a token"
        }
        Code::DelegationTokenNotFound => "the token does not exist",
        Code::DelegationTokenExpired => "the token has expired",
        Code::DelegationTokenOwnerMismatch => "you are not the token's owner, requester or renewer",
        Code::GroupIdNotFound => "the group does not exist",
        Code::NonEmptyGroup => "the group has active members; stop them first",
        Code::GroupSubscribedToTopic => "members of the group subscribe to the topic; stop them first",
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed
        | Code::DelegationTokenAuthorizationFailed
        | Code::ClusterAuthorizationFailed => "not authorized; the operation requires an ACL that allows it",
        Code::SecurityDisabled => "the cluster has no authorizer (authorizer.class.name)",
        Code::MessageTooLarge => "a record is larger than the topic's max.message.bytes",
        Code::TopicAlreadyExists => "the topic already exists",
        Code::ResourceNotFound => "the resource does not exist",
        _ => return None,
    })
}

/// A code as Kafka's documentation writes it, as in `UNKNOWN_TOPIC_OR_PARTITION`.
pub fn code_name(code: ResponseError) -> String {
    let name = match code {
        ResponseError::Unknown(number) => return format!("ERROR_{number}"),
        known => format!("{known:?}"),
    };
    let mut text = String::with_capacity(name.len() + 8);
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_uppercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_brokers_words_and_kafkas_name() {
        let refused = |code, message| accepted("topic 'a'", code, message).expect_err("refused").to_string();
        assert_eq!(refused(36, None), "topic 'a': the topic already exists (TOPIC_ALREADY_EXISTS)");
        assert_eq!(refused(36, Some("It is there.")), "topic 'a': It is there (TOPIC_ALREADY_EXISTS)");
        assert_eq!(refused(42, None), "topic 'a': INVALID_REQUEST");
        assert_eq!(refused(999, None), "topic 'a': ERROR_999");
        let disabled = refused(54, Some("No Authorizer is configured."));
        assert!(disabled.contains("configured (SECURITY_DISABLED); ACLs require"), "{disabled}");
        assert!(accepted("x", 0, None).is_ok());
    }
}
