use std::time::Duration;

use aquifer_sasl::ScramClientError;
use kafka_protocol::error::ResponseError;

use crate::config::ConfigError;

/// The error of a client call.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A broker is unreachable, or has closed the connection.
    #[error("{address}: {reason}")]
    Connection {
        /// The broker's address.
        address: String,
        /// The cause, and a possible remedy.
        reason: String,
        /// Whether TLS has failed, for example because a certificate was rejected.
        is_tls_failure: bool,
    },
    /// A request timed out.
    #[error(
        "{address} did not respond within {limit:?}; the node may be overloaded, or this may not be a Kafka port"
    )]
    Timeout {
        /// The broker's address.
        address: String,
        /// The time limit that expired.
        limit: Duration,
    },
    /// A response cannot be decoded.
    #[error("{address} sent a malformed response: {reason}")]
    Malformed {
        /// The broker's address.
        address: String,
        /// The cause.
        reason: String,
    },
    /// A broker lacks an API or the versions of it that this client speaks.
    #[error("{address} does not support the {api} API in a version that this client can use")]
    Unsupported {
        /// The broker's address.
        address: String,
        /// Kafka's name of the API.
        api: &'static str,
    },
    /// The login failed.
    #[error("{address}: authentication failed for user '{user}': {reason}")]
    Login {
        /// The broker's address.
        address: String,
        /// The user name.
        user: String,
        /// The broker's reason.
        reason: String,
    },
    /// A broker rejected a request.
    #[error("{what}: {}", refusal(*code, message.as_deref()))]
    Refused {
        /// The subject of the request.
        what: String,
        /// Kafka's error code.
        code: ResponseError,
        /// The broker's error message.
        message: Option<String>,
    },
    /// A response lacks a requested entry.
    #[error("{0}: missing from the broker's response")]
    Missing(String),
    /// Records cannot be decoded or encoded.
    #[error("{what}: {reason}")]
    Records {
        /// The affected records.
        what: String,
        /// The cause.
        reason: String,
    },
}

impl ClientError {
    /// Whether the same call may succeed soon.
    pub fn is_retriable(&self) -> bool {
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

    /// Whether the broker reported an unknown topic.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        matches!(self.code(), Some(ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId))
    }

    pub(crate) fn login(address: &str, user: &str, reason: &ScramClientError) -> Self {
        Self::Login { address: address.to_owned(), user: user.to_owned(), reason: reason.to_string() }
    }
}

/// Converts an error code to a result. `what` is the subject of the request.
///
/// # Errors
/// The code is not 0.
pub fn accepted(what: impl ToString, code: i16, message: Option<&str>) -> Result<(), ClientError> {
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

/// Advice for errors whose remedy is not obvious.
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
    fn an_error_has_the_brokers_message_and_kafkas_error_name() {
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
