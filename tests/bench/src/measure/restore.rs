//! The restore of a topic, beside a replay of the same topic from the store.

use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{MEGA, Window, fetch};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Topic};
use crate::scenario::{Produce, Scenario};
use crate::station::{Settings, Station, settle};

const PARTITIONS: i32 = 12;
/// The replay must read the store, and the point must be kept across the restarts.
const OPTIONS: [&str; 3] =
    ["cache.disk.bytes=0", "store.journal.interval.ms=5000", "store.journal.keep.ms=3600000"];
const POINT_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Uses a new cluster, and restarts it before the replay and before the restore, so that neither finds records in memory.
pub(super) fn measure(
    like: &Station,
    scenario: &Scenario,
    bytes: u64,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let directory =
        TempDir::new_in(&settings.directory).map_err(BenchError::io("create a directory for a cluster"))?;
    let mut sizes = like.broker.sizes().clone();
    sizes.set.extend(OPTIONS.map(str::to_owned));
    let mut station = Station::start(like.system, scenario.layout, like.runtime(), directory.path(), &sizes)?;
    let topic = station.topic(scenario.name, PARTITIONS)?;
    Producers::open(&topic, &Produce::FLAT_OUT)?.fill(bytes)?;
    let point = complete_point(&station)?;

    restart(&mut station, settings)?;
    let replay = fetch(&station, &topic, 1)?;
    restart(&mut station, settings)?;
    let copy = Topic { name: format!("{}-restored", topic.name), ..topic.clone() };
    let window = Window::open(station.meters())?;
    station.broker.command(&format!("topic restore {} --point {point} --as {}", topic.name, copy.name))?;
    let seconds = window.begun.elapsed().as_secs_f64();
    let figures = window.close(bytes as f64)?.with(Metric::Throughput, bytes as f64 / MEGA / seconds);

    let (restored, replayed) = (fetch(&station, &copy, 1)?.get(Metric::Counted), replay.get(Metric::Counted));
    match (replay.get(Metric::Throughput), restored) {
        (Some(rate), Some(records)) if restored == replayed => {
            Ok(figures.with(Metric::FetchThroughput, rate).with(Metric::Counted, records))
        }
        _ => Err(BenchError::Wrong(format!("the copy has {restored:?} of {replayed:?} records"))),
    }
}

/// Waits for a point that has begun after this call. The first new one may have begun before.
fn complete_point(station: &Station) -> Result<u64, BenchError> {
    let (begun, mut points) = (Instant::now(), Vec::new());
    while begun.elapsed() < POINT_LIMIT {
        let status: Value = serde_json::from_str(&station.broker.command("store status --json")?)
            .map_err(|error| BenchError::Wrong(format!("the status of the store is not JSON: {error}")))?;
        points.push(status["restore_point"]["id"].as_u64());
        points.dedup();
        if let [_, _, Some(point)] = points[..] {
            return Ok(point);
        }
        station.pause(POLL_INTERVAL);
    }
    Err(BenchError::Wrong(format!("the cluster wrote no restore point in {POINT_LIMIT:?}")))
}

fn restart(station: &mut Station, settings: &Settings) -> Result<(), BenchError> {
    station.broker.stop()?;
    station.broker.start_again()?;
    station.until_whole(None)?;
    settle(std::slice::from_ref(station), settings.calm_limit).map(drop)
}
