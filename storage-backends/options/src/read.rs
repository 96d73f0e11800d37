use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::kind::Value;
use crate::secret::Secret;
use crate::spec::Spec;

/// A source of raw option values: a file, the dynamic configs, or [`Nothing`].
pub trait Texts {
    /// The text of an option, if it was given one.
    fn text(&self, name: &str) -> Option<&str>;
}

/// No option was given: all have their defaults.
#[derive(Clone, Copy, Debug)]
pub struct Nothing;

impl Texts for Nothing {
    fn text(&self, _name: &str) -> Option<&str> {
        None
    }
}

impl Texts for BTreeMap<String, String> {
    fn text(&self, name: &str) -> Option<&str> {
        self.get(name).map(String::as_str)
    }
}

/// Settings whose fields are options; the `options!` macro makes them.
pub trait Options: Sized {
    /// The definitions.
    const OPTIONS: &'static [Spec];

    /// Reads each field from its text, or from its default.
    ///
    /// # Errors
    /// The first invalid value.
    fn read(texts: &dyn Texts) -> Result<Self, Invalid>;
}

/// An invalid value of an option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The option.
    pub name: &'static str,
    /// A description of the valid values.
    pub expected: String,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "option '{}' expects {}", self.name, self.expected)
    }
}

impl Error for Invalid {}

/// A type that fields of settings may have.
pub trait FromValue: Sized {
    /// Converts a checked value; `None` if the option has neither text nor default.
    ///
    /// # Errors
    /// A description of the valid values, worded to follow "expected".
    fn from_value(value: Option<Value>) -> Result<Self, String>;
}

/// The value of one option.
///
/// # Errors
/// The value is invalid.
pub fn value_of<T: FromValue>(spec: &Spec, texts: &dyn Texts) -> Result<T, Invalid> {
    let text = texts.text(spec.name).or(spec.default);
    let value = text.map(|text| spec.kind.parse(text)).transpose();
    value.and_then(T::from_value).map_err(|expected| Invalid { name: spec.name, expected })
}

const MISSING: &str = "a value";

macro_rules! from_int {
    ($($type:ty),*) => {$(
        impl FromValue for $type {
            fn from_value(value: Option<Value>) -> Result<Self, String> {
                match value {
                    Some(Value::Int(number)) => {
                        Self::try_from(number).map_err(|_| format!("a number up to {}", Self::MAX))
                    }
                    _ => Err(MISSING.to_owned()),
                }
            }
        }
    )*};
}

from_int!(i16, i32, i64, u16, u32, u64, usize);

/// The time limit that Kafka writes as -1. It can still be added to an instant.
pub const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

impl FromValue for Duration {
    /// Options that are times are in milliseconds. A negative time, where the option's bounds allow one, is [`NEVER`].
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        i64::from_value(value).map(|millis| u64::try_from(millis).map_or(NEVER, Duration::from_millis))
    }
}

impl FromValue for bool {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match value {
            Some(Value::Bool(flag)) => Ok(flag),
            _ => Err(MISSING.to_owned()),
        }
    }
}

impl FromValue for f64 {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match value {
            Some(Value::Double(number)) => Ok(number),
            _ => Err(MISSING.to_owned()),
        }
    }
}

impl FromValue for String {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match value {
            Some(Value::Text(text)) => Ok(text),
            _ => Err(MISSING.to_owned()),
        }
    }
}

impl FromValue for PathBuf {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        String::from_value(value).map(Self::from)
    }
}

impl FromValue for Secret {
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        String::from_value(value).map(Self::new)
    }
}

impl FromValue for Vec<String> {
    /// Without a value it is empty.
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match value {
            Some(Value::List(items)) => Ok(items),
            _ => Ok(Self::new()),
        }
    }
}

impl<T: FromValue> FromValue for Option<T> {
    /// An empty text is none, as in `http.listen=`.
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match value {
            None => Ok(None),
            Some(Value::Text(text)) if text.is_empty() => Ok(None),
            value => T::from_value(value).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, MILLIS, NATURAL, Update, kafka, options, ours};

    options! {
        /// All types of fields.
        #[derive(Debug, PartialEq)]
        struct All {
            /// A number,
            /// in two lines.
            number: u16 = kafka("a.number", NATURAL).default("7").update(Update::ClusterWide),
            /// A time.
            time: Duration = ours("a.time.ms", MILLIS).default("1500"),
            /// A text that may be missing.
            text: Option<String> = ours("a.text", Kind::Text),
            /// A secret.
            secret: Option<Secret> = ours("a.secret", Kind::Secret),
            /// A list.
            list: Vec<String> = ours("a.list", Kind::List),
        } and {
            /// Nobody sets it.
            fixed: u8 = 3,
        }
    }

    fn read(texts: &[(&str, &str)]) -> Result<All, Invalid> {
        let texts: BTreeMap<_, _> =
            texts.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        All::read(&texts)
    }

    #[test]
    fn a_field_has_its_text_or_its_default() {
        let all = read(&[("a.number", "8"), ("a.list", "x, y"), ("a.text", "")]).expect("valid");
        assert_eq!((all.number, all.time, all.fixed), (8, Duration::from_millis(1500), 3));
        assert_eq!((all.text, all.list), (None, vec!["x".to_owned(), "y".to_owned()]));
        assert_eq!(All::default().number, 7);
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_option() {
        let error = read(&[("a.number", "x")]).expect_err("no number").to_string();
        assert_eq!(error, "option 'a.number' expects a whole number from 0 to 2147483647");
        assert_eq!(read(&[("a.number", "70000")]).expect_err("16 bits").expected, "a number up to 65535");
    }

    #[test]
    fn the_doc_comment_is_the_documentation() {
        assert_eq!(All::OPTIONS[0].documentation(), "A number, in two lines.");
        assert_eq!(All::OPTIONS.len(), 5);
    }

    #[test]
    fn a_secret_does_not_show() {
        let all = read(&[("a.secret", "hush")]).expect("valid");
        assert!(!format!("{all:?}").contains("hush"));
        assert_eq!(all.secret.as_ref().map(Secret::reveal), Some("hush"));
    }
}
