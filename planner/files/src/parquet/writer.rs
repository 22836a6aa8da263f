//! Writes a result as a Parquet file. Types that Parquet lacks are strings, with their SQL type in the metadata.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::copy_file::{ParquetCodec, ParquetNumerics, ParquetOptions};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, INTERNAL_ERROR};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, LogicalType};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};

use super::numerics::{convert_numerics, pick_decimal};
use super::pages::MemoryBudget;
use super::schema::{annotate, map_columns};
use super::values::with_negative_infinity;
use crate::export::{export_as, sent_as, without_bounds};
use crate::import::{from_strings, to_strings};

/// Memory at which a row group ends. Its encoded copy doubles that for a moment.
const GROUP_BYTES_MAX: usize = 64 << 20;

pub struct ParquetWriter {
    columns: Vec<OutputColumn>,
    options: ParquetOptions,
    /// `None` until the first rows, which decide the scales of decimals.
    file: Option<OpenFile>,
    budget: MemoryBudget,
}

struct OpenFile {
    writer: ArrowWriter<Vec<u8>>,
    /// The type of each column in the file.
    types: Vec<SqlType>,
    schema: SchemaRef,
}

impl ParquetWriter {
    pub fn try_new(columns: &[OutputColumn], options: ParquetOptions, budget: MemoryBudget) -> Result<Self, SqlError> {
        check_names(columns)?;
        Ok(Self { columns: columns.to_vec(), options, file: None, budget })
    }

    /// Adds rows, and returns the bytes of the row groups that they complete.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<Bytes, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(Bytes::new());
        }
        let file = self.take_file(Some(rows))?;
        let OpenFile { writer, types, schema } = self.file.insert(file);

        let columns = rows.columns().iter().zip(&self.columns).zip(types.iter());
        let arrays = columns.map(|((array, column), written)| file_values(array, column, written));
        let rows = RecordBatch::try_new(Arc::clone(schema), arrays.collect::<Result<_, _>>()?)?;
        writer.write(&rows).map_err(failed)?;

        let held_bytes = writer.memory_size();
        if held_bytes >= GROUP_BYTES_MAX || (self.budget)(2 * held_bytes).is_err() {
            writer.flush().map_err(failed)?;
        }
        Ok(std::mem::take(writer.inner_mut()).into())
    }

    /// The last row group and the footer.
    pub fn finish(mut self) -> Result<Bytes, SqlError> {
        self.take_file(None)?.writer.into_inner().map(Bytes::from).map_err(failed)
    }

    /// Begins the file if these are its first rows.
    fn take_file(&mut self, rows: Option<&RecordBatch>) -> Result<OpenFile, SqlError> {
        if let Some(file) = self.file.take() {
            return Ok(file);
        }
        let mut types = Vec::new();
        let mut fields = Vec::new();
        for (index, OutputColumn { name, sql_type, .. }) in self.columns.iter().enumerate() {
            let numeric = match self.options.numerics {
                ParquetNumerics::Decimal if has_free_numerics(sql_type) => {
                    pick_decimal(rows.map(|rows| rows.column(index)), sql_type)?
                }
                ParquetNumerics::Double => SqlType::Float8,
                _ => SqlType::Text,
            };
            let written = written_as(sql_type, &numeric);
            fields.push(sql_type.field(name, true).with_data_type(written.arrow()));
            types.push(written);
        }

        let schema = Arc::new(Schema::new(fields));
        let plain = ArrowSchemaConverter::new().convert(&schema).map_err(failed)?;
        let annotated = map_columns(&plain, |index, column| match self.columns[index].sql_type.innermost() {
            SqlType::Uuid => annotate(column, Some(&LogicalType::Uuid)),
            SqlType::Json | SqlType::Jsonb => annotate(column, Some(&LogicalType::Json)),
            _ => Ok(Arc::clone(column)),
        });
        let options = ArrowWriterOptions::new()
            .with_properties(properties(self.options))
            .with_parquet_schema(annotated.map_err(failed)?);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), Arc::clone(&schema), options).map_err(failed)?;
        Ok(OpenFile { writer, types, schema })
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

fn file_values(array: &ArrayRef, column: &OutputColumn, written: &SqlType) -> Result<ArrayRef, SqlError> {
    let sql_type = &column.sql_type;
    // A stored composite lacks the NULL fields at its end, and could not be read back without them.
    if sql_type.record().is_some() {
        return without_bounds(&from_strings(&to_strings(array, sql_type), written, &FormatSettings::default())?);
    }
    if has_free_numerics(sql_type) {
        return convert_numerics(&column.name, array, sql_type, written);
    }
    with_negative_infinity(&export_as(array, sql_type, written)?, true)
}

fn has_free_numerics(sql_type: &SqlType) -> bool {
    *sql_type.innermost() == SqlType::Numeric(None)
}

/// `numeric` is the type for a numeric without a precision.
fn written_as(sql_type: &SqlType, numeric: &SqlType) -> SqlType {
    match sql_type {
        SqlType::Interval | SqlType::Record(_) => SqlType::Text,
        SqlType::Numeric(None) => numeric.clone(),
        SqlType::Numeric(Some((precision, scale))) if *scale < 0 || scale.unsigned_abs() > *precision => SqlType::Text,
        SqlType::Array(element) => SqlType::Array(Box::new(written_as(element, numeric))),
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
        ParquetCodec::Brotli => Compression::BROTLI(Default::default()),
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
