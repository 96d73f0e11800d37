//! Parses times and sizes with units, such as `1h30m` and `1.5GiB`, for the command line, the console and properties files.

/// The milliseconds of a second.
pub const SECOND: u64 = 1000;
/// The milliseconds of a minute.
pub const MINUTE: u64 = 60 * SECOND;
/// The milliseconds of an hour.
pub const HOUR: u64 = 60 * MINUTE;
/// The milliseconds of a day.
pub const DAY: u64 = 24 * HOUR;

/// The units that are powers of 1024, with their bytes, largest first.
pub const BINARY_SIZES: [(&str, u64); 5] =
    [("PiB", 1 << 50), ("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

const TOO_LARGE: &str = "the value is too large";

/// How imprecise input is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// Rejects a fraction of a byte or millisecond, and a unit such as `Mb`, which could mean megabits.
    Exact,
    /// Rounds down, so that a displayed size such as `1.1 MiB` is valid input. A size may have several terms, with units in any case.
    Lenient,
}

/// Parses `7d`, `1h30m` or `2 weeks`. Months and years are not accepted, because their length varies.
///
/// # Errors
/// The text is not a time, or the result exceeds `i64::MAX`. The message is for the user.
pub fn milliseconds(text: &str, strictness: Strictness) -> Result<u64, String> {
    sum(text, &|number, unit| scaled(number, time_unit(unit)?, "milliseconds", strictness))
}

/// Parses `1MiB` or `1.5GB`. With [`Strictness::Exact`], the unit is optional.
///
/// # Errors
/// The text is not a size, or the result exceeds `i64::MAX`. The message is for the user.
pub fn bytes(text: &str, strictness: Strictness) -> Result<u64, String> {
    let term = |number: &str, unit: &str| scaled(number, size_unit(unit)?, "bytes", strictness);
    match (strictness, split_number(text.trim())) {
        (Strictness::Exact, (number, "")) => term(number, "B"),
        (Strictness::Exact, (number, unit)) => term(number, unit),
        (Strictness::Lenient, _) => sum(&text.to_ascii_uppercase(), &term),
    }
}

/// Parses a size in a properties file: a signed whole number, with an optional binary unit.
pub(crate) fn signed_bytes(text: &str) -> Option<i64> {
    let with_unit =
        BINARY_SIZES.into_iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor)));
    let (number, factor) = with_unit.unwrap_or((text, 1));
    number.trim().parse::<i64>().ok()?.checked_mul(factor.cast_signed())
}

/// Units of time are case-sensitive, because `1M` could mean a month.
fn time_unit(unit: &str) -> Result<u64, String> {
    match unit {
        "ms" => Ok(1),
        "s" | "sec" | "second" | "seconds" => Ok(SECOND),
        "m" | "min" | "minute" | "minutes" => Ok(MINUTE),
        "h" | "hour" | "hours" => Ok(HOUR),
        "d" | "day" | "days" => Ok(DAY),
        "w" | "week" | "weeks" => Ok(7 * DAY),
        _ => Err("expected a time such as 500ms, 30s, 15m, 1h30m, 7d or 2w".to_owned()),
    }
}

fn size_unit(unit: &str) -> Result<u64, String> {
    if let Some((_, factor)) = BINARY_SIZES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)) {
        return Ok(factor);
    }
    match unit {
        "B" => Ok(1),
        "kB" | "KB" => Ok(1000),
        "MB" => Ok(1000_u64.pow(2)),
        "GB" => Ok(1000_u64.pow(3)),
        "TB" => Ok(1000_u64.pow(4)),
        "PB" => Ok(1000_u64.pow(5)),
        _ => Err(match unit.to_ascii_uppercase().trim_end_matches('B') {
            prefix @ ("K" | "M" | "G" | "T" | "P") => format!(
                "the unit '{unit}' is ambiguous; write {prefix}iB for powers of 1024, or {prefix}B for powers of 1000"
            ),
            _ => "expected a size such as 512, 64KiB, 1MiB or 10GB".to_owned(),
        }),
    }
}

/// Adds up the terms of `text`, each of which is a number and a unit.
fn sum(text: &str, term: &impl Fn(&str, &str) -> Result<u64, String>) -> Result<u64, String> {
    let (mut rest, mut total) = (text.trim(), 0);
    loop {
        let (number, after) = split_number(rest);
        let (unit, next) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        total = within_range(u128::from(total) + u128::from(term(number, unit.trim_end())?))?;
        if next.is_empty() {
            return Ok(total);
        }
        rest = next;
    }
}

fn is_numeric(letter: char) -> bool {
    letter.is_ascii_digit() || letter == '.'
}

fn split_number(text: &str) -> (&str, &str) {
    let (number, rest) = text.split_at(text.find(|letter| !is_numeric(letter)).unwrap_or(text.len()));
    (number, rest.trim_start())
}

/// A decimal number times `factor`. Integer arithmetic keeps large values exact.
fn scaled(number: &str, factor: u64, unit: &str, strictness: Strictness) -> Result<u64, String> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}").parse::<u128>().ok();
    let divisor = u32::try_from(fraction.len()).ok().and_then(|places| 10_u128.checked_pow(places));
    let (digits, divisor) = digits.zip(divisor).ok_or("the number is missing, invalid or too large")?;
    let product = digits.checked_mul(factor.into()).ok_or(TOO_LARGE)?;
    if strictness == Strictness::Exact && !product.is_multiple_of(divisor) {
        return Err(format!("the value is not a whole number of {unit}"));
    }
    within_range(product / divisor)
}

/// Kafka's numbers are signed.
fn within_range(number: u128) -> Result<u64, String> {
    i64::try_from(number).map(i64::unsigned_abs).map_err(|_| TOO_LARGE.to_owned())
}

#[cfg(test)]
mod tests {
    use super::Strictness::{Exact, Lenient};
    use super::*;

    #[test]
    fn each_kind_of_input_has_its_own_rules_for_sizes() {
        for (text, exact, lenient, in_file) in [
            ("2 KiB", Some(2048), Some(2048), Some(2048)),
            ("1.5kB", Some(1500), Some(1500), None),
            ("0.3KiB", None, Some(307), None),
            ("1Mb", None, Some(1_000_000), None),
            ("1KiB 1b", None, Some(1025), None),
            ("-1KiB", None, None, Some(-1024)),
            ("1 000", None, None, None),
            ("8192PiB", None, None, None),
        ] {
            let parsed = (bytes(text, Exact).ok(), bytes(text, Lenient).ok(), signed_bytes(text));
            assert_eq!(parsed, (exact, lenient, in_file), "{text}");
        }
    }

    #[test]
    fn the_terms_of_a_time_are_added_without_overflow() {
        assert_eq!(milliseconds(" 1 hour 30m .5s ", Exact), Ok(5_400_500));
        assert_eq!(milliseconds("9223372036854775807ms1ms", Lenient), Err(TOO_LARGE.to_owned()));
    }
}
