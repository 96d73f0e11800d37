use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_disk::{Disk, DiskError};
use aquifer_runtime::{CancellationToken, RateLimiter};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

use crate::ring::{NewNames, RingFile, Zeroer};

/// Pause after the filesystem was found full.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Number of files that are zeroed in advance.
const AHEAD: usize = 2;
/// The longest pause between two writes of zeros, however much the log writes.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A request to remove files. These requests are performed in order, and their number is bounded by that of the files.
#[derive(Debug)]
pub(crate) enum Removal {
    /// Removes a file that is no longer needed.
    Surplus(RingFile),
    /// Removes a file, and adds a new one of its size.
    Replace(RingFile),
    /// Reports that all earlier requests have been performed.
    Confirm(oneshot::Sender<()>),
}

/// The writer's requests for files.
#[derive(Debug)]
pub(crate) struct FileRequests {
    awaited: Arc<Notify>,
    wanted: Arc<Semaphore>,
    written_bytes: Arc<AtomicU64>,
    removals: mpsc::UnboundedSender<Removal>,
    extras: mpsc::Sender<u64>,
}

impl FileRequests {
    /// Asks for a file at once. The next one then comes without being zeroed further.
    pub(crate) fn need_now(&self) {
        self.awaited.notify_one();
    }

    /// Notes a write of this many bytes. The first write to a file means that another one will be needed.
    pub(crate) fn wrote(&self, position: u64, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if position == 0 {
            self.wanted.add_permits(1);
        }
    }

    /// Asks for a file of this size beyond the capacity. False if another one is being made.
    pub(crate) fn add(&self, bytes: u64) -> bool {
        self.extras.try_send(bytes).is_ok()
    }

    /// Queues a removal. It is dropped if the log has ended.
    pub(crate) fn remove(&self, removal: Removal) {
        drop(self.removals.send(removal));
    }
}

/// Zeroes the log's files in advance at a limited rate, adds one when asked to, and removes surplus ones.
///
/// On a busy disk zeros come slowly, so that they do not delay records. The log then uses files that are only reserved.
pub(crate) struct Preallocator {
    disk: Arc<dyn Disk>,
    zeroing: Vec<RingFile>,
    names: NewNames,
    schedule: Schedule,
    zeroed: mpsc::Sender<RingFile>,
    removals: mpsc::UnboundedReceiver<Removal>,
    extras: mpsc::Receiver<u64>,
}

impl Preallocator {
    /// Gives the task, the receiver of zeroed files, and the writer's requests.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        zeroing: Vec<RingFile>,
        names: NewNames,
        bytes_per_second: u64,
    ) -> (Self, mpsc::Receiver<RingFile>, FileRequests) {
        let (zeroed, zeroed_receiver) = mpsc::channel(zeroing.len().max(1));
        let (awaited, wanted) = (Arc::new(Notify::new()), Arc::new(Semaphore::new(AHEAD)));
        let written_bytes = Arc::new(AtomicU64::new(0));
        let schedule = Schedule {
            limiter: RateLimiter::new(bytes_per_second.max(1) as f64).with_max_cost(LONGEST_PAUSE),
            awaited: awaited.clone(),
            wanted: wanted.clone(),
            written_bytes: written_bytes.clone(),
        };
        let (removal_sender, removals) = mpsc::unbounded_channel();
        let (extra_sender, extras) = mpsc::channel(1);
        let file_requests =
            FileRequests { awaited, wanted, written_bytes, removals: removal_sender, extras: extra_sender };
        (Self { disk, zeroing, names, schedule, zeroed, removals, extras }, zeroed_receiver, file_requests)
    }

    /// Runs until the writer has `ended`. An error is the disk's.
    pub(crate) async fn run(self, ended: CancellationToken) -> Result<(), DiskError> {
        let Self { disk, zeroing, names, schedule, zeroed, mut removals, mut extras } = self;
        let pace = |bytes| schedule.wait(bytes);
        let (to_zero, mut reserved) = mpsc::unbounded_channel();
        zeroing.into_iter().for_each(|file| drop(to_zero.send(file)));
        let zero = async {
            while let Some(file) = reserved.recv().await {
                schedule.until_wanted().await;
                let ready = Zeroer::new(disk.clone(), file).run(pace).await?;
                tracing::debug!(file = ready.name, "preallocated a WAL file");
                if zeroed.send(ready).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        let remove = async {
            while let Some(removal) = removals.recv().await {
                match removal {
                    Removal::Surplus(file) => disk.remove(&file.name).await?,
                    Removal::Replace(file) => {
                        let bytes = file.length();
                        disk.remove(&file.name).await?;
                        // The file system frees the space when the file is closed.
                        drop(file);
                        drop(to_zero.send(reserve(&disk, bytes, names.next()).await?));
                    }
                    Removal::Confirm(done) => _ = done.send(()),
                }
            }
            Ok(())
        };
        let add = async {
            while let Some(bytes) = extras.recv().await {
                let file =
                    Zeroer::new(disk.clone(), reserve(&disk, bytes, names.next()).await?).run(pace).await?;
                tracing::info!(
                    file = file.name,
                    "added a WAL file because segments are rolling faster than they are uploaded"
                );
                if zeroed.send(file).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        tokio::select! {
            done = async { tokio::try_join!(zero, remove, add) } => done.map(drop),
            () = ended.cancelled() => Ok(()),
        }
    }
}

/// Creates a file as soon as the filesystem has space for it.
async fn reserve(disk: &Arc<dyn Disk>, bytes: u64, name: String) -> Result<RingFile, DiskError> {
    loop {
        match disk.create(&name, bytes).await {
            Ok(file) => return Ok(RingFile { name, file }),
            Err(error @ DiskError::NoSpace { .. }) => {
                tracing::warn!(%error, "could not allocate a new WAL file; retrying in {RETRY_AFTER:?}");
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Decides when zeros are written. Bytes that the log itself writes count too, so that a busy disk gets few zeros.
struct Schedule {
    limiter: RateLimiter,
    /// Notified when the writer waits for a file.
    awaited: Arc<Notify>,
    /// Counts the files that the writer will need soon.
    wanted: Arc<Semaphore>,
    /// Bytes that the log has written since the last pause.
    written_bytes: Arc<AtomicU64>,
}

impl Schedule {
    /// Waits until another file should be zeroed.
    async fn until_wanted(&self) {
        tokio::select! {
            biased;
            // The notification is kept for `wait`, which then ends the zeroing of this file.
            () = self.awaited.notified() => self.awaited.notify_one(),
            wanted = self.wanted.acquire() => wanted.expect("it is never closed").forget(),
        }
    }

    /// Waits as long as this many bytes should take. False if the writer waits for the file.
    async fn wait(&self, bytes: usize) -> bool {
        let bytes = bytes as u64 + self.written_bytes.swap(0, Ordering::Relaxed);
        // Nothing is reserved, because an interrupted pause must not delay the next file.
        tokio::select! {
            biased;
            () = self.awaited.notified() => false,
            () = tokio::time::sleep(self.limiter.cost(bytes)) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_disk::{SimulatedDisk, SimulatedFaults};
    use aquifer_runtime::{OnEnd, TaskGroup};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The task for three files of this length, with a rate of zeroing.
    async fn of_three_files(
        length: u64,
        bytes_per_second: u64,
        faults: SimulatedFaults,
    ) -> (Preallocator, mpsc::Receiver<RingFile>, FileRequests) {
        let disk = SimulatedDisk::new(1, faults).attach().expect("a disk that nobody has");
        let (mut zeroing, names) = (Vec::new(), NewNames::default());
        for _ in 0..3 {
            let name = names.next();
            let file = disk.create(&name, length).await.expect("there is room");
            zeroing.push(RingFile { name, file });
        }
        Preallocator::new(disk, zeroing, names, bytes_per_second)
    }

    #[tokio::test(start_paused = true)]
    async fn zeroing_stays_slightly_ahead_and_shares_its_rate_with_the_log() {
        let (preallocator, mut zeroed, file_requests) =
            of_three_files(8 << 20, 32 << 20, SimulatedFaults::default()).await;
        let (tasks, ended) = (TaskGroup::new(), CancellationToken::new());
        tasks.spawn("wal-preallocation", OnEnd::Continue, preallocator.run(ended.clone()));

        for _ in 0..AHEAD {
            tokio::time::timeout(SECOND / 3, zeroed.recv()).await.expect("8 of 32 MiB").expect("it runs");
        }
        let more = tokio::time::timeout(100 * SECOND, zeroed.recv()).await;
        assert!(more.is_err(), "the log has not got to any of them");
        file_requests.wrote(0, 16 << 20);
        let begun = tokio::time::Instant::now();
        zeroed.recv().await.expect("the preallocation runs");
        assert_eq!(begun.elapsed().as_millis() / 10, 75, "the time of 24 MiB");
        ended.cancel();
        tasks.shutdown(SECOND).await.expect("it ends");
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_that_waits_gets_a_file_before_it_is_zeroed() {
        const LENGTH: u64 = 64 << 20;
        let slow = SimulatedFaults { latency_ms: 1000, ..SimulatedFaults::default() };
        let (preallocator, mut zeroed, file_requests) = of_three_files(LENGTH, 1 << 20, slow).await;
        let (tasks, ended) = (TaskGroup::new(), CancellationToken::new());
        tasks.spawn("wal-preallocation", OnEnd::Continue, preallocator.run(ended.clone()));

        let begun = tokio::time::Instant::now();
        file_requests.need_now();
        let first = zeroed.recv().await.expect("the preallocation runs");
        assert_eq!((first.name.as_str(), first.length()), ("ring-00000001.wal", LENGTH));
        assert!(begun.elapsed() < 5 * SECOND, "it came after {:?}", begun.elapsed());
        zeroed.recv().await.expect("the preallocation runs");
        assert!(begun.elapsed() > 60 * SECOND, "nobody waited for the second one");
        ended.cancel();
        tasks.shutdown(SECOND).await.expect("it ends");
    }
}
