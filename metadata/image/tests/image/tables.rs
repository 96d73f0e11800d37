//! The commits of tables, and their pause after a restore.

use aquifer_image::*;
use uuid::Uuid;

use crate::fixture::*;
use crate::restore::restored;

const TABLE: Uuid = Uuid::from_u128(7);

fn change(cluster: &Cluster, step: TableStep) -> ChangeTable {
    ChangeTable { topic: cluster.topic("lake"), table: TABLE, step }
}

fn create() -> TableStep {
    TableStep::Create { warehouse: "s3://warehouse".to_owned(), folder: "lake-00000007".to_owned() }
}

fn version(number: u64) -> TableVersion {
    TableVersion { number, file: Uuid::from_u128(number.into()) }
}

fn commit(previous: Option<u64>, next: u64, resumes: bool) -> TableStep {
    TableStep::Commit { previous: previous.map(version), next: version(next), resumes }
}

fn topic_with_table() -> CreateTopic {
    let configs = vec![(TABLE_ENABLE_CONFIG.to_owned(), "true".to_owned())];
    CreateTopic { configs, ..create_topic("lake", &[NODE]) }
}

fn with_table() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.ok(topic_with_table());
    cluster.ok(change(&cluster, create()));
    cluster.ok(change(&cluster, commit(None, 1, false)));
    cluster
}

#[test]
fn only_the_commit_that_names_the_current_version_succeeds() {
    let mut cluster = with_table();
    cluster.ok(change(&cluster, commit(Some(1), 2, false)));
    let rival = TableVersion { file: Uuid::nil(), ..version(2) };
    let after_rival = TableStep::Commit { previous: Some(rival), next: version(3), resumes: false };
    for step in [
        commit(Some(1), 2, false),
        commit(Some(1), 3, false),
        commit(Some(2), 2, false),
        after_rival,
        create(),
    ] {
        cluster.refused(change(&cluster, step));
    }
    cluster.refused(ChangeTable { table: Uuid::nil(), ..change(&cluster, commit(Some(2), 3, false)) });
    cluster.ok(change(&cluster, TableStep::Drop));
    cluster.refused(change(&cluster, commit(Some(2), 3, false)));
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
}

#[test]
fn a_restored_cluster_neither_writes_nor_deletes_a_table_until_it_is_resumed() {
    let image = with_table().image;
    let mut cluster = Cluster { image: restored(&image, &image, &[1]) };
    for step in [commit(Some(1), 2, false), commit(Some(1), 2, true), TableStep::Drop] {
        cluster.refused(change(&cluster, step));
    }
    cluster.ok(change(&cluster, TableStep::Resume));
    cluster.refused(change(&cluster, commit(Some(1), 2, false)));
    cluster.ok(change(&cluster, commit(Some(1), 9, true)));
    cluster.ok(change(&cluster, commit(Some(9), 10, false)));
}

#[test]
fn a_table_needs_its_feature_level_and_its_config() {
    let refusal = Cluster::at_level(Level(12)).refused(topic_with_table());
    assert!(matches!(refusal, Rejection::LevelTooLow { .. }), "{refusal}");
    let mut cluster = Cluster::new();
    cluster.refused(ChangeTable { topic: cluster.topic("t"), table: TABLE, step: create() });
}
