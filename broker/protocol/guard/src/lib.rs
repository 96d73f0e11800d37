//! The frame guard: every length and count of a request is checked against the bytes that arrived before a decoder sees it.
//!
//! The decoder of `kafka-protocol` allocates whatever a count on the wire demands, and panics on short headers. The guard first
//! walks the frame along the layout of its API. It is a pure function of the layout, the version and the bytes, it allocates
//! nothing, and it cannot panic. A frame that passes decodes into at most [`Passed::decoded_bytes`] bytes in addition to the frame.
//!
//! ```text
//!   frame ── parse_header ──> header, body ── check(layout, version) ──> a decoder
//!                                                                  ├──> convert to a version that the decoder has
//!                                                                  └──> produce::parse, which copies no records
//! ```
//!
//! The generator of `aquifer-messages` writes the layouts in [`shapes`] from Kafka's schemas. `tests/fuzz` compares the guard with the decoders.

mod convert;
mod header;
pub mod produce;
mod shape;
#[rustfmt::skip]
pub mod shapes;
mod varint;
mod walk;

#[cfg(test)]
mod tests;

pub use convert::{ConvertError, convert};
pub use header::{Header, HeaderError, parse_header, parse_prefix};
pub use shape::{Field, Kind, Shape};

/// A tagged field that Aquifer adds to DescribeCluster on request.
///
/// In a request, it asks which brokers are leaving service. In the response, each such broker has the field,
/// with one of the values in [`LEAVING`].
pub const LEAVING_TAG: i32 = 0x4151;

/// Another tagged field of DescribeCluster. In a request it asks the broker to check its own health; in the response it holds the result.
pub const HEALTH_TAG: i32 = 0x4152;

/// Another tagged field of DescribeCluster. In a request, it asks for the number of copies of the broker's WAL. In the response,
/// it has that number in decimal digits, or is empty if acknowledgements wait for the object store instead.
pub const COPIES_TAG: i32 = 0x4153;

/// The tagged field of DescribeCluster that carries a request to the node's admin API, and its response. The response to an empty request is
/// the broker's id in decimal digits.
pub const ADMIN_TAG: i32 = 0x4160;

/// The states of a broker that is leaving service: shutting down, draining, drained, and being
/// decommissioned.
pub const LEAVING: [&str; 4] = ["stopping", "draining", "drained", "decommissioning"];

/// Elements (list items and tagged fields) that one request may hold in total.
///
/// The limit allows the largest legitimate request, a fetch of 100 000 partitions.
pub const MAX_ELEMENTS: usize = 200_000;

/// Elements that one response may hold in total: the metadata of some 400 000 partitions.
pub const MAX_RESPONSE_ELEMENTS: usize = 4_000_000;

/// Tagged fields that one struct may hold.
pub const MAX_TAGGED_FIELDS: u32 = 64;

/// The maximum memory of one decoded element: the decoder's largest struct, or a node of a tag map, which
/// always reserves space for eleven tags.
pub const DECODED_ELEMENT_BYTES: usize = 416;

/// The guard's verdict on a body that may be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Passed {
    /// List items and tagged fields in the request.
    pub elements: usize,
    /// Bytes after the last field; Kafka ignores them, so do we.
    pub trailing: usize,
}

impl Passed {
    /// An upper bound for the memory that decoding needs in addition to the frame. Strings and byte fields
    /// refer to the frame.
    pub fn decoded_bytes(self) -> usize {
        self.elements * DECODED_ELEMENT_BYTES
    }
}

/// Why the guard rejected a body, and at which field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {api} {message} version {version}: {problem} in field {field} at byte {at} of its body")]
pub struct GuardError {
    api: &'static str,
    message: Message,
    version: i16,
    field: &'static str,
    at: usize,
    problem: Problem,
}

/// What is wrong with a length, a count or a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A length or count exceeds the remaining bytes.
    #[error("{wanted} bytes expected, {left} remaining")]
    Beyond {
        /// The minimum number of bytes that the length or count requires.
        wanted: usize,
        /// Bytes left in the frame.
        left: usize,
    },
    /// A length below -1.
    #[error("negative length {0}")]
    Negative(i64),
    /// A variable-length number of more than 32 bits.
    #[error("a varint that exceeds 32 bits")]
    LongVarint,
    /// More elements than [`MAX_ELEMENTS`] in a request, or [`MAX_RESPONSE_ELEMENTS`] in a response.
    #[error("{elements} elements, which exceeds the limit of {most}")]
    TooManyElements {
        /// The declared number of elements.
        elements: usize,
        /// The limit.
        most: usize,
    },
    /// More tags than [`MAX_TAGGED_FIELDS`].
    #[error("{0} tagged fields, which exceeds the limit of {MAX_TAGGED_FIELDS} per struct")]
    TooManyTaggedFields(u32),
    /// Tags must ascend.
    #[error("tag {0} is out of order")]
    TagOrder(u32),
    /// A known tag whose value does not fill its declared size.
    #[error("the declared size of tag {0} does not match its value")]
    TagSize(u32),
}

/// Whether a body is a request or a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    Request,
    Response,
}

impl Message {
    fn most_elements(self) -> usize {
        match self {
            Self::Request => MAX_ELEMENTS,
            Self::Response => MAX_RESPONSE_ELEMENTS,
        }
    }
}

impl std::fmt::Display for Message {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Request => "request",
            Self::Response => "response",
        })
    }
}

/// Checks a request body. Pure.
pub fn check(shape: &'static Shape, version: i16, body: &[u8]) -> Result<Passed, GuardError> {
    walk::walk(Message::Request, shape, version, body)
}

/// Checks a response body, with a layout of [`shapes::responses`]. Pure.
pub fn check_response(shape: &'static Shape, version: i16, body: &[u8]) -> Result<Passed, GuardError> {
    walk::walk(Message::Response, shape, version, body)
}
