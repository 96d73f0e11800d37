//! When the clock jumps by hours in either direction, no record is deleted early and no member is evicted
//! from its group.

use std::time::Duration;

use aquifer_faults::{FalseClock, Kept, Load, Scale, measured, settled};
use aquifer_harness::{ClusterBuilder, Node, Script};
use tokio::time::sleep;

const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime and librdkafka"]
async fn a_clock_that_jumps_deletes_nothing_early_and_ends_no_session() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = [
        ("store.offload.interval.ms", "200"),
        ("store.delete.delay.ms", "60000"),
        ("log.retention.check.interval.ms", "200"),
        ("offsets.retention.check.interval.ms", "200"),
        ("wal.retain.after.offload.ms", "500"),
        // Records are stamped by the node, so that its clock counts.
        ("log.message.timestamp.type", "LogAppendTime"),
    ];
    let mut node = Node::prepare(dir.path(), &settings);
    let clock = FalseClock::under(&mut node);
    node.start_again().await;
    let bootstrap = node.bootstrap();
    // Forty hours are kept, and no two records are stamped further apart.
    let kept = ["burst=20", "config.retention.ms=144000000"];
    let mut kept = Load::start(dir.path(), &bootstrap, "kept", &kept).await;
    let mut member = Script::start("member.py", &[&bootstrap, "kept", "steady"]).await;
    member.expect("assigned", LIMIT).await;
    kept.run(300).await;
    let lasts = Scale::chosen().seconds(2, 20);
    for hours in [6, -6, 3, 0, -24, 5, 0] {
        clock.set(hours);
        sleep(lasts).await;
        kept.run(100).await;
    }
    member.tell("stop").await;
    let steady = member.expect("steady", LIMIT).await;
    kept.stop().await;
    settled(&node, LIMIT).await;
    node.kill();
    clock.set(-12);
    node.start_again().await;
    let history = kept.check(dir.path(), Kept::All).await;
    node.stop().await;
    measured(&format!(
        "clock: jumps by up to 30 h back and forth; {} records acknowledged and there, {steady}",
        history.acknowledged()
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn one_wrong_clock_in_a_cluster_is_reported_and_shortens_no_grace_period() {
    const MONTH_HOURS: i64 = 720;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", dir.path().join("store").display());
    let settings = [("store.url", &*url), ("broker.session.timeout.ms", "6000")];
    let mut cluster = ClusterBuilder::with_product_defaults(dir.path())
        .settings(&settings)
        .settings(&[("wal.size", "64MiB"), ("wal.mirror.size", "64MiB")])
        .nodes(&[1, 2, 3])
        .build();
    // The first broker purges deleted topics.
    let clock = FalseClock::under(cluster.node_mut(1));
    clock.set(-MONTH_HOURS);
    cluster.start_all().await;
    cluster.until_condition("clock-skew", Some(1)).await;
    cluster.client("topic create mistake").await;
    cluster.client("topic delete mistake").await;
    clock.set(MONTH_HOURS);
    // Longer than the interval between two purges.
    sleep(Duration::from_secs(12)).await;
    cluster.run(2, "topic undelete mistake").await.success();
    clock.set(0);
    cluster.until_healthy().await;
}
