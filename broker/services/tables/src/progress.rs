//! What a version records about its topic. It is a table property, so it is committed together with the rows.

use std::collections::BTreeSet;

use aquifer_iceberg::{FormatError, TableMetadata};
use aquifer_types::TopicId;
use serde::{Deserialize, Serialize};

const PROPERTY: &str = "aquifer.progress";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Progress {
    /// The first id of the topic.
    topic_id: String,
    /// By partition. A partition that was added later may be missing.
    positions: Vec<Position>,
    /// The table has all records that were committed before this time.
    pub(crate) complete_ms: i64,
    pub(crate) undecodable_rows: u64,
    /// The offsets that the topic had deleted before they were read.
    pub(crate) skipped: Incidents,
    /// The offsets that were read, and that the topic has lost and assigned again.
    pub(crate) reused: Incidents,
    /// The highest id of the schemas in the table.
    pub(crate) newest_schema: i32,
    /// The schemas whose records become undecodable rows while they are incompatible, or while the registry withholds them.
    pub(crate) accepted_schemas: BTreeSet<String>,
    /// The last version that has superseded versions of another history. Earlier versions say nothing about the files in use.
    pub(crate) first_own_version: u64,
}

/// The next offset to read, or -1 for the start of the log, and the leader epoch of the last batch that was read, or -1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i64, i32)", into = "(i64, i32)")]
pub(crate) struct Position {
    pub(crate) offset: i64,
    pub(crate) epoch: i32,
}

/// The offsets that were affected by one kind of incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Incidents {
    pub(crate) offsets: u64,
    pub(crate) last_ms: i64,
}

impl Progress {
    /// The progress of a new table, which begins wherever the logs start.
    pub(crate) fn new(topic: TopicId, partitions: i32, now_ms: i64) -> Self {
        Self {
            topic_id: topic.to_string(),
            positions: (0..partitions).map(|_| Position::at(-1)).collect(),
            complete_ms: now_ms,
            undecodable_rows: 0,
            skipped: Incidents::default(),
            reused: Incidents::default(),
            newest_schema: 0,
            accepted_schemas: BTreeSet::new(),
            first_own_version: 0,
        }
    }

    pub(crate) fn read(metadata: &TableMetadata) -> Result<Self, FormatError> {
        let text = metadata
            .properties
            .get(PROPERTY)
            .ok_or(FormatError::Unexpected("it lacks the offsets of the topic"))?;
        Ok(serde_json::from_str(text)?)
    }

    pub(crate) fn write(&self, metadata: &mut TableMetadata) {
        metadata.properties.insert(
            PROPERTY.to_owned(),
            serde_json::to_string(self).expect("texts and numbers always encode"),
        );
    }

    pub(crate) fn position(&mut self, partition: i32) -> &mut Position {
        let index = partition.unsigned_abs() as usize;
        if index >= self.positions.len() {
            self.positions.resize(index + 1, Position::at(0));
        }
        &mut self.positions[index]
    }
}

impl Position {
    pub(crate) fn at(offset: i64) -> Self {
        Self { offset, epoch: -1 }
    }
}

impl From<(i64, i32)> for Position {
    fn from((offset, epoch): (i64, i32)) -> Self {
        Self { offset, epoch }
    }
}

impl From<Position> for (i64, i32) {
    fn from(Position { offset, epoch }: Position) -> Self {
        (offset, epoch)
    }
}

impl Incidents {
    pub(crate) fn add(&mut self, offsets: u64, now_ms: i64) {
        *self = Self { offsets: self.offsets + offsets, last_ms: now_ms };
    }
}
