//! The JSON lines format of records, for `aquifer consume --format json` and `aquifer produce --json`.

use aquifer_kafka_client::{ConsumedRecord, ProducedRecord};
use aquifer_kafka_client::{When, time_text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// A record as JSON. Only `value` is needed to write one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonRecord {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partition: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) offset: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<String>,
    #[serde(default)]
    pub(crate) key: Option<Field>,
    /// Required, though it may be null: a forgotten value must not delete its key in a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(crate) value: Option<Field>,
    #[serde(default)]
    pub(crate) headers: Vec<JsonHeader>,
    /// [`Self::write_line`] adds the decoded fields. They are accepted as input, so that such output can be copied too.
    #[serde(default, skip_serializing)]
    decoded_key: Option<IgnoredAny>,
    #[serde(default, skip_serializing)]
    decoded_value: Option<IgnoredAny>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonHeader {
    name: String,
    value: Option<Field>,
}

/// Bytes of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "a key or value must be a string, null, or an object with the field base64; to write JSON as a value, make it a string (jq: .value |= tojson)"
)]
pub(crate) enum Field {
    /// Bytes that are valid text.
    Text(String),
    /// Any other bytes.
    Binary {
        /// In base64.
        base64: String,
    },
}

impl From<&Bytes> for Field {
    fn from(bytes: &Bytes) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Binary { base64: STANDARD.encode(bytes) },
        }
    }
}

impl TryFrom<Field> for Bytes {
    type Error = String;

    fn try_from(field: Field) -> Result<Self, String> {
        match field {
            Field::Text(text) => Ok(text.into()),
            Field::Binary { base64 } => {
                STANDARD.decode(base64).map(Self::from).map_err(|error| format!("base64: {error}"))
            }
        }
    }
}

impl JsonRecord {
    pub(crate) fn new(topic: &str, record: &ConsumedRecord) -> Self {
        let headers = record.headers.iter().map(|header| JsonHeader {
            name: String::from_utf8_lossy(&header.key).into_owned(),
            value: header.value.as_ref().map(Field::from),
        });
        Self {
            topic: Some(topic.to_owned()),
            partition: Some(record.partition),
            offset: Some(record.offset),
            time: Some(time_text(record.timestamp_ms)),
            key: record.key.as_ref().map(Field::from),
            value: record.value.as_ref().map(Field::from),
            headers: headers.collect(),
            decoded_key: None,
            decoded_value: None,
        }
    }

    /// Appends the record as a line, with the JSON texts of its decoded key and value. The texts are not parsed again, so their
    /// fields keep their order, and their numbers keep their precision.
    pub(crate) fn write_line(
        &self,
        key: Option<&str>,
        value: Option<&str>,
        out: &mut Vec<u8>,
    ) -> serde_json::Result<()> {
        serde_json::to_writer(&mut *out, self)?;
        let closing_brace = out.pop();
        for (name, json) in [("decoded_key", key), ("decoded_value", value)] {
            if let Some(json) = json {
                // In valid JSON, a line break can only be white space.
                out.extend(format!(",\"{name}\":{}", json.replace(['\n', '\r'], " ")).as_bytes());
            }
        }
        out.extend(closing_brace);
        out.push(b'\n');
        Ok(())
    }

    pub(crate) fn has_decoded_fields(&self) -> bool {
        self.decoded_key.is_some() || self.decoded_value.is_some()
    }

    /// Parses one line.
    pub(crate) fn parse(line: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(line).map_err(|error| {
            // The parser's line is always 1, which would contradict the line of the file.
            let text = error.to_string().replace(" at line 1 column ", " at column ");
            match text.starts_with("missing field `value`") {
                true => "the record has no \"value\"; for a tombstone write \"value\": null".to_owned(),
                false => text,
            }
        })
    }

    /// The record to be written; `now_ms` is its time unless it has one.
    pub(crate) fn into_record(self, now_ms: i64) -> Result<ProducedRecord, String> {
        let bytes = |field: Option<Field>| field.map(Bytes::try_from).transpose();
        // A record can have any timestamp, such as -1 for none.
        let time = self.time.map(|text| text.parse().map(When).or_else(|_| text.parse())).transpose()?;
        let headers = self.headers.into_iter().map(|header| Ok((header.name, bytes(header.value)?)));
        Ok(ProducedRecord {
            timestamp_ms: time.map_or(now_ms, |When(ms)| ms),
            key: bytes(self.key)?,
            value: bytes(self.value)?,
            headers: headers.collect::<Result<_, String>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use aquifer_record::Header;

    use super::*;

    #[test]
    fn a_record_printed_as_json_can_be_produced_again() {
        let consumed = ConsumedRecord {
            partition: 2,
            offset: 7,
            timestamp_ms: 1_700_000_000_123,
            key: Some(Bytes::from_static(&[0xff, 0])),
            value: None,
            headers: vec![Header { key: "h".into(), value: Some("é".into()) }],
        };
        let line = serde_json::to_string(&JsonRecord::new("t", &consumed)).expect("it encodes");
        assert_eq!(
            line,
            r#"{"topic":"t","partition":2,"offset":7,"time":"2023-11-14T22:13:20.123Z","key":{"base64":"/wA="},"value":null,"headers":[{"name":"h","value":"é"}]}"#
        );
        let again: JsonRecord = serde_json::from_str(&line).expect("it decodes");
        let record = again.into_record(0).expect("sound");
        assert_eq!(
            (record.timestamp_ms, &record.key, &record.value),
            (1_700_000_000_123, &consumed.key, &None)
        );
        assert_eq!(record.headers, [("h".to_owned(), Some(Bytes::from("é")))]);
    }

    #[test]
    fn a_tombstone_must_be_explicit_and_errors_say_what_a_value_is() {
        assert_eq!(JsonRecord::parse(br#"{"key":"a","value":null}"#).expect("a tombstone").value, None);
        let missing = JsonRecord::parse(br#"{"key":"a"}"#).expect_err("no value");
        assert!(missing.contains("\"value\": null"), "{missing}");
        let object = JsonRecord::parse(br#"{"value":{"id":1}}"#).expect_err("no string");
        assert!(object.contains("must be a string") && !object.contains("line 1"), "{object}");
    }

    #[test]
    fn a_value_is_enough_and_a_misspelt_name_is_an_error() {
        let read = |line: &str| serde_json::from_str::<JsonRecord>(line);
        let record = read(r#"{"value":"a"}"#).expect("enough").into_record(5).expect("sound");
        assert_eq!((record.timestamp_ms, record.value), (5, Some("a".into())));
        assert!(read(r#"{"value":"a","keys":"b"}"#).is_err());
    }
}
