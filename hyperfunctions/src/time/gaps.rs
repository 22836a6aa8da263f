//! `time_bucket_gapfill`, `locf` and `interpolate`. A gateway recognizes their calls in a plan and fills the gaps
//! itself. Calls of `time_bucket_gapfill` that are left become calls of `time_bucket`. Where no gaps are filled, the
//! other two return their value.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::{DataFusionError, Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_builtins::form::is_text;
use meridian_builtins::number::numerics::UNLIMITED;

use crate::time::time_bucket;

pub const GAPFILL: &str = "time_bucket_gapfill";
pub const LOCF: &str = "locf";
pub const INTERPOLATE: &str = "interpolate";

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    // Not immutable, so that plans with gaps are not cached.
    let signature = || Signature::user_defined(Volatility::Stable);
    [GAPFILL, LOCF, INTERPOLATE]
        .map(|name| Arc::new(ScalarUDF::from(GapFillMarker { name, signature: signature() })))
        .into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct GapFillMarker {
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for GapFillMarker {
    fn name(&self) -> &'static str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types.get(usize::from(self.name == GAPFILL)) {
            Some(value) => Ok(value.clone()),
            None => plan_err!("function {}() does not exist", self.name),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types: Vec<_> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let field = Field::new(self.name, self.return_type(&types)?, true);
        let metadata = args.arg_fields[usize::from(self.name == GAPFILL)].metadata().clone();
        Ok(Arc::new(field.with_metadata(metadata)))
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let coerced = match self.name {
            GAPFILL => of_buckets(types),
            LOCF => of_last_value(types),
            _ => of_line(types),
        };
        coerced.ok_or_else(|| {
            let types: Vec<_> = types.iter().map(ToString::to_string).collect();
            DataFusionError::Plan(format!("function {}({}) does not exist", self.name, types.join(", ")))
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match args.args.into_iter().next() {
            Some(value) if self.name != GAPFILL => Ok(value),
            _ => internal_err!("{} was not planned", self.name),
        }
    }
}

/// Types for `(width, time)`, followed by a time zone, by start and finish, or by all three.
fn of_buckets(types: &[DataType]) -> Option<Vec<DataType>> {
    let (width, time, rest) = match types {
        [width, time, rest @ ..] if rest.len() <= 3 => (width, time, rest),
        _ => return None,
    };
    // A bare NULL has no type.
    if width.is_integer() || (width.is_null() && time.is_integer()) {
        let known: Vec<&DataType> = types.iter().filter(|given| !given.is_null()).collect();
        let widest = [DataType::Int64, DataType::Int32].into_iter().find(|wide| known.contains(&wide));
        let all_integers = known.iter().all(|given| given.is_integer()) && rest.len() <= 2;
        return all_integers.then(|| vec![widest.unwrap_or(DataType::Int16); types.len()]);
    }
    let zoned = DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from("UTC")));
    let time = if time.is_null() { zoned } else { time.clone() };
    let mut coerced = time_bucket::coerce(&[width.clone(), time])?;
    let time = coerced[1].clone();
    let is_zoned = matches!(time, DataType::Timestamp(_, Some(_)));
    let has_zone = rest.len() == 3 || matches!(rest, [zone] if is_text(zone) && !zone.is_null() && is_zoned);
    let (zone, bounds) = rest.split_at(usize::from(has_zone));
    let fits = |bound: &DataType| is_text(bound) || matches!(bound, DataType::Timestamp(..) | DataType::Date32);
    if !zone.iter().all(|zone| is_text(zone) && is_zoned) || !bounds.iter().all(fits) {
        return None;
    }
    coerced.extend(zone.iter().map(|_| DataType::Utf8));
    coerced.extend(bounds.iter().map(|_| time.clone()));
    Some(coerced)
}

/// Types for `(value, previous value, whether NULL is missing)`.
fn of_last_value(types: &[DataType]) -> Option<Vec<DataType>> {
    let (value, rest) = match types {
        [value, rest @ ..] if rest.len() <= 2 => (value, rest),
        _ => return None,
    };
    let is_exact = |given: &DataType| given.is_decimal() || *given == UNLIMITED;
    let fits = |previous: &DataType| {
        previous == value || is_text(previous) || value.is_null() || (is_exact(previous) && is_exact(value))
    };
    let is_flag = |flag: &DataType| flag.is_null() || *flag == DataType::Boolean;
    let is_known = rest.first().is_none_or(fits) && rest.get(1).is_none_or(is_flag);
    is_known.then(|| [value, value, &DataType::Boolean].into_iter().take(types.len()).cloned().collect())
}

/// Types for `(value, record before, record after)`.
fn of_line(types: &[DataType]) -> Option<Vec<DataType>> {
    let (value, records) = match types {
        [value, records @ ..] if records.len() <= 2 => (value, records),
        _ => return None,
    };
    let value = match value {
        DataType::Int16 | DataType::Int32 | DataType::Int64 | DataType::Float32 | DataType::Float64 => value.clone(),
        DataType::Null => DataType::Float64,
        exact if exact.is_decimal() || *exact == UNLIMITED => DataType::Float64,
        _ => return None,
    };
    let is_record = |record: &DataType| record.is_null() || matches!(record, DataType::Struct(_));
    records.iter().all(is_record).then(|| std::iter::once(value).chain(records.iter().cloned()).collect())
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::IntervalUnit;

    use super::*;

    const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

    fn zoned() -> DataType {
        DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from("UTC")))
    }

    #[test]
    fn a_text_after_a_timestamptz_is_a_time_zone() {
        use DataType::{Date32, Int16, Int32, Int64, Null, Utf8};
        let check = |given: &[DataType], expected: &[DataType]| assert_eq!(of_buckets(given).unwrap(), expected);
        check(&[Utf8, zoned(), Utf8], &[INTERVAL, zoned(), Utf8]);
        check(&[Utf8, Date32, Utf8], &[INTERVAL, Date32, Date32]);
        check(&[Utf8, zoned(), Null, zoned()], &[INTERVAL, zoned(), zoned(), zoned()]);
        check(&[INTERVAL, zoned(), Utf8, Utf8, Null], &[INTERVAL, zoned(), Utf8, zoned(), zoned()]);
        check(&[Int16, Int16], &[Int16, Int16]);
        check(&[Int32, Int64, Null, Int32], &[Int64, Int64, Int64, Int64]);
        check(&[Null, Int32], &[Int32, Int32]);
        assert!(of_buckets(&[INTERVAL, Date32, Utf8, Date32, Date32]).is_none(), "dates have no time zone");
        assert!(of_buckets(&[Int32, Date32]).is_none());
    }

    #[test]
    fn values_that_cannot_be_filled_are_rejected() {
        use DataType::{Boolean, Float64, Int32, Null, Utf8};
        assert_eq!(of_last_value(&[Int32, Null, Boolean]).unwrap(), [Int32, Int32, Boolean]);
        assert!(of_last_value(&[Float64, Int32]).is_none());
        assert!(of_last_value(&[Int32, Null, Int32]).is_none());
        assert_eq!(of_line(&[DataType::Decimal128(10, 2)]).unwrap(), [Float64]);
        assert!(of_line(&[Utf8]).is_none());
        assert!(of_line(&[Int32, Int32]).is_none());
    }
}
