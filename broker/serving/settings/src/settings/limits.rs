//! Limits on requests and connections, which depend on each other.

use std::net::IpAddr;

use aquifer_options::entries;
use aquifer_server::{ConnectionLimits, Limits};

use super::read;
use crate::problems::Problems;
use crate::raw::RawConfig;

const REQUEST_MEMORY: &str = "queued.max.request.bytes";
const LEAST_REQUEST_MEMORY: usize = 1 << 20;
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Gives the memory for requests its automatic size where it is not set, or set to Kafka's "unlimited": the default, or
/// the largest request if that is more.
pub(super) fn size_request_memory(given: &mut RawConfig) {
    if given.value::<i64>(REQUEST_MEMORY).is_ok_and(|bytes| bytes <= 0) {
        given.remove(REQUEST_MEMORY);
    }
    let (usual, largest) =
        (given.value::<i64>(REQUEST_MEMORY), given.value::<i64>("socket.request.max.bytes"));
    if let (None, Ok(usual), Ok(largest)) = (given.get(REQUEST_MEMORY), usual, largest) {
        given.fit(REQUEST_MEMORY, usual.max(largest).to_string());
    }
}

pub(super) fn requests(given: &RawConfig, problems: &mut Problems) -> Option<Limits> {
    let limits: Limits = read(given, problems)?;
    if limits.request_memory_bytes < limits.max_request_bytes.max(LEAST_REQUEST_MEMORY) {
        let expected =
            format!("at least 1MiB and at least 'socket.request.max.bytes', {}", limits.max_request_bytes);
        problems.add(given.invalid(REQUEST_MEMORY, expected));
    }
    if limits.idle.is_zero() {
        problems
            .add(given.invalid("connections.max.idle.ms", "a positive time, or -1 for no limit".to_owned()));
    }
    Some(limits)
}

/// The server reads these limits for each connection, when it can no longer report an error. Returns the warnings.
pub(super) fn connections(given: &RawConfig, problems: &mut Problems) -> Option<Vec<String>> {
    let limits: ConnectionLimits = read(given, problems)?;
    if limits.admits_no_address() {
        let expected = format!("at least 1, unless '{OVERRIDES}' lists the IP addresses that may connect");
        problems.add(given.invalid("max.connections.per.ip", expected));
    }
    let mut warnings = Vec::new();
    let overrides = given.shown_value(OVERRIDES).unwrap_or_default();
    for (host, limit) in entries(&overrides).filter_map(|entry| entry.rsplit_once(':')) {
        if host.trim().trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            continue;
        }
        if limit.trim().parse::<usize>().is_ok_and(|limit| limit < limits.per_ip) {
            let expected =
                format!("IP addresses: host names are not resolved, so '{host}' would not be limited");
            problems.add(given.invalid(OVERRIDES, expected));
        } else {
            warnings.push(format!("option '{OVERRIDES}' has no effect for '{host}': write its IP address"));
        }
    }
    Some(warnings)
}
