//! Produce 0 to 2, Fetch 0 to 3 and ListOffsets 0, with message formats 0 and 1.

use std::time::Duration;

use aquifer_record::legacy::{Magic, Message, Messages, whole_messages};
use aquifer_record::{
    BatchBuilder, BatchError, Batches, Compression, NewRecord, Records, TimestampType, compress,
};
use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::ResponseError as Code;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::admin::alter;
use crate::client::{self, Client, batch};
use crate::node::{NOW_MS, Node};
use crate::{quotas, transactions};

const TOPIC: (i8, &str) = (2, "t");
/// A list with one topic, and its name.
const ONE_TOPIC: [u8; 7] = [0, 0, 0, 1, 0, 1, b't'];
const MIB: i32 = 1 << 20;

pub(crate) fn message_set(magic: Magic, compression: Compression, values: &[&str]) -> Vec<u8> {
    let write = |compression, value: &[u8], out: &mut Vec<u8>| {
        let (timestamp_type, value) = (TimestampType::CreateTime, Some(value));
        Message { offset: 9, magic, compression, timestamp_type, timestamp_ms: NOW_MS, key: None, value }
            .write(out);
    };
    let mut set = Vec::new();
    values.iter().for_each(|value| write(Compression::None, value.as_bytes(), &mut set));
    if compression != Compression::None {
        let packed = compress(compression, None, &std::mem::take(&mut set)).expect("it compresses");
        write(compression, &packed, &mut set);
    }
    set
}

/// Sends a request, and returns the body of its response.
async fn call(client: &mut Client, key: u8, version: u8, body: &[u8]) -> Bytes {
    client.frame(&[&[0, key, 0, version, 0, 0, 0, 7, 0, 0], body].concat()).await;
    let mut response = client.reply().await.expect("the connection is open");
    assert_eq!(response.get_i32(), 7);
    response
}

/// Reads the start of a response for the topic `t`, and returns the number of its partitions.
fn partitions(response: &mut Bytes) -> i32 {
    assert_eq!(response.split_to(ONE_TOPIC.len()), ONE_TOPIC[..]);
    response.get_i32()
}

fn produce_request(acks: i16, sets: &[&[u8]]) -> Vec<u8> {
    let mut body = [&acks.to_be_bytes()[..], &30_000i32.to_be_bytes(), &ONE_TOPIC].concat();
    body.put_i32(sets.len() as i32);
    for (index, set) in (0..).zip(sets) {
        body.put_i32(index);
        body.put_i32(set.len() as i32);
        body.put_slice(set);
    }
    body
}

/// Sends one set to each partition. Returns the index, error code, offset and append time of each partition.
pub(crate) async fn produce(client: &mut Client, version: u8, sets: &[&[u8]]) -> Vec<(i32, i16, i64, i64)> {
    let mut response = call(client, 0, version, &produce_request(-1, sets)).await;
    let mut results = Vec::new();
    for _ in 0..partitions(&mut response) {
        let (index, code, offset) = (response.get_i32(), response.get_i16(), response.get_i64());
        results.push((index, code, offset, if version >= 2 { response.get_i64() } else { -1 }));
    }
    assert_eq!(response.len(), if version >= 1 { 4 } else { 0 }, "only the throttle time follows");
    results.sort_unstable();
    results
}

/// Fetches from one offset for each partition, and waits for up to 500 ms. Returns the error code and the set of each partition.
async fn fetch(client: &mut Client, version: u8, offsets: &[i64], max_bytes: i32) -> Vec<(i16, Bytes)> {
    let mut body = [-1i32, 500, 1].map(i32::to_be_bytes).concat();
    if version >= 3 {
        body.put_i32(50 * MIB);
    }
    body.put_slice(&ONE_TOPIC);
    body.put_i32(offsets.len() as i32);
    for (index, offset) in (0..).zip(offsets) {
        body.put_i32(index);
        body.put_i64(*offset);
        body.put_i32(max_bytes);
    }
    let mut response = call(client, 1, version, &body).await;
    response.advance(if version >= 1 { 4 } else { 0 });
    let mut results = Vec::new();
    for index in 0..partitions(&mut response) {
        assert_eq!(response.get_i32(), index);
        let (code, _high_watermark, size) = (response.get_i16(), response.get_i64(), response.get_i32());
        results.push((code, response.split_to(size as usize)));
    }
    assert!(response.is_empty() && results.len() == offsets.len());
    results
}

async fn fetch_one(client: &mut Client, version: u8, offset: i64, max_bytes: i32) -> Bytes {
    let (code, set) = fetch(client, version, &[offset], max_bytes).await.remove(0);
    assert_eq!(code, 0);
    set
}

fn messages(set: &[u8]) -> Vec<Message<'_>> {
    Messages::new(set).map(|message| message.expect("it is valid")).collect()
}

fn offsets(set: &[u8]) -> Vec<i64> {
    messages(set).iter().map(|message| message.offset).collect()
}

async fn list_offsets(client: &mut Client, timestamp: i64, max_offsets: i32) -> (i16, Vec<i64>) {
    let mut body = [&(-1i32).to_be_bytes()[..], &ONE_TOPIC, &[0, 0, 0, 1, 0, 0, 0, 0]].concat();
    body.put_i64(timestamp);
    body.put_i32(max_offsets);
    let mut response = call(client, 2, 0, &body).await;
    assert_eq!((partitions(&mut response), response.get_i32()), (1, 0));
    let (code, count) = (response.get_i16(), response.get_i32());
    let offsets = (0..count).map(|_| response.get_i64()).collect();
    assert!(response.is_empty());
    (code, offsets)
}

async fn start(partitions: i32) -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", partitions).await;
    (node, client)
}

async fn configure(client: &mut Client, name: &str, value: &str) {
    assert_eq!(alter(client, TOPIC, name, 0, Some(value)).await, 0);
    sleep(Duration::from_millis(10)).await;
}

fn repeated(compression: Compression, count: usize, size: usize) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(compression), vec![b'x'; size]);
    (0..count).for_each(|_| {
        builder.push(NewRecord { timestamp_ms: NOW_MS, value: Some(&value), ..NewRecord::default() });
    });
    builder.build().freeze()
}

#[tokio::test(start_paused = true)]
async fn every_version_reads_what_every_version_wrote() {
    let (node, mut client) = start(1).await;
    let mut written = Vec::new();
    for version in 0..=2 {
        for magic in [Magic::V0, Magic::V1] {
            for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
                let values = [format!("{version} {magic:?}"), format!("{codec:?}")];
                let set = message_set(magic, codec, &[&values[0], &values[1]]);
                assert_eq!(produce(&mut client, version, &[&set]).await, [(0, 0, written.len() as i64, -1)]);
                let timestamp = if magic == Magic::V0 { -1 } else { NOW_MS };
                written.extend(values.map(|value| (timestamp, Bytes::from(value))));
            }
        }
    }
    assert_eq!(produce(&mut client, 2, &[&batch(&["new"])]).await[0].1, 0, "a batch in an old version");
    written.push((NOW_MS, Bytes::from("new")));
    let in_new_version =
        client.produce("t", message_set(Magic::V1, Compression::None, &["old"]).into()).await;
    assert_eq!(in_new_version.error_code, Code::InvalidRecord.code());

    let batches = Batches::new(client.fetch("t", 0).await.records.expect("it has records"));
    let records = batches.flat_map(|batch| Records::new(&batch.unwrap().1).unwrap()).map(Result::unwrap);
    assert_eq!(
        records.map(|record| (record.timestamp_ms, record.value.unwrap())).collect::<Vec<_>>(),
        written
    );
    for version in 0..=3 {
        let set = fetch_one(&mut client, version, 3, MIB).await;
        assert_eq!(offsets(&set), (3..written.len() as i64).collect::<Vec<_>>());
        for (message, (timestamp, value)) in messages(&set).iter().zip(&written[3..]) {
            let expected = if version < 2 { (Magic::V0, -1) } else { (Magic::V1, *timestamp) };
            assert_eq!(((message.magic, message.timestamp_ms), message.value), (expected, Some(&value[..])));
        }
        assert_eq!(fetch(&mut client, version, &[999], MIB).await[0].0, Code::OffsetOutOfRange.code());
    }
    assert_eq!((node.server.request_memory_bytes(), node.server.fetch_memory_bytes()), (0, 0));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_bad_set_fails_only_its_partition_and_closes_a_connection_without_acks() {
    let (node, mut client) = start(3).await;
    let good = message_set(Magic::V1, Compression::None, &["a"]);
    let mut bad = good.clone();
    *bad.last_mut().unwrap() ^= 1;
    let (corrupt, unknown) = (Code::CorruptMessage.code(), Code::UnknownTopicOrPartition.code());
    let expected = [(0, corrupt, -1, -1), (1, 0, 0, -1), (2, 0, -1, -1), (3, unknown, -1, -1)];
    assert_eq!(produce(&mut client, 2, &[&bad, &good, &[], &good]).await, expected);
    let header = [0, 0, 0, 1, 0, 0, 0, 7, 0, 0];
    client.frame(&[&header[..], &produce_request(0, &[&good])].concat()).await;
    assert_eq!(offsets(&fetch_one(&mut client, 1, 0, MIB).await), [0]);
    client.frame(&[&header[..], &produce_request(0, &[&bad])].concat()).await;
    assert!(client.reply().await.is_none());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_rules_of_the_topic_apply() {
    let (node, mut client) = start(1).await;
    let small = message_set(Magic::V0, Compression::None, &["a"]);
    let large = "x".repeat(600_000);
    let inflating = message_set(Magic::V1, Compression::Gzip, &[&large]);
    assert_eq!(produce(&mut client, 2, &[&inflating]).await, [(0, 0, 0, -1)]);
    configure(&mut client, "max.decompressed.message.bytes", "500000").await;
    assert_eq!(produce(&mut client, 2, &[&inflating]).await[0].1, Code::InvalidRecord.code());
    let too_large = message_set(Magic::V1, Compression::None, &[&large, &large]);
    assert_eq!(produce(&mut client, 2, &[&too_large]).await[0].1, Code::MessageTooLarge.code());

    configure(&mut client, "message.timestamp.type", "LogAppendTime").await;
    configure(&mut client, "compression.type", "zstd").await;
    let (_, code, offset, append_time) = produce(&mut client, 2, &[&small]).await[0];
    assert!((code, offset) == (0, 1) && append_time >= NOW_MS);
    let stored = Batches::new(client.fetch("t", 1).await.records.unwrap()).next().unwrap().unwrap().0;
    assert_eq!(stored.compression(), Ok(Compression::Zstd));
    let set = fetch_one(&mut client, 2, 1, MIB).await;
    let message = messages(&set)[0];
    assert_eq!((message.timestamp_type, message.timestamp_ms), (TimestampType::LogAppendTime, append_time));

    configure(&mut client, "cleanup.policy", "compact").await;
    assert_eq!(produce(&mut client, 2, &[&small]).await[0].1, Code::InvalidRecord.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_small_fetch_size_gets_through_large_batches_in_all_partitions() {
    const COUNT: usize = 300;
    let (node, mut client) = start(2).await;
    // The first batch is larger than what is converted ahead, and the second one is larger than the fetch size as it is stored.
    let batches = [repeated(Compression::Zstd, COUNT, 10_000), repeated(Compression::None, COUNT, 1_000)];
    for (index, batch) in (0..).zip(batches) {
        for _ in 0..2 {
            client.call(9, &client::produce(9, "t", Uuid::nil(), index, -1, batch.clone())).await;
        }
    }
    for version in [0, 3] {
        let mut next = [0, 0];
        while next != [2 * COUNT as i64; 2] {
            for ((code, set), next) in fetch(&mut client, version, &next, 100_000).await.iter().zip(&mut next)
            {
                assert!(*code == 0 && set.len() <= 100_000);
                assert_eq!(set.is_empty(), *next == 2 * COUNT as i64);
                for offset in offsets(set) {
                    assert_eq!(offset, *next);
                    *next += 1;
                }
            }
        }
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_above_the_fetch_size_is_cut_off_before_version_3() {
    let (node, mut client) = start(1).await;
    // The last message also exceeds the broker's limit for a response.
    for size in [1, 5_000, 9 << 20] {
        client.produce("t", repeated(Compression::Zstd, 1, size)).await;
    }
    assert_eq!(offsets(&fetch_one(&mut client, 2, 0, 1_000).await), [0]);
    for (offset, need) in [(1, 5_034), (2, (9 << 20) + 34)] {
        let cut = fetch_one(&mut client, 2, offset, 1_000).await;
        assert_eq!(Messages::new(&cut).next(), Some(Err(BatchError::Truncated { have: 1_000, need })));
        for (version, max_bytes) in [(2, need as i32), (3, 1_000)] {
            let whole = whole_messages(&fetch_one(&mut client, version, offset, max_bytes).await, usize::MAX);
            assert_eq!((whole.bytes, whole.end_offset), (need, Some(offset + 1)));
        }
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn markers_are_skipped_and_a_fetch_before_the_last_marker_waits() {
    let (node, mut client) = start(1).await;
    let producer = transactions::init(&mut client).await;
    assert_eq!(transactions::add(&mut client, producer, 0).await, 0);
    assert_eq!(transactions::send(&mut client, 7, producer, 0, "aborted").await, 0);
    assert_eq!(
        offsets(&fetch_one(&mut client, 3, 0, MIB).await),
        [0],
        "old clients read uncommitted records"
    );
    transactions::end(&mut client, 1, producer, false).await.expect("it aborts");
    while list_offsets(&mut client, -1, 1).await.1 != [2] {
        sleep(Duration::from_millis(10)).await;
    }
    let began = Instant::now();
    assert!(fetch_one(&mut client, 1, 1, MIB).await.is_empty());
    assert!(began.elapsed() >= Duration::from_millis(500));
    // This batch does not fit into one read together with the marker.
    configure(&mut client, "max.message.bytes", "2000000").await;
    let mut other = node.client();
    let later = async {
        sleep(Duration::from_millis(50)).await;
        other.produce("t", repeated(Compression::None, 3, 500_000)).await
    };
    let (woken, _) = tokio::join!(fetch_one(&mut client, 1, 1, MIB), later);
    assert_eq!(offsets(&woken), [2, 3]);
    assert_eq!(offsets(&fetch_one(&mut client, 3, 1, MIB).await), [2, 3]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_final_marker_does_not_displace_a_large_batch_of_another_partition() {
    let (node, mut client) = start(2).await;
    let producer = transactions::init(&mut client).await;
    assert_eq!(transactions::add(&mut client, producer, 0).await, 0);
    assert_eq!(transactions::send(&mut client, 7, producer, 0, "committed").await, 0);
    transactions::end(&mut client, 1, producer, true).await.expect("it commits");
    while list_offsets(&mut client, -1, 1).await.1 != [2] {
        sleep(Duration::from_millis(10)).await;
    }
    configure(&mut client, "max.message.bytes", "2000000").await;
    let large = repeated(Compression::None, 3, 500_000);
    assert_eq!(produce(&mut client, 2, &[&[], &large]).await[1].1, 0);
    let fetched = fetch(&mut client, 3, &[1, 0], MIB).await;
    assert_eq!((offsets(&fetched[0].1), offsets(&fetched[1].1)), (vec![], vec![0, 1]));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_ignores_the_throttle_time_is_held_to_its_quota() {
    let (node, mut client) = start(1).await;
    client.produce("t", repeated(Compression::Gzip, 40, 974)).await;
    quotas::limit(&node, "consumer_byte_rate", 1000.0).await;
    let (began, mut next) = (Instant::now(), 0);
    while next < 40 {
        // A second connection is not muted, but shares the quota.
        for client in [&mut client, &mut node.client()] {
            next += offsets(&fetch_one(client, 0, next, 4_000).await).len() as i64;
        }
    }
    assert!(began.elapsed() >= Duration::from_secs(24), "{:?}", began.elapsed());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn offsets_are_listed_newest_first() {
    let (node, mut client) = start(1).await;
    assert_eq!(list_offsets(&mut client, -1, 9).await, (0, vec![0]));
    produce(&mut client, 0, &[&message_set(Magic::V0, Compression::None, &["a", "b"])]).await;
    assert_eq!(list_offsets(&mut client, NOW_MS - 1, 9).await, (0, vec![0]), "no record has a timestamp");
    client.produce("t", batch(&["c"])).await;
    let cases: [(i64, i32, &[i64]); 6] = [
        (-1, 9, &[3, 0]),
        (-1, 1, &[3]),
        (-1, 0, &[]),
        (-2, 9, &[0]),
        (NOW_MS, 9, &[2, 0]),
        (i64::MAX, 1, &[3]),
    ];
    for (timestamp, max_offsets, expected) in cases {
        assert_eq!(
            list_offsets(&mut client, timestamp, max_offsets).await,
            (0, expected.to_vec()),
            "{timestamp}"
        );
    }
    assert_eq!(list_offsets(&mut client, -3, 1).await, (Code::UnsupportedVersion.code(), Vec::new()));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_partitions_of_an_old_consumer_share_requests_to_the_store() {
    use crate::catching_up::{PARTITIONS, UPLOADS, setup, write_backlog};

    let (setup, store) = setup(0);
    let node = Node::start_as(setup).await;
    let mut client = node.client();
    client.create("t", PARTITIONS).await;
    write_backlog(&mut client).await;
    for version in [0, 3] {
        let before = store.traffic().gets;
        for (code, set) in fetch(&mut client, version, &[0; PARTITIONS as usize], MIB).await {
            assert_eq!((code, offsets(&set)), (0, (0..UPLOADS as i64).collect()));
        }
        assert!(store.traffic().gets - before <= 2 * UPLOADS);
    }
    node.stop().await;
}
