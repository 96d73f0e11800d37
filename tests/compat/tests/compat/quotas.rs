//! Setting quotas, and their effect on clients.

use aquifer_compat::{JavaTools, LIMIT, Node, run_script};

const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";

/// Only a second's worth can be saved up, so that the test is short.
const WINDOWS: [(&str, &str); 2] = [("quota.window.num", "1"), ("controller.quota.window.num", "1")];

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn clients_keep_to_the_quotas_that_kafkas_tool_sets() {
    let mut tools = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &WINDOWS).await;
    let bootstrap = node.bootstrap();
    let mut configs = async |arguments: &str| {
        let arguments = ["--bootstrap-server", &bootstrap].into_iter().chain(arguments.split(' '));
        tools.run(CONFIGS, &arguments.collect::<Vec<_>>()).await
    };
    let rates = "producer_byte_rate=500000,consumer_byte_rate=500000";
    configs(&format!("--alter --add-config {rates} --entity-type clients --entity-name app")).await.ok();
    configs("--alter --add-config request_percentage=90.5 --entity-type users --entity-default").await.ok();
    configs("--alter --add-config connection_creation_rate=500 --entity-type ips --entity-name 127.0.0.1")
        .await
        .ok();
    for (asked, expected) in [
        (
            "--entity-type clients",
            "Quota configs for client-id 'app' are consumer_byte_rate=500000.0, producer_byte_rate=500000.0",
        ),
        (
            "--entity-type users --entity-default",
            "Quota configs for the default user-principal are request_percentage=90.5",
        ),
        ("--entity-type ips", "Quota configs for ip '127.0.0.1' are connection_creation_rate=500.0"),
    ] {
        let said = configs(&format!("--describe {asked}")).await.ok();
        assert!(said.contains(expected), "{asked}: {said}");
    }
    let said = configs("--alter --add-config producer_byte_rate=0 --entity-type clients --entity-name app")
        .await
        .failed();
    assert!(said.contains("must be greater than 0"), "{said}");

    let arguments = [&*bootstrap, "app", "3000000", "500000", "3"];
    let said = run_script("quotas.py", &arguments, "done", LIMIT).await;
    assert_eq!(said, ["done"]);

    configs("--alter --add-config controller_mutation_rate=0.1 --entity-type users --entity-default")
        .await
        .ok();
    let mut create = async |topic: &str| {
        let arguments =
            ["--bootstrap-server", &bootstrap, "--create", "--partitions", "10", "--topic", topic];
        tools.run(TOPICS, &arguments).await
    };
    create("a").await.ok();
    let said = create("b").await.failed();
    assert!(said.contains("quota has been exceeded"), "{said}");
    node.stop().await;
}
