//! How long a marked broker must be free of symptoms before its mark is cleared. The time doubles with each relapse.

/// The time for a first mark.
const RECOVERY_MS: u64 = 30_000;
const MAX_RECOVERY_MS: u64 = 3_600_000;
/// A new mark is a relapse if it comes within this time, or within the previous recovery time if that is longer.
const RELAPSE_MS: u64 = 600_000;

/// The history of one broker's marks. Times are milliseconds of a monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Probation {
    recovery_ms: u64,
    cleared_ms: Option<u64>,
}

impl Probation {
    /// Records that a mark has been set or cleared, if either has happened.
    pub(crate) fn follow(&mut self, was_marked: bool, is_marked: bool, now_ms: u64) {
        if was_marked && !is_marked {
            self.cleared_ms = Some(now_ms);
        } else if is_marked && !was_marked {
            let is_relapse =
                self.cleared_ms.is_some_and(|at_ms| now_ms < at_ms + RELAPSE_MS.max(self.recovery_ms));
            self.recovery_ms =
                if is_relapse { (self.recovery_ms * 2).min(MAX_RECOVERY_MS) } else { RECOVERY_MS };
        }
    }

    /// The time without symptoms that clears the present mark.
    pub(crate) fn recovery_ms(self) -> u64 {
        self.recovery_ms
    }
}
