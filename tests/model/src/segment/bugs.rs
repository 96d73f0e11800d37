/// A planted bug, which disables one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// A mirror accepts a frame out of order.
    TakesAnyFrame,
    /// A mirror acknowledges frames before it has synced them.
    AcknowledgesBeforeSync,
    /// The owner counts its own copy before its sync.
    CountsItselfBeforeSync,
    /// A seal is forgotten when its mirror restarts.
    ForgetsSeals,
    /// A recovery reads the end of a copy that is not sealed.
    ReadsUnsealed,
    /// A replaced disk reports its copy as empty.
    BlankAnswers,
    /// A copy with a bad frame in the middle reports that it ends before that frame.
    DamageAnswers,
    /// A segment is closed without checking that the recovery holds the latest seal.
    ClosesUncompared,
    /// A recovery decides with one trustworthy response fewer than required.
    TooFewAnswers,
    /// A copy that was read from its disk after a restart counts like a copy whose process has kept running.
    TrustsRestarted,
    /// A node that rejects a request for a reason other than damage counts as abstaining.
    RefusalAbstains,
    /// The records that a recovery reads are not compared with the end that their copy has reported.
    ReadsUncompared,
    /// A mirror whose disk was reverted starts a copy on the word of its outdated metadata.
    ReopensReverted,
    /// The shortest reported copy determines the end.
    TakesShortest,
    /// Acknowledgements continue while the proposal to close the segment is pending.
    RollsUnfrozen,
    /// A roll whose outcome is unknown counts as one that did not happen.
    ThawsOnUnknown,
}
