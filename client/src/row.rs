//! Rust values as Arrow columns: fields of typed rows, and parameters of statements.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arrow::array::{
    ArrayBuilder, ArrayRef, BinaryBuilder, BooleanBuilder, Date32Builder, DurationMicrosecondBuilder,
    FixedSizeBinaryBuilder, Float32Builder, Float64Builder, Int16Builder, Int32Builder, Int64Builder, ListBuilder,
    StringBuilder, Time64MicrosecondBuilder, TimestampMicrosecondBuilder, UInt32Builder, UInt64Builder, make_builder,
};
use arrow::datatypes::TimeUnit::Microsecond;
use arrow::datatypes::{DataType, Date32Type, SchemaRef};
use arrow::temporal_conversions::time_to_time64us;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};

/// A struct whose fields are columns of a table. Use `#[derive(Row)]`; every field must be a [`Value`].
pub trait Row {
    /// Names and types of the columns.
    fn schema() -> &'static SchemaRef;

    /// Appends one value to each builder of the schema's columns. Returns the row's size in bytes.
    fn append(&self, columns: &mut [Box<dyn ArrayBuilder>]) -> usize;
}

/// A Rust type with an Arrow type. `None` is NULL. A string can fill a column of any type, such as jsonb or numeric.
pub trait Value {
    fn data_type() -> DataType;

    /// Appends to the builder that Arrow's `make_builder` gives for [`Self::data_type`]. Returns the size in bytes.
    fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize;
}

/// The value of `$1`, `$2`, ... Every [`Value`] is one.
pub trait Parameter: Sync {
    /// An array of length 1.
    fn to_array(&self) -> ArrayRef;
}

impl<T: Value + Sync> Parameter for T {
    fn to_array(&self) -> ArrayRef {
        let mut builder = make_builder(&T::data_type(), 1);
        T::append(Some(self), &mut *builder);
        builder.finish()
    }
}

/// Size of the offset that Arrow stores with a value of variable length.
const OFFSET_BYTES: usize = 4;

macro_rules! fixed_width {
    ($($rust:ty: $builder:ty, $data_type:expr, $convert:expr;)*) => {$(
        impl Value for $rust {
            fn data_type() -> DataType {
                $data_type
            }

            #[inline]
            fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
                let value = value.map($convert);
                typed::<$builder>(column).append_option(value);
                size_of_val(&value.unwrap_or_default())
            }
        }
    )*};
}

fixed_width! {
    bool: BooleanBuilder, DataType::Boolean, |value| *value;
    i16: Int16Builder, DataType::Int16, |value| *value;
    i32: Int32Builder, DataType::Int32, |value| *value;
    i64: Int64Builder, DataType::Int64, |value| *value;
    u32: UInt32Builder, DataType::UInt32, |value| *value;
    u64: UInt64Builder, DataType::UInt64, |value| *value;
    f32: Float32Builder, DataType::Float32, |value| *value;
    f64: Float64Builder, DataType::Float64, |value| *value;
    Duration: DurationMicrosecondBuilder, DataType::Duration(Microsecond), |length| length_us(*length);
    SystemTime: TimestampMicrosecondBuilder, timestamptz(), since_epoch_us;
    DateTime<Utc>: TimestampMicrosecondBuilder, timestamptz(), DateTime::timestamp_micros;
    NaiveDateTime: TimestampMicrosecondBuilder, DataType::Timestamp(Microsecond, None),
        |time| time.and_utc().timestamp_micros();
    NaiveDate: Date32Builder, DataType::Date32, |date| Date32Type::from_naive_date(*date);
    NaiveTime: Time64MicrosecondBuilder, DataType::Time64(Microsecond), |time| time_to_time64us(*time);
}

macro_rules! variable_width {
    ($($rust:ty: $builder:ty, $data_type:expr;)*) => {$(
        impl Value for $rust {
            fn data_type() -> DataType {
                $data_type
            }

            #[inline]
            fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
                typed::<$builder>(column).append_option(value);
                OFFSET_BYTES + value.map_or(0, Self::len)
            }
        }
    )*};
}

variable_width! {
    str: StringBuilder, DataType::Utf8;
    String: StringBuilder, DataType::Utf8;
    [u8]: BinaryBuilder, DataType::Binary;
    Vec<u8>: BinaryBuilder, DataType::Binary;
}

/// A uuid.
impl Value for [u8; 16] {
    fn data_type() -> DataType {
        DataType::FixedSizeBinary(16)
    }

    fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
        let builder = typed::<FixedSizeBinaryBuilder>(column);
        match value {
            Some(value) => builder.append_value(value).expect("the builder has the value's width"),
            None => builder.append_null(),
        }
        size_of::<Self>()
    }
}

impl<T: Value> Value for Vec<T> {
    fn data_type() -> DataType {
        DataType::new_list(T::data_type(), true)
    }

    fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
        let lists = typed::<ListBuilder<Box<dyn ArrayBuilder>>>(column);
        let bytes: usize = value.into_iter().flatten().map(|item| T::append(Some(item), &mut **lists.values())).sum();
        lists.append(value.is_some());
        OFFSET_BYTES + bytes
    }
}

impl<T: Value> Value for Option<T> {
    fn data_type() -> DataType {
        T::data_type()
    }

    fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
        T::append(value.and_then(Option::as_ref), column)
    }
}

impl<T: Value + ?Sized> Value for &T {
    fn data_type() -> DataType {
        T::data_type()
    }

    fn append(value: Option<&Self>, column: &mut dyn ArrayBuilder) -> usize {
        T::append(value.copied(), column)
    }
}

fn typed<B: ArrayBuilder>(column: &mut dyn ArrayBuilder) -> &mut B {
    column.as_any_mut().downcast_mut().expect("the builder was made for the value's type")
}

fn timestamptz() -> DataType {
    DataType::Timestamp(Microsecond, Some("UTC".into()))
}

fn since_epoch_us(time: &SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or_else(|before| -length_us(before.duration()), length_us)
}

fn length_us(length: Duration) -> i64 {
    i64::try_from(length.as_micros()).unwrap_or(i64::MAX)
}
