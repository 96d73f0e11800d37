//! The encoding of commands and snapshots in the metadata log, on the wire and in the object store.
//!
//! ```text
//!   command    'C' | version | MessagePack, structs as named maps
//!   packed     'C' | version | 0xc1 | a command with its lists in columns
//!   snapshot   'S' | version | CRC32C of the rest, big endian | MessagePack, structs as named maps
//!   delta      'D' | the same, with the changed part of a snapshot and the removed keys
//! ```
//!
//! The version is the [`Level`] that a reader must support: the level that a command needs, or the active
//! level of a snapshot. A release therefore rejects data that it would misread. The format is fixed within a
//! level; later levels add enum variants and fields with defaults.
//!
//! From [`Level::SCALE`] on, the commands that list many ranges write their structs as arrays, which takes a third of the space. A field
//! that is added to one of these structs must therefore come last. Snapshots have [compact tables](crate::packed) from the same level on.

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::command::Command;
use crate::delta;
use crate::features::Level;
use crate::image::Image;
use crate::snapshot::{SnapshotRead, SnapshotWritten, complete};
use crate::table::StreamTable;

/// Why bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is too short, or starts with the wrong marker.
    #[error("not a metadata {kind}: its first bytes are {found:02x?}")]
    NotThis {
        /// `command` or `snapshot`.
        kind: &'static str,
        /// At most the first eight bytes.
        found: Vec<u8>,
    },
    /// Written by a later release.
    #[error(
        "metadata {kind} has format version {found}, but this release supports versions up to {newest}; \
         run the later release of aquifer that wrote it, or a newer one"
    )]
    UnknownVersion {
        /// `command` or `snapshot`.
        kind: &'static str,
        /// Its version.
        found: u8,
        /// The newest version that is understood.
        newest: u8,
    },
    /// The checksum does not match.
    #[error(
        "metadata {kind} of {length} bytes is damaged: computed CRC32C {found:08x}, expected {expected:08x}"
    )]
    Damaged {
        /// `snapshot`.
        kind: &'static str,
        /// The total length in bytes.
        length: usize,
        /// The computed CRC.
        found: u32,
        /// The stored CRC.
        expected: u32,
    },
    /// The content cannot be read or contradicts itself.
    #[error("metadata {kind} of {length} bytes cannot be read: {reason}")]
    Malformed {
        /// `command` or `snapshot`.
        kind: &'static str,
        /// The total length in bytes.
        length: usize,
        /// The decoder's error message.
        reason: String,
    },
}

const COMMAND: Kind = Kind { name: "command", mark: b'C' };
const SNAPSHOT: Kind = Kind { name: "snapshot", mark: b'S' };
const DELTA: Kind = Kind { name: "delta", mark: b'D' };

/// Precedes a [packed command](crate::columns). No MessagePack value starts with this byte.
const PACKED: u8 = 0xc1;

/// Encodes a command in the smallest form that a cluster at `level` can read.
pub fn encode_command_at(command: &Command, level: Level) -> Vec<u8> {
    let version = command.level().max(Level::THROUGHPUT).version();
    let pack = || crate::columns::pack(command, vec![COMMAND.mark, version, PACKED]);
    (level >= Level::THROUGHPUT).then(pack).flatten().unwrap_or_else(|| encode_command(command))
}

/// Whether an encoded command has the form that needs [`Level::THROUGHPUT`].
pub fn is_packed(bytes: &[u8]) -> bool {
    matches!(bytes, [_, _, PACKED, ..])
}

/// Encodes a command for every release that knows the command.
pub fn encode_command(command: &Command) -> Vec<u8> {
    let mut bytes = vec![COMMAND.mark, command.level().version()];
    let is_frequent =
        matches!(command, Command::CommitObject(_) | Command::SealRanges(_) | Command::UnsealRanges(_));
    match is_frequent && command.level() >= Level::SCALE {
        true => rmp_serde::encode::write(&mut bytes, command).expect("a Vec accepts every byte"),
        false => write_named(command, &mut bytes),
    }
    bytes
}

/// Decodes a command.
pub fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
    match COMMAND.body(bytes)? {
        [PACKED, body @ ..] => {
            crate::columns::unpack(body).map_err(|reason| COMMAND.malformed(bytes, reason))
        }
        body => COMMAND.read(bytes, body),
    }
}

/// Encodes an image. Equal images produce equal bytes.
pub fn encode_snapshot(image: &Image) -> Vec<u8> {
    let empty = StreamTable::default();
    SNAPSHOT.write_checked(image.level(), &SnapshotWritten::of(image, &image.streams.compare(&empty)))
}

/// Decodes an image, and checks its invariants.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Image, DecodeError> {
    let snapshot: SnapshotRead = SNAPSHOT.read_checked(bytes)?;
    let (image, rows) = snapshot.into_facts();
    complete(image, rows).map_err(|reason| SNAPSHOT.malformed(bytes, reason))
}

/// The bytes of the difference between `image` and an earlier image `base`.
pub fn encode_delta(image: &Image, base: &Image) -> Vec<u8> {
    let streams = image.streams.compare(&base.streams);
    let (changed, removed) = delta::subtract(image, base, &streams);
    DELTA.write_checked(image.level(), &(SnapshotWritten::of(&changed, &streams), removed))
}

/// The image that results from `base` and the bytes of a delta, checked like a snapshot.
pub fn decode_delta(bytes: &[u8], base: &Image) -> Result<Image, DecodeError> {
    let (changed, removed): (SnapshotRead, delta::Removed) = DELTA.read_checked(bytes)?;
    let (changed, rows) = changed.into_facts();
    complete(delta::add(base, changed, &removed), rows).map_err(|reason| DELTA.malformed(bytes, reason))
}

struct Kind {
    name: &'static str,
    mark: u8,
}

impl Kind {
    fn write_checked(&self, level: Level, value: &impl Serialize) -> Vec<u8> {
        let mut bytes = vec![self.mark, level.version(), 0, 0, 0, 0];
        write_named(value, &mut bytes);
        let crc = crc32c::crc32c(&bytes[6..]);
        bytes[2..6].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn read_checked<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, DecodeError> {
        let (crc, body) = self.body(bytes)?.split_first_chunk::<4>().ok_or_else(|| self.not_this(bytes))?;
        let (expected, found) = (u32::from_be_bytes(*crc), crc32c::crc32c(body));
        if found != expected {
            return Err(DecodeError::Damaged { kind: self.name, length: bytes.len(), found, expected });
        }
        self.read(bytes, body)
    }

    /// Validates the marker and the version, and returns the remaining bytes.
    fn body<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], DecodeError> {
        let newest = Level::NEWEST.version();
        match bytes {
            [mark, found, ..] if *mark == self.mark && *found > newest => {
                Err(DecodeError::UnknownVersion { kind: self.name, found: *found, newest })
            }
            [mark, 1..=u8::MAX, body @ ..] if *mark == self.mark => Ok(body),
            _ => Err(self.not_this(bytes)),
        }
    }

    fn read<T: DeserializeOwned>(&self, bytes: &[u8], body: &[u8]) -> Result<T, DecodeError> {
        let value = check_lengths(body).and_then(|()| rmp_serde::from_slice(body));
        value.map_err(|error| self.malformed(bytes, error.to_string()))
    }

    fn not_this(&self, bytes: &[u8]) -> DecodeError {
        DecodeError::NotThis { kind: self.name, found: bytes.iter().take(8).copied().collect() }
    }

    fn malformed(&self, bytes: &[u8], reason: String) -> DecodeError {
        DecodeError::Malformed { kind: self.name, length: bytes.len(), reason }
    }
}

/// Checks that the MessagePack value at the start of `bytes` has all the items that its lists and maps declare.
///
/// `imbl` reserves memory for the declared number before it reads an item, and a failed allocation aborts the process.
fn check_lengths(bytes: &[u8]) -> Result<(), rmp_serde::decode::Error> {
    rmp_serde::from_slice(bytes).map(|IgnoredAny| ())
}

fn write_named<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    let mut serializer = rmp_serde::Serializer::new(bytes).with_struct_map();
    value.serialize(&mut serializer).expect("our types serialize, and a Vec takes every byte");
}
