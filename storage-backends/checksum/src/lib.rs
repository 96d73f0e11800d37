//! CRC32C checksums that can be combined, so that each byte is read only once.
//!
//! The checksum of a concatenation can be derived from the checksums and lengths of its parts. A record batch that was verified
//! on arrival therefore does not have to be read again for the checksums of the frames and blocks that contain it.

mod checksum;
mod crc;
mod field;
mod summed;

pub use checksum::Checksum;
pub use crc::crc32c;
pub use summed::SummedBytes;
