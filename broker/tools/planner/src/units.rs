//! Quantities as hardware is sold: a kB is 1 000 bytes, and a KiB is 1 024 bytes.

/// A mebibyte.
pub const MIB: f64 = 1024.0 * 1024.0;
/// A gibibyte.
pub const GIB: f64 = 1024.0 * MIB;
/// A terabyte.
pub const TB: f64 = 1e12;
/// An hour in seconds.
pub const HOUR: f64 = 3600.0;
/// A day in seconds.
pub const DAY: f64 = 24.0 * HOUR;

/// Larger inputs are mistakes, and their products would lose all meaning.
const LARGEST: f64 = 1e19;

/// Parses a finite number that is not negative.
///
/// # Errors
/// The text does not have this format.
pub fn parse_number(text: &str) -> Result<f64, String> {
    let number = text.trim().parse().ok().filter(|number| (0.0..LARGEST).contains(number));
    number.ok_or_else(|| "expected a number that is not negative, such as 2 or 1.5".to_owned())
}

/// Parses a positive size such as `3.84TB` or `16KiB`. The unit is required.
///
/// # Errors
/// The text does not have this format.
pub fn parse_size(text: &str) -> Result<f64, String> {
    size_of(text).ok_or_else(|| "expected a positive size with a unit, such as 3.84TB or 16KiB".to_owned())
}

/// Parses a positive rate such as `100MB/s`, `2TB/day` or `25Gbit`, into bytes per second.
///
/// # Errors
/// The text does not have this format.
pub fn parse_rate(text: &str) -> Result<f64, String> {
    // Only a link speed may omit the period. `10GB` is more likely a mistake for `10Gbit` than a rate.
    let (size, period) = text.split_once('/').unwrap_or((text, if text.ends_with("bit") { "s" } else { "" }));
    let seconds = match period.trim() {
        "s" => Some(1.0),
        "h" | "hour" => Some(HOUR),
        "d" | "day" => Some(DAY),
        _ => None,
    };
    let rate = size_of(size).zip(seconds).map(|(size, seconds)| size / seconds);
    rate.ok_or_else(|| {
        "expected a positive rate with a unit, such as 100MB/s, 2TB/day or 25Gbit/s".to_owned()
    })
}

/// Parses `8+4` (data and parity parts) or `3` (replicas) into raw bytes per byte, and the number of data parts if there are any.
///
/// # Errors
/// The text does not have this format.
pub fn parse_redundancy(text: &str) -> Result<(f64, Option<f64>), String> {
    let number = |text| parse_number(text).ok();
    let overhead = match text.split_once('+') {
        Some((data, parity)) => number(data).zip(number(parity)).map(|(data, parity)| 1.0 + parity / data),
        None => number(text),
    };
    let expected = "expected data and parity parts, such as 8+4, or a number of replicas, such as 3";
    let overhead = overhead.filter(|overhead| (1.0..100.0).contains(overhead)).ok_or(expected)?;
    Ok((overhead, text.split_once('+').and_then(|(data, _)| number(data))))
}

fn size_of(text: &str) -> Option<f64> {
    let (number, unit) = text.trim().split_at(text.trim().find(char::is_alphabetic)?);
    // A lower-case `b` means bits to some people and bytes to others, so it is not accepted.
    let (prefix, bytes) = match unit.strip_suffix("bit") {
        Some(prefix) => (prefix, 0.125),
        None => (unit.strip_suffix('B')?, 1.0),
    };
    let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1000.0_f64), |letter| (letter, 1024.0));
    let power = (0..).zip(["", "K", "M", "G", "T", "P"]).find(|(_, it)| it.eq_ignore_ascii_case(letter))?.0;
    Some(parse_number(number).ok()? * base.powi(power) * bytes).filter(|size| (1.0..LARGEST).contains(size))
}

/// Writes a number with three significant digits, or as a whole number with groups of three digits if it is larger.
pub fn number(value: f64) -> String {
    if value < 999.5 {
        let decimals = if value > 0.0 { (2.0 - value.log10().floor()).min(4.0) as usize } else { 0 };
        let text = format!("{value:.decimals$}");
        return if decimals == 0 {
            text
        } else {
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        };
    }
    let digits: Vec<char> = format!("{value:.0}").chars().collect();
    let groups: Vec<String> = digits.rchunks(3).rev().map(String::from_iter).collect();
    groups.join(" ")
}

/// Writes a size in decimal units.
pub fn size(bytes: f64) -> String {
    let units = [(1e15, "PB"), (TB, "TB"), (1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    scaled(bytes, &units, "B")
}

/// Writes a rate in decimal units per second.
pub fn rate(bytes_per_second: f64) -> String {
    format!("{}/s", size(bytes_per_second))
}

/// Writes a duration in the largest unit of which it has at least two.
pub fn duration(seconds: f64) -> String {
    let units = [(365.0 * DAY, "years"), (DAY, "days"), (HOUR, "hours"), (60.0, "minutes")];
    let (unit, name) = units.into_iter().find(|(unit, _)| seconds >= 2.0 * unit).unwrap_or((1.0, "s"));
    format!("{} {name}", number(seconds / unit))
}

fn scaled(value: f64, units: &[(f64, &str)], smallest: &str) -> String {
    let (unit, name) =
        units.iter().copied().find(|(unit, _)| value >= 0.9995 * unit).unwrap_or((1.0, smallest));
    format!("{} {name}", number(value / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_units_binary_units_and_bits_differ() {
        assert_eq!(parse_size("3.84TB"), Ok(3.84e12));
        assert_eq!(parse_size("16 KiB"), Ok(16_384.0));
        assert_eq!(parse_rate("100MB/s"), Ok(1e8));
        assert_eq!(parse_rate("8640GB/day"), Ok(1e8));
        assert_eq!(parse_rate("10Gbit"), Ok(1.25e9));
        assert_eq!(parse_redundancy("8+4"), Ok((1.5, Some(8.0))));
        assert_eq!(parse_redundancy("3"), Ok((3.0, None)));
    }

    #[test]
    fn ambiguous_and_impossible_quantities_are_rejected() {
        for text in [
            "100", "100M", "10Gb", "10GB", "10Gbps", "0MB/s", "-1MB/s", "NaNMB/s", "MB", "1MB/week", "1éB/s",
            "",
        ] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
        for text in ["0+4", "0+0", "0.5", "8+", "inf"] {
            assert!(parse_redundancy(text).is_err(), "{text}");
        }
    }

    #[test]
    fn quantities_are_written_with_three_digits() {
        assert_eq!(
            [0.0, 0.0456, 2.5, 100.0, 1_234_567.8].map(number),
            ["0", "0.0456", "2.5", "100", "1 234 568"]
        );
        assert_eq!([999_900.0, 60.48e12].map(size), ["1 MB", "60.5 TB"]);
        assert_eq!([90.0, DAY, 7.0 * DAY].map(duration), ["90 s", "24 hours", "7 days"]);
    }
}
