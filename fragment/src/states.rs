//! Converts counts and sums that were computed elsewhere into the states of aggregate functions.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Int64Type, i256};
use arrow::util::display::FormatOptions;
use datafusion::common::{DataFusionError, Result, internal_err};
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

pub(crate) fn state_column(array: ArrayRef, state: &DataType) -> Result<ArrayRef> {
    Ok(match (array.data_type(), state) {
        (held, wanted) if held == wanted => array,
        (DataType::Decimal256(_, held), wanted) if wanted.is_decimal() => narrowed(&array, *held, wanted)?,
        (DataType::Decimal128(_, held), wanted @ DataType::Decimal128(_, scale)) if scale >= held => {
            scaled(&array, scale - held, wanted)?
        }
        (DataType::Decimal128(_, 0), DataType::Int64) => to_bigints(&array)?,
        (_, wanted) => cast_with_options(&array, wanted, &STRICT)?,
    })
}

/// A value that does not fit the target type is an error, not NULL.
const STRICT: CastOptions<'_> = CastOptions { safe: false, format_options: FormatOptions::new() };

/// Arrow's cast would divide each sum by 1, with a call. It is left only its error.
fn to_bigints(sums: &ArrayRef) -> Result<ArrayRef> {
    match sums.as_primitive::<Decimal128Type>().try_unary::<_, Int64Type, _>(i64::try_from) {
        Ok(sums) => Ok(Arc::new(sums)),
        Err(_) => Ok(cast_with_options(sums, &DataType::Int64, &STRICT)?),
    }
}

/// Sums in the form in which an average of numerics keeps them, with `more` further digits behind the point. They may
/// have more digits than their type declares.
fn scaled(sums: &ArrayRef, more: i8, data_type: &DataType) -> Result<ArrayRef> {
    let factor = 10_i128.checked_pow(more.unsigned_abs().into());
    let scaled = |sum: i128| match factor.and_then(|factor| sum.checked_mul(factor)) {
        Some(scaled) => Ok(scaled),
        None => Err(overflow()),
    };
    let sums = sums.as_primitive::<Decimal128Type>().try_unary::<_, Decimal128Type, DataFusionError>(scaled)?;
    Ok(Arc::new(sums.with_data_type(data_type.clone())))
}

/// Converts sums of numerics to the states of sums and averages. `held`: the scale of the sums.
fn narrowed(sums: &ArrayRef, held: i8, wanted: &DataType) -> Result<ArrayRef> {
    let (DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale)) = wanted else {
        return internal_err!("sums of numerics as {wanted}");
    };
    let more = u32::try_from(scale - held).map_err(|_| overflow())?;
    let factor = i256::from_i128(10).checked_pow(more);
    let sums = sums.as_primitive::<Decimal256Type>();
    let wide = |sum: i256| factor.and_then(|factor| sum.checked_mul(factor)).ok_or_else(overflow);
    Ok(match wanted {
        DataType::Decimal256(..) => {
            let sums = sums.try_unary::<_, Decimal256Type, DataFusionError>(wide)?;
            Arc::new(sums.with_data_type(wanted.clone()))
        }
        _ => {
            let narrow = |sum: i256| wide(sum)?.to_i128().ok_or_else(overflow);
            let sums = sums.try_unary::<_, Decimal128Type, DataFusionError>(narrow)?;
            Arc::new(sums.with_data_type(wanted.clone()))
        }
    })
}

fn overflow() -> DataFusionError {
    function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")
}
