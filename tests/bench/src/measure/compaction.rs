use std::time::Duration;

use tokio::time::Instant;

use super::{count_again, load};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Progress, Topic};
use crate::scenario::Produce;
use crate::station::{Settings, Station, settle};

/// The size of the compacted topic, as a multiple of the fill size.
const TIMES_FILL: u64 = 2;
/// Small segments leave few of the newest records uncompacted.
const SEGMENT: (&str, &str) = ("segment.bytes", "16777216");
/// Kafka must keep a replaced segment while a consumer still reads it.
const KEEP_REPLACED: (&str, &str) = ("file.delete.delay.ms", "10000");
const COMPACT: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")];
/// Brokers look for work once a second here.
const BEGUN_AFTER: Duration = Duration::from_secs(2);
/// Time limit for compaction to remove the first record.
const LIMIT: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A load beside the compaction of a topic of which every second record is obsolete.
pub(super) fn measure(
    station: &mut Station,
    name: &str,
    produce: &Produce,
    settings: &Settings,
    notes: &mut Vec<String>,
) -> Result<Figures, BenchError> {
    let old = station.topic("compacted", 1)?;
    old.configure(station.runtime(), &[SEGMENT])?;
    let keyed = Produce { keyed: true, ..Produce::FLAT_OUT };
    Producers::open(&old, &keyed)?.fill(settings.fill_bytes * TIMES_FILL)?;
    let records = old.records()?;
    // Let the background work of the fill finish, because it is not part of compaction.
    settle(std::slice::from_ref(station), settings.calm_limit)?;
    let topic = station.topic(name, produce.partitions)?;
    let keep = station.system.is_kafka().then_some(KEEP_REPLACED);
    old.configure(station.runtime(), &[&[SEGMENT], &COMPACT[..], keep.as_slice()].concat())?;
    station.pause(BEGUN_AFTER);
    let (figures, tally) = load(station, &topic, produce, settings, &Progress::default())?;
    // Compaction goes from the first record to the last. One with an even offset has a successor.
    if !old.has(records / 8 * 6)? {
        notes.push(format!("{name} on {}: compaction was nearly over before the load was", station.system));
    }
    until_compacted(station, &old)?;
    let counted = count_again(&topic, tally.offsets())?;
    topic.delete(station.runtime())?;
    old.delete(station.runtime())?;
    Ok(figures.with(Metric::Counted, counted))
}

/// Waits until the first record is gone, which confirms that compaction ran.
fn until_compacted(station: &Station, topic: &Topic) -> Result<(), BenchError> {
    let begun = Instant::now();
    while topic.has(0)? {
        if begun.elapsed() > LIMIT {
            return Err(BenchError::Wrong(format!(
                "{} did not compact {} in {LIMIT:?}",
                station.system, topic.name
            )));
        }
        station.pause(CHECK_INTERVAL);
    }
    Ok(())
}
