//! The deadlines of a classic group.

/// What a deadline is for; one of each at most.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A member, or one that was given its id and has not joined yet, must be heard of.
    Session(String),
    /// The join phase ends.
    Join,
    /// Every member must have synced.
    Sync,
    /// The log is to be told who is left.
    Record,
}

pub(crate) type Timers = crate::timers::Timers<Timer>;

impl Timers {
    pub(crate) fn cancel_session(&mut self, member_id: &str) {
        self.cancel(&Timer::Session(member_id.to_owned()));
    }
}
