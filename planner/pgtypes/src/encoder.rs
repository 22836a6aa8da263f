//! Writes the values of an Arrow array in text or binary form.

mod normalize;
mod short;

use std::sync::Arc;

use arrow::array::AsArray;
use arrow::array::{
    Array, ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, FixedSizeBinaryArray, Float32Array,
    Float64Array, Int16Array, Int32Array, Int64Array, IntervalMonthDayNanoArray, LargeBinaryArray, LargeStringArray,
    StringArray, StringViewArray, Time64MicrosecondArray, TimestampMicrosecondArray, UInt32Array,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::error::ArrowError;
use bytes::{BufMut, BytesMut};
use meridian_proto::SqlType;
use meridian_proto::arrays::{ArrayLayout, map_elements};
use meridian_proto::packed::network::NetworkAddress;
use meridian_proto::packed::range::RangeValue;
use meridian_proto::packed::zoned_time::ZonedTime;
use meridian_proto::time::{POSTGRES_EPOCH_DAYS, POSTGRES_EPOCH_US};
use meridian_proto::zone::TimeZone;

use crate::calendar::{DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY};
use crate::date_style::DateStyle;
use crate::datetime::{self, RecentHour};
use crate::format::{ByteaOutput, FormatSettings};
use crate::interval_style::IntervalStyle;
use crate::types::{array, bits, bytea, float, integer, numeric, string, uuid};
use crate::types::{network, range as ranges, record};

pub(crate) use short::SHORT_BYTES;

/// Writes the values of one array. The array's type is examined once here, not for each value.
pub struct ValueEncoder {
    column: EncoderColumn,
    nulls: Option<NullBuffer>,
    extra_float_digits: i32,
}

/// An array in the form from which its SQL type is written.
pub(crate) enum EncoderColumn {
    /// All values are NULL.
    Null,
    Bool(BooleanArray),
    Int2(Int16Array),
    Int4(Int32Array),
    Int8(Int64Array),
    /// OIDs. No SQL type uses unsigned integers of this width, so they can be nothing else.
    Oid(UInt32Array),
    Float4(Float32Array),
    Float8(Float64Array),
    Numeric {
        values: Decimal128Array,
        scale: i8,
        /// Set for older columns without limits, whose trailing zeros are not shown.
        is_trimmed: bool,
    },
    /// Numerics without limits.
    Unlimited(LargeBinaryArray),
    /// Numbers that are too long for a decimal of 128 bits, as text.
    WideNumeric(StringArray),
    Text(StringArray),
    LargeText(LargeStringArray),
    TextView(StringViewArray),
    /// A char(n), which is stored without trailing spaces.
    Char(StringArray, usize),
    Jsonb(StringArray),
    Timestamptz(TimestampMicrosecondArray, TimeZone, RecentHour),
    Timestamp(TimestampMicrosecondArray, RecentHour),
    Date(Date32Array, DateStyle),
    Time(Time64MicrosecondArray),
    Interval(IntervalMonthDayNanoArray, IntervalStyle),
    Uuid(FixedSizeBinaryArray),
    Bytea(BinaryArray, ByteaOutput),
    Bits(BinaryArray),
    /// inet, or with the flag cidr.
    Network(Vec<Option<NetworkAddress>>, bool),
    Timetz(Vec<Option<ZonedTime>>),
    /// Ranges, with their lower and their upper bounds.
    Range(Vec<RangeValue>, Box<[ValueEncoder; 2]>),
    /// The ranges of all multiranges, and where those of each row begin.
    Multirange(OffsetBuffer<i32>, Box<ValueEncoder>),
    Array {
        offsets: OffsetBuffer<i32>,
        elements: Box<ValueEncoder>,
        element_oid: u32,
    },
    /// The fields of records, each with the OID of its type.
    Record {
        fields: Vec<(ValueEncoder, u32)>,
        /// Whether the text form omits trailing NULLs.
        is_short: bool,
    },
}

impl ValueEncoder {
    /// Like [`Self::new`], for values whose records are structs.
    pub(crate) fn of_unpacked(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> Self {
        Self {
            column: normalize::column_of(sql_type, array, format),
            nulls: array.logical_nulls(),
            extra_float_digits: format.extra_float_digits,
        }
    }

    /// Names another type as that of an array's elements. Enums and names are held as text.
    #[must_use]
    pub fn with_element_oid(mut self, oid: Option<u32>) -> Self {
        if let (EncoderColumn::Array { element_oid, .. }, Some(oid)) = (&mut self.column, oid) {
            *element_oid = oid;
        }
        self
    }

    /// Whether the value is NULL. This includes NULLs in the values of a dictionary, and arrays of type Null.
    #[must_use]
    #[inline]
    pub fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) || matches!(self.column, EncoderColumn::Null)
    }

    /// Appends the text form. Appends nothing for NULL.
    pub fn text(&self, row: usize, out: &mut BytesMut) {
        if self.is_null(row) {
            return;
        }
        match &self.column {
            EncoderColumn::Null => {}
            EncoderColumn::Bool(values) => out.put_u8(if values.value(row) { b't' } else { b'f' }),
            EncoderColumn::Int2(values) => integer::write(values.value(row).into(), out),
            EncoderColumn::Int4(values) => integer::write(values.value(row).into(), out),
            EncoderColumn::Int8(values) => integer::write(values.value(row), out),
            EncoderColumn::Oid(values) => integer::write(values.value(row).into(), out),
            EncoderColumn::Float4(values) => float::write_f32(values.value(row), self.extra_float_digits, out),
            EncoderColumn::Float8(values) => float::write_f64(values.value(row), self.extra_float_digits, out),
            EncoderColumn::Numeric { values, scale, is_trimmed } => {
                numeric::write(values.value(row), *scale, *is_trimmed, out);
            }
            EncoderColumn::Unlimited(values) => numeric::write_unlimited(values.value(row), out),
            EncoderColumn::Text(values) | EncoderColumn::WideNumeric(values) | EncoderColumn::Jsonb(values) => {
                out.put_slice(values.value(row).as_bytes());
            }
            EncoderColumn::LargeText(values) => out.put_slice(values.value(row).as_bytes()),
            EncoderColumn::TextView(values) => out.put_slice(values.value(row).as_bytes()),
            EncoderColumn::Char(values, length) => string::write_char(values.value(row), *length, out),
            EncoderColumn::Timestamptz(values, zone, recent) => {
                datetime::write_timestamptz(values.value(row), zone, recent, out);
            }
            EncoderColumn::Timestamp(values, recent) => datetime::write_timestamp(values.value(row), recent, out),
            EncoderColumn::Date(values, style) => datetime::write_date(values.value(row), *style, out),
            EncoderColumn::Time(values) => datetime::write_time(values.value(row), out),
            EncoderColumn::Interval(values, style) => match style.text(values.value(row)) {
                Some(text) => out.put_slice(text.as_bytes()),
                None => datetime::write_interval(values.value(row), out),
            },
            EncoderColumn::Uuid(values) => uuid::write(values.value(row), out),
            EncoderColumn::Bytea(values, output) => bytea::write(values.value(row), *output, out),
            EncoderColumn::Bits(values) => out.put_slice(values.value(row)),
            EncoderColumn::Network(values, is_cidr) => {
                out.put_slice(values[row].map_or_default(|network| network.text(*is_cidr)).as_bytes())
            }
            EncoderColumn::Timetz(values) => {
                if let Some(time) = values[row] {
                    datetime::write_time(time.local_us, out);
                    datetime::write_offset(time.east_s, out);
                }
            }
            EncoderColumn::Range(values, ends) => ranges::write(&values[row], |end, out| ends[end].text(row, out), out),
            EncoderColumn::Multirange(offsets, ranges) => {
                out.put_u8(b'{');
                for (position, member) in range(offsets, row).enumerate() {
                    out.extend((position > 0).then_some(b','));
                    ranges.text(member, out);
                }
                out.put_u8(b'}');
            }
            EncoderColumn::Array { offsets, elements, .. } => elements.array_text(range(offsets, row), out),
            EncoderColumn::Record { fields, is_short } => {
                let nulls = fields.iter().rev().take_while(|(values, _)| *is_short && values.is_null(row)).count();
                record_text(&fields[..fields.len() - nulls], row, out);
            }
        }
    }

    /// Appends the binary form. Appends nothing for NULL.
    pub fn binary(&self, row: usize, out: &mut BytesMut) {
        if self.is_null(row) {
            return;
        }
        match &self.column {
            EncoderColumn::Null => {}
            EncoderColumn::Bool(values) => out.put_u8(u8::from(values.value(row))),
            EncoderColumn::Int2(values) => out.put_i16(values.value(row)),
            EncoderColumn::Int4(values) => out.put_i32(values.value(row)),
            EncoderColumn::Int8(values) => out.put_i64(values.value(row)),
            EncoderColumn::Oid(values) => out.put_u32(values.value(row)),
            EncoderColumn::Float4(values) => out.put_f32(values.value(row)),
            EncoderColumn::Float8(values) => out.put_f64(values.value(row)),
            EncoderColumn::Numeric { values, scale, is_trimmed } => {
                numeric::write_binary(values.value(row), *scale, *is_trimmed, out);
            }
            EncoderColumn::Unlimited(values) => numeric::write_unlimited_binary(values.value(row), out),
            EncoderColumn::WideNumeric(values) => numeric::write_binary_text(values.value(row).as_bytes(), out),
            EncoderColumn::Jsonb(values) => {
                out.put_u8(1);
                out.put_slice(values.value(row).as_bytes());
            }
            EncoderColumn::Timestamptz(values, ..) | EncoderColumn::Timestamp(values, _) => {
                out.put_i64(match values.value(row) {
                    infinity @ (TIMESTAMP_INFINITY | TIMESTAMP_NEG_INFINITY) => infinity,
                    us => us.saturating_sub(POSTGRES_EPOCH_US),
                });
            }
            EncoderColumn::Date(values, _) => out.put_i32(match values.value(row) {
                infinity @ (DATE_INFINITY | DATE_NEG_INFINITY) => infinity,
                days => days.saturating_sub(POSTGRES_EPOCH_DAYS),
            }),
            EncoderColumn::Time(values) => out.put_i64(values.value(row)),
            EncoderColumn::Interval(values, _) => {
                let value = values.value(row);
                out.put_i64(datetime::interval_us(value));
                out.put_i32(value.days);
                out.put_i32(value.months);
            }
            EncoderColumn::Uuid(values) => out.put_slice(values.value(row)),
            EncoderColumn::Bytea(values, _) => out.put_slice(values.value(row)),
            EncoderColumn::Bits(values) => bits::write_binary(values.value(row), out),
            EncoderColumn::Network(values, is_cidr) => {
                values[row].into_iter().for_each(|value| network::write_binary(value, *is_cidr, out))
            }
            EncoderColumn::Timetz(values) => {
                if let Some(time) = values[row] {
                    out.put_i64(time.local_us);
                    out.put_i32(-time.east_s);
                }
            }
            EncoderColumn::Range(values, ends) => {
                ranges::write_binary(&values[row], |end, out| ends[end].binary_field(row, out), out)
            }
            EncoderColumn::Multirange(offsets, ranges) => {
                out.put_i32(offsets[row + 1] - offsets[row]);
                range(offsets, row).for_each(|member| ranges.binary_field(member, out));
            }
            EncoderColumn::Array { offsets, elements, element_oid } => {
                elements.array_binary(range(offsets, row), *element_oid, out);
            }
            EncoderColumn::Record { fields, .. } => {
                out.put_i32(i32::try_from(fields.len()).unwrap_or(i32::MAX));
                for (values, oid) in fields {
                    out.put_u32(*oid);
                    values.binary_field(row, out);
                }
            }
            EncoderColumn::Text(_)
            | EncoderColumn::LargeText(_)
            | EncoderColumn::TextView(_)
            | EncoderColumn::Char(..) => self.text(row, out),
        }
    }

    /// Appends the text form as a field of a DataRow: its length in bytes (-1 for NULL) and the bytes.
    pub fn text_field(&self, row: usize, out: &mut BytesMut) {
        self.field(row, out, Self::text);
    }

    /// Appends the binary form as a field of a DataRow or a COPY tuple.
    pub fn binary_field(&self, row: usize, out: &mut BytesMut) {
        self.field(row, out, Self::binary);
    }

    fn field(&self, row: usize, out: &mut BytesMut, write: impl Fn(&Self, usize, &mut BytesMut)) {
        if self.is_null(row) {
            return out.put_i32(-1);
        }
        let start = out.len();
        out.put_i32(0);
        write(self, row, out);
        let length = i32::try_from(out.len() - start - 4).unwrap_or(i32::MAX);
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }

    /// Leaves out the NULLs at the end of all records.
    fn shorten(&mut self) {
        match &mut self.column {
            EncoderColumn::Array { elements, .. } => elements.shorten(),
            EncoderColumn::Record { fields, is_short } => {
                *is_short = true;
                fields.iter_mut().for_each(|(values, _)| values.shorten());
            }
            _ => {}
        }
    }

    fn array_text(&self, slots: std::ops::Range<usize>, out: &mut BytesMut) {
        let ArrayLayout { shape, elements: rows } = ArrayLayout::of_slots(slots, self.nulls.as_ref());
        if !shape.begins_at_one() {
            out.put_slice(format!("{shape}=").as_bytes());
        }

        out.put_bytes(b'{', shape.depth());
        let mut element = BytesMut::new();
        for (position, row) in rows.enumerate() {
            if position > 0 && shape.depth() == 1 {
                out.put_u8(b',');
            } else if position > 0 {
                let brackets = shape.brackets_before(position);
                out.put_bytes(b'}', brackets);
                out.put_u8(b',');
                out.put_bytes(b'{', brackets);
            }
            if self.is_null(row) {
                out.put_slice(b"NULL");
                continue;
            }
            match &self.column {
                EncoderColumn::Int2(_)
                | EncoderColumn::Int4(_)
                | EncoderColumn::Int8(_)
                | EncoderColumn::Array { .. } => self.text(row, out),
                _ => {
                    element.clear();
                    self.text(row, &mut element);
                    array::write_element(&element, out);
                }
            }
        }
        out.put_bytes(b'}', shape.depth());
    }

    fn array_binary(&self, slots: std::ops::Range<usize>, element_oid: u32, out: &mut BytesMut) {
        let ArrayLayout { shape, elements: rows } = ArrayLayout::of_slots(slots, self.nulls.as_ref());
        let has_null = rows.clone().any(|row| self.is_null(row));
        array::write_binary_head(shape.dimensions(), has_null, element_oid, out);
        for row in rows {
            self.binary_field(row, out);
        }
    }
}

fn record_text(fields: &[(ValueEncoder, u32)], row: usize, out: &mut BytesMut) {
    out.put_u8(b'(');
    let mut text = BytesMut::new();
    for (position, (values, _)) in fields.iter().enumerate() {
        out.put_bytes(b',', usize::from(position > 0));
        if !values.is_null(row) {
            text.clear();
            values.text(row, &mut text);
            record::write_field(&text, out);
        }
    }
    out.put_u8(b')');
}

fn range(offsets: &OffsetBuffer<i32>, row: usize) -> std::ops::Range<usize> {
    // Offsets of a valid array are never negative.
    offsets[row] as usize..offsets[row + 1] as usize
}

/// Values as tables hold them: each struct becomes its text under the default settings, without the NULLs at its end.
#[must_use]
pub fn pack(sql_type: &SqlType, values: &ArrayRef) -> ArrayRef {
    match (sql_type, values.as_list_opt::<i32>()) {
        (SqlType::Array(element), Some(lists)) if sql_type.record().is_some() => {
            let packed = map_elements(lists, |records| Ok::<_, ArrowError>(pack(element, records)));
            Arc::new(packed.expect("the arrays keep their lengths"))
        }
        (SqlType::Record(record), _) if values.as_struct_opt().is_some() => {
            let (mut encoder, mut out) =
                (ValueEncoder::of_unpacked(sql_type, values, &FormatSettings::default()), BytesMut::new());
            // Routines cast the text of a relation's row, so it must be complete.
            if record.oid != 0 {
                encoder.shorten();
            }
            let text = |row| {
                out.clear();
                encoder.text(row, &mut out);
                values.is_valid(row).then(|| String::from_utf8_lossy(&out).into_owned())
            };
            Arc::new((0..values.len()).map(text).collect::<StringArray>())
        }
        _ => Arc::clone(values),
    }
}
