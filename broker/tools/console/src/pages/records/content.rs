//! Interprets the bytes of a key or value: with a schema, as text, or not at all.

use std::borrow::Cow;
use std::fmt::Write as _;

use aquifer_kafka_client::ConsumedRecord;
use aquifer_schemas::{Envelope, KEY_HEADER, VALUE_HEADER};
use bytes::Bytes;
use tokio::runtime::Handle;

use super::PageContext;
use crate::Registry;

/// A key or value.
pub(super) struct Content<'a> {
    pub(super) bytes: &'a [u8],
    /// The decoded JSON, or the bytes if they are text.
    pub(super) text: Option<Cow<'a, str>>,
    /// The format, type name and id of the schema that decoded the bytes.
    pub(super) schema: Option<String>,
    /// Why bytes that refer to a schema were not decoded.
    pub(super) failure: Option<String>,
}

impl<'a> Content<'a> {
    /// Bytes are text if they are UTF-8 without control characters other than white space and the escape of coloured logs.
    pub(super) fn plain(bytes: &'a [u8]) -> Self {
        let is_control = |byte: &u8| *byte < b' ' && !b"\t\n\r\x1b".contains(byte);
        let text = str::from_utf8(bytes).ok().filter(|_| !bytes.iter().any(is_control));
        Self { bytes, text: text.map(Cow::Borrowed), schema: None, failure: None }
    }
}

/// Decodes with the site's registry. It waits for the registry, so it must be used on a blocking thread.
#[derive(Default)]
pub(super) struct Decoder(Option<(Registry, Handle)>);

impl Decoder {
    pub(super) fn new(context: &PageContext<'_>) -> Self {
        Self(context.host.schemas().map(|registry| (registry.clone(), Handle::current())))
    }

    pub(super) fn key<'a>(&self, record: &'a ConsumedRecord) -> Option<Content<'a>> {
        Some(self.content(record, record.key.as_deref()?, KEY_HEADER))
    }

    pub(super) fn value<'a>(&self, record: &'a ConsumedRecord) -> Option<Content<'a>> {
        Some(self.content(record, record.value.as_deref()?, VALUE_HEADER))
    }

    fn content<'a>(&self, record: &ConsumedRecord, bytes: &'a [u8], header: &str) -> Content<'a> {
        let Some(envelope) = Envelope::parse(bytes, record.last_header(header)) else {
            return Content::plain(bytes);
        };
        let id = envelope.id;
        let decoded = match &self.0 {
            None => Err("console.schema.registry.url is not set".to_owned()),
            Some((registry, runtime)) => {
                let schema = registry.cached(id).unwrap_or_else(|| runtime.block_on(registry.schema(id)));
                schema.and_then(|schema| schema.decode(&envelope)).map_err(|error| error.to_string())
            }
        };
        match decoded {
            Ok(decoded) => {
                let name = decoded.name.map(|name| format!(" {name:.200}")).unwrap_or_default();
                let schema = Some(format!("{}{name}, schema {id}", decoded.format));
                Content { bytes, text: Some(Cow::Owned(decoded.json)), schema, failure: None }
            }
            Err(reason) => Content {
                failure: Some(format!("Not decoded with schema {id}: {reason}.")),
                ..Content::plain(bytes)
            },
        }
    }
}

/// Bytes in hexadecimal, separated by spaces.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// Parses pairs of hexadecimal digits, also with the prefix that the pages show.
pub(super) fn from_hex(text: &str) -> Option<Bytes> {
    let text = text.trim().trim_start_matches("hex ").trim_start_matches("0x");
    let digits: Vec<_> =
        text.chars().filter(|it| !it.is_whitespace()).map(|it| it.to_digit(16)).collect::<Option<_>>()?;
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair.get(1)?).ok()).collect()
}

/// Lines of an offset, 16 bytes in hexadecimal, and the same bytes as ASCII.
pub(super) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (number, line) in bytes.chunks(16).enumerate() {
        let letter = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        let ascii: String = line.iter().map(letter).collect();
        writeln!(dump, "{:08x}  {:47}  {ascii}", number * 16, hex(line)).expect("a string accepts all text");
    }
    dump
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_data_is_not_text_and_has_a_hex_dump() {
        assert_eq!(Content::plain("é\n".as_bytes()).text.unwrap(), "é\n");
        assert!(Content::plain(&[0, 0, 7]).text.is_none() && Content::plain(&[0xff]).text.is_none());
        let dump = hex_dump(b"0123456789abcdef\xff<");
        assert_eq!(dump.lines().nth(1).unwrap(), format!("00000010  {:47}  .<", "ff 3c"));
    }
}
