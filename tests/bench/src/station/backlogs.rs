//! The topics that replays of a cluster read.

use std::collections::BTreeSet;

use super::{Settings, Station};
use crate::BenchError;
use crate::load::{JavaLoad, Producers, Topic};
use crate::scenario::{Produce, Shape};

/// The size of a backlog of large batches. It fits into the log caches, and is several times the size of the block caches.
const MAX_BYTES: u64 = 1_000_000_000;

impl Station {
    /// Writes a new topic.
    pub(crate) fn shaped(
        &mut self,
        shape: Shape,
        is_recent: bool,
        settings: &Settings,
    ) -> Result<Topic, BenchError> {
        let bytes = settings.fill_bytes.min(MAX_BYTES);
        let topic = self.topic("backlog", if shape == Shape::LargeBatches { 12 } else { 300 })?;
        match shape {
            Shape::LargeBatches => Producers::open(&topic, &Produce::FLAT_OUT)?.fill(bytes)?,
            // Small batches take longer to write, and a recent topic is written for each measurement.
            Shape::SmallBatches => {
                let bytes = bytes / if is_recent { 5 } else { 2 };
                _ = JavaLoad::start(&topic, "fill", &[(bytes / 1024) as f64])?.finish()?;
            }
        }
        Ok(topic)
    }

    /// Writes the topics that outlive a measurement, and displaces them from Aquifer's log caches.
    pub(crate) fn write_backlogs(
        &mut self,
        shapes: &BTreeSet<Shape>,
        settings: &Settings,
    ) -> Result<(), BenchError> {
        for &shape in shapes {
            let topic = self.shaped(shape, false, settings)?;
            self.backlogs.insert(shape, topic);
        }
        if self.system.is_site() && !shapes.is_empty() {
            let topic = self.topic("displacement", 12)?;
            Producers::open(&topic, &Produce::FLAT_OUT)?.fill(2 * settings.fill_bytes.min(MAX_BYTES))?;
            topic.delete(self.runtime())?;
        }
        self.recent.clear();
        Ok(())
    }

    pub(crate) fn backlog(&self, shape: Shape) -> &Topic {
        &self.backlogs[&shape]
    }
}
