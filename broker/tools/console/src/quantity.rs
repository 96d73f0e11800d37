//! Durations and sizes in configuration values and forms, such as `7 days` and `1 MiB`.

use aquifer_options::units::{self, Strictness};

use crate::format::{bytes, ungrouped};

/// The units in which a duration is written, with their milliseconds, largest first.
const TIME_UNITS: [(&str, i64); 4] =
    [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1000)];

/// What a whole number measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quantity {
    Milliseconds,
    Bytes,
}

impl Quantity {
    /// The quantity of an option, according to Kafka's naming convention.
    pub(crate) fn of_option(name: &str) -> Option<Self> {
        match name.rsplit('.').next()? {
            "ms" => Some(Self::Milliseconds),
            "bytes" => Some(Self::Bytes),
            _ => None,
        }
    }

    /// A number in readable form. Sizes are rounded, and durations are exact.
    pub(crate) fn text(self, number: i64) -> String {
        match self {
            Self::Bytes => bytes(number as f64),
            Self::Milliseconds => match TIME_UNITS.iter().find(|(_, ms)| number > 0 && number % ms == 0) {
                Some((unit, ms)) if number == *ms => format!("1 {unit}"),
                Some((unit, ms)) => format!("{} {unit}s", number / ms),
                None => format!("{number} ms"),
            },
        }
    }

    /// The sentence that tells a user what to enter.
    pub(crate) fn hint(self) -> &'static str {
        match self {
            Self::Milliseconds => "Enter milliseconds, or a duration such as 30s, 12h or 7d.",
            Self::Bytes => "Enter bytes, or a size such as 512KiB, 10MiB or 1GB.",
        }
    }

    /// Parses a plain number, or numbers with units such as `7d`, `1h 30m` and `1.5 GiB`.
    pub(crate) fn parse(self, text: &str) -> Option<i64> {
        let with_units = match self {
            Self::Milliseconds => units::milliseconds,
            Self::Bytes => units::bytes,
        };
        let text = ungrouped(text);
        text.parse().ok().or_else(|| with_units(&text, Strictness::Lenient).ok().map(u64::cast_signed))
    }
}

/// Whether Kafka defines -1 as "no limit" for this option.
fn can_be_unlimited(option: &str) -> bool {
    matches!(option, "retention.ms" | "retention.bytes")
}

/// The readable form of an option's value; `None` if the value has no other form.
pub(crate) fn readable(option: &str, value: &str) -> Option<String> {
    match (Quantity::of_option(option)?, value.parse().ok()?) {
        (_, i64::MAX) => Some("unlimited".to_owned()),
        (_, -1) if can_be_unlimited(option) => Some("unlimited".to_owned()),
        (quantity, number @ 0..) => Some(quantity.text(number)),
        _ => None,
    }
}

/// The value to send to the broker for the text that a user entered.
pub(crate) fn option_value(option: &str, text: &str) -> Result<String, String> {
    let text = text.trim();
    let Some(quantity) = Quantity::of_option(option) else {
        let number = Some(ungrouped(text)).filter(|digits| digits.parse::<i64>().is_ok());
        return Ok(number.unwrap_or_else(|| text.to_owned()));
    };
    let number = match text {
        "unlimited" if can_be_unlimited(option) => Some(-1),
        "unlimited" => Some(i64::MAX),
        _ => quantity.parse(text),
    };
    let invalid = || format!("'{text}' is not a valid value for {option}. {}", quantity.hint());
    number.map(|number| number.to_string()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readable_values_are_accepted_as_input() {
        for (option, value, text) in [
            ("retention.ms", "604800000", "7 days"),
            ("segment.ms", "3600000", "1 hour"),
            ("segment.ms", "90000", "90 seconds"),
            ("segment.ms", "1001", "1001 ms"),
            ("retention.ms", "-1", "unlimited"),
            ("max.compaction.lag.ms", "9223372036854775807", "unlimited"),
            ("segment.bytes", "1572864", "1.5 MiB"),
        ] {
            assert_eq!(readable(option, value).as_deref(), Some(text));
            assert_eq!(option_value(option, text).as_deref(), Ok(value));
        }
        assert_eq!(
            [readable("local.retention.ms", "-2"), readable("min.insync.replicas", "2")],
            [None, None]
        );
        for (option, text) in
            [("segment.ms", "3 min"), ("segment.bytes", "180\u{202f}000"), ("flush.messages", "180 000")]
        {
            assert_eq!(option_value(option, text).as_deref(), Ok("180000"));
        }
        assert_eq!(option_value("cleanup.policy", " 7d ").as_deref(), Ok("7d"));
    }

    #[test]
    fn ambiguous_and_overflowing_input_is_rejected() {
        assert_eq!(Quantity::Milliseconds.parse("1h 30m"), Some(5_400_000));
        assert_eq!(Quantity::Bytes.parse("2gb"), Some(2_000_000_000));
        for text in ["", "soon", "d", "1.5", "1M", "1h30", "-1d", "1.2.3s", "1MiB", "7é", "99999999999999w"]
        {
            assert_eq!(Quantity::Milliseconds.parse(text), None, "{text}");
        }
        assert!(option_value("retention.bytes", "1G").is_err_and(|error| error.contains("10MiB")));
    }
}
