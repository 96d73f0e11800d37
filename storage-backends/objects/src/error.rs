use std::fmt;
use std::sync::Arc;

use crate::metrics::Operation;

/// What kind of failure it was; match on this, never on text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// No object has this key.
    NotFound,
    /// Another object has this key; it was not touched.
    AlreadyExists,
    /// The store asked us to slow down (503 SlowDown, 429), again and again.
    Throttled,
    /// No answer within the time limit.
    Timeout,
    /// The store, or the network, is broken: connection refused, reset, 5xx, a DataNode is dead.
    Unavailable,
    /// Credentials or permissions do not suffice.
    Denied,
    /// The store's certificate is not one that we trust.
    Untrusted,
    /// The store has no space left, or a quota is used up.
    Full,
    /// The object is shorter than the range that was asked for.
    Truncated,
    /// The caller's mistake: a malformed key, an empty range, an upload used after it failed.
    Invalid,
    /// The store could not keep enough copies of the object, which was therefore discarded.
    UnderReplicated,
    /// The store lacks the authentication or the wire protection that the configuration demands.
    Unprotected,
}

impl ErrorKind {
    /// All kinds, in the order in which metrics count them.
    pub const ALL: [ErrorKind; 12] = [
        ErrorKind::NotFound,
        ErrorKind::AlreadyExists,
        ErrorKind::Throttled,
        ErrorKind::Timeout,
        ErrorKind::Unavailable,
        ErrorKind::Denied,
        ErrorKind::Untrusted,
        ErrorKind::Full,
        ErrorKind::Truncated,
        ErrorKind::Invalid,
        ErrorKind::UnderReplicated,
        ErrorKind::Unprotected,
    ];

    /// The kind as a metric label: `not_found`, `throttled`, …
    pub fn label(self) -> &'static str {
        match self {
            ErrorKind::NotFound => "not_found",
            ErrorKind::AlreadyExists => "already_exists",
            ErrorKind::Throttled => "throttled",
            ErrorKind::Timeout => "timeout",
            ErrorKind::Unavailable => "unavailable",
            ErrorKind::Denied => "denied",
            ErrorKind::Untrusted => "untrusted",
            ErrorKind::Full => "full",
            ErrorKind::Truncated => "truncated",
            ErrorKind::Invalid => "invalid",
            ErrorKind::UnderReplicated => "under_replicated",
            ErrorKind::Unprotected => "unprotected",
        }
    }

    /// Whether the same call may succeed a moment later.
    pub fn is_transient(self) -> bool {
        matches!(self, ErrorKind::Throttled | ErrorKind::Timeout | ErrorKind::Unavailable)
    }

    fn describe(self) -> &'static str {
        match self {
            ErrorKind::NotFound => "the object does not exist",
            ErrorKind::AlreadyExists => "an object with this key already exists",
            ErrorKind::Throttled => "the store is throttling requests",
            ErrorKind::Timeout => "the request timed out",
            ErrorKind::Unavailable => "the store is unavailable",
            ErrorKind::Denied => "access denied",
            ErrorKind::Untrusted => "the store's certificate is not trusted",
            ErrorKind::Full => "the store is full",
            ErrorKind::Truncated => "the object is too short",
            ErrorKind::Invalid => "invalid request",
            ErrorKind::UnderReplicated => "the store has too little redundancy",
            ErrorKind::Unprotected => "the store lacks the configured protection",
        }
    }

    fn remedy(self) -> Option<&'static str> {
        Some(match self {
            ErrorKind::Throttled => "reduce the load, or increase the capacity of the store",
            ErrorKind::Timeout | ErrorKind::Unavailable => {
                "check that the store is running and reachable from this host (`aquifer store probe URL`)"
            }
            ErrorKind::Denied => {
                "check the credentials, this host's clock and the permissions on the bucket or directory"
            }
            ErrorKind::Untrusted => {
                "set store.s3.ca.file to a PEM file with the certificate or with the CA that signed it, and use a host name that the certificate lists as a subjectAltName"
            }
            ErrorKind::Full => "free or add space in the store, or raise the quota",
            ErrorKind::Truncated => "the object is damaged; restore it from a backup",
            ErrorKind::NotFound | ErrorKind::AlreadyExists | ErrorKind::Invalid => return None,
            // The detail includes the remedy.
            ErrorKind::UnderReplicated | ErrorKind::Unprotected => return None,
        })
    }
}

/// What a failed call may have done to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Nothing changed, and nothing will.
    None,
    /// The call may have taken effect, or may do so later. Check the store before relying on either.
    Unknown,
}

/// A failed call: what, where, with what effect, and what to do about it.
#[derive(Clone, Debug, thiserror::Error)]
pub struct StoreError {
    /// What kind of failure.
    pub kind: ErrorKind,
    /// Whether the call may have had an effect.
    pub effect: Effect,
    /// What was tried.
    pub operation: Operation,
    /// The store's URL, without credentials.
    pub store: Arc<str>,
    /// The object's key, or the prefix of a listing.
    pub key: String,
    /// How often it was tried.
    pub attempts: u32,
    /// The first line of the store's error message, or our own description.
    pub detail: String,
}

impl StoreError {
    /// Whether the store is certainly running, and it or this client refuses the request. A denial by S3 does not count, because
    /// gateways also respond with 403 during an outage.
    pub fn is_rejection(&self) -> bool {
        match self.kind {
            ErrorKind::UnderReplicated | ErrorKind::Unprotected => true,
            ErrorKind::Denied => self.store.starts_with("hdfs:"),
            _ => false,
        }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, store, key, detail, .. } = self;
        write!(f, "{} of '{key}' in {store} failed", operation.label())?;
        if self.attempts > 1 {
            write!(f, " after {} attempts", self.attempts)?;
        }
        write!(f, ": {}", self.kind.describe())?;
        if !detail.is_empty() {
            write!(f, " ({detail})")?;
        }
        if self.effect == Effect::Unknown {
            write!(f, "; the request may still have taken effect")?;
        }
        match self.kind.remedy() {
            Some(remedy) => write!(f, "; {remedy}"),
            None => Ok(()),
        }
    }
}

/// Why a store could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// The URL cannot be understood.
    #[error(
        "the store URL '{url}' is not valid: {reason}; use file:///path, s3://bucket/prefix, hdfs://service/path or memory://"
    )]
    Url {
        /// The URL.
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    /// An option is wrong or missing.
    #[error("store {url}: option {option}: {reason}")]
    Option {
        /// The store's URL.
        url: String,
        /// The option's name under `store.`.
        option: &'static str,
        /// What is wrong and what to do.
        reason: String,
    },
    /// The store's location cannot be used.
    #[error("the store {url} cannot be opened: {reason}")]
    Unusable {
        /// The store's URL.
        url: String,
        /// What is wrong and what to do.
        reason: String,
    },
}

/// What one attempt of a backend reports; `retry` makes a [`StoreError`] of the last one.
#[derive(Clone, Debug)]
pub(crate) struct AttemptError {
    pub(crate) kind: ErrorKind,
    pub(crate) effect: Effect,
    pub(crate) detail: String,
    /// The store accepted the write, and the transfer of its data failed or hung.
    pub(crate) in_transfer: bool,
    /// The cause is known, and is not a lack of space.
    pub(crate) is_not_full: bool,
}

impl AttemptError {
    /// A failure that certainly changed nothing.
    pub(crate) fn none(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            effect: Effect::None,
            detail: first_line(detail.into()),
            in_transfer: false,
            is_not_full: false,
        }
    }

    /// A failure that may have changed something.
    pub(crate) fn unknown(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self { effect: Effect::Unknown, ..Self::none(kind, detail) }
    }

    /// Appends a remedy, which is never truncated.
    pub(crate) fn advising(self, remedy: &str) -> Self {
        Self { detail: format!("{}; {remedy}", self.detail), ..self }
    }

    /// Marks a failure that deleting data cannot end, such as a refused connection.
    pub(crate) fn not_full(self) -> Self {
        Self { is_not_full: true, ..self }
    }

    /// Whether a lack of space would explain this failure of a write.
    pub(crate) fn may_be_full(&self) -> bool {
        !self.is_not_full
            && !matches!(
                self.kind,
                ErrorKind::Timeout
                    | ErrorKind::Untrusted
                    | ErrorKind::AlreadyExists
                    | ErrorKind::UnderReplicated
                    | ErrorKind::Unprotected
            )
    }

    /// Whether this is one of these HTTP responses, each a status and the start of an S3 error code.
    pub(crate) fn has_response(&self, responses: &[&str]) -> bool {
        responses.iter().any(|response| self.detail.starts_with(response))
    }

    /// Converts the failure to that of a read, which has no effect.
    pub(crate) fn of_read(self) -> Self {
        Self { effect: Effect::None, ..self }
    }
}

/// The first line, truncated. Stores return whole Java stack traces and HTML pages.
fn first_line(text: String) -> String {
    const MAX_CHARS: usize = 300;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    match line.char_indices().nth(MAX_CHARS) {
        None if line.len() == text.len() => text,
        None => line.to_owned(),
        Some((end, _)) => format!("{}…", &line[..end]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_java_stack_only_the_first_line_is_kept() {
        let stack = "org.apache.hadoop.FileNotFound: gone\n\tat org.apache.Namenode(Namenode.java:1)\n";
        assert_eq!(
            AttemptError::none(ErrorKind::NotFound, stack).detail,
            "org.apache.hadoop.FileNotFound: gone"
        );
        assert_eq!(first_line("ä".repeat(400)).chars().count(), 301);
    }

    #[test]
    fn an_error_names_the_operation_the_store_the_effect_and_the_remedy() {
        let error = StoreError {
            kind: ErrorKind::Timeout,
            effect: Effect::Unknown,
            operation: Operation::PutNew,
            store: "s3://b".into(),
            key: "k".into(),
            attempts: 3,
            detail: "30 s".into(),
        };
        assert_eq!(
            error.to_string(),
            "put of 'k' in s3://b failed after 3 attempts: the request timed out (30 s); the request may still have \
             taken effect; check that the store is running and reachable from this host (`aquifer store probe URL`)"
        );
    }
}
