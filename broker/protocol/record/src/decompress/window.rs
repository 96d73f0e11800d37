//! A sliding window over a decompressed section.

use std::mem;

use super::{Decoder, Output};
use crate::section::{AHEAD_BYTES, Section};
use crate::{Compression, CompressionError};

/// A decompressed section of which only the next part is in memory.
pub(crate) struct Window<'a> {
    decoder: &'a mut dyn Decoder,
    output: &'a mut Output,
    /// The start of the unconsumed bytes in `output`.
    at: usize,
    ended: bool,
    /// Used in error messages.
    codec: Compression,
    limit: usize,
}

impl<'a> Window<'a> {
    pub(super) fn new(
        decoder: &'a mut dyn Decoder,
        output: &'a mut Output,
        codec: Compression,
        limit: usize,
    ) -> Self {
        Self { decoder, output, at: 0, ended: false, codec, limit }
    }

    /// Decompresses until at least [`AHEAD_BYTES`] unconsumed bytes are available, or the section ends.
    #[cold]
    fn refill(&mut self) -> Result<(), CompressionError> {
        self.output.bytes.copy_within(self.at..self.output.end, 0);
        self.output.end -= mem::take(&mut self.at);
        while self.output.end < AHEAD_BYTES && !self.ended {
            let more = self.decoder.decode(self.output);
            self.ended = !more.map_err(|failure| failure.of(self.codec, self.limit))?;
        }
        Ok(())
    }
}

impl Section for Window<'_> {
    #[inline]
    fn ahead(&mut self) -> Result<&[u8], CompressionError> {
        if self.output.end - self.at < AHEAD_BYTES && !self.ended {
            self.refill()?;
        }
        Ok(&self.output.bytes[self.at..self.output.end])
    }

    #[inline]
    fn pass(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.output.end - self.at, "only what was seen is passed");
        self.at += bytes;
    }

    #[inline]
    fn skip(&mut self, mut bytes: usize) -> Result<bool, CompressionError> {
        while bytes > self.output.end - self.at {
            if self.ended {
                return Ok(false);
            }
            bytes -= self.output.end - self.at;
            self.at = self.output.end;
            self.refill()?;
        }
        self.at += bytes;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::DecompressError;
    use super::*;
    use crate::section::{Fault, Outline, next_record};
    use crate::{BatchBuilder, HEADER_BYTES, NewRecord};

    /// A decoder that emits a few bytes at a time.
    struct Few<'a>(&'a [u8], usize);

    impl Decoder for Few<'_> {
        fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
            let (now, later) = self.0.split_at(self.1.min(self.0.len()));
            output.spare_space(now.len()).copy_from_slice(now);
            output.filled(now.len())?;
            self.0 = later;
            Ok(!now.is_empty())
        }
    }

    fn walk(section: &mut impl Section) -> (Vec<Outline>, Result<(), Fault>) {
        let mut records = Vec::new();
        loop {
            match next_record(section) {
                Ok(Some(record)) => records.push(record),
                Ok(None) => return (records, Ok(())),
                Err(fault) => return (records, Err(fault)),
            }
        }
    }

    proptest! {
        /// However a section is split into parts, it yields the same records and the same errors.
        #[test]
        fn records_are_the_same_in_parts(
            values in prop::collection::vec(prop::option::of(prop::collection::vec(any::<u8>(), 0..90)), 0..9),
            bytes in 1..80usize,
            flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
        ) {
            let mut builder = BatchBuilder::new(Compression::None);
            for value in &values {
                let value = value.as_deref();
                builder.push(NewRecord { timestamp_ms: 9, key: value, value, headers: &[("h", value)] });
            }
            let mut section = builder.build().split_off(HEADER_BYTES);
            for (index, byte) in flips {
                if !section.is_empty() {
                    let index = index.index(section.len());
                    section[index] ^= byte;
                }
            }
            let mut output = Output { bytes: Vec::new(), end: 0, left: usize::MAX };
            let mut few = Few(&section, bytes);
            let mut window = Window::new(&mut few, &mut output, Compression::None, usize::MAX);
            prop_assert_eq!(walk(&mut window), walk(&mut &*section));
        }
    }
}
