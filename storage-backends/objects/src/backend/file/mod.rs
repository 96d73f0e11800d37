mod root;
mod staged;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use std::{fs, io, mem};

use aquifer_disk::{BufferPool, Drives, Gate, Urgency, direct};
use aquifer_runtime::{Random, boxed};
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use parking_lot::Mutex;

use self::root::Root;
use self::staged::{Sealed, Staged};
use super::{Backend, Body, Orphan, Page, Read, Session, UploadPlan, object, windows};
use crate::error::{AttemptError, ErrorKind};
use crate::store::{ObjectInfo, Priority};

/// Reads of at least this size bypass the page cache.
const DIRECT_READ_BYTES: u64 = 128 << 10;
/// The size of one read of a download.
const WINDOW_BYTES: u64 = 1 << 20;

/// A store in a directory. An object is written under a temporary name with `#`, synced, and linked to its
/// final name, which fails if that name exists. The directory is then synced.
#[derive(Debug)]
pub(crate) struct FileBackend {
    /// Used only for small reads, because it cannot bypass the page cache.
    files: LocalFileSystem,
    root: Arc<Root>,
    random: Random,
    /// Memory that was used before costs neither page faults nor zeroing.
    buffers: BufferPool,
    gate: Gate,
}

impl FileBackend {
    /// Opens the directory, creating it if it is absent.
    pub(crate) fn open(root: &Path, random: Random, drives: &Drives) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let root = root.canonicalize()?;
        let files = LocalFileSystem::new_with_prefix(&root).map_err(io::Error::other)?;
        let gate = drives.gate(&root);
        Ok(Self { files, root: Arc::new(Root::open(root)?), random, buffers: BufferPool::new(), gate })
    }

    fn place(&self, key: &str) -> PathBuf {
        self.root.path().join(key)
    }

    /// Fails if the directory is not the store's any more.
    async fn check_root(&self) -> Result<(), AttemptError> {
        let root = Arc::clone(&self.root);
        blocking(move || Ok(root.check())).await?
    }

    /// Reports a missing store directory, instead of a missing object, if that is the cause.
    async fn explain_not_found<T>(&self, read: Result<T, AttemptError>) -> Result<T, AttemptError> {
        if read.as_ref().is_err_and(|failure| failure.kind == ErrorKind::NotFound) {
            self.check_root().await?;
        }
        read
    }

    /// A temporary name for `key`. The name is not a valid key.
    fn staged(&self, key: &str) -> PathBuf {
        self.place(&format!("{key}#{:016x}", self.random.next_u64()))
    }

    /// Writes a whole file, which `publish` gives its name.
    async fn put(
        &self,
        key: &str,
        parts: &[Bytes],
        publish: fn(&Sealed, &Path) -> io::Result<()>,
    ) -> Result<(), AttemptError> {
        self.check_root().await?;
        let (staged, name) = (self.staged(key), self.place(key));
        let (parts, buffers, gate) = (parts.to_vec(), self.buffers.clone(), self.gate.clone());
        blocking(move || {
            let written = || {
                let mut file = Staged::create(staged.clone(), &buffers, gate, Urgency::Urgent)?;
                file.write_all(&parts)?;
                publish(&file.seal()?, &name)
            };
            // Free the space now instead of at the next sweep, because the disk may be full.
            written().inspect_err(|_| drop(fs::remove_file(&staged)))
        })
        .await
    }
}

#[boxed]
impl Backend for FileBackend {
    async fn put_new(&self, key: &str, parts: &[Bytes], _attempt: u32) -> Result<(), AttemptError> {
        self.put(key, parts, Sealed::publish).await
    }

    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError> {
        self.put(key, &[content], Sealed::replace).await
    }

    async fn begin(&self, key: &str, plan: UploadPlan) -> Result<Arc<dyn Session>, AttemptError> {
        self.check_root().await?;
        let (staged, buffers) = (self.staged(key), self.buffers.clone());
        let (path, gate) = (staged.clone(), self.gate.clone());
        let urgency = match plan.priority {
            // A full WAL would block the producers.
            Priority::Foreground => Urgency::Urgent,
            Priority::Background => Urgency::Patient,
        };
        let file = blocking(move || Staged::create(path, &buffers, gate, urgency)).await?;
        Ok(Arc::new(FileSession { staged, name: self.place(key), state: Mutex::new(State::Open(file)) }))
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        let read = match range {
            Some(range) if range.end - range.start >= DIRECT_READ_BYTES => {
                let (path, buffers, gate) = (self.place(key), self.buffers.clone(), self.gate.clone());
                let read = blocking(move || direct::read(&path, range, &buffers, &gate)).await;
                read.map(|(bytes, object_size)| Read { bytes, object_size })
            }
            // Small reads are for indexes, and the adjacent bytes are usually read next.
            range => object::read(&self.files, key, range).await,
        };
        self.explain_not_found(read).await
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError> {
        let object_size = self.head(key).await?.size;
        let (path, buffers, gate) = (self.place(key), self.buffers.clone(), self.gate.clone());
        let chunks = windows(range, WINDOW_BYTES, move |window| {
            let (path, buffers, gate) = (path.clone(), buffers.clone(), gate.clone());
            blocking(move || direct::read(&path, window, &buffers, &gate).map(|(bytes, _)| bytes))
        });
        Ok(Body { chunks, object_size })
    }

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError> {
        self.explain_not_found(object::head(&self.files, key).await).await
    }

    async fn delete(&self, key: &str) -> Result<(), AttemptError> {
        self.check_root().await?;
        let (place, gate) = (self.place(key), self.gate.clone());
        let directory = place.parent().unwrap_or(self.root.path()).to_owned();
        let delete = move || {
            unless_absent(fs::remove_file(place))?;
            unless_absent(staged::sync_directory(&directory))
        };
        blocking(move || gate.run(delete)).await
    }

    async fn list(&self, prefix: &str, _after: Option<&str>) -> Result<Page, AttemptError> {
        self.check_root().await?;
        let (root, prefix) = (self.root.path().to_owned(), prefix.to_owned());
        let objects = blocking(move || {
            let mut objects = Vec::new();
            walk(&root, &root.join(prefix), &mut |key, metadata| {
                if key_of_staged(&key).is_none() {
                    objects.push(ObjectInfo {
                        key,
                        size: metadata.len(),
                        modified_ms: modified_ms(metadata),
                    });
                }
            })?;
            Ok(objects)
        })
        .await?;
        Ok(Page { objects, more: false })
    }

    async fn remove_empty_folder(&self, folder: &str) -> Result<(), AttemptError> {
        self.check_root().await?;
        let folder = self.place(folder);
        blocking(move || match fs::remove_dir(folder) {
            Err(error)
                if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty) =>
            {
                Err(error)
            }
            _ => Ok(()),
        })
        .await
    }

    async fn orphans(&self, key: Option<&str>, before_ms: i64) -> Result<Vec<Orphan>, AttemptError> {
        let (root, only) = (self.root.path().to_owned(), key.map(str::to_owned));
        blocking(move || {
            let mut orphans = Vec::new();
            // A file is staged in the directory of its key.
            let directory = only.as_deref().and_then(|key| key.rsplit_once('/'));
            let directory = directory.map_or_else(|| root.clone(), |(directory, _)| root.join(directory));
            walk(&root, &directory, &mut |handle, metadata| {
                let Some(key) = key_of_staged(&handle).map(str::to_owned) else { return };
                if modified_ms(metadata) < before_ms && only.as_ref().is_none_or(|only| *only == key) {
                    orphans.push(Orphan { key, handle });
                }
            })?;
            Ok(orphans)
        })
        .await
    }

    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), AttemptError> {
        let path = self.place(&orphan.handle);
        let gate = self.gate.clone();
        blocking(move || gate.run(|| unless_absent(fs::remove_file(path)))).await
    }
}

/// The key of a temporary name: `a/b` for `a/b#0123456789abcdef`. Other names with `#` are foreign files,
/// because keys never contain it.
fn key_of_staged(handle: &str) -> Option<&str> {
    let (key, draw) = handle.rsplit_once('#')?;
    let is_draw = draw.len() == 16 && draw.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (is_draw && !key.contains('#')).then_some(key)
}

/// Ignores the error about a file that does not exist.
fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn modified_ms(metadata: &fs::Metadata) -> i64 {
    let since = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Visits every file below `directory`; what vanishes meanwhile is skipped.
fn walk(root: &Path, directory: &Path, visit: &mut impl FnMut(String, &fs::Metadata)) -> io::Result<()> {
    let absent =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let entries = match fs::read_dir(directory) {
        Err(error) if absent(&error) => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Err(error) if absent(&error) => continue,
            metadata => metadata?,
        };
        let path = entry.path();
        if metadata.is_dir() {
            walk(root, &path, visit)?;
        } else if let Some(key) = path.strip_prefix(root).ok().and_then(Path::to_str) {
            visit(key.to_owned(), &metadata);
        }
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, AttemptError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| object::io_failure(&error, &error.to_string())),
        Err(error) => Err(AttemptError::unknown(ErrorKind::Unavailable, error.to_string())),
    }
}

#[derive(Debug)]
struct FileSession {
    staged: PathBuf,
    name: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    Open(Staged),
    /// Complete, and perhaps published.
    Sealed(Sealed),
    /// An operation is in progress, has failed, or was cancelled.
    Unusable,
}

impl FileSession {
    fn take(&self) -> State {
        mem::replace(&mut *self.state.lock(), State::Unusable)
    }

    fn put_back(&self, state: State) {
        *self.state.lock() = state;
    }
}

fn failed_before() -> AttemptError {
    AttemptError::none(ErrorKind::Invalid, "this upload has already failed")
}

#[boxed]
impl Session for FileSession {
    fn parallel(&self) -> usize {
        1
    }

    async fn part(&self, _index: u32, pieces: &[Bytes]) -> Result<(), AttemptError> {
        let State::Open(mut file) = self.take() else { return Err(failed_before()) };
        let pieces = pieces.to_vec();
        let file = blocking(move || file.write_all(&pieces).map(|()| file)).await?;
        self.put_back(State::Open(file));
        Ok(())
    }

    async fn complete(&self) -> Result<(), AttemptError> {
        let sealed = match self.take() {
            State::Open(file) => blocking(move || file.seal()).await?,
            // A second attempt: only the last step may be missing.
            State::Sealed(sealed) => sealed,
            State::Unusable => return Err(failed_before()),
        };
        self.put_back(State::Sealed(sealed.clone()));
        let name = self.name.clone();
        blocking(move || sealed.publish(&name)).await
    }

    async fn abort(&self) -> Result<(), AttemptError> {
        drop(self.take());
        let staged = self.staged.clone();
        blocking(move || unless_absent(fs::remove_file(staged))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_staging_names_are_recognized_as_leftovers() {
        assert_eq!(key_of_staged("a/b#0123456789abcdef"), Some("a/b"));
        for other in
            ["a/b", "notes#1", "team#1/a/b", "team#1/a/b#0123456789abcdef", "a/b#0123456789ABCDEF", "a#"]
        {
            assert_eq!(key_of_staged(other), None, "{other}");
        }
    }
}
