//! The data that each release stored opens without loss. tests/compat/stored/README.md describes the samples.

mod contents;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use aquifer_kafka_client::{Client, Compression, ProducedRecord, Producer, TopicPartition};
use aquifer_runtime::Clock;
use serde_json::Value;

use self::contents::{entries, partition_named};
use crate::client::{connect, offsets, read, request};
use crate::fixture::{Quickstart, aquifer, configure, free_address, output};

const UPGRADE_PAGE: &str = include_str!("../../../../../docs/operate/upgrade.md");
/// Nothing expires, however old the samples are.
const ARGUMENTS: &str = "--set log.retention.ms=-1 --set offsets.retention.minutes=2147483647 \
    --set wal.unoffloaded.max.bytes=16MiB --set super.users=User:ANONYMOUS \
    --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const COMPRESSIONS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn samples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat/stored")
}

/// The commits that have samples.
fn commits() -> BTreeSet<String> {
    let entries =
        fs::read_dir(samples_dir()).expect("the samples exist").map(|entry| entry.expect("readable"));
    entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

struct Sample {
    /// The path below the samples' directory, without an extension.
    name: String,
    expected: Value,
}

impl Sample {
    fn all(layout: &str) -> impl Iterator<Item = Self> {
        commits().into_iter().map(move |commit| {
            let name = format!("{commit}/{layout}");
            let text = fs::read(samples_dir().join(format!("{name}.json"))).expect("each release has it");
            Self { name, expected: serde_json::from_slice(&text).expect("JSON") }
        })
    }

    #[expect(clippy::print_stderr, reason = "the output of a failed test names its sample")]
    async fn unpack(&self, nodes: u16) -> Quickstart {
        eprintln!("opening {}", self.name);
        let quickstart = Quickstart::new(nodes).await;
        let archive =
            File::open(samples_dir().join(format!("{}.tar.zst", self.name))).and_then(zstd::Decoder::new);
        tar::Archive::new(archive.expect("each release has it")).unpack(quickstart.dir()).expect("unpacked");
        quickstart
    }

    async fn compare(&self, bootstrap: &str, when: &str) {
        let client = &connect(bootstrap);
        for (section, expected) in entries(&self.expected) {
            let found = match section.as_str() {
                "records" => contents::records(client, expected, self.separator()).await,
                "topics" => contents::topics(client).await,
                "configs" => contents::configs(client, expected).await,
                "groups" => contents::groups(client, expected).await,
                "transactions" => contents::transactions(client).await,
                "rights" => contents::acls_and_users(client).await,
                "link" => contents::link(client, bootstrap).await,
                "separator" | "newer groups" | "restored" => continue,
                _ => panic!("no test checks the section '{section}'"),
            };
            self.assert_section(section, &found, when);
        }
    }

    fn separator(&self) -> &str {
        self.expected["separator"].as_str().unwrap_or_default()
    }

    fn assert_section(&self, section: &str, found: &Value, when: &str) {
        let (name, expected) = (&self.name, &self.expected[section]);
        assert!(found == expected, "{name}, {section}, {when}:\n   found {found}\nexpected {expected}");
    }

    async fn check(&self, nodes: u16) {
        let mut quickstart = self.unpack(nodes).await;
        let bootstrap = quickstart.bootstrap();
        quickstart.start(ARGUMENTS).await;
        self.compare(&bootstrap, "at the first start").await;
        quickstart.stop().await;
        quickstart.start(ARGUMENTS).await;
        self.compare(&bootstrap, "at the second start").await;

        // The remaining checks change the data.
        let client = &connect(&bootstrap);
        if let Some(expected) = self.expected.get("newer groups") {
            self.assert_section(
                "newer groups",
                &contents::newer_groups(client, expected).await,
                "at the second start",
            );
        }
        for (name, summary) in entries(&self.expected["records"]) {
            assert_continues(client, &partition_named(name), summary[1].as_i64().expect("an end offset"))
                .await;
        }
        let partition = TopicPartition::new("orders", 0);
        request(async || client.commit("billing", &BTreeMap::from([(partition.clone(), 42)])).await).await;
        assert_eq!(request(async || client.committed("billing").await).await[&partition].offset, 42);
        quickstart.stop().await;
    }
}

/// Writes a record whose key is `key`, and returns its offset.
async fn append(client: &Client, partition: &TopicPartition, compression: Compression, key: &str) -> i64 {
    let (key, timestamp_ms) = (Some(key.to_owned().into()), Clock::system().wall_ms());
    let batch = [ProducedRecord { timestamp_ms, value: key.clone(), key, headers: Vec::new() }];
    let mut producer =
        request(async move || Producer::new(client, &partition.topic, compression).await).await;
    request(async || producer.send(Some(partition.partition), &batch).await).await[0].offset
}

/// The partition accepts records of each compression at its previous end offset, and returns them after the old records.
async fn assert_continues(client: &Client, partition: &TopicPartition, end: i64) {
    let mut written = Vec::new();
    for (offset, compression) in (end..).zip(COMPRESSIONS) {
        let key = format!("new {offset}");
        assert_eq!(append(client, partition, compression, &key).await, offset, "{partition}");
        written.push((offset, Some(key.into())));
    }
    let records = read(client, partition, offsets(client, partition).await).await.into_iter();
    let found =
        records.map(|(record, _)| (record.offset, record.value)).skip_while(|(offset, _)| *offset < end);
    assert_eq!(found.collect::<Vec<_>>(), written, "{partition}");
}

#[tokio::test]
async fn a_node_starts_from_the_data_of_an_earlier_release() {
    for sample in Sample::all("node") {
        sample.check(1).await;
    }
}

#[tokio::test]
async fn a_cluster_starts_from_the_data_of_an_earlier_release() {
    for sample in Sample::all("cluster") {
        sample.check(3).await;
    }
}

#[tokio::test]
async fn a_node_is_restored_from_the_store_of_an_earlier_release() {
    let samples: Vec<_> = Sample::all("node").filter(|it| it.expected.get("restored").is_some()).collect();
    assert!(!samples.is_empty(), "no sample has a restore point");
    for sample in samples {
        let mut node = sample.unpack(1).await;
        for lost in ["metadata", "wal"] {
            fs::remove_dir_all(node.dir().join(lost)).expect("removed");
        }
        let options = format!("listeners=PLAINTEXT://{}\nhttp.listen={}", node.kafka(1), free_address());
        output(aquifer("restore --yes --fence-running").arg(configure(node.dir(), &options)));
        node.start(ARGUMENTS).await;
        let found =
            contents::records(&connect(&node.bootstrap()), &sample.expected["restored"], sample.separator())
                .await;
        sample.assert_section("restored", &found, "after the restore");
    }
}

#[test]
fn every_release_in_the_manual_has_its_samples() {
    let table = UPGRADE_PAGE.lines().skip_while(|line| !line.starts_with("| Release | Commit |")).skip(2);
    let rows = table.take_while(|line| line.starts_with('|')).filter(|row| !row.starts_with("| Unreleased "));
    let released: BTreeSet<_> = rows.map(|row| row.split('`').nth(1).expect("a commit").to_owned()).collect();
    assert!(!released.is_empty(), "docs/operate/upgrade.md lists no release");
    assert_eq!(commits(), released, "see tests/compat/stored/README.md");
    for commit in released {
        for file in ["node.tar.zst", "node.json", "cluster.tar.zst", "cluster.json", "surface.json"] {
            assert!(samples_dir().join(&commit).join(file).is_file(), "{commit} lacks {file}");
        }
    }
}
