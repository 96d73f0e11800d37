//! Share groups and consumer groups (KIP-848).

use std::process::Stdio;

use aquifer_services::Kafka;

use super::perf_test::JVM;
use super::{GIGA, MEGA};
use crate::BenchError;
use crate::broker::MIN_HEARTBEAT_INTERVAL_MS;
use crate::figures::{Figures, Metric};
use crate::load::{Members, Producers, Topic, configure_group};
use crate::scenario::Produce;
use crate::station::{Settings, Station, settle};

const SHARE_TOOL: &str = "org.apache.kafka.tools.ShareConsumerPerformance";
/// The tool applies this limit to its whole run.
const SHARE_TOOL_LIMIT_MS: &str = "300000";
/// Another group first reads this fraction of the records, which creates the internal topics and warms up a JVM.
const WARM_UP_DIVISOR: u64 = 4;
const PARTITIONS_PER_MEMBER: usize = 2;

/// Kafka's share-consumer-perf-test reads and acknowledges a topic that was filled before.
pub(super) fn share(
    station: &mut Station,
    name: &str,
    consumers: usize,
    partitions: i32,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, partitions)?;
    let produce = Produce { partitions, ..Produce::FLAT_OUT };
    Producers::open(&topic, &produce)?.fill(settings.fill_bytes)?;
    let records = topic.records()?;
    let [warm_up, group] = ["warm-up", "measured"].map(|purpose| format!("{}-{purpose}", topic.name));
    // The tool's time includes the join, which takes two heartbeats and an assignment.
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("share.heartbeat.interval.ms", MIN_HEARTBEAT_INTERVAL_MS),
        ("share.assignment.interval.ms", "0"),
    ];
    for group in [&warm_up, &group] {
        station.runtime().block_on(configure_group(&topic.address, group, &configs))?;
    }
    run_share_tool(&topic, &warm_up, consumers, records / WARM_UP_DIVISOR)?;
    settle(std::slice::from_ref(station), settings.calm_limit)?;

    let meter = station.meter();
    meter.forget_peak();
    let cpu_before = meter.cpu_seconds()?;
    let (delivered, rate) = run_share_tool(&topic, &group, consumers, records)?;
    let cpu = meter.cpu_seconds()? - cpu_before;
    if delivered != records {
        return Err(BenchError::Wrong(format!(
            "{delivered} records were delivered, {} has {records}",
            topic.name
        )));
    }
    let record_bytes = produce.record_bytes as f64;
    let figures = Figures::default()
        .with(Metric::Throughput, rate * record_bytes / MEGA)
        .with(Metric::Records, rate)
        .with(Metric::BrokerCpu, cpu / (records as f64 * record_bytes / GIGA))
        .with(Metric::PeakMemory, meter.peak_bytes()? / MEGA)
        .with(Metric::Counted, records as f64);
    topic.delete(station.runtime())?;
    Ok(figures)
}

/// Returns the number of records that the tool has received, and their rate per second.
fn run_share_tool(
    topic: &Topic,
    group: &str,
    consumers: usize,
    records: u64,
) -> Result<(u64, f64), BenchError> {
    let mut command = Kafka::tool(&JVM, SHARE_TOOL);
    command.args(["--bootstrap-server", &topic.address.bootstrap, "--topic", &topic.name, "--group", group]);
    command.args(["--threads", &consumers.to_string(), "--num-records", &records.to_string()]);
    command.args(["--timeout", SHARE_TOOL_LIMIT_MS]);
    let output = command.stdin(Stdio::null()).output().map_err(BenchError::io("start java"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    printed.lines().find_map(summary).ok_or_else(|| {
        let errors = String::from_utf8_lossy(&output.stderr);
        BenchError::Wrong(format!("share-consumer-perf-test printed no summary:\n{printed}\n{errors}"))
    })
}

fn summary(line: &str) -> Option<(u64, f64)> {
    let [_, _, _, _, _, records, milliseconds] = line.split(", ").collect::<Vec<_>>()[..] else {
        return None;
    };
    let records: u64 = records.parse().ok()?;
    Some((records, records as f64 * 1e3 / milliseconds.parse::<f64>().ok()?))
}

/// The time from the concurrent join of all members until each of them has its partitions.
pub(super) fn join(
    station: &mut Station,
    name: &str,
    members: usize,
    heartbeat_interval_ms: i32,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, (members * PARTITIONS_PER_MEMBER) as i32)?;
    // Kafka still creates the partitions' files when it already names their leader.
    topic.watermarks()?;
    let meter = station.meter();
    let round = async |purpose: &str| {
        let group = format!("{}-{purpose}", topic.name);
        let configs = [("consumer.heartbeat.interval.ms", &*heartbeat_interval_ms.to_string())];
        configure_group(&topic.address, &group, &configs).await?;
        let mut members = Members::connect(&topic, &group, members, heartbeat_interval_ms).await?;
        let cpu_before = meter.cpu_seconds()?;
        let took = members.settle().await?;
        let cpu = meter.cpu_seconds()? - cpu_before;
        members.leave().await?;
        Ok::<_, BenchError>(
            Figures::default().with(Metric::Took, took.as_secs_f64()).with(Metric::BrokerCpuSeconds, cpu),
        )
    };
    // The first round creates the offsets topic and warms up a JVM.
    station.runtime().block_on(round("warm-up"))?;
    settle(std::slice::from_ref(station), settings.calm_limit)?;
    let figures = station.runtime().block_on(round("measured"))?;
    topic.delete(station.runtime())?;
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_tools_summary_is_understood() {
        let line =
            "2026-01-05 10:00:00:000, 2026-01-05 10:00:02:500, 48.8281, 19.5313, 20000.0000, 50000, 2500";
        assert_eq!(summary(line), Some((50_000, 20_000.0)));
        let heading = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";
        assert_eq!(summary(heading), None);
    }
}
