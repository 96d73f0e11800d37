use std::io;

use hdfs_native::HdfsError;

use super::kms;
use crate::error::{AttemptError, ErrorKind};

/// GSSAPI's minor status where no KDC could be asked, or found: MIT's KRB5_KDC_UNREACH, KRB5_REALM_UNKNOWN (also when DNS names
/// none) and EAGAIN (DNS does not answer).
const NO_KDC: [u32; 3] = [-1_765_328_228_i32 as u32, -1_765_328_230_i32 as u32, 11];

/// Translates a client error. Java exceptions are distinguished by their class.
pub(super) fn failure(error: &HdfsError) -> AttemptError {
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
        // An unreachable KDC is transient, and does not mean that the credentials are wrong.
        HdfsError::GSSAPIError(_, minor, detail) if NO_KDC.contains(minor) => AttemptError::none(
            ErrorKind::Unavailable,
            format!("the Kerberos KDC cannot be reached: {detail}"),
        ),
        HdfsError::SASLError(_) | HdfsError::GSSAPIError(..) | HdfsError::NoSASLMechanism => {
            AttemptError::none(
                ErrorKind::Denied,
                // The remedy comes first, because GSSAPI's long message may be truncated.
                format!(
                    "Kerberos requires a current key of store.hdfs.principal in store.hdfs.keytab, or an unexpired ticket in store.hdfs.ticket.cache (the systemd unit hides /tmp): {error}"
                ),
            )
        }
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
        | "InvalidToken" => AttemptError::none(ErrorKind::Denied, detail),
        "DSQuotaExceededException"
        | "NSQuotaExceededException"
        | "QuotaExceededException"
        | "QuotaByStorageTypeExceededException" => AttemptError::none(ErrorKind::Full, detail),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_servers_and_safe_mode_are_no_signs_of_a_full_store() {
        let java = |class: &str, message: &str| HdfsError::RPCError(class.to_owned(), message.to_owned());
        for (error, expected) in [
            (java("IOException", "could only be written to 0 of the 1 minReplication nodes"), true),
            (HdfsError::DataTransferError("connection closed".to_owned()), true),
            (HdfsError::IOError(io::ErrorKind::ConnectionRefused.into()), false),
            (java("SafeModeException", ""), false),
        ] {
            assert_eq!(failure(&error).may_be_full(), expected, "{error}");
        }
    }

    #[test]
    fn java_exceptions_are_told_apart_by_class_and_lose_their_stack() {
        let stack = "Permission denied: user=x\n\tat org.apache.hadoop.Foo(Foo.java:1)".to_owned();
        let class = "org.apache.hadoop.security.AccessControlException".to_owned();
        let failure = failure(&HdfsError::RPCError(class, stack));
        assert_eq!(failure.kind, ErrorKind::Denied);
        assert_eq!(failure.detail, "AccessControlException: Permission denied: user=x");
    }
}
