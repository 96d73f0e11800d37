//! A Kafka Streams application with `group.protocol=streams` and exactly-once processing, and `kafka-streams-groups.sh`.

use aquifer_compat::{Application, Script};

use super::testbed::{LIMIT, OFFSETS, Testbed, column, request};

const TOOL: &str = "org.apache.kafka.tools.streams.StreamsGroupCommand";
const DESCRIBE: &str = "--describe --group word-count";
const STATE: &str = "--describe --group word-count --state --verbose";
const TRANSACTIONS: &str = "__transaction_state";
/// The threads of a killed application are removed soon.
const OPTIONS: [&str; 2] =
    ["group.streams.min.session.timeout.ms=10000", "group.streams.session.timeout.ms=10000"];
/// The test ends the script before it has written this many words.
const WORDS: &str = "1000000000";

#[tokio::test]
#[ignore = "needs Kafka Streams, Kafka's Java tools and librdkafka"]
async fn a_streams_group_counts_each_word_exactly_once() {
    let mut testbed = Testbed::start("streams", &OPTIONS).await;
    let mut script = Script::start("word_counts.py", &[&testbed.bootstrap, WORDS]).await;
    script.expect("ready", LIMIT).await;
    let arguments = [&testbed.bootstrap, "group.protocol=streams", "num.stream.threads=2"];
    let mut application = Application::start(testbed.dir.path(), "WordCount.java", &arguments);
    request(&mut script, "more").await;
    testbed.until_column(TOOL, STATE, "#MEMBERS", &["2"]).await;
    let epoch = column(&testbed.until_column(TOOL, STATE, "STATE", &["Stable"]).await, "GROUP-EPOCH");
    for topics in ["lines|counts|word-count-.*", "__.*"] {
        testbed.move_partitions(topics, &mut script).await;
    }
    let state = testbed.until_column(TOOL, STATE, "STATE", &["Stable"]).await;
    assert_eq!(column(&state, "GROUP-EPOCH"), epoch, "a move has caused a rebalance");

    testbed.kill_leader(OFFSETS, &mut script).await;
    application.replace();
    testbed.kill_leader(TRANSACTIONS, &mut script).await;
    script.tell("enough").await;
    script.expect("done", LIMIT).await;
    script.finish(LIMIT).await;

    testbed.assert_listed("word-count", "Streams", "streams").await;
    assert_eq!(testbed.tool(TOOL, "--list").await.ok().trim(), "word-count");
    testbed.until_column(TOOL, STATE, "#MEMBERS", &["2"]).await;
    testbed.until_column(TOOL, STATE, "STATE", &["Stable"]).await;
    let members = testbed.tool(TOOL, &format!("{DESCRIBE} --members")).await.ok();
    assert_eq!(column(&members, "ASSIGNMENTS"), ["ACTIVE:"; 2], "{members}");
    // Three partitions each of the source topic and the repartition topic.
    let offsets = testbed.tool(TOOL, DESCRIBE).await.ok();
    assert_eq!(column(&offsets, "OFFSET-LAG").len(), 6, "{offsets}");
    drop(application);
    testbed.stop().await;
}
