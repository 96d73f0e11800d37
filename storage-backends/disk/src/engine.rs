use std::convert::Infallible;
use std::fmt;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use aquifer_runtime::boxed;
use parking_lot::Mutex;

use crate::directory::{Directory, RawFile};
use crate::disk::assert_aligned;
use crate::gate::Pass;
use crate::mailbox::{Mailbox, Operation};
use crate::probe::{self, ProbeResult};
use crate::uring::Ring;
use crate::{
    AlignedBuf, BLOCK, BlockFile, BufferPool, DeviceFailure, DeviceInfo, Disk, DiskError, DiskOptions,
    DiskStatus, Engine, FileEntry, Gate, Pending, Urgency, device, sys, threads,
};

/// The I/O thread's name, as `top -H` shows it.
const THREAD: &str = "aquifer-disk";
/// How long dropping a disk waits for operations in flight.
const ENDING: Duration = Duration::from_secs(2);
/// How long opening a file waits for the writes of a killed process to complete.
const LANDING: Duration = Duration::from_secs(10);
/// The polling interval for that wait. The kernel has no way to wait for the lock with a timeout.
const LANDING_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A real directory with a thread that does its I/O.
#[derive(Debug)]
pub(crate) struct RealDisk {
    running: Arc<Running>,
    info: DeviceInfo,
}

/// The thread, for as long as a disk or a file needs it.
struct Running {
    mailbox: Arc<Mailbox>,
    directory: Arc<Directory>,
    pool: BufferPool,
    gate: Gate,
    thread: IoThread,
}

/// The thread that serves a mailbox. It exits once the mailbox is closed and all operations have completed,
/// which never happens on a hung disk.
struct IoThread {
    /// Disconnected when the thread has released its resources.
    ended: Mutex<Receiver<Infallible>>,
}

impl IoThread {
    fn spawn(
        path: &Path,
        mailbox: Arc<Mailbox>,
        serve: impl FnOnce(&Mailbox) + Send + 'static,
    ) -> Result<Self, DiskError> {
        let (running, ended) = sync_channel(0);
        let body = move || {
            // Dropped last, to signal that the thread has finished.
            let _running = running;
            let attended = MailboxGuard(mailbox);
            let real_time = sys::request_real_time_scheduling();
            tracing::debug!(real_time, "started the I/O thread");
            serve(&attended.0);
        };
        let spawned = std::thread::Builder::new().name(THREAD.to_owned()).spawn(body);
        spawned.map_err(|error| DiskError::io(path, "starting the I/O thread", &error))?;
        Ok(Self { ended: Mutex::new(ended) })
    }

    fn ends_within(&mut self, limit: Duration) -> bool {
        let ended = self.ended.get_mut();
        ended.recv_timeout(limit) != Err(RecvTimeoutError::Timeout)
    }
}

/// Fails all waiting operations when the I/O thread exits, even by a panic.
struct MailboxGuard(Arc<Mailbox>);

impl Drop for MailboxGuard {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.mailbox.close();
        if !self.thread.ends_within(ENDING) {
            let path = self.directory.path.display();
            tracing::warn!(%path, "the disk is not responding; pending writes may still complete later");
        }
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running").field("directory", &self.directory.path).finish_non_exhaustive()
    }
}

impl RealDisk {
    /// Locks the directory, probes it and starts the thread. Blocks for some tens of milliseconds.
    pub(crate) fn start(path: &Path, options: &DiskOptions) -> Result<Self, DiskError> {
        let engine = options.engine;
        let directory = Directory::take(path, true)?;
        let block_device = device::block_device(path);
        if let Some(device) = &block_device
            && device.sector > BLOCK as u64
        {
            return Err(DiskError::SectorTooLarge { path: path.to_owned(), sector: device.sector });
        }
        let pool = BufferPool::new();
        let ((mailbox, directory, measured, thread), fallback) = match engine {
            Engine::Auto => start_either(directory, &pool, block_device.clone())?,
            Engine::Uring => (start_ring(Arc::new(directory), &pool, block_device.clone())?, None),
            Engine::Threads => (start_threads(directory, &pool)?, None),
        };
        let info = DeviceInfo {
            path: path.to_owned(),
            engine: if engine == Engine::Threads || fallback.is_some() { "threads" } else { "io_uring" },
            fallback,
            sync: measured.strategy,
            direct: directory.direct,
            filesystem: sys::filesystem(path).unwrap_or_else(|_| "an unknown filesystem".to_owned()),
            class: device::class(block_device.as_ref(), Some(measured.commit_us)),
            block_device,
            commit_us: Some(measured.commit_us),
        };
        let running = Running { mailbox, directory, pool, gate: options.drives.gate(path), thread };
        Ok(Self { running: Arc::new(running), info })
    }

    fn file(&self, file: RawFile) -> Arc<dyn BlockFile> {
        Arc::new(RealFile { running: self.running.clone(), file: Arc::new(file) })
    }

    /// Runs something that blocks.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        if let Some(failure) = self.running.mailbox.failure() {
            return Err(failure.clone().into());
        }
        let directory = self.running.directory.clone();
        let result = tokio::task::spawn_blocking(move || work(&directory)).await;
        result.unwrap_or_else(|_| {
            Err(DeviceFailure::new(
                &self.info.path,
                "a file operation",
                "the operation panicked, or the process is shutting down",
            )
            .into())
        })
    }
}

type Started = (Arc<Mailbox>, Arc<Directory>, ProbeResult, IoThread);

/// Starts the io_uring engine if possible. Otherwise starts the threads engine, and also returns the reason.
fn start_either(
    directory: Directory,
    pool: &BufferPool,
    block_device: Option<crate::BlockDevice>,
) -> Result<(Started, Option<String>), DiskError> {
    let directory = Arc::new(directory);
    let error = match start_ring(directory.clone(), pool, block_device) {
        Ok(started) => return Ok((started, None)),
        Err(error) => error,
    };
    let Some(obstacle) = error.ring_obstacle() else { return Err(error) };
    let directory =
        Arc::into_inner(directory).expect("the I/O thread releases the directory before it reports");
    Ok((start_threads(directory, pool)?, Some(obstacle)))
}

fn start_ring(
    directory: Arc<Directory>,
    pool: &BufferPool,
    block_device: Option<crate::BlockDevice>,
) -> Result<Started, DiskError> {
    let path = directory.path.clone();
    let bells = sys::eventfd().and_then(|event| Ok((event.try_clone()?, event)));
    let (bell, event) = bells.map_err(|error| DiskError::io(&path, "creating an eventfd", &error))?;
    let mailbox = Arc::new(Mailbox::with_event(bell.into()));
    let (tell, told) = sync_channel::<Result<ProbeResult, DiskError>>(1);
    let thread = {
        let (directory, pool) = (directory.clone(), pool.clone());
        // The ring belongs to the thread that makes it, so that the kernel need not guard it against others.
        IoThread::spawn(&path, mailbox.clone(), move |mailbox| {
            let begin = || {
                let mut ring = Ring::new(event.into())?;
                let measured = probe::ring(&mut ring, mailbox, &directory, &pool, block_device.as_ref())?;
                Ok((ring, measured))
            };
            let begun = begin();
            drop(directory);
            match begun {
                Ok((ring, measured)) => {
                    let (strategy, plain_bytes) = (measured.strategy, measured.plain_bytes);
                    if tell.send(Ok(measured)).is_ok() {
                        ring.serve(mailbox, strategy, plain_bytes);
                    }
                }
                // The receiver is gone only if the starting thread panicked.
                Err(error) => drop(tell.send(Err(error))),
            }
        })?
    };
    let measured = told.recv().unwrap_or_else(|_| {
        Err(DeviceFailure::new(&path, "starting the I/O thread", "the thread panicked").into())
    });
    Ok((mailbox, directory, measured?, thread))
}

fn start_threads(mut directory: Directory, pool: &BufferPool) -> Result<Started, DiskError> {
    let measured = match probe::threads(&directory, pool) {
        Err(DiskError::DirectIoRefused { path, filesystem }) => {
            tracing::warn!(path = %path.display(), filesystem, "the filesystem does not support O_DIRECT; writing through the page cache");
            directory.direct = false;
            probe::threads(&directory, pool)
        }
        other => other,
    }?;
    let mailbox = Arc::new(Mailbox::with_condition());
    let thread = IoThread::spawn(&directory.path, mailbox.clone(), threads::serve)?;
    Ok((mailbox, Arc::new(directory), measured, thread))
}

#[boxed]
impl Disk for RealDisk {
    fn info(&self) -> &DeviceInfo {
        &self.info
    }

    fn path(&self) -> PathBuf {
        self.info.path.clone()
    }

    fn pool(&self) -> &BufferPool {
        &self.running.pool
    }

    fn failure(&self) -> Option<DeviceFailure> {
        self.running.mailbox.failure().cloned()
    }

    fn status(&self) -> Option<DiskStatus> {
        Some(DiskStatus(self.running.mailbox.clone()))
    }

    async fn list(&self) -> Result<Vec<FileEntry>, DiskError> {
        self.blocking(Directory::list).await
    }

    async fn available(&self) -> Result<u64, DiskError> {
        self.blocking(Directory::available).await
    }

    async fn create(&self, name: &str, length: u64) -> Result<Arc<dyn BlockFile>, DiskError> {
        assert_aligned(0, length);
        let name = name.to_owned();
        Ok(self.file(self.blocking(move |directory| directory.create(&name, length)).await?))
    }

    async fn open(&self, name: &str) -> Result<Arc<dyn BlockFile>, DiskError> {
        let start = tokio::time::Instant::now();
        loop {
            let wanted = name.to_owned();
            if let Some(file) = self.blocking(move |directory| directory.open(&wanted)).await? {
                return Ok(self.file(file));
            }
            if start.elapsed() > LANDING {
                return Err(DiskError::Locked { path: self.info.path.join(name), holder: None });
            }
            tokio::time::sleep(LANDING_POLL_INTERVAL).await;
        }
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.blocking(move |directory| directory.rename(&from, &to)).await
    }

    async fn remove(&self, name: &str) -> Result<(), DiskError> {
        let (name, gate) = (name.to_owned(), self.running.gate.clone());
        self.blocking(move |directory| gate.run(|| directory.remove(&name))).await
    }
}

#[derive(Debug)]
struct RealFile {
    running: Arc<Running>,
    file: Arc<RawFile>,
}

impl BlockFile for RealFile {
    fn length(&self) -> u64 {
        self.file.length
    }

    fn path(&self) -> PathBuf {
        self.file.path.clone()
    }

    fn is_reserved(&self) -> bool {
        self.file.is_reserved()
    }

    fn read(&self, position: u64, length: usize) -> Pending<AlignedBuf> {
        assert_aligned(position, length as u64);
        let mut buffer = self.running.pool.take(length);
        buffer.set_len(length);
        let (sender, pending) = Pending::new();
        let reply = self.running.mailbox.under_way.begin(sender);
        self.running.mailbox.post(Operation::Read { file: self.file.clone(), position, buffer, reply });
        pending
    }

    fn write(&self, position: u64, blocks: Arc<AlignedBuf>) -> Pending<()> {
        let bytes = blocks.len();
        let (post, pending) = self.prepare_write(position, blocks);
        post(Some(self.running.gate.log_write(bytes)));
        pending
    }

    fn read_beside_logs(&self, position: u64, length: usize) -> Pending<AlignedBuf> {
        assert_aligned(position, length as u64);
        let (running, file) = (self.running.clone(), self.file.clone());
        if running.mailbox.failure().is_some() {
            return self.read(position, length);
        }
        let (sender, pending) = Pending::new();
        let reply = running.mailbox.under_way.begin(sender);
        // The pieces wait at the gate, which the I/O thread must never do.
        drop(tokio::task::spawn_blocking(move || {
            let mut buffer = running.pool.take(length);
            buffer.set_len(length);
            let read = running.gate.divide(length, Urgency::Patient, |piece| {
                file.file.read_exact_at(&mut buffer[piece.clone()], position + piece.start as u64)
            });
            let failed =
                |error| DiskError::io(&file.path, format!("read of {length} bytes at {position}"), &error);
            // The caller may open the file again as soon as it has the result.
            let result = read.map(|()| buffer).map_err(failed);
            drop((file, running));
            reply.send(result);
        }));
        pending
    }

    fn write_beside_logs(&self, position: u64, blocks: Arc<AlignedBuf>, urgency: Urgency) -> Pending<()> {
        let (bytes, gate) = (blocks.len(), self.running.gate.clone());
        let (post, pending) = self.prepare_write(position, blocks);
        match gate.admits(bytes, urgency) {
            true => post(None),
            false => drop(tokio::task::spawn_blocking(move || post(gate.enter(bytes, urgency).1))),
        }
        pending
    }
}

impl RealFile {
    /// Returns a function that hands the write to the I/O thread, and the result of that write.
    fn prepare_write(
        &self,
        position: u64,
        blocks: Arc<AlignedBuf>,
    ) -> (impl FnOnce(Option<Pass>) + Send + 'static, Pending<()>) {
        assert_aligned(position, blocks.len() as u64);
        assert!(position + blocks.len() as u64 <= self.file.length, "a write beyond the end of a file");
        let (mailbox, file) = (self.running.mailbox.clone(), self.file.clone());
        let (sender, pending) = Pending::new();
        let reply = mailbox.under_way.begin(sender);
        let post =
            move |pass| mailbox.post(Operation::Write { file, position, blocks, reply: reply.holding(pass) });
        (post, pending)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    /// A file whose writes fail, because it is open for reading only.
    fn unwritable(disk: &RealDisk, directory: &Path, length: usize) -> RealFile {
        let path = directory.join("readable");
        std::fs::write(&path, vec![7; length]).expect("written");
        let file = File::open(&path).expect("just written");
        let file = Arc::new(RawFile { file, path, length: length as u64 });
        RealFile { running: disk.running.clone(), file }
    }

    async fn a_failed_write_kills_the_device(engine: Engine, length: usize) {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::start(directory.path(), &DiskOptions { engine, ..DiskOptions::default() })
            .expect("starts");
        let healthy = disk.create("healthy", length as u64).await.expect("created");
        let zeros = Arc::new(disk.pool().zeros(length));
        healthy.write(0, zeros.clone()).await.expect("the device is fine");

        let file = unwritable(&disk, directory.path(), length);
        let error = file.write(0, zeros.clone()).await.expect_err("read-only");
        let DiskError::Dead(failure) = &error else { panic!("{error}") };
        assert!(failure.to_string().contains(&format!("write of {length} bytes at 0")), "{failure}");

        assert!(matches!(healthy.write(0, zeros).await, Err(DiskError::Dead(_))));
        assert!(matches!(healthy.read(0, BLOCK).await, Err(DiskError::Dead(_))));
        assert!(matches!(disk.create("another", BLOCK as u64).await, Err(DiskError::Dead(_))));
        assert!(disk.failure().is_some());
    }

    /// A single small write may bypass the ring, but a large write never does.
    #[tokio::test]
    #[ignore = "needs io_uring and O_DIRECT"]
    async fn a_failed_write_kills_the_device_of_a_ring() {
        a_failed_write_kills_the_device(Engine::Uring, BLOCK).await;
        a_failed_write_kills_the_device(Engine::Uring, 256 * BLOCK).await;
    }

    #[tokio::test]
    async fn a_failed_write_kills_the_device_of_a_thread() {
        a_failed_write_kills_the_device(Engine::Threads, BLOCK).await;
    }
}
