//! The deadlines of a classic group.

/// The kinds of deadline. A group has at most one deadline per value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The session of a member expires, or that of a client that has a member id but has not joined yet.
    Session(String),
    /// The join phase ends.
    Join,
    /// Every member must have synced.
    Sync,
    /// The record of the remaining members is due.
    Record,
}

pub(crate) type Timers = crate::timers::Timers<Timer>;

impl Timers {
    pub(crate) fn cancel_session(&mut self, member_id: &str) {
        self.cancel(&Timer::Session(member_id.to_owned()));
    }
}
