//! The conditions of a search or tail. A record must meet all of them.

use aquifer_kafka_client::ConsumedRecord;
use maud::{Markup, html};

use super::content::{Content, Decoder};
use super::json_field::FieldCondition;
use super::needle::{Case, Needle};
use super::{input, select};
use crate::fields::Fields;

/// The query fields that [`Filter::new`] reads.
pub(super) const FIELDS: [&str; 6] = ["key", "match", "value", "field", "header", "ignore-case"];

pub(super) struct Filter {
    key: Option<Needle>,
    value: Option<Needle>,
    field: Option<FieldCondition>,
    header: Option<HeaderCondition>,
}

/// `name=text` requires that exact name. Other text can occur in any name or value.
struct HeaderCondition {
    named: Option<(Needle, Needle)>,
    anywhere: Needle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    No,
    /// The bytes do not match, and the content could not be decoded.
    Unknown,
    Yes,
}

impl Filter {
    pub(super) fn new(query: &Fields) -> Result<Self, String> {
        let case = if query.given("ignore-case").is_some() { Case::Ignored } else { Case::Sensitive };
        let needle = |text, exact| Needle::new(text, case, exact);
        let text = |name| Some(query.text(name)).filter(|text| !text.is_empty());
        Ok(Self {
            key: text("key").map(|text| needle(text, query.text("match") == "exact")),
            value: text("value").map(|text| needle(text, false)),
            field: query.given("field").map(|text| FieldCondition::parse(text, case)).transpose()?,
            header: query.given("header").map(|text| HeaderCondition {
                named: text.split_once('=').map(|(name, value)| (needle(name, true), needle(value, false))),
                anywhere: needle(text, false),
            }),
        })
    }

    pub(super) fn check(&self, record: &ConsumedRecord, decoder: &Decoder) -> Verdict {
        let mut verdict = self.header.as_ref().map_or(Verdict::Yes, |header| header.check(record));
        if let Some(needle) = self.key.as_ref().filter(|_| verdict != Verdict::No) {
            verdict = verdict.min(decoder.key(record).map_or(Verdict::No, |key| search(needle, &key)));
        }
        if verdict == Verdict::No || (self.value.is_none() && self.field.is_none()) {
            return verdict;
        }
        let Some(value) = decoder.value(record) else { return Verdict::No };
        if let Some(needle) = &self.value {
            verdict = verdict.min(search(needle, &value));
        }
        if let Some(field) = self.field.as_ref().filter(|_| verdict != Verdict::No) {
            let found = field.check(value.text.as_deref().unwrap_or_default());
            verdict = verdict.min(found.max(mismatch(&value)));
        }
        verdict
    }
}

fn search(needle: &Needle, content: &Content<'_>) -> Verdict {
    if needle.is_in(content) { Verdict::Yes } else { mismatch(content) }
}

fn mismatch(content: &Content<'_>) -> Verdict {
    if content.failure.is_some() { Verdict::Unknown } else { Verdict::No }
}

impl HeaderCondition {
    fn check(&self, record: &ConsumedRecord) -> Verdict {
        let found = record.headers.iter().any(|header| {
            let key = Content::plain(&header.key);
            let value = Content::plain(header.value.as_deref().unwrap_or_default());
            match &self.named {
                Some((name, text)) if name.is_in(&key) => text.is_in(&value),
                _ => self.anywhere.is_in(&key) || self.anywhere.is_in(&value),
            }
        });
        match found {
            true => Verdict::Yes,
            false if record.headers.len() >= ConsumedRecord::MAX_HEADERS => Verdict::Unknown,
            false => Verdict::No,
        }
    }
}

/// Whether the query has no conditions.
pub(super) fn is_empty(query: &Fields) -> bool {
    ["key", "value", "field", "header"].iter().all(|name| query.text(name).is_empty())
}

/// A new form ignores case. A link without this field is case-sensitive.
pub(super) fn case_field(query: &Fields) -> Markup {
    let is_new = FIELDS.iter().all(|name| query.all(name).is_empty());
    let checked = is_new || query.given("ignore-case").is_some();
    html! { label.choice { input #ignore-case type="checkbox" name="ignore-case" checked[checked]; "Ignore case" } }
}

pub(super) fn fields(query: &Fields) -> Markup {
    html! {
        (input(query, "key", "Key", ""))
        (select(query, "match", "Key match", &[("", "Contains"), ("exact", "Exact")]))
        (input(query, "value", "Value contains", ""))
        (input(query, "field", "JSON field", "customer.id = 17"))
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
            Filter::new(&Fields::parse(query.as_bytes())).unwrap().check(&record, &Decoder::default())
        };
        assert_eq!(check("key=order-1", b""), Verdict::Yes);
        assert_eq!(check("key=order-1&match=exact", b""), Verdict::No);
        assert_eq!(check("key=order-17&match=exact&value=\"a\": 1", b"\xff{\"a\":1}"), Verdict::Yes);
        assert_eq!(check("key=ORDER", b""), Verdict::No);
        assert_eq!(check("key=ORDER&field=a=x&ignore-case=on", b"{\"a\":\"X\"}"), Verdict::Yes);
        assert_eq!(check("value=X&field=a=1", b"{\"a\":\"X\"}"), Verdict::No);
        assert_eq!(check("field=a", b"\0\0\0\0\x07\x02"), Verdict::Unknown);
        assert_eq!(check("key=order&header=trace", b""), Verdict::No);
        assert_eq!(check("value=paid", b"\0\0\0\0\x07\x02"), Verdict::Unknown);
        assert_eq!(check("value=paid&key=other", b"\0\0\0\0\x07\x02"), Verdict::No);
    }
}
