//! The administration commands that replace Kafka's Java tools have the same effect on Aquifer and on Apache Kafka.

mod cli;
mod cluster;
mod features;
mod load;
mod names_and_units;
mod partitions;
mod records;
mod tokens;
mod transactions;

use aquifer_compat::{Node, Target};

use cli::Cli;

const SETTINGS: [(&str, &str); 3] = [
    // Otherwise no transaction can be made to hang.
    ("transaction.partition.verification.enable", "false"),
    ("transaction.state.log.num.partitions", "2"),
    ("share.coordinator.state.topic.num.partitions", "2"),
];

async fn all_commands(target: Target) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(target, dir.path(), &SETTINGS).await;
    let cli = Cli::new(&node.bootstrap());
    records::offsets_sizes_and_deletion(&cli).await;
    records::share_group(&cli).await;
    names_and_units::units(&cli).await;
    names_and_units::suggestions(&cli).await;
    names_and_units::loggers(&cli).await;
    partitions::on_one_broker(&cli).await;
    transactions::hanging(&cli, &node.bootstrap()).await;
    transactions::open(&cli, &node.bootstrap()).await;
    load::throughput(&cli).await;
    features::levels(&cli).await;
    if matches!(target, Target::Aquifer) {
        features::suggested_upgrade(&cli, dir.path()).await;
    }
    tokens::life_cycle(target, &mut node).await;
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn commands_work_with_aquifer() {
    all_commands(Target::chosen()).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka and librdkafka"]
async fn commands_work_with_kafka() {
    all_commands(Target::Kafka).await;
}
