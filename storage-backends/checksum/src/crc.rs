//! Computes CRC32C with the faster of two libraries for the length of the input.

use crc_fast::{CrcAlgorithm, Digest};

/// From this length on, `crc-fast` makes up for the time that it needs to set up a digest.
const LONG_BYTES: usize = 256;

/// The CRC32C of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The CRC32C of the bytes whose CRC32C is `crc`, followed by `bytes`.
pub(crate) fn append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < LONG_BYTES {
        return crc32c::crc32c_append(crc, bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_libraries_agree_at_every_length_and_alignment() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        for length in (0..1_500).chain([4_095, 4_096, 65_537]) {
            for start in 0..17 {
                let part = &bytes[start..start + length];
                assert_eq!(crc32c(part), crc32c::crc32c(part), "{length} bytes at {start}");
                assert_eq!(append(0xdead_beef, part), crc32c::crc32c_append(0xdead_beef, part));
            }
        }
    }
}
