//! The context of one change to a group with epochs.

use aquifer_coordinator::{LogRecord, Now};
use aquifer_image::Image;
use aquifer_types::LogIndex;

use crate::GroupConfig;

/// The inputs of a change, and the records that it produces.
///
/// The log may split many records into several batches, and a crash may keep only the first batches. Every prefix of a step's
/// records must therefore describe a safe state.
pub(crate) struct Step<'a> {
    pub(crate) group_id: &'a str,
    pub(crate) config: &'a GroupConfig,
    /// Has the current topics, features, configs and ACLs.
    pub(crate) image: &'a Image,
    /// The metadata index at or after the last change to the set of topic names or to the ACLs.
    pub(crate) visibility_changed: LogIndex,
    pub(crate) now: Now,
    pub(crate) records: Vec<LogRecord>,
}

impl Step<'_> {
    pub(crate) fn write(&mut self, record: LogRecord) {
        self.records.push(record);
    }
}
