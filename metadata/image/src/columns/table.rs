//! Tables of numbers with frame-of-reference bit packing.
//!
//! ```text
//!   table    number of rows | blocks of 64 rows
//!   block    for each column:  base | width (one byte) | each value minus the base, in `width` bits, low bits first
//! ```
//!
//! The base is the smallest signed value. It is stored as the difference from the column's base in the preceding block. The bases and the
//! number of rows are zigzag varints. The first column holds differences from the preceding row, because lists are sorted by stream.

/// An outlier widens only the values of its own block.
const BLOCK_ROWS: usize = 64;
/// Uniform tables are padded to this size. A limit on encoded bytes therefore also limits the memory of the decoded commands, and the
/// time to apply them.
const MIN_ROW_BYTES: usize = 4;

/// An item that is stored as `N` numbers.
pub(super) trait Row<const N: usize> {
    fn to_numbers(&self) -> [u64; N];
    fn from_numbers(numbers: [u64; N]) -> Self;
}

#[derive(Default)]
pub(super) struct Writer {
    bytes: Vec<u8>,
    rows: usize,
}

impl Writer {
    /// Appends a table, and returns the empty list that replaces the items in their command.
    pub(super) fn extract<const N: usize, R: Row<N>>(&mut self, items: &[R]) -> Vec<R> {
        self.rows += items.len();
        self.varint(items.len() as u64);
        let (mut rows, mut bases, mut key) = ([[0; N]; BLOCK_ROWS], [0; N], 0);
        for block in items.chunks(BLOCK_ROWS) {
            for (row, item) in rows.iter_mut().zip(block) {
                *row = item.to_numbers();
                (row[0], key) = (row[0].wrapping_sub(key), row[0]);
            }
            for (column, base) in bases.iter_mut().enumerate() {
                self.column(rows[..block.len()].iter().map(|row| row[column]), base);
            }
        }
        Vec::new()
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.resize(self.bytes.len().max(self.rows * MIN_ROW_BYTES), 0);
        self.bytes
    }

    fn column(&mut self, values: impl Iterator<Item = u64> + Clone, previous_base: &mut u64) {
        let signed = values.clone().map(u64::cast_signed);
        let (min, max) =
            signed.fold((i64::MAX, i64::MIN), |(min, max), value| (min.min(value), max.max(value)));
        let (base, width) = (min.cast_unsigned(), u64::BITS - max.abs_diff(min).leading_zeros());
        self.varint(base.wrapping_sub(std::mem::replace(previous_base, base)));
        self.bytes.push(width as u8);
        let (mut pending, mut bits) = (0u128, 0);
        for value in values {
            pending |= u128::from(value.wrapping_sub(base)) << bits;
            bits += width;
            if bits >= u64::BITS {
                self.bytes.extend_from_slice(&(pending as u64).to_le_bytes());
                (pending, bits) = (pending >> u64::BITS, bits - u64::BITS);
            }
        }
        self.bytes.extend_from_slice(&pending.to_le_bytes()[..bits.div_ceil(8) as usize]);
    }

    fn varint(&mut self, value: u64) {
        let mut rest = (value << 1) ^ (value >> 63).wrapping_neg();
        while rest >= 0x80 {
            self.bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.bytes.push(rest as u8);
    }
}

/// Its methods return `None` for invalid input.
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    rows_left: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, rows_left: bytes.len() / MIN_ROW_BYTES }
    }

    pub(super) fn table<const N: usize, R: Row<N>>(&mut self) -> Option<Vec<R>> {
        let count = usize::try_from(self.varint()?).ok()?;
        self.rows_left = self.rows_left.checked_sub(count)?;
        let mut items = Vec::with_capacity(count);
        let (mut rows, mut bases, mut key) = ([[0; N]; BLOCK_ROWS], [0; N], 0u64);
        while items.len() < count {
            let rows = &mut rows[..BLOCK_ROWS.min(count - items.len())];
            for (column, base) in bases.iter_mut().enumerate() {
                self.column(rows, column, base)?;
            }
            for row in rows {
                key = key.wrapping_add(row[0]);
                row[0] = key;
                items.push(R::from_numbers(*row));
            }
        }
        Some(items)
    }

    fn column<const N: usize>(&mut self, rows: &mut [[u64; N]], column: usize, base: &mut u64) -> Option<()> {
        *base = base.wrapping_add(self.varint()?);
        let width = usize::from(*self.bytes.split_off_first().filter(|width| **width <= 64)?);
        let packed = self.bytes.split_off(..(rows.len() * width).div_ceil(8))?;
        // The spare bytes allow a load of the same size for every value.
        let mut padded = [0; BLOCK_ROWS * 8 + 16];
        padded[..packed.len()].copy_from_slice(packed);
        let (mask, mut bit) = (((1u128 << width) - 1) as u64, 0);
        for row in rows {
            let loaded = u128::from_le_bytes(*padded[bit / 8..].first_chunk()?);
            row[column] = base.wrapping_add((loaded >> (bit % 8)) as u64 & mask);
            bit += width;
        }
        Some(())
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *self.bytes.split_off_first()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((value >> 1) ^ (value & 1).wrapping_neg());
            }
        }
        None
    }
}
