//! The Apache Kafka cluster with which the benchmarks compare Aquifer.

use aquifer_services::{Kafka, KafkaConfig, known_brokers};

#[tokio::test]
#[ignore = "needs Kafka"]
async fn kafka_starts_as_a_cluster() {
    let roles = ["controller", "broker", "broker"];
    let mut nodes = Kafka::start_cluster(&KafkaConfig::default(), &roles).await.expect("Kafka starts");
    assert_eq!(nodes.iter().map(Kafka::is_broker).collect::<Vec<_>>(), [false, true, true]);
    assert_eq!(known_brokers(nodes[1].port()).await.expect("the broker responds"), 2);
    assert!(nodes[0].quorum_state().expect("the state is stored").contains("\"leaderId\":1"));
    nodes[2].kill();
    assert!(!nodes[2].runs());
    nodes[2].start_again().await.expect("the broker starts again");
    assert!(nodes[2].stop().await, "the broker stops gracefully");
}
