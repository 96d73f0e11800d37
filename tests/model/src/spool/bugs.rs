/// A rule that is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// A broker answers before its copy is synced.
    AnswersBeforeSync,
    /// The writer commits while it does not know what became of its ParkObject.
    CommitsBeforeParked,
    /// The writer commits while its PUT is not answered.
    CommitsBeforePut,
    /// The writer parks with one answer.
    ParksTooFew,
    /// A holder deletes a copy whose id its image does not know.
    DeletesTheUnknown,
    /// A holder deletes a copy that its image shows as prepared, and not parked.
    DeletesThePrepared,
    /// A mover deletes its copy once its PUT is answered, and not once it sees MarkStored applied.
    DeletesAfterPut,
    /// A mover proposes MarkStored while its PUT is not answered.
    MarksBeforePut,
    /// An object is moved, and marked as stored, before it is committed.
    MarksUncommitted,
    /// A mover does not verify the checksums of its copy.
    MovesUnchecked,
    /// ParkObject has effect on a committed object that is not parked.
    ParksAgain,
    /// ParkObject is taken although it names a broker that was forgotten.
    ParksOnTheForgotten,
    /// ParkObject has effect although the entry changed since the copy was asked for.
    ParksUncompared,
    /// DropCopies has effect although the entry changed since the copy was missed.
    DropsUncompared,
    /// A broker is forgotten whatever it holds.
    ForgetsTheLastHolder,
    /// A live broker is forgotten with one other holder, as a dead one is.
    ForgetsWithOneOther,
}
