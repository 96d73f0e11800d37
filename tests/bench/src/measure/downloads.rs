//! The downloads from the store for records that are written, merged and replayed once.

use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;

use super::{DOWNLOADED, MEGA, fetch};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::Producers;
use crate::scenario::{Produce, Scenario};
use crate::station::{Settings, Station};

const BYTES: u64 = 512_000_000;
/// Many partitions give each upload many small ranges, which makes it eligible for a merge.
const PARTITIONS: i32 = 300;
/// Each of three brokers has five full uploads, which by default would wait for `store.merge.age.ms`.
const EARLY_MERGE: &str = "store.merge.min.uploads=4";
const MERGED: &str = "aquifer_merge_written_bytes_total";
const MERGE_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Uses a new cluster, whose counters include no work for other topics.
pub(super) fn measure(
    like: &Station,
    scenario: &Scenario,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let directory =
        TempDir::new_in(&settings.directory).map_err(BenchError::io("create a directory for a cluster"))?;
    let mut sizes = like.broker.sizes().clone();
    sizes.set.push(EARLY_MERGE.to_owned());
    let mut station = Station::start(like.system, scenario.layout, like.runtime(), directory.path(), &sizes)?;
    let topic = station.topic(scenario.name, PARTITIONS)?;
    Producers::open(&topic, &Produce::FLAT_OUT)?.fill(BYTES)?;
    until_merged(&station)?;
    station.until_cache_is_written();
    fetch(&station, &topic, 1)?;
    let megabytes = |name| {
        let bytes = station.broker.metric(name).map(|bytes| bytes as f64 / MEGA);
        bytes.ok_or_else(|| BenchError::Wrong(format!("a broker does not report {name}")))
    };
    Ok(Figures::default()
        .with(Metric::Merged, megabytes(MERGED)?)
        .with(Metric::Downloaded, megabytes(DOWNLOADED)?))
}

/// Waits until each broker has merged more than half of its share of the records.
fn until_merged(station: &Station) -> Result<(), BenchError> {
    let begun = Instant::now();
    loop {
        let merged = station.broker.metric_by_broker(MERGED).unwrap_or_default();
        if merged.iter().min().is_some_and(|least| least * merged.len() as u64 > BYTES / 2) {
            return Ok(());
        }
        if begun.elapsed() > MERGE_LIMIT {
            return Err(BenchError::Wrong(format!(
                "the brokers merged only {merged:?} bytes in {MERGE_LIMIT:?}"
            )));
        }
        station.pause(POLL_INTERVAL);
    }
}
