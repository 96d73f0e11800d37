//! Links copy other clusters at the same offsets, and applications move over them. The scripts are in `tests/compat/links`.

use std::time::Duration;

use aquifer_compat::Script;
use aquifer_services::{Artifact, Hdfs};

const LIMIT: Duration = Duration::from_secs(900);

async fn run(script: &str, arguments: &[&str], needs: &[Artifact]) {
    assert!(needs.iter().all(|artifact| artifact.path().exists()));
    Script::start(&format!("../links/{script}"), arguments).await.finish(LIMIT).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn the_newest_kafka_is_copied_promoted_and_reverted() {
    run("history.py", &["4.4"], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka 2.8 and librdkafka"]
async fn kafka_with_zookeeper_and_old_formats_is_copied_promoted_and_reverted() {
    run("history.py", &["2.8"], &[Artifact::Kafka2]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka, Kafka Streams, Flink and librdkafka"]
async fn applications_move_there_and_back_while_brokers_are_killed() {
    run("move.py", &[], &[Artifact::Kafka, Artifact::Streams, Artifact::Flink]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn a_source_that_has_changed_its_past_stops_only_that_partition() {
    run("truncation.py", &[], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn a_replaced_leader_of_the_source_hides_no_records() {
    run("isolation.py", &["a_replaced_leader"], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn a_frozen_leader_of_the_source_does_not_stall_the_copy() {
    run("isolation.py", &["a_frozen_leader"], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn an_outdated_broker_of_the_source_hides_no_partition() {
    run("isolation.py", &["a_listed_broker_with_old_metadata"], &[Artifact::Kafka]).await;
}

#[tokio::test]
#[ignore = "needs HDFS, Apache Kafka, Kafka Streams, Kafka Connect and librdkafka"]
async fn streams_and_connect_migrate_in_two_waves() {
    let hdfs = Hdfs::start(3).await.expect("HDFS starts");
    let url = format!("hdfs://{}/aquifer/waves", hdfs.address());
    run("waves.py", &[&url], &[Artifact::Kafka, Artifact::Streams, Artifact::Applications]).await;
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn moved_clients_continue_when_the_source_is_lost() {
    run("failover.py", &["lost_source"], &[]).await;
}

#[tokio::test]
#[ignore = "needs Kafka Streams and librdkafka"]
async fn two_sites_switch_there_and_back() {
    run("switch.py", &["drill"], &[Artifact::Streams]).await;
}

mod standby {
    use super::{Artifact, run};

    #[tokio::test]
    #[ignore = "needs librdkafka"]
    async fn a_switch_checks_first_and_loses_nothing_under_load() {
        run("switch.py", &["mistakes", "leftovers", "under_load", "dead_host"], &[]).await;
    }

    #[tokio::test]
    #[ignore = "needs librdkafka"]
    async fn an_interrupted_switch_leaves_one_primary() {
        run("switch.py", &["interruptions"], &[]).await;
    }

    #[tokio::test]
    #[ignore = "needs librdkafka"]
    async fn a_standby_only_reads_until_it_replaces_its_primary() {
        run("failover.py", &["standby", "mishaps"], &[]).await;
    }

    #[tokio::test]
    #[ignore = "needs Apache Kafka and librdkafka"]
    async fn a_failover_under_load_equals_its_dry_run() {
        run("failover.py", &["under_load"], &[Artifact::Kafka]).await;
    }

    #[tokio::test]
    #[ignore = "needs librdkafka"]
    async fn a_standby_follows_the_users_of_its_primary() {
        run("users.py", &[], &[]).await;
    }
}

mod routine {
    use super::{Artifact, run};

    #[tokio::test]
    #[ignore = "needs Apache Kafka and librdkafka"]
    async fn forwarded_records_arrive_once_and_in_order() {
        run("forwarding.py", &[], &[Artifact::Kafka]).await;
    }

    #[tokio::test]
    #[ignore = "needs Apache Kafka, Kafka Streams and librdkafka"]
    async fn a_new_topic_does_not_split() {
        run("topics.py", &[], &[Artifact::Kafka, Artifact::Streams]).await;
    }

    #[tokio::test]
    #[ignore = "needs Apache Kafka, Kafka Streams and librdkafka"]
    async fn moved_clients_see_one_cluster_while_the_copy_lags() {
        run("lag.py", &[], &[Artifact::Kafka, Artifact::Streams]).await;
    }

    #[tokio::test]
    #[ignore = "needs Apache Kafka and librdkafka"]
    async fn the_source_governs_nothing_after_the_handover() {
        run("handover.py", &[], &[Artifact::Kafka]).await;
    }

    #[tokio::test]
    #[ignore = "needs Apache Kafka and librdkafka"]
    async fn a_promotion_checks_first_and_leaves_no_fence() {
        run("promotion.py", &[], &[Artifact::Kafka]).await;
    }
}

mod extended {
    use super::{Artifact, run};

    #[tokio::test]
    #[ignore = "needs Apache Kafka 3.9 and librdkafka"]
    async fn kafka_3_is_copied_promoted_and_reverted() {
        run("history.py", &["3.9"], &[Artifact::Kafka3]).await;
    }

    #[tokio::test]
    #[ignore = "needs librdkafka"]
    async fn another_aquifer_is_copied_promoted_and_reverted() {
        run("history.py", &["aquifer"], &[]).await;
    }
}
