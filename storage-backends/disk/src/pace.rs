//! Divides the background transfers on a WAL's drive into pieces.
//!
//! A sync of the WAL waits for the requests that the drive has already accepted, so their size sets its latency. The pieces are therefore
//! as small as the required rate allows, and the drive rests after each of them. They grow on a slow or busy drive, and under a heavy load.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{FairMutex, Mutex};
use tokio::time::Instant;

const MIN_PIECE: usize = 64 << 10;
const MAX_PIECE: usize = 1 << 20;
/// The bytes per second that the transfers must reach on an idle broker.
const MIN_RATE: f64 = (32 << 20) as f64;
/// The transfers must reach this multiple of the rate of uploads, because each uploaded byte is cached, merged and cached again.
const RATE_PER_UPLOAD_RATE: f64 = 4.0;
/// The number of uploads from which their rate is calculated.
const UPLOADS: usize = 5;
const MAX_REST: Duration = Duration::from_millis(5);

/// The size of the requests of a transfer.
#[derive(Clone, Debug)]
pub enum Pace {
    /// Large requests without pauses, for a transfer that somebody waits for.
    Full,
    /// Small requests with pauses.
    Background(Arc<Pacer>),
}

impl Pace {
    /// Calls `transfer` for consecutive pieces of `length` bytes, which begin at block boundaries. It blocks the thread.
    ///
    /// # Errors
    /// The first error of `transfer`.
    pub fn divide(
        &self,
        length: usize,
        mut transfer: impl FnMut(Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut start = 0;
        while start < length {
            let mut next = |piece: usize| {
                let end = length.min(start + piece);
                transfer(std::mem::replace(&mut start, end)..end)
            };
            match self {
                Self::Full => next(MAX_PIECE)?,
                Self::Background(pacer) => pacer.run(next)?,
            }
        }
        Ok(())
    }
}

/// The shared state of the background transfers on a drive.
#[derive(Debug, Default)]
pub struct Pacer {
    state: Mutex<State>,
    /// Transfers take turns, because one would otherwise fill the rests of another.
    turn: FairMutex<()>,
}

impl Pacer {
    /// Records an upload of new records. Background transfers keep up with their rate. Small objects say nothing about the load.
    pub fn note_upload(&self, bytes: u64) {
        if bytes >= MAX_PIECE as u64 {
            self.state.lock().note_upload(bytes, Instant::now());
        }
    }

    /// Calls `transfer` with the size of a piece, and lets the drive rest.
    fn run(&self, transfer: impl FnOnce(usize) -> io::Result<()>) -> io::Result<()> {
        let has_rests = self.state.lock().has_rests();
        let _turn = has_rests.then(|| self.turn.lock());
        let (piece, began) = (self.state.lock().piece(), Instant::now());
        transfer(piece)?;
        let rest = self.state.lock().rest_after(began.elapsed(), Instant::now());
        #[expect(clippy::disallowed_methods, reason = "the rests are shorter than a tick of tokio's timer")]
        std::thread::sleep(rest);
        Ok(())
    }
}

#[derive(Debug, Default)]
struct State {
    /// The moving average of the size at which a piece and its rest reach the required rate.
    wanted_piece: f64,
    uploads: VecDeque<(Instant, u64)>,
}

impl State {
    fn piece(&self) -> usize {
        (self.wanted_piece as usize).clamp(MIN_PIECE, MAX_PIECE).next_power_of_two()
    }

    fn has_rests(&self) -> bool {
        self.wanted_piece <= MAX_PIECE as f64
    }

    fn note_upload(&mut self, bytes: u64, now: Instant) {
        if self.uploads.len() == UPLOADS {
            self.uploads.pop_front();
        }
        self.uploads.push_back((now, bytes));
    }

    /// The rate drops to 0 as soon as uploads are overdue, because the latency matters again directly after a burst.
    fn upload_rate(&self, now: Instant) -> f64 {
        match (self.uploads.front(), self.uploads.back()) {
            (Some(&(first, _)), Some(&(last, _))) if now - last < (last - first) / 2 => {
                let bytes: u64 = self.uploads.iter().skip(1).map(|(_, bytes)| bytes).sum();
                bytes as f64 / (last - first).as_secs_f64()
            }
            _ => 0.0,
        }
    }

    fn rest_after(&mut self, took: Duration, now: Instant) -> Duration {
        let rate = MIN_RATE.max(RATE_PER_UPLOAD_RATE * self.upload_rate(now));
        // The limit keeps a single slow request from enlarging the pieces.
        let wanted = (2.0 * took.as_secs_f64() * rate).min(2.0 * self.piece() as f64);
        self.wanted_piece += (wanted - self.wanted_piece) / 4.0;
        if self.has_rests() { took.min(MAX_REST) } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The piece and whether it has a rest, on a drive of 500 MB/s with this latency.
    fn settle(state: &mut State, latency_us: u64, now: Instant) -> (usize, bool) {
        let mut rest = Duration::ZERO;
        for _ in 0..50 {
            rest = state.rest_after(Duration::from_micros(latency_us + state.piece() as u64 / 500), now);
        }
        (state.piece(), !rest.is_zero())
    }

    #[test]
    fn pieces_grow_only_on_a_slow_drive_and_during_a_burst() {
        let (state, began) = (&mut State::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        state.note_upload(32 << 20, began);
        assert_eq!(settle(state, 100, began), (MIN_PIECE, true));
        state.rest_after(Duration::from_secs(1), began);
        assert_eq!(state.piece(), MIN_PIECE);
        assert_eq!(settle(state, 20_000, began), (MAX_PIECE, false));
        (1..=10).for_each(|number| state.note_upload(32 << 20, at(100 * number)));
        assert_eq!(settle(state, 100, at(1_100)), (MAX_PIECE, false));
        assert_eq!(settle(state, 100, at(1_200)), (MIN_PIECE, true));
    }
}
