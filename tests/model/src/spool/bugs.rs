/// A planted bug, which disables one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// A broker answers before its copy is synced.
    AnswersBeforeSync,
    /// The writer commits while the outcome of its ParkObject is unknown.
    CommitsBeforeParked,
    /// The writer commits before its PUT has been acknowledged.
    CommitsBeforePut,
    /// The writer proposes ParkObject after only one broker has confirmed its copy.
    ParksTooFew,
    /// A holder deletes a copy whose id its image does not know.
    DeletesTheUnknown,
    /// A holder deletes a copy that its image shows as prepared, and not parked.
    DeletesThePrepared,
    /// A mover deletes its copy when its PUT succeeds, instead of waiting until MarkStored is applied.
    DeletesAfterPut,
    /// A mover proposes MarkStored while its PUT is not answered.
    MarksBeforePut,
    /// An object is moved, and marked as stored, before it is committed.
    MarksUncommitted,
    /// A mover does not verify the checksums of its copy.
    MovesUnchecked,
    /// ParkObject has effect on a committed object that is not parked.
    ParksAgain,
    /// ParkObject is accepted although it names a removed broker.
    ParksOnTheForgotten,
    /// ParkObject takes effect although the entry has changed since the copy was requested.
    ParksUncompared,
    /// DropCopies takes effect although the entry has changed since the copy was found missing.
    DropsUncompared,
    /// A broker is removed regardless of the copies that it holds.
    ForgetsTheLastHolder,
    /// A live broker is removed when only one other holder exists, which is allowed only for a dead broker.
    ForgetsWithOneOther,
}
