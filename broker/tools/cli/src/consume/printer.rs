//! Writes consumed records to standard output.

use std::borrow::Cow;
use std::io::IsTerminal as _;

use aquifer_kafka_client::{ConsumedRecord, time_text};
use bytes::Bytes;
use clap::{Args, ValueEnum};

use super::decoder::{Decoded, Decoder};
use super::template::{SYNTAX, Template, headers_text};
use crate::OutputFormat;
use crate::output::{Printed, write_output};
use crate::record::JsonRecord;
use crate::table::NONE;

#[derive(Debug, Args)]
pub(super) struct Layout {
    /// Fields to print before each value, separated by tabs.
    #[arg(long, value_enum, value_name = "FIELD,…", value_delimiter = ',')]
    show: Vec<RecordField>,
    #[arg(long, short = 'f', value_name = "TEXT", conflicts_with_all = ["show", "format"], allow_hyphen_values = true)]
    #[arg(help = format!("Print each record with a format string, such as '%p:%o %k %v\\n'. It can contain {SYNTAX}"))]
    template: Option<Template>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RecordField {
    /// The record timestamp.
    Time,
    /// The topic.
    Topic,
    /// The partition number.
    Partition,
    /// The offset.
    Offset,
    /// The headers, as comma-separated NAME=VALUE pairs.
    Headers,
    /// The key.
    Key,
}

pub(super) struct Printer<'a> {
    pub(super) layout: &'a Layout,
    pub(super) format: OutputFormat,
    pub(super) decoder: Decoder,
}

impl Printer<'_> {
    /// Prints all of the records, or none if the schema registry is unavailable.
    pub(super) async fn print(&mut self, topic: &str, records: &[ConsumedRecord]) -> Printed {
        let mut out = Vec::new();
        for record in records {
            let decoded = self.decoder.decode(topic, record).await?;
            match self.format {
                OutputFormat::Json => {
                    JsonRecord::new(topic, record).write_line(
                        decoded.key.as_deref(),
                        decoded.value.as_deref(),
                        &mut out,
                    )?;
                }
                OutputFormat::Text => self.layout.write(topic, &with_decoded(record, decoded), &mut out),
            }
        }
        // A file or a pipe gets the records byte for byte.
        if std::io::stdout().is_terminal() {
            out = aquifer_types::printable(&String::from_utf8_lossy(&out)).into_bytes();
        }
        write_output(&out)
    }
}

fn with_decoded(record: &ConsumedRecord, decoded: Decoded) -> Cow<'_, ConsumedRecord> {
    let mut record = Cow::Borrowed(record);
    if let Some(key) = decoded.key {
        record.to_mut().key = Some(key.into());
    }
    if let Some(value) = decoded.value {
        record.to_mut().value = Some(value.into());
    }
    record
}

impl Layout {
    fn write(&self, topic: &str, record: &ConsumedRecord, out: &mut Vec<u8>) {
        if let Some(template) = &self.template {
            return template.write(topic, record, out);
        }
        for field in &self.show {
            out.extend_from_slice(&field.of(topic, record));
            out.push(b'\t');
        }
        out.extend_from_slice(record.value.as_deref().unwrap_or_default());
        out.push(b'\n');
    }
}

impl RecordField {
    fn of(self, topic: &str, record: &ConsumedRecord) -> Bytes {
        match self {
            Self::Time => time_text(record.timestamp_ms).into(),
            Self::Topic => topic.to_owned().into(),
            Self::Partition => record.partition.to_string().into(),
            Self::Offset => record.offset.to_string().into(),
            Self::Key => record.key.clone().unwrap_or_else(|| NONE.into()),
            Self::Headers if record.headers.is_empty() => NONE.into(),
            Self::Headers => headers_text(record).into(),
        }
    }
}
