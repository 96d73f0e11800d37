//! The gate of a drive, which keeps other transfers from delaying the logs on that drive.
//!
//! A synced write waits behind every request that the drive has accepted, whatever its I/O priority. The gate therefore limits what the
//! drive gets beside the logs. The first row that applies decides:
//!
//! | Transfer | Piece | Waits |
//! |---|---|---|
//! | A write of a log | Whole | Never |
//! | No log has written recently | 1 MiB | Never |
//! | The logs write in bulk, which has earned credit | 1 MiB | Never |
//! | An urgent or a small transfer | 256 KiB | Never |
//! | A patient transfer | 256 KiB | For its turn, for the rest after the previous turn, and briefly for the logs |
//!
//! A rest follows a piece only if a log has written since the previous piece, and is as long as the piece. Patient transfers therefore
//! get half of the drive's time while the logs are busy, and nearly all of it while they write rarely. The wait for the logs is limited,
//! so patient transfers also get a share of a drive whose logs write without a pause.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::time::Instant;

use crate::device::DriveId;

/// The largest request beside a log that needs a low latency.
pub const PIECE_BYTES: usize = 256 << 10;
/// The largest request at other times.
const LARGE_PIECE_BYTES: usize = 1 << 20;
/// A transfer of this size delays a log hardly more than the log's own writes do.
const SMALL_TRANSFER_BYTES: usize = 64 << 10;
/// The logs count as idle this long after their last write.
const LOGS_IDLE_AFTER: Duration = Duration::from_millis(250);
/// The bytes of a log write beyond this size earn credit. Smaller writes are those whose latency the gate protects.
const SMALL_WRITE_BYTES: usize = 16 << 10;
/// A logged byte may be uploaded, cached, read for a merge, and written again.
const CREDIT_PER_BYTE: usize = 4;
/// The credit that remains after a burst must be used up quickly.
const MAX_CREDIT_BYTES: usize = 32 << 20;
/// A patient transfer waits for the logs at most this many times as long as the previous piece has taken.
const WAITS_PER_PIECE: u32 = 3;
const SHORTEST_WAIT: Duration = Duration::from_millis(1);
/// A piece that takes longer has usually waited for a processor, or for a bad sector.
const LONGEST_PIECE: Duration = Duration::from_millis(5);

/// How a transfer passes the gate while the logs are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Producers or a failover depend on the transfer, as on an upload.
    Urgent,
    /// The transfer yields to the logs, as a replay or a merge does.
    Patient,
}

/// The gates of a process, one for each drive. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Drives(Arc<Mutex<BTreeMap<DriveId, Gate>>>);

impl Drives {
    /// The gate of the drive that has `path`, which need not exist yet. Blocks.
    pub fn gate(&self, path: &Path) -> Gate {
        DriveId::of(path).map_or_else(Gate::default, |drive| self.0.lock().entry(drive).or_default().clone())
    }
}

/// The gate of one drive. Cheap to clone. A new gate knows of no log, and so delays nothing.
#[derive(Clone, Debug, Default)]
pub struct Gate(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    turn_ended: Condvar,
    logs_paused: Condvar,
}

#[derive(Debug, Default)]
struct State {
    log_writes_in_flight: usize,
    last_log_write: Option<Instant>,
    has_log_written_since_turn: bool,
    credit_bytes: usize,
    /// Patient transfers take numbered turns, in the order of their arrival.
    next_turn: u64,
    current_turn: u64,
    /// The duration of the last turn's piece, and the end of the rest after it.
    last_piece: Duration,
    rest_until: Option<Instant>,
}

impl State {
    fn log_write_begins(&mut self, bytes: usize) {
        self.log_writes_in_flight += 1;
        let earned = bytes.saturating_sub(SMALL_WRITE_BYTES) * CREDIT_PER_BYTE;
        self.credit_bytes = MAX_CREDIT_BYTES.min(self.credit_bytes + earned);
    }

    fn log_write_ends(&mut self, now: Instant) {
        self.log_writes_in_flight -= 1;
        self.last_log_write = Some(now);
        self.has_log_written_since_turn = true;
    }

    /// The size of the next piece of a transfer with `left_bytes`, or `None` if that piece needs a turn.
    fn admit(&mut self, left_bytes: usize, urgency: Urgency, now: Instant) -> Option<usize> {
        let large_piece = left_bytes.min(LARGE_PIECE_BYTES);
        let has_written = self.last_log_write.is_some_and(|at| now < at + LOGS_IDLE_AFTER);
        if self.log_writes_in_flight == 0 && !has_written {
            self.credit_bytes = 0;
            return Some(large_piece);
        }
        if self.credit_bytes >= large_piece {
            self.credit_bytes -= large_piece;
            return Some(large_piece);
        }
        let is_exempt = urgency == Urgency::Urgent || left_bytes <= SMALL_TRANSFER_BYTES;
        is_exempt.then_some(left_bytes.min(PIECE_BYTES))
    }

    fn turn_ends(&mut self, began: Instant, now: Instant) {
        self.last_piece = (now - began).min(LONGEST_PIECE);
        let are_logs_busy =
            std::mem::take(&mut self.has_log_written_since_turn) || self.log_writes_in_flight > 0;
        self.rest_until = are_logs_busy.then_some(now + self.last_piece);
        self.current_turn += 1;
    }

    fn longest_wait_for_logs(&self) -> Duration {
        (self.last_piece * WAITS_PER_PIECE).max(SHORTEST_WAIT)
    }
}

impl Gate {
    /// Calls `transfer` for consecutive pieces of `length` bytes, which begin at block boundaries. It blocks the thread.
    ///
    /// # Errors
    /// The first error of `transfer`.
    pub fn divide(
        &self,
        length: usize,
        urgency: Urgency,
        mut transfer: impl FnMut(Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut start = 0;
        while start < length {
            let (bytes, _pass) = self.enter(length - start, urgency);
            transfer(start..start + bytes)?;
            start += bytes;
        }
        Ok(())
    }

    /// Runs work that cannot be divided, such as the deletion of a file, as one patient piece. It blocks the thread.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let _pass = self.enter(PIECE_BYTES, Urgency::Patient);
        work()
    }

    /// Counts a write of a log until the pass is dropped.
    pub(crate) fn log_write(&self, bytes: usize) -> Pass {
        self.0.state.lock().log_write_begins(bytes);
        Pass::LogWrite(self.clone())
    }

    /// Whether a piece may begin without a turn.
    pub(crate) fn admits(&self, bytes: usize, urgency: Urgency) -> bool {
        self.0.state.lock().admit(bytes, urgency, Instant::now()).is_some()
    }

    /// Blocks until the next piece of a transfer may begin. Returns its size, and its turn if it needed one.
    pub(crate) fn enter(&self, left_bytes: usize, urgency: Urgency) -> (usize, Option<Pass>) {
        let mut state = self.0.state.lock();
        if let Some(bytes) = state.admit(left_bytes, urgency, Instant::now()) {
            return (bytes, None);
        }
        let turn = state.next_turn;
        state.next_turn += 1;
        self.0.turn_ended.wait_while(&mut state, |state| state.current_turn != turn);
        let rest = state.rest_until.map_or(Duration::ZERO, |until| until.duration_since(Instant::now()));
        #[expect(clippy::disallowed_methods, reason = "the rests are shorter than a tick of tokio's timer")]
        MutexGuard::unlocked(&mut state, || std::thread::sleep(rest));
        let limit = state.longest_wait_for_logs();
        self.0.logs_paused.wait_while_for(&mut state, |state| state.log_writes_in_flight > 0, limit);
        (left_bytes.min(PIECE_BYTES), Some(Pass::Turn(self.clone(), Instant::now())))
    }
}

/// An operation in flight that other transfers wait for. Dropping the pass ends it.
#[derive(Debug)]
pub(crate) enum Pass {
    LogWrite(Gate),
    /// The turn of a patient transfer, and its beginning.
    Turn(Gate, Instant),
}

impl Drop for Pass {
    fn drop(&mut self) {
        match self {
            Self::LogWrite(Gate(gate)) => {
                let mut state = gate.state.lock();
                state.log_write_ends(Instant::now());
                if state.log_writes_in_flight == 0 {
                    gate.logs_paused.notify_one();
                }
            }
            Self::Turn(Gate(gate), began) => {
                gate.state.lock().turn_ends(*began, Instant::now());
                gate.turn_ended.notify_all();
            }
        }
    }
}

#[cfg(test)]
mod tests;
