//! Sequences of signed variable-length integers, of which compact checkpoints consist. Pure.
//!
//! Each number is zigzag-encoded, and stored in groups of seven bits, lowest first. Differences wrap around, so every value round-trips.

use bytes::Bytes;

/// The input is not a sequence that [`Writer`] wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data is truncated or contains an invalid number")]
pub(crate) struct Malformed;

#[derive(Debug, Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn put(&mut self, value: impl Into<i64>) {
        let value = value.into();
        let mut bits = ((value << 1) ^ (value >> 63)).cast_unsigned();
        while bits >= 0x80 {
            self.0.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        self.0.push(bits as u8);
    }

    /// Writes the number of the items that follow.
    pub(crate) fn count(&mut self, count: usize) {
        self.put(count as i64);
    }

    /// Writes `value` relative to `previous`, and replaces `previous` with it.
    pub(crate) fn delta(&mut self, previous: &mut i64, value: i64) {
        self.put(value.wrapping_sub(std::mem::replace(previous, value)));
    }

    pub(crate) fn finish(self) -> Bytes {
        self.0.into_boxed_slice().into()
    }
}

#[derive(Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl Reader<'_> {
    pub(crate) fn get<T: TryFrom<i64>>(&mut self) -> Result<T, Malformed> {
        let mut bits = 0_u64;
        for shift in (0..64).step_by(7) {
            let (&byte, rest) = self.0.split_first().ok_or(Malformed)?;
            self.0 = rest;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                let value = (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
                return T::try_from(value).map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }

    /// Reads a number of items. Each item has at least one byte, so the number is safe to allocate for.
    pub(crate) fn count(&mut self) -> Result<usize, Malformed> {
        let count = self.get()?;
        if count <= self.0.len() { Ok(count) } else { Err(Malformed) }
    }

    /// The inverse of [`Writer::delta`].
    pub(crate) fn delta(&mut self, previous: &mut i64) -> Result<i64, Malformed> {
        *previous = previous.wrapping_add(self.get()?);
        Ok(*previous)
    }

    pub(crate) fn finish(self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}
