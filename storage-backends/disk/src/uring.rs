#![expect(unsafe_code, reason = "the kernel is given addresses; this is where they are kept alive")]

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use io_uring::squeue::{Entry, Flags};
use io_uring::{IoUring, opcode, types};

use crate::mailbox::{Mailbox, Operation};
use crate::{DeviceFailure, DiskError, SyncStrategy};

/// The maximum number of operations in flight; others wait in the backlog. One log does not benefit from more
/// parallelism.
const FLIGHTS: usize = 28;
/// Each flight takes at most two entries (a write and its sync), and the event one.
const ENTRIES: u32 = 64;
/// Marks the completion of the event's read.
const EVENT: u64 = u64::MAX;

/// A ring and what is in flight on it, used by one thread.
pub(crate) struct Ring {
    ring: IoUring,
    flights: Flights,
    event: File,
    /// Where the kernel puts the event's counter. Leaked, so that no order of shutting down can free it too early.
    counter: *mut u64,
    armed: bool,
}

/// The operations in flight. Their buffers and files stay here until the kernel completes them.
struct Flights {
    slots: Vec<Option<Flight>>,
    count: usize,
}

struct Flight {
    operation: Operation,
    /// The result of the read or write, once known.
    result: Option<i32>,
    /// The result of the linked sync; known from the start if there is none.
    sync_result: Option<i32>,
    /// The kernel may have run the linked sync before the write had ended.
    unlinked: bool,
}

impl Drop for Flights {
    fn drop(&mut self) {
        // Operations remain only if the ring is broken or this thread panics. Their buffers are leaked,
        // because the kernel may still use them. Dropping the senders notifies the callers.
        for flight in self.slots.drain(..).flatten() {
            match flight.operation {
                Operation::Read { file, buffer, .. } => std::mem::forget((file, buffer)),
                Operation::Write { file, blocks, .. } => std::mem::forget((file, blocks)),
            }
        }
    }
}

/// Rejects a ring that could be set up, but on which every operation would fail.
fn usable(ring: IoUring) -> io::Result<IoUring> {
    // Linux 5.1 to 5.5 have rings without the read and write operations. This feature arrived together with them.
    if !ring.params().is_feature_rw_cur_pos() {
        return Err(io::Error::other("the kernel's io_uring has no read and write operations"));
    }
    // A seccomp profile may allow `io_uring_setup` and deny `io_uring_enter`.
    ring.submit()?;
    Ok(ring)
}

impl Ring {
    /// Sets up a ring for the calling thread.
    pub(crate) fn new(event: File) -> Result<Self, DiskError> {
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .build(ENTRIES)
            // Kernels before 6.1 do not support these two flags.
            .or_else(|error| match error.raw_os_error() {
                Some(libc::EINVAL) => IoUring::new(ENTRIES),
                _ => Err(error),
            })
            .and_then(usable)
            .map_err(|error| DiskError::RingUnavailable { cause: error.to_string() })?;
        let slots = (0..FLIGHTS).map(|_| None).collect();
        let counter = Box::leak(Box::new(0_u64));
        Ok(Self { ring, flights: Flights { slots, count: 0 }, event, counter, armed: false })
    }

    /// Serves a mailbox until it is closed and everything in it is done.
    ///
    /// A write of at most `plain_bytes` uses [`write_now`] if it is the only operation.
    pub(crate) fn serve(mut self, mailbox: &Mailbox, strategy: SyncStrategy, plain_bytes: usize) {
        let mut backlog = VecDeque::new();
        loop {
            // Arm before checking the mailbox, so that no wake-up is lost.
            self.arm();
            let closed = mailbox.take(&mut backlog);
            while self.flights.count < FLIGHTS
                && let Some(operation) = backlog.pop_front()
            {
                match mailbox.failure() {
                    Some(failure) => operation.refuse(failure.clone().into()),
                    None if self.idle() && backlog.is_empty() && operation.writes_at_most(plain_bytes) => {
                        write_now(mailbox, operation);
                    }
                    None => self.start(operation, strategy),
                }
            }
            if closed && backlog.is_empty() && self.flights.count == 0 {
                return;
            }
            if let Err(error) = self.turn(mailbox) {
                // The ring itself is broken: whatever is in flight is unknown, so nothing may be acknowledged.
                mailbox.fail(DeviceFailure::new(
                    "the io_uring instance",
                    "io_uring_enter",
                    error.to_string(),
                ));
                return;
            }
        }
    }

    /// Nothing is in flight.
    pub(crate) fn idle(&self) -> bool {
        self.flights.count == 0
    }

    fn arm(&mut self) {
        if !self.armed {
            let event = types::Fd(self.event.as_raw_fd());
            let read = opcode::Read::new(event, self.counter.cast(), size_of::<u64>() as u32)
                .build()
                .user_data(EVENT);
            self.push(&read);
            self.armed = true;
        }
    }

    /// Begins an operation; needs a free slot.
    pub(crate) fn start(&mut self, operation: Operation, strategy: SyncStrategy) {
        let slot =
            self.flights.slots.iter().position(Option::is_none).expect("the caller counts the flights");
        let file = types::Fd(operation.file().file.as_raw_fd());
        let user_data = (slot as u64) << 1;
        let linked = strategy == SyncStrategy::LinkedSync && matches!(operation, Operation::Write { .. });
        let sync_result = if linked { None } else { Some(0) };
        let flight = Flight { operation, result: None, sync_result, unlinked: false };
        // Store the flight before the kernel gets the buffer's address, which is stable when the `Flight`
        // moves.
        let flight = self.flights.slots[slot].insert(flight);
        self.flights.count += 1;
        let entry = match &mut flight.operation {
            Operation::Read { position, buffer, .. } => {
                opcode::Read::new(file, buffer.address_mut(), length(buffer.len())).offset(*position).build()
            }
            Operation::Write { position, blocks, .. } => {
                let flags = if linked { 0 } else { libc::RWF_DSYNC };
                opcode::Write::new(file, blocks.address(), length(blocks.len()))
                    .offset(*position)
                    .rw_flags(flags)
                    .build()
            }
        };
        if linked {
            self.push(&entry.flags(Flags::IO_LINK).user_data(user_data));
            self.push(&sync(file, slot));
        } else {
            self.push(&entry.user_data(user_data));
        }
    }

    fn push(&mut self, entry: &Entry) {
        // SAFETY: the kernel may use an entry's memory and descriptor until it completes. Buffers and files are owned
        // by a `Flight`, which leaves its slot only in `Flights::land`, after the kernel has answered all its entries, and is
        // never freed if this thread panics; a buffer is heap memory that does not move with its owner, a write's
        // buffer is shared but not mutable while shared, and a read's buffer is touched by nobody else. The
        // event's counter is leaked and touched by the kernel only; the event's descriptor lives as long as `self.ring`
        // and is referenced by the kernel from submission on.
        let pushed = unsafe { self.ring.submission().push(entry) };
        pushed.expect("the queue has room for all flights and the event");
    }

    /// Submits the started operations, waits for at least one completion, and processes all completions.
    pub(crate) fn turn(&mut self, mailbox: &Mailbox) -> io::Result<()> {
        match self.ring.submit_and_wait(1) {
            Ok(_) => {}
            // A signal, or a moment's lack of kernel memory: what was not submitted is still queued.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::EBUSY)) => {}
            Err(error) => return Err(error),
        }
        if !self.ring.submission().is_empty() {
            self.flights.unlink();
        }
        let mut to_sync = Vec::new();
        for completion in self.ring.completion() {
            if completion.user_data() == EVENT {
                self.armed = false;
            } else {
                to_sync.extend(self.flights.land(mailbox, completion.user_data(), completion.result()));
            }
        }
        for (slot, file) in to_sync {
            self.push(&sync(file, slot));
        }
        Ok(())
    }
}

/// A sync of the file that the flight in this slot writes.
fn sync(file: types::Fd, slot: usize) -> Entry {
    let sync = opcode::Fsync::new(file).flags(types::FsyncFlags::DATASYNC).build();
    sync.user_data((slot as u64) << 1 | 1)
}

impl Flights {
    /// Handles a partial submission, which breaks links: a sync no longer waits for a write that was
    /// submitted without it.
    fn unlink(&mut self) {
        for flight in self.slots.iter_mut().flatten().filter(|flight| flight.sync_result.is_none()) {
            flight.unlinked = true;
        }
    }

    /// Records a completion, and responds once all results of the operation are known. Returns the slot and
    /// the file if a write needs another sync first.
    fn land(&mut self, mailbox: &Mailbox, user_data: u64, result: i32) -> Option<(usize, types::Fd)> {
        let number = (user_data >> 1) as usize;
        let slot = &mut self.slots[number];
        let flight = slot.as_mut().expect("the kernel answers each entry once");
        *(if user_data & 1 == 0 { &mut flight.result } else { &mut flight.sync_result }) = Some(result);
        let (result, sync_result) = (flight.result?, flight.sync_result?);
        if std::mem::take(&mut flight.unlinked) && result >= 0 && sync_result >= 0 {
            flight.sync_result = None;
            return Some((number, types::Fd(flight.operation.file().file.as_raw_fd())));
        }
        let flight = slot.take().expect("taken once");
        self.count -= 1;
        answer(mailbox, flight.operation, result, sync_result);
        None
    }
}

/// Writes and syncs with plain system calls, and sends the result.
///
/// With io_uring, a kernel thread runs a linked sync or the flush of `RWF_DSYNC`, and must wait for a CPU on
/// a busy machine. That cost pays off only if other writes can proceed meanwhile.
pub(crate) fn write_now(mailbox: &Mailbox, operation: Operation) {
    let Operation::Write { file, position, blocks, .. } = &operation else {
        unreachable!("reads are for the ring")
    };
    let code = |result: io::Result<usize>| match result {
        Ok(done) => done as i32,
        Err(error) => -error.raw_os_error().unwrap_or(libc::EIO),
    };
    let result = code(file.file.write_at(blocks, *position));
    let sync_result = if result < 0 { result } else { code(file.file.sync_data().map(|()| 0)) };
    answer(mailbox, operation, result, sync_result);
}

/// Sends an operation's result to its caller.
fn answer(mailbox: &Mailbox, operation: Operation, result: i32, sync_result: i32) {
    let what = operation.describe();
    let outcome = |expected: usize| {
        if result < 0 {
            Err(io::Error::from_raw_os_error(-result))
        } else if result as usize != expected {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("only {result} bytes were transferred")))
        } else {
            Ok(())
        }
    };
    match operation {
        Operation::Read { file, buffer, reply, .. } => {
            reply.send(match (outcome(buffer.len()), mailbox.failure()) {
                (_, Some(failure)) => Err(failure.clone().into()),
                (Ok(()), None) => Ok(buffer),
                (Err(error), None) => Err(DiskError::io(&file.path, what, &error)),
            });
        }
        Operation::Write { file, blocks, reply, .. } => {
            let mut outcome = outcome(blocks.len()).map_err(|error| (what, error));
            if outcome.is_ok() && sync_result < 0 {
                outcome = Err(("fdatasync".to_owned(), io::Error::from_raw_os_error(-sync_result)));
            }
            if let Err((what, error)) = outcome {
                mailbox.fail(DeviceFailure::new(&file.path, what, error.to_string()));
            }
            // After a failure, even a successful write is not acknowledged.
            reply.send(mailbox.failure().map_or(Ok(()), |failure| Err(failure.clone().into())));
        }
    }
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("one operation is far below 4 GiB")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use tokio::sync::oneshot;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::directory::RawFile;
    use crate::{BLOCK, BufferPool};

    #[test]
    #[ignore = "needs io_uring"]
    fn dropping_a_ring_fails_its_pending_operations() {
        let file = File::open("/dev/zero").expect("it is there");
        let file = Arc::new(RawFile { file, path: "/dev/zero".into(), length: BLOCK as u64 });
        let mut ring = Ring::new(crate::sys::eventfd().expect("an eventfd").into()).expect("a ring");
        let (reply, mut answer) = oneshot::channel();
        let mut buffer = BufferPool::new().take(BLOCK);
        buffer.set_len(BLOCK);
        ring.start(Operation::Read { file, position: 0, buffer, reply: reply.into() }, SyncStrategy::Dsync);
        assert!(matches!(answer.try_recv(), Err(TryRecvError::Empty)));
        drop(ring);
        assert!(matches!(answer.try_recv(), Err(TryRecvError::Closed)));
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn a_write_whose_sync_did_not_wait_for_it_is_synced_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        fs::write(&path, vec![7; BLOCK]).expect("written");
        let file = File::options().write(true).open(&path).expect("it is there");
        let file = Arc::new(RawFile { file, path, length: BLOCK as u64 });
        let mailbox = Mailbox::with_condition();
        let mut ring = Ring::new(crate::sys::eventfd().expect("an eventfd").into()).expect("a ring");
        let (reply, mut answer) = oneshot::channel();
        let blocks = Arc::new(BufferPool::new().zeros(BLOCK));
        ring.start(
            Operation::Write { file, position: 0, blocks, reply: reply.into() },
            SyncStrategy::LinkedSync,
        );
        // Simulate a partial submission that contained only the write.
        ring.flights.unlink();
        let (write, sync) = (0, 1);
        assert!(ring.flights.land(&mailbox, write, BLOCK as i32).is_none());
        assert!(ring.flights.land(&mailbox, sync, 0).is_some(), "it is synced again");
        assert!(matches!(answer.try_recv(), Err(TryRecvError::Empty)));
        assert!(ring.flights.land(&mailbox, sync, 0).is_none());
        assert!(matches!(answer.try_recv(), Ok(Ok(()))));
    }

    #[test]
    fn an_abandoned_mailbox_fails_pending_and_new_operations() {
        let mailbox = Mailbox::with_condition();
        let read = || {
            let file = File::open("/dev/zero").expect("it is there");
            let file = Arc::new(RawFile { file, path: "/dev/zero".into(), length: BLOCK as u64 });
            let (reply, answer) = oneshot::channel();
            mailbox.post(Operation::Read {
                file,
                position: 0,
                buffer: BufferPool::new().take(BLOCK),
                reply: reply.into(),
            });
            answer
        };
        let mut before = read();
        mailbox.abandon();
        assert!(matches!(before.try_recv(), Ok(Err(DiskError::Dead(_)))));
        assert!(matches!(read().try_recv(), Ok(Err(DiskError::Dead(_)))));
    }

    #[test]
    fn a_plain_write_returns_its_result_and_its_failure_kills_the_device() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        fs::write(&path, vec![7; BLOCK]).expect("written");
        let mailbox = Mailbox::with_condition();
        let write = |file: File| {
            let file = Arc::new(RawFile { file, path: path.clone(), length: BLOCK as u64 });
            let (reply, mut answer) = oneshot::channel();
            let blocks = Arc::new(BufferPool::new().zeros(BLOCK));
            write_now(&mailbox, Operation::Write { file, position: 0, blocks, reply: reply.into() });
            answer.try_recv().expect("answered")
        };
        write(File::options().write(true).open(&path).expect("it is there")).expect("written");
        assert_eq!(fs::read(&path).expect("it is there"), vec![0; BLOCK]);
        let error = write(File::open(&path).expect("it is there")).expect_err("open for reading only");
        assert!(matches!(&error, DiskError::Dead(_)), "{error}");
        assert!(mailbox.failure().is_some());
    }
}
