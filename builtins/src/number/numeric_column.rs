//! Reads the exact numbers of a column, whichever of Arrow's types holds them.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Int16Type, Int32Type, Int64Type, i256};
use datafusion::common::{Result, internal_err};
use meridian_types::numeric::{BigNatural, Decimal, Numeric, ShortNumeric, decode};
use meridian_types::types::NUMERIC_UNLIMITED;

/// A column of exact numbers.
pub(crate) enum NumericColumn<'a> {
    SmallInts(&'a [i16]),
    Integers(&'a [i32]),
    BigInts(&'a [i64]),
    Decimals(&'a [i128], i8),
    /// A `numeric` column of release 0.1.0, which does not store how many trailing zeros were written.
    OlderDecimals(&'a [i128]),
    WideDecimals(&'a [i256], i8),
    Unlimited {
        offsets: &'a [i64],
        bytes: &'a [u8],
    },
}

impl<'a> NumericColumn<'a> {
    pub(crate) fn of(column: &'a ArrayRef) -> Result<Self> {
        Ok(match *column.data_type() {
            DataType::Int16 => Self::SmallInts(column.as_primitive::<Int16Type>().values()),
            DataType::Int32 => Self::Integers(column.as_primitive::<Int32Type>().values()),
            DataType::Int64 => Self::BigInts(column.as_primitive::<Int64Type>().values()),
            DataType::Decimal128(precision, scale) if (precision, scale) == NUMERIC_UNLIMITED => {
                Self::OlderDecimals(column.as_primitive::<Decimal128Type>().values())
            }
            DataType::Decimal128(_, scale) => Self::Decimals(column.as_primitive::<Decimal128Type>().values(), scale),
            DataType::Decimal256(_, scale) => {
                Self::WideDecimals(column.as_primitive::<Decimal256Type>().values(), scale)
            }
            DataType::LargeBinary => {
                let strings = column.as_binary::<i64>();
                Self::Unlimited { offsets: strings.value_offsets(), bytes: strings.value_data() }
            }
            ref other => return internal_err!("expected a numeric, got {other}"),
        })
    }

    /// The number in a row, if it is short. The row must not be NULL.
    #[inline(always)]
    pub(crate) fn short(&self, row: usize) -> Option<ShortNumeric> {
        match *self {
            Self::SmallInts(values) => Some(ShortNumeric::of_integer(values[row].into())),
            Self::Integers(values) => Some(ShortNumeric::of_integer(values[row].into())),
            Self::BigInts(values) => Some(ShortNumeric::of_integer(values[row])),
            Self::Decimals(values, scale) => ShortNumeric::new(values[row], scale.try_into().ok()?),
            Self::OlderDecimals(values) => {
                let (digits, scale) = trim_older(values[row]);
                ShortNumeric::new(digits, scale.try_into().ok()?)
            }
            Self::WideDecimals(values, scale) => ShortNumeric::new(values[row].to_i128()?, scale.try_into().ok()?),
            Self::Unlimited { offsets, bytes } => {
                ShortNumeric::decode_within(bytes, offsets[row] as usize..offsets[row + 1] as usize)
            }
        }
    }

    /// The number in a row, which must not be NULL.
    pub(crate) fn value(&self, row: usize) -> Result<Numeric> {
        Ok(match *self {
            Self::SmallInts(values) => Numeric::of_integer(values[row].into()),
            Self::Integers(values) => Numeric::of_integer(values[row].into()),
            Self::BigInts(values) => Numeric::of_integer(values[row].into()),
            Self::Decimals(values, scale) => Numeric::of_decimal(values[row], scale),
            Self::OlderDecimals(values) => {
                let (digits, scale) = trim_older(values[row]);
                Numeric::of_decimal(digits, scale)
            }
            Self::WideDecimals(values, scale) => of_wide_decimal(values[row], scale),
            Self::Unlimited { offsets, bytes } => {
                match decode(&bytes[offsets[row] as usize..offsets[row + 1] as usize]) {
                    Some(value) => value,
                    None => return internal_err!("malformed numeric value"),
                }
            }
        })
    }
}

/// The digits and the scale without trailing zeros.
fn trim_older(mut digits: i128) -> (i128, i8) {
    let mut scale = NUMERIC_UNLIMITED.1;
    while scale > 0 && digits % 10 == 0 {
        digits /= 10;
        scale -= 1;
    }
    (digits, scale)
}

pub(crate) fn of_wide_decimal(value: i256, scale: i8) -> Numeric {
    if let Some(narrow) = value.to_i128() {
        return Numeric::of_decimal(narrow, scale);
    }

    let text = value.to_string();
    let (is_negative, digits) = text.strip_prefix('-').map_or((false, &*text), |digits| (true, digits));
    let digits: Vec<u8> = digits.bytes().map(|byte| byte.wrapping_sub(b'0')).collect();
    Numeric::Finite(Decimal::new(is_negative, BigNatural::of_digits(&digits), u32::try_from(scale).unwrap_or(0)))
}
