//! The life of a table on one broker. The simulation checks its rows under faults, and `tests/compat/tables` reads it with query engines.

mod growth;
mod rig;

use aquifer_image::DeleteTopic;
use aquifer_objects::StoreFaults;
use aquifer_types::tables::TableState;

use self::rig::{DAY_MS, Rig};

const ENABLED: (&str, &str) = ("table.enable", "true");
const SHORT_HISTORY: (&str, &str) = ("table.history.ms", "10000");

#[tokio::test(start_paused = true)]
async fn a_topic_without_a_table_causes_no_request_and_later_gets_all_its_records() {
    let rig = Rig::new(&[]).await;
    rig.write(&["a", "b"]).await;
    rig.pass(5).await;
    assert_eq!((rig.warehouse.traffic(), rig.tables.status(None).await.unwrap()), Default::default());

    rig.set("table.enable", "true").await;
    rig.until_rows(2).await;
    rig.set("table.enable", "false").await;
    rig.until(|status| status.state == TableState::Stopped).await;
    rig.write(&["c"]).await;
    rig.set("table.enable", "true").await;
    let version = rig.until_rows(3).await.version;
    rig.pass(20).await;
    assert_eq!(rig.until_rows(3).await.version, version, "an idle table commits nothing");
}

#[tokio::test(start_paused = true)]
async fn a_full_or_absent_warehouse_pauses_the_table_until_it_works_again() {
    let rig = Rig::new(&[ENABLED]).await;
    let none = StoreFaults::default;
    for (rows, faults) in (1..).zip([
        StoreFaults { full: true, ..none() },
        StoreFaults { denied: true, ..none() },
        StoreFaults { down: true, ..none() },
    ]) {
        rig.warehouse.set_faults(faults);
        rig.write(&["a"]).await;
        let error = rig.until_paused().await;
        assert!(error.contains("table.store.url"), "{error}");
        rig.warehouse.set_faults(none());
        rig.until_rows(rows).await;
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_that_were_deleted_first_are_reported() {
    let rig = Rig::new(&[ENABLED]).await;
    rig.write(&["a"]).await;
    rig.until_rows(1).await;
    rig.set("table.enable", "false").await;
    rig.until(|status| status.state == TableState::Stopped).await;
    rig.write(&["b", "c", "d"]).await;
    rig.partitions.get_by_name("t", 0).unwrap().delete_records(3).await.unwrap();
    rig.set("table.enable", "true").await;
    assert_eq!(rig.until_rows(2).await.skipped_offsets, 2);
    rig.until(|status| status.warnings.concat().contains("has deleted 2 offsets")).await;
}

#[tokio::test(start_paused = true)]
async fn undecodable_values_become_rows_and_incompatible_columns_pause() {
    let rig = Rig::new(&[ENABLED, ("table.value.format", "json"), ("table.columns", "id int")]).await;
    rig.write(&[r#"{"id": 1}"#, r#"{"id": "one"}"#, "{"]).await;
    assert_eq!(rig.until_rows(3).await.undecodable_rows, 2);

    rig.set("table.columns", "id list<int>").await;
    let error = rig.until_paused().await;
    assert!(error.contains("the field 'id'"), "{error}");
    rig.write(&[r#"{"id": 5000000000}"#]).await;
    rig.set("table.columns", "id long, name string").await;
    let content = rig.until_rows(4).await;
    let columns: Vec<_> = content.columns[1..].iter().map(|(name, kind)| format!("{name} {kind}")).collect();
    assert_eq!((content.undecodable_rows, &*columns.join(", ")), (2, "id long, name string"));
}

#[tokio::test(start_paused = true)]
async fn another_writer_pauses_the_table_and_a_resume_supersedes_its_version() {
    let rig = Rig::new(&[ENABLED, SHORT_HISTORY]).await;
    rig.write(&["a"]).await;
    let foreign = rig.until_rows(1).await.version + 1;
    let key = format!("{}/metadata/v{foreign}.metadata.json", rig.folder());
    rig.store.put_new(&key, vec!["{}".into()]).await.unwrap();
    let error = rig.until_paused().await;
    assert!(error.contains(&key) && error.contains("aquifer table resume"), "{error}");

    rig.write(&["b"]).await;
    rig.tables.resume("t").await.unwrap();
    assert!(rig.until_rows(2).await.version > foreign);
    rig.pass(30).await;
    assert_eq!(
        (rig.keys("/metadata/v").len(), rig.keys(".parquet").len()),
        (2, 2),
        "one version and the hint"
    );
    assert_eq!(rig.until(|_| true).await.warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_missing_file_is_named_and_a_drop_builds_the_table_again() {
    let rig = Rig::new(&[ENABLED]).await;
    rig.write(&["a", "b"]).await;
    rig.until_rows(2).await;
    let first = rig.folder();
    rig.keys(".avro").iter().for_each(|key| rig.warehouse.remove(key));
    let error = rig.until_paused().await;
    assert!(error.contains(".avro: it is missing"), "{error}");

    let kept = rig.keys(&first);
    rig.tables.drop_table("t", true).await.unwrap();
    rig.until_rows(2).await;
    let second = rig.folder();
    assert!(second != first && rig.keys(&first) == kept);

    rig.tables.drop_table("t", false).await.unwrap();
    rig.until_rows(2).await;
    assert!(rig.folder() != second && rig.keys(&second).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_gets_a_new_table_and_the_old_one_stays_until_it_is_dropped() {
    let rig = Rig::new(&[ENABLED]).await;
    rig.write(&["a", "b"]).await;
    rig.until_rows(2).await;
    let (old, id) = (rig.folder(), rig.metadata.image().topic_by_name("t").unwrap().id);
    rig.metadata.propose(DeleteTopic { id, now_ms: rig.now_ms() }).await.unwrap();
    rig.until(|status| status.state == TableState::Stopped).await;

    rig.create_topic(&[ENABLED]).await;
    rig.write(&["c"]).await;
    rig.until_rows(1).await;
    let names: Vec<_> = rig.tables.catalog().await.unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["t", &old]);
    rig.set("table.enable", "false").await;
    rig.tables.drop_table("t", false).await.unwrap();
    rig.pass(3).await;
    assert!(rig.tables.drop_table("t", false).await.is_err(), "a repeated drop must not find the old table");
    rig.tables.drop_table(&old, false).await.unwrap();
    rig.pass(3).await;
    assert_eq!((rig.keys("").len(), rig.tables.catalog().await.unwrap().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn retention_drops_whole_days_and_then_deletes_their_files() {
    let rig = Rig::new(&[ENABLED, SHORT_HISTORY]).await;
    rig.write_at(&[0, 1, 3, 4].map(|age| (rig.now_ms() - age * DAY_MS, "a"))).await;
    assert_eq!(rig.until_rows(4).await.files, 4);
    rig.set("table.retention.ms", &(2 * DAY_MS).to_string()).await;
    rig.until_rows(2).await;
    assert_eq!(rig.keys(".parquet").len(), 4, "the history still needs the files");
    rig.pass(30).await;
    assert_eq!(rig.keys(".parquet").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn scattered_and_missing_timestamps_cause_few_files() {
    let rig = Rig::new(&[ENABLED]).await;
    let scattered = (0..1_000).map(|age| (rig.now_ms() - age * DAY_MS, "a"));
    rig.write_at(&Vec::from_iter(scattered.chain([(-1, "b")]))).await;
    assert_eq!(rig.until_rows(1_001).await.files, 33);
}
