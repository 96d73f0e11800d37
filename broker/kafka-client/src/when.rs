use std::str::FromStr;
use std::time::Duration;

use aquifer_runtime::Clock;

/// A timestamp that a user entered, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct When(pub i64);

impl FromStr for When {
    type Err = String;

    /// Parses a date with an optional time (UTC), milliseconds since 1970, or an age.
    fn from_str(text: &str) -> Result<Self, String> {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        if let Ok(number) = text.parse() {
            return Ok(Self(number));
        }
        if let Ok(ago) = humantime::parse_duration(text) {
            return Ok(Self(Clock::system().wall_ms().saturating_sub(ms(ago))));
        }
        let parse = |text: &str| humantime::parse_rfc3339_weak(text).ok();
        let time = parse(text).or_else(|| parse(&format!("{text} 00:00:00")));
        let since = time.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let expected = || "expected a time such as 2026-01-31T18:30:00Z, an age such as 2h, or milliseconds since the Unix epoch";
        since.map(|since| Self(ms(since))).ok_or_else(|| expected().to_owned())
    }
}

/// Formats a record's timestamp so that [`When`] can parse it.
pub fn time_text(ms: i64) -> String {
    match u64::try_from(ms) {
        Ok(ms) if ms < LATEST_MS => {
            let time = std::time::UNIX_EPOCH + Duration::from_millis(ms);
            humantime::format_rfc3339_millis(time).to_string()
        }
        _ => ms.to_string(),
    }
}

/// The end of the year 9999. Later dates have no standard format.
const LATEST_MS: u64 = 253_402_300_800_000;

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
}
