//! A file that is written with direct I/O, and gets its final name when it is complete.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use aquifer_disk::direct::{self, Appender};
use aquifer_disk::{BufferPool, Gate, Urgency};
use bytes::Bytes;

/// A large file is synced in steps of this size. One sync at its end could stall a WAL on the same disk, because the device's cache,
/// or the page cache where direct I/O is unavailable, would have to be written all at once.
const SYNC_BYTES: u64 = 64 << 20;

/// A file under a temporary name. Dropped without [`publish`](Self::publish), it stays for a sweep.
#[derive(Debug)]
pub(super) struct Staged {
    path: PathBuf,
    appender: Appender,
    unsynced_bytes: u64,
}

impl Staged {
    /// Creates `path`, and its directory if need be.
    pub(super) fn create(
        path: PathBuf,
        buffers: &BufferPool,
        gate: Gate,
        urgency: Urgency,
    ) -> io::Result<Self> {
        let create = || direct::open(OpenOptions::new().write(true).create_new(true), &path);
        let file = match create() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_directories(parent(&path))?;
                create()?
            }
            result => result?,
        };
        Ok(Staged { path, appender: Appender::new(file, 0, buffers, gate, urgency), unsynced_bytes: 0 })
    }

    /// Appends `part`.
    pub(super) fn write(&mut self, part: &[u8]) -> io::Result<()> {
        self.appender.write(part)?;
        self.unsynced_bytes += part.len() as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.appender.file().sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Appends `parts`.
    pub(super) fn write_all(&mut self, parts: &[Bytes]) -> io::Result<()> {
        parts.iter().try_for_each(|part| self.write(part))
    }

    /// Writes the rest and makes the file durable under its temporary name.
    pub(super) fn seal(self) -> io::Result<Sealed> {
        self.appender.finish()?.sync_all()?;
        Ok(Sealed { path: self.path })
    }
}

/// A complete, durable file that is not published yet.
#[derive(Debug, Clone)]
pub(super) struct Sealed {
    path: PathBuf,
}

impl Sealed {
    /// Gives the file its final name, durably. A retry after an unknown outcome may report that the name
    /// exists.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`] if the name is taken; the temporary one is removed then, too.
    pub(super) fn publish(&self, name: &Path) -> io::Result<()> {
        let linked = match fs::hard_link(&self.path, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.path.exists() => {
                create_directories(parent(name))?;
                fs::hard_link(&self.path, name)
            }
            result => result,
        };
        match &linked {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return linked,
            // Sync even if the name exists: an earlier attempt may have created the link without syncing it.
            _ => sync_directory(parent(name)).map_err(unknown)?,
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(unknown(error)),
            _ => {}
        }
        linked
    }

    /// Like [`publish`](Self::publish), but replaces a file that has the name.
    pub(super) fn replace(&self, name: &Path) -> io::Result<()> {
        create_directories(parent(name))?;
        fs::rename(&self.path, name)?;
        sync_directory(parent(name)).map_err(unknown)
    }
}

/// After the link, every error has an unknown effect, even a full disk.
fn unknown(error: io::Error) -> io::Error {
    io::Error::other(error)
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("an object's file lies below the store's root")
}

/// Creates a directory with those above it, each durable in its parent.
fn create_directories(directory: &Path) -> io::Result<()> {
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_directories(parent(directory))?;
            match fs::create_dir(directory) {
                // Another task created the directory first.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
                created => created?,
            }
        }
        created => created?,
    }
    sync_directory(parent(directory))
}

/// Makes a directory's entries durable.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = 1 << 20;

    /// Uses lengths around the chunk size and the alignment, and zero.
    #[test]
    fn staged_files_of_any_length_round_trip() {
        let directory = tempfile::tempdir().unwrap();
        let buffers = BufferPool::new();
        for (n, length) in
            [0, 1, 4095, 4096, 4097, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK + 5000].into_iter().enumerate()
        {
            let bytes: Vec<u8> = (0..length).map(|i| (i * 31 + n) as u8).collect();
            let staged = directory.path().join(format!("deep/er/{n}#x"));
            let mut file =
                Staged::create(staged.clone(), &buffers, Gate::default(), Urgency::Patient).unwrap();
            for part in bytes.chunks(70_001) {
                file.write(part).unwrap();
            }
            let name = directory.path().join(format!("deep/{n}"));
            file.seal().unwrap().publish(&name).unwrap();
            assert!(fs::read(&name).unwrap() == bytes, "{length} bytes");
            assert!(!staged.exists());
        }
    }

    #[test]
    fn publishing_never_replaces_an_existing_file() {
        let directory = tempfile::tempdir().unwrap();
        let buffers = BufferPool::new();
        let name = directory.path().join("a");
        for (round, expected) in [None, Some(io::ErrorKind::AlreadyExists)].into_iter().enumerate() {
            let mut file =
                Staged::create(directory.path().join("a#1"), &buffers, Gate::default(), Urgency::Urgent)
                    .unwrap();
            file.write(&[round as u8]).unwrap();
            let published = file.seal().unwrap().publish(&name);
            assert_eq!(published.err().map(|error| error.kind()), expected);
        }
        assert_eq!(fs::read(&name).unwrap(), [0]);
        assert!(!directory.path().join("a#1").exists());
    }
}
