//! Manifest lists: the manifests of one snapshot.

use serde::{Deserialize, Serialize};

use crate::avro_file::{AvroFile, list, optional, record, required};
use crate::metadata::spec_id;
use crate::{Change, Day, Result};

fn file_format() -> AvroFile {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = [
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", list(508, record("r508", &summary))),
    ];
    AvroFile::new(&record("manifest_file", &manifest))
}

/// A manifest, as its snapshot lists it.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The partition of all its files. `None` if they are unpartitioned.
    pub day: Option<Day>,
    record: ManifestRecord,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename = "manifest_file")]
struct ManifestRecord {
    manifest_path: String,
    manifest_length: i64,
    partition_spec_id: i32,
    content: i32,
    sequence_number: i64,
    min_sequence_number: i64,
    added_snapshot_id: i64,
    added_files_count: i32,
    existing_files_count: i32,
    deleted_files_count: i32,
    added_rows_count: i64,
    existing_rows_count: i64,
    deleted_rows_count: i64,
    partitions: Option<Vec<SummaryRecord>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "r508")]
struct SummaryRecord {
    contains_null: bool,
    #[serde(with = "apache_avro::serde::bytes_opt")]
    lower_bound: Option<Vec<u8>>,
    #[serde(with = "apache_avro::serde::bytes_opt")]
    upper_bound: Option<Vec<u8>>,
}

impl Manifest {
    /// Its URL.
    pub fn path(&self) -> &str {
        &self.record.manifest_path
    }

    /// The number of its data files.
    pub fn files(&self) -> usize {
        (self.record.added_files_count + self.record.existing_files_count).unsigned_abs() as usize
    }

    /// The sequence number of the snapshot that has written it.
    pub fn sequence_number(&self) -> u64 {
        self.record.sequence_number.unsigned_abs()
    }

    pub(crate) fn empty(change: &Change, path: String, bytes: u64, day: Option<Day>) -> Self {
        let bound = day.map(|Day(day)| day.to_le_bytes().to_vec());
        let summary = day.map(|_| SummaryRecord {
            contains_null: false,
            lower_bound: bound.clone(),
            upper_bound: bound,
        });
        let record = ManifestRecord {
            manifest_path: path,
            manifest_length: bytes.cast_signed(),
            partition_spec_id: spec_id(day.is_some()),
            sequence_number: change.sequence_number.cast_signed(),
            min_sequence_number: change.sequence_number.cast_signed(),
            added_snapshot_id: change.snapshot_id,
            partitions: Some(summary.into_iter().collect()),
            ..ManifestRecord::default()
        };
        Self { day, record }
    }

    /// Adds a data file to the counts.
    pub(crate) fn count(&mut self, sequence_number: u64, rows: u64) {
        let (record, sequence_number) = (&mut self.record, sequence_number.cast_signed());
        record.min_sequence_number = record.min_sequence_number.min(sequence_number);
        if sequence_number == record.sequence_number {
            record.added_files_count += 1;
            record.added_rows_count += rows.cast_signed();
        } else {
            record.existing_files_count += 1;
            record.existing_rows_count += rows.cast_signed();
        }
    }
}

impl Change {
    /// Encodes the manifest list of the new snapshot.
    ///
    /// # Errors
    /// The library has failed.
    pub fn encode_manifest_list(&self, manifests: &[Manifest]) -> Result<Vec<u8>> {
        let properties = [
            ("snapshot-id", self.snapshot_id.to_string()),
            ("sequence-number", self.sequence_number.to_string()),
            ("format-version", "2".to_owned()),
        ];
        file_format()
            .encode(&properties, &manifests.iter().map(|manifest| &manifest.record).collect::<Vec<_>>())
    }
}

/// The manifests in the content of a manifest list.
///
/// # Errors
/// The list is damaged.
pub fn decode_manifest_list(file: &[u8]) -> Result<Vec<Manifest>> {
    let day = |record: &ManifestRecord| {
        let bound = record.partitions.as_ref()?.first()?.lower_bound.as_deref()?;
        Some(Day(i32::from_le_bytes(bound.try_into().ok()?)))
    };
    Ok(file_format().decode(file)?.into_iter().map(|record| Manifest { day: day(&record), record }).collect())
}
