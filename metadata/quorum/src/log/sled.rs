use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use super::backend::{LogBackend, StateKey, WriteBatch};

/// sled keeps the tree's hot pages here; entries that are read often are cached above it.
const CACHE_BYTES: u64 = 32 << 20;
/// sled collects its garbage only in its timed flush.
const COLLECT_EVERY_MS: u64 = 2_000;
/// Entries are split into pieces of this size. sled writes whole leaves of up to 20 pieces, and stores a leaf
/// larger than a quarter of its 512 KiB segment in a separate file that it *never* syncs. This size keeps
/// leaves below that threshold.
pub(super) const PIECE_BYTES: usize = 4 << 10;
/// The number and interval of the polls for sled to release a closed store's file.
const RELEASE_POLLS: u32 = 200;
const RELEASE_PAUSE: Duration = Duration::from_millis(10);
/// Where sled keeps pages, as a log whose space it uses again.
pub(crate) const PAGES: &str = "db";
/// sled's parameter file, which is identical for all our stores. sled never syncs it, and refuses to open a
/// store if it is damaged.
const PARAMETERS: &str = "conf";
/// First byte of an entry's key, followed by index and piece number, big-endian so that keys sort by them.
const ENTRY: u8 = 1;
/// First byte of a hard-state key.
const STATE: u8 = 0;

/// The log in sled.
///
/// sled only calls `sync_file_range`, which does not flush the device's cache. Writes to its file therefore
/// bypass that cache (see [`write_through`]), or, where this is unsupported, each flush is followed by
/// `fdatasync`. The descriptor for `fdatasync` is opened before the first write, so that it receives every
/// write-back error.
pub(crate) struct SledLog {
    open: Mutex<Option<Open>>,
}

#[derive(Clone)]
struct Open {
    db: sled::Db,
    file: Arc<File>,
    written_through: bool,
}

impl SledLog {
    /// Opens or creates the store in `dir`. Blocks.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let parameters = dir.join(PARAMETERS);
        remove_if_emptied(&parameters)?;
        remove_unfinished(dir)?;
        fs::create_dir_all(dir)?;
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(dir.join(PAGES))?;
        let written_through = write_through(&file);
        // The previous process's last writes may not be durable yet, and sled immediately reuses the space
        // that they freed.
        file.sync_all()?;
        let db = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(Some(COLLECT_EVERY_MS))
            .open()
            .map_err(to_io)?;
        File::open(parameters)?.sync_all()?;
        // A new `db` file exists after a power cut only if its directory entry is durable.
        sync_directory(dir)?;
        if let Some(parent) = dir.parent() {
            sync_directory(parent)?;
        }
        Ok(Self { open: Mutex::new(Some(Open { db, file: Arc::new(file), written_through })) })
    }

    fn get(&self) -> io::Result<Open> {
        let open = self.open.lock();
        open.clone().ok_or_else(|| io::Error::other("the log is closed"))
    }
}

impl LogBackend for SledLog {
    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        let db = self.get()?.db;
        let mut keys = db.scan_prefix([ENTRY]).keys();
        let first = keys.next().transpose().map_err(to_io)?;
        let last = keys.next_back().transpose().map_err(to_io)?.or_else(|| first.clone());
        first.zip(last).map(|(first, last)| Ok((parse_key(&first)?.0, parse_key(&last)?.0))).transpose()
    }

    fn entries(&self, range: Range<u64>) -> io::Result<Vec<(u64, Vec<u8>)>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let db = self.get()?.db;
        let mut entries: Vec<(u64, Vec<u8>)> = Vec::new();
        for piece in db.range(piece_key(range.start, 0)..piece_key(range.end, 0)) {
            let (key, value) = piece.map_err(to_io)?;
            let (index, number) = parse_key(&key)?;
            match entries.last_mut() {
                Some((last, bytes)) if *last == index => bytes.extend_from_slice(&value),
                // A piece that is missing in the middle is found by the entry's own checksum.
                _ if number == 0 => entries.push((index, value.to_vec())),
                _ => {
                    return Err(damaged(format!(
                        "entry {index} is incomplete: its first stored chunk is number {number}"
                    )));
                }
            }
        }
        Ok(entries)
    }

    fn state(&self, key: StateKey) -> io::Result<Option<Vec<u8>>> {
        let value = self.get()?.db.get(state_key(key)).map_err(to_io)?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn write(&self, change: WriteBatch) -> io::Result<()> {
        let db = self.get()?.db;
        // One key is atomic by itself, and a batch costs two more writes to the file: sled begins a new buffer
        // before and after it.
        match (change.remove.is_empty(), &change.put[..], &change.state[..]) {
            (true, entries, []) if entries.iter().all(|(_, entry)| entry.len() <= PIECE_BYTES) => {
                for (index, entry) in entries {
                    db.insert(piece_key(*index, 0), &entry[..]).map_err(to_io)?;
                }
                return Ok(());
            }
            (true, [], [(key, value)]) => {
                db.insert(state_key(*key), &value[..]).map_err(to_io)?;
                return Ok(());
            }
            _ => {}
        }
        let mut batch = sled::Batch::default();
        if !change.remove.is_empty() {
            let doomed = db.range(piece_key(change.remove.start, 0)..piece_key(change.remove.end, 0));
            for key in doomed.keys() {
                batch.remove(key.map_err(to_io)?);
            }
        }
        for (index, entry) in change.put {
            for (number, piece) in (0u16..).zip(entry.chunks(PIECE_BYTES)) {
                batch.insert(&piece_key(index, number), piece);
            }
        }
        for (key, value) in change.state {
            batch.insert(&state_key(key), value);
        }
        db.apply_batch(batch).map_err(to_io)
    }

    fn sync(&self) -> io::Result<()> {
        let Open { db, file, written_through } = self.get()?;
        db.flush().map_err(to_io)?;
        if written_through { Ok(()) } else { file.sync_data() }
    }

    fn close(&self) {
        let open = self.open.lock().take();
        if let Some(Open { db, file, .. }) = open {
            drop(db);
            released(&file);
        }
    }
}

/// Waits until sled's threads have released the file and its lock, shortly after the store is dropped. The
/// store cannot be reopened before that. The wait is bounded, because a successor may take the lock first.
#[expect(
    clippy::disallowed_methods,
    reason = "sled tells nobody when its threads have ended; closing blocks anyway"
)]
fn released(file: &File) {
    for _ in 0..RELEASE_POLLS {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::sleep(RELEASE_PAUSE),
            // Closing is not enough: a child process shares the descriptor until it executes its program.
            Ok(()) => {
                let _ = file.unlock();
                return;
            }
            // The file system has no locks.
            Err(TryLockError::Error(_)) => return,
        }
    }
}

/// Makes each write to `file` synchronous, as with `O_DSYNC`. Returns whether that succeeded.
///
/// sled relocates a page and soon reuses the old page's space. In a power cut, the device may keep the second
/// write but lose the first, which destroys entries and votes that were synced long ago. File systems without
/// the flag do not need it: ZFS never overwrites live data, and a tmpfs does not survive a power cut.
fn write_through(file: &File) -> bool {
    let flags = ioctl_getflags(file);
    let set = flags.and_then(|flags| ioctl_setflags(file, flags | IFlags::SYNC));
    set.and_then(|()| ioctl_getflags(file)).is_ok_and(|flags| flags.contains(IFlags::SYNC))
}

fn piece_key(index: u64, number: u16) -> [u8; 11] {
    let mut key = [ENTRY; 11];
    key[1..9].copy_from_slice(&index.to_be_bytes());
    key[9..].copy_from_slice(&number.to_be_bytes());
    key
}

fn parse_key(key: &[u8]) -> io::Result<(u64, u16)> {
    let parse = || {
        let key: &[u8; 11] = key.try_into().ok()?;
        let index = u64::from_be_bytes(key[1..9].try_into().ok()?);
        let number = u16::from_be_bytes(key[9..].try_into().ok()?);
        (key[0] == ENTRY).then_some((index, number))
    };
    parse().ok_or_else(|| damaged(format!("found a key with an invalid length of {} bytes", key.len())))
}

fn state_key(key: StateKey) -> [u8; 2] {
    let name = match key {
        StateKey::Vote => b'v',
        StateKey::Committed => b'c',
        StateKey::Purged => b'p',
    };
    [STATE, name]
}

fn damaged(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Removes a parameter file that kept its length but lost its content in a power cut during the first start.
/// sled then recreates it.
fn remove_if_emptied(parameters: &Path) -> io::Result<()> {
    match fs::read(parameters) {
        Ok(bytes) if bytes.iter().all(|byte| *byte == 0) => fs::remove_file(parameters),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Removes partial index files from a process that died while sled was opening. sled would treat the newest
/// such file as complete, and report a damaged log. The previous index remains, and can be rebuilt from the
/// log.
fn remove_unfinished(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn sync_directory(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn to_io(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        sled::Error::Corruption { .. } => damaged("it contains corrupt data".to_owned()),
        // All stores have the same parameters, so those that sled calls unsupported are damaged too.
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_opens_again_whose_parameters_a_power_cut_emptied() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = SledLog::open(dir.path()).expect("it opens");
        let vote = WriteBatch { state: vec![(StateKey::Vote, b"for 7".to_vec())], ..WriteBatch::default() };
        log.write(vote).and_then(|()| log.sync()).expect("written");
        log.close();
        let parameters = dir.path().join(PARAMETERS);
        let length = fs::metadata(&parameters).expect("sled wrote it").len();
        fs::write(&parameters, vec![0; usize::try_from(length).expect("small")]).expect("emptied");
        let log = SledLog::open(dir.path()).expect("it opens again");
        assert_eq!(log.state(StateKey::Vote).expect("readable").as_deref(), Some(&b"for 7"[..]));
    }

    #[test]
    fn a_store_opens_again_whose_index_was_being_written() {
        let dir = tempfile::tempdir().expect("a directory");
        for begun in [&b""[..], b"some of it"] {
            let log = SledLog::open(dir.path()).expect("it opens");
            let vote = WriteBatch { state: vec![(StateKey::Vote, begun.to_vec())], ..WriteBatch::default() };
            log.write(vote).and_then(|()| log.sync()).expect("written");
            log.close();
            fs::write(dir.path().join("snap.FFFFFFFFFFFFFFF0.generating"), begun).expect("written");
            let log = SledLog::open(dir.path()).expect("it opens again");
            assert_eq!(log.state(StateKey::Vote).expect("readable").as_deref(), Some(begun));
            log.close();
        }
    }

    #[test]
    fn the_log_file_is_write_through_if_the_file_system_supports_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let possible = write_through(&File::create(dir.path().join("probe")).expect("a file"));
        for _ in 0..2 {
            let log = SledLog::open(&dir.path().join("log")).expect("it opens");
            let open = log.get().expect("open");
            let flags = ioctl_getflags(&*open.file).unwrap_or(IFlags::empty());
            assert_eq!((open.written_through, flags.contains(IFlags::SYNC)), (possible, possible));
            drop(open);
            log.close();
        }
    }

    /// sled's own flush succeeds without confirmation from the device.
    #[test]
    fn a_sync_is_an_error_when_the_device_does_not_confirm_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut open = SledLog::open(dir.path()).and_then(|log| log.get()).expect("it opens");
        (open.file, open.written_through) = (Arc::new(File::open("/dev/null").expect("it is there")), false);
        let log = SledLog { open: Mutex::new(Some(open)) };
        let vote = WriteBatch { state: vec![(StateKey::Vote, b"for 7".to_vec())], ..WriteBatch::default() };
        log.write(vote).expect("sled takes it");
        assert_eq!(log.sync().expect_err("/dev/null has no disk").kind(), io::ErrorKind::InvalidInput);
    }
}
