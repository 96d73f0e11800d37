//! Avro's logical types as text.

use crate::{Result, SchemaError};

const MAX_DECIMAL_BYTES: usize = 128;
const MAX_SCALE: usize = 1000;
const SECONDS_PER_DAY: i64 = 86_400;

/// The date that is `days` after 1970-01-01, in the proleptic Gregorian calendar.
pub(crate) fn date(days: i64) -> String {
    // Counted in eras of 400 years that begin on 1 March, so that a leap day is the last day of its year.
    let days = i128::from(days) + 719_468;
    let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months = (5 * day_of_year + 2) / 153;
    let (day, month) = (day_of_year - (153 * months + 2) / 5 + 1, (months + 2) % 12 + 1);
    format!("{:04}-{month:02}-{day:02}", era * 400 + year_of_era + i128::from(month <= 2))
}

/// A time of day, in units of a second with `digits` decimal places.
pub(crate) fn time(value: i64, digits: u32) -> String {
    let unit = 10_i64.pow(digits);
    let (seconds, fraction, width) = (value.div_euclid(unit), value.rem_euclid(unit), digits as usize);
    format!("{:02}:{:02}:{:02}.{fraction:0width$}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// A date and time in the same units, followed by `zone`.
pub(crate) fn timestamp(value: i64, digits: u32, zone: &str) -> String {
    let day = SECONDS_PER_DAY * 10_i64.pow(digits);
    format!("{}T{}{zone}", date(value.div_euclid(day)), time(value.rem_euclid(day), digits))
}

/// A big-endian integer in two's complement, divided by 10 to the power of `scale`.
pub(crate) fn decimal(bytes: &[u8], scale: i64) -> Result<String> {
    let places = scale.unsigned_abs() as usize;
    if bytes.len() > MAX_DECIMAL_BYTES || places > MAX_SCALE {
        return Err(SchemaError::new("a decimal has too many digits"));
    }
    let negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    // The least significant digit comes first. A negative number is the complement of its bytes, plus one.
    let mut digits = vec![0_u8];
    let mut multiply_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            *digit = (carry % 10) as u8;
            carry /= 10;
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    };
    bytes.iter().for_each(|byte| multiply_add(256, u32::from(if negative { !*byte } else { *byte })));
    multiply_add(1, u32::from(negative));
    if scale > 0 {
        digits.resize(digits.len().max(places + 1), 0);
    }
    let mut text: String = digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
    match scale {
        0 => {}
        1.. => text.insert(text.len() - places, '.'),
        _ => text.push_str(&format!("e{places}")),
    }
    Ok(if negative { format!("-{text}") } else { text })
}
