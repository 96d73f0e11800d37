use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

use crate::Checksum;

/// Bytes whose checksum may be known. Cheap to clone.
///
/// The bytes cannot be replaced without also discarding the checksum.
#[derive(Clone, Default)]
pub struct SummedBytes {
    bytes: Bytes,
    checksum: Option<Checksum>,
}

impl SummedBytes {
    /// Bytes with a computed or verified checksum. Enclosing checksums are derived from it without reading
    /// the bytes, so a wrong checksum makes the enclosing data appear corrupted.
    pub fn new(bytes: Bytes, checksum: Checksum) -> Self {
        debug_assert_eq!(checksum, Checksum::of(&bytes), "this is the checksum of other bytes");
        Self { bytes, checksum: Some(checksum) }
    }

    /// The checksum, if it is known.
    pub fn checksum(&self) -> Option<Checksum> {
        self.checksum
    }

    /// The checksum, which is computed if it is not known yet.
    pub fn sum(&mut self) -> Checksum {
        *self.checksum.get_or_insert_with(|| Checksum::of(&self.bytes))
    }

    /// For tests of corruption detection: flips a bit in byte `at`, but keeps the old checksum.
    #[must_use]
    pub fn rotten(&self, at: usize) -> Self {
        let mut bytes = self.bytes.to_vec();
        bytes[at] ^= 1;
        Self { bytes: bytes.into(), checksum: self.checksum }
    }

    /// The same bytes in memory of their own.
    #[must_use]
    pub fn copied(&self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), checksum: self.checksum }
    }
}

impl Deref for SummedBytes {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.bytes
    }
}

impl From<Bytes> for SummedBytes {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, checksum: None }
    }
}

impl From<SummedBytes> for Bytes {
    fn from(summed: SummedBytes) -> Self {
        summed.bytes
    }
}

/// Equality compares only the bytes.
impl PartialEq for SummedBytes {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for SummedBytes {}

impl fmt::Debug for SummedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(f)
    }
}
