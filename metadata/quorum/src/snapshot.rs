//! Snapshots: the image at one entry of the log, kept so that the log behind it can be purged.
//!
//! ```text
//!   "AQFSNAP\n" | format u32 | meta length u32 | meta (MessagePack) | image | crc32c u32 of all before
//! ```
//!
//! An encoded image is in memory only while it is written or decoded. Transfers read it in parts from the open file.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aquifer_image::{Image, decode_snapshot, encode_snapshot};
use aquifer_types::LogIndex;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::directory::{read_error, sync_directory};
use crate::error::StartError;
use crate::raft::{Snapshot, SnapshotMeta};
use crate::wire;

const MAGIC: &[u8; 8] = b"AQFSNAP\n";
const FORMAT: u32 = 1;
const HEADER: usize = 16;
const TRAILER: usize = 4;
const PREFIX: &str = "snapshot-";
const SUFFIX: &str = ".aqfsnap";
/// The temporary name of a snapshot that is being written. A leftover file is removed when the directory is
/// opened.
pub(crate) const UNFINISHED: &str = "snapshot.unfinished";
/// A snapshot is synced in steps of this size, so that a sync of the log never waits behind a whole snapshot.
const SYNC_BYTES: usize = 8 << 20;

/// Where the one current snapshot is kept, as opaque bytes. Both methods block.
pub(crate) trait SnapshotPlace: Send + Sync + 'static {
    /// Durably replaces the snapshot by the concatenation of `pieces`. A crash leaves the old or the new snapshot, complete.
    fn store(&self, index: u64, pieces: &[&[u8]]) -> io::Result<Contents>;
    /// The current snapshot, with a name for messages.
    fn load(&self) -> io::Result<Option<(String, Contents)>>;
}

/// Immutable bytes that remain readable after a newer snapshot has replaced them.
#[derive(Clone, Debug)]
pub(crate) enum Contents {
    Memory(Bytes),
    File(Arc<File>),
}

impl Contents {
    fn size(&self) -> io::Result<u64> {
        match self {
            Self::Memory(bytes) => Ok(bytes.len() as u64),
            Self::File(file) => Ok(file.metadata()?.len()),
        }
    }

    /// Reads a range that lies within the contents. Blocks.
    fn read(&self, offset: u64, length: u64) -> io::Result<Bytes> {
        let length = usize::try_from(length).map_err(io::Error::other)?;
        match self {
            Self::Memory(bytes) => {
                let start = usize::try_from(offset).map_err(io::Error::other)?;
                Ok(bytes.slice(start..start + length))
            }
            Self::File(file) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes.into())
            }
        }
    }
}

/// The encoded image of a snapshot. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EncodedImage {
    contents: Contents,
    /// The position of the image in `contents`.
    start: u64,
    pub(crate) bytes: u64,
    pub(crate) crc: u32,
}

impl EncodedImage {
    pub(crate) fn in_memory(image: Bytes, crc: u32) -> Self {
        Self { start: 0, bytes: image.len() as u64, crc, contents: Contents::Memory(image) }
    }

    /// Reads at most `limit` bytes from `offset` on. The receiver of the parts verifies the checksum.
    pub(crate) async fn read_part(&self, offset: u64, limit: usize) -> io::Result<Bytes> {
        let offset = offset.min(self.bytes);
        let (image, length) = (self.clone(), (self.bytes - offset).min(limit as u64));
        blocking(move || image.contents.read(image.start + offset, length)).await
    }

    /// Reads the whole image and verifies its checksum.
    pub(crate) async fn read_all(&self) -> io::Result<Bytes> {
        let image = self.clone();
        blocking(move || {
            let bytes = image.contents.read(image.start, image.bytes)?;
            match crc32c::crc32c(&bytes) == image.crc {
                true => Ok(bytes),
                false => {
                    Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot has a checksum mismatch"))
                }
            }
        })
        .await
    }
}

/// A snapshot that this member has stored.
#[derive(Clone, Debug)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) image: EncodedImage,
}

impl StoredSnapshot {
    /// The last entry that the snapshot covers.
    pub(crate) fn index(&self) -> LogIndex {
        last_index(&self.meta)
    }
}

impl From<StoredSnapshot> for Snapshot {
    fn from(stored: StoredSnapshot) -> Self {
        Self { meta: stored.meta, snapshot: stored.image }
    }
}

/// The last entry that a snapshot covers.
pub(crate) fn last_index(meta: &SnapshotMeta) -> LogIndex {
    LogIndex(meta.last_log_id.map_or(0, |last| last.index))
}

/// The files of `metadata.dir`.
pub(crate) struct SnapshotFiles {
    dir: PathBuf,
}

impl SnapshotFiles {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// All snapshots, by index. There are two for the moment between a rename and the removal of the older one.
    fn list(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let index = name.strip_prefix(PREFIX).and_then(|name| name.strip_suffix(SUFFIX));
            if let Some(index) = index.and_then(|index| index.parse().ok()) {
                found.push((index, path));
            }
        }
        found.sort();
        Ok(found)
    }
}

impl SnapshotPlace for SnapshotFiles {
    fn store(&self, index: u64, pieces: &[&[u8]]) -> io::Result<Contents> {
        let unfinished = self.dir.join(UNFINISHED);
        let write = || -> io::Result<File> {
            let mut file =
                File::options().read(true).write(true).create(true).truncate(true).open(&unfinished)?;
            for step in pieces.iter().flat_map(|piece| piece.chunks(SYNC_BYTES)) {
                file.write_all(step)?;
                if step.len() == SYNC_BYTES {
                    file.sync_data()?;
                }
            }
            file.sync_all()?;
            Ok(file)
        };
        let file = write().inspect_err(|_| {
            // On a full disk, the partial file could prevent the next start.
            let _ = fs::remove_file(&unfinished);
        })?;
        fs::rename(&unfinished, self.dir.join(format!("{PREFIX}{index:020}{SUFFIX}")))?;
        sync_directory(&self.dir)?;
        for (other, path) in self.list()? {
            if other != index {
                fs::remove_file(path)?;
            }
        }
        Ok(Contents::File(Arc::new(file)))
    }

    fn load(&self) -> io::Result<Option<(String, Contents)>> {
        let Some((_, path)) = self.list()?.pop() else { return Ok(None) };
        Ok(Some((path.display().to_string(), Contents::File(Arc::new(File::open(path)?)))))
    }
}

/// The current snapshot and how a new one replaces it. Clones share it.
#[derive(Clone)]
pub(crate) struct Snapshots {
    place: Arc<dyn SnapshotPlace>,
    /// Never locked during I/O, because Raft reads it on the task that applies entries.
    current: Arc<Mutex<Option<StoredSnapshot>>>,
    /// Whether the member has stopped, so that no further snapshot may be written. Locked while a snapshot is written.
    closed: Arc<Mutex<bool>>,
}

impl Snapshots {
    /// Reads and checks the current snapshot. Blocks.
    pub(crate) fn open(
        place: Arc<dyn SnapshotPlace>,
        dir: &Path,
    ) -> Result<(Self, Option<(SnapshotMeta, Image)>), StartError> {
        let (mut current, mut opened) = (None, None);
        if let Some((name, contents)) = place.load().map_err(read_error(dir))? {
            let path = PathBuf::from(name);
            let file = contents.size().and_then(|size| contents.read(0, size)).map_err(read_error(&path))?;
            let (meta, encoded) = decode(&path, &file)?;
            let image = decode_snapshot(&encoded)
                .map_err(|error| StartError::Undecodable { path, reason: error.to_string() })?;
            let start = (file.len() - TRAILER - encoded.len()) as u64;
            let stored =
                EncodedImage { contents, start, bytes: encoded.len() as u64, crc: crc32c::crc32c(&encoded) };
            current = Some(StoredSnapshot { meta: meta.clone(), image: stored });
            opened = Some((meta, image));
        }
        Ok((Self { place, current: Arc::new(Mutex::new(current)), closed: Arc::default() }, opened))
    }

    /// Encodes and stores `image`.
    pub(crate) async fn build(&self, meta: SnapshotMeta, image: Image) -> io::Result<Snapshot> {
        let snapshots = self.clone();
        blocking(move || {
            let encoded = encode_snapshot(&image);
            // The clone keeps alive every part of the image that later entries replace.
            drop(image);
            let stored = snapshots.store(&meta, encoded.into())?;
            Ok(Snapshot { meta, snapshot: stored })
        })
        .await
    }

    /// Checks and stores an image that came from the leader.
    pub(crate) async fn install(&self, meta: SnapshotMeta, received: EncodedImage) -> io::Result<Image> {
        let (snapshots, encoded) = (self.clone(), received.read_all().await?);
        drop(received);
        blocking(move || {
            let image = decode_snapshot(&encoded)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            snapshots.store(&meta, encoded)?;
            Ok(image)
        })
        .await
    }

    /// The current snapshot.
    pub(crate) fn current(&self) -> Option<StoredSnapshot> {
        self.current.lock().clone()
    }

    /// Makes `image` the current snapshot, unless a newer snapshot is stored. Blocks.
    pub(crate) fn store(&self, meta: &SnapshotMeta, image: Bytes) -> io::Result<EncodedImage> {
        let crc = crc32c::crc32c(&image);
        let closed = self.closed.lock();
        // A snapshot from the leader may have overtaken the one that was being built here.
        if self.current().is_some_and(|current| current.meta.last_log_id > meta.last_log_id) {
            return Ok(EncodedImage::in_memory(image, crc));
        }
        if *closed {
            return Err(io::Error::other("the quorum member has stopped"));
        }
        let header = header(meta);
        let trailer = crc32c::crc32c_append(crc32c::crc32c(&header), &image).to_be_bytes();
        let contents = self.place.store(last_index(meta).get(), &[&header[..], &image[..], &trailer[..]])?;
        let image = EncodedImage { contents, start: header.len() as u64, bytes: image.len() as u64, crc };
        let replaced =
            self.current.lock().replace(StoredSnapshot { meta: meta.clone(), image: image.clone() });
        // Closing the old file frees its blocks, which must not happen under the lock.
        drop(replaced);
        Ok(image)
    }

    /// Whether a snapshot is being written.
    pub(crate) fn is_writing(&self) -> bool {
        self.closed.is_locked()
    }

    /// Waits for a snapshot that is being written, and prevents further snapshots. Blocks.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    aquifer_runtime::blocking(work).await.unwrap_or_else(|panic| Err(io::Error::other(panic)))
}

/// The bytes before the image.
fn header(meta: &SnapshotMeta) -> Vec<u8> {
    let meta = rmp_serde::to_vec_named(&wire::SnapshotMeta::from(meta))
        .expect("a snapshot's meta of numbers and texts always encodes");
    let meta_length = u32::try_from(meta.len()).expect("a membership of at most a few voters is small");
    let mut bytes = Vec::with_capacity(HEADER + meta.len());
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&FORMAT.to_be_bytes());
    bytes.extend_from_slice(&meta_length.to_be_bytes());
    bytes.extend_from_slice(&meta);
    bytes
}

fn decode(path: &Path, bytes: &Bytes) -> Result<(SnapshotMeta, Bytes), StartError> {
    let damaged = |reason: String| StartError::Damaged { path: path.to_owned(), reason };
    let word =
        |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes within the length"));
    if bytes.len() < HEADER + TRAILER || &bytes[..8] != MAGIC {
        return Err(damaged(format!("the file of {} bytes has no valid snapshot header", bytes.len())));
    }
    let end = bytes.len() - TRAILER;
    // If the checksum is that of the current format, only the version is damaged.
    let as_current =
        || [MAGIC, &FORMAT.to_be_bytes()[..], &bytes[12..end]].into_iter().fold(0, crc32c::crc32c_append);
    if word(8) > FORMAT && as_current() != word(end) {
        return Err(StartError::LaterFormat { path: path.to_owned(), found: word(8), supported: FORMAT });
    }
    let (expected, found) = (word(end), crc32c::crc32c(&bytes[..end]));
    if expected != found {
        return Err(damaged(format!(
            "checksum mismatch: computed CRC32C {found:08x}, expected {expected:08x}"
        )));
    }
    let meta_end = HEADER + word(12) as usize;
    if meta_end > end {
        return Err(damaged("the snapshot's sections exceed the length of the file".to_owned()));
    }
    let meta: wire::SnapshotMeta = rmp_serde::from_slice(&bytes[HEADER..meta_end])
        .map_err(|error| damaged(format!("could not decode the snapshot's metadata: {error}")))?;
    Ok((meta.into(), bytes.slice(meta_end..end)))
}
