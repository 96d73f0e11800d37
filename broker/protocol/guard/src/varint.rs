//! The unsigned variable-length integers of flexible versions.

/// Decodes one number from the bytes that `next_byte` returns. Fails with `too_long` if it exceeds 32 bits.
#[inline]
pub(crate) fn read<E>(mut next_byte: impl FnMut() -> Result<u8, E>, too_long: E) -> Result<u32, E> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = next_byte()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return u32::try_from(value).map_err(|_| too_long);
        }
    }
    Err(too_long)
}
