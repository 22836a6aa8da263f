//! Reads values in text or binary form into one Arrow array.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal128Builder, FixedSizeBinaryBuilder, Float32Builder,
    Float64Builder, Int16Builder, Int32Builder, Int64Builder, IntervalMonthDayNanoBuilder, LargeBinaryBuilder,
    ListArray, StringBuilder, StructArray, Time64MicrosecondBuilder, TimestampMicrosecondBuilder,
};
use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field, Fields, IntervalMonthDayNano};
use meridian_proto::SqlType;
use meridian_proto::arrays::{ArrayShape, TRAILER_SLOTS_MAX, has_shapes, with_shapes};
use meridian_proto::modifier::TypeModifier;
use meridian_proto::nan::CanonicalNan;
use meridian_proto::packed::zoned_time::ZonedTime;
use meridian_proto::packed::{PackedType, citext};
use meridian_proto::sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE;
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, PROGRAM_LIMIT_EXCEEDED};
use meridian_proto::time::{POSTGRES_EPOCH_DAYS, POSTGRES_EPOCH_US, US_PER_DAY};
use meridian_proto::types::{RecordField, RecordType};

use crate::calendar::{
    DATE_DAYS_MAX, DATE_INFINITY, DATE_NEG_INFINITY, DAYS_MIN, TIMESTAMP_INFINITY, TIMESTAMP_MAX_US, TIMESTAMP_MIN_US,
    TIMESTAMP_NEG_INFINITY, interval_of,
};
use crate::datetime::{self, DayCache};
use crate::encoder::pack;
use crate::error::ValueError;
use crate::format::FormatSettings;
use crate::types::integer::exact;
use crate::types::multirange;
use crate::types::numeric::PrecisionScale;
use crate::types::{array, boolean, bytea, float, integer, jsonb, numeric, record, string, uuid};
use crate::types::{bits, network, range};

/// Collects the values of one column. After an error the builder must be dropped.
pub struct ColumnBuilder {
    values: Values,
    /// Length of all values as text, for callers that limit the size of batches.
    byte_count: usize,
}

enum Values {
    Bool(BooleanBuilder),
    Int2(Int16Builder),
    Int4(Int32Builder),
    Int8(Int64Builder),
    Float4(Float32Builder),
    Float8(Float64Builder),
    Numeric(Decimal128Builder, PrecisionScale),
    /// A numeric without limits. The bytes are a buffer for the last value.
    Unlimited(LargeBinaryBuilder, Vec<u8>),
    Text(StringBuilder),
    /// varchar(n), char(n)
    Sized(StringBuilder, SqlType),
    Timestamptz(TimestampMicrosecondBuilder, DayCache),
    Timestamp(TimestampMicrosecondBuilder, DayCache),
    Date(Date32Builder, DayCache),
    Time(Time64MicrosecondBuilder),
    Interval(IntervalMonthDayNanoBuilder, Option<TypeModifier>),
    Uuid(FixedSizeBinaryBuilder),
    Bytea(BinaryBuilder),
    Jsonb(StringBuilder),
    Json(StringBuilder),
    Packed(BinaryBuilder, PackedType),
    Array(Box<ArrayValues>),
    Record(Box<RecordValues>),
}

struct RecordValues {
    record_type: Arc<RecordType>,
    fields: Vec<ColumnBuilder>,
    is_valid: Vec<bool>,
    /// Whether a text may lack its last fields, as a packed one does.
    may_be_short: bool,
}

struct ArrayValues {
    element_type: SqlType,
    elements: ColumnBuilder,
    /// End of each array within the elements.
    ends: Vec<i32>,
    /// The arrays that are not plain, by their rows.
    shapes: BTreeMap<usize, ArrayShape>,
    is_valid: Vec<bool>,
}

/// Most bytes in the array of a text column: its offsets are `i32`.
const ARRAY_BYTES_MAX: usize = i32::MAX as usize;
/// Expected length of a text value, for the initial capacity.
const TEXT_BYTES: usize = 8;

impl ColumnBuilder {
    #[must_use]
    pub fn new(sql_type: &SqlType, capacity: usize) -> Self {
        Self::of(sql_type, capacity, false)
    }

    pub(crate) fn of(sql_type: &SqlType, capacity: usize, may_be_short: bool) -> Self {
        let text = || StringBuilder::with_capacity(capacity, capacity * TEXT_BYTES);
        let timestamp = || TimestampMicrosecondBuilder::with_capacity(capacity).with_data_type(sql_type.arrow());
        let values = match sql_type {
            SqlType::Bool => Values::Bool(BooleanBuilder::with_capacity(capacity)),
            SqlType::Int2 => Values::Int2(Int16Builder::with_capacity(capacity)),
            SqlType::Int4 => Values::Int4(Int32Builder::with_capacity(capacity)),
            SqlType::Int8 => Values::Int8(Int64Builder::with_capacity(capacity)),
            SqlType::Float4 => Values::Float4(Float32Builder::with_capacity(capacity)),
            SqlType::Float8 => Values::Float8(Float64Builder::with_capacity(capacity)),
            SqlType::Numeric(None) => {
                Values::Unlimited(LargeBinaryBuilder::with_capacity(capacity, capacity * TEXT_BYTES), Vec::new())
            }
            SqlType::Numeric(Some(limits)) => {
                let builder = Decimal128Builder::with_capacity(capacity).with_data_type(sql_type.arrow());
                Values::Numeric(builder, *limits)
            }
            SqlType::Text | SqlType::Varchar(None) => Values::Text(text()),
            SqlType::Varchar(Some(_)) | SqlType::Char(_) => Values::Sized(text(), sql_type.clone()),
            SqlType::Timestamptz => Values::Timestamptz(timestamp(), DayCache::default()),
            SqlType::Timestamp => Values::Timestamp(timestamp(), DayCache::default()),
            SqlType::Date => Values::Date(Date32Builder::with_capacity(capacity), DayCache::default()),
            SqlType::Time => Values::Time(Time64MicrosecondBuilder::with_capacity(capacity)),
            SqlType::Interval => Values::Interval(IntervalMonthDayNanoBuilder::with_capacity(capacity), None),
            SqlType::Uuid => Values::Uuid(FixedSizeBinaryBuilder::with_capacity(capacity, 16)),
            SqlType::Bytea => Values::Bytea(BinaryBuilder::with_capacity(capacity, capacity * TEXT_BYTES)),
            SqlType::Jsonb => Values::Jsonb(text()),
            SqlType::Json => Values::Json(text()),
            SqlType::Record(record) => {
                let field = |field: &RecordField| {
                    let modifier = field.typmod.and_then(|typmod| TypeModifier::of_typmod(&field.sql_type, typmod));
                    Self::of(&field.sql_type, capacity, may_be_short).with_modifier(modifier)
                };
                let fields = record.fields.iter().map(field).collect();
                Values::Record(Box::new(RecordValues {
                    record_type: Arc::clone(record),
                    fields,
                    is_valid: Vec::new(),
                    may_be_short,
                }))
            }
            SqlType::Packed(packed) => {
                Values::Packed(BinaryBuilder::with_capacity(capacity, capacity * TEXT_BYTES), *packed)
            }
            SqlType::Array(element_type) => Values::Array(Box::new(ArrayValues {
                element_type: (**element_type).clone(),
                elements: Self::of(element_type, capacity, may_be_short),
                ends: Vec::with_capacity(capacity),
                shapes: BTreeMap::new(),
                is_valid: Vec::with_capacity(capacity),
            })),
        };
        Self { values, byte_count: 0 }
    }

    /// Sets the modifier of an interval type. A number without a unit then counts the modifier's smallest field.
    #[must_use]
    pub fn with_modifier(mut self, modifier: Option<TypeModifier>) -> Self {
        if let Values::Interval(_, current) = &mut self.values {
            *current = modifier.and_then(|modifier| modifier.base(&SqlType::Interval));
        }
        self
    }

    /// Appends a value in text form.
    #[inline]
    pub fn push_text(&mut self, text: &[u8], format: &FormatSettings) -> Result<(), ValueError> {
        if let Values::Text(_) | Values::Sized(..) = self.values {
            return self.push_str(string::check(text)?, format);
        }
        self.push_bytes(text, format)
    }

    /// Appends a value in text form that has no NUL character.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "COPY would pay for a call with each field")]
    pub(crate) fn push_str(&mut self, text: &str, format: &FormatSettings) -> Result<(), ValueError> {
        match &mut self.values {
            Values::Float8(builder) => {
                builder.append_value(float::parse_f64(text.as_bytes())?);
                Ok(())
            }
            Values::Text(builder) => append_text(builder, text, &mut self.byte_count),
            Values::Sized(builder, sql_type) => {
                append_text(builder, &string::fit_length(sql_type, text)?, &mut self.byte_count)
            }
            _ => self.push_bytes(text.as_bytes(), format),
        }
    }

    #[inline]
    fn push_bytes(&mut self, text: &[u8], format: &FormatSettings) -> Result<(), ValueError> {
        match &mut self.values {
            Values::Float8(builder) => builder.append_value(float::parse_f64(text)?),
            Values::Int8(builder) => builder.append_value(integer::parse(text, i64::MIN, i64::MAX, "bigint")?),
            Values::Int4(builder) => {
                let value = integer::parse(text, i32::MIN.into(), i32::MAX.into(), "integer")?;
                builder.append_value(value as i32);
            }
            Values::Int2(builder) => {
                let value = integer::parse(text, i16::MIN.into(), i16::MAX.into(), "smallint")?;
                builder.append_value(value as i16);
            }
            Values::Float4(builder) => builder.append_value(float::parse_f32(text)?),
            Values::Timestamptz(builder, cache) => {
                builder.append_value(datetime::parse_timestamptz(text, format, cache)?);
            }
            Values::Timestamp(builder, cache) => builder.append_value(datetime::parse_timestamp(text, format, cache)?),
            Values::Date(builder, cache) => builder.append_value(datetime::parse_date(text, format, cache)?),
            Values::Numeric(builder, limits) => builder.append_value(numeric::parse(text, *limits)?),
            Values::Unlimited(builder, bytes) => {
                bytes.clear();
                numeric::parse_unlimited(text, bytes)?;
                self.byte_count += bytes.len();
                builder.append_value(bytes);
            }
            Values::Bool(builder) => builder.append_value(boolean::parse(text)?),
            _ => return self.push_rare(text, format),
        }
        Ok(())
    }

    fn push_rare(&mut self, text: &[u8], format: &FormatSettings) -> Result<(), ValueError> {
        match &mut self.values {
            Values::Time(builder) => builder.append_value(datetime::parse_time(text, format)?),
            Values::Interval(builder, modifier) => {
                let text = String::from_utf8_lossy(text);
                let text = modifier.map_or(Cow::Borrowed(&*text), |modifier| datetime::with_fields(&text, modifier));
                builder.append_value(datetime::parse_interval(&format.interval_style.with_signs(&text))?);
            }
            Values::Uuid(builder) => append_uuid(builder, uuid::parse(text)?)?,
            Values::Bytea(builder) => append_bytes(builder, &bytea::parse(text)?, &mut self.byte_count)?,
            Values::Jsonb(builder) => append_text(builder, &jsonb::normalise(text)?, &mut self.byte_count)?,
            Values::Json(builder) => append_text(builder, jsonb::check(text)?, &mut self.byte_count)?,
            Values::Packed(builder, packed) => {
                append_bytes(builder, &packed_of_text(*packed, text, format)?, &mut self.byte_count)?
            }
            Values::Array(values) => {
                let (shape, elements) = array::parse(text)?;
                for element in elements {
                    match element {
                        Some(element) => values.elements.push_text(&element, format)?,
                        None => values.elements.push_null(),
                    }
                }
                values.finish_array(&shape)?;
                self.byte_count = values.byte_count();
            }
            Values::Record(values) => {
                let texts = record::parse(text, values.fields.len(), values.may_be_short)?;
                self.byte_count += text.len();
                values.push(texts, |field, text| field.push_text(&text, format))?;
            }
            _ => debug_assert!(false, "the common types are read above"),
        }
        Ok(())
    }

    /// Appends a value in binary form.
    pub fn push_binary(&mut self, bytes: &[u8]) -> Result<(), ValueError> {
        match &mut self.values {
            Values::Bool(builder) => builder.append_value(boolean::parse_binary(bytes)?),
            Values::Int2(builder) => builder.append_value(i16::from_be_bytes(exact(bytes)?)),
            Values::Int4(builder) => builder.append_value(i32::from_be_bytes(exact(bytes)?)),
            Values::Int8(builder) => builder.append_value(i64::from_be_bytes(exact(bytes)?)),
            Values::Float4(builder) => builder.append_value(f32::from_be_bytes(exact(bytes)?).with_one_nan()),
            Values::Float8(builder) => builder.append_value(f64::from_be_bytes(exact(bytes)?).with_one_nan()),
            Values::Numeric(builder, limits) => builder.append_value(numeric::parse_binary(bytes, *limits)?),
            Values::Unlimited(builder, value) => {
                value.clear();
                numeric::parse_unlimited_binary(bytes, value)?;
                self.byte_count += value.len();
                builder.append_value(value);
            }
            Values::Text(builder) => append_text(builder, string::check(bytes)?, &mut self.byte_count)?,
            Values::Sized(builder, sql_type) => {
                let text = string::fit_length(sql_type, string::check(bytes)?)?;
                append_text(builder, &text, &mut self.byte_count)?;
            }
            Values::Timestamptz(builder, _) | Values::Timestamp(builder, _) => {
                builder.append_value(timestamp_of_binary(i64::from_be_bytes(exact(bytes)?))?);
            }
            Values::Date(builder, _) => builder.append_value(date_of_binary(i32::from_be_bytes(exact(bytes)?))?),
            Values::Time(builder) => builder.append_value(time_of_binary(i64::from_be_bytes(exact(bytes)?))?),
            Values::Interval(builder, _) => builder.append_value(interval_of_binary(exact(bytes)?)?),
            Values::Uuid(builder) => append_uuid(builder, uuid::parse_binary(bytes)?)?,
            Values::Bytea(builder) => append_bytes(builder, bytes, &mut self.byte_count)?,
            Values::Jsonb(builder) => append_text(builder, &jsonb::parse_binary(bytes)?, &mut self.byte_count)?,
            Values::Json(builder) => append_text(builder, jsonb::check(bytes)?, &mut self.byte_count)?,
            Values::Packed(builder, packed) => {
                append_bytes(builder, &packed_of_binary(*packed, bytes)?, &mut self.byte_count)?
            }
            Values::Record(values) => {
                self.byte_count += bytes.len();
                values.push(record::parse_binary(bytes, &values.record_type.fields)?, Self::push_binary)?;
            }
            Values::Array(values) => {
                let (shape, elements) = array::parse_binary(bytes, values.element_type.oid())?;
                for element in elements {
                    match element {
                        Some(element) => values.elements.push_binary(element)?,
                        None => values.elements.push_null(),
                    }
                }
                values.finish_array(&shape)?;
                self.byte_count = values.byte_count();
            }
        }
        Ok(())
    }

    #[inline]
    pub fn push_null(&mut self) {
        match &mut self.values {
            Values::Bool(builder) => builder.append_null(),
            Values::Int2(builder) => builder.append_null(),
            Values::Int4(builder) => builder.append_null(),
            Values::Int8(builder) => builder.append_null(),
            Values::Float4(builder) => builder.append_null(),
            Values::Float8(builder) => builder.append_null(),
            Values::Numeric(builder, _) => builder.append_null(),
            Values::Unlimited(builder, _) => builder.append_null(),
            Values::Text(builder) | Values::Sized(builder, _) | Values::Jsonb(builder) | Values::Json(builder) => {
                builder.append_null()
            }
            Values::Timestamptz(builder, _) | Values::Timestamp(builder, _) => builder.append_null(),
            Values::Date(builder, _) => builder.append_null(),
            Values::Time(builder) => builder.append_null(),
            Values::Interval(builder, _) => builder.append_null(),
            Values::Uuid(builder) => builder.append_null(),
            Values::Bytea(builder) | Values::Packed(builder, _) => builder.append_null(),
            Values::Record(values) => {
                values.fields.iter_mut().for_each(Self::push_null);
                values.is_valid.push(false);
            }
            Values::Array(values) => values.push_null(),
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        use arrow::array::ArrayBuilder as _;
        match &self.values {
            Values::Bool(builder) => builder.len(),
            Values::Int2(builder) => builder.len(),
            Values::Int4(builder) => builder.len(),
            Values::Int8(builder) => builder.len(),
            Values::Float4(builder) => builder.len(),
            Values::Float8(builder) => builder.len(),
            Values::Numeric(builder, _) => builder.len(),
            Values::Unlimited(builder, _) => builder.len(),
            Values::Text(builder) | Values::Sized(builder, _) | Values::Jsonb(builder) | Values::Json(builder) => {
                builder.len()
            }
            Values::Timestamptz(builder, _) | Values::Timestamp(builder, _) => builder.len(),
            Values::Date(builder, _) => builder.len(),
            Values::Time(builder) => builder.len(),
            Values::Interval(builder, _) => builder.len(),
            Values::Uuid(builder) => builder.len(),
            Values::Bytea(builder) | Values::Packed(builder, _) => builder.len(),
            Values::Array(values) => values.ends.len(),
            Values::Record(values) => values.is_valid.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Total length of the values, for types without a fixed size.
    #[must_use]
    #[inline]
    pub(crate) fn byte_count(&self) -> usize {
        self.byte_count
    }

    /// Returns the array of all values so far, and empties the builder.
    #[must_use]
    pub fn finish(&mut self) -> ArrayRef {
        let values = self.finish_unpacked();
        match &self.values {
            Values::Record(records) => pack(&SqlType::Record(Arc::clone(&records.record_type)), &values),
            Values::Array(arrays) if arrays.element_type.record().is_some() => {
                pack(&SqlType::Array(Box::new(arrays.element_type.clone())), &values)
            }
            _ => values,
        }
    }

    /// Like [`Self::finish`], with structs for records.
    pub(crate) fn finish_unpacked(&mut self) -> ArrayRef {
        self.byte_count = 0;
        match &mut self.values {
            Values::Bool(builder) => Arc::new(builder.finish()),
            Values::Int2(builder) => Arc::new(builder.finish()),
            Values::Int4(builder) => Arc::new(builder.finish()),
            Values::Int8(builder) => Arc::new(builder.finish()),
            Values::Float4(builder) => Arc::new(builder.finish()),
            Values::Float8(builder) => Arc::new(builder.finish()),
            Values::Numeric(builder, _) => Arc::new(builder.finish()),
            Values::Unlimited(builder, _) => Arc::new(builder.finish()),
            Values::Text(builder) | Values::Sized(builder, _) | Values::Jsonb(builder) | Values::Json(builder) => {
                Arc::new(builder.finish())
            }
            Values::Timestamptz(builder, _) | Values::Timestamp(builder, _) => Arc::new(builder.finish()),
            Values::Date(builder, _) => Arc::new(builder.finish()),
            Values::Time(builder) => Arc::new(builder.finish()),
            Values::Interval(builder, _) => Arc::new(builder.finish()),
            Values::Uuid(builder) => Arc::new(builder.finish()),
            Values::Bytea(builder) | Values::Packed(builder, _) => Arc::new(builder.finish()),
            Values::Array(values) => Arc::new(values.finish()),
            Values::Record(values) => Arc::new(values.finish()),
        }
    }
}

impl ArrayValues {
    /// Ends an array. It consists of the elements that were pushed since the last one.
    fn finish_array(&mut self, shape: &ArrayShape) -> Result<(), ValueError> {
        if !shape.is_plain() {
            self.shapes.insert(self.ends.len(), *shape);
        }
        if i32::try_from(self.slots_max()).is_err() {
            return Err(too_large());
        }
        self.ends.push(self.elements.len() as i32);
        self.is_valid.push(true);
        Ok(())
    }

    fn push_null(&mut self) {
        self.ends.push(self.ends.last().copied().unwrap_or(0));
        self.is_valid.push(false);
    }

    fn slots_max(&self) -> usize {
        self.elements.len() + self.shapes.len() * TRAILER_SLOTS_MAX
    }

    fn byte_count(&self) -> usize {
        // Elements of a fixed size count as 16 bytes, the largest such size. Most trailers take less than 1 KiB.
        self.elements.byte_count() + self.elements.len() * 16 + self.shapes.len() * 1024
    }

    fn finish(&mut self) -> ListArray {
        let elements = self.elements.finish_unpacked();
        let field = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
        let offsets: Vec<i32> = std::iter::once(0).chain(self.ends.drain(..)).collect();
        let is_valid = std::mem::take(&mut self.is_valid);
        let nulls = is_valid.contains(&false).then(|| NullBuffer::new(BooleanBuffer::from(is_valid)));
        let lists = ListArray::new(field, OffsetBuffer::new(offsets.into()), elements, nulls);
        // Elements that look like a trailer need one of their own.
        if self.shapes.is_empty() && !has_shapes(&lists) {
            return lists;
        }

        let shapes = std::mem::take(&mut self.shapes);
        let plain = |row: usize| ArrayShape::plain(lists.value_length(row) as usize);
        let shaped = with_shapes(&lists, |row| shapes.get(&row).copied().unwrap_or_else(|| plain(row)));
        shaped.expect("the slots were counted, and each SQL type has a zero")
    }
}

impl RecordValues {
    fn push<T>(
        &mut self,
        values: Vec<Option<T>>,
        read: impl Fn(&mut ColumnBuilder, T) -> Result<(), ValueError>,
    ) -> Result<(), ValueError> {
        for (field, value) in self.fields.iter_mut().zip(values) {
            match value {
                Some(value) => read(field, value)?,
                None => field.push_null(),
            }
        }
        self.is_valid.push(true);
        Ok(())
    }

    fn finish(&mut self) -> StructArray {
        let columns: Vec<ArrayRef> = self.fields.iter_mut().map(ColumnBuilder::finish_unpacked).collect();
        let nulls = NullBuffer::from(std::mem::take(&mut self.is_valid));
        if columns.is_empty() {
            return StructArray::new_empty_fields(nulls.len(), Some(nulls));
        }
        StructArray::new(record_fields(columns.iter().map(|column| column.data_type().clone())), columns, Some(nulls))
    }
}

/// The fields of the structs that hold records. Their names tell only the position.
pub fn record_fields(types: impl IntoIterator<Item = DataType>) -> Fields {
    types.into_iter().enumerate().map(|(place, data_type)| Field::new(format!("c{place}"), data_type, true)).collect()
}

#[inline]
fn append_text(builder: &mut StringBuilder, text: &str, byte_count: &mut usize) -> Result<(), ValueError> {
    *byte_count += text.len();
    if *byte_count > ARRAY_BYTES_MAX {
        return Err(too_large());
    }
    builder.append_value(text);
    Ok(())
}

fn append_bytes(builder: &mut BinaryBuilder, bytes: &[u8], byte_count: &mut usize) -> Result<(), ValueError> {
    *byte_count += bytes.len();
    if *byte_count > ARRAY_BYTES_MAX {
        return Err(too_large());
    }
    builder.append_value(bytes);
    Ok(())
}

fn append_uuid(builder: &mut FixedSizeBinaryBuilder, value: [u8; 16]) -> Result<(), ValueError> {
    // Appending fails only for a wrong length.
    builder.append_value(value).map_err(|_| ValueError::binary_length(value.len(), 16))
}

fn too_large() -> ValueError {
    ValueError::new(PROGRAM_LIMIT_EXCEEDED, "too many bytes in one column of a batch")
}

fn packed_of_text(packed_type: PackedType, text: &[u8], format: &FormatSettings) -> Result<Vec<u8>, ValueError> {
    Ok(match SqlType::Packed(packed_type).subtype() {
        Some(subtype) => {
            range::of_ends(range::parse(text)?, &subtype, |end| from_text(&subtype, end, format))?.encode()
        }
        None if let Some(range) = packed_type.range() => {
            multirange::of_ranges(multirange::parse(text)?, |text| packed_of_text(range, text, format))?
        }
        None if packed_type == PackedType::Timetz => datetime::parse_timetz(text, format)?.encode(),
        None if packed_type.is_bits() => bits::parse(text, packed_type)?,
        None if packed_type == PackedType::Citext => citext::encode(string::check(text)?),
        None => network::parse(text, packed_type)?.encode(),
    })
}

fn packed_of_binary(packed_type: PackedType, bytes: &[u8]) -> Result<Vec<u8>, ValueError> {
    Ok(match SqlType::Packed(packed_type).subtype() {
        Some(subtype) => {
            range::of_ends(range::parse_binary(bytes)?, &subtype, |end| from_binary(&subtype, end))?.encode()
        }
        None if let Some(range) = packed_type.range() => {
            multirange::of_ranges(multirange::parse_binary(bytes)?, |bytes| packed_of_binary(range, bytes))?
        }
        None if packed_type == PackedType::Timetz => timetz_of_binary(bytes)?.encode(),
        None if packed_type.is_bits() => bits::parse_binary(bytes, packed_type)?,
        None if packed_type == PackedType::Citext => citext::encode(string::check(bytes)?),
        None => network::parse_binary(bytes, packed_type)?.encode(),
    })
}

/// Reads microseconds, and seconds west of UTC.
fn timetz_of_binary(bytes: &[u8]) -> Result<ZonedTime, ValueError> {
    let (us, west_s) = bytes.split_at(bytes.len().min(8));
    let local_us = time_of_binary(i64::from_be_bytes(exact(us)?))?;
    let time = ZonedTime { local_us, east_s: i32::from_be_bytes(exact(west_s)?).saturating_neg() };
    let out_of_range = || ValueError::new(INVALID_TIME_ZONE_DISPLACEMENT_VALUE, "time zone displacement out of range");
    Some(time).filter(|time| time.has_valid_zone()).ok_or_else(out_of_range)
}

fn timestamp_of_binary(since_2000_us: i64) -> Result<i64, ValueError> {
    if since_2000_us == TIMESTAMP_INFINITY || since_2000_us == TIMESTAMP_NEG_INFINITY {
        return Ok(since_2000_us);
    }
    let us = since_2000_us.checked_add(POSTGRES_EPOCH_US);
    us.filter(|us| (TIMESTAMP_MIN_US..=TIMESTAMP_MAX_US).contains(us))
        .ok_or_else(|| ValueError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))
}

fn date_of_binary(since_2000_days: i32) -> Result<i32, ValueError> {
    if since_2000_days == DATE_INFINITY || since_2000_days == DATE_NEG_INFINITY {
        return Ok(since_2000_days);
    }
    let days = since_2000_days.checked_add(POSTGRES_EPOCH_DAYS);
    days.filter(|days| (DAYS_MIN..=DATE_DAYS_MAX).contains(&i64::from(*days)))
        .ok_or_else(|| ValueError::new(DATETIME_FIELD_OVERFLOW, "date out of range"))
}

fn time_of_binary(us: i64) -> Result<i64, ValueError> {
    if (0..=US_PER_DAY).contains(&us) {
        return Ok(us);
    }
    Err(ValueError::new(DATETIME_FIELD_OVERFLOW, "time out of range"))
}

/// Reads an interval: microseconds, days and months.
fn interval_of_binary(bytes: [u8; 16]) -> Result<IntervalMonthDayNano, ValueError> {
    let value = u128::from_be_bytes(bytes);
    let (days, months) = ((value >> 32) as i32, value as i32);
    let out_of_range = || ValueError::new(DATETIME_FIELD_OVERFLOW, "interval out of range");
    interval_of(months, days, (value >> 64) as i64).ok_or_else(out_of_range)
}

/// Reads one value in text form, as an array of length 1.
pub fn from_text(sql_type: &SqlType, text: &[u8], format: &FormatSettings) -> Result<ArrayRef, ValueError> {
    let mut builder = ColumnBuilder::new(sql_type, 1);
    builder.push_text(text, format)?;
    Ok(builder.finish())
}

/// Reads one value in binary form, as an array of length 1.
pub fn from_binary(sql_type: &SqlType, bytes: &[u8]) -> Result<ArrayRef, ValueError> {
    let mut builder = ColumnBuilder::new(sql_type, 1);
    builder.push_binary(bytes)?;
    Ok(builder.finish())
}
