//! A share group of Java members, `kafka-share-groups.sh`, and the console share consumer.

use super::testbed::{CONFIGS, LIMIT, OFFSETS, Testbed, column, request};

const TOOL: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
const CONSOLE: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";
const SHARE_STATE: &str = "__share_group_state";
const DESCRIBE: &str = "--describe --group workers";
const STATE: &str = "--describe --group workers --state --verbose";
const RESET: &str = "--reset-offsets --group workers --topic jobs --to-earliest --execute";
const ZEROS: [&str; 6] = ["0"; 6];

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn a_share_group_delivers_every_record_and_none_after_its_acknowledgement() {
    let mut testbed = Testbed::start("share", &[]).await;
    testbed.tool(CONFIGS, "--alter --group workers --add-config share.auto.offset.reset=earliest").await.ok();
    let mut script = testbed.members("share_group.py", "jobs", "workers").await;
    let epoch = column(&testbed.until_column(TOOL, STATE, "#MEMBERS", &["4"]).await, "GROUP-EPOCH");
    for topics in ["jobs", SHARE_STATE, OFFSETS, "jobs|__.*"] {
        testbed.move_partitions(topics, &mut script).await;
    }
    for topic in [SHARE_STATE, "jobs"] {
        testbed.kill_leader(topic, &mut script).await;
    }
    let state = testbed.until_column(TOOL, STATE, "STATE", &["Stable"]).await;
    assert_eq!(column(&state, "GROUP-EPOCH"), epoch, "a move or a kill has caused a rebalance");

    testbed.assert_listed("workers", "Share", "share").await;
    assert_eq!(testbed.tool(TOOL, "--list").await.ok().trim(), "workers");
    let mut clients = column(&testbed.tool(TOOL, &format!("{DESCRIBE} --members")).await.ok(), "CLIENT-ID");
    clients.sort_unstable();
    assert_eq!(clients, ["java-1", "java-2", "java-3", "java-4"]);
    let refused = testbed.tool(TOOL, "--delete --group workers").await;
    assert!(format!("{}{}", refused.out, refused.err).contains("not EMPTY"), "{refused:?}");

    let records: usize = request(&mut script, "drain").await.parse().expect("a number");
    testbed.until_column(TOOL, DESCRIBE, "LAG", &ZEROS).await;
    request(&mut script, "enough").await;
    script.finish(LIMIT).await;
    reset_read_again_and_delete(&mut testbed, records).await;
    testbed.stop().await;
}

async fn reset_read_again_and_delete(testbed: &mut Testbed, records: usize) {
    testbed.until_column(TOOL, "--list --state", "STATE", &["Empty"]).await;
    testbed.tool(TOOL, RESET).await.ok();
    let offsets = testbed.tool(TOOL, DESCRIBE).await.ok();
    assert_eq!(column(&offsets, "START-OFFSET"), ZEROS, "{offsets}");

    let printed =
        testbed.tool(CONSOLE, &format!("--group workers --topic jobs --max-messages {records}")).await.ok();
    let mut values: Vec<usize> = printed.lines().map(|line| line.parse().expect("a number")).collect();
    values.sort_unstable();
    assert!(values.into_iter().eq(0..records), "the console consumer did not print each record once");
    testbed.until_column(TOOL, DESCRIBE, "LAG", &ZEROS).await;

    testbed.until_column(TOOL, "--list --state", "STATE", &["Empty"]).await;
    let deleted = testbed.tool(TOOL, "--delete-offsets --group workers --topic jobs").await.ok();
    assert!(deleted.contains("Successful"), "{deleted}");
    let offsets = testbed.tool(TOOL, DESCRIBE).await.ok();
    assert!(offsets.contains("has no offset information"), "{offsets}");
    let deleted = testbed.tool(TOOL, "--delete --group workers").await.ok();
    assert!(deleted.contains("was successful"), "{deleted}");
    assert_eq!(testbed.tool(TOOL, "--list").await.ok().trim(), "");
}
