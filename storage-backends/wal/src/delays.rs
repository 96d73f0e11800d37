//! Measures how long each copy of a mirrored log holds up commits. Pure.
//!
//! A copy *delays* a frame while the commit waits for that copy alone. Only a small frame that was written to an idle log is judged,
//! because one copy is always the last when the log is saturated.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A shorter delay is ordinary variation.
const MIN_DELAY: Duration = Duration::from_millis(10);

/// Who has a copy of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The owner, on its own disk.
    Owner,
    /// The mirror with this node id.
    Mirror(u32),
}

/// The effect of one copy on the commits of an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    /// The number of frames that the copy took part in.
    pub frames: u64,
    /// The time for which these frames waited for the copy alone, beyond its usual lag.
    pub total: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The copy that the oldest frame waits for, and since when.
    waiting: Option<(Holder, Instant)>,
    /// The shortest lag of each copy behind the others. A distant mirror always lags by its round trip.
    usual: BTreeMap<Holder, Duration>,
    unreported: BTreeMap<Holder, Delay>,
}

impl Delays {
    /// Records that the oldest frame waits only for `holder`.
    pub(crate) fn wait_for(&mut self, holder: Holder, now: Instant) {
        self.waiting.get_or_insert((holder, now));
    }

    /// Ends the wait of the oldest frame, which was sent to `holders`.
    pub(crate) fn end_frame(&mut self, holders: impl Iterator<Item = Holder>, is_judged: bool, now: Instant) {
        let waiting = self.waiting.take();
        for holder in holders {
            let delay = self.unreported.entry(holder).or_default();
            delay.frames += 1;
            if is_judged {
                let lag =
                    waiting.filter(|(last, _)| *last == holder).map_or(Duration::ZERO, |(_, at)| now - at);
                let usual = self.usual.entry(holder).or_insert(lag);
                *usual = lag.min(*usual);
                delay.total += Some(lag - *usual).filter(|excess| *excess >= MIN_DELAY).unwrap_or_default();
            }
        }
    }

    pub(crate) fn take(&mut self) -> BTreeMap<Holder, Delay> {
        std::mem::take(&mut self.unreported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays of the owner and of a mirror, if the mirror lags by these times.
    fn delays_ms(lags_ms: &[u64], is_judged: bool) -> Vec<u128> {
        let (mut delays, now) = (Delays::default(), Instant::now());
        for lag_ms in lags_ms {
            delays.wait_for(Holder::Mirror(7), now);
            let holders = [Holder::Owner, Holder::Mirror(7)].into_iter();
            delays.end_frame(holders, is_judged, now + Duration::from_millis(*lag_ms));
        }
        let taken = delays.take();
        assert!(taken.values().all(|delay| delay.frames == lags_ms.len() as u64) && delays.take().is_empty());
        taken.values().map(|delay| delay.total.as_millis()).collect()
    }

    #[test]
    fn only_pauses_of_the_last_copy_count() {
        assert_eq!(delays_ms(&[0, 20, 9, 1_000], true), [0, 1_020]);
        assert_eq!(delays_ms(&[0, 20, 9, 1_000], false), [0, 0]);
    }

    #[test]
    fn the_round_trip_of_a_distant_mirror_is_not_a_delay() {
        assert_eq!(delays_ms(&[31, 30, 35, 80, 30], true), [0, 50]);
    }
}
