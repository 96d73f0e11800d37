//! `aquifer store verify` names the records of a missing or damaged object, and `aquifer store copy` counts such objects.

use std::fs;
use std::path::Path;

use aquifer_harness::Cluster;
use serde_json::json;

use super::cluster::{settings, start_cluster};
use super::records::Records;
use super::stores::{in_directory, objects_with};

/// Checks that the command reports only this object, which contains only offset 100.
async fn expect_damage(cluster: &Cluster, command: &str, object: &Path) {
    let report = cluster.run(1, &format!("{command} --json")).await.json(1);
    assert_eq!(report["totals"]["bad_objects"], 1, "{report}");
    assert!(object.ends_with(report["bad_objects"][0]["key"].as_str().expect("a key")), "{report}");
    let affected = report["affected"].as_array().expect("a list");
    let ranges = affected.iter().filter(|range| !range["offsets"].is_null());
    let ranges: Vec<_> = ranges.map(|it| json!([it["topic"], it["partition"], it["offsets"]])).collect();
    assert_eq!(ranges, [json!(["events", 0, [100, 100]])]);
    let text = cluster.run(1, command).await.failure();
    assert!(text.contains("events") && text.contains("100"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs librdkafka"]
async fn verify_names_the_offsets_of_missing_and_damaged_objects() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let store = dir.path().join("store");
    let second = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", second.path().display());
    let own = settings(&[("store.journal.interval.ms", "1000"), ("store.secondary.url", &url)]);
    let settings = [in_directory(&store), own].concat();
    let mut cluster = start_cluster(dir.path(), &[1], &settings).await;
    let mut records = Records::connect(&cluster).await;
    records.run("create events 1").await;
    for write in ["before 0 100", "victim 0 1", "after 0 100"] {
        records.run(&format!("write events {write}")).await;
        cluster.until_restore_point().await;
    }
    let totals = cluster.json(1, "store verify --checksums --rate 10MiB").await["totals"].clone();
    assert!(totals["objects"].as_u64() >= Some(3), "{totals}");
    assert_eq!(totals["checked_objects"], totals["objects"]);

    let (object, position) = objects_with(&store, "<victim:").pop().expect("the record is in the store");
    let intact = fs::read(&object).expect("the object can be read");
    fs::remove_file(&object).expect("the object can be deleted");
    expect_damage(&cluster, "store verify", &object).await;

    let mut damaged = intact.clone();
    damaged[position] ^= 1;
    fs::write(&object, damaged).expect("the object can be written");
    cluster.run(1, "store verify").await.success();
    expect_damage(&cluster, "store verify --checksums", &object).await;
    cluster.until_condition("object-damaged", Some(1)).await;

    fs::write(&object, &intact).expect("the object can be written");
    cluster.run(1, "store verify --checksums").await.success();
    cluster.until_healthy().await;

    cluster.run(1, "store add").await.success();
    cluster.run(1, "store switch").await.success();
    fs::remove_file(&object).expect("the object can be deleted");
    let text = cluster.run(1, "store copy").await.failure();
    assert!(text.contains("lacks 1 object"), "{text}");
    let text = cluster.run(1, "store verify --accept-loss --yes").await.failure();
    assert!(text.contains("the previous store may have the objects"), "{text}");
    fs::write(&object, intact).expect("the object can be written");
    cluster.run(1, "store copy --again").await.success();

    cluster.run(1, "store detach").await.success();
    let copied = second.path().join(object.strip_prefix(&store).expect("the object is in the store"));
    fs::remove_file(copied).expect("the object can be deleted");
    let text = cluster.run(1, "store verify --accept-loss").await.failure();
    assert!(text.contains("events-0: offsets 100 to 100") && text.contains("add --yes"), "{text}");
    cluster.run(1, "store verify --accept-loss --yes").await.success();
    // The broker's memory may still have the lost record.
    cluster.kill(&[1]);
    cluster.start_nodes(&[1]).await;
    assert_eq!(records.run("read events").await, "0=before:0..100 101=after:0..100");
}
