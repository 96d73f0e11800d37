//! Query engines read the tables of topics. The scripts are in `tests/compat/tables`.

use std::time::Duration;

use aquifer_compat::Script;
use aquifer_services::{Artifact, Hdfs};

const LIMIT: Duration = Duration::from_secs(600);

async fn run(script: &str, arguments: &[&str], needs: &[Artifact]) {
    assert!(needs.iter().all(|artifact| artifact.path().exists()));
    let script = format!("../tables/{script}");
    Script::start_with(Artifact::Pyiceberg, &script, arguments).await.finish(LIMIT).await;
}

#[tokio::test]
#[ignore = "needs PyIceberg"]
async fn a_table_in_a_directory_has_each_record_once_after_kills_and_a_restore() {
    run("once.py", &["file"], &[]).await;
}

#[tokio::test]
#[ignore = "needs MinIO and PyIceberg"]
async fn a_table_on_minio_has_each_record_once_after_kills_and_an_outage() {
    run("once.py", &["minio"], &[Artifact::Minio]).await;
}

#[tokio::test]
#[ignore = "needs PyIceberg"]
async fn json_avro_and_protobuf_values_become_columns() {
    run("schemas.py", &[], &[]).await;
}

#[tokio::test]
#[ignore = "needs PyIceberg"]
async fn the_users_and_acls_of_the_brokers_apply_to_tables() {
    run("access.py", &[], &[]).await;
}

#[tokio::test]
#[ignore = "needs HDFS and Spark"]
async fn spark_reads_a_table_on_hdfs() {
    let hdfs = Hdfs::start(3).await.expect("HDFS starts");
    run("spark.py", &[&format!("hdfs://{}/warehouse/topics", hdfs.address())], &[Artifact::Spark]).await;
}
