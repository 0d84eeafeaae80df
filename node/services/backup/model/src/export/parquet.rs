//! Encodes data files in Parquet: one row per item, compressed with Snappy.

use crate::export::{
    Encoder, FileError, ItemChange,
    columns::{Column, ColumnType, scaled, write_plain_json},
};
use parquet::{
    basic::{Compression, LogicalType, Repetition, Type as Physical},
    column::writer::ColumnWriter,
    data_type::ByteArray,
    errors::ParquetError,
    file::{properties::WriterProperties, writer::SerializedFileWriter},
    schema::types::Type,
};
use stator_item::{Item, Value, number::DIGITS_MAX, row::decode_item};
use std::sync::Arc;

/// The maximum number of items in a row group. A group is buffered in memory until it reaches this count, or
/// `GROUP_BYTES_MAX` bytes of encoded items.
const GROUP_ITEMS_MAX: usize = 1 << 16;
const GROUP_BYTES_MAX: usize = 8 << 20;
/// Every integer with at most this many digits fits in an `i64`.
const INT64_DIGITS: u32 = 18;

/// Encodes one data file in Parquet.
pub struct ParquetEncoder {
    columns: Vec<Column>,
    file: SerializedFileWriter<Vec<u8>>,
    group: Vec<Item>,
    group_bytes: usize,
}

impl From<ParquetError> for FileError {
    fn from(error: ParquetError) -> FileError {
        FileError::Encoding(error.to_string())
    }
}

impl ParquetEncoder {
    /// Starts a data file with these columns.
    pub fn new(columns: &[Column]) -> Result<ParquetEncoder, FileError> {
        let fields = columns.iter().map(|column| field(column).map(Arc::new)).collect::<Result<_, _>>()?;
        let schema = Type::group_type_builder("item").with_fields(fields).build()?;
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?;
        Ok(ParquetEncoder { columns: columns.to_vec(), file, group: Vec::new(), group_bytes: 0 })
    }

    fn write_group(&mut self) -> Result<(), FileError> {
        let mut items = std::mem::take(&mut self.group);
        self.group_bytes = 0;
        if items.is_empty() {
            return Ok(());
        }
        let mut group = self.file.next_row_group()?;
        for column in &self.columns {
            let take = |item: &mut Item| match &column.attribute {
                Some(name) => item.remove(name).filter(|value| *value != Value::Null),
                // The column for all remaining attributes comes last, so the item now holds only the attributes that
                // have no column of their own.
                None => (!item.is_empty()).then(|| Value::Map(std::mem::take(item))),
            };
            let cells: Vec<Option<Value>> = items.iter_mut().map(take).collect();
            let mut writer = group.next_column()?.ok_or_else(|| type_mismatch(column))?;
            write_column(column, &cells, writer.untyped())?;
            writer.close()?;
        }
        group.close()?;
        Ok(())
    }
}

impl Encoder for ParquetEncoder {
    fn write(&mut self, entry: &ItemChange) -> Result<bool, FileError> {
        let Some(item) = &entry.new else { return Ok(false) };
        self.group.push(decode_item(item)?);
        self.group_bytes += item.len();
        if self.group.len() >= GROUP_ITEMS_MAX || self.group_bytes >= GROUP_BYTES_MAX {
            self.write_group()?;
        }
        Ok(true)
    }

    fn finish(mut self: Box<Self>) -> Result<Vec<u8>, FileError> {
        self.write_group()?;
        Ok(self.file.into_inner()?)
    }
}

fn field(column: &Column) -> Result<Type, ParquetError> {
    let of = |physical| Type::primitive_type_builder(&column.name, physical).with_repetition(Repetition::OPTIONAL);
    let text = |logical| of(Physical::BYTE_ARRAY).with_logical_type(Some(logical));
    let builder = match column.column_type {
        ColumnType::Bool => of(Physical::BOOLEAN),
        ColumnType::Binary => of(Physical::BYTE_ARRAY),
        ColumnType::String | ColumnType::Unknown => text(LogicalType::String),
        ColumnType::Json => text(LogicalType::Json),
        ColumnType::Number { integer_digits: 0..=INT64_DIGITS, scale: 0 } => of(Physical::INT64),
        ColumnType::Number { scale, .. } => of(Physical::FIXED_LEN_BYTE_ARRAY)
            .with_length(size_of::<i128>() as i32)
            .with_logical_type(Some(LogicalType::decimal(scale as i32, DIGITS_MAX as i32)))
            .with_precision(DIGITS_MAX as i32)
            .with_scale(scale as i32),
    };
    builder.build()
}

fn type_mismatch(column: &Column) -> FileError {
    FileError::Encoding(format!("a value does not fit the column {}", column.name))
}

fn write_column(column: &Column, cells: &[Option<Value>], writer: &mut ColumnWriter<'_>) -> Result<(), FileError> {
    fn all<T>(column: &Column, cells: &[Option<Value>], of: impl Fn(&Value) -> Option<T>) -> Result<Vec<T>, FileError> {
        cells.iter().flatten().map(of).collect::<Option<_>>().ok_or_else(|| type_mismatch(column))
    }
    let number = |value: &Value| match (value, column.column_type) {
        (Value::Number(number), ColumnType::Number { scale, .. }) => scaled(number, scale),
        _ => None,
    };
    let bytes = |value: &Value| match (value, column.column_type) {
        (Value::String(text), ColumnType::String) => Some(ByteArray::from(text.as_str())),
        (Value::Binary(bytes), ColumnType::Binary) => Some(bytes.clone().into()),
        (value, ColumnType::Json) => {
            let mut json = Vec::new();
            write_plain_json(value, &mut json);
            Some(json.into())
        }
        _ => None,
    };
    let levels: Vec<i16> = cells.iter().map(|cell| i16::from(cell.is_some())).collect();
    let levels = Some(levels.as_slice());
    match writer {
        ColumnWriter::BoolColumnWriter(writer) => {
            let flag = |value: &Value| if let Value::Bool(flag) = value { Some(*flag) } else { None };
            writer.write_batch(&all(column, cells, flag)?, levels, None)
        }
        ColumnWriter::Int64ColumnWriter(writer) => {
            writer.write_batch(&all(column, cells, |value| number(value)?.try_into().ok())?, levels, None)
        }
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            let decimal = |value: &Value| Some(number(value)?.to_be_bytes().to_vec().into());
            writer.write_batch(&all(column, cells, decimal)?, levels, None)
        }
        ColumnWriter::ByteArrayColumnWriter(writer) => writer.write_batch(&all(column, cells, bytes)?, levels, None),
        _ => return Err(type_mismatch(column)),
    }?;
    Ok(())
}
