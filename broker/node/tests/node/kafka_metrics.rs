//! The metrics that existing alerts for Kafka query.

use std::fs;
use std::process::Command;

use crate::fixture::{Process, Quickstart, aquifer, get, output, until};

fn client(cluster: &Quickstart, line: &str) -> Command {
    aquifer(&format!("{line} --bootstrap-server {}", cluster.kafka(1)))
}

/// Waits until node 1 reports these numbers of partitions under and at the minimum ISR.
async fn until_minimum_isr(cluster: &Quickstart, under: usize, at: usize) {
    cluster
        .until_metric(&[1], &format!("kafka_server_replicamanager_underminisrpartitioncount {under}"))
        .await;
    cluster.until_metric(&[1], &format!("kafka_server_replicamanager_atminisrpartitioncount {at}")).await;
}

/// Waits until a series of node 1 is above 0.
async fn until_counted(cluster: &Quickstart, series: &str) {
    until(series, async || {
        let page = get(&cluster.http(1), "/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
        (value != "0").then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_minimum_isr_gauges_and_the_error_counters_follow_the_rejection_of_writes() {
    let mut cluster = Quickstart::new(3).await;
    cluster.start("--set metrics.exporter.names=jmx_exporter --set metrics.max.series=1").await;
    output(&mut client(&cluster, "topic create lax -p 1 -r 3 -c max.message.bytes=500"));
    output(&mut client(&cluster, "topic create strict -p 1 -r 3 -c min.insync.replicas=3"));
    output(&mut client(&cluster, "partition move lax strict --to 1,2,3 --execute"));
    output(&mut client(&cluster, "partition elect lax strict"));
    cluster.until_metric(&[1], "kafka_server_replicamanager_leadercount 2").await;
    until_minimum_isr(&cluster, 0, 1).await;

    let input = cluster.dir().join("input");
    fs::write(&input, "x".repeat(1_000)).expect("written");
    let oversized = client(&cluster, "produce lax").arg(&input).output().expect("it runs");
    assert!(String::from_utf8_lossy(&oversized.stderr).contains("MESSAGE_TOO_LARGE"), "{oversized:?}");
    fs::write(&input, "record\n").expect("written");
    output(client(&cluster, "produce lax").arg(&input));
    output(&mut client(&cluster, "consume lax --from-beginning --until-end"));
    until_counted(&cluster, r#"kafka_server_brokertopicmetrics_totalproducerequests_total{topic="lax"}"#)
        .await;
    until_counted(&cluster, r#"kafka_server_brokertopicmetrics_totalfetchrequests_total{topic="lax"}"#).await;
    until_counted(&cluster, r#"kafka_network_requestmetrics_errors_total{error="NONE",request="Fetch"}"#)
        .await;
    cluster.until_metric(&[1], "kafka_server_brokertopicmetrics_failedproducerequests_total 0").await;

    // `strict` lacks a copy for min.insync.replicas, and `lax` has just enough for wal.min.copies.
    cluster.kill(3);
    until_minimum_isr(&cluster, 1, 1).await;
    // The only series within `metrics.max.series` is that of the affected partition.
    cluster
        .until_metric(&[1], r#"kafka_cluster_partition_underminisr{partition="0",topic="strict"} 1"#)
        .await;
    let _rejected = Process::spawn(client(&cluster, "produce strict").arg(&input));
    until_counted(&cluster, "kafka_server_brokertopicmetrics_failedproducerequests_total").await;
    let errors =
        r#"kafka_network_requestmetrics_errors_total{error="NOT_ENOUGH_REPLICAS",request="Produce"}"#;
    until_counted(&cluster, errors).await;

    cluster.kill(2);
    until_minimum_isr(&cluster, 2, 0).await;
    cluster.until_metric(&[1], "kafka_controller_kafkacontroller_activecontrollercount 0").await;
    let page = get(&cluster.http(1), "/metrics/kafka_exporter").expect("a response");
    assert!(
        page.starts_with("HTTP/1.1 503"),
        "without a quorum, its partitions may have other leaders: {page}"
    );
    // Without a quorum, a regular shutdown would wait for its time limit.
    cluster.kill(1);
}
