//! The error of a step that involves the source or the quorum. Its kind selects the remedy in the status.

use aquifer_kafka_client::ClientError;
use kafka_protocol::ResponseError as Code;
use serde::{Deserialize, Serialize};

/// The errors that one message lists.
const MAX_LISTED: usize = 5;

/// What an operator can do about an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The link's user lacks a permission on the source.
    Permission,
    /// The link's client configuration is unreadable or wrong.
    Configuration,
    /// The source does not respond.
    Unreachable,
    /// Both clusters have a topic of the same name.
    NameClash,
    /// A limit of the topic on the source rejects records.
    RecordLimit,
    /// The brokers have cancelled a promotion, a revert or a switch.
    Cancelled,
    /// No specific remedy is known, or the error comes from a broker of another version.
    #[default]
    #[serde(other)]
    Other,
}

impl ErrorKind {
    pub(crate) fn error(self, message: impl ToString) -> LinkError {
        LinkError { kind: self, message: message.to_string() }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Permission => "grant the link's user the permissions that `aquifer link check` lists",
            Self::Configuration => {
                "check the source, and the link's file in link.config.dir; the brokers read it again within seconds"
            }
            Self::Unreachable => {
                "check the source, the network and the link's file in link.config.dir; the link retries by itself. If the source \
                 is lost permanently, replace it with `aquifer link failover`"
            }
            Self::NameClash => {
                "the two topics have different records. To keep both, exclude the name with `aquifer link alter --exclude-topics`. To \
                 copy the source's topic, stop the clients of this cluster's topic, produce the records that you need from it to the \
                 source, and only then delete it here"
            }
            Self::RecordLimit => {
                "raise the topic's max.message.bytes or message.timestamp.before.max.ms on the source"
            }
            Self::Cancelled => "correct the cause, and repeat the command",
            Self::Other => "the link retries by itself; if the failure persists, correct its cause",
        }
    }

    fn of(code: Code) -> Self {
        match code {
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed
            | Code::ClusterAuthorizationFailed => Self::Permission,
            Code::SaslAuthenticationFailed | Code::UnsupportedSaslMechanism | Code::IllegalSaslState => {
                Self::Configuration
            }
            Code::InvalidTimestamp | Code::MessageTooLarge | Code::RecordListTooLarge => Self::RecordLimit,
            _ => Self::Other,
        }
    }
}

/// An error with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{message}")]
pub struct LinkError {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
}

impl LinkError {
    /// Says what the error concerns, and keeps its kind.
    pub(crate) fn about(self, subject: impl std::fmt::Display) -> Self {
        self.kind.error(format_args!("{subject}: {self}"))
    }

    /// Lists the first few errors, if there are any. The most specific kind comes first, and is that of the result.
    pub(crate) fn join(mut errors: Vec<Self>) -> Result<(), Self> {
        errors.sort_by_key(|error| error.kind);
        let mut messages: Vec<_> = errors.iter().take(MAX_LISTED).map(ToString::to_string).collect();
        messages
            .extend((errors.len() > MAX_LISTED).then(|| format!("and {} more", errors.len() - MAX_LISTED)));
        errors.first().map_or(Ok(()), |first| Err(first.kind.error(messages.join("; "))))
    }
}

/// An error that has no specific remedy. A [`ClientError`] has its own conversion.
pub(crate) fn other(message: impl ToString) -> LinkError {
    ErrorKind::Other.error(message)
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> Self {
        let kind = match &error {
            ClientError::Config(_) | ClientError::Login { .. } => ErrorKind::Configuration,
            ClientError::Connection { .. } | ClientError::Timeout { .. } => ErrorKind::Unreachable,
            _ => error.code().map_or(ErrorKind::Other, ErrorKind::of),
        };
        kind.error(error)
    }
}

impl From<LinkError> for String {
    fn from(error: LinkError) -> Self {
        error.message
    }
}

#[cfg(test)]
mod tests {
    use aquifer_kafka_client::accepted;

    use super::*;

    fn refused(topic: &str, code: Code) -> LinkError {
        accepted(topic, code.code(), None).expect_err("the code is an error").into()
    }

    #[test]
    fn the_kind_depends_on_the_code_and_not_on_the_words() {
        assert_eq!(refused("permissions", Code::MessageTooLarge).kind, ErrorKind::RecordLimit);
        assert_eq!(
            refused("timestamps", Code::TopicAuthorizationFailed).about("a").kind,
            ErrorKind::Permission
        );
        assert_eq!(refused("authentication", Code::LeaderNotAvailable).kind, ErrorKind::Other);
    }

    #[test]
    fn a_list_of_errors_begins_with_the_one_that_has_a_remedy() {
        let mut errors = vec![other("b"); 6];
        errors.push(ErrorKind::NameClash.error("a"));
        assert_eq!(LinkError::join(errors), Err(ErrorKind::NameClash.error("a; b; b; b; b; and 2 more")));
        assert_eq!(LinkError::join(Vec::new()), Ok(()));
    }
}
