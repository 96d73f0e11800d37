//! Requests that are refused in earnest, told so that a log can be read: a client that repeats one gets a line at first, and then one with
//! their number now and again.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A client that goes on is told of again after so long.
const TELL_EVERY: Duration = Duration::from_secs(600);
/// Kinds of refusals that are remembered at most; beyond them only the metrics count.
const MAX_REMEMBERED: usize = 10_000;

/// What a client was refused: by address, API key and version, which are -1 where the request does not say.
pub(crate) type Refused = (IpAddr, i16, i16);

/// What was refused, and when it was last told.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<HashMap<Refused, Told>>);

#[derive(Debug)]
struct Told {
    at: Instant,
    /// Since then.
    untold: u64,
}

impl Refusals {
    /// Notes one more; how many there were since the last line, if it is time for another one.
    pub(crate) fn note(&self, refused: Refused, now: Instant) -> Option<u64> {
        let mut all = self.0.lock();
        if let Some(told) = all.get_mut(&refused) {
            told.untold += 1;
            if now - told.at < TELL_EVERY {
                return None;
            }
            told.at = now;
            return Some(std::mem::take(&mut told.untold));
        }
        if all.len() >= MAX_REMEMBERED {
            all.retain(|_, told| now - told.at < TELL_EVERY);
        }
        if all.len() >= MAX_REMEMBERED {
            return None;
        }
        all.insert(refused, Told { at: now, untold: 0 });
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_repeats_itself_gets_one_line_and_then_a_count() {
        let (refusals, began) = (Refusals::default(), Instant::now());
        let client = |last| (IpAddr::from([10, 0, 0, last]), 8, 1);
        assert_eq!(refusals.note(client(1), began), Some(1));
        assert_eq!(refusals.note(client(1), began + TELL_EVERY / 2), None);
        assert_eq!(refusals.note(client(2), began + TELL_EVERY / 2), Some(1), "another one");
        assert_eq!(refusals.note(client(1), began + TELL_EVERY), Some(2));
        assert_eq!(refusals.note(client(1), began + TELL_EVERY * 3 / 2), None);
    }

    #[tokio::test]
    async fn so_many_kinds_are_remembered_and_no_more_until_some_are_old() {
        let (refusals, began) = (Refusals::default(), Instant::now());
        let kind = |number: usize| (IpAddr::from([10, 0, 0, 1]), 0, i16::try_from(number).expect("few"));
        assert!((0..MAX_REMEMBERED).all(|number| refusals.note(kind(number), began).is_some()));
        assert_eq!(refusals.note(kind(MAX_REMEMBERED), began), None);
        assert_eq!(refusals.note(kind(MAX_REMEMBERED), began + TELL_EVERY), Some(1));
    }
}
