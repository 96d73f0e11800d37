//! The topics that replays of a cluster read.

use std::collections::{BTreeMap, BTreeSet};

use super::{Settings, Station};
use crate::BenchError;
use crate::load::{JavaLoad, Producers, Topic};
use crate::scenario::{Produce, Shape};

/// The size of a backlog of large batches. It is several times the size of a small host's caches in memory.
const MAX_BYTES: u64 = 1_000_000_000;

impl Station {
    /// Writes the topics that outlive a measurement.
    pub(crate) fn write_backlogs(
        &mut self,
        shapes: &BTreeSet<Shape>,
        settings: &Settings,
    ) -> Result<(), BenchError> {
        let bytes = settings.fill_bytes.min(MAX_BYTES);
        for &shape in shapes {
            let topic = self.topic("backlog", if shape == Shape::LargeBatches { 12 } else { 300 })?;
            match shape {
                Shape::LargeBatches => Producers::open(&topic, &Produce::FLAT_OUT)?.fill(bytes)?,
                // Small batches take longer to write.
                Shape::SmallBatches => {
                    _ = JavaLoad::start(&topic, "fill", &[(bytes / 2 / 1024) as f64])?.finish()?;
                }
            }
            self.backlogs.insert(shape, topic);
            self.until_cache_is_written();
        }
        self.recent.clear();
        Ok(())
    }

    pub(crate) fn backlogs(&self) -> &BTreeMap<Shape, Topic> {
        &self.backlogs
    }
}
