//! The backoff between segment rolls that do not help.
//!
//! The WAL rolls to another segment when a mirror is lost or slow, as the next segment can have other mirrors. A roll costs an entry of
//! the metadata quorum, and a file of the WAL until everything in it is offloaded. So when nothing was committed in a segment, the
//! next roll waits longer than the one before.

use std::time::Duration;

use aquifer_runtime::Backoff;
use aquifer_wal::Usage;

/// The first delay.
const FIRST: Duration = Duration::from_secs(1);
/// The longest delay after a mirror is lost. Only another roll can replace the mirror, or discover that it
/// has returned.
const LONGEST_LOST: Duration = Duration::from_secs(5);
/// The longest delay after a mirror is slow. The mirror may still acknowledge, whereas a new segment would
/// make it start again.
const LONGEST_SLOW: Duration = Duration::from_secs(30);
/// From this share of used WAL files on, the remaining files are saved for the time when the mirrors are back.
const SCARCE_PERCENT: u64 = Usage::THROTTLE_PERCENT;

/// Why nothing is committed in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The connection to a mirror ended, or its broker left. It will not acknowledge anything in this segment.
    LostMirror,
    /// A mirror has not acknowledged in time.
    SlowMirror,
}

/// How long a segment without commits is kept, after `retries` others in a row. Failed mirrors are avoided for as long, even if too few
/// others are available.
pub(crate) fn delay(retries: u32, cause: Cause, files_percent: u64) -> Duration {
    let longest = match cause {
        Cause::LostMirror if files_percent < SCARCE_PERCENT => LONGEST_LOST,
        Cause::LostMirror | Cause::SlowMirror => LONGEST_SLOW,
    };
    Backoff::new(FIRST, longest).nth_delay(retries)
}

/// Whether to skip the delay if the available brokers have changed since the mirrors were chosen. If two
/// brokers die together and are detected separately, the second roll then follows immediately.
pub(crate) fn is_skipped(cause: Cause, files_percent: u64) -> bool {
    cause == Cause::LostMirror && files_percent < SCARCE_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(cause: Cause, files_percent: u64) -> Vec<u64> {
        let of = |retries| delay(retries, cause, files_percent).as_secs();
        (0..7).chain([u32::MAX]).map(of).collect()
    }

    #[test]
    fn a_lost_mirror_is_replaced_soon() {
        assert_eq!(delays(Cause::LostMirror, 0), [1, 2, 4, 5, 5, 5, 5, 5]);
        assert_eq!(delays(Cause::LostMirror, SCARCE_PERCENT - 1), [1, 2, 4, 5, 5, 5, 5, 5]);
    }

    #[test]
    fn a_slow_mirror_gets_more_time_after_each_roll() {
        assert_eq!(delays(Cause::SlowMirror, 0), [1, 2, 4, 8, 16, 30, 30, 30]);
    }

    #[test]
    fn the_last_files_are_saved() {
        assert_eq!(delays(Cause::LostMirror, SCARCE_PERCENT), delays(Cause::SlowMirror, 0));
    }

    #[test]
    fn newly_available_mirrors_are_chosen_immediately_while_files_are_free() {
        assert!(is_skipped(Cause::LostMirror, SCARCE_PERCENT - 1));
        assert!(!is_skipped(Cause::LostMirror, SCARCE_PERCENT));
        assert!(!is_skipped(Cause::SlowMirror, 0));
    }
}
