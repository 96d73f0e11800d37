//! Links copy other clusters at the same offsets, and applications move over them. The scripts are in `tests/compat/links`.

use std::time::Duration;

use aquifer_compat::Script;
use aquifer_services::{Artifact, or_skip};

const LIMIT: Duration = Duration::from_secs(900);

async fn run(script: &str, arguments: &[&str], needs: &[Artifact]) {
    if needs.iter().all(|artifact| or_skip(artifact.find()).is_some())
        && let Some(script) = Script::start(&format!("../links/{script}"), arguments).await
    {
        script.finish(LIMIT).await;
    }
}

#[tokio::test]
async fn the_newest_kafka_is_copied_promoted_and_reverted() {
    run("history.py", &["4.4"], &[Artifact::Kafka]).await;
}

#[tokio::test]
async fn kafka_with_zookeeper_and_old_formats_is_copied_promoted_and_reverted() {
    run("history.py", &["2.8"], &[Artifact::Kafka2]).await;
}

mod extended {
    use super::{Artifact, run};

    #[tokio::test]
    async fn kafka_3_is_copied_promoted_and_reverted() {
        run("history.py", &["3.9"], &[Artifact::Kafka3]).await;
    }

    #[tokio::test]
    async fn another_aquifer_is_copied_promoted_and_reverted() {
        run("history.py", &["aquifer"], &[]).await;
    }

    #[tokio::test]
    async fn a_source_that_has_changed_its_past_stops_only_that_partition() {
        run("truncation.py", &[], &[Artifact::Kafka]).await;
    }

    #[tokio::test]
    async fn applications_move_there_and_back_while_brokers_are_killed() {
        run("move.py", &[], &[Artifact::Kafka, Artifact::Streams, Artifact::Flink]).await;
    }
}
