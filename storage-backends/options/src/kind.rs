use std::fmt;

use crate::units::signed_bytes;

/// The type of an option, with its bounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A whole number within bounds, both included.
    Int {
        /// The minimum.
        min: i64,
        /// The maximum.
        max: i64,
    },
    /// The level of gzip: -1 is its default, 1 to 9 from the fastest to the smallest.
    GzipLevel,
    /// Bytes: a whole number, or one with a unit (`KiB`, `MiB`, `GiB`, `TiB`, `PiB`).
    Bytes {
        /// The minimum.
        min: i64,
        /// The maximum.
        max: i64,
    },
    /// A decimal fraction within bounds, both included.
    Double {
        /// The minimum.
        min: f64,
        /// The maximum.
        max: f64,
    },
    /// One of a fixed set of words.
    Choice(&'static [&'static str]),
    /// A comma-separated list.
    List,
    /// A comma-separated list of words from a fixed set.
    ListOf(&'static [&'static str]),
    /// Replicas of a topic's partitions: `*`, or a list of `partition:broker`.
    Replicas,
    /// Text.
    Text,
    /// The name of a Java class, which cannot be loaded here.
    Class,
    /// Text that is never shown.
    Secret,
}

const SHORT: i64 = i16::MAX as i64;
const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;

/// A whole number of 32 bits, zero included.
pub const NATURAL: Kind = int(0);
/// A whole number of 32 bits, at least one.
pub const POSITIVE: Kind = int(1);
/// A time in milliseconds, at least one.
pub const MILLIS: Kind = long(1);
/// Any number of bytes.
pub const BYTES: Kind = Kind::Bytes { min: 0, max: LONG };

/// A whole number of 32 bits, at least `min`.
pub const fn int(min: i64) -> Kind {
    Kind::Int { min, max: INT }
}

/// A whole number of 64 bits, at least `min`.
pub const fn long(min: i64) -> Kind {
    Kind::Int { min, max: LONG }
}

/// The types of Kafka's `ConfigDef`, by the numbers that DescribeConfigs has for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum KafkaType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

/// A value that has been validated against its [`Kind`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Of [`Kind::Bool`].
    Bool(bool),
    /// Of [`Kind::Int`] and [`Kind::Bytes`].
    Int(i64),
    /// Of [`Kind::Double`].
    Double(f64),
    /// The value of any kind that is a single string.
    Text(String),
    /// The value of any kind that is a list.
    List(Vec<String>),
}

impl fmt::Display for Value {
    /// Formats the value as in a properties file. Sizes have no unit.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(flag) => write!(f, "{flag}"),
            Value::Int(number) => write!(f, "{number}"),
            // As Java writes it.
            Value::Double(number) => f.write_str(&format!("{number:?}").replace('e', "E")),
            Value::Text(text) => f.write_str(text),
            Value::List(items) => f.write_str(&items.join(",")),
        }
    }
}

impl Kind {
    /// Parses and validates a value from a properties file.
    ///
    /// # Errors
    /// A description of the valid values, worded to follow "expected".
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        match self {
            Kind::Int { min, max } => within(text.parse().ok(), min, max)
                .ok_or_else(|| format!("a whole number {}", Bounds(min, max))),
            Kind::Bytes { min, max } => within(signed_bytes(text), min, max)
                .ok_or_else(|| format!("a number of bytes such as 1073741824 or 1GiB, {}", Bounds(min, max))),
            Kind::Double { min, max } => match text.parse::<f64>() {
                Ok(number) if (min..=max).contains(&number) => Ok(Value::Double(number)),
                _ => Err(format!("a number from {min} to {max}")),
            },
            Kind::GzipLevel => self.check(text).map_err(|_| "-1 or a whole number from 1 to 9".to_owned()),
            Kind::Bool => self.check(text).map_err(|_| "'true' or 'false'".to_owned()),
            Kind::Choice(words) => self.check(text).map_err(|_| format!("one of {}", words.join(", "))),
            Kind::ListOf(words) => {
                self.check(text).map_err(|_| format!("a list of values from {}", words.join(", ")))
            }
            Kind::Replicas => self.check(text).map_err(|_| "'*' or a list of partition:broker".to_owned()),
            Kind::List | Kind::Text | Kind::Class | Kind::Secret => self.check(text),
        }
    }

    /// Validates a value from a client, with the rules and messages of Kafka's `ConfigDef`. Sizes have no
    /// units.
    ///
    /// # Errors
    /// Kafka's message for the invalid value.
    pub fn check(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        let one_of = |words: &[&str]| format!("String must be one of: {}", words.join(", "));
        match self {
            Kind::Bool if text.eq_ignore_ascii_case("true") => Ok(Value::Bool(true)),
            Kind::Bool if text.eq_ignore_ascii_case("false") => Ok(Value::Bool(false)),
            Kind::Bool => Err("Expected value to be either true or false".to_owned()),
            Kind::GzipLevel => {
                let level = text.parse().map_err(|_| "Not a number of type INT".to_owned())?;
                let fits = level == -1 || (1..=9).contains(&level);
                fits.then_some(Value::Int(level))
                    .ok_or_else(|| "Value must be between 1 and 9 or equal to -1".to_owned())
            }
            Kind::Int { min, max } | Kind::Bytes { min, max } => {
                let wide = match self.kafka_type() {
                    KafkaType::Short => text.parse::<i16>().map(i64::from),
                    KafkaType::Int => text.parse::<i32>().map(i64::from),
                    _ => text.parse::<i64>(),
                };
                let name = format!("{:?}", self.kafka_type()).to_uppercase();
                let number = wide.map_err(|_| format!("Not a number of type {name}"))?;
                bounded(number, min, max).map(Value::Int)
            }
            Kind::Double { min, max } => {
                let number = text.parse::<f64>().map_err(|_| "Not a number of type DOUBLE".to_owned())?;
                bounded(number, min, max).map(Value::Double)
            }
            Kind::Choice(words) if !words.contains(&text) => Err(one_of(words)),
            Kind::ListOf(words) if !entries(text).all(|entry| words.contains(&entry)) => Err(one_of(words)),
            Kind::Replicas if text != "*" && !entries(text).all(is_replica) => Err(
                "must be the literal '*' or a list of replicas in the following format: [partitionId]:[brokerId],..."
                    .to_owned(),
            ),
            Kind::List | Kind::ListOf(_) | Kind::Replicas => {
                Ok(Value::List(entries(text).map(str::to_owned).collect()))
            }
            Kind::Choice(_) | Kind::Text | Kind::Class | Kind::Secret => Ok(Value::Text(text.to_owned())),
        }
    }

    /// Kafka's type. Numbers are as wide as their upper bound, which is how Kafka chose its types.
    pub fn kafka_type(self) -> KafkaType {
        match self {
            Kind::Bool => KafkaType::Boolean,
            Kind::GzipLevel => KafkaType::Int,
            Kind::Int { max: SHORT, .. } => KafkaType::Short,
            Kind::Int { max, .. } | Kind::Bytes { max, .. } if max <= INT => KafkaType::Int,
            Kind::Int { .. } | Kind::Bytes { .. } => KafkaType::Long,
            Kind::Double { .. } => KafkaType::Double,
            Kind::Choice(_) | Kind::Text => KafkaType::String,
            Kind::List | Kind::ListOf(_) | Kind::Replicas => KafkaType::List,
            Kind::Class => KafkaType::Class,
            Kind::Secret => KafkaType::Password,
        }
    }
}

/// The entries of a comma-separated list.
pub fn entries(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn is_replica(entry: &str) -> bool {
    let parts = entry.split_once(':');
    parts.is_some_and(|(partition, broker)| partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok())
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Bool => f.write_str("true or false"),
            Kind::GzipLevel => f.write_str("-1 or 1 to 9"),
            Kind::Int { min, max } => write!(f, "whole number, {}", Bounds(*min, *max)),
            Kind::Bytes { min, max } => write!(f, "bytes, {}", Bounds(*min, *max)),
            Kind::Double { max: f64::MAX, .. } => f.write_str("number"),
            Kind::Double { min, max } => write!(f, "number from {min} to {max}"),
            Kind::Choice(words) => write!(f, "one of {}", words.join(", ")),
            Kind::List => f.write_str("comma-separated list"),
            Kind::ListOf(words) => write!(f, "list of values from {}", words.join(", ")),
            Kind::Replicas => f.write_str("`*` or a list of partition:broker"),
            Kind::Text => f.write_str("text"),
            Kind::Class => f.write_str("Java class"),
            Kind::Secret => f.write_str("text, never displayed"),
        }
    }
}

struct Bounds(i64, i64);

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, self.1) {
            (i64::MIN, i64::MAX) => f.write_str("within the 64-bit range"),
            (min, i64::MAX) => write!(f, "at least {min}"),
            (min, max) => write!(f, "from {min} to {max}"),
        }
    }
}

fn within(value: Option<i64>, min: i64, max: i64) -> Option<Value> {
    value.filter(|value| (min..=max).contains(value)).map(Value::Int)
}

fn bounded<N: PartialOrd + fmt::Display>(number: N, min: N, max: N) -> Result<N, String> {
    if number >= min && number <= max {
        Ok(number)
    } else if number > max {
        Err(format!("Value must be no more than {max}"))
    } else {
        Err(format!("Value must be at least {min}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_take_a_unit() {
        let kind = Kind::Bytes { min: 0, max: i64::MAX };
        assert_eq!(kind.parse("2GiB"), Ok(Value::Int(2 << 30)));
        assert_eq!(kind.parse("64 MiB"), Ok(Value::Int(64 << 20)));
        assert_eq!(kind.parse("4096"), Ok(Value::Int(4096)));
        assert!(kind.parse("9999999999TiB").is_err(), "an overflow is no number");
        assert!(kind.parse("2GB").is_err());
    }

    #[test]
    fn bounds_are_part_of_the_message() {
        let error = Kind::Int { min: 1, max: 10 }.parse("11").expect_err("out of bounds");
        assert_eq!(error, "a whole number from 1 to 10");
        let error = Kind::Double { min: 0.0, max: 0.5 }.parse("NaN").expect_err("no number");
        assert_eq!(error, "a number from 0 to 0.5");
    }

    #[test]
    fn words_are_read_as_kafka_reads_them() {
        assert_eq!(Kind::Bool.parse(" TRUE "), Ok(Value::Bool(true)));
        assert_eq!(
            Kind::Double { min: 0.0, max: 1.0 }.parse("1").map(|value| value.to_string()),
            Ok("1.0".into())
        );
    }

    #[test]
    fn invalid_values_are_reported_with_kafkas_messages() {
        let policy = Kind::ListOf(&["compact", "delete"]);
        for (kind, text, wrong) in [
            (Kind::Int { min: -131_072, max: 22 }, "23", "Value must be no more than 22"),
            (NATURAL, "-1", "Value must be at least 0"),
            (NATURAL, "4294967296", "Not a number of type INT"),
            (long(-1), "a week", "Not a number of type LONG"),
            (Kind::Bytes { min: 0, max: LONG }, "1GiB", "Not a number of type LONG"),
            (Kind::Double { min: 0.0, max: 1.0 }, "1.5", "Value must be no more than 1"),
            (Kind::Bool, "yes", "Expected value to be either true or false"),
            (Kind::GzipLevel, "0", "Value must be between 1 and 9 or equal to -1"),
            (policy, "compress", "String must be one of: compact, delete"),
        ] {
            assert_eq!(kind.check(text).expect_err(text), wrong);
        }
        assert_eq!(Kind::Replicas.check("0:1, 1:2").map(|value| value.to_string()), Ok("0:1,1:2".to_owned()));
        assert!(Kind::Replicas.check("*").is_ok() && Kind::Replicas.check("1").is_err());
    }

    #[test]
    fn a_list_drops_empty_entries() {
        assert_eq!(Kind::List.parse(" a, ,b"), Ok(Value::List(vec!["a".to_owned(), "b".to_owned()])));
    }
}
