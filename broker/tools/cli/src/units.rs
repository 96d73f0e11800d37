//! Values such as `7d` and `1MiB`. Brokers accept only plain numbers, so the command converts a value to the unit of its option.

use std::time::Duration;

use aquifer_kafka_client::ungrouped;
use aquifer_options::units::{self, BINARY_SIZES, DAY, HOUR, MINUTE, SECOND, Strictness};

use crate::assignment::Assignment;

/// Longer times and larger sizes stand for "no limit", and are shown only as numbers.
const LONGEST_SHOWN_MS: u64 = 100 * 365 * DAY;
const LARGEST_SHOWN_BYTES: u64 = 1 << 60;

const TIMES: [(&str, u64); 5] = [("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", SECOND), ("ms", 1)];
/// Options in bytes whose names do not say so. Other names that end in `.size` count members or threads.
const SIZE_ENDINGS: [&str; 8] = [
    "_byte_rate",
    ".throttled.rate",
    ".buffer.size",
    ".block.size",
    ".receive.size",
    "wal.size",
    "wal.mirror.size",
    "wal.spool.size",
];

/// The unit of an option's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    /// A time, with the milliseconds of one unit and the unit's name.
    Time(u64, &'static str),
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Kafka's naming convention states the unit, also for options that this release does not know.
    fn of(option: &str) -> Option<Self> {
        let is_size = option.split('.').any(|word| word == "bytes")
            || SIZE_ENDINGS.iter().any(|ending| option.ends_with(ending));
        match option.rsplit('.').next()? {
            "ms" => Some(Self::Time(1, "milliseconds")),
            "seconds" | "secs" => Some(Self::Time(SECOND, "seconds")),
            "minutes" => Some(Self::Time(MINUTE, "minutes")),
            "hours" => Some(Self::Time(HOUR, "hours")),
            last if is_size && (last == "second" || last.ends_with("rate")) => Some(Self::BytesPerSecond),
            _ => is_size.then_some(Self::Bytes),
        }
    }
}

/// Whether a value consists of a number and something that may be a unit.
fn has_unit(value: &str) -> bool {
    value.starts_with(|first: char| first.is_ascii_digit())
        && value.ends_with(|last: char| last.is_ascii_alphabetic())
}

/// The name and the value to send to a broker. A value without a unit, and any value of an option without a unit, is unchanged.
pub(crate) fn converted(Assignment { name, value }: &Assignment) -> Result<(String, String), String> {
    let number = match Unit::of(name).filter(|_| has_unit(value)) {
        None => return Ok((name.clone(), value.clone())),
        Some(Unit::Bytes) => bytes(value),
        Some(Unit::BytesPerSecond) => bytes(value.strip_suffix("/s").unwrap_or(value)),
        Some(Unit::Time(unit_ms, unit)) => milliseconds(value).and_then(|ms| match ms % unit_ms {
            0 => Ok(ms / unit_ms),
            _ => Err(format!("the option takes a whole number of {unit}")),
        }),
    };
    number
        .map(|number| (name.clone(), number.to_string()))
        .map_err(|reason| format!("{name}={value}: {reason}"))
}

/// Explains why a broker may have rejected the value: it has a unit, but the option has none.
pub(crate) fn misplaced_unit(name: &str, value: &str) -> Option<String> {
    let is_quantity = has_unit(value) && (bytes(value).is_ok() || milliseconds(value).is_ok());
    (is_quantity && Unit::of(name).is_none())
        .then(|| format!("; {name} is neither a time nor a size, so its value cannot have a unit"))
}

/// The value, followed by its readable form if the option has a unit: `604800000 (7d)`.
pub(crate) fn annotated(name: &str, value: &str) -> String {
    let readable = Unit::of(name).zip(value.parse::<u64>().ok()).and_then(|(unit, number)| match unit {
        Unit::Time(unit_ms, _) => {
            let ms = number.checked_mul(unit_ms).filter(|ms| (SECOND..=LONGEST_SHOWN_MS).contains(ms))?;
            Some(time(ms))
        }
        Unit::Bytes => size(number),
        Unit::BytesPerSecond => size(number).map(|size| format!("{size}/s")),
    });
    readable.map_or_else(|| value.to_owned(), |readable| format!("{value} ({readable})"))
}

/// Milliseconds as `1h30m`.
pub(crate) fn time(mut ms: u64) -> String {
    let mut text = String::new();
    for (unit, unit_ms) in TIMES {
        if ms >= unit_ms {
            text.push_str(&format!("{}{unit}", ms / unit_ms));
            ms %= unit_ms;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// The time from `then_ms` to `now_ms`. Milliseconds are shown only for less than a second.
pub(crate) fn age(then_ms: i64, now_ms: i64) -> String {
    let ms = now_ms.saturating_sub(then_ms).max(0).unsigned_abs();
    time(if ms < SECOND { ms } else { ms - ms % SECOND })
}

fn size(bytes: u64) -> Option<String> {
    let (unit, unit_bytes) = BINARY_SIZES.into_iter().find(|(_, unit_bytes)| bytes >= *unit_bytes)?;
    (bytes <= LARGEST_SHOWN_BYTES).then(|| match bytes % unit_bytes {
        0 => format!("{}{unit}", bytes / unit_bytes),
        _ => format!("about {:.1}{unit}", bytes as f64 / unit_bytes as f64),
    })
}

/// Parses a command-line argument such as `30s` or `1h30m`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    milliseconds(text).map(Duration::from_millis)
}

/// Parses `7d` or `1h30m`.
pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    units::milliseconds(text, Strictness::Exact)
}

/// Parses `512`, `1MiB` or `1.5GB`.
pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    units::bytes(text, Strictness::Exact)
}

/// Parses a number of records or offsets, also with the thousands separators of the console.
pub(crate) fn number(text: &str) -> Result<i64, String> {
    ungrouped(text).parse().map_err(|_| "expected a whole number".to_owned())
}

/// Parses a [`number`] that is not negative.
pub(crate) fn offset(text: &str) -> Result<i64, String> {
    match number(text)? {
        offset @ 0.. => Ok(offset),
        _ => Err("an offset cannot be negative".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(assignment: &str) -> Result<String, String> {
        converted(&assignment.parse().expect("an assignment")).map(|(_, value)| value)
    }

    #[test]
    fn values_are_converted_to_the_unit_of_their_option() {
        for (assignment, expected) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=1h30m", "5400000"),
            ("retention.ms=1.5 s", "1500"),
            ("log.retention.hours=2w", "336"),
            ("offsets.retention.minutes=1d", "1440"),
            ("max.message.bytes=1MiB", "1048576"),
            ("retention.bytes=1.5GB", "1500000000"),
            ("store.merge.min.bytes.per.second=32MiB/s", "33554432"),
            ("producer_byte_rate=10mib", "10485760"),
            ("retention.ms=-1", "-1"),
            ("retention.ms=soon", "soon"),
            ("errors.deadletterqueue.topic.name=7d", "7d"),
        ] {
            assert_eq!(value(assignment).as_deref(), Ok(expected), "{assignment}");
        }
    }

    #[test]
    fn wrong_and_ambiguous_units_are_rejected() {
        for (assignment, expected) in [
            ("retention.bytes=1G", "ambiguous"),
            ("retention.bytes=1Mb", "ambiguous"),
            ("retention.bytes=7d", "expected a size"),
            ("retention.bytes=1MiB/s", "expected a size"),
            ("retention.bytes=0.3KiB", "whole number of bytes"),
            ("retention.bytes=99999PiB", "too large"),
            ("retention.ms=1M", "expected a time"),
            ("retention.ms=1MiB", "expected a time"),
            ("retention.ms=1.2.3s", "invalid"),
            ("log.retention.hours=90m", "whole number of hours"),
        ] {
            assert!(value(assignment).is_err_and(|error| error.contains(expected)), "{assignment}");
        }
        assert!(duration("30").is_err() && duration("").is_err());
        assert!(misplaced_unit("group.max.size", "1KiB").is_some());
        assert_eq!(misplaced_unit("retention.ms", "7d"), None);
    }

    #[test]
    fn an_offset_can_be_pasted_from_the_console() {
        assert_eq!([offset("1\u{202f}048\u{202f}214"), offset("1 048 214")], [Ok(1_048_214), Ok(1_048_214)]);
        assert_eq!(number("-1\u{202f}000"), Ok(-1000));
        assert!(offset("-1").is_err() && offset("1 2").is_err());
    }

    #[test]
    fn values_are_shown_with_a_readable_form() {
        assert_eq!(annotated("retention.ms", "604800000"), "604800000 (7d)");
        assert_eq!(annotated("log.roll.hours", "36"), "36 (1d12h)");
        assert_eq!(annotated("max.message.bytes", "1048588"), "1048588 (about 1.0MiB)");
        assert_eq!(annotated("producer_byte_rate", "1048576"), "1048576 (1MiB/s)");
        for (name, value) in [("flush.ms", "9223372036854775807"), ("retention.bytes", "-1"), ("a.b", "5000")]
        {
            assert_eq!(annotated(name, value), value);
        }
        assert_eq!((age(1_000, 62_500), age(5, 0)), ("1m1s".to_owned(), "0s".to_owned()));
    }
}
