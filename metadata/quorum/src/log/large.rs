//! Keeps large entries in append-only files, and only references to them in another backend.
//!
//! sled rewrites a value whenever it splits, merges or relocates the value's leaf, so it writes each byte several times.
//!
//! ```text
//!   reference   0x81 | file | position | length        (big endian, 64 bits each)
//! ```
//!
//! Two rules make a crash harmless. The other backend receives a reference, and every later write, only after the entry is durable in
//! its file. A file is deleted only after the purge of its entries is durable.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::backend::{LogBackend, StateKey, WriteBatch};
use super::entry;
use super::sled::{PIECE_BYTES, SledLog};
use crate::config::MAX_COMMAND_BYTES;
use crate::directory::sync_directory;

/// Earlier releases take this first byte for a later format of an entry, and refuse to start.
const REFERENCE: u8 = 0x81;
/// A file of this size receives no further entries.
const FILE_BYTES: u64 = 16 << 20;
/// Entries that are read at a time to find the files in use.
const SCAN_ENTRIES: u64 = 64;

/// Opens or creates the log in `dir`. Blocks.
pub(crate) fn open_on_disk(dir: &Path) -> io::Result<LargeEntries> {
    LargeEntries::open(Arc::new(SledLog::open(dir)?), dir.join("large"), FILE_BYTES)
}

pub(crate) struct LargeEntries {
    inner: Arc<dyn LogBackend>,
    dir: PathBuf,
    file_bytes: u64,
    state: Mutex<State>,
    /// Held while files are synced. It keeps the first failure, because a second sync could report success for lost data.
    syncing: Mutex<Result<(), String>>,
}

#[derive(Default)]
struct State {
    /// The highest entry in each file, by the file's number.
    files: BTreeMap<u64, u64>,
    /// A process never appends to the files of its predecessor, whose ends may be torn.
    active: Option<ActiveFile>,
    /// The writes that `inner` has not received yet, each with the file that must be synced before.
    deferred: VecDeque<(WriteBatch, Option<Arc<File>>)>,
    has_new_file: bool,
    /// `inner` has received the purge of the entries before this one.
    purged_before: u64,
    is_closed: bool,
}

struct ActiveFile {
    number: u64,
    file: Arc<File>,
    length: u64,
}

impl LargeEntries {
    /// Deletes the files to which `inner` does not refer. The content of `inner` must be durable.
    fn open(inner: Arc<dyn LogBackend>, dir: PathBuf, file_bytes: u64) -> io::Result<Self> {
        let mut state = State::default();
        if dir.try_exists()? {
            let (first, last) = inner.bounds()?.unwrap_or_default();
            for start in (first..=last).step_by(SCAN_ENTRIES as usize) {
                for (index, value) in inner.entries(start..start + SCAN_ENTRIES)? {
                    state.files.extend(parse_reference(&value).map(|[number, ..]| (number, index)));
                }
            }
            for file in fs::read_dir(&dir)? {
                let file = file?;
                let number = file.file_name().to_string_lossy().parse::<u64>();
                if number.is_ok_and(|number| !state.files.contains_key(&number)) {
                    fs::remove_file(file.path())?;
                }
            }
        }
        Ok(Self { inner, dir, file_bytes, state: Mutex::new(state), syncing: Mutex::new(Ok(())) })
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:020}"))
    }

    /// Appends the large entries of a batch to one file, and replaces them with references. Returns that file.
    fn separate(&self, state: &mut State, batch: &mut WriteBatch) -> io::Result<Option<Arc<File>>> {
        // Only a cluster that no earlier release can join any more has packed commands.
        let is_large = |entry: &[u8]| entry.len() > PIECE_BYTES && entry::is_packed(entry);
        if !batch.put.iter().any(|(_, entry)| is_large(entry)) {
            return Ok(None);
        }
        let active = match &mut state.active {
            Some(active) if active.length < self.file_bytes => active,
            active => {
                let number = state.files.last_key_value().map_or(0, |(last, _)| last + 1);
                fs::create_dir_all(&self.dir)?;
                state.has_new_file = true;
                active.insert(ActiveFile {
                    number,
                    file: Arc::new(File::create_new(self.path(number))?),
                    length: 0,
                })
            }
        };
        for (index, entry) in batch.put.iter_mut().filter(|(_, entry)| is_large(entry)) {
            active.file.write_all_at(entry, active.length)?;
            let numbers = [active.number, active.length, entry.len() as u64].map(u64::to_be_bytes);
            active.length += entry.len() as u64;
            *entry = [&[REFERENCE], numbers.as_flattened()].concat();
            let highest = state.files.entry(active.number).or_default();
            *highest = (*index).max(*highest);
        }
        Ok(Some(active.file.clone()))
    }

    /// Passes the first `durable` deferred writes to `inner`, and those after them that need no file.
    fn apply_deferred(&self, state: &mut State, durable: usize) -> io::Result<()> {
        let small = state.deferred.range(durable..).take_while(|(_, file)| file.is_none()).count();
        for (batch, _) in state.deferred.drain(..durable + small) {
            let purge =
                batch.state.iter().any(|(key, _)| *key == StateKey::Purged).then_some(batch.remove.end);
            self.inner.write(batch)?;
            state.purged_before = purge.unwrap_or(state.purged_before);
        }
        Ok(())
    }

    /// Returns `inner` after it has received all earlier writes. Further writes do not wait for the sync of the files.
    fn settled(&self) -> io::Result<&dyn LogBackend> {
        let mut result = self.syncing.lock();
        if result.is_ok() {
            *result = self.sync_files().map_err(|error| error.to_string());
        }
        result.clone().map(|()| &*self.inner).map_err(io::Error::other)
    }

    fn sync_files(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut files: Vec<_> = state.deferred.iter().filter_map(|(_, file)| file.clone()).collect();
        let (count, has_new_file) = (state.deferred.len(), std::mem::take(&mut state.has_new_file));
        drop(state);
        files.dedup_by(|a, b| Arc::ptr_eq(a, b));
        files.iter().try_for_each(|file| file.sync_data())?;
        if has_new_file {
            self.dir.ancestors().take(2).try_for_each(sync_directory)?;
        }
        self.apply_deferred(&mut self.state.lock(), count)
    }

    fn read(&self, index: u64, [number, position, length]: [u64; 3]) -> io::Result<Vec<u8>> {
        // With a wrong length, the entry fails its checksum.
        let (path, mut entry) = (self.path(number), vec![0; (length as usize).min(2 * MAX_COMMAND_BYTES)]);
        File::open(&path).and_then(|file| file.read_exact_at(&mut entry, position)).map_err(|error| {
            io::Error::new(
                if aquifer_runtime::is_drive_fault(&error) {
                    io::ErrorKind::InvalidData
                } else {
                    error.kind()
                },
                format!("could not read entry {index} from {}: {error}", path.display()),
            )
        })?;
        // An entry's checksum does not cover its format and its kind.
        if !entry::is_packed(&entry) {
            let reason = format!("entry {index} in {} has an invalid header", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(entry)
    }
}

impl LogBackend for LargeEntries {
    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        self.settled()?.bounds()
    }

    fn entries(&self, range: Range<u64>) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let is_affected = |batch: &WriteBatch| {
            !batch.remove.is_empty() || batch.put.iter().any(|(index, _)| range.contains(index))
        };
        let must_wait = self.state.lock().deferred.iter().any(|(batch, _)| is_affected(batch));
        let mut entries = if must_wait { self.settled()? } else { &*self.inner }.entries(range)?;
        for (index, value) in &mut entries {
            if let Some(reference) = parse_reference(value) {
                *value = self.read(*index, reference)?;
            }
        }
        Ok(entries)
    }

    fn state(&self, key: StateKey) -> io::Result<Option<Vec<u8>>> {
        self.settled()?.state(key)
    }

    fn write(&self, mut batch: WriteBatch) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(io::Error::other("the log is closed"));
        }
        let file = self.separate(&mut state, &mut batch)?;
        state.deferred.push_back((batch, file));
        self.apply_deferred(&mut state, 0)
    }

    fn sync(&self) -> io::Result<()> {
        let inner = self.settled()?;
        let purged: Vec<u64> = {
            let state = self.state.lock();
            // The newest file stays, because it may be active, and its number must not be used again.
            let older = state.files.iter().rev().skip(1);
            older.filter(|(_, highest)| **highest < state.purged_before).map(|(number, _)| *number).collect()
        };
        inner.sync()?;
        for number in purged {
            self.state.lock().files.remove(&number);
            if let Err(error) = fs::remove_file(self.path(number)) {
                tracing::warn!(path = %self.path(number).display(), %error, "could not delete a purged file of the metadata log");
            }
        }
        Ok(())
    }

    fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.active) = (true, None);
        drop(state);
        self.inner.close();
    }
}

fn parse_reference(value: &[u8]) -> Option<[u64; 3]> {
    let (&[file, position, length], []) = value.strip_prefix(&[REFERENCE])?.as_chunks::<8>() else {
        return None;
    };
    Some([file, position, length].map(u64::from_be_bytes))
}

#[cfg(test)]
mod tests;
