//! The buffered values of one primitive column, with Parquet's definition and repetition levels.

use std::ops::Range;

use aquifer_schemas::rows::Value;
use bytes::Bytes;
use parquet::basic::Type as Physical;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType, Int32Type,
    Int64Type,
};
use parquet::file::writer::SerializedColumnWriter;
use parquet::schema::types::ColumnDescriptor;

use crate::Result;

/// The levels that are passed to the library at once. Its form of a byte array is several times larger than a short value.
const LEVELS_PER_WRITE: usize = 4_096;

pub(crate) struct Leaf {
    levels: Levels,
    values: Values,
}

struct Levels {
    /// The definition level of a value that is not null.
    defined: i16,
    definitions: Vec<i16>,
    /// `None` outside lists and maps.
    repetitions: Option<Vec<i16>>,
}

enum Values {
    Boolean(Vec<bool>),
    Int(Vec<i32>),
    Long(Vec<i64>),
    Float(Vec<f32>),
    Double(Vec<f64>),
    Bytes {
        data: Vec<u8>,
        ends: Vec<usize>,
    },
    /// Decimals in big-endian two's complement.
    Fixed {
        data: Vec<u8>,
        width: usize,
    },
}

impl Leaf {
    pub(crate) fn new(column: &ColumnDescriptor) -> Self {
        let values = match column.physical_type() {
            Physical::BOOLEAN => Values::Boolean(Vec::new()),
            Physical::INT32 => Values::Int(Vec::new()),
            Physical::INT64 | Physical::INT96 => Values::Long(Vec::new()),
            Physical::FLOAT => Values::Float(Vec::new()),
            Physical::DOUBLE => Values::Double(Vec::new()),
            Physical::BYTE_ARRAY => Values::Bytes { data: Vec::new(), ends: Vec::new() },
            Physical::FIXED_LEN_BYTE_ARRAY => {
                Values::Fixed { data: Vec::new(), width: column.type_length().unsigned_abs() as usize }
            }
        };
        let repetitions = (column.max_rep_level() > 0).then(Vec::new);
        Self {
            levels: Levels { defined: column.max_def_level(), definitions: Vec::new(), repetitions },
            values,
        }
    }

    /// Adds the levels of a value that is missing at the level `definition`. Returns the memory that this takes.
    pub(crate) fn push_levels(&mut self, definition: i16, repetition: i16) -> usize {
        self.levels.definitions.push(definition);
        let Some(repetitions) = &mut self.levels.repetitions else { return size_of::<i16>() };
        repetitions.push(repetition);
        2 * size_of::<i16>()
    }

    /// Adds a value that is not null. Returns the memory that this takes.
    ///
    /// # Panics
    /// If the value does not have the type that its decoder has announced.
    pub(crate) fn push(&mut self, value: &Value<'_>, repetition: i16) -> usize {
        fn add<T>(values: &mut Vec<T>, value: T) -> usize {
            values.push(value);
            size_of::<T>()
        }
        // A decoder keeps each value within its field's type, and a column is at least as wide, so no cast loses anything.
        let bytes = match (&mut self.values, value) {
            (Values::Boolean(values), Value::Boolean(flag)) => add(values, *flag),
            (Values::Int(values), Value::Integer(number)) => add(values, *number as i32),
            (Values::Int(values), Value::Decimal(digits)) => add(values, *digits as i32),
            (Values::Long(values), Value::Integer(number)) => add(values, *number),
            (Values::Long(values), Value::Decimal(digits)) => add(values, *digits as i64),
            (Values::Float(values), Value::Real(number)) => add(values, *number as f32),
            (Values::Double(values), Value::Real(number)) => add(values, *number),
            (Values::Double(values), Value::Integer(number)) => add(values, *number as f64),
            (Values::Bytes { data, ends }, Value::Bytes(bytes)) => {
                data.extend_from_slice(bytes);
                bytes.len() + add(ends, data.len())
            }
            (Values::Fixed { data, width }, Value::Decimal(digits)) => {
                data.extend_from_slice(&digits.to_be_bytes()[size_of::<i128>() - *width..]);
                *width
            }
            _ => panic!("a decoded value does not have the type of its column"),
        };
        bytes + self.push_levels(self.levels.defined, repetition)
    }

    pub(crate) fn write(self, column: &mut SerializedColumnWriter<'_>) -> Result<()> {
        let levels = &self.levels;
        match self.values {
            Values::Boolean(values) => levels.write::<BoolType>(column, |at| values[at]),
            Values::Int(values) => levels.write::<Int32Type>(column, |at| values[at]),
            Values::Long(values) => levels.write::<Int64Type>(column, |at| values[at]),
            Values::Float(values) => levels.write::<FloatType>(column, |at| values[at]),
            Values::Double(values) => levels.write::<DoubleType>(column, |at| values[at]),
            Values::Bytes { data, ends } => {
                let data = Bytes::from(data);
                let start = |at: usize| at.checked_sub(1).map_or(0, |previous| ends[previous]);
                levels.write::<ByteArrayType>(column, |at| data.slice(start(at)..ends[at]).into())
            }
            Values::Fixed { data, width } => {
                let data = Bytes::from(data);
                levels.write::<FixedLenByteArrayType>(column, |at| {
                    ByteArray::from(data.slice(at * width..(at + 1) * width)).into()
                })
            }
        }
    }
}

impl Levels {
    fn write<T: DataType>(
        &self,
        column: &mut SerializedColumnWriter<'_>,
        value_at: impl Fn(usize) -> T::T,
    ) -> Result<()> {
        let (mut levels, mut first_value, mut values) = (0..0, 0, Vec::new());
        while levels.end < self.definitions.len() {
            levels = self.whole_rows_from(levels.end);
            let definitions = &self.definitions[levels.clone()];
            let count = definitions.iter().filter(|level| **level == self.defined).count();
            values.clear();
            values.extend((first_value..first_value + count).map(&value_at));
            first_value += count;
            let repetitions = self.repetitions.as_ref().map(|repetitions| &repetitions[levels.clone()]);
            column.typed::<T>().write_batch(&values, Some(definitions), repetitions)?;
        }
        Ok(())
    }

    fn whole_rows_from(&self, start: usize) -> Range<usize> {
        let end = self.definitions.len().min(start + LEVELS_PER_WRITE);
        let following = self.repetitions.as_ref().map_or(&[][..], |repetitions| &repetitions[end..]);
        start..end + following.iter().take_while(|level| **level > 0).count()
    }
}
