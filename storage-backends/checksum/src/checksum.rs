use std::fmt;

use crate::crc;
use crate::field::{shift, unshift};

/// The CRC32C and the length of some bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Checksum {
    crc: u32,
    length: u64,
}

impl Checksum {
    /// The checksum of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self::known(crc::crc32c(bytes), bytes.len())
    }

    /// The checksum of `length` bytes that somebody else has computed or verified.
    pub fn known(crc: u32, length: usize) -> Self {
        Self { crc, length: length as u64 }
    }

    /// The checksum of this many zeros.
    pub fn of_zeros(length: usize) -> Self {
        Self::known(!shift(!0, length as u64), length)
    }

    /// The CRC32C.
    pub fn crc(self) -> u32 {
        self.crc
    }

    /// Number of bytes.
    pub fn length(self) -> u64 {
        self.length
    }

    /// Extends the checksum by reading `bytes`.
    #[must_use]
    pub fn append(self, bytes: &[u8]) -> Self {
        Self { crc: crc::append(self.crc, bytes), length: self.length + bytes.len() as u64 }
    }

    /// The checksum of the concatenation with `next`. It costs as much as reading a few hundred bytes.
    #[must_use]
    pub fn concat(self, next: Self) -> Self {
        Self { crc: shift(self.crc, next.length) ^ next.crc, length: self.length + next.length }
    }

    /// The checksums of the first `at` of these `bytes`, and of the others. Only the smaller part is read.
    ///
    /// # Panics
    /// If `at` is beyond the end.
    pub fn split(self, bytes: &[u8], at: usize) -> (Self, Self) {
        debug_assert_eq!(self.length, bytes.len() as u64, "this is the checksum of other bytes");
        let (front, back) = bytes.split_at(at);
        if front.len() <= back.len() {
            let front = Self::of(front);
            (front, self.without_front(front))
        } else {
            let back = Self::of(back);
            (self.without_back(back), back)
        }
    }

    /// The checksum of what follows `front`, with which these bytes begin.
    ///
    /// # Panics
    /// If `front` is longer.
    #[must_use]
    pub fn without_front(self, front: Self) -> Self {
        let length = self.length.checked_sub(front.length).expect("a part is not longer than the whole");
        Self { crc: self.crc ^ shift(front.crc, length), length }
    }

    /// The checksum of what is before `back`, with which these bytes end.
    ///
    /// # Panics
    /// If `back` is longer.
    #[must_use]
    pub fn without_back(self, back: Self) -> Self {
        let length = self.length.checked_sub(back.length).expect("a part is not longer than the whole");
        Self { crc: unshift(self.crc ^ back.crc, back.length), length }
    }
}

impl fmt::Debug for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Checksum({:#010x} of {} bytes)", self.crc, self.length)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_checksum_of_zeros_is_computed_without_a_buffer() {
        for length in [0, 1, 255, 256, 4_095, 65_536, 70_001] {
            assert_eq!(Checksum::of_zeros(length), Checksum::of(&vec![0; length]), "{length} zeros");
        }
    }

    #[test]
    fn a_part_longer_than_any_buffer_is_appended() {
        let long = Checksum::known(0x1234_5678, 5 << 30);
        let whole = Checksum::of(b"front").concat(long).concat(Checksum::of(b"back"));
        assert_eq!(whole.length(), (5 << 30) + 9);
        assert_eq!(whole.without_back(Checksum::of(b"back")).without_front(Checksum::of(b"front")), long);
    }

    proptest! {
        #[test]
        fn checksums_can_be_concatenated_and_split(
            front in prop::collection::vec(any::<u8>(), 0..5_000),
            back in prop::collection::vec(any::<u8>(), 0..5_000),
        ) {
            let (front_sum, back_sum) = (Checksum::of(&front), Checksum::of(&back));
            let whole = Checksum::of(&[&front[..], &back].concat());
            prop_assert_eq!(front_sum.concat(back_sum), whole);
            prop_assert_eq!(front_sum.append(&back), whole);
            prop_assert_eq!(whole.without_front(front_sum), back_sum);
            prop_assert_eq!(whole.without_back(back_sum), front_sum);
            prop_assert_eq!(whole.split(&[&front[..], &back].concat(), front.len()), (front_sum, back_sum));
        }
    }
}
