//! Encodes the metrics that have a series for each partition.

use std::fmt::{Error, Result};

use aquifer_partition::Partition;
use aquifer_server::Replicas;

use super::encoder::{Encoder, Family, Metric};
use super::topics::Topics;

/// The partitions that this node leads, in name order.
pub(super) struct Rows<'a> {
    rows: Vec<Row<'a>>,
    /// The most series of one metric.
    limit: usize,
}

pub(super) struct Row<'a> {
    pub(super) partition: &'a Partition,
    pub(super) bytes: u64,
    pub(super) replicas: Replicas,
}

impl Row<'_> {
    pub(super) fn is_under_replicated(&self) -> bool {
        self.replicas.in_sync < self.replicas.all
    }

    fn write(&self, family: &mut Family<'_>, value: i64) -> Result {
        let id = self.partition.id();
        family.series(&[&id.index.to_string(), &id.topic], value)
    }
}

impl<'a> Rows<'a> {
    pub(super) fn new(topics: &'a Topics, limit: usize) -> Self {
        let rows = topics.partitions.iter().map(|led| {
            let id = led.partition.id();
            let replicas = Replicas::of(&topics.image, id.topic_id, id.index);
            Row { partition: &led.partition, bytes: led.bytes, replicas }
        });
        Self { rows: rows.collect(), limit }
    }

    pub(super) fn write(&self, out: &mut Encoder<'_>, metric: Metric, value: fn(&Row<'a>) -> i64) -> Result {
        let mut family = out.family(metric)?;
        self.rows.iter().take(self.limit).try_for_each(|row| row.write(&mut family, value(row)))
    }

    /// Encodes a metric that is 1 or 0, and returns the number of all partitions for which it is 1. These partitions come first,
    /// so that the limit does not silence an alert.
    pub(super) fn write_flag(
        &self,
        out: &mut Encoder<'_>,
        metric: Metric,
        is_set: fn(&Row<'a>) -> bool,
    ) -> std::result::Result<usize, Error> {
        let (set, clear): (Vec<_>, Vec<_>) = self.rows.iter().partition(|row| is_set(row));
        let values = set.iter().map(|row| (row, 1)).chain(clear.iter().map(|row| (row, 0)));
        let mut family = out.family(metric)?;
        values.take(self.limit).try_for_each(|(row, value)| row.write(&mut family, value))?;
        Ok(set.len())
    }
}
