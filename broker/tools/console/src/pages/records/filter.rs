//! The conditions of a search or tail. A record must meet all of them.

use aquifer_kafka_client::ConsumedRecord;
use maud::{Markup, html};

use super::content::{Content, Decoder};
use super::{input, select};
use crate::fields::Fields;

/// The query fields that [`Filter::new`] reads.
pub(super) const FIELDS: [&str; 4] = ["key", "match", "value", "header"];

#[derive(Default)]
pub(super) struct Filter {
    key: Option<Needle>,
    exact_key: bool,
    value: Option<Needle>,
    header: Option<String>,
}

struct Needle {
    text: String,
    /// The pages show `"a": 1`, but the JSON of a record is usually `"a":1`.
    compact: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    No,
    /// The bytes do not match, and the content could not be decoded.
    Unknown,
    Yes,
}

impl Filter {
    pub(super) fn new(query: &Fields) -> Self {
        let needle = |name| {
            let text = Some(query.text(name)).filter(|text| !text.is_empty())?;
            Some(Needle {
                text: text.to_owned(),
                compact: text.contains("\": ").then(|| text.replace("\": ", "\":")),
            })
        };
        let header = query.given("header").map(str::to_owned);
        Self { key: needle("key"), exact_key: query.text("match") == "exact", value: needle("value"), header }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.key.is_none() && self.value.is_none() && self.header.is_none()
    }

    pub(super) fn check(&self, record: &ConsumedRecord, decoder: &Decoder) -> Verdict {
        let mut verdict = self.header.as_ref().map_or(Verdict::Yes, |wanted| check_headers(wanted, record));
        if let Some(key) = self.key.as_ref().filter(|_| verdict != Verdict::No) {
            verdict = verdict.min(key.check(decoder.key(record), self.exact_key));
        }
        if let Some(value) = self.value.as_ref().filter(|_| verdict != Verdict::No) {
            verdict = verdict.min(value.check(decoder.value(record), false));
        }
        verdict
    }
}

impl Needle {
    fn check(&self, content: Option<Content<'_>>, exact: bool) -> Verdict {
        let Some(content) = content else { return Verdict::No };
        let decoded = content.text.as_deref().filter(|_| content.schema.is_some());
        let found = |text: &String| match exact {
            true => {
                let unquoted = || serde_json::from_str::<String>(decoded?).ok();
                content.bytes == text.as_bytes()
                    || decoded == Some(text.as_str())
                    || unquoted().as_ref() == Some(text)
            }
            false => {
                contains(content.bytes, text) || decoded.is_some_and(|json| json.contains(text.as_str()))
            }
        };
        match found(&self.text) || self.compact.as_ref().is_some_and(found) {
            true => Verdict::Yes,
            false if content.failure.is_some() => Verdict::Unknown,
            false => Verdict::No,
        }
    }
}

/// `name=text` requires that exact name. Other text can occur in any name or value.
fn check_headers(wanted: &str, record: &ConsumedRecord) -> Verdict {
    let found = record.headers.iter().any(|header| {
        let value = header.value.as_deref().unwrap_or_default();
        match wanted.split_once('=') {
            Some((name, text)) if header.key == name.as_bytes() => contains(value, text),
            _ => contains(&header.key, wanted) || contains(value, wanted),
        }
    });
    match found {
        true => Verdict::Yes,
        false if record.headers.len() >= ConsumedRecord::MAX_HEADERS => Verdict::Unknown,
        false => Verdict::No,
    }
}

/// Takes linear time. Valid UTF-8 can only occur within the valid parts of the bytes.
fn contains(bytes: &[u8], text: &str) -> bool {
    text.is_empty() || bytes.utf8_chunks().any(|chunk| chunk.valid().contains(text))
}

pub(super) fn fields(query: &Fields) -> Markup {
    html! {
        (input(query, "key", "Key", ""))
        (select(query, "match", "Key match", &[("", "Contains"), ("exact", "Exact")]))
        (input(query, "value", "Value contains", ""))
        (input(query, "header", "Header", "name=text"))
        (input(query, "partitions", "Partitions", "all, or 0-9, 12"))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn all_conditions_must_hold_and_undecoded_content_is_reported() {
        let check = |query: &str, value: &'static [u8]| {
            let (key, value) = (Some(Bytes::from_static(b"order-17")), Some(Bytes::from_static(value)));
            let record =
                ConsumedRecord { partition: 0, offset: 0, timestamp_ms: 0, key, value, headers: Vec::new() };
            Filter::new(&Fields::parse(query.as_bytes())).check(&record, &Decoder::default())
        };
        assert_eq!(check("key=order-1", b""), Verdict::Yes);
        assert_eq!(check("key=order-1&match=exact", b""), Verdict::No);
        assert_eq!(check("key=order-17&match=exact&value=\"a\": 1", b"\xff{\"a\":1}"), Verdict::Yes);
        assert_eq!(check("key=order&header=trace", b""), Verdict::No);
        assert_eq!(check("value=paid", b"\0\0\0\0\x07\x02"), Verdict::Unknown);
        assert_eq!(check("value=paid&key=other", b"\0\0\0\0\x07\x02"), Verdict::No);
    }
}
