//! Writes a result as a Parquet file. Types that Parquet lacks are strings, with their SQL type in the metadata.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::copy_file::{ParquetCodec, ParquetOptions};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, INTERNAL_ERROR};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, LogicalType};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};

use super::pages::MemoryBudget;
use super::schema::{annotate, map_columns};
use super::values::with_negative_infinity;
use crate::export::{export_as, sent_as};
use crate::import::{from_strings, to_strings};

/// Memory at which a row group ends. Its encoded copy doubles that for a moment.
const GROUP_BYTES_MAX: usize = 64 << 20;

pub struct ParquetWriter {
    writer: ArrowWriter<Vec<u8>>,
    types: Vec<SqlType>,
    schema: SchemaRef,
    budget: MemoryBudget,
}

impl ParquetWriter {
    pub fn try_new(columns: &[OutputColumn], options: ParquetOptions, budget: MemoryBudget) -> Result<Self, SqlError> {
        check_names(columns)?;
        let types: Vec<_> = columns.iter().map(|column| column.sql_type.clone()).collect();
        let field = |column: &OutputColumn| {
            column.sql_type.field(&column.name, true).with_data_type(written_as(&column.sql_type).arrow())
        };
        let schema = Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()));
        let plain = ArrowSchemaConverter::new().convert(&schema).map_err(failed)?;
        let annotated = map_columns(&plain, |index, column| match types[index].innermost() {
            SqlType::Uuid => annotate(column, Some(&LogicalType::Uuid)),
            SqlType::Json | SqlType::Jsonb => annotate(column, Some(&LogicalType::Json)),
            _ => Ok(Arc::clone(column)),
        });
        let options = ArrowWriterOptions::new()
            .with_properties(properties(options))
            .with_parquet_schema(annotated.map_err(failed)?);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&schema), options).map_err(failed)?;
        Ok(Self { writer, types, schema, budget })
    }

    /// Adds rows, and returns the bytes of the row groups that they complete.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<Bytes, SqlError> {
        let arrays = rows.columns().iter().zip(&self.types);
        let arrays = arrays.map(|(array, sql_type)| file_values(array, sql_type));
        let rows = RecordBatch::try_new(Arc::clone(&self.schema), arrays.collect::<Result<_, _>>()?)?;
        self.writer.write(&rows).map_err(failed)?;
        let held_bytes = self.writer.memory_size();
        if held_bytes >= GROUP_BYTES_MAX || (self.budget)(2 * held_bytes).is_err() {
            self.writer.flush().map_err(failed)?;
        }
        Ok(std::mem::take(self.writer.inner_mut()).into())
    }

    /// The last row group and the footer.
    pub fn finish(self) -> Result<Bytes, SqlError> {
        self.writer.into_inner().map(Bytes::from).map_err(failed)
    }
}

fn check_names(columns: &[OutputColumn]) -> Result<(), SqlError> {
    let mut names = std::collections::HashSet::new();
    match columns.iter().map(|column| &column.name).find(|name| !names.insert(*name)) {
        Some(name) => Err(SqlError::new(DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
            .with_hint("The columns of a Parquet file need distinct names. Rename one with AS.")),
        None if columns.is_empty() => Err(SqlError::unsupported("a Parquet file needs at least one column")),
        None => Ok(()),
    }
}

fn file_values(array: &ArrayRef, sql_type: &SqlType) -> Result<ArrayRef, SqlError> {
    // A stored composite lacks the NULL fields at its end, and could not be read back without them.
    if sql_type.record().is_some() {
        return from_strings(&to_strings(array, sql_type), &written_as(sql_type), &FormatSettings::default());
    }
    with_negative_infinity(&export_as(array, sql_type, &written_as(sql_type))?, true)
}

fn written_as(sql_type: &SqlType) -> SqlType {
    match sql_type {
        SqlType::Interval | SqlType::Record(_) => SqlType::Text,
        SqlType::Numeric(Some((precision, scale))) if *scale < 0 || scale.unsigned_abs() > *precision => SqlType::Text,
        SqlType::Array(element) => SqlType::Array(Box::new(written_as(element))),
        other => sent_as(other),
    }
}

fn properties(options: ParquetOptions) -> WriterProperties {
    let compression = match options.codec {
        ParquetCodec::Uncompressed => Compression::UNCOMPRESSED,
        ParquetCodec::Snappy => Compression::SNAPPY,
        ParquetCodec::Gzip => Compression::GZIP(Default::default()),
        ParquetCodec::Zstd => Compression::ZSTD(Default::default()),
        ParquetCodec::Lz4 => Compression::LZ4_RAW,
    };
    // Indexes of pages would stay in memory until the footer.
    WriterProperties::builder()
        .set_compression(compression)
        .set_max_row_group_row_count(Some(options.group_rows_max))
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true)
        .build()
}

fn failed(error: ParquetError) -> SqlError {
    SqlError::new(INTERNAL_ERROR, format!("could not write Parquet: {error}"))
}
