//! A consumer group of Java and librdkafka members, which a classic member joins and leaves.

use aquifer_compat::Script;

use super::testbed::{LIMIT, OFFSETS, Testbed, column, request};

const TOOL: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const STATE: &str = "--describe --group workers --state --verbose";

/// The group's epoch once it is stable, and the number of ownership changes that the members have seen.
async fn history(testbed: &mut Testbed, script: &mut Script) -> (Vec<String>, String) {
    let epoch = column(&testbed.until_column(TOOL, STATE, "STATE", &["Stable"]).await, "GROUP-EPOCH");
    assert_eq!(epoch.len(), 1);
    (epoch, request(script, "rebalances").await)
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn a_mixed_consumer_group_processes_every_record_and_does_not_rebalance_for_moves_or_kills() {
    let mut testbed = Testbed::start("consumer", &[]).await;
    let mut script = testbed.members("consumer_group.py", "events", "workers").await;
    let before = history(&mut testbed, &mut script).await;
    testbed.move_partitions("events", &mut script).await;
    testbed.move_partitions(OFFSETS, &mut script).await;
    testbed.assert_listed("workers", "Consumer", "consumer").await;
    assert_eq!(history(&mut testbed, &mut script).await, before, "a move has caused a rebalance");

    request(&mut script, "join").await;
    let before = history(&mut testbed, &mut script).await;
    testbed.move_partitions(OFFSETS, &mut script).await;
    testbed.kill_leader(OFFSETS, &mut script).await;
    let members = testbed.tool(TOOL, "--describe --group workers --members --verbose").await.ok();
    let mut protocols: Vec<_> = column(&members, "CLIENT-ID")
        .into_iter()
        .zip(column(&members, "UPGRADED"))
        .map(|(client, upgraded)| format!("{client} {upgraded}"))
        .collect();
    protocols.sort_unstable();
    assert_eq!(protocols, ["classic false", "java-1 true", "java-2 true", "librdkafka true"], "{members}");
    assert_eq!(history(&mut testbed, &mut script).await, before, "a new coordinator has caused a rebalance");

    request(&mut script, "leave").await;
    testbed.kill_leader("events", &mut script).await;
    request(&mut script, "enough").await;
    script.finish(LIMIT).await;
    testbed.until_column(TOOL, "--list --state", "STATE", &["Empty"]).await;
    testbed.until_column(TOOL, "--describe --group workers", "LAG", &["0"; 6]).await;
    testbed.stop().await;
}
