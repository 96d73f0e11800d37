//! Reads of sealed records by a broker that has just started, and whose caches are therefore empty.

use std::time::Duration;

use aquifer_stream::{ReadRequest, TimeQuery};
use tokio::time::Instant;

use super::world::{LATENCY, World};
use crate::BenchError;
use crate::scale::table::Column;
use crate::scale::{MEGA, failed};

/// The default of a consumer's `max.partition.fetch.bytes`.
const FETCH_BYTES: usize = 1 << 20;

pub(super) async fn measure(world: &mut World, column: &mut Column) -> Result<(), BenchError> {
    // The merger would fill the caches.
    world.config.merge_interval = Duration::from_secs(86_400);
    let (image, partition) = (world.image(), 0);
    let id = world.data_stream(partition);
    let (Some(oldest), Some(newest)) = (image.manifests(id, 0).next(), image.manifests(id, 0).next_back())
    else {
        return Err(BenchError::Wrong("no records were sealed; increase --steady-secs".to_owned()));
    };
    let round_trips = |started: Instant| started.elapsed().div_duration_f64(LATENCY.get);

    let broker = world.start().await?;
    let (stream, started) = (&broker.partitions[partition].stream, Instant::now());
    let request = ReadRequest::new(oldest.summary.first.midpoint(oldest.summary.end), FETCH_BYTES);
    let batches = stream.read(&request).await.map_err(failed("read at a sealed offset"))?;
    column.add("round trips to a sealed offset", round_trips(started));
    let first = batches.first().filter(|batch| (batch.first..batch.end).contains(&request.offset));
    let time_ms = first.ok_or_else(|| wrong_result("a read"))?.max_timestamp_ms;
    world.stop(broker).await?;

    let broker = world.start().await?;
    let (stream, started) = (&broker.partitions[partition].stream, Instant::now());
    let found = stream.find(TimeQuery::AtOrAfter(time_ms)).await.map_err(failed("look up a time"))?;
    column.add("round trips of a lookup by time", round_trips(started));
    found
        .filter(|batch| batch.max_timestamp_ms == time_ms)
        .ok_or_else(|| wrong_result("a lookup by time"))?;
    world.stop(broker).await?;

    let broker = world.start().await?;
    let (stream, started) = (&broker.partitions[partition].stream, Instant::now());
    let (mut offset, mut bytes) = (0, 0);
    while offset < newest.summary.end {
        let batches = stream.read(&ReadRequest::new(offset, FETCH_BYTES)).await;
        let batches = batches.map_err(failed("read sealed records"))?;
        batches
            .first()
            .filter(|batch| batch.first == offset)
            .ok_or_else(|| wrong_result("a sequential read"))?;
        offset = batches[batches.len() - 1].end;
        bytes += batches.iter().map(|batch| batch.payload.len()).sum::<usize>();
    }
    column.add("MB/s of one consumer", bytes as f64 / MEGA / started.elapsed().as_secs_f64());
    world.stop(broker).await
}

fn wrong_result(request: &str) -> BenchError {
    BenchError::Wrong(format!("{request} did not return the requested sealed records"))
}
