//! Reads a Parquet file as batches of SQL values. A damaged file gives 22P04, also where the decoder panics.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice::Iter;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;
use meridian_proto::types::{SQL_TYPE_KEY, UTC};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::{ConvertedType, LogicalType, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::schema::types::{Type, TypePtr};

use super::footer::correct_footer;
use super::int96::has_finer_int96;
use super::json::to_json;
use super::pages::{CheckedPages, MemoryBudget};
use super::schema::{annotate, map_columns};
use super::values::{convert, has_finer_times};
use crate::import::{column_type, natural_type};

const BATCH_ROWS_MAX: usize = 8192;
/// Size of a batch with long rows.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Decoded metadata takes several times the size of the footer.
const FOOTER_EXPANSION: usize = 8;
/// The footer's length and the magic number, which end a file.
const TAIL_BYTES: usize = 8;

pub struct ParquetFile {
    file: Arc<File>,
    name: String,
    metadata: ArrowReaderMetadata,
    budget: MemoryBudget,
    pub columns: Vec<ParquetColumn>,
}

#[derive(Clone, Debug)]
pub struct ParquetColumn {
    pub name: String,
    /// The type that holds all its values.
    pub sql_type: SqlType,
    /// Whether its times are finer than SQL's.
    pub has_nanoseconds: bool,
    has_variant: bool,
    /// Whether its times of day are in UTC.
    has_utc_clock: bool,
    /// The types of its primitive parts, depth first.
    leaves: Vec<SqlType>,
}

pub struct ParquetRows {
    file: ParquetFile,
    /// Positions of the columns that are read, in ascending order, with their target types.
    targets: Vec<(usize, SqlType)>,
    format: FormatSettings,
    /// Number of row groups that were begun.
    group_count: usize,
    group: Option<(ParquetRecordBatchReader, CheckedPages)>,
    /// Decoded rows, the next ones last.
    pending: Vec<RecordBatch>,
    row_count: usize,
    /// Positions of the times that were finer than microseconds in a row so far.
    pub(crate) finer_columns: BTreeSet<usize>,
}

impl ParquetFile {
    /// Reads the footer. `name` stands for the file in errors.
    pub fn open(file: File, name: &str, budget: MemoryBudget) -> Result<Self, SqlError> {
        let footer_bytes = footer_bytes(&file).ok_or_else(|| {
            SqlError::new(BAD_COPY_FILE_FORMAT, format!("{name} is not a Parquet file, or it is incomplete"))
        })?;
        let metadata_bytes = footer_bytes * FOOTER_EXPANSION;
        budget(metadata_bytes)?;
        let (metadata, columns) = decode(name, || read_metadata(&file, footer_bytes))?;
        let budget = Arc::new(move |page_bytes: usize| budget(metadata_bytes + page_bytes));
        Ok(Self { file: Arc::new(file), name: name.to_owned(), metadata, budget, columns })
    }

    #[must_use]
    pub fn row_count(&self) -> u64 {
        self.metadata.metadata().file_metadata().num_rows().unsigned_abs()
    }

    /// The positions of the columns with an INT96 that microseconds cannot hold.
    pub(crate) fn find_finer_int96(&self) -> Result<BTreeSet<usize>, SqlError> {
        let schema = self.metadata.parquet_schema();
        let mut positions = BTreeSet::new();
        for leaf in (0..schema.num_columns()).filter(|leaf| is_int96(schema.column(*leaf).self_type())) {
            for group in self.metadata.metadata().row_groups() {
                let is_finer = decode(&self.name, || {
                    let pages = CheckedPages::new(Arc::clone(&self.file), group, Arc::clone(&self.budget));
                    has_finer_int96(pages, group, leaf)
                })?;
                if is_finer {
                    positions.insert(schema.get_column_root_idx(leaf));
                    break;
                }
            }
        }
        Ok(positions)
    }

    /// Reads the columns at the ascending positions of `targets`.
    #[must_use]
    pub fn rows(self, targets: Vec<(usize, SqlType)>, format: FormatSettings) -> ParquetRows {
        ParquetRows {
            file: self,
            targets,
            format,
            group_count: 0,
            group: None,
            pending: Vec::new(),
            row_count: 0,
            finer_columns: BTreeSet::new(),
        }
    }
}

impl ParquetRows {
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        loop {
            match self.pending.pop() {
                // A dictionary lets a small page stand for many long strings.
                Some(batch) if batch.num_rows() > 1 && string_bytes(&batch) > BATCH_BYTES_MAX => {
                    let half = batch.num_rows() / 2;
                    self.pending.extend([batch.slice(half, batch.num_rows() - half), batch.slice(0, half)]);
                }
                Some(batch) => return self.convert_batch(&batch).map(Some),
                None if self.group.is_some() => self.decode_batch()?,
                None if self.group_count < self.file.metadata.metadata().num_row_groups() => {
                    self.group_count += 1;
                    self.group = Some(decode(&self.place(), || self.open_group(self.group_count - 1))?);
                }
                None if self.row_count as u64 == self.file.row_count() => return Ok(None),
                None => return Err(damaged(&self.file.name, "its footer counts other rows than its pages have")),
            }
        }
    }

    fn place(&self) -> String {
        format!("{}, row group {}", self.file.name, self.group_count)
    }

    fn open_group(&self, index: usize) -> Result<(ParquetRecordBatchReader, CheckedPages), ParquetError> {
        let ParquetFile { file, metadata, budget, .. } = &self.file;
        let group = metadata.metadata().row_group(index);
        let row_bytes = (group.total_byte_size() / group.num_rows().max(1)).max(1) as usize;
        let pages = CheckedPages::new(Arc::clone(file), group, Arc::clone(budget));
        let columns = ProjectionMask::roots(metadata.parquet_schema(), self.targets.iter().map(|target| target.0));
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(pages.clone(), metadata.clone())
            .with_row_groups(vec![index])
            .with_projection(columns)
            .with_batch_size((BATCH_BYTES_MAX / row_bytes).clamp(1, BATCH_ROWS_MAX));
        Ok((reader.build()?, pages))
    }

    fn decode_batch(&mut self) -> Result<(), SqlError> {
        let Some((mut reader, pages)) = self.group.take() else { return Ok(()) };
        let decoded = decode(&self.place(), || reader.next().transpose());
        let rejection = || pages.take_rejection().map(|rejection| rejection.with_context(self.place()));
        if let Some(batch) = decoded.map_err(|error| rejection().unwrap_or(error))? {
            self.pending.push(batch);
            self.group = Some((reader, pages));
        }
        Ok(())
    }

    fn convert_batch(&mut self, batch: &RecordBatch) -> Result<RecordBatch, SqlError> {
        let (mut fields, mut arrays) = (Vec::new(), Vec::new());
        for ((position, wanted), array) in self.targets.iter().zip(batch.columns()) {
            let ParquetColumn { name, sql_type, has_variant, has_utc_clock, leaves, .. } =
                &self.file.columns[*position];
            if *has_variant {
                let message = format!("column \"{name}\" of {} is a VARIANT, which is not supported", self.file.name);
                return Err(SqlError::unsupported(message).with_hint("Write the column as JSON, or leave it out."));
            }
            let needs_utc = *has_utc_clock && *wanted.innermost() == SqlType::Packed(PackedType::Timetz);
            let format = if needs_utc { &FormatSettings::default() } else { &self.format };
            // Lists of lists are JSON, unless an array takes them as its dimensions.
            let dimensions = match (sql_type, wanted) {
                (SqlType::Jsonb, SqlType::Array(_)) if array.data_type().is_nested() => {
                    natural_type(&Field::new(name, array.data_type().clone(), true)).ok()
                }
                _ => None,
            };
            let sql_type = dimensions.as_ref().unwrap_or(sql_type);
            let is_json = *sql_type == SqlType::Jsonb || matches!(wanted, SqlType::Json | SqlType::Jsonb);
            let convert = |array: &ArrayRef| match is_json && array.data_type().is_nested() {
                true => convert(name, &to_json(name, array, leaves)?, &SqlType::Jsonb, wanted, format),
                false => convert(name, array, sql_type, wanted, format),
            };
            let converted = convert(array).map_err(|error| {
                let row = (0..array.len()).find(|row| convert(&array.slice(*row, 1)).is_err()).unwrap_or(0);
                error.with_context(format!("{}, row {}, column {name}", self.place(), self.row_count + row + 1))
            })?;
            if has_finer_times(array) {
                self.finer_columns.insert(*position);
            }
            fields.push(Field::new(name, converted.data_type().clone(), true));
            arrays.push(converted);
        }
        self.row_count += batch.num_rows();
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)?)
    }
}

fn footer_bytes(file: &File) -> Option<usize> {
    let (mut tail, end) = ([0; TAIL_BYTES], file.metadata().ok()?.len().checked_sub(TAIL_BYTES as u64)?);
    file.read_exact_at(&mut tail, end).ok()?;
    let length = u32::from_le_bytes(tail.strip_suffix(b"PAR1")?.try_into().ok()?);
    (u64::from(length) <= end).then_some(length as usize)
}

fn read_metadata(file: &File, footer_bytes: usize) -> Result<(ArrowReaderMetadata, Vec<ParquetColumn>), ParquetError> {
    let stored = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let roots = stored.parquet_schema().root_schema().get_fields();
    let own_fields = fields_of(&stored);
    let columns = own_fields.iter().zip(roots).map(|(field, root)| describe(field, root));
    // The crate drops the months of an INTERVAL, so its bytes are read instead.
    let plain = map_columns(stored.parquet_schema(), |_, root| match root.is_primitive() {
        _ if !has_interval(root) => Ok(Arc::clone(root)),
        true => annotate(root, None),
        false => Err(ParquetError::General(format!("the nested intervals of \"{}\" are not supported", root.name()))),
    })?;
    let fields: Vec<_> = own_fields.iter().zip(roots).map(|(field, root)| decoded_as(field, root)).collect();
    let options = ArrowReaderOptions::new().with_parquet_schema(Arc::new(plain));
    let options = options.with_schema(Arc::new(Schema::new(fields)));
    let mut metadata = ArrowReaderMetadata::load(file, options.clone())?;
    let footer_start = file.metadata()?.len().saturating_sub((footer_bytes + TAIL_BYTES) as u64);
    if let Some(corrected) = correct_footer(metadata.metadata(), footer_start.cast_signed())? {
        metadata = ArrowReaderMetadata::try_new(Arc::new(corrected), options)?;
    }
    Ok((metadata, columns.collect()))
}

fn has_variant(column: &Type) -> bool {
    matches!(column.get_basic_info().logical_type_ref(), Some(LogicalType::Variant(_)))
        || column.is_group() && column.get_fields().iter().any(|part| has_variant(part))
}

fn describe(field: &Field, root: &Type) -> ParquetColumn {
    let (mut fields, mut primitives) = (Vec::new(), Vec::new());
    add_leaf_fields(field, &mut fields);
    add_primitives(root, &mut primitives);
    let has_nanoseconds = has_leaf(root, &is_int96)
        || fields.iter().any(|leaf| match leaf.data_type() {
            DataType::Timestamp(unit, _) | DataType::Time64(unit) | DataType::Duration(unit) => {
                *unit == TimeUnit::Nanosecond
            }
            _ => false,
        });
    let leaves = fields.iter().zip(primitives).map(|(leaf, primitive)| type_of(leaf, primitive)).collect();
    ParquetColumn {
        name: field.name().clone(),
        sql_type: type_of(field, root),
        has_nanoseconds,
        has_variant: has_variant(root),
        has_utc_clock: has_leaf(root, &is_utc_clock),
        leaves,
    }
}

fn add_leaf_fields<'a>(field: &'a Field, leaves: &mut Vec<&'a Field>) {
    match field.data_type() {
        DataType::Struct(parts) => parts.iter().for_each(|part| add_leaf_fields(part, leaves)),
        DataType::List(part)
        | DataType::LargeList(part)
        | DataType::ListView(part)
        | DataType::LargeListView(part)
        | DataType::FixedSizeList(part, _)
        | DataType::Map(part, _) => {
            add_leaf_fields(part, leaves);
        }
        _ => leaves.push(field),
    }
}

fn add_primitives<'a>(column: &'a Type, leaves: &mut Vec<&'a Type>) {
    match column {
        Type::PrimitiveType { .. } => leaves.push(column),
        Type::GroupType { fields, .. } => fields.iter().for_each(|part| add_primitives(part, leaves)),
    }
}

fn has_leaf(column: &Type, is_wanted: &impl Fn(&Type) -> bool) -> bool {
    if column.is_primitive() {
        is_wanted(column)
    } else {
        column.get_fields().iter().any(|part| has_leaf(part, is_wanted))
    }
}

fn has_interval(column: &Type) -> bool {
    has_leaf(column, &|leaf| leaf.get_basic_info().converted_type() == ConvertedType::INTERVAL)
}

fn decoded_as(field: &FieldRef, root: &Type) -> FieldRef {
    let data_type = match field.data_type() {
        _ if has_interval(root) => DataType::FixedSizeBinary(12),
        DataType::Dictionary(_, values) if values.is_string() => DataType::Utf8View,
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary => DataType::BinaryView,
        DataType::ListView(item) | DataType::LargeListView(item) => DataType::List(Arc::clone(item)),
        other => other.clone(),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

/// Gives the INT96 leaves of a field microseconds, since nanoseconds overflow after the year 2262, and `zone`.
fn with_int96_times(field: &FieldRef, primitives: &mut Iter<&Type>, zone: Option<&str>) -> FieldRef {
    let mut map = |part: &FieldRef| with_int96_times(part, primitives, zone);
    let data_type = match field.data_type() {
        DataType::List(item) | DataType::ListView(item) | DataType::LargeListView(item) => DataType::List(map(item)),
        DataType::LargeList(item) => DataType::LargeList(map(item)),
        DataType::FixedSizeList(item, length) => DataType::FixedSizeList(map(item), *length),
        DataType::Map(entries, is_sorted) => DataType::Map(map(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(map).collect()),
        leaf => match primitives.next() {
            Some(primitive) if is_int96(primitive) => DataType::Timestamp(TimeUnit::Microsecond, zone.map(Arc::from)),
            _ => leaf.clone(),
        },
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

fn is_utc_clock(leaf: &Type) -> bool {
    match leaf.get_basic_info().logical_type_ref() {
        Some(LogicalType::Time(time)) => time.is_adjusted_to_u_t_c,
        _ => matches!(leaf.get_basic_info().converted_type(), ConvertedType::TIME_MILLIS | ConvertedType::TIME_MICROS),
    }
}

fn is_int96(leaf: &Type) -> bool {
    leaf.get_physical_type() == PhysicalType::INT96
}

/// The fields of a file. INT96 has no zone of its own: Spark, Hive and Arrow write UTC, and only Impala local times.
fn fields_of(stored: &ArrowReaderMetadata) -> Vec<FieldRef> {
    let is_local = stored.metadata().file_metadata().created_by().is_some_and(|writer| writer.starts_with("impala"));
    let zone = if is_local { None } else { Some(UTC) };
    let field_of = |(field, root): (&FieldRef, &TypePtr)| {
        if !has_leaf(root, &is_int96) {
            return Arc::clone(field);
        }
        let mut primitives = Vec::new();
        add_primitives(root, &mut primitives);
        with_int96_times(field, &mut primitives.iter(), zone)
    };
    stored.schema().fields().iter().zip(stored.parquet_schema().root_schema().get_fields()).map(field_of).collect()
}

fn type_of(field: &Field, root: &Type) -> SqlType {
    let has = |logical: LogicalType| has_leaf(root, &|leaf| leaf.get_basic_info().logical_type_ref() == Some(&logical));
    match field.data_type() {
        DataType::Utf8 | DataType::Decimal128(..) if field.metadata().contains_key(SQL_TYPE_KEY) => {
            column_type(field).unwrap_or(SqlType::Text)
        }
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _)
            if !item.data_type().is_nested() =>
        {
            let declared = field.metadata().get(SQL_TYPE_KEY).and_then(|name| SqlType::parse(name));
            declared.unwrap_or_else(|| SqlType::Array(Box::new(type_of(item, root))))
        }
        nested if nested.is_nested() => SqlType::Jsonb,
        _ if has(LogicalType::Json) || root.get_basic_info().converted_type() == ConvertedType::JSON => SqlType::Jsonb,
        _ if has(LogicalType::Uuid) => SqlType::Uuid,
        DataType::FixedSizeBinary(_) => SqlType::Bytea,

        _ => natural_type(field).unwrap_or(SqlType::Text),
    }
}

fn string_bytes(batch: &RecordBatch) -> usize {
    let bytes = batch.columns().iter().map(|array| match array.data_type() {
        DataType::Utf8View => array.as_string_view().total_buffer_bytes_used(),
        DataType::BinaryView => array.as_binary_view().total_buffer_bytes_used(),
        _ => 0,
    });
    bytes.sum()
}

fn decode<T, E: Display>(place: &str, call: impl FnOnce() -> Result<T, E>) -> Result<T, SqlError> {
    let result = catch_unwind(AssertUnwindSafe(call)).map_err(|_| damaged(place, "it is damaged"))?;
    result.map_err(|error| damaged(place, error))
}

fn damaged(place: &str, reason: impl Display) -> SqlError {
    SqlError::new(BAD_COPY_FILE_FORMAT, format!("could not read {place}: {reason}"))
}
