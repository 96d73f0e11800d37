use std::io;

use hdfs_native::HdfsError;

use super::{kms, redundancy, rejection};
use crate::error::{AttemptError, ErrorKind};

/// A failure that has been classified already.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.detail)]
struct Carried(AttemptError);

/// Lets a failure of our own checks travel with the client's errors. Its cause is known, so it never suggests a full store.
pub(super) fn carry(failure: AttemptError) -> HdfsError {
    HdfsError::IOError(io::Error::other(Carried(failure.not_full())))
}

/// Translates a client error. Java exceptions are distinguished by their class.
pub(super) fn failure(error: &HdfsError) -> AttemptError {
    if let HdfsError::IOError(error) = error
        && let Some(Carried(failure)) = error.get_ref().and_then(|inner| inner.downcast_ref())
    {
        return failure.clone();
    }
    let failure = translate(error);
    if may_be_full(error) { failure } else { failure.not_full() }
}

/// A full DataNode closes or fails its transfer. The NameNode then finds no DataNode, or reports one of its own limits.
fn may_be_full(error: &HdfsError) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    match error {
        HdfsError::IOError(error) => {
            !matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
        }
        HdfsError::RPCError(class, message) => {
            class.ends_with("ExceededException") || message.contains("could only be")
        }
        HdfsError::OperationFailed(message) => kms::failure(message).is_none(),
        HdfsError::DataTransferError(_) | HdfsError::ErasureCodingError(_) => true,
        _ => false,
    }
}

fn translate(error: &HdfsError) -> AttemptError {
    match error {
        HdfsError::FileNotFound(path) => AttemptError::none(ErrorKind::NotFound, path.clone()),
        HdfsError::BlocksNotFound(detail) => {
            AttemptError::none(ErrorKind::Unavailable, format!("no DataNode has a replica: {detail}"))
        }
        HdfsError::AlreadyExists(_) => AttemptError::none(ErrorKind::AlreadyExists, ""),
        HdfsError::RPCError(class, message) | HdfsError::FatalRPCError(class, message) => {
            java(class, message)
        }
        HdfsError::IOError(error) => match error.kind() {
            io::ErrorKind::ConnectionRefused => {
                AttemptError::none(ErrorKind::Unavailable, "a NameNode or DataNode refuses connections")
            }
            io::ErrorKind::TimedOut => AttemptError::unknown(ErrorKind::Timeout, error.to_string()),
            _ => AttemptError::unknown(ErrorKind::Unavailable, error.to_string()),
        },
        HdfsError::GSSAPIError(_, minor, text) => rejection::of_kerberos(*minor, text),
        HdfsError::SASLError(text) => rejection::of_sasl(text),
        HdfsError::NoSASLMechanism => rejection::of_sasl("the NameNode offers no usable login method"),
        HdfsError::OperationFailed(message) if message.contains("libgssapi") => rejection::of_sasl(message),
        HdfsError::OperationFailed(message) => kms::failure(message)
            .unwrap_or_else(|| AttemptError::unknown(ErrorKind::Unavailable, error.to_string())),
        HdfsError::InvalidPath(_)
        | HdfsError::InvalidArgument(_)
        | HdfsError::UrlParseError(_)
        | HdfsError::IsADirectoryError(_)
        | HdfsError::XmlParseError(_)
        | HdfsError::UnsupportedFeature(_)
        | HdfsError::UnsupportedErasureCodingPolicy(_) => {
            AttemptError::none(ErrorKind::Invalid, error.to_string())
        }
        _ => AttemptError::unknown(ErrorKind::Unavailable, error.to_string()),
    }
}

fn java(class: &str, message: &str) -> AttemptError {
    let name = class.rsplit('.').next().unwrap_or(class);
    let detail = format!("{name}: {message}");
    match name {
        "FileNotFoundException" => AttemptError::none(ErrorKind::NotFound, detail),
        "FileAlreadyExistsException" => AttemptError::none(ErrorKind::AlreadyExists, ""),
        "AccessControlException"
        | "AuthorizationException"
        | "SaslException"
        | "GSSException"
        | "InvalidToken" => {
            let denial = AttemptError::none(ErrorKind::Denied, detail);
            match rejection::remedy(message) {
                Some(remedy) => denial.advising(remedy),
                None => denial,
            }
        }
        "DSQuotaExceededException"
        | "NSQuotaExceededException"
        | "QuotaExceededException"
        | "QuotaByStorageTypeExceededException" => AttemptError::none(ErrorKind::Full, detail),
        "RetriableException" if message.contains("too busy") => {
            AttemptError::none(ErrorKind::Throttled, detail)
        }
        // Refused before anything was done: a starting, standby or overloaded NameNode.
        "SafeModeException" | "StandbyException" | "RetriableException" => {
            AttemptError::none(ErrorKind::Unavailable, detail)
        }
        "ServerTooBusyException" | "CallQueueOverflowException" => {
            AttemptError::none(ErrorKind::Throttled, detail)
        }
        "ParentNotDirectoryException"
        | "InvalidPathException"
        | "HadoopIllegalArgumentException"
        | "PathIsNotDirectoryException"
        | "PathIsDirectoryException" => AttemptError::none(ErrorKind::Invalid, detail),
        // Files are renamed from the staging directory, and HDFS does not rename across the boundary of a zone.
        "IOException" if message.contains("can't be moved") && message.contains("encryption zone") => {
            let remedy = "the store's whole directory must be inside one encryption zone";
            AttemptError::none(ErrorKind::Invalid, format!("{remedy}: {detail}"))
        }
        "IOException" if has_some_datanodes(message) => {
            AttemptError::none(ErrorKind::UnderReplicated, detail).advising(redundancy::REMEDY)
        }
        // Dead DataNodes cause the same error as full ones. Hadoop 2 writes "replicated".
        "IOException"
            if message.contains("could only be written to")
                || message.contains("could only be replicated to") =>
        {
            let cause = "the DataNodes are full or unavailable; run `hdfs dfsadmin -report`";
            AttemptError::none(ErrorKind::Unavailable, format!("{cause}: {detail}"))
        }
        _ => AttemptError::unknown(ErrorKind::Unavailable, detail),
    }
}

/// Whether the NameNode has found DataNodes with free space, but fewer than `dfs.namenode.replication.min` or the erasure coding
/// policy requires.
fn has_some_datanodes(message: &str) -> bool {
    let found =
        ["could only be written to ", "could only be replicated to "].map(|text| message.split_once(text));
    found.into_iter().flatten().any(|(_, rest)| !rest.starts_with("0 "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_servers_and_safe_mode_are_no_signs_of_a_full_store() {
        let java = |class: &str, message: &str| HdfsError::RPCError(class.to_owned(), message.to_owned());
        for (error, expected) in [
            (java("IOException", "could only be written to 0 of the 1 minReplication nodes"), true),
            (java("IOException", "could only be written to 1 of the 2 minReplication nodes"), false),
            (java("IOException", "could only be written to 2 of the 3 required nodes for RS-3-2"), false),
            (HdfsError::DataTransferError("connection closed".to_owned()), true),
            (HdfsError::IOError(io::ErrorKind::ConnectionRefused.into()), false),
            (java("SafeModeException", ""), false),
        ] {
            assert_eq!(failure(&error).may_be_full(), expected, "{error}");
        }
    }

    #[test]
    fn a_busy_namenode_is_throttling() {
        let kind = |message: &str| java("org.apache.hadoop.ipc.RetriableException", message).kind;
        assert_eq!(kind("Server too busy."), ErrorKind::Throttled);
        assert_eq!(kind("NameNode still not started"), ErrorKind::Unavailable);
    }

    #[test]
    fn java_exceptions_are_classified_by_class_and_lose_their_stack_trace() {
        let stack = "Permission denied: user=x\n\tat org.apache.hadoop.Foo(Foo.java:1)".to_owned();
        let class = "org.apache.hadoop.security.AccessControlException".to_owned();
        let failure = failure(&HdfsError::RPCError(class, stack));
        assert_eq!(failure.kind, ErrorKind::Denied);
        assert_eq!(failure.detail, "AccessControlException: Permission denied: user=x");
    }
}
