use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::thread;

use super::Urgency::{Patient, Urgent};
use super::*;
use crate::BLOCK;

const MIB: usize = 1 << 20;

fn pieces(gate: &Gate, length: usize, urgency: Urgency) -> Vec<usize> {
    let mut pieces = Vec::new();
    let transfer = |piece: Range<usize>| {
        assert_eq!(piece.start, pieces.iter().sum::<usize>());
        pieces.push(piece.len());
        Ok(())
    };
    gate.divide(length, urgency, transfer).unwrap();
    pieces
}

#[test]
fn pieces_are_small_only_while_a_log_is_in_use() {
    let (mut state, began) = (State::default(), Instant::now());
    assert_eq!(state.admit(4 * MIB, Patient, began), Some(MIB));
    state.log_write_begins(BLOCK);
    state.log_write_ends(began);
    let soon = began + LOGS_IDLE_AFTER / 2;
    assert_eq!(state.admit(4 * MIB, Patient, soon), None);
    assert_eq!(state.admit(4 * MIB, Urgent, soon), Some(PIECE_BYTES));
    assert_eq!(state.admit(BLOCK, Patient, soon), Some(BLOCK));
    assert_eq!(state.admit(4 * MIB, Patient, began + LOGS_IDLE_AFTER), Some(MIB));
}

#[test]
fn only_bulk_writes_let_other_transfers_pass_without_a_turn() {
    let admitted_mib = |writes: usize, bytes: usize| {
        let (mut state, now) = (State::default(), Instant::now());
        (0..writes).for_each(|_| state.log_write_begins(bytes));
        std::iter::from_fn(|| state.admit(MIB, Patient, now)).count()
    };
    assert_eq!(admitted_mib(10_000, SMALL_WRITE_BYTES), 0);
    assert_eq!(admitted_mib(2, MIB + SMALL_WRITE_BYTES), 2 * CREDIT_PER_BYTE);
    assert_eq!(admitted_mib(1_000, MIB), MAX_CREDIT_BYTES / MIB);
}

#[test]
fn a_patient_transfer_ends_although_a_log_write_never_does() {
    let gate = Gate::default();
    let _write = gate.log_write(BLOCK);
    let began = Instant::now();
    assert_eq!(pieces(&gate, MIB + 2 * PIECE_BYTES, Patient), [PIECE_BYTES; 6]);
    assert!(began.elapsed() >= 6 * SHORTEST_WAIT, "each piece has waited for the log");
}

#[test]
fn patient_transfers_take_turns() {
    let (gate, in_flight) = (Gate::default(), AtomicUsize::new(0));
    let _write = gate.log_write(BLOCK);
    let transfer = |_| {
        assert_eq!(in_flight.fetch_add(1, Ordering::SeqCst), 0);
        thread::park_timeout(SHORTEST_WAIT);
        in_flight.fetch_sub(1, Ordering::SeqCst);
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| gate.divide(MIB, Patient, transfer).unwrap());
        }
    });
}

#[test]
fn the_drive_rests_as_long_as_a_piece_has_taken_unless_that_piece_has_stalled() {
    let (mut state, began) = (State::default(), Instant::now());
    let took = Duration::from_micros(400);
    state.log_write_begins(BLOCK);
    state.turn_ends(began, began + took);
    assert_eq!(state.rest_until, Some(began + 2 * took));
    let stalled = began + Duration::from_secs(30);
    state.turn_ends(began, stalled);
    assert_eq!(state.rest_until, Some(stalled + LONGEST_PIECE));
}

#[test]
fn the_drive_does_not_rest_while_the_logs_pause() {
    let (mut state, now) = (State::default(), Instant::now());
    state.log_write_begins(BLOCK);
    state.log_write_ends(now);
    let rests = [(); 3].map(|()| {
        state.turn_ends(now, now);
        state.rest_until.is_some()
    });
    assert_eq!(rests, [true, false, false]);
}

#[test]
fn neither_a_log_nor_an_urgent_transfer_waits_for_a_turn_that_hangs() {
    let (gate, (entered, has_entered), (release, released)) = (Gate::default(), channel(), channel::<()>());
    let _write = gate.log_write(BLOCK);
    thread::scope(|scope| {
        let gate = &gate;
        scope.spawn(move || gate.run(|| (entered.send(()), released.recv())));
        has_entered.recv().unwrap();
        drop(gate.log_write(BLOCK));
        assert_eq!(pieces(gate, 2 * PIECE_BYTES, Urgent), [PIECE_BYTES; 2]);
        drop(release);
    });
}

#[test]
fn a_failed_piece_ends_its_transfer_and_its_turn() {
    let gate = Gate::default();
    let _write = gate.log_write(BLOCK);
    gate.divide(MIB, Patient, |_| Err(io::ErrorKind::Other.into())).unwrap_err();
    assert_eq!(pieces(&gate, PIECE_BYTES, Patient), [PIECE_BYTES]);
}

#[test]
fn the_directories_of_one_drive_share_a_gate() {
    let (drives, directory) = (Drives::default(), tempfile::tempdir().unwrap());
    let _write = drives.gate(directory.path()).log_write(BLOCK);
    let absent = directory.path().join("not/created/yet");
    assert_eq!(pieces(&drives.gate(&absent), MIB, Urgent), [PIECE_BYTES; 4]);
    assert_eq!(pieces(&drives.gate(Path::new("/proc")), MIB, Urgent), [MIB]);
}
