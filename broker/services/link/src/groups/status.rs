//! The state of a group, as an operator sees it.

use serde::{Deserialize, Serialize};

use crate::ErrorKind;

/// On which cluster a group consumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupState {
    /// It has members on the source, and its positions are copied from there.
    OnSource,
    /// It has no members, and its positions are copied from the source.
    #[default]
    Idle,
    /// It has members here.
    Moved,
    /// It has moved here and has no members. The source has its positions.
    MovedIdle,
    /// It has members on the source, although it has members here or can no longer return.
    OnBoth,
}

/// A group of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Its id.
    pub group: String,
    /// Where it consumes.
    pub state: GroupState,
    /// Why the members that try to join here must wait.
    pub waits_for: Option<String>,
    /// Why its positions could not be copied.
    pub failure: Option<String>,
    /// The kind of that failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_kind: Option<ErrorKind>,
}

impl GroupStatus {
    /// The state in words.
    pub fn describe(&self) -> String {
        let state = match self.state {
            GroupState::Idle | GroupState::MovedIdle if self.failure.is_some() => "unknown",
            GroupState::OnSource => "members on the source",
            GroupState::Idle => "no members; follows the source",
            GroupState::Moved => "members here",
            GroupState::MovedIdle => "moved; no members, and the source has its positions",
            GroupState::OnBoth => "moved, but has members on the source",
        };
        self.waits_for.as_ref().map_or(state.to_owned(), |reason| format!("waiting to move here: {reason}"))
    }
}
