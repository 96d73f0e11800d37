use std::collections::VecDeque;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use aquifer_checksum::Checksum;
use aquifer_disk::{AlignedBuf, BLOCK, BufferPool, DiskError, Pending};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::ack_timeout::{self, AckTimeout};
use crate::frame::{FRAGMENT, Fragment, HEADER, Header, MAX_FRAME};
use crate::future_set::FutureSet;
use crate::preallocation::FileRequests;
use crate::ring::{RESERVE, Ring, RingFile};
use crate::roll::Command;
use crate::scrub::Scrub;
use crate::shared::{Entry, Framed, Shared};
use crate::{Ensemble, Identity, Record, WalConfig, WalDead};

/// Least number of queued bytes for another frame while some are in flight. Fewer bytes wait until these are committed, as each frame
/// costs all copies a message, a write and a sync.
const MIN_PIPELINED_BYTES: u64 = 256 << 10;
/// With mirrors, the log ends if a write takes this long. Other brokers can then take over from the mirrors.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// Smallest part of a record at the end of a frame.
const MIN_PART: usize = 512;

/// The task that writes the log. It makes frames of queued records, keeps several in flight, and commits them in order.
pub(crate) struct Writer<T, S> {
    pub(crate) shared: Arc<Shared<T>>,
    pub(crate) sink: S,
    pub(crate) ring: Ring,
    pub(crate) pool: BufferPool,
    pub(crate) next_frame: NextFrame,
    /// The copies of the segment.
    pub(crate) ensemble: Ensemble,
    pub(crate) ack_timeout: AckTimeout,
    commands: mpsc::Receiver<Command>,
    /// Nothing is committed in this segment any more.
    pub(crate) frozen: bool,
    /// The segment after the frozen one.
    pub(crate) next_segment: Option<(u64, Box<Ensemble>)>,
    /// Whether the wait for a file has been logged for this segment.
    pub(crate) logged_waiting: bool,
    frames_in_flight: usize,
    pub(crate) idle_frame: Duration,
    /// Files that were zeroed.
    zeroed: mpsc::Receiver<RingFile>,
    pub(crate) file_requests: FileRequests,

    pub(crate) taken: VecDeque<Entry<T>>,
    pub(crate) taken_bytes: u64,
    /// Bytes of the first entry's payload that are in a frame already.
    pub(crate) cut: usize,
    /// The checksum of its other bytes, if that of the whole is known.
    rest_checksum: Option<Checksum>,
    /// Frames that are not committed.
    pub(crate) in_flight: VecDeque<FrameInFlight<T>>,
    /// Their writes to the local disk.
    pub(crate) local_writes: FutureSet<LocalWrite>,
    /// Tags of committed records. Reused.
    pub(crate) durable: Vec<T>,
    /// Emptied vectors of tags. Reused.
    pub(crate) spare_tags: Vec<Vec<T>>,
    /// Whether frames with records were sent after the last frame without any.
    pub(crate) needs_idle_frame: bool,
    pub(crate) idle_frame_at: Option<Instant>,
    pub(crate) closing: bool,
    /// When a log that closes checks its mirrors again. It does not wait for those that were slow before.
    pub(crate) recheck_at: Option<Instant>,
    /// Number of trimmed frames that the last frame has announced.
    pub(crate) announced_frames: u64,
    pub(crate) scrub: Scrub,
}

/// The fields of the next frame's header.
#[derive(Debug)]
pub(crate) struct NextFrame {
    pub(crate) identity: Identity,
    pub(crate) segment: u64,
    pub(crate) sequence: u64,
    /// The LSN of the next record, or of the partly written one.
    pub(crate) lsn: u64,
    /// The LSN after the last record of any frame, whole or not.
    pub(crate) touched: u64,
    pub(crate) checksum: u32,
    /// The trimmed end that the last frame has announced.
    pub(crate) trimmed: u64,
}

/// A frame that is not committed.
pub(crate) struct FrameInFlight<T> {
    pub(crate) sequence: u64,
    pub(crate) issued: Instant,
    /// Whether it is synced to the local disk.
    pub(crate) synced: bool,
    /// Whether a mirror has acknowledged it.
    pub(crate) is_on_a_mirror: bool,
    /// Whether its wait counts as a [delay](crate::delays).
    pub(crate) is_judged: bool,
    /// The LSN after its last whole record.
    pub(crate) end: u64,
    /// The trimmed end that it announces.
    pub(crate) trimmed: u64,
    /// Bytes that it took from the queue.
    pub(crate) bytes: u64,
    pub(crate) tags: Vec<T>,
    /// Its records. If they are not committed when the segment freezes, they are written again in the next one.
    pub(crate) records: Vec<Record>,
}

/// The write of a frame to the local disk.
pub(crate) struct LocalWrite {
    sequence: u64,
    write: Pending<()>,
}

impl Future for LocalWrite {
    type Output = (u64, Result<(), DiskError>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let sequence = self.sequence;
        Pin::new(&mut self.write).poll(context).map(|result| (sequence, result))
    }
}

/// Wakes all waiters when the writer ends, also by a panic.
struct EndGuard<T>(Arc<Shared<T>>);

impl<T> Drop for EndGuard<T> {
    fn drop(&mut self) {
        if !self.0.ended.is_cancelled() {
            self.0.die(
                "the WAL writer stopped unexpectedly; restart the node (no acknowledged records are lost)"
                    .to_owned(),
            );
        }
    }
}

impl<T, S: FnMut(&mut Vec<T>)> Writer<T, S> {
    /// Writes the segment's first frame, which has no records and says where the segment before ends.
    ///
    /// Recovered records may be served only after that. From then on a recovery would notice if they were lost.
    pub(crate) async fn begin(&mut self) -> Result<(), DiskError> {
        self.issue_empty();
        let synced =
            self.local_writes.next().await.expect("there is room for one frame in a log that begins");
        self.note_reached(self.next_frame.lsn);
        self.local_write_done(synced)
    }

    pub(crate) fn note_reached(&self, end: u64) {
        let now = (self.next_frame.segment, end, self.ring.current().number_and_length());
        self.shared.witness(|reached| (reached.segment, reached.end, reached.file) = now);
    }

    /// Runs until the log fails, or until all queued records are committed after a close or `stopping`.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) async fn run(mut self, stopping: aquifer_runtime::CancellationToken) -> Result<(), WalDead> {
        let ending = EndGuard(self.shared.clone());
        // These futures outlive the iterations, because registering them again would be a large part of a small frame's cost.
        let (mut idle, mut check) = (pin!(sleep_until(Instant::now())), pin!(sleep_until(Instant::now())));
        let mut stopped = pin!(stopping.cancelled());
        loop {
            let (bytes, closing) = self.shared.take(&mut self.taken);
            self.taken_bytes += bytes;
            if closing && !self.closing {
                self.recheck_at = Some(Instant::now() + ack_timeout::SHORTEST);
            }
            self.closing = closing;
            if self.shared.dead().is_some() {
                return Ok(());
            }
            self.try_roll();
            self.continue_scrub();
            self.issue();
            self.check_invariants();
            self.shared.set_awaits_commit(self.frozen || !self.in_flight.is_empty());
            *self.shared.writing_since.lock() = self.oldest_write().map(|flight| flight.issued);
            let disk_deadline = self.disk_deadline();
            if disk_deadline.is_some_and(|at| at <= Instant::now()) {
                self.shared.die(format!(
                    "a disk write has not completed for {DISK_TIMEOUT:?}; check the disk of wal.dir. If the WAL is mirrored, other brokers take over its partitions"
                ));
                return Err(self.shared.death());
            }
            if self.closing && self.taken.is_empty() && self.all_done() {
                break;
            }
            if !self.shared.wake_at(self.wake_threshold()) {
                continue;
            }
            if let Some(at) = self.idle_frame_at
                && idle.deadline() != at
            {
                idle.as_mut().reset(at);
            }
            let reported = self.ensemble.reported();
            let late_at = self.ensemble.owing_since().map(|since| since + self.ack_timeout(Instant::now()));
            let next_check = late_at.into_iter().chain(self.recheck_at).chain(disk_deadline).min();
            // A check that comes too early does no harm, so the timer is rarely changed.
            if let Some(at) = next_check
                && (at < check.deadline() || check.is_elapsed())
            {
                check.as_mut().reset(at);
            }
            tokio::select! {
                biased;
                Some(synced) = self.local_writes.next() => {
                    if let Err(error) = self.local_write_done(synced) {
                        self.shared.die(error.to_string());
                        return Err(self.shared.death());
                    }
                }
                () = reported => {
                    self.refresh_members();
                    self.commit();
                }
                // The next segment begins before another command is taken, as only then it can freeze.
                Some(order) = self.commands.recv(), if self.next_segment.is_none() => self.execute(order),
                () = check.as_mut(), if next_check.is_some() => self.check_members(),
                () = self.shared.wake.notified() => {}
                Some(file) = self.zeroed.recv() => {
                    self.ring.zeroed(file);
                    self.publish(0);
                }
                () = idle.as_mut(), if self.idle_frame_at.is_some() => self.write_idle_frame(),
                () = stopped.as_mut(), if !self.closing => self.shared.close(),
            }
        }
        self.shared.end();
        drop(ending);
        Ok(())
    }

    /// When the local disk has taken too long. Never without mirrors.
    fn disk_deadline(&self) -> Option<Instant> {
        let oldest = self.oldest_write()?;
        (self.ensemble.copies() > 1).then(|| oldest.issued + DISK_TIMEOUT)
    }

    /// How long a mirror may owe an acknowledgement before it counts as slow.
    pub(crate) fn ack_timeout(&self, now: Instant) -> Duration {
        let on_own_disk = self.oldest_write().map(|flight| flight.issued);
        // A log that closes must not wait long for mirrors that may have stopped too.
        let on_all_mirrors = if self.closing { None } else { self.ensemble.all_owing_since() };
        let oldest = on_own_disk.into_iter().chain(on_all_mirrors).min();
        let in_flight = oldest.map(|since| now.duration_since(since));
        self.ack_timeout.get(in_flight.unwrap_or_default())
    }

    /// Whether there is nothing left to wait for.
    pub(crate) fn all_done(&self) -> bool {
        self.local_writes.is_empty() && self.in_flight.iter().all(|flight| flight.bytes == 0)
    }

    /// How many queued bytes the writer should be woken for.
    fn wake_threshold(&self) -> u64 {
        if self.in_flight.is_empty() {
            1
        } else if self.in_flight.len() < self.frames_in_flight {
            MIN_PIPELINED_BYTES.saturating_sub(self.taken_bytes).max(1)
        } else {
            u64::MAX
        }
    }

    /// Sends the frames that are due.
    fn issue(&mut self) {
        while !self.frozen && self.in_flight.len() < self.frames_in_flight {
            let hurried =
                self.shared.is_disk_awaited(!self.in_flight.is_empty() && self.local_writes.is_empty());
            // Frames that someone awaits on the local disk do not wait for the mirrors of the frame before.
            let due = self.in_flight.is_empty() || self.taken_bytes >= MIN_PIPELINED_BYTES || hurried;
            if !self.taken.is_empty() && !due {
                return;
            }
            if self.taken.is_empty() || !self.issue_records() {
                // The queued records have no space. A frame that announces a trim may free some.
                if self.is_notice_due() {
                    self.issue_empty();
                }
                return;
            }
        }
    }

    /// Sends one frame of queued records. False if there is no space for it.
    fn issue_records(&mut self) -> bool {
        let mirrors_room = self.ensemble.free_record_space();
        let room = mirrors_room.min(self.ring.free_space().saturating_sub(RESERVE));
        let Some(largest) = self.largest_frame(room) else { return false };
        let mut frame = self.pool.take(self.wanted_bytes(largest));
        frame.extend_zeros(HEADER);
        let lsn = self.next_frame.lsn;
        let continues = self.cut > 0;
        let mut fragments = 0;
        let mut bytes = 0;
        let mut checksum = Checksum::default();
        let mut tags = self.spare_tags.pop().unwrap_or_default();
        let mut records = Vec::new();
        while let Some(entry) = self.taken.front() {
            let left = entry.record.payload.len() - self.cut;
            let space = largest - frame.len();
            if space < FRAGMENT + left.min(MIN_PART) {
                break;
            }
            let part = left.min(space - FRAGMENT);
            // Members keep a frame until all of its records are trimmed. If they have no space for the rest of a record, a frame with its
            // first part could not be trimmed, nor the records in front of it. So the record begins the next frame.
            let is_cut = fragments > 0 && part < left;
            if is_cut && frames_bytes((left - part) as u64) > mirrors_room.saturating_sub(largest as u64) {
                break;
            }
            let rest = if self.cut == 0 { entry.record.payload.checksum() } else { self.rest_checksum };
            let split = rest.map(|rest| rest.split(&entry.record.payload[self.cut..], part));
            let (part_checksum, rest) = split.unzip();
            self.rest_checksum = rest;
            Fragment::write(&mut frame, &mut checksum, &entry.record, self.cut, part, part_checksum);
            fragments += 1;
            bytes += part as u64;
            if part < left {
                self.cut += part;
                break;
            }
            self.cut = 0;
            bytes += FRAGMENT as u64;
            self.next_frame.lsn += 1;
            let Entry { record, tag } = self.taken.pop_front().expect("the loop has read the entry");
            tags.push(tag);
            records.push(record);
        }
        self.taken_bytes -= bytes;
        self.needs_idle_frame = true;
        let checksum = checksum.crc();
        let contents = Contents { lsn, continues, fragments, checksum, bytes, tags, records };
        self.launch(frame, contents, Delivery::Immediate);
        self.publish(bytes);
        true
    }

    /// The size of a frame with all queued records, at most `largest`.
    fn wanted_bytes(&self, largest: usize) -> usize {
        let mut wanted = HEADER;
        for entry in &self.taken {
            wanted += FRAGMENT + entry.record.payload.len();
            if wanted >= largest {
                return largest;
            }
        }
        wanted
    }

    /// The size of the largest frame that fits into the file and into what the members have granted.
    pub(crate) fn largest_frame(&mut self, granted: u64) -> Option<usize> {
        let largest = self.ring.largest_frame(self.next_frame.touched);
        if largest.is_none() {
            self.file_requests.need_now();
        }
        let granted = usize::try_from(granted).unwrap_or(usize::MAX) / BLOCK * BLOCK;
        largest.map(|largest| largest.min(MAX_FRAME).min(granted)).filter(|largest| *largest > 0)
    }

    pub(crate) fn launch(&mut self, mut frame: AlignedBuf, contents: Contents<T>, delivery: Delivery) {
        let Contents { lsn, continues, fragments, checksum, bytes, tags, records } = contents;
        let sequence = self.next_frame.sequence;
        let announced_frames = std::mem::replace(&mut self.announced_frames, self.shared.freed_frames());
        self.shared.frame_issued();
        let trimmed = self.shared.trimmed_end();
        let announces_trim = trimmed > self.next_frame.trimmed || self.announced_frames > announced_frames;
        let header = Header {
            identity: self.next_frame.identity,
            continues,
            epoch: self.next_frame.segment,
            segment: self.next_frame.segment,
            sequence,
            lsn,
            oldest_in_flight: self.oldest_write().map_or(sequence, |flight| flight.sequence),
            commit_lsn: self.shared.committed_end(),
            trim_lsn: trimmed,
            body_length: 0,
            fragments,
            previous_checksum: self.next_frame.checksum,
            body_checksum: checksum,
        };
        debug_assert!(!self.frozen || fragments == 0, "a frozen segment receives no records");
        debug_assert!(header.trim_lsn <= header.commit_lsn, "only committed records are trimmed");
        debug_assert!(header.commit_lsn <= header.lsn, "a committed record is never written again");
        self.next_frame.touched = header.touched_end();
        self.next_frame.checksum = header.seal(&mut frame);
        self.next_frame.sequence += 1;
        self.next_frame.trimmed = trimmed;
        self.idle_frame_at = None;
        let place = self.ring.place(frame.len());
        self.file_requests.wrote(place.position, frame.len());
        self.scrub.launched(sequence, place.position);
        let frame = Arc::new(frame);
        let issued = Instant::now();
        let shared = || Bytes::from_owner(SharedFrame(frame.clone()));
        match delivery {
            Delivery::WithNextFrame if !announces_trim => self.ensemble.defer(shared, issued),
            _ => self.ensemble.send(shared, issued),
        }
        self.shared.index.add(&place, shared);
        let write = place.file.write(place.position, frame);
        self.local_writes.push(LocalWrite { sequence, write });
        let is_judged = self.in_flight.is_empty() && (1..MIN_PIPELINED_BYTES).contains(&bytes);
        self.in_flight.push_back(FrameInFlight {
            sequence,
            issued,
            synced: false,
            is_on_a_mirror: false,
            is_judged,
            end: self.next_frame.lsn,
            trimmed,
            bytes,
            tags,
            records,
        });
    }

    /// The oldest frame that is not synced to the local disk.
    pub(crate) fn oldest_write(&self) -> Option<&FrameInFlight<T>> {
        self.in_flight.iter().find(|flight| !flight.synced)
    }

    /// Publishes how much space is left.
    pub(crate) fn publish(&self, bytes: u64) {
        let (room, total) = (self.ring.free_space().min(self.ensemble.granted()), self.ring.total());
        self.shared.framed(&Framed {
            bytes,
            end: self.next_frame.touched,
            room,
            total,
            files_used: total - self.ring.free_space(),
            oldest_file: self.ring.oldest_file(),
            mirrors_percent: self.ensemble.fill_percent(),
            window_bytes: self.ensemble.window_bytes(),
        });
    }
}

/// Maximum size of the frames for this many bytes of a record.
fn frames_bytes(part: u64) -> u64 {
    const FRAME_COST: u64 = 2 * BLOCK as u64;
    part + (part / (MAX_FRAME as u64 / 2) + 2) * FRAME_COST
}

/// The content of a frame.
pub(crate) struct Contents<T> {
    pub(crate) lsn: u64,
    pub(crate) continues: bool,
    pub(crate) fragments: u32,
    /// The body's checksum.
    pub(crate) checksum: u32,
    /// Bytes that were taken from the queue.
    pub(crate) bytes: u64,
    /// The tags and the records that end in this frame.
    pub(crate) tags: Vec<T>,
    pub(crate) records: Vec<Record>,
}

/// When the mirrors receive a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Delivery {
    Immediate,
    /// A frame that announces a trim is sent immediately nevertheless.
    WithNextFrame,
}

/// The frame's bytes, which the disk and the connections to the mirrors read at the same time.
struct SharedFrame(Arc<AlignedBuf>);

impl AsRef<[u8]> for SharedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl<T, S> Writer<T, S> {
    pub(crate) fn new(start: Start<T>, sink: S, config: &WalConfig) -> Self {
        let Start { shared, ring, pool, next_frame, ensemble, commands, zeroed, file_requests } = start;
        Self {
            shared,
            sink,
            ring,
            pool,
            next_frame,
            ensemble,
            ack_timeout: AckTimeout::new(Instant::now()),
            commands,
            frozen: false,
            next_segment: None,
            logged_waiting: false,
            frames_in_flight: config.frames_in_flight.clamp(1, WalConfig::MAX_IN_FLIGHT),
            idle_frame: config.idle_frame,
            zeroed,
            file_requests,
            taken: VecDeque::new(),
            taken_bytes: 0,
            cut: 0,
            rest_checksum: None,
            in_flight: VecDeque::new(),
            local_writes: FutureSet::new(),
            durable: Vec::new(),
            spare_tags: Vec::new(),
            needs_idle_frame: false,
            idle_frame_at: None,
            closing: false,
            recheck_at: None,
            announced_frames: 0,
            scrub: Scrub::default(),
        }
    }
}

/// The initial state of a writer.
pub(crate) struct Start<T> {
    pub(crate) shared: Arc<Shared<T>>,
    pub(crate) ring: Ring,
    pub(crate) pool: BufferPool,
    pub(crate) next_frame: NextFrame,
    pub(crate) ensemble: Ensemble,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) zeroed: mpsc::Receiver<RingFile>,
    pub(crate) file_requests: FileRequests,
}
