//! Writes Parquet files, from buffered rows or from smaller files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, LogicalType, Type as Physical, ZstdLevel};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::file::statistics::{Statistics, ValueStatistics};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::types::{ColumnDescriptor, ColumnPath, SchemaDescriptor, TypePtr};

use crate::{FormatError, Layout, Result, RowBuffer, parquet_schema};

/// The columns that have metrics in a manifest, as in Iceberg's own writers.
const MAX_COLUMNS_WITH_METRICS: usize = 100;
/// The length to which the bounds of a string are truncated. The library keeps them valid.
const BOUND_BYTES: usize = 32;
/// A column with more distinct bytes is written without a dictionary. Each row group pays for the attempt.
const DICTIONARY_BYTES: usize = 128 << 10;
/// About this much of a column is decoded at a time, but at most [`COPIED_ROWS`].
const COPIED_BYTES: i64 = 1 << 20;
const COPIED_ROWS: i64 = 1_024;

/// What a manifest records about the content of a data file. The maps are keyed by the ids of columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The number of rows.
    pub rows: u64,
    /// The size of the file.
    pub bytes: u64,
    pub(crate) null_counts: BTreeMap<i32, i64>,
    pub(crate) lower_bounds: BTreeMap<i32, Vec<u8>>,
    pub(crate) upper_bounds: BTreeMap<i32, Vec<u8>>,
    /// The start of each row group, at which a reader can split the file.
    pub(crate) split_offsets: Vec<i64>,
}

/// A Parquet file whose bytes are handed out row group by row group.
pub struct DataFileWriter(SerializedFileWriter<Vec<u8>>);

impl DataFileWriter {
    /// Begins a file with these columns.
    ///
    /// # Errors
    /// Parquet cannot represent a column.
    pub fn new(layout: &Layout) -> Result<Self> {
        Self::with_schema(parquet_schema::describe(layout.columns())?.root_schema_ptr())
    }

    /// Begins a file with the columns of another one.
    ///
    /// # Errors
    /// The other file is damaged.
    pub fn like(file: Bytes) -> Result<Self> {
        Self::with_schema(
            SerializedFileReader::new(file)?.metadata().file_metadata().schema_descr().root_schema_ptr(),
        )
    }

    fn with_schema(schema: TypePtr) -> Result<Self> {
        let offsets = ColumnPath::new(vec!["_kafka".to_owned(), "offset".to_owned()]);
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
            .set_dictionary_page_size_limit(DICTIONARY_BYTES)
            .set_column_dictionary_enabled(offsets, false)
            // Iceberg's readers do not use the indexes of pages.
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true)
            .set_statistics_truncate_length(Some(BOUND_BYTES));
        for column in SchemaDescriptor::new(Arc::clone(&schema)).columns() {
            let (path, physical) = (column.path(), column.physical_type());
            // With bounds, engines skip the rows that have NaN.
            if matches!(physical, Physical::FLOAT | Physical::DOUBLE) {
                properties = properties.set_column_statistics_enabled(path.clone(), EnabledStatistics::None);
            }
            // Trino cannot filter by the bounds or the dictionary of a column that has since become a double.
            if physical == Physical::FLOAT {
                properties = properties.set_column_dictionary_enabled(path.clone(), false);
            }
        }
        Ok(Self(SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build()))?))
    }

    /// Adds the rows as one row group.
    ///
    /// # Errors
    /// The library has failed, and the file is unusable.
    pub fn write(&mut self, rows: RowBuffer) -> Result<()> {
        let mut group = self.0.next_row_group()?;
        for leaf in rows.leaves {
            let mut column = group
                .next_column()?
                .ok_or(FormatError::Unexpected("the rows have other columns than their file"))?;
            leaf.write(&mut column)?;
            column.close()?;
        }
        Ok(group.close().map(drop)?)
    }

    /// Adds all rows of other files as one row group. They are copied column by column, so only a part of one column is decoded at a time.
    ///
    /// # Errors
    /// A file is damaged or has other columns, and this file is unusable.
    pub fn copy(&mut self, files: &[Bytes]) -> Result<()> {
        let readers: Vec<_> =
            files.iter().cloned().map(SerializedFileReader::new).collect::<Result<_, _>>()?;
        let mut sources = Vec::new();
        for reader in &readers {
            if reader.metadata().file_metadata().schema() != self.0.schema_descr().root_schema() {
                return Err(FormatError::Unexpected("the files to join have different columns"));
            }
            for index in 0..reader.num_row_groups() {
                sources.push(reader.get_row_group(index)?);
            }
        }
        let (mut group, mut index) = (self.0.next_row_group()?, 0);
        while let Some(mut column) = group.next_column()? {
            for source in &sources {
                let rows = rows_per_step(source.metadata(), index);
                match source.get_column_reader(index)? {
                    ColumnReader::BoolColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::Int32ColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::Int64ColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::FloatColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::DoubleColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::ByteArrayColumnReader(reader) => copy_column(reader, &mut column, rows),
                    ColumnReader::FixedLenByteArrayColumnReader(reader) => {
                        copy_column(reader, &mut column, rows)
                    }
                    ColumnReader::Int96ColumnReader(_) => {
                        Err(FormatError::Unexpected("a column has the type INT96"))
                    }
                }?;
            }
            column.close()?;
            index += 1;
        }
        Ok(group.close().map(drop)?)
    }

    /// The size of the file so far.
    pub fn size(&self) -> u64 {
        self.0.bytes_written() as u64
    }

    /// Removes the bytes that are ready to be stored.
    pub fn take_bytes(&mut self) -> Bytes {
        std::mem::take(self.0.inner_mut()).into()
    }

    /// Ends the file, and returns its remaining bytes.
    ///
    /// # Errors
    /// The library has failed, and the file is unusable.
    pub fn finish(mut self) -> Result<(Bytes, Metrics)> {
        let footer = self.0.finish()?;
        let groups = footer.row_groups();
        let mut metrics = Metrics {
            rows: footer.file_metadata().num_rows().unsigned_abs(),
            bytes: self.size(),
            split_offsets: groups.iter().map(|group| group.column(0).byte_range().0.cast_signed()).collect(),
            ..Metrics::default()
        };
        let columns = self.0.schema_descr().columns().iter().enumerate();
        for (index, column) in
            columns.filter(|(_, column)| column.max_rep_level() == 0).take(MAX_COLUMNS_WITH_METRICS)
        {
            let chunks: Vec<_> = groups.iter().map(|group| group.column(index)).collect();
            metrics.add_column(column, &chunks);
        }
        Ok((self.take_bytes(), metrics))
    }
}

impl Metrics {
    fn add_column(&mut self, column: &ColumnDescriptor, chunks: &[&ColumnChunkMetaData]) {
        let Some(statistics) = chunks.iter().map(|chunk| chunk.statistics()).collect::<Option<Vec<_>>>()
        else {
            return;
        };
        let id = column.get_basic_info().id();
        let nulls: Option<u64> = statistics.iter().map(|chunk| chunk.null_count_opt()).sum();
        self.null_counts.extend(nulls.map(|nulls| (id, nulls.cast_signed())));
        if let Some((lower, upper)) = bounds(column, &statistics) {
            self.lower_bounds.insert(id, lower);
            self.upper_bounds.insert(id, upper);
        }
    }
}

/// The bounds of integers, dates, timestamps and strings, whose form is the same in Parquet and Iceberg. Queries rarely skip files by
/// other types.
fn bounds(column: &ColumnDescriptor, chunks: &[&Statistics]) -> Option<(Vec<u8>, Vec<u8>)> {
    fn range<T, U: Ord>(chunk: &ValueStatistics<T>, ordered: impl Fn(&T) -> U) -> Option<(U, U)> {
        Some((ordered(chunk.min_opt()?), ordered(chunk.max_opt()?)))
    }
    fn widest<U: Ord>(ranges: impl Iterator<Item = (U, U)>) -> Option<(U, U)> {
        ranges.reduce(|(lower, upper), (min, max)| (lower.min(min), upper.max(max)))
    }
    match (column.physical_type(), column.logical_type_ref()) {
        (_, Some(LogicalType::Decimal { .. })) => None,
        (physical @ (Physical::INT32 | Physical::INT64), _) => {
            let (lower, upper) = widest(chunks.iter().filter_map(|chunk| match chunk {
                Statistics::Int32(chunk) => range(chunk, |number| i64::from(*number)),
                Statistics::Int64(chunk) => range(chunk, |number| *number),
                _ => None,
            }))?;
            let width = if physical == Physical::INT32 { size_of::<i32>() } else { size_of::<i64>() };
            Some((lower.to_le_bytes()[..width].to_vec(), upper.to_le_bytes()[..width].to_vec()))
        }
        (_, Some(LogicalType::String)) => {
            let (lower, upper) = widest(
                chunks.iter().filter_map(|chunk| Some((chunk.min_bytes_opt()?, chunk.max_bytes_opt()?))),
            )?;
            // The library keeps the whole value if no shorter upper bound exists.
            (lower.len().max(upper.len()) <= BOUND_BYTES).then(|| (lower.to_vec(), upper.to_vec()))
        }
        _ => None,
    }
}

fn rows_per_step(group: &RowGroupMetaData, column: usize) -> usize {
    let row_bytes = group.column(column).uncompressed_size() / group.num_rows().max(1);
    (COPIED_BYTES / row_bytes.max(1)).clamp(1, COPIED_ROWS) as usize
}

fn copy_column<T: DataType>(
    mut reader: ColumnReaderImpl<T>,
    column: &mut SerializedColumnWriter<'_>,
    rows: usize,
) -> Result<()> {
    loop {
        let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
        let (_, _, levels) =
            reader.read_records(rows, Some(&mut definitions), Some(&mut repetitions), &mut values)?;
        if levels == 0 {
            return Ok(());
        }
        let repetitions = (!repetitions.is_empty()).then_some(&repetitions[..]);
        column.typed::<T>().write_batch(&values, Some(&definitions), repetitions)?;
    }
}
