//! The files of the cache on a real file system. They bypass the page cache, and their content is never synced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aquifer_disk::{BufferPool, FileEntry, Gate, Urgency, direct};
use aquifer_runtime::{blocking, boxed, is_drive_fault};
use bytes::Bytes;
use tokio::sync::Semaphore;

/// This many large reads reach the rate of an NVMe drive.
const READS_IN_FLIGHT: usize = 8;
/// Read-ahead takes many buffers at once. New ones cost an eighth of the CPU time of a replay, for page faults.
const MAX_IDLE_BUFFER_BYTES: u64 = 64 << 20;
/// Smaller reads are copied, because the block cache would otherwise keep a much larger buffer for each.
const COPY_BELOW_BYTES: usize = 128 << 10;
/// `ENOMEM`, `ENFILE` and `EMFILE`, which say nothing about a file.
const SHORTAGES: [i32; 3] = [12, 23, 24];
/// Freeing this many bytes takes about as long as writing one, if the file system is mounted with `discard`.
const FREED_PER_WRITTEN_BYTE: u64 = 8;

/// The directory of a [`DiskCache`](super::DiskCache). Any file, or the whole directory, may be deleted at any time.
#[boxed]
pub trait CacheFiles: std::fmt::Debug + Send + Sync {
    /// All files.
    async fn list(&self) -> io::Result<Vec<FileEntry>>;

    /// The free space of the file system.
    async fn available(&self) -> io::Result<u64>;

    /// Appends to a file whose length is `position`, a multiple of the block size. Position 0 creates the file.
    async fn append(&self, name: &str, position: u64, parts: Vec<Bytes>, urgency: Urgency) -> io::Result<()>;

    /// Reads a range, or fewer bytes at the end of the file.
    async fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes>;

    /// Renames a file.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a file.
    async fn remove(&self, name: &str, urgency: Urgency) -> io::Result<()>;

    /// Makes all deletions durable.
    async fn sync(&self) -> io::Result<()>;
}

/// Receives the I/O errors of the drive.
#[derive(Clone)]
struct FaultHandler(Arc<dyn Fn(&io::Error) + Send + Sync>);

impl std::fmt::Debug for FaultHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FaultHandler")
    }
}

/// A directory that is created by the first write.
#[derive(Debug)]
pub struct CacheDirectory {
    path: PathBuf,
    buffers: BufferPool,
    gate: Gate,
    reads: Arc<Semaphore>,
    on_fault: Option<FaultHandler>,
}

impl CacheDirectory {
    /// The parent of `path` must exist. The idle buffers take no more memory than the block cache.
    pub fn new(path: PathBuf, block_cache_bytes: u64, gate: Gate) -> Self {
        Self {
            path,
            buffers: BufferPool::keeping(block_cache_bytes.min(MAX_IDLE_BUFFER_BYTES) as usize),
            gate,
            reads: Arc::new(Semaphore::new(READS_IN_FLIGHT)),
            on_fault: None,
        }
    }

    /// Calls `handler` for each I/O error of the drive. Wrong bytes do not count, because the files are not synced.
    #[must_use]
    pub fn on_drive_fault(self, handler: impl Fn(&io::Error) + Send + Sync + 'static) -> Self {
        Self { on_fault: Some(FaultHandler(Arc::new(handler))), ..self }
    }

    /// Runs `work` on the path of a file, and adds that path to its error.
    async fn with<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let path = self.path.join(name);
        let on_fault = self.on_fault.clone();
        let work = move || {
            work(&path).map_err(|error| {
                if let Some(FaultHandler(handler)) = on_fault
                    && is_drive_fault(&error)
                {
                    handler(&error);
                }
                let is_shortage = error.raw_os_error().is_some_and(|code| SHORTAGES.contains(&code));
                let kind = if is_shortage { ErrorKind::ResourceBusy } else { error.kind() };
                io::Error::new(kind, format!("{}: {error}", path.display()))
            })
        };
        blocking(work).await.map_err(io::Error::other)?
    }
}

#[boxed]
impl CacheFiles for CacheDirectory {
    async fn list(&self) -> io::Result<Vec<FileEntry>> {
        let list = |path: &Path| {
            let mut files = Vec::new();
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                // A file that cannot be examined is listed too, so that it is deleted.
                let length = entry.metadata().map_or(0, |metadata| metadata.len());
                files.push(FileEntry { name: entry.file_name().to_string_lossy().into_owned(), length });
            }
            Ok(files)
        };
        self.with("", list).await
    }

    async fn available(&self) -> io::Result<u64> {
        self.with("", |path| aquifer_disk::available(path.ancestors().find(|it| it.exists()).unwrap_or(path)))
            .await
    }

    async fn append(&self, name: &str, position: u64, parts: Vec<Bytes>, urgency: Urgency) -> io::Result<()> {
        let (directory, buffers, gate) = (self.path.clone(), self.buffers.clone(), self.gate.clone());
        let append = move |path: &Path| {
            if position == 0 && !directory.exists() {
                // Another writer may have been faster.
                fs::create_dir(&directory).or_else(|error| directory.is_dir().then_some(()).ok_or(error))?;
            }
            let file = direct::open(
                OpenOptions::new().write(true).create(position == 0).truncate(position == 0),
                path,
            )?;
            let mut appender = direct::Appender::new(file, position, &buffers, gate, urgency);
            parts.iter().try_for_each(|part| appender.write(part))?;
            appender.finish().map(drop)
        };
        self.with(name, append).await
    }

    async fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let (buffers, gate) = (self.buffers.clone(), self.gate.clone());
        let turn = Arc::clone(&self.reads).acquire_owned().await;
        let read = move |path: &Path| {
            // A drive that hangs must not take another thread for each abandoned read.
            let _turn = turn;
            let (bytes, _) = direct::read(path, range, &buffers, &gate)?;
            Ok(if bytes.len() < COPY_BELOW_BYTES { Bytes::copy_from_slice(&bytes) } else { bytes })
        };
        self.with(name, read).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.path.join(to);
        self.with(from, move |from| fs::rename(from, to)).await
    }

    async fn remove(&self, name: &str, urgency: Urgency) -> io::Result<()> {
        let gate = self.gate.clone();
        let remove = move |path: &Path| {
            let opened = OpenOptions::new().write(true).open(path);
            fs::remove_file(path)?;
            // The open file keeps its space, which is now freed in pieces.
            let Ok(file) = opened else { return Ok(()) };
            let metadata = file.metadata()?;
            let length = if metadata.nlink() == 0 { metadata.len() } else { 0 };
            gate.divide((length / FREED_PER_WRITTEN_BYTE) as usize, urgency, |piece| {
                file.set_len(length - FREED_PER_WRITTEN_BYTE * piece.end as u64)
            })
        };
        self.with(name, remove).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.with("", |path| File::open(path)?.sync_all()).await
    }
}

/// Whether an error means that the file or the directory does not exist.
pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Treats an absent file or directory as an empty one.
pub(super) fn or_empty<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if is_absent(&error) { Ok(T::default()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_io_error_is_a_fault_of_the_drive_but_a_full_disk_is_not() {
        let (faults, received) = std::sync::mpsc::channel();
        let files = CacheDirectory::new("cache".into(), 0, Gate::default())
            .on_drive_fault(move |error| faults.send(error.raw_os_error()).unwrap());
        let (no_space, io_error) = (28, 5);
        for code in [no_space, io_error] {
            files.with::<()>("a", move |_| Err(io::Error::from_raw_os_error(code))).await.unwrap_err();
        }
        assert_eq!(Vec::from_iter(received.try_iter()), [Some(io_error)]);
    }

    #[tokio::test]
    async fn a_deleted_directory_is_created_again_but_a_deleted_file_is_not_continued() {
        let parent = tempfile::tempdir().unwrap();
        let files = CacheDirectory::new(parent.path().join("cache"), 1 << 20, Gate::default());
        let content: Bytes = (0..200_001_u32).map(|at| (at % 251) as u8).collect();
        let append = |range: Range<usize>| {
            files.append("a", range.start as u64, vec![content.slice(range)], Urgency::Patient)
        };
        assert!(files.available().await.unwrap() > 0);
        append(0..8_192).await.unwrap();
        fs::remove_dir_all(&files.path).unwrap();
        assert!(is_absent(&append(8_192..200_001).await.unwrap_err()));

        append(0..8_192).await.unwrap();
        append(8_192..200_001).await.unwrap();
        assert!(files.read("a", 7..300_000).await.unwrap() == content.slice(7..));
        fs::hard_link(files.path.join("a"), parent.path().join("saved")).unwrap();
        files.remove("a", Urgency::Patient).await.unwrap();
        assert_eq!(files.list().await.unwrap(), []);
        assert!(fs::read(parent.path().join("saved")).unwrap() == content);
    }
}
