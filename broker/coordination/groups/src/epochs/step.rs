//! The context of one change to a group with epochs.

use aquifer_coordinator::{LogRecord, Now};
use aquifer_image::Image;
use aquifer_types::LogIndex;

use crate::GroupConfig;

/// More group epochs than a group reaches between two disasters.
const EPOCHS_PER_RECOVERY: i32 = 1_000_000;
/// Leaves half of all epochs for rebalances.
const MAX_RECOVERIES: u16 = 1_000;

/// The highest group epoch that clients may know from writes that a disaster has lost. A member keeps its id when it joins again,
/// so only the epoch distinguishes its earlier requests.
pub(crate) fn last_lost_epoch(image: &Image) -> i32 {
    let recoveries = u16::try_from(image.recoveries()).unwrap_or(u16::MAX);
    i32::from(recoveries.min(MAX_RECOVERIES)) * EPOCHS_PER_RECOVERY
}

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
    /// Whether the change has raised the group epoch.
    pub(crate) raises_epoch: bool,
    /// The first change of the members in this step, for the history of rebalances.
    pub(crate) member_change: Option<String>,
}

impl Step<'_> {
    pub(crate) fn write(&mut self, record: LogRecord) {
        self.records.push(record);
    }

    /// Notes that a member joined or is removed.
    pub(super) fn note_member(&mut self, member_id: &str, change: &str) {
        self.member_change.get_or_insert_with(|| format!("a member {change} ({member_id})"));
    }

    /// The reason for the rebalance that this step begins, if it begins one.
    pub(crate) fn rebalance_reason(&self) -> Option<&str> {
        let other = "a subscription, the subscribed topics or the group's configuration changed";
        self.raises_epoch.then(|| self.member_change.as_deref().unwrap_or(other))
    }
}
