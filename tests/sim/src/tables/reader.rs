//! Reads the table straight from the warehouse, as a query engine does.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_iceberg::{TableMetadata, decode_manifest, decode_manifest_list};
use aquifer_image::{Table, TableVersion};
use aquifer_objects::SimulatedStore;
use bytes::Bytes;
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor as _;
use parquet::record::reader::RowIter;

use super::WAREHOUSE_URL;
use crate::clients::RecordId;
use crate::restore::Log;

/// A partition and an offset.
type Place = (i32, i64);

pub(super) struct Reader {
    store: SimulatedStore,
    /// The version that was read last.
    version: Option<TableVersion>,
    /// The rows of each of its data files, by key.
    files: BTreeMap<String, Vec<(Place, RecordId)>>,
    rows: BTreeMap<Place, RecordId>,
}

pub(super) fn metadata_key(table: &Table, TableVersion { number, file }: TableVersion) -> String {
    format!("{}/commits/{:06}/{number:09}-{}.metadata.json", table.folder, number / 1_000, file.simple())
}

pub(super) fn hint_key(table: &Table) -> String {
    format!("{}/metadata/version-hint.text", table.folder)
}

fn key(url: &str) -> &str {
    url.trim_start_matches(WAREHOUSE_URL).trim_start_matches('/')
}

impl Reader {
    pub(super) fn new(store: SimulatedStore) -> Self {
        Self { store, version: None, files: BTreeMap::new(), rows: BTreeMap::new() }
    }

    /// Reads the current version. Fails if a file is missing, an offset appears twice, or an earlier row is gone or has changed.
    pub(super) fn read(&mut self, table: &Table) -> Result<(), String> {
        let Some(version) = table.current.filter(|version| Some(*version) != self.version) else {
            return Ok(());
        };
        let failed = |text| format!("version {}: {text}", version.number);
        let keys = self.data_files(&metadata_key(table, version)).map_err(failed)?;
        let (gone, kept): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.files).into_iter().partition(|(key, _)| !keys.contains(key));
        self.files = kept;
        let moved: BTreeMap<_, _> = gone.into_values().flatten().collect();
        self.rows.retain(|place, _| !moved.contains_key(place));
        for key in keys {
            let file = self.file(&key).map_err(failed)?;
            if self.files.contains_key(&key) {
                continue;
            }
            let rows = rows(file).map_err(|error| failed(format!("{key}: {error}")))?;
            if let Some((place, _)) = rows.iter().find(|(place, id)| self.rows.insert(*place, *id).is_some())
            {
                return Err(failed(format!("it has {place:?} twice")));
            }
            self.files.insert(key, rows);
        }
        if let Some((place, id)) = moved.iter().find(|(place, id)| self.rows.get(place) != Some(id)) {
            return Err(failed(format!("it has lost {id} at {place:?}")));
        }
        self.version = Some(version);
        Ok(())
    }

    /// Compares the rows of a partition with its log. DeleteRecords may have removed earlier records before or after the table had them.
    pub(super) fn compare(&self, partition: i32, log: &Log) -> Result<(), String> {
        let rows = self.rows.range((partition, log.start)..=(partition, i64::MAX));
        let rows: BTreeSet<_> = rows.map(|((_, offset), id)| (*offset, *id)).collect();
        let records: BTreeSet<_> =
            log.records.range(log.start..).map(|(offset, record)| (*offset, record.id)).collect();
        match rows.symmetric_difference(&records).next() {
            Some(row @ (offset, id)) if rows.contains(row) => {
                Err(format!("only the table has {id} at offset {offset}"))
            }
            Some((offset, id)) => Err(format!("the table lacks {id} at offset {offset}")),
            None => Ok(()),
        }
    }

    /// Checks a table that has been idle for its whole history: its path leads to the current version, and it has only the data files
    /// of that version.
    pub(super) fn check_files(&self, table: &Table) -> Result<(), String> {
        let version = table.current.ok_or("the table has no version")?;
        let hint = self.file(&hint_key(table))?;
        let published =
            format!("{}/metadata/v{}.metadata.json", table.folder, String::from_utf8_lossy(&hint));
        if self.file(&published)? != self.file(&metadata_key(table, version))? {
            return Err(format!("the hint leads to {published}, but the version is {}", version.number));
        }
        let is_unused = |key: &String| key.contains("/data/") && !self.files.contains_key(key);
        self.store.objects().into_keys().find(is_unused).map_or(Ok(()), |key| Err(format!("{key} is unused")))
    }

    fn data_files(&self, metadata_key: &str) -> Result<BTreeSet<String>, String> {
        let text = |error: aquifer_iceberg::FormatError| error.to_string();
        let metadata = TableMetadata::decode(&self.file(metadata_key)?).map_err(text)?;
        let mut keys = BTreeSet::new();
        // Queries of earlier snapshots must not fail either.
        for snapshot in metadata.snapshots() {
            self.file(key(&snapshot.manifest_list))?;
        }
        let Some(snapshot) = metadata.current_snapshot() else { return Ok(keys) };
        for manifest in decode_manifest_list(&self.file(key(&snapshot.manifest_list))?).map_err(text)? {
            for entry in decode_manifest(&manifest, &self.file(key(manifest.path()))?).map_err(text)? {
                if !keys.insert(key(&entry.path).to_owned()) {
                    return Err(format!("it has {} twice", entry.path));
                }
            }
        }
        Ok(keys)
    }

    fn file(&self, key: &str) -> Result<Bytes, String> {
        self.store.content(key).ok_or_else(|| format!("{key} is missing"))
    }
}

fn rows(file: Bytes) -> Result<Vec<(Place, RecordId)>, Box<dyn std::error::Error>> {
    let mut rows = Vec::new();
    for row in RowIter::from_file_into(Box::new(SerializedFileReader::new(file)?)) {
        let row = row?;
        let kafka = row.get_group(0)?;
        let id = RecordId::parse(row.get_bytes(1)?.data()).ok_or("a value is not one that was sent")?;
        rows.push(((kafka.get_int(0)?, kafka.get_long(1)?), id));
    }
    Ok(rows)
}
