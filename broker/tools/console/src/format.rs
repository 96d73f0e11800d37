//! Human-readable formatting of numbers.

pub(crate) use aquifer_kafka_client::ungrouped;

const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// The unit of a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    BytesPerSecond,
    Records,
    PerSecond,
    Seconds,
}

impl Unit {
    /// The unit's name in `console.js`, which formats numbers in the same way.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::BytesPerSecond => "bytes-per-second",
            Self::Records => "records",
            Self::PerSecond => "per-second",
            Self::Seconds => "seconds",
        }
    }

    pub(crate) fn text(self, value: f64) -> String {
        match self {
            Self::Bytes => bytes(value),
            Self::BytesPerSecond => format!("{}/s", bytes(value)),
            Self::Records => count(value as i64),
            Self::PerSecond => format!("{}/s", short(value)),
            Self::Seconds if value < 1.0 => format!("{} ms", short(value * 1000.0)),
            Self::Seconds => format!("{} s", short(value)),
        }
    }

    /// Like [`Self::text`], with a dash for an unknown value.
    pub(crate) fn optional(self, value: Option<f64>) -> String {
        value.map_or_else(|| "–".to_owned(), |value| self.text(value))
    }
}

/// Bytes in the largest unit of which there is at least one.
pub(crate) fn bytes(value: f64) -> String {
    let mut value = value.max(0.0);
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{} {}", short(value), UNITS[unit])
}

/// Formats a number with one decimal place, or with none if the number is whole or at least 100.
fn short(value: f64) -> String {
    let tenths = (value * 10.0).round();
    if value >= 100.0 || tenths % 10.0 == 0.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}

/// Formats a whole number with thousands separators.
pub(crate) fn count(number: impl TryInto<i64>) -> String {
    let Ok(number) = number.try_into() else { return "?".to_owned() };
    let digits = number.unsigned_abs().to_string();
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at) % 3 == 0 {
            // A narrow no-break space.
            text.push('\u{202f}');
        }
        text.push(digit);
    }
    if number < 0 { format!("-{text}") } else { text }
}

/// Formats a duration in its largest unit.
pub(crate) fn span(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_have_their_unit() {
        assert_eq!(bytes(0.0), "0 B");
        assert_eq!(bytes(1536.0), "1.5 KiB");
        assert_eq!(Unit::BytesPerSecond.text(300.0 * 1_048_576.0), "300 MiB/s");
        assert_eq!(Unit::Seconds.text(0.0123), "12.3 ms");
        assert_eq!((Unit::Seconds.text(2.0), Unit::PerSecond.text(11.97)), ("2 s".into(), "12/s".into()));
        assert_eq!(count(1_234_567_usize).replace('\u{202f}', " "), "1 234 567");
        assert_eq!(count(-1000).replace('\u{202f}', " "), "-1 000");
        assert_eq!((span(59_000), span(3_600_000), span(-5)), ("59 s".into(), "60 min".into(), "0 s".into()));
    }

    #[test]
    fn only_thousands_separators_are_removed() {
        assert_eq!([ungrouped(&count(-1_234_567)), ungrouped(" 48 214 ms")], ["-1234567", "48214 ms"]);
        for text in ["1 2", "1 2345", "1h 300s", "1,000"] {
            assert_eq!(ungrouped(text), text);
        }
    }
}
