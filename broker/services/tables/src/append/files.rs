//! Buffers the rows of a pass by day, and writes them to data files.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use aquifer_iceberg::{Binding, DataFileWriter, Day, Layout, ManifestEntry, Row, RowBuffer};

use super::decoders::Decoders;
use crate::error::Result;
use crate::turn::Draft;
use crate::upload::{DataFile, FILE_BYTES};

/// The days that get files of their own in one pass. The rows of further days share an unpartitioned file, so that scattered timestamps
/// cannot cause a file for each record.
const MAX_DAYS: usize = 32;
/// A pass ends after about this many files.
const MAX_FILES: usize = 64;

pub(super) struct Files {
    buffer_bytes: usize,
    buffers: BTreeMap<Option<Day>, RowBuffer>,
    buffered_bytes: usize,
    /// Only one file stays open, because each upload holds a part in memory.
    open: Option<(Option<Day>, DataFile)>,
    /// It has an entry for each day with rows.
    written: BTreeMap<Option<Day>, Vec<ManifestEntry>>,
}

impl Files {
    pub(super) fn new(buffer_bytes: usize) -> Self {
        Self {
            buffer_bytes,
            buffers: BTreeMap::new(),
            buffered_bytes: 0,
            open: None,
            written: BTreeMap::new(),
        }
    }

    pub(super) fn push(&mut self, layout: &Layout, binding: &Binding, row: &Row<'_>) -> Result<()> {
        let day = Day::of(row.timestamp_ms)
            .filter(|day| self.written.len() < MAX_DAYS || self.written.contains_key(&Some(*day)));
        let buffer = match self.buffers.entry(day) {
            Entry::Occupied(buffer) => buffer.into_mut(),
            Entry::Vacant(vacant) => {
                self.written.entry(day).or_default();
                vacant.insert(RowBuffer::new(layout)?)
            }
        };
        let before = buffer.bytes();
        buffer.push(binding, row);
        self.buffered_bytes += buffer.bytes() - before;
        Ok(())
    }

    pub(super) fn is_buffer_full(&self) -> bool {
        self.buffered_bytes >= self.buffer_bytes
    }

    pub(super) fn has_enough_files(&self) -> bool {
        self.written.values().map(Vec::len).sum::<usize>() >= MAX_FILES
    }

    /// Frees memory by writing one day's rows as a row group.
    pub(super) async fn flush_largest(
        &mut self,
        draft: &mut Draft<'_>,
        decoders: &Decoders<'_>,
    ) -> Result<()> {
        let Some(day) = self.buffers.iter().max_by_key(|(_, buffer)| buffer.bytes()).map(|(day, _)| *day)
        else {
            return Ok(());
        };
        // The name of a file has the id of its schema.
        decoders.record_in(&mut draft.next);
        let file = self.write_row_group(draft, decoders.layout(), day).await?;
        if file.writer.size() < FILE_BYTES { file.send().await } else { self.close(draft).await }
    }

    /// Writes the remaining rows, and one manifest for each day.
    pub(super) async fn finish(mut self, draft: &mut Draft<'_>, decoders: &Decoders<'_>) -> Result<()> {
        let open_day = self.open.as_ref().map(|(day, _)| *day).filter(|day| self.buffers.contains_key(day));
        let mut next = open_day.or(self.buffers.keys().next().copied());
        while let Some(day) = next {
            self.write_row_group(draft, decoders.layout(), day).await?;
            next = self.buffers.keys().next().copied();
        }
        self.close(draft).await?;
        for (day, entries) in &self.written {
            draft.add_manifest(*day, entries).await?;
        }
        Ok(())
    }

    /// Moves the buffer of `day` into the open file, which it replaces if that has another day.
    async fn write_row_group(
        &mut self,
        draft: &mut Draft<'_>,
        layout: &Layout,
        day: Option<Day>,
    ) -> Result<&mut DataFile> {
        if self.open.as_ref().is_some_and(|(open_day, _)| *open_day != day) {
            self.close(draft).await?;
        }
        let (_, file) = match &mut self.open {
            Some(open) => open,
            closed => closed.insert((
                day,
                DataFile::new(draft, DataFileWriter::new(layout)?, draft.next.metadata.schema_id()),
            )),
        };
        let buffer = self.buffers.remove(&day).expect("the caller has found the buffer");
        self.buffered_bytes -= buffer.bytes();
        file.writer.write(buffer)?;
        Ok(file)
    }

    async fn close(&mut self, draft: &mut Draft<'_>) -> Result<()> {
        if let Some((day, file)) = self.open.take() {
            self.written.entry(day).or_default().push(file.finish(draft).await?);
        }
        Ok(())
    }
}
