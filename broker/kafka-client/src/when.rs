use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use aquifer_runtime::Clock;
use aquifer_types::time_text;

/// A timestamp that a user entered, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct When(pub i64);

impl When {
    /// The years 1980 to 2286. Current times in other units, and dates without separators, are outside this range.
    pub const PLAUSIBLE_MS: Range<i64> = 315_532_800_000..10_000_000_000_000;
}

impl FromStr for When {
    type Err = String;

    /// Parses a date with an optional time and zone offset (default: UTC), milliseconds since 1970, or an age.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match text.parse() {
            Ok(ms) if ms == 0 || Self::PLAUSIBLE_MS.contains(&ms) => return Ok(Self(ms)),
            Ok(number) => return Err(implausible(number)),
            Err(_) => {}
        }
        if let Ok(ago) = humantime::parse_duration(text) {
            return Ok(Self(Clock::system().wall_ms().saturating_sub(milliseconds(ago))));
        }
        date_ms(text).map(Self).ok_or_else(|| EXPECTED.to_owned())
    }
}

const EXPECTED: &str = "expected a time such as 2026-01-31T18:30:00Z or 2026-01-31T19:30:00+01:00, an age such as 2h, or \
                        milliseconds since the Unix epoch";

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn implausible(number: i64) -> String {
    let readings = [
        ("seconds", number.saturating_mul(1_000)),
        ("microseconds", number / 1_000),
        ("nanoseconds", number / 1_000_000),
    ];
    let advice = match readings.into_iter().find(|(_, ms)| When::PLAUSIBLE_MS.contains(ms)) {
        Some((unit, ms)) => format!("if it is in {unit}, write {}", time_text(ms)),
        None => EXPECTED.to_owned(),
    };
    format!("{number} is not a plausible time in milliseconds; {advice}")
}

fn date_ms(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = time.split_at(time.find(['+', '-', 'Z', ' ']).unwrap_or(time.len()));
    let seconds = if time.len() == "18:30".len() { ":00" } else { "" };
    // `date -Ins` writes a decimal comma.
    let local = humantime::parse_rfc3339(&format!("{date}T{}{seconds}Z", time.replace(',', "."))).ok()?;
    Some(milliseconds(local.duration_since(std::time::UNIX_EPOCH).ok()?) - zone_offset_ms(zone.trim())?)
}

/// Parses `Z`, `+01`, `+0100` or `+01:00`.
fn zone_offset_ms(zone: &str) -> Option<i64> {
    let (sign, digits) = match zone.split_at_checked(1) {
        Some(("+", digits)) => (1, digits),
        Some(("-", digits)) => (-1, digits),
        _ => return ["", "Z", "UTC"].contains(&zone).then_some(0),
    };
    let field = |text: &str, limit: i64| {
        let is_two_digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i64>().ok().filter(|number| is_two_digits && *number < limit)
    };
    let (hours, rest) = digits.split_at_checked(2)?;
    let minutes = if rest.is_empty() { 0 } else { field(rest.strip_prefix(':').unwrap_or(rest), 60)? };
    Some(sign * (field(hours, 24)? * 60 + minutes) * 60_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_ages_or_milliseconds() {
        assert_eq!("1700000000000".parse(), Ok(When(1_700_000_000_000)));
        for text in ["2023-11-14T22:13:20Z", "2023-11-14 22:13:20", "2023-11-14T22:13:20.000Z"] {
            assert_eq!(text.parse(), Ok(When(1_700_000_000_000)), "{text}");
        }
        assert_eq!("2023-11-14".parse(), Ok(When(1_699_920_000_000)));
        let ago: When = "2h".parse().expect("an age");
        let hours = (Clock::system().wall_ms() - ago.0) as f64 / 3_600_000.0;
        assert!((hours - 2.0).abs() < 0.1, "{hours}");
        assert!("yesterday".parse::<When>().is_err());
        assert_eq!(time_text(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(time_text(-1), "-1");
        assert_eq!(time_text(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn a_zone_offset_is_applied() {
        for text in [
            "2023-11-14T23:13:20+01:00",
            "2023-11-15 03:43:20 +0530",
            "2023-11-14T17:13:20,000000000-05",
            "2023-11-14 22:13:20 UTC",
        ] {
            assert_eq!(text.parse(), Ok(When(1_700_000_000_000)), "{text}");
        }
        assert_eq!("2023-11-14T23:13+01:00".parse(), Ok(When(1_699_999_980_000)));
        for zone in ["+1", "+24:00", "+01:60", "+-1", " CET", " 01:00", "+0é", "Z+01"] {
            assert!(format!("2023-11-14T22:13:20{zone}").parse::<When>().is_err(), "{zone}");
        }
    }

    #[test]
    fn a_number_in_another_unit_is_refused() {
        for text in ["1700000000", "1700000000000000", "1700000000000000000"] {
            let error = text.parse::<When>().expect_err(text);
            assert!(error.ends_with("write 2023-11-14T22:13:20.000Z"), "{error}");
        }
        for text in ["-1", "30", "20231114", "202311142213", "20231114221320"] {
            assert!(text.parse::<When>().is_err(), "{text}");
        }
        assert_eq!("0".parse(), Ok(When(0)));
    }
}
