//! A consumer of many partitions pauses, and must then return to the end of the log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

use super::{MEGA, Window};
use crate::BenchError;
use crate::figures::{Figures, Metric};
use crate::load::{Reader, Rounds, Topic};
use crate::meter::Meter;
use crate::station::{Settings, Station};

const PARTITIONS: i32 = 2_000;
/// Each partition receives one record in this time.
const ROUND: Duration = Duration::from_millis(333);
/// The length of the pause. It is counted in rounds, so that a slow system has the same backlog.
const PAUSED_ROUNDS: u32 = 6;
/// A consumer that is still behind after this time fails the measurement.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(75);
/// The resolution of the result.
const STEP: Duration = Duration::from_millis(100);
/// A partition counts as caught up within this many records of its end offset.
const TOLERATED_RECORDS: i64 = 1;

pub(super) fn measure(
    station: &mut Station,
    name: &str,
    record_bytes: usize,
    settings: &Settings,
) -> Result<Figures, BenchError> {
    let topic = station.topic(name, PARTITIONS)?;
    // Waits until every partition has a leader that answers.
    topic.watermarks()?;
    let mut rounds = station.runtime().block_on(Rounds::open(&topic, record_bytes))?;
    let (acknowledged, meters, lead_time) = (AtomicU64::new(0), station.meters(), settings.span());
    let figures = thread::scope(|scope| {
        let consumer =
            scope.spawn(|| Follower::open(&topic, &acknowledged)?.measure(record_bytes, meters, lead_time));
        while !consumer.is_finished() {
            let next = Instant::now() + ROUND;
            station.runtime().block_on(rounds.send())?;
            acknowledged.fetch_add(1, Ordering::Relaxed);
            station.pause(next.duration_since(Instant::now()));
        }
        consumer.join().expect("a reader does not panic")
    })?;
    topic.delete(station.runtime())?;
    Ok(figures)
}

struct Follower<'a> {
    reader: Reader,
    /// The end offset of every partition.
    acknowledged: &'a AtomicU64,
}

impl<'a> Follower<'a> {
    fn open(topic: &Topic, acknowledged: &'a AtomicU64) -> Result<Self, BenchError> {
        let reader = Reader::open(topic, &vec![(0, i64::MAX); topic.partitions as usize])?;
        Ok(Self { reader, acknowledged })
    }

    fn measure(
        mut self,
        record_bytes: usize,
        meters: [Meter; 2],
        lead_time: Duration,
    ) -> Result<Figures, BenchError> {
        self.read_for(lead_time)?;
        self.catch_up()?;
        let (paused, before) = (Instant::now(), self.acknowledged.load(Ordering::Relaxed));
        let acknowledged = self.acknowledged;
        let rounds = || acknowledged.load(Ordering::Relaxed) - before;
        self.reader.pause_until(|| {
            let time = paused.elapsed();
            (time >= ROUND * PAUSED_ROUNDS && rounds() >= u64::from(PAUSED_ROUNDS)) || time > CATCH_UP_LIMIT
        })?;
        let window = Window::open(meters)?;
        let fetched = self.catch_up()? as f64;
        let seconds = window.begun.elapsed().as_secs_f64();
        let written = rounds() as f64 * f64::from(PARTITIONS) * record_bytes as f64;
        let write_rate = written / paused.elapsed().as_secs_f64();
        Ok(window
            .close(fetched + write_rate * seconds)?
            .with(Metric::Took, seconds)
            .with(Metric::Throughput, write_rate / MEGA)
            .with(Metric::FetchThroughput, fetched / MEGA / seconds))
    }

    /// Reads until no partition is behind, and returns the bytes that were read.
    fn catch_up(&mut self) -> Result<u64, BenchError> {
        let (begun, mut bytes) = (Instant::now(), 0);
        loop {
            bytes += self.read_for(STEP)?;
            let positions = self.reader.positions();
            let end = self.acknowledged.load(Ordering::Relaxed) as i64;
            match positions.iter().filter(|position| **position + TOLERATED_RECORDS < end).count() {
                0 => return Ok(bytes),
                _ if begun.elapsed() < CATCH_UP_LIMIT => {}
                behind => {
                    return Err(BenchError::Wrong(format!(
                        "{behind} partitions were behind after {CATCH_UP_LIMIT:?}"
                    )));
                }
            }
        }
    }

    fn read_for(&mut self, span: Duration) -> Result<u64, BenchError> {
        let (begun, mut bytes) = (Instant::now(), 0);
        while begun.elapsed() < span {
            bytes += self.reader.next()?.unwrap_or(0);
        }
        Ok(bytes)
    }
}
