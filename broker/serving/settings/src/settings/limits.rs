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
pub(super) fn size_request_memory(raw: &mut RawConfig) {
    if raw.value::<i64>(REQUEST_MEMORY).is_ok_and(|bytes| bytes <= 0) {
        raw.remove(REQUEST_MEMORY);
    }
    let (usual, largest) = (raw.value::<i64>(REQUEST_MEMORY), raw.value::<i64>("socket.request.max.bytes"));
    if let (None, Ok(usual), Ok(largest)) = (raw.get(REQUEST_MEMORY), usual, largest) {
        raw.fit(REQUEST_MEMORY, usual.max(largest).to_string());
    }
}

pub(super) fn requests(raw: &RawConfig, problems: &mut Problems) -> Option<Limits> {
    let limits: Limits = read(raw, problems)?;
    if limits.request_memory_bytes < limits.max_request_bytes.max(LEAST_REQUEST_MEMORY) {
        let expected =
            format!("at least 1MiB and at least 'socket.request.max.bytes' ({})", limits.max_request_bytes);
        problems.add(raw.invalid(REQUEST_MEMORY, expected));
    }
    if limits.idle.is_zero() {
        problems.add(
            raw.invalid("connections.max.idle.ms", "a positive duration, or -1 for no limit".to_owned()),
        );
    }
    Some(limits)
}

/// The server reads these limits for each connection, when it can no longer report an error. Returns the warnings.
pub(super) fn connections(raw: &RawConfig, problems: &mut Problems) -> Option<Vec<String>> {
    let limits: ConnectionLimits = read(raw, problems)?;
    if limits.admits_no_address() {
        let expected = format!("at least 1, unless '{OVERRIDES}' lists the IP addresses that may connect");
        problems.add(raw.invalid("max.connections.per.ip", expected));
    }
    let mut warnings = Vec::new();
    let overrides = raw.shown_value(OVERRIDES).unwrap_or_default();
    for (host, limit) in entries(&overrides).filter_map(|entry| entry.rsplit_once(':')) {
        if host.trim().trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            continue;
        }
        if limit.trim().parse::<usize>().is_ok_and(|limit| limit < limits.per_ip) {
            let expected =
                format!("IP addresses: host names are not resolved, so '{host}' would not be limited");
            problems.add(raw.invalid(OVERRIDES, expected));
        } else {
            warnings.push(format!("option '{OVERRIDES}' has no effect for '{host}': use its IP address"));
        }
    }
    Some(warnings)
}
