//! ApiVersions: the APIs and versions that this broker supports, generated from the dispatch table.

use std::time::Duration;

use aquifer_image::Image;
use aquifer_image::features::FEATURES;
use aquifer_types::NodeId;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::call::{Answer, Call};
use crate::errors::FatalRequestError;
use crate::reply::{self, ReplyHeader, throttle_ms};
use crate::spec::ApiSpec;
use crate::throttle::ThrottleTime;

/// The API key, for code that treats ApiVersions differently from all other APIs.
pub(crate) const KEY: i16 = 18;

/// From this version on, the response has a throttle time.
const THROTTLE_TIME_FROM: i16 = 1;
/// From this version on, the response lists features.
const FEATURES_FROM: i16 = 3;
/// The first version that may list a supported feature whose minimum level is 0. Java clients 3.3 to 3.7, which send
/// version 3, reject the whole response if it has one (KAFKA-17011, KAFKA-17492).
const LEVEL_ZERO_FROM: i16 = 4;
const UNSUPPORTED_VERSION: i16 = 35;
const INVALID_REQUEST: i16 = 42;
const REBOOTSTRAP_REQUIRED: i16 = 129;
/// A request in an unknown version is not throttled.
const NO_PAUSE: (Duration, ThrottleTime) = (Duration::ZERO, ThrottleTime::Absent);

pub(super) fn handle(mut call: Call) -> Answer {
    call.peer.negotiating_versions();
    let request = call.decode::<ApiVersionsRequest>();
    Answer::Ready(request.and_then(|request| call.reply(&respond(&call, &request))))
}

fn respond(call: &Call, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let named = |text: &str| call.version < 3 || is_software_name(text);
    if !named(&request.client_software_name) || !named(&request.client_software_version) {
        return ApiVersionsResponse::default().with_error_code(INVALID_REQUEST);
    }
    if let Some(code) = check_destination(call, request) {
        return ApiVersionsResponse::default().with_error_code(code);
    }
    call.peer.stall_watch().set_software(&request.client_software_name, &request.client_software_version);
    let legacy = call.context.config.legacy_protocol;
    let response = ApiVersionsResponse::default()
        .with_api_keys(call.context.apis.iter().map(|api| line(api, legacy)).collect())
        .with_throttle_time_ms(if call.version < THROTTLE_TIME_FROM { 0 } else { throttle_ms(call.pause()) });
    if call.version < FEATURES_FROM {
        return response;
    }
    with_features(response, call.version, &call.context.image())
}

/// From version 5 on, a client can name the cluster and the node that it means to reach (KIP-1242). If the address now belongs to another
/// node, the error makes the client discard its metadata.
fn check_destination(call: &Call, request: &ApiVersionsRequest) -> Option<i16> {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => None,
        (None, _) | (Some(_), -1) => Some(INVALID_REQUEST),
        (Some(cluster_id), node_id) => {
            let is_this_cluster =
                call.context.image().cluster_id().is_some_and(|own| own.to_string() == cluster_id);
            let is_this_node = NodeId::from_kafka(node_id) == Some(call.context.config.node);
            (!is_this_cluster || !is_this_node).then_some(REBOOTSTRAP_REQUIRED)
        }
    }
}

/// Adds the features that this broker supports and their finalized levels (KIP-584). A feature that is not implemented,
/// such as `kraft.version`, is not listed, which means level 0.
fn with_features(response: ApiVersionsResponse, version: i16, image: &Image) -> ApiVersionsResponse {
    let supported =
        FEATURES.iter().filter(|feature| version >= LEVEL_ZERO_FROM || *feature.supported.start() > 0);
    let supported = supported.map(|feature| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(feature.name))
            .with_min_version(*feature.supported.start())
            .with_max_version(feature.newest())
    });
    let finalized = FEATURES.iter().map(|feature| (feature.name, image.feature(feature.name)));
    let finalized = finalized.filter(|(_, level)| *level > 0).map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    // Clients keep the levels with the highest epoch that they have seen.
    let epoch = i64::try_from(image.changed().features.0).unwrap_or(i64::MAX);
    response
        .with_supported_features(supported.collect())
        .with_finalized_features(finalized.collect())
        .with_finalized_features_epoch(epoch)
}

/// The answer to a version that we do not know, in the format that every client can read.
pub(crate) fn unsupported(header: ReplyHeader, api: &ApiSpec) -> Answer {
    let ours = vec![line(api, true)];
    let response = ApiVersionsResponse::default().with_error_code(UNSUPPORTED_VERSION).with_api_keys(ours);
    Answer::Ready(reply::encode(header, 0, &response, NO_PAUSE).map_err(|reason| FatalRequestError::Encode {
        api: api.shape.api,
        version: 0,
        reason,
    }))
}

/// The versions of an API, with or without its `legacy` versions.
fn line(api: &ApiSpec, legacy: bool) -> ApiVersion {
    let oldest = *api.advertised.start();
    // Older librdkafka does not compress unless Produce is advertised from version 0 (KAFKA-18659).
    let oldest =
        if legacy || api.key == ApiKey::Produce as i16 { oldest } else { oldest.max(api.current_from) };
    ApiVersion::default()
        .with_api_key(api.key)
        .with_min_version(oldest)
        .with_max_version(*api.advertised.end())
}

/// Kafka's pattern `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_software_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    edge(bytes.first())
        && edge(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::is_software_name;

    #[test]
    fn software_names_follow_kafkas_pattern() {
        for good in ["a", "librdkafka", "apache-kafka-java", "4.3.1", "v-1.x"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "a_b", ".", "ä"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}
