use super::{count_again, measure_load};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Producers, Progress};
use crate::scenario::Produce;
use crate::station::{Settings, Station};

/// Many partitions give each upload many small ranges, which makes it eligible for a merge.
const BURST: Produce = Produce { partitions: 100, ..Produce::FLAT_OUT };
/// The store holds the records twice while they are merged.
const STORED_COPIES: u64 = 2;

/// A load that starts as soon as the last record of a burst is acknowledged.
pub(super) fn measure(
    station: &mut Station,
    name: &str,
    produce: &Produce,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, produce.partitions)?;
    let burst_topic = station.topic("burst", BURST.partitions)?;
    // The ramp precedes the burst, so that the measurement includes the first moments after the burst.
    let mut producers = Producers::open(&topic, produce)?;
    producers.run(settings.ramp())?;
    let mut burst = Producers::open(&burst_topic, &BURST)?;
    burst.run_up_to(settings.span(), settings.load_bytes() / STORED_COPIES)?;
    burst.flush()?;
    let (figures, tally) = measure_load(station, &mut producers, produce, settings, &Progress::default())?;
    count_again(&burst_topic, burst.tally().complete()?.offsets())?;
    let counted = count_again(&topic, tally.offsets())?;
    drop((producers, burst));
    topic.delete(station.runtime())?;
    burst_topic.delete(station.runtime())?;
    Ok(figures.with(Metric::Counted, counted))
}
