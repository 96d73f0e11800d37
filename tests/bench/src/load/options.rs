use std::path::PathBuf;

use rdkafka::config::ClientConfig;

use super::Topic;
use crate::scenario::Produce;

/// Where a broker's clients connect.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// `HOST:PORT` of each broker.
    pub(crate) bootstrap: String,
    /// The PEM file of the brokers' CA, if clients connect over TLS.
    pub(crate) authority: Option<PathBuf>,
}

/// All clients use IPv4, because an attempt over IPv6 would delay the first connection.
const CLIENT: &[(&str, &str)] = &[("broker.address.family", "v4")];

/// For throughput: large batches, and a queue that sustains them without adding seconds of latency.
const FLAT_OUT: &[(&str, &str)] = &[
    ("acks", "all"),
    ("linger.ms", "5"),
    ("batch.size", "1000000"),
    ("queue.buffering.max.messages", "1000000"),
];

/// Each producer's queue holds at least one batch.
const LEAST_QUEUE_KIB: usize = 2 << 10;

/// For latency: records are sent immediately.
const AT_RATE: &[(&str, &str)] = &[("acks", "all"), ("linger.ms", "0")];

/// For interruptions: records are sent immediately, and a new leader is found quickly. Otherwise the result
/// would measure librdkafka's metadata refresh. The settings match `tests/faults/scripts/steady.py`.
const STEADY: &[(&str, &str)] = &[
    ("acks", "all"),
    ("linger.ms", "0"),
    ("enable.idempotence", "true"),
    // A dead host is silent, so requests time out after a second instead of the default 30.
    ("request.timeout.ms", "1000"),
    ("socket.timeout.ms", "2000"),
    ("reconnect.backoff.ms", "10"),
    ("reconnect.backoff.max.ms", "100"),
    ("retry.backoff.ms", "20"),
    ("topic.metadata.refresh.fast.interval.ms", "20"),
    ("topic.metadata.refresh.interval.ms", "200"),
];

/// Consumers read every offset once, and need no group.
const CONSUMER: &[(&str, &str)] = &[
    ("group.id", "aquifer-bench"),
    ("enable.auto.commit", "false"),
    ("auto.offset.reset", "error"),
    ("check.crcs", "true"),
    // With the default, a consumer stops fetching for a second whenever a fast broker has filled its queue.
    ("fetch.queue.backoff.ms", "10"),
];

pub(super) fn producer(topic: &Topic, produce: &Produce) -> ClientConfig {
    let mut config = client(&topic.address, if produce.rate.is_some() { AT_RATE } else { FLAT_OUT });
    let queue_kib = (produce.queue_kib / produce.connections).max(LEAST_QUEUE_KIB);
    config.set("queue.buffering.max.kbytes", queue_kib.to_string());
    config.set("compression.type", produce.compression);
    let idempotent = produce.idempotent || produce.commit_every.is_some();
    config.set("enable.idempotence", if idempotent { "true" } else { "false" });
    if produce.commit_every.is_some() {
        config.set("transactional.id", &topic.name);
    }
    config
}

pub(super) fn steady(address: &Address) -> ClientConfig {
    client(address, STEADY)
}

pub(super) fn consumer(address: &Address) -> ClientConfig {
    client(address, CONSUMER)
}

pub(super) fn plain(address: &Address) -> ClientConfig {
    client(address, &[])
}

fn client(address: &Address, options: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &address.bootstrap);
    if let Some(authority) = &address.authority {
        config.set("security.protocol", "ssl").set("ssl.ca.location", authority.display().to_string());
    }
    for (name, value) in CLIENT.iter().chain(options) {
        config.set(*name, *value);
    }
    config
}

/// The options for a report; those that are not named have the library's default.
pub(crate) fn shown() -> Vec<(String, String)> {
    let list = |options: &[(&str, &str)]| {
        options.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    };
    vec![
        (
            "producer at the maximum rate".to_owned(),
            format!("{} queue.buffering.max.kbytes={}", list(FLAT_OUT), Produce::FLAT_OUT.queue_kib),
        ),
        ("producer at a fixed rate".to_owned(), list(AT_RATE)),
        ("producer in failover and move scenarios".to_owned(), list(STEADY)),
        ("generator of prebuilt batches".to_owned(), super::prebuilt::shown()),
        ("consumer".to_owned(), list(CONSUMER)),
    ]
}
