//! The contents of a sample, in the form in which tests/compat/stored/record.py has recorded them with librdkafka.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_kafka_client::{
    Acl, AclFilter, Client, Compression, Consumer, Resource, ResourceKind, ShareConsumer, TopicPartition,
};
use aquifer_record::{Record, TimestampType};
use ring::digest::SHA256;
use serde_json::{Map, Value, json};

use super::append;
use crate::client::{offsets, read, request};
use crate::fixture::{aquifer, until};

pub(super) fn entries(section: &Value) -> &Map<String, Value> {
    section.as_object().expect("an object")
}

pub(super) fn partition_named(name: &str) -> TopicPartition {
    let (topic, index) = name.rsplit_once('-').expect("a topic and a partition");
    TopicPartition::new(topic, index.parse().expect("a number"))
}

fn digest(text: &str) -> String {
    let hash = ring::digest::digest(&SHA256, text.as_bytes());
    format!("{:016x}", u64::from_be_bytes(*hash.as_ref().first_chunk().expect("32 bytes")))
}

/// Python's `repr` of `bytes` or `None`.
fn bytes_repr(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "None".to_owned() };
    let escaped = bytes.escape_ascii().to_string();
    if bytes.contains(&b'\'') && !bytes.contains(&b'"') {
        format!("b\"{}\"", escaped.replace("\\'", "'"))
    } else {
        format!("b'{}'", escaped.replace("\\\"", "\""))
    }
}

/// Python's `repr` of a record's offset, key, value, timestamp and headers.
fn record_repr((record, timestamp_type): &(Record, TimestampType)) -> String {
    let Record { offset, timestamp_ms, key, value, headers } = record;
    let (key, value) = (bytes_repr(key.as_deref()), bytes_repr(value.as_deref()));
    let kind = if *timestamp_type == TimestampType::CreateTime { 1 } else { 2 };
    let headers = headers
        .iter()
        .map(|it| format!("('{}', {})", it.key.escape_ascii(), bytes_repr(it.value.as_deref())));
    format!(
        "({offset}, {key}, {value}, ({kind}, {timestamp_ms}), [{}])",
        headers.collect::<Vec<_>>().join(", ")
    )
}

/// The start offset, the end offset, the number of records and their digest, for each partition that `expected` names.
pub(super) async fn records(client: &Client, expected: &Value, separator: &str) -> Value {
    let mut found = json!({});
    for name in entries(expected).keys() {
        let partition = partition_named(name);
        let offsets = offsets(client, &partition).await;
        let records = read(client, &partition, offsets.clone()).await;
        let (start, texts): (_, Vec<_>) = if name.starts_with("compact") {
            // Compaction may have removed all but the newest value of each key.
            let newest: BTreeMap<_, _> = records.iter().map(|it| (it.0.key.as_deref(), it)).collect();
            let live = newest.into_values().filter(|(record, _)| record.value.is_some());
            (0, live.map(record_repr).collect::<BTreeSet<_>>().into_iter().collect())
        } else {
            (offsets.start, records.iter().map(record_repr).collect())
        };
        found[name] = json!([start, offsets.end, texts.len(), digest(&texts.join(separator))]);
    }
    found
}

pub(super) async fn topics(client: &Client) -> Value {
    let names =
        request(async || client.metadata(None).await).await.topics.into_iter().map(|topic| topic.name);
    json!(names.filter(|name| !name.starts_with("__")).collect::<BTreeSet<_>>())
}

/// Only values that the topic itself sets count, because a default of the broker could hide the loss of one.
pub(super) async fn configs(client: &Client, expected: &Value) -> Value {
    let mut found = json!({});
    for (name, wanted) in entries(expected) {
        let topic = Resource { kind: ResourceKind::Topic, name: name.clone() };
        let configs = request(async || client.configs(&topic).await).await.into_iter();
        let configs = configs.filter(|config| topic.sets(config) && wanted.get(&config.name).is_some());
        found[name] = configs.map(|config| (config.name, config.value)).collect();
    }
    found
}

pub(super) async fn groups(client: &Client, expected: &Value) -> Value {
    let mut found = json!({});
    for group in entries(expected).keys() {
        let committed = request(async || client.committed(group).await).await;
        // The Python client commits its metadata with a terminating NUL, which it omits when it reads.
        found[group] = committed
            .iter()
            .map(|(at, it)| json!([at.topic, at.partition, it.offset, it.metadata.trim_end_matches('\0')]))
            .collect();
    }
    found
}

async fn committed_offset(client: &Client, group: &str, topic: &str) -> Option<i64> {
    let committed = request(async || client.committed(group).await).await;
    committed.get(&TopicPartition::new(topic, 0)).map(|it| it.offset)
}

/// The records and the offset of the committed transactions.
pub(super) async fn transactions(client: &Client) -> Value {
    // The coordinator may still be writing the markers of the last transaction.
    until("the last transaction is complete", async || {
        let transaction = request(async || client.describe_transaction("ledger").await).await;
        (transaction.state == "CompleteCommit").then_some(())
    })
    .await;
    let mut found = json!({ "offset": committed_offset(client, "ledger", "orders").await });
    for name in ["ledger-0", "ledger-1"] {
        let (partition, mut texts) = (partition_named(name), Vec::new());
        let end = offsets(client, &partition).await.end;
        let mut consumer = Consumer::new(client, [(partition.clone(), 0)].into()).committed_only();
        until("the committed records are read", async || {
            let records = request(async || consumer.poll().await).await;
            texts.extend(
                records.iter().map(|it| format!("({}, {})", it.offset, bytes_repr(it.value.as_deref()))),
            );
            (consumer.positions()[&partition] >= end).then_some(())
        })
        .await;
        found[name] = json!([texts.len(), digest(&format!("[{}]", texts.join(", ")))]);
    }
    found
}

/// The ACLs and the SCRAM users.
pub(super) async fn acls_and_users(client: &Client) -> Value {
    let constant = |words: &str| words.to_uppercase().replace('-', "_");
    let acls = request(async || client.acls(&AclFilter::default()).await).await;
    let acls = acls.iter().map(|Acl { principal, host, permission, operation, name, pattern, .. }| {
        let (rule, pattern) =
            (constant(&format!("{permission} {operation}")), constant(&pattern.to_string()));
        format!("{principal} {host} {rule} {name} {pattern}")
    });
    let mut users = json!({});
    for user in request(async || client.users().await).await {
        users[user.name] =
            user.mechanisms.iter().map(|(it, iterations)| json!([constant(it.name()), iterations])).collect();
    }
    json!({ "acls": acls.collect::<BTreeSet<_>>(), "users": users })
}

/// A link whose source no longer exists, its records, and an erasure deadline.
pub(super) async fn link(client: &Client, bootstrap: &str) -> Value {
    // The exit status is ignored, because it also reports the missing source and an expired deadline.
    let prints = |line: &str, text: &str| {
        let output =
            aquifer(line).args(["--format", "json", "-b", bootstrap]).output().expect("the binary runs");
        String::from_utf8_lossy(&output.stdout).contains(text)
    };
    let partition = partition_named("linked-0");
    let records = read(client, &partition, offsets(client, &partition).await).await;
    let values = records.into_iter().map(|(record, _)| record.value);
    json!({
        "records": values.eq((0..500).map(|number| Some(number.to_string().into()))),
        "link": prints("link status old", "\"linked\""),
        "deadline": prints("erase status trimmed", "86400000"),
    })
}

/// The offset of a consumer group of KIP-848, and the records that a share group has not accepted yet.
pub(super) async fn newer_groups(client: &Client, expected: &Value) -> Value {
    let kind = request(async || client.group("modern").await).await.kind.name().to_uppercase();
    let offset = committed_offset(client, "modern", "jobs").await;
    // Available records are delivered in order, so an accepted record that reappears would arrive before this one.
    let last = append(client, &partition_named("jobs-0"), Compression::None, "last").await;
    let mut worker = request(async move || ShareConsumer::new(client, "workers", "jobs").await).await;
    let (mut open, count) = (BTreeSet::new(), expected["open jobs"].as_array().expect("offsets").len());
    until("the share group delivers its open records", async || {
        open.extend(request(async || worker.poll(u64::MAX).await).await.iter().map(|record| record.offset));
        (open.len() > count && open.remove(&last)).then_some(())
    })
    .await;
    worker.close().await;
    json!({ "modern": [kind, offset], "open jobs": open })
}
