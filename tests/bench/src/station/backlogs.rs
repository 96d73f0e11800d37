//! The topics that replays of a cluster read.

use std::time::Duration;

use tokio::time::Instant;

use super::{Settings, Station};
use crate::BenchError;
use crate::load::{JavaLoad, Producers, Topic};
use crate::scenario::{Produce, Shape};

/// Aquifer's log cache keeps records for 90 s after their upload.
const CACHED_FOR: Duration = Duration::from_secs(100);
/// The size of a backlog of large batches. It fits into the log caches, and is several times the size of the block caches.
const MAX_BYTES: u64 = 1_000_000_000;

impl Station {
    /// Writes a new topic.
    pub(crate) fn shaped(&mut self, shape: Shape, settings: &Settings) -> Result<Topic, BenchError> {
        let bytes = settings.fill_bytes.min(MAX_BYTES);
        let topic = self.topic("backlog", if shape == Shape::LargeBatches { 12 } else { 300 })?;
        match shape {
            Shape::LargeBatches => Producers::open(&topic, &Produce::FLAT_OUT)?.fill(bytes)?,
            // Small batches take longer to write, and the first ones must still be recent at the end of the measurement.
            Shape::SmallBatches => {
                _ = JavaLoad::start(&topic, "fill", &[(bytes / 2 / 1024) as f64])?.finish()?;
            }
        }
        Ok(topic)
    }

    /// The topic of this shape that outlives a measurement, and the time for which it may still be in Aquifer's log caches.
    pub(crate) fn backlog(
        &mut self,
        shape: Shape,
        settings: &Settings,
    ) -> Result<(Topic, Duration), BenchError> {
        if !self.backlogs.contains_key(&shape) {
            let topic = self.shaped(shape, settings)?;
            self.recent.pop();
            self.backlogs.insert(shape, (topic, Instant::now()));
        }
        let (topic, written) = &self.backlogs[&shape];
        let cached_for = if self.system.is_site() { CACHED_FOR } else { Duration::ZERO };
        Ok((topic.clone(), cached_for.saturating_sub(written.elapsed())))
    }
}
