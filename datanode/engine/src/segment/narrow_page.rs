//! The form in which the page cache holds a page that is scanned: each value as its offset from the least one,
//! in 1, 2, 4 or 8 bytes. Any row is found without its neighbours, and ranges are tested on the offsets. This is the
//! idea of Data Blocks (SIGMOD 2016).

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, DictionaryArray, PrimitiveArray};
use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use arrow::datatypes::{
    DataType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, TimeUnit,
    TimestampMicrosecondType, UInt32Type,
};
use meridian_proto::rows::{bits_of, map_values, vectorised};

use super::encoding::decimal::{self, ScalableFloat};

pub struct NarrowPage {
    base: i64,
    offsets: Offsets,
    nulls: Option<NullBuffer>,
    encoding: IntegerEncoding,
    pub(super) data_type: DataType,
}

/// Room in the cache for a narrow page. The thread that first decodes the page fills it.
pub struct NarrowSlot {
    pub(super) page: OnceLock<NarrowPage>,
    pub(super) reserved_bytes: usize,
    /// Whether the page was scanned before, so that it is worth building even for a few rows.
    pub(super) is_hot: bool,
}

/// Some rows of a page.
#[derive(Clone)]
pub enum PageRows<'a> {
    Range(Range<usize>),
    /// Positions that count from a first row.
    Picked(usize, &'a [u32]),
}

enum Offsets {
    U8(Vec<u8>),
    U16(Vec<u16>),
    U32(Vec<u32>),
    U64(Vec<u64>),
}

/// The value that an integer stands for.
enum IntegerEncoding {
    Integer,
    /// A float: the integer divided by this power of ten.
    Scaled(f64),
    FloatBits,
    /// One of these entries of a dictionary.
    Code(ArrayRef),
}

impl NarrowPage {
    /// `values`: a whole page in its compact form.
    pub(super) fn of(values: &ArrayRef) -> Option<Self> {
        let (integers, encoding) = integers_of(values)?;
        Some(Self::new(&integers, encoding, values.nulls().cloned(), values.data_type().clone()))
    }

    /// Floats that are these integers divided by `power`.
    pub(super) fn scaled(integers: &[i64], power: f64, nulls: Option<NullBuffer>, data_type: DataType) -> Self {
        Self::new(integers, IntegerEncoding::Scaled(power), nulls, data_type)
    }

    fn new(integers: &[i64], encoding: IntegerEncoding, nulls: Option<NullBuffer>, data_type: DataType) -> Self {
        let (base, max) = vectorised(
            #[inline(always)]
            || integers.iter().fold((i64::MAX, i64::MIN), |(min, max), value| (min.min(*value), max.max(*value))),
        );
        let offsets = match Self::width_bytes((base, max)) {
            1 => Offsets::U8(map_values(integers, move |value| value.wrapping_sub(base) as u8)),
            2 => Offsets::U16(map_values(integers, move |value| value.wrapping_sub(base) as u16)),
            4 => Offsets::U32(map_values(integers, move |value| value.wrapping_sub(base) as u32)),
            _ => Offsets::U64(map_values(integers, move |value| value.wrapping_sub(base) as u64)),
        };
        Self { base, offsets, nulls, encoding, data_type }
    }

    /// The size of an offset within a range.
    pub(super) fn width_bytes((min, max): (i64, i64)) -> usize {
        (max.abs_diff(min).max(1).ilog2() as usize / 8 + 1).next_power_of_two()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let offsets = match &self.offsets {
            Offsets::U8(offsets) => size_of_val(&offsets[..]),
            Offsets::U16(offsets) => size_of_val(&offsets[..]),
            Offsets::U32(offsets) => size_of_val(&offsets[..]),
            Offsets::U64(offsets) => size_of_val(&offsets[..]),
        };
        let entries = self.entries().map_or(0, Array::get_array_memory_size);
        size_of::<Self>() + offsets + entries + self.nulls.as_ref().map_or(0, |nulls| nulls.buffer().len())
    }

    pub(super) fn entries(&self) -> Option<&ArrayRef> {
        if let IntegerEncoding::Code(entries) = &self.encoding { Some(entries) } else { None }
    }

    /// The rows in their compact form.
    #[must_use]
    pub fn decode(&self, rows: &PageRows<'_>) -> ArrayRef {
        match (&self.encoding, &self.data_type) {
            (IntegerEncoding::Code(entries), _) => {
                let codes = PrimitiveArray::<UInt32Type>::from(self.values(rows, |code| code as u32));
                // SAFETY: these codes came from a dictionary array with the same entries.
                Arc::new(unsafe { DictionaryArray::new_unchecked(codes, Arc::clone(entries)) })
            }
            (_, DataType::Float32) => self.floats::<Float32Type>(rows),
            (_, DataType::Float64) => self.floats::<Float64Type>(rows),
            (_, DataType::Int16) => self.array::<Int16Type>(rows, |value| value as i16),
            (_, DataType::Int32) => self.array::<Int32Type>(rows, |value| value as i32),
            (_, DataType::Date32) => self.array::<Date32Type>(rows, |value| value as i32),
            (_, DataType::Int64) => self.array::<Int64Type>(rows, |value| value),
            _ => self.array::<TimestampMicrosecondType>(rows, |value| value),
        }
    }

    /// The rows whose value lies in a range with both ends; `None` unless the page has integers.
    #[must_use]
    pub fn within(&self, rows: Range<usize>, (low, high): (i64, i64)) -> Option<BooleanBuffer> {
        fn test<N: Copy + Ord + TryFrom<u64>>(offsets: &[N], low: u64, high: u64, max: N) -> BooleanBuffer {
            let Ok(low) = N::try_from(low) else { return BooleanBuffer::new_unset(offsets.len()) };
            let high = N::try_from(high).unwrap_or(max);
            bits_of(offsets, move |offset| (low <= offset) & (offset <= high))
        }

        let IntegerEncoding::Integer = self.encoding else { return None };
        if high < self.base {
            return Some(BooleanBuffer::new_unset(rows.len()));
        }
        let (low, high) = (low.max(self.base).abs_diff(self.base), high.abs_diff(self.base));
        let valid = self.nulls.as_ref().map(|nulls| nulls.inner().slice(rows.start, rows.len()));
        let bits = match &self.offsets {
            Offsets::U8(offsets) => test(&offsets[rows], low, high, u8::MAX),
            Offsets::U16(offsets) => test(&offsets[rows], low, high, u16::MAX),
            Offsets::U32(offsets) => test(&offsets[rows], low, high, u32::MAX),
            Offsets::U64(offsets) => test(&offsets[rows], low, high, u64::MAX),
        };
        Some(valid.map(|valid| &bits & &valid).unwrap_or(bits))
    }

    fn floats<T: ArrowPrimitiveType<Native: ScalableFloat>>(&self, rows: &PageRows<'_>) -> ArrayRef {
        match self.encoding {
            IntegerEncoding::Scaled(1.0) => {
                self.array::<T>(rows, |value| ScalableFloat::from_f64(decimal::to_float(value)))
            }
            IntegerEncoding::Scaled(power) => {
                self.array::<T>(rows, move |value| ScalableFloat::from_f64(decimal::to_float(value) / power))
            }
            _ => self.array::<T>(rows, |value| ScalableFloat::of_bits(value as u64)),
        }
    }

    fn array<T: ArrowPrimitiveType>(&self, rows: &PageRows<'_>, convert: impl Fn(i64) -> T::Native) -> ArrayRef {
        let nulls = self.nulls.as_ref().map(|nulls| match rows {
            PageRows::Range(rows) => nulls.slice(rows.start, rows.len()),
            PageRows::Picked(first, picked) => bits_of(picked, |at| nulls.is_valid(first + at as usize)).into(),
        });
        Arc::new(
            PrimitiveArray::<T>::new(self.values(rows, convert).into(), nulls).with_data_type(self.data_type.clone()),
        )
    }

    fn values<T>(&self, rows: &PageRows<'_>, convert: impl Fn(i64) -> T) -> Vec<T> {
        let base = self.base;
        let value = move |offset: u64| convert(base.wrapping_add(offset as i64));
        match &self.offsets {
            Offsets::U8(offsets) => widen(offsets, rows, value),
            Offsets::U16(offsets) => widen(offsets, rows, value),
            Offsets::U32(offsets) => widen(offsets, rows, value),
            Offsets::U64(offsets) => widen(offsets, rows, value),
        }
    }
}

/// Picking has a loop of its own, so that the conversion runs on several values at once.
fn widen<N: Copy + Into<u64>, T>(offsets: &[N], rows: &PageRows<'_>, convert: impl Fn(u64) -> T) -> Vec<T> {
    let wanted = match rows {
        PageRows::Range(rows) => &offsets[rows.clone()],
        PageRows::Picked(first, picked) => &pick(&offsets[*first..], picked),
    };
    map_values(wanted, move |offset| convert(offset.into()))
}

fn pick<N: Copy>(offsets: &[N], picked: &[u32]) -> Vec<N> {
    picked.iter().map(|at| offsets[*at as usize]).collect()
}

fn integers_of(values: &ArrayRef) -> Option<(ScalarBuffer<i64>, IntegerEncoding)> {
    let integers = match values.data_type() {
        DataType::Float32 => return Some(of_floats(values.as_primitive::<Float32Type>().values())),
        DataType::Float64 => return Some(of_floats(values.as_primitive::<Float64Type>().values())),
        DataType::Int16 => map_values(values.as_primitive::<Int16Type>().values(), i64::from).into(),
        DataType::Int32 => map_values(values.as_primitive::<Int32Type>().values(), i64::from).into(),
        DataType::Date32 => map_values(values.as_primitive::<Date32Type>().values(), i64::from).into(),
        DataType::Int64 => values.as_primitive::<Int64Type>().values().clone(),
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            values.as_primitive::<TimestampMicrosecondType>().values().clone()
        }
        _ => {
            let dictionary = values.as_dictionary_opt::<UInt32Type>()?;
            let codes = map_values(dictionary.keys().values(), i64::from);
            return Some((codes.into(), IntegerEncoding::Code(Arc::clone(dictionary.values()))));
        }
    };
    Some((integers, IntegerEncoding::Integer))
}

fn of_floats<T: ScalableFloat>(values: &[T]) -> (ScalarBuffer<i64>, IntegerEncoding) {
    (map_values(values, |value| value.to_bits() as i64).into(), IntegerEncoding::FloatBits)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int64Array, UInt32Array};
    use arrow::compute::{cast, take};

    use super::*;

    fn check(values: &ArrayRef) -> NarrowPage {
        let page = NarrowPage::of(values).unwrap();
        assert_eq!(page.decode(&PageRows::Range(1..5)).to_data(), values.slice(1, 4).to_data());
        let picked = take(values, &UInt32Array::from(vec![1, 2, 4]), None).unwrap();
        assert_eq!(page.decode(&PageRows::Picked(1, &[0, 1, 3])).to_data(), picked.to_data());
        page
    }

    #[test]
    fn integers_of_each_width_keep_their_values_and_ranges() {
        for span in [1, 255, 256, 65_535, 65_536, u32::MAX.into(), 1 << 32, u64::MAX] {
            for min in [i64::MIN, -1, i64::MAX.wrapping_sub_unsigned(span)] {
                let max = min.saturating_add_unsigned(span);
                let nulls = NullBuffer::from(vec![true, true, false, true, true]);
                let values = Int64Array::new(vec![min, min, max, max - 1, max].into(), Some(nulls));
                let page = check(&(Arc::new(values.clone()) as ArrayRef));
                let ends = [i64::MIN, min.saturating_sub(1), min, max - 1, max, max.saturating_add(1), i64::MAX];
                for (low, high) in ends.into_iter().flat_map(|low| ends.map(|high| (low, high))) {
                    let expected =
                        values.iter().skip(1).map(|value| value.is_some_and(|value| (low..=high).contains(&value)));
                    assert_eq!(page.within(1..5, (low, high)), Some(expected.collect()), "{values:?} {low} {high}");
                }
                for data_type in [DataType::Int16, DataType::Int32, DataType::Date32] {
                    check(&cast(&values, &data_type).unwrap());
                }
            }
        }
    }

    #[test]
    fn floats_keep_their_bits() {
        for last in [7.0, 0.07, 0.007, -0.0, f64::NAN, f64::NEG_INFINITY, 1e300] {
            let values = Float64Array::from(vec![Some(1.0), Some(-3.0), None, Some(0.0), Some(last)]);
            for data_type in [DataType::Float32, DataType::Float64] {
                assert_eq!(check(&cast(&values, &data_type).unwrap()).within(0..5, (0, 9)), None);
            }
        }
    }
}
