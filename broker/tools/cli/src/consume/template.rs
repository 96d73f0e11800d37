//! The format strings of `aquifer consume --template`, with the specifiers that rpk and kcat have in common.

use std::str::FromStr;

use aquifer_kafka_client::{ConsumedRecord, time_text};
use bytes::Bytes;

/// A specifier precedes those that are a prefix of it.
const SPECIFIERS: [(&str, Part); 13] = [
    ("%t", Part::Topic),
    ("%p", Part::Partition),
    ("%o", Part::Offset),
    ("%k", Part::Key),
    ("%K", Part::KeyLength),
    ("%v", Part::Value),
    ("%s", Part::Value),
    ("%V", Part::ValueLength),
    ("%S", Part::ValueLength),
    ("%h", Part::Headers),
    ("%d{iso}", Part::Time),
    ("%d", Part::Milliseconds),
    ("%T", Part::Milliseconds),
];
const ESCAPES: [(&str, u8); 5] =
    [("%%", b'%'), (r"\n", b'\n'), (r"\t", b'\t'), (r"\r", b'\r'), (r"\\", b'\\')];

pub(super) const SYNTAX: &str = "%t topic, %p partition, %o offset, %k key, %v or %s value, %K key length, %V or %S value \
                                 length, %h headers, %d or %T timestamp in milliseconds, %d{iso} timestamp as a date, and the \
                                 escapes %%, \\n, \\t, \\r, \\\\ and \\xNN";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Byte(u8),
    Topic,
    Partition,
    Offset,
    Key,
    KeyLength,
    Value,
    ValueLength,
    Headers,
    Time,
    Milliseconds,
}

/// A parsed format string.
#[derive(Clone, Debug)]
pub(super) struct Template(Vec<Part>);

impl FromStr for Template {
    type Err = String;

    fn from_str(mut rest: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (text, special) = rest.split_at(rest.find(['%', '\\']).unwrap_or(rest.len()));
            parts.extend(text.bytes().map(Part::Byte));
            if special.is_empty() {
                break;
            }
            let (part, after) =
                sequence(special).map_err(|unknown| format!("unknown '{unknown}'; use {SYNTAX}"))?;
            parts.push(part);
            rest = after;
        }
        if parts.iter().all(|part| matches!(part, Part::Byte(_))) {
            return Err(format!("the template prints no part of a record; use --format json, or {SYNTAX}"));
        }
        Ok(Self(parts))
    }
}

/// Parses the specifier or escape at the start of `text`, and returns the text after it. The error is the unknown sequence.
fn sequence(text: &str) -> Result<(Part, &str), &str> {
    for (specifier, part) in SPECIFIERS {
        let Some(rest) = text.strip_prefix(specifier) else { continue };
        // rpk's modifiers, as in `%v{hex}`, must not be printed as text.
        let has_modifier = rest.starts_with('{');
        if has_modifier {
            return Err(text.split_inclusive('}').next().unwrap_or(text));
        }
        return Ok((part, rest));
    }
    for (escape, byte) in ESCAPES {
        if let Some(rest) = text.strip_prefix(escape) {
            return Ok((Part::Byte(byte), rest));
        }
    }
    if let Some((digits, rest)) = text.strip_prefix(r"\x").and_then(|rest| rest.split_at_checked(2))
        && !digits.starts_with('+')
        && let Ok(byte) = u8::from_str_radix(digits, 16)
    {
        return Ok((Part::Byte(byte), rest));
    }
    Err(&text[..text.ceil_char_boundary(2)])
}

impl Template {
    pub(super) fn write(&self, topic: &str, record: &ConsumedRecord, out: &mut Vec<u8>) {
        let length =
            |bytes: &Option<Bytes>| bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64).to_string();
        for part in &self.0 {
            match part {
                Part::Byte(byte) => out.push(*byte),
                Part::Topic => out.extend(topic.as_bytes()),
                Part::Partition => out.extend(record.partition.to_string().as_bytes()),
                Part::Offset => out.extend(record.offset.to_string().as_bytes()),
                Part::Key => out.extend(record.key.as_deref().unwrap_or_default()),
                Part::KeyLength => out.extend(length(&record.key).as_bytes()),
                Part::Value => out.extend(record.value.as_deref().unwrap_or_default()),
                Part::ValueLength => out.extend(length(&record.value).as_bytes()),
                Part::Headers => out.extend(headers_text(record).as_bytes()),
                Part::Time => out.extend(time_text(record.timestamp_ms).as_bytes()),
                Part::Milliseconds => out.extend(record.timestamp_ms.to_string().as_bytes()),
            }
        }
    }
}

/// The headers as comma-separated `NAME=VALUE` pairs.
pub(super) fn headers_text(record: &ConsumedRecord) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let headers = record
        .headers
        .iter()
        .map(|header| format!("{}={}", text(&header.key), header.value.as_ref().map_or(String::new(), text)));
    Vec::from_iter(headers).join(",")
}

#[cfg(test)]
mod tests {
    use aquifer_record::Header;

    use super::*;

    #[test]
    fn specifiers_and_escapes_are_replaced_and_values_stay_binary() {
        let record = ConsumedRecord {
            partition: 2,
            offset: 7,
            timestamp_ms: 1_700_000_000_123,
            key: None,
            value: Some(Bytes::from_static(b"\xff\0")),
            headers: vec![
                Header { key: "a".into(), value: Some("1".into()) },
                Header { key: "b".into(), value: None },
            ],
        };
        let cases: [(&str, &[u8]); 4] = [
            (r"{%t:%p@%o}\n", b"{t:2@7}\n"),
            (r"[%k]%K %v%s%V%S", b"[]-1 \xff\0\xff\x0022"),
            (r"%h\t100%%\\\xfe é", b"a=1,b=\t100%\\\xfe \xc3\xa9"),
            ("%d %T %d{iso}", b"1700000000123 1700000000123 2023-11-14T22:13:20.123Z"),
        ];
        for (text, expected) in cases {
            let mut out = Vec::new();
            text.parse::<Template>().expect(text).write("t", &record, &mut out);
            assert_eq!(out, expected, "{text}");
        }
    }

    #[test]
    fn an_unknown_sequence_is_an_error_that_lists_the_valid_ones() {
        for (text, reason) in [
            ("%v %x", "'%x'"),
            ("%v %", "'%'"),
            ("%é", "'%é'"),
            (r"%v\q", r"'\q'"),
            (r"%v\x4", r"'\x'"),
            ("%v{hex} %k", "'%v{hex}'"),
            ("json", "--format json"),
        ] {
            let error = text.parse::<Template>().expect_err(text);
            assert!(error.contains(reason) && error.contains(SYNTAX), "{error}");
        }
    }
}
