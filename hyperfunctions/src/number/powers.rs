//! Exact powers of numerics with a whole exponent, with the scale of PostgreSQL 15.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use meridian_proto::numeric::{Fault, Numeric, round};
use meridian_proto::sqlstate::INVALID_ARGUMENT_FOR_POWER_FUNCTION;

use crate::failures::refusal;
use crate::number::numerics::{Numbers, collect, refused};

/// Fewest and most digits behind the point of a power.
const SCALE_MIN: u32 = 16;
const SCALE_MAX: u32 = 1000;

pub(crate) fn whole_powers(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let bases = Numbers::of(&columns[0])?;
    collect(columns[1].as_primitive::<Int64Type>().iter().enumerate().map(|(row, exponent)| {
        let Some(exponent) = exponent.filter(|_| columns[0].is_valid(row)) else { return Ok(None) };
        let base = bases.value(row)?;
        if exponent < 0 && base != Numeric::NaN && base.sign() == 0 {
            return Err(refusal(INVALID_ARGUMENT_FOR_POWER_FUNCTION, "zero raised to a negative power is undefined"));
        }
        power(&base, exponent).map(Some).map_err(refused)
    }))
}

fn power(base: &Numeric, exponent: i64) -> Result<Numeric, Fault> {
    let scale = match base {
        Numeric::Finite(base) => i64::from(base.scale.clamp(SCALE_MIN, SCALE_MAX)),
        _ => 0,
    };
    let exact = match by_squaring(base, exponent.unsigned_abs()) {
        product if exponent >= 0 => product?,
        Err(_) => Numeric::of_integer(0),
        // The zeros of the dividend give the quotient more digits than the result keeps.
        Ok(product) => round(&Numeric::of_integer(1), 2 * scale)?.divided_by(&product).map_err(|_| Fault::Overflow)?,
    };
    round(&exact, scale)
}

fn by_squaring(base: &Numeric, exponent: u64) -> Result<Numeric, Fault> {
    if exponent == 0 {
        return Ok(Numeric::of_integer(1));
    }
    let root = by_squaring(base, exponent / 2)?;
    let square = root.times(&root)?;
    if exponent % 2 == 1 { square.times(base) } else { Ok(square) }
}
