use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::mem;
use std::os::unix::fs::FileExt;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The alignment of direct I/O, in the file and in memory.
const BLOCK: usize = 4096;
/// The buffer size for appends during a write.
const BUFFER: usize = 32 << 20;

/// Group commit: appends that arrive during a write go into the next write.
#[derive(Debug)]
pub(super) struct Log {
    state: Mutex<State>,
    filled: Condvar,
    written: Condvar,
}

#[derive(Debug)]
struct State {
    filling: Buffer,
    /// Bytes that were appended, and those that are durable.
    appended: u64,
    durable: u64,
}

impl Log {
    pub(super) fn new() -> Self {
        let state = State { filling: Buffer::new(), appended: 0, durable: 0 };
        Self { state: Mutex::new(state), filled: Condvar::new(), written: Condvar::new() }
    }

    /// Appends `bytes`, and returns the new end of the log.
    pub(super) fn append(&self, bytes: &[u8]) -> u64 {
        let full = |state: &mut State| state.filling.len() + bytes.len() > BUFFER;
        let mut state = self.lock();
        self.written.wait_while(&mut state, full);
        state.filling.bytes.extend_from_slice(bytes);
        state.appended += bytes.len() as u64;
        self.filled.notify_one();
        state.appended
    }

    pub(super) fn is_durable(&self, end: u64) -> bool {
        self.lock().durable >= end
    }

    pub(super) fn wait(&self, end: u64) {
        self.written.wait_while(&mut self.lock(), |state| state.durable < end);
    }

    /// Writes appended bytes to the circular `file` until a write fails.
    pub(super) fn write(&self, file: &File, length: u64) -> io::Result<Infallible> {
        let (mut writing, mut at) = (Buffer::new(), 0);
        loop {
            let mut state = self.lock();
            self.filled.wait_while(&mut state, |state| state.filling.len() == 0);
            mem::swap(&mut state.filling, &mut writing);
            let end = state.appended;
            drop(state);
            let blocks = writing.blocks();
            if at + blocks.len() as u64 > length {
                at = 0;
            }
            file.write_all_at(blocks, at)?;
            file.sync_data()?;
            at += blocks.len() as u64;
            writing.clear();
            self.lock().durable = end;
            self.written.notify_all();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// A block-aligned buffer.
#[derive(Debug)]
struct Buffer {
    /// Never grows beyond its capacity, so that its address is stable.
    bytes: Vec<u8>,
    start: usize,
}

impl Buffer {
    fn new() -> Self {
        let mut bytes = Vec::<u8>::with_capacity(BUFFER + 2 * BLOCK);
        let start = bytes.as_ptr().align_offset(BLOCK);
        bytes.resize(start, 0);
        Self { bytes, start }
    }

    fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    /// All bytes, and zeros up to the end of a block.
    fn blocks(&mut self) -> &[u8] {
        self.bytes.resize(self.start + self.len().next_multiple_of(BLOCK), 0);
        &self.bytes[self.start..]
    }

    fn clear(&mut self) {
        self.bytes.truncate(self.start);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use super::*;

    #[test]
    fn durable_bytes_are_in_the_file() {
        let file = tempfile::tempfile().expect("a file");
        let (log, copy) = (Arc::new(Log::new()), file.try_clone().expect("a second handle"));
        let writing = Arc::clone(&log);
        let writer = thread::Builder::new().spawn(move || writing.write(&copy, 1 << 20)).expect("a thread");
        log.append(&[1; 10]);
        let end = log.append(&[2; 5000]);
        log.wait(end);
        assert!(log.is_durable(5010) && !log.is_durable(5011));
        let mut found = vec![0; file.metadata().expect("a size").len() as usize];
        file.read_exact_at(&mut found, 0).expect("it is there");
        assert_eq!(found.len() % BLOCK, 0);
        assert_eq!(found.iter().filter(|byte| **byte == 2).count(), 5000);
        assert!(!writer.is_finished());
    }
}
