//! A row of the table: a request, its required permissions, and the formatting of its response.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};

/// Operations by Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
}

/// The resources that operations apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Topic(&'static str),
    Group(&'static str),
    Cluster,
    Transactions(&'static str),
    User(&'static str),
}

impl Resource {
    /// Kafka's number of its kind, and its name in ACLs.
    pub(crate) fn of_acl(self) -> (i8, &'static str) {
        match self {
            Self::Topic(name) => (2, name),
            Self::Group(name) => (3, name),
            Self::Cluster => (4, "kafka-cluster"),
            Self::Transactions(name) => (5, name),
            Self::User(name) => (7, name),
        }
    }
}

pub(crate) type Right = (Operation, Resource);

/// An encoded request.
pub(crate) struct Call {
    pub(crate) key: i16,
    pub(crate) version: i16,
    /// Versions of the headers of the request and of its answer.
    pub(crate) headers: (i16, i16),
    pub(crate) body: Bytes,
}

impl Call {
    pub(crate) fn new<R: Request>(version: i16, request: &R) -> Self {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap_or_else(|error| panic!("key {}: {error}", R::KEY));
        let headers = (R::header_version(version), R::Response::header_version(version));
        Self { key: R::KEY, version, headers, body: body.freeze() }
    }
}

pub(crate) struct Row {
    /// A description of the request.
    pub(crate) what: &'static str,
    /// The required permissions.
    pub(crate) needs: Vec<Right>,
    pub(crate) call: Call,
    /// Formats a response.
    pub(crate) show: fn(Bytes, i16) -> String,
}

pub(crate) fn row<R>(what: &'static str, needs: &[Right], version: i16, request: R) -> Row
where
    R: Request<Response: Debug>,
{
    let show = |mut answer: Bytes, version| {
        let answer = R::Response::decode(&mut answer, version).expect("a response");
        shown(&format!("{answer:?}"))
    };
    Row { what, needs: needs.to_vec(), call: Call::new(version, &request), show }
}

/// The fields that name the resources in a response.
const NAMES: [&str; 8] = [
    "name",
    "topic",
    "topic_name",
    "group_id",
    "transactional_id",
    "resource_name",
    "user",
    "principal_name",
];

/// Extracts errors, permissions and resource names from the `{:?}` form of a response.
fn shown(answer: &str) -> String {
    let fields = answer.split([',', '{', '[']).filter_map(|part| part.trim().split_once(": "));
    let kept = fields.filter_map(|(field, value)| {
        let value = value.trim_end_matches([' ', '}', ']']);
        if field.ends_with("error_code") {
            let code = value.parse().expect("a number");
            let error = ResponseError::try_from_code(code);
            return Some(error.map_or("ok".to_owned(), |error| format!("{error:?}")));
        }
        if field.ends_with("authorized_operations") {
            return Some(format!("operations {value}"));
        }
        // What is in quotes there is the name of a config.
        let is_named = NAMES.contains(&field) && !(field == "name" && value.starts_with('"'));
        let name = value.strip_prefix("Some(").and_then(|name| name.strip_suffix(')')).unwrap_or(value);
        (is_named && !name.is_empty()).then(|| name.trim_matches('"').to_owned())
    });
    kept.collect::<Vec<_>>().join(" ")
}

pub(crate) fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}
