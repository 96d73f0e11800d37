//! Erasure deadlines, directories, the audit of access, and revocation. The scripts are in `tests/compat/compliance`.

use std::time::Duration;

use aquifer_compat::Script;
use aquifer_services::Artifact;

const LIMIT: Duration = Duration::from_secs(600);

async fn run(script: &str, arguments: &[&str], needs: &[Artifact]) {
    assert!(needs.iter().all(|artifact| artifact.path().exists()));
    Script::start(&format!("../compliance/{script}"), arguments).await.finish(LIMIT).await;
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn removed_records_leave_every_file_before_their_deadline() {
    run("erasure.py", &["file"], &[]).await;
}

#[tokio::test]
#[ignore = "needs OpenLDAP, Kafka's Java tools and librdkafka"]
async fn the_groups_of_openldap_decide_also_on_open_connections() {
    run("directory.py", &["slapd"], &[Artifact::Kafka, Artifact::Slapd]).await;
}

#[tokio::test]
#[ignore = "needs OpenLDAP and librdkafka"]
async fn changes_in_the_directory_cause_neither_a_lockout_nor_lasting_access() {
    run("directory_changes.py", &[], &[Artifact::Slapd]).await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn the_audited_offsets_are_those_that_clients_wrote_and_received() {
    run("audit.py", &[], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs OpenSSL, Kafka's Java tools and librdkafka"]
async fn revoked_clients_and_nodes_lose_their_connections() {
    run("revocation.py", &[], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs OpenSSL and librdkafka"]
async fn the_groups_of_a_token_decide_and_a_new_key_works_immediately() {
    run("oauth.py", &[], &[]).await;
}

#[tokio::test]
#[ignore = "needs MinIO and librdkafka"]
async fn removed_records_leave_minio_before_their_deadline() {
    run("erasure.py", &["minio"], &[Artifact::Minio]).await;
}

mod extended {
    use super::{Artifact, run};

    #[tokio::test]
    #[ignore = "needs root, Samba, Kerberos, Kafka's Java tools and librdkafka"]
    async fn the_groups_of_active_directory_decide_for_passwords_and_kerberos() {
        run(
            "directory.py",
            &["samba"],
            &[Artifact::Kafka, Artifact::Kerberos, Artifact::Slapd, Artifact::Samba],
        )
        .await;
    }
}
