//! Errors of the internal port, distinguished by whether the peer may have processed the request.

use std::io;
use std::path::PathBuf;

use aquifer_types::NodeId;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not processed and never will be.
    #[error("request not delivered: {0}")]
    NotDelivered(String),
    /// The request may have been processed, or may be processed later.
    #[error("no response: {0}")]
    NoAnswer(String),
}

/// The reason with which every release declines a request on a channel that it does not have. Other nodes match this text.
pub(crate) const UNKNOWN_CHANNEL: &str = "this channel is not known here";
/// The same for a channel that the node has, but does not serve in its role.
pub(crate) const UNSERVED_CHANNEL: &str = "this channel is not served here";

/// Why a typed call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// No response arrived.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The node processed the request, but its response cannot be decoded.
    #[error("cannot parse the response: {0}")]
    InvalidResponse(String),
}

impl RpcError {
    /// Whether the node runs a release that does not have the channel.
    pub fn is_unknown_channel(&self) -> bool {
        self.is_declined_with(UNKNOWN_CHANNEL)
    }

    /// Whether the node has the channel, but no handler for it.
    pub fn is_unserved_channel(&self) -> bool {
        self.is_declined_with(UNSERVED_CHANNEL)
    }

    /// The released protocol has no error codes, so these texts are part of it.
    fn is_declined_with(&self, text: &str) -> bool {
        matches!(self, Self::Call(CallError::NotDelivered(reason)) if reason.ends_with(text))
    }
}

/// Why no connection was made. Nothing was delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The host refused the connection, so the process is not running.
    #[error("connection to {address} refused: no process is listening on that port")]
    Refused {
        /// The dialled address.
        address: String,
    },
    /// Nothing is known about the process: the address is unknown, the host is down, the network is cut.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable {
        /// The dialled address.
        address: String,
        /// What happened.
        reason: String,
    },
    /// The listener is not the expected node, or it rejects this node.
    #[error("the handshake with {address} failed: {reason}")]
    Stranger {
        /// The dialled address.
        address: String,
        /// What is wrong, and what to do.
        reason: String,
    },
}

/// The end of a node's rejection of another process with its own id. Earlier releases send the same text.
pub(crate) const SAME_NODE_ID: &str = "node.id must be different on each node";

impl DialError {
    /// Whether the listener is another process with this node's id.
    pub fn is_duplicate(&self) -> bool {
        matches!(self, Self::Stranger { reason, .. } if reason.ends_with(SAME_NODE_ID))
    }
}

impl From<DialError> for CallError {
    fn from(error: DialError) -> Self {
        Self::NotDelivered(error.to_string())
    }
}

/// A request or stream that the server rejects. The caller sees [`CallError::NotDelivered`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("request rejected: {0}")]
pub struct Declined(pub String);

/// A stream has broken. What was sent may or may not have arrived.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The connection is gone.
    #[error("the stream to node {node} failed: {source}")]
    Broken {
        /// The other end.
        node: NodeId,
        /// The operating system's error.
        source: io::Error,
    },
    /// A frame was larger than the channel allows. Nothing of it was sent.
    #[error("a frame of {bytes} bytes exceeds the limit of {limit} bytes for channel {channel}")]
    TooLarge {
        /// The frame's size.
        bytes: usize,
        /// The channel's limit.
        limit: usize,
        /// The channel.
        channel: &'static str,
    },
}

/// Why the port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A PEM file cannot be used.
    #[error("{}: {reason}; `aquifer certs` generates a valid set of certificates", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The revocation lists cannot be used.
    #[error("cannot use {} (ssl.crl.location): {error}; `aquifer certs revoke` creates the list of the cluster's CA", path.display())]
    Crl {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: aquifer_pki::CrlError,
    },
    /// A file cannot be read.
    #[error("{}: {source}{}", path.display(), remedy(source))]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The certificate is not this node's.
    #[error(
        "{}: the certificate {found}, but this is node {node}: its subject alternative names must include the URI 'aquifer://node/{node}'; `aquifer certs` generates such a certificate",
        path.display()
    )]
    NotThisNode {
        /// The certificate's file.
        path: PathBuf,
        /// The identity in the certificate.
        found: String,
        /// This node.
        node: NodeId,
    },
    /// Nodes that accept the certificate in use would reject its replacement.
    #[error(
        "{}: {reason}. A restart would load this file, so restart the node only if the change is intended",
        path.display()
    )]
    Worse {
        /// The file of the new certificate.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// The address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; check that no other process uses the port and that the address belongs to this host"
    )]
    Listen {
        /// The configured address.
        address: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// Plain TCP is configured on an address other than loopback.
    #[error(
        "{address} is not a loopback address, and the internal port requires mutual TLS between hosts; generate the certificates with `aquifer certs`"
    )]
    PlainBeyondLoopback {
        /// The configured address.
        address: String,
    },
}

/// What to do about a file that cannot be read.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; give the user that runs the node read access to the file and its directories, for example with `chown root:aquifer FILE` and `chmod 640 FILE`"
        }
        io::ErrorKind::NotFound => {
            "; install the files that `aquifer certs` generated for this node at that path"
        }
        _ => "",
    }
}
