use std::path::PathBuf;

use rdkafka::config::ClientConfig;

use super::Topic;
use crate::scenario::Produce;

/// Where a broker's clients connect.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// `HOST:PORT` of each broker.
    pub(crate) bootstrap: String,
    /// A PEM file with who signed the brokers' certificates, if they connect over TLS.
    pub(crate) authority: Option<PathBuf>,
}

/// Every client: loopback has no IPv6 here, and looking for it costs time at the first connection.
const CLIENT: &[(&str, &str)] = &[("broker.address.family", "v4")];

/// Throughput: large batches, and a queue that keeps them coming without hiding seconds of waiting.
const FLAT_OUT: &[(&str, &str)] = &[
    ("acks", "all"),
    ("linger.ms", "5"),
    ("batch.size", "1000000"),
    ("queue.buffering.max.messages", "1000000"),
];

/// Of all producers together; each has at least room for a batch.
const QUEUE_KIB: usize = 64 << 10;
const LEAST_QUEUE_KIB: usize = 2 << 10;

/// Latency: a record leaves when it comes.
const AT_RATE: &[(&str, &str)] = &[("acks", "all"), ("linger.ms", "0")];

/// Interruptions: a record leaves when it comes, and a new leader is found within moments. librdkafka's own pace of looking
/// would be measured otherwise. As `tests/faults/scripts/steady.py`.
const STEADY: &[(&str, &str)] = &[
    ("acks", "all"),
    ("linger.ms", "0"),
    ("enable.idempotence", "true"),
    // A dead host says nothing: what was sent to it is given up after a second, not after the usual half minute.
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
];

pub(super) fn producer(topic: &Topic, produce: &Produce) -> ClientConfig {
    let mut config = client(&topic.address, if produce.rate.is_some() { AT_RATE } else { FLAT_OUT });
    let queue_kib = (QUEUE_KIB / produce.connections).max(LEAST_QUEUE_KIB);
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
            format!("{} queue.buffering.max.kbytes={QUEUE_KIB}", list(FLAT_OUT)),
        ),
        ("producer at a fixed rate".to_owned(), list(AT_RATE)),
        ("producer in failover and move scenarios".to_owned(), list(STEADY)),
        ("generator of prebuilt batches".to_owned(), super::prebuilt::shown()),
        ("consumer".to_owned(), list(CONSUMER)),
    ]
}
