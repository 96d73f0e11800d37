//! Manifests: the data files of one partition, with their metrics.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::avro_file::{AvroFile, list, optional, record, required};
use crate::metadata::{DAY_FIELD, DAY_FIELD_ID, spec_id};
use crate::{Change, Day, Manifest, Metrics, Result, TableMetadata, row};

const EXISTING: i32 = 0;
const ADDED: i32 = 1;

/// A data file of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestEntry {
    /// Its URL.
    pub path: String,
    /// Its content.
    pub metrics: Metrics,
    /// The snapshot that has added it.
    snapshot_id: i64,
    sequence_number: u64,
}

impl Change {
    /// The entry of a file that this change adds.
    pub fn add_file(&mut self, path: String, metrics: Metrics) -> ManifestEntry {
        self.added.add(&metrics);
        ManifestEntry { path, metrics, snapshot_id: self.snapshot_id, sequence_number: self.sequence_number }
    }

    /// Notes that the new snapshot lacks a file of the previous one.
    pub fn remove_file(&mut self, entry: &ManifestEntry) {
        self.removed.add(&entry.metrics);
    }
}

impl TableMetadata {
    /// The newest timestamp in a file, unless a row has none.
    pub fn newest_timestamp_ms(&self, entry: &ManifestEntry) -> Option<i64> {
        let column = row::timestamp_id(self.columns())?;
        if entry.metrics.null_counts.get(&column) != Some(&0) {
            return None;
        }
        let bound = entry.metrics.upper_bounds.get(&column)?;
        Some(i64::from_le_bytes(bound.as_slice().try_into().ok()?) / 1_000)
    }

    /// Encodes the files of one partition as a manifest of `change`, which will be stored at `path`.
    ///
    /// # Errors
    /// The library has failed.
    pub fn encode_manifest(
        &self,
        change: &Change,
        path: String,
        day: Option<Day>,
        entries: &[ManifestEntry],
    ) -> Result<(Vec<u8>, Manifest)> {
        let properties = [
            ("schema", serde_json::to_string(self.schema())?),
            ("schema-id", self.schema_id().to_string()),
            ("partition-spec", self.partition_fields(day.is_some()).to_string()),
            ("partition-spec-id", spec_id(day.is_some()).to_string()),
            ("format-version", "2".to_owned()),
            ("content", "data".to_owned()),
        ];
        let file = match day {
            Some(Day(day)) => {
                format_of_day().encode(&properties, &records(change, entries, DayRecord { day: Some(day) }))
            }
            None => file_format(&[]).encode(&properties, &records(change, entries, NoPartition {})),
        }?;
        let mut manifest = Manifest::empty(change, path, file.len() as u64, day);
        for entry in entries {
            manifest.count(entry.sequence_number, entry.metrics.rows);
        }
        Ok((file, manifest))
    }
}

/// The files in the content of a manifest.
///
/// # Errors
/// The manifest is damaged.
pub fn decode_manifest(manifest: &Manifest, file: &[u8]) -> Result<Vec<ManifestEntry>> {
    fn entries<P: DeserializeOwned>(format: &AvroFile, file: &[u8]) -> Result<Vec<ManifestEntry>> {
        Ok(format.decode::<EntryRecord<P>>(file)?.into_iter().map(ManifestEntry::from).collect())
    }
    match manifest.day {
        Some(_) => entries::<DayRecord>(&format_of_day(), file),
        None => entries::<NoPartition>(&file_format(&[]), file),
    }
}

fn format_of_day() -> AvroFile {
    file_format(&[optional(DAY_FIELD_ID, DAY_FIELD, json!({ "type": "int", "logicalType": "date" }))])
}

fn file_format(partition: &[Value]) -> AvroFile {
    let by_column = |id, name, key_id: i32, kind| {
        let pair = record(
            &format!("k{key_id}_v{}", key_id + 1),
            &[required(key_id, "key", "int"), required(key_id + 1, "value", kind)],
        );
        optional(id, name, json!({ "type": "array", "logicalType": "map", "items": pair }))
    };
    let data_file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", partition)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        by_column(109, "value_counts", 119, "long"),
        by_column(110, "null_value_counts", 121, "long"),
        by_column(125, "lower_bounds", 126, "bytes"),
        by_column(128, "upper_bounds", 129, "bytes"),
        optional(132, "split_offsets", list(133, "long")),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", &data_file)),
    ];
    AvroFile::new(&record("manifest_entry", &entry))
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "manifest_entry")]
struct EntryRecord<P> {
    status: i32,
    snapshot_id: Option<i64>,
    sequence_number: Option<i64>,
    file_sequence_number: Option<i64>,
    data_file: FileRecord<P>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "r2")]
struct FileRecord<P> {
    content: i32,
    file_path: String,
    file_format: String,
    partition: P,
    record_count: i64,
    file_size_in_bytes: i64,
    value_counts: Option<Vec<Count>>,
    null_value_counts: Option<Vec<Count>>,
    lower_bounds: Option<Vec<Bound>>,
    upper_bounds: Option<Vec<Bound>>,
    split_offsets: Option<Vec<i64>>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename = "r102")]
struct DayRecord {
    #[serde(rename = "_kafka_day")]
    day: Option<i32>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename = "r102")]
struct NoPartition {}

/// The id of a column, and a number. A tuple matches a record of any name, and each map of a manifest has its own.
type Count = (i32, i64);
type Bound = (i32, Binary);

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Binary(#[serde(with = "apache_avro::serde::bytes")] Vec<u8>);

fn records<P: Copy>(change: &Change, entries: &[ManifestEntry], partition: P) -> Vec<EntryRecord<P>> {
    let bounds = |bounds: &BTreeMap<i32, Vec<u8>>| {
        Some(bounds.iter().map(|(key, value)| (*key, Binary(value.clone()))).collect())
    };
    let record = |ManifestEntry { path, metrics, snapshot_id, sequence_number }: &ManifestEntry| {
        let rows = metrics.rows.cast_signed();
        let data_file = FileRecord {
            content: 0,
            file_path: path.clone(),
            file_format: "PARQUET".to_owned(),
            partition,
            record_count: rows,
            file_size_in_bytes: metrics.bytes.cast_signed(),
            // No column with metrics is repeated.
            value_counts: Some(metrics.null_counts.keys().map(|key| (*key, rows)).collect()),
            null_value_counts: Some(metrics.null_counts.clone().into_iter().collect()),
            lower_bounds: bounds(&metrics.lower_bounds),
            upper_bounds: bounds(&metrics.upper_bounds),
            split_offsets: Some(metrics.split_offsets.clone()),
        };
        EntryRecord {
            status: if *sequence_number == change.sequence_number { ADDED } else { EXISTING },
            snapshot_id: Some(*snapshot_id),
            sequence_number: Some(sequence_number.cast_signed()),
            file_sequence_number: Some(sequence_number.cast_signed()),
            data_file,
        }
    };
    entries.iter().map(record).collect()
}

impl<P> From<EntryRecord<P>> for ManifestEntry {
    fn from(EntryRecord { snapshot_id, sequence_number, data_file: file, .. }: EntryRecord<P>) -> Self {
        let bounds = |bounds: Option<Vec<Bound>>| {
            bounds.into_iter().flatten().map(|(key, Binary(value))| (key, value)).collect()
        };
        let metrics = Metrics {
            rows: file.record_count.unsigned_abs(),
            bytes: file.file_size_in_bytes.unsigned_abs(),
            null_counts: file.null_value_counts.into_iter().flatten().collect(),
            lower_bounds: bounds(file.lower_bounds),
            upper_bounds: bounds(file.upper_bounds),
            split_offsets: file.split_offsets.unwrap_or_default(),
        };
        let sequence_number = sequence_number.unwrap_or_default().unsigned_abs();
        Self { path: file.file_path, metrics, snapshot_id: snapshot_id.unwrap_or_default(), sequence_number }
    }
}
