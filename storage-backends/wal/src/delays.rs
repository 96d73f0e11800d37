//! Measures how long each copy of a mirrored log holds up commits. Pure.
//!
//! A copy *delays* a frame while the commit waits for that copy alone. Only a small frame that was written to an idle log is judged,
//! because one copy is always the last when the log is saturated.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// A shorter delay is ordinary variation.
const MIN_DELAY: Duration = Duration::from_millis(10);
/// The number of frames from which the usual lag of a copy is derived.
const RECENT_FRAMES: usize = 64;

/// The broker that has a copy of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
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
    waiting: Option<(Host, Instant)>,
    /// The latest lags of each copy behind all other copies, newest first.
    recent: BTreeMap<Host, VecDeque<Duration>>,
    unreported: BTreeMap<Host, Delay>,
}

impl Delays {
    /// Records that the oldest frame waits only for `host`.
    pub(crate) fn wait_for(&mut self, host: Host, now: Instant) {
        self.waiting.get_or_insert((host, now));
    }

    /// Ends the wait of the oldest frame, which was sent to `hosts`.
    pub(crate) fn end_frame(&mut self, hosts: impl Iterator<Item = Host>, is_judged: bool, now: Instant) {
        let waiting = self.waiting.take();
        for host in hosts {
            let delay = self.unreported.entry(host).or_default();
            delay.frames += 1;
            if is_judged {
                let lag =
                    waiting.filter(|(last, _)| *last == host).map_or(Duration::ZERO, |(_, at)| now - at);
                let recent = self.recent.entry(host).or_default();
                recent.truncate(RECENT_FRAMES - 1);
                recent.push_front(lag);
                delay.total += excess(lag, recent);
            }
        }
    }

    pub(crate) fn take(&mut self) -> BTreeMap<Host, Delay> {
        std::mem::take(&mut self.unreported)
    }
}

/// The part of a lag that is a delay. The lower quartile is the usual lag, such as the round trip to a distant mirror. The minimum
/// would be zero after a single pause of another copy.
fn excess(lag: Duration, recent: &VecDeque<Duration>) -> Duration {
    if lag < MIN_DELAY {
        return Duration::ZERO;
    }
    let mut lags = Vec::from(recent.clone());
    let (_, usual, _) = lags.select_nth_unstable(recent.len() / 4);
    lag.checked_sub(*usual).filter(|excess| *excess >= MIN_DELAY).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays of the owner and of a mirror, if the mirror lags by these times.
    fn delays_ms(lags_ms: &[u64], is_judged: bool) -> Vec<u128> {
        let (mut delays, now) = (Delays::default(), Instant::now());
        for lag_ms in lags_ms {
            delays.wait_for(Host::Mirror(7), now);
            let hosts = [Host::Owner, Host::Mirror(7)].into_iter();
            delays.end_frame(hosts, is_judged, now + Duration::from_millis(*lag_ms));
        }
        let taken = delays.take();
        assert!(taken.values().all(|delay| delay.frames == lags_ms.len() as u64) && delays.take().is_empty());
        taken.values().map(|delay| delay.total.as_millis()).collect()
    }

    #[test]
    fn only_pauses_of_the_last_copy_count() {
        assert_eq!(delays_ms(&[0, 0, 20, 9, 1_000], true), [0, 1_020]);
        assert_eq!(delays_ms(&[0, 20, 9, 1_000], false), [0, 0]);
    }

    #[test]
    fn the_round_trip_of_a_distant_mirror_is_not_a_delay() {
        assert_eq!(delays_ms(&[30, 30, 31, 30, 0, 30, 35, 80, 30], true), [0, 50]);
    }
}
