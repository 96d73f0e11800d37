//! Converts lines to records, and reports input that cannot take effect as it is written.

use std::collections::BTreeSet;

use aquifer_kafka_client::{Client, ProducedRecord, Producer, Resource, ResourceKind, When};
use aquifer_runtime::Clock;
use aquifer_types::Counted;
use bytes::Bytes;

use super::Produce;
use super::lines::MAX_LINE_BYTES;
use crate::output::warn;
use crate::record::JsonRecord;
use crate::text_input::without_bom;

/// Only the broker checks the size of smaller records. Most producers may not describe configs, and each attempt is audited.
const CHECKED_RECORD_BYTES: usize = 16 << 10;
/// The default of `socket.request.max.bytes`. A broker closes the connection at a larger request, without an error.
const MAX_REQUEST_BYTES: usize = 100 << 20;

const CARRIAGE_RETURN: &str = "a carriage return (CR) without a line feed does not end a record; if the lines of the input end \
                               in CR, convert them with `tr '\\r' '\\n'`, or add --whole-file for a binary file";
const MULTI_LINE_JSON: &str =
    "each line becomes one record; to write a JSON document as one record, add --whole-file";
const OTHER_PARTITION: &str =
    "the field \"partition\" is ignored, so records change their partition; add --keep-partitions to use it";
const DECODED_FIELDS: &str = "the fields \"decoded_key\" and \"decoded_value\" are ignored, because this command cannot encode \
                              them; the records are written from \"key\" and \"value\"";
const IMPLAUSIBLE_TIME: &str =
    "the field \"time\" is before 1980 or after 2286, which affects retention; a number counts milliseconds";

pub(super) struct Parser<'a> {
    arguments: &'a Produce,
    client: &'a Client,
    /// The size limit of a batch and the option that sets it, once a record has needed them.
    limit: Option<(usize, &'static str)>,
    warned: BTreeSet<&'static str>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(arguments: &'a Produce, client: &'a Client) -> Self {
        Self { arguments, client, limit: None, warned: BTreeSet::new() }
    }

    /// The partition and the record of line `number`; `None` for an empty line between JSON records.
    pub(super) async fn parse(
        &mut self,
        number: usize,
        mut line: Bytes,
        producer: &Producer<'_>,
    ) -> Result<Option<(i32, ProducedRecord)>, String> {
        let (json, now_ms) = (self.arguments.json, Clock::system().wall_ms());
        let is_truncated = line.len() >= MAX_LINE_BYTES;
        // JSON cannot start with a byte order mark, so there the marks of concatenated files are removed too.
        if number == 1 || json {
            line = line.slice_ref(without_bom(&line)?);
        }
        if line.contains(&b'\r') {
            self.warn_once(number, CARRIAGE_RETURN);
        }
        let opens_document = number == 1 && matches!(line.trim_ascii(), b"{" | b"[");
        if opens_document && !json {
            self.warn_once(number, MULTI_LINE_JSON);
        }
        if is_truncated {
            return Err(format!(
                "the line exceeds the limit of {} MiB; each line is one record",
                MAX_LINE_BYTES >> 20
            ));
        }
        let (named, record) = match json {
            true if line.trim_ascii().is_empty() => return Ok(None),
            true => {
                let parsed = JsonRecord::parse(&line)?;
                if parsed.has_decoded_fields() {
                    self.warn_once(number, DECODED_FIELDS);
                }
                let named = parsed.partition;
                let mut record = parsed.into_record(now_ms)?;
                record.headers.extend(self.headers());
                (named, record)
            }
            false => (None, self.text_record(line, now_ms)?),
        };
        if json && record.timestamp_ms > 0 && !When::PLAUSIBLE_MS.contains(&record.timestamp_ms) {
            self.warn_once(number, IMPLAUSIBLE_TIME);
        }
        self.check_size(&record, producer).await?;
        let kept = named.filter(|_| self.arguments.keep_partitions);
        if let Some(kept) = kept.filter(|kept| !(0..producer.partitions() as i32).contains(kept)) {
            let count = Counted(producer.partitions(), "partition");
            return Err(format!("the topic has no partition {kept}; it has {count}, numbered from 0"));
        }
        let partition = self.arguments.partition.or(kept).unwrap_or_else(|| producer.partition_for(&record));
        if self.arguments.partition.is_none() && named.is_some_and(|named| named != partition) {
            self.warn_once(number, OTHER_PARTITION);
        }
        Ok(Some((partition, record)))
    }

    /// The partition and the record for `--whole-file`. The only error is that the value is too large.
    pub(super) async fn whole(
        &mut self,
        value: Bytes,
        producer: &Producer<'_>,
    ) -> Result<(i32, ProducedRecord), String> {
        if value.len() >= MAX_LINE_BYTES {
            return Err(format!("it must be smaller than {} MiB", MAX_LINE_BYTES >> 20));
        }
        let record = self.text_record(value, Clock::system().wall_ms())?;
        self.check_size(&record, producer).await?;
        Ok((self.arguments.partition.unwrap_or_else(|| producer.partition_for(&record)), record))
    }

    fn text_record(&self, line: Bytes, now_ms: i64) -> Result<ProducedRecord, String> {
        let (key, value) = match &self.arguments.key_separator {
            None => (self.arguments.key.clone().map(Bytes::from), line),
            Some(separator) => {
                let at = line.windows(separator.len().max(1)).position(|part| part == separator.as_bytes());
                let at = at.ok_or_else(|| format!("the key separator '{separator}' is missing"))?;
                (Some(line.slice(..at)), line.slice(at + separator.len()..))
            }
        };
        Ok(ProducedRecord { timestamp_ms: now_ms, key, value: Some(value), headers: self.headers() })
    }

    /// The headers of `--header`.
    fn headers(&self) -> Vec<(String, Option<Bytes>)> {
        let headers = self.arguments.headers.iter();
        headers.map(|header| (header.name.clone(), Some(Bytes::from(header.value.clone())))).collect()
    }

    async fn check_size(&mut self, record: &ProducedRecord, producer: &Producer<'_>) -> Result<(), String> {
        if record.payload_bytes() < CHECKED_RECORD_BYTES {
            return Ok(());
        }
        let bytes = producer.encoded_bytes(record);
        let (limit, option) = match self.limit {
            Some(limit) => limit,
            None => *self.limit.insert(self.query_limit().await),
        };
        if bytes > limit {
            return Err(format!("the record needs {bytes} bytes, but {option} is {limit}"));
        }
        Ok(())
    }

    async fn query_limit(&self) -> (usize, &'static str) {
        let topic = Resource { kind: ResourceKind::Topic, name: self.arguments.topic.clone() };
        let entries = self.client.configs(&topic).await.unwrap_or_default();
        let entry = entries.into_iter().find(|entry| entry.name == "max.message.bytes");
        match entry.and_then(|entry| entry.value?.parse().ok()) {
            Some(limit) => (limit, "the topic's max.message.bytes"),
            None => (MAX_REQUEST_BYTES, "the default of socket.request.max.bytes"),
        }
    }

    fn warn_once(&mut self, line: usize, warning: &'static str) {
        if self.warned.insert(warning) {
            warn(&format!("line {line}: {warning}"));
        }
    }
}
