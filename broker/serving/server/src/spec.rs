//! The description of an API, without its handler.

use std::ops::RangeInclusive;

use aquifer_guard::Shape;

/// The key, the versions and the request layout of an API.
#[derive(Debug)]
pub struct ApiSpec {
    /// Kafka's API key.
    pub key: i16,
    /// The versions that ApiVersions lists.
    pub(crate) advertised: RangeInclusive<i16>,
    /// The first version that is not a legacy version.
    pub(crate) current_from: i16,
    /// Whether the handler sees a request in a legacy version as a request in version `current_from`.
    pub(crate) converts_legacy: bool,
    /// Layout of the request, for the guard.
    pub shape: &'static Shape,
}

impl ApiSpec {
    /// The versions that are served.
    pub fn served(&self) -> RangeInclusive<i16> {
        self.advertised.clone()
    }

    /// The version to which a request in `version` is converted for the handler, if it is converted.
    pub fn converted_version(&self, version: i16) -> Option<i16> {
        (self.converts_legacy && version < self.current_from).then_some(self.current_from)
    }
}

/// The oldest version of an API that Kafka 4 serves.
pub(crate) const fn oldest_in_kafka_4(key: i16) -> i16 {
    match key {
        // Fetch.
        1 => 4,
        // Produce.
        0 => 3,
        // OffsetCommit, CreateTopics, OffsetForLeaderEpoch.
        8 | 19 | 23 => 2,
        // ListOffsets, OffsetFetch, DeleteTopics, WriteTxnMarkers, the ACL APIs, DescribeConfigs, and the APIs for log directories
        // and delegation tokens.
        2 | 9 | 20 | 27 | 29..=32 | 34 | 35 | 38..=41 => 1,
        _ => 0,
    }
}
