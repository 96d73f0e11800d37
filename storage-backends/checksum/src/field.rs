//! Arithmetic of polynomials modulo CRC32C's, with which checksums are combined.
//!
//! Bits are reflected: the highest one is the coefficient of x⁰. Appending a zero byte to a message multiplies its checksum by x⁸.

/// The polynomial of CRC32C, without its highest coefficient.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// Shifts repeat after this many bytes, as x⁸ has this order.
const PERIOD: u64 = (1 << 31) - 1;
/// Bits of a length that one table is for.
const DIGIT: u32 = 8;
/// Number of tables. Together they reach beyond the period.
const DIGITS: usize = 4;
/// `TABLES[place][digit]` is what [`multiply`] needs for a shift by `digit << (DIGIT * place)` bytes.
const TABLES: [[u32; 1 << DIGIT]; DIGITS] = tables();

/// The effect on a checksum of appending `bytes` zeros, without the inversions at its beginning and end.
pub(crate) fn shift(checksum: u32, bytes: u64) -> u32 {
    let mut bytes = bytes % PERIOD;
    let mut shifted = checksum;
    for table in &TABLES {
        if bytes == 0 {
            break;
        }
        let digit = (bytes & ((1 << DIGIT) - 1)) as usize;
        if digit != 0 {
            shifted = multiply(shifted, table[digit]);
        }
        bytes >>= DIGIT;
    }
    shifted
}

/// The reverse of [`shift`].
pub(crate) fn unshift(checksum: u32, bytes: u64) -> u32 {
    shift(checksum, PERIOD - bytes % PERIOD)
}

/// The product `a * b * x³²`. The factor x³² comes from the processor's CRC instruction, which does the reduction. The tables make up for it.
fn multiply(a: u32, b: u32) -> u32 {
    let product = carryless(a, b) << 1;
    !crc32c::crc32c_append(!0, &product.to_le_bytes())
}

/// The product of two polynomials over GF(2).
///
/// Each factor is split into four, in which three zero bits follow each bit. They take up the carries of an integer multiplication, which
/// are then masked out.
fn carryless(a: u32, b: u32) -> u64 {
    const EVERY_FOURTH: u64 = 0x1111_1111_1111_1111;
    let split = |factor: u32| [0, 1, 2, 3].map(|place| u64::from(factor) & (EVERY_FOURTH << place));
    let (a, b) = (split(a), split(b));
    let mut product = 0;
    for place in 0..4 {
        let sum = (0..4).fold(0, |sum, left| sum ^ (a[left] * b[(4 + place - left) % 4]));
        product |= sum & (EVERY_FOURTH << place);
    }
    product
}

const fn tables() -> [[u32; 1 << DIGIT]; DIGITS] {
    let mut tables = [[0; 1 << DIGIT]; DIGITS];
    // x⁸ to the power of 256 to the power of the table's place.
    let mut step = 1 << (31 - 8);
    let mut place = 0;
    while place < DIGITS {
        // x⁻³², which undoes the factor of `multiply`.
        let mut power = power_of_x(PERIOD - 32);
        let mut digit = 0;
        while digit < 1 << DIGIT {
            tables[place][digit] = power;
            power = slow_multiply(power, step);
            digit += 1;
        }
        let mut doubled = 0;
        while doubled < DIGIT {
            step = slow_multiply(step, step);
            doubled += 1;
        }
        place += 1;
    }
    tables
}

/// x to this power, fast enough to compute the tables at compile time.
const fn power_of_x(mut exponent: u64) -> u32 {
    let mut power = 1 << 31;
    let mut square = 1 << 30;
    while exponent > 0 {
        if exponent & 1 == 1 {
            power = slow_multiply(power, square);
        }
        square = slow_multiply(square, square);
        exponent >>= 1;
    }
    power
}

/// The product of two polynomials modulo CRC32C's, bit by bit.
const fn slow_multiply(a: u32, b: u32) -> u32 {
    let (mut product, mut shifted, mut bit) = (0, b, 1 << 31);
    while bit > 0 {
        if a & bit != 0 {
            product ^= shifted;
        }
        shifted = (shifted >> 1) ^ (if shifted & 1 == 1 { POLYNOMIAL } else { 0 });
        bit >>= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shifts_repeat_after_the_period() {
        assert_eq!(power_of_x(PERIOD), power_of_x(0));
        assert_eq!(shift(0xdead_beef, PERIOD + 5), shift(0xdead_beef, 5));
    }

    #[test]
    fn the_fast_multiplication_agrees_with_the_reference() {
        let mut number = 1_u32;
        let mut next = || {
            number = number.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            number
        };
        for _ in 0..1_000 {
            let (a, b) = (next(), next());
            assert_eq!(multiply(a, b), slow_multiply(slow_multiply(a, b), power_of_x(32)), "{a:#x} * {b:#x}");
        }
    }
}
