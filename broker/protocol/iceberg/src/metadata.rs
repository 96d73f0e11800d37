//! The metadata file of a table.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{Column, FormatError, Layout, Metrics, Result, row};

pub(crate) const DAY_FIELD: &str = "_kafka_day";
pub(crate) const DAY_FIELD_ID: i32 = 1_000;
/// The table property with the former names and the origins of the columns.
const IDENTITIES: &str = "aquifer.columns";
/// The names of the rows, files and bytes in a snapshot's summary.
const TOTAL: [&str; 3] = ["total-records", "total-data-files", "total-files-size"];
const ADDED: [&str; 3] = ["added-records", "added-data-files", "added-files-size"];
const REMOVED: [&str; 3] = ["deleted-records", "deleted-data-files", "removed-files-size"];

/// A version of a table. Iceberg's other fields follow from these, and are added by [`encode`](Self::encode).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableMetadata {
    table_uuid: Uuid,
    location: String,
    /// When the version was written. It never decreases.
    pub last_updated_ms: i64,
    last_column_id: i32,
    /// The last one is current.
    schemas: Vec<SchemaJson>,
    /// Iceberg's table properties.
    pub properties: BTreeMap<String, String>,
    /// The last one is current.
    snapshots: Vec<Snapshot>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct", rename_all = "kebab-case")]
pub(crate) struct SchemaJson {
    schema_id: i32,
    fields: Vec<Column>,
}

/// A state of a table's rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parent_snapshot_id: Option<i64>,
    /// Orders the snapshots.
    pub sequence_number: u64,
    /// When it was written.
    pub timestamp_ms: i64,
    /// The URL of its manifest list.
    pub manifest_list: String,
    summary: BTreeMap<String, String>,
    schema_id: i32,
}

/// What a snapshot does to the rows of its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// It adds rows.
    Append,
    /// It has the same rows in other files.
    Replace,
    /// It removes rows.
    Delete,
}

/// The size of some data files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Their rows.
    pub rows: u64,
    /// Their number.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// A snapshot that is being written.
#[derive(Clone, Debug)]
pub struct Change {
    pub(crate) snapshot_id: i64,
    pub(crate) sequence_number: u64,
    pub(crate) added: Totals,
    pub(crate) removed: Totals,
}

impl Totals {
    pub(crate) fn add(&mut self, file: &Metrics) {
        *self = Self { rows: self.rows + file.rows, files: self.files + 1, bytes: self.bytes + file.bytes };
    }

    fn counts(self) -> [u64; 3] {
        [self.rows, self.files, self.bytes]
    }
}

impl Change {
    /// Begins a snapshot. `sequence_number` must exceed those of the table's snapshots.
    pub fn new(sequence_number: u64, random: u64) -> Self {
        let snapshot_id = (random >> 1).cast_signed();
        Self { snapshot_id, sequence_number, added: Totals::default(), removed: Totals::default() }
    }
}

pub(crate) fn spec_id(is_partitioned: bool) -> i32 {
    if is_partitioned { 0 } else { 1 }
}

impl TableMetadata {
    /// A table without rows, and with only the column `_kafka`.
    pub fn new(table_uuid: Uuid, location: String, now_ms: i64) -> Self {
        let Layout { columns, last_id, .. } = Layout::default();
        Self {
            table_uuid,
            location,
            last_updated_ms: now_ms,
            last_column_id: last_id,
            schemas: vec![SchemaJson { schema_id: 0, fields: columns }],
            // Iceberg's own maintenance then refuses to delete files.
            properties: [("gc.enabled".to_owned(), "false".to_owned())].into(),
            snapshots: Vec::new(),
        }
    }

    /// Reads a metadata file.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn decode(file: &[u8]) -> Result<Self> {
        let metadata: Self = serde_json::from_slice(file)?;
        match metadata.schemas.last().and_then(|schema| row::timestamp_id(&schema.fields)) {
            Some(_) => Ok(metadata),
            None => Err(FormatError::Unexpected("the table lacks the column _kafka.timestamp")),
        }
    }

    /// The content of its file.
    pub fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        #[serde(rename_all = "kebab-case")]
        struct LogEntry {
            snapshot_id: i64,
            timestamp_ms: i64,
        }
        #[derive(Serialize)]
        #[serde(rename_all = "kebab-case")]
        struct File<'a> {
            #[serde(flatten)]
            derived: Value,
            #[serde(flatten)]
            own: &'a TableMetadata,
            snapshot_log: Vec<LogEntry>,
        }
        let spec = |is_partitioned| json!({ "spec-id": spec_id(is_partitioned), "fields": self.partition_fields(is_partitioned) });
        let mut derived = json!({
            "format-version": 2,
            "last-sequence-number": self.current_snapshot().map_or(0, |snapshot| snapshot.sequence_number),
            "current-schema-id": self.schema_id(),
            "partition-specs": [spec(true), spec(false)],
            "default-spec-id": spec_id(true),
            "last-partition-id": DAY_FIELD_ID,
            "sort-orders": [{ "order-id": 0, "fields": [] }],
            "default-sort-order-id": 0,
            "current-snapshot-id": self.current_snapshot().map_or(-1, |snapshot| snapshot.snapshot_id),
            "refs": {},
            "metadata-log": [],
        });
        if let Some(snapshot) = self.current_snapshot() {
            derived["refs"]["main"] = json!({ "snapshot-id": snapshot.snapshot_id, "type": "branch" });
        }
        let log = self
            .snapshots
            .iter()
            .map(|it| LogEntry { snapshot_id: it.snapshot_id, timestamp_ms: it.timestamp_ms });
        serde_json::to_vec(&File { derived, own: self, snapshot_log: log.collect() })
            .expect("texts and numbers always encode")
    }

    /// The top-level columns of the current schema.
    pub fn columns(&self) -> &[Column] {
        &self.schema().fields
    }

    /// The id of the current schema.
    pub fn schema_id(&self) -> i32 {
        self.schema().schema_id
    }

    /// The current columns, with the fields that have filled them.
    ///
    /// # Errors
    /// The table property with the fields is damaged.
    pub fn layout(&self) -> Result<Layout> {
        let identities =
            self.properties.get(IDENTITIES).map(|text| serde_json::from_str(text)).transpose()?;
        Ok(Layout {
            columns: self.columns().to_vec(),
            last_id: self.last_column_id,
            identities: identities.unwrap_or_default(),
        })
    }

    /// Adopts a layout that was [derived](Layout::absorb) from the current one.
    pub fn set_layout(&mut self, layout: &Layout) {
        if layout.columns != self.columns() {
            self.schemas.push(SchemaJson { schema_id: self.schema_id() + 1, fields: layout.columns.clone() });
            self.last_column_id = layout.last_id;
            self.drop_unused_schemas();
        }
        if !layout.identities.is_empty() {
            let identities = serde_json::to_string(&layout.identities).expect("texts always encode");
            self.properties.insert(IDENTITIES.to_owned(), identities);
        }
    }

    /// The snapshots that have not expired, oldest first.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    /// The newest snapshot, unless the table has never had a row.
    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.last()
    }

    /// The size of the current snapshot.
    pub fn totals(&self) -> Totals {
        let count =
            |name| self.current_snapshot().and_then(|it| it.summary.get(name)?.parse().ok()).unwrap_or(0);
        let [rows, files, bytes] = TOTAL.map(count);
        Totals { rows, files, bytes }
    }

    /// Makes a change the current snapshot, at the time of the version.
    pub fn add_snapshot(&mut self, change: &Change, operation: Operation, manifest_list: String) {
        debug_assert!(
            self.snapshots.iter().all(|snapshot| snapshot.sequence_number < change.sequence_number)
        );
        let operation = match operation {
            Operation::Append => "append",
            Operation::Replace => "replace",
            Operation::Delete => "delete",
        };
        let (before, added, removed) =
            (self.totals().counts(), change.added.counts(), change.removed.counts());
        let totals =
            std::array::from_fn::<_, 3, _>(|at| (before[at] + added[at]).saturating_sub(removed[at]));
        let changes = ADDED
            .into_iter()
            .zip(added)
            .chain(REMOVED.into_iter().zip(removed))
            .filter(|(_, count)| *count > 0);
        // Readers count rows from the summary only if it rules out delete files.
        let deletes =
            ["total-delete-files", "total-position-deletes", "total-equality-deletes"].map(|name| (name, 0));
        let counts = TOTAL.into_iter().zip(totals).chain(changes).chain(deletes);
        let mut summary: BTreeMap<_, _> =
            counts.map(|(name, count)| (name.to_owned(), count.to_string())).collect();
        summary.insert("operation".to_owned(), operation.to_owned());
        self.snapshots.push(Snapshot {
            snapshot_id: change.snapshot_id,
            parent_snapshot_id: self.current_snapshot().map(|parent| parent.snapshot_id),
            sequence_number: change.sequence_number,
            timestamp_ms: self.last_updated_ms,
            manifest_list,
            summary,
            schema_id: self.schema_id(),
        });
    }

    /// Keeps only the newest snapshots, and at least the current one.
    pub fn keep_snapshots(&mut self, count: usize) {
        self.snapshots.drain(..self.snapshots.len().saturating_sub(count.max(1)));
        self.drop_unused_schemas();
    }

    pub(crate) fn schema(&self) -> &SchemaJson {
        self.schemas.last().expect("checked when the table was created or read")
    }

    pub(crate) fn partition_fields(&self, is_partitioned: bool) -> Value {
        if !is_partitioned {
            return json!([]);
        }
        json!([{ "name": DAY_FIELD, "transform": "day", "source-id": row::timestamp_id(self.columns()), "field-id": DAY_FIELD_ID }])
    }

    /// Data files need no schema of their own, because they identify their columns by id.
    fn drop_unused_schemas(&mut self) {
        let oldest_used = self.snapshots.first().map_or(self.schema_id(), |snapshot| snapshot.schema_id);
        self.schemas.retain(|schema| schema.schema_id >= oldest_used);
    }
}
