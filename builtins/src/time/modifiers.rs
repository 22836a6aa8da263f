//! Converts values to types with a modifier: `timestamp(3)`, `interval day to minute`, `numeric(50,2)`, `name`.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, BinaryArray, StringArray};
use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray, Time64MicrosecondArray, TimestampMicrosecondArray};
use arrow::datatypes::{
    DataType, FieldRef, IntervalMonthDayNanoType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use meridian_types::SqlType;
use meridian_types::arrays::map_elements;
use meridian_types::modifier::TypeModifier;
use meridian_types::modifier::cut_name;
use meridian_types::numeric::{Numeric, round};
use meridian_types::packed::PackedType;
use meridian_types::packed::zoned_time::ZonedTime;
use meridian_types::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;
use meridian_types::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};

use crate::failures::{function_error, no_such_function};
use crate::number::numerics::{NumericColumn, collect, numeric_error};

static ROUND: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let signature = Signature::user_defined(Volatility::Immutable);
    Arc::new(ScalarUDF::from(RoundTime { signature }))
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![Arc::clone(&ROUND)]
}

/// An expression that rounds or cuts a value to a type modifier.
#[must_use]
pub fn round_time(time: Expr, modifier: TypeModifier) -> Expr {
    ROUND.call(vec![time, lit(modifier.typmod())])
}

/// Rounds or cuts the values of an array to a type modifier.
pub fn round_array(times: &ArrayRef, modifier: TypeModifier) -> Result<ArrayRef> {
    let out_of_range = |what: &str| function_error(DATETIME_FIELD_OVERFLOW, format!("{what} out of range"));
    Ok(match times.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let round = |us: i64| modifier.round_timestamp(us).ok_or_else(|| out_of_range("timestamp"));
            let rounded: TimestampMicrosecondArray =
                times.as_primitive::<TimestampMicrosecondType>().try_unary(round)?;
            Arc::new(rounded.with_timezone_opt(zone.clone()))
        }
        DataType::Time64(TimeUnit::Microsecond) => {
            let round = |us: i64| modifier.round_time(us).ok_or_else(|| out_of_range("time"));
            let rounded: Time64MicrosecondArray = times.as_primitive::<Time64MicrosecondType>().try_unary(round)?;
            Arc::new(rounded)
        }
        DataType::Interval(_) => {
            let round = |interval| modifier.round_interval(interval).ok_or_else(|| out_of_range("interval"));
            let rounded: IntervalMonthDayNanoArray =
                times.as_primitive::<IntervalMonthDayNanoType>().try_unary(round)?;
            Arc::new(rounded)
        }
        DataType::Binary => {
            let round = |bytes: &[u8]| {
                let time = ZonedTime::decode(bytes)?;
                Some(ZonedTime { local_us: modifier.round_time(time.local_us)?, ..time }.encode())
            };
            Arc::new(times.as_binary::<i32>().iter().map(|time| time.and_then(round)).collect::<BinaryArray>())
        }
        DataType::LargeBinary if let TypeModifier::Numeric { precision, scale } = modifier => {
            let numbers = NumericColumn::of(times)?;
            let one = |row| limited(&numbers.value(row)?, precision, scale);
            collect((0..times.len()).map(|row| times.is_valid(row).then(|| one(row)).transpose()))?
        }
        DataType::Utf8 => {
            Arc::new(times.as_string::<i32>().iter().map(|text| text.map(cut_name)).collect::<StringArray>())
        }
        DataType::List(_) => Arc::new(map_elements(times.as_list(), |elements| round_array(elements, modifier))?),
        other => return internal_err!("rounding of {other}"),
    })
}

fn limited(number: &Numeric, precision: u16, scale: i16) -> Result<Numeric> {
    let rounded = round(number, scale.into()).map_err(numeric_error)?;
    let fits = match &rounded {
        Numeric::NaN => true,
        Numeric::Finite(finite) => {
            let whole = finite.digits.to_digits().len() as i64 - i64::from(finite.scale);
            finite.digits.is_zero() || whole <= i64::from(precision) - i64::from(scale)
        }
        Numeric::Infinity | Numeric::NegInfinity => false,
    };
    if fits { Ok(rounded) } else { Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")) }
}

/// The type of values with a modifier. Of the types that are held as bytes, only one has modifiers.
fn type_of(data_type: &DataType) -> Option<SqlType> {
    if *data_type == DataType::Binary {
        Some(SqlType::Packed(PackedType::Timetz))
    } else {
        SqlType::of_arrow(data_type)
    }
}

/// `round_time(value, typmod)`
#[derive(Debug, PartialEq, Eq, Hash)]
struct RoundTime {
    signature: Signature,
}

fn modifier_of(data_type: &DataType, typmod: i32) -> Result<TypeModifier> {
    let sql_type = type_of(data_type);
    match sql_type.and_then(|sql_type| TypeModifier::of_typmod(&sql_type, typmod)) {
        Some(modifier) => Ok(modifier),
        None => {
            Err(function_error(INVALID_PARAMETER_VALUE, format!("type modifier {typmod} of {data_type} is unknown")))
        }
    }
}

impl ScalarUDFImpl for RoundTime {
    fn name(&self) -> &'static str {
        "round_time"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types {
            [_, DataType::Int32] => Ok(types.to_vec()),
            _ => Err(no_such_function(self.name(), types)),
        }
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [time, _] => Ok(time.clone()),
            _ => internal_err!("{} takes two arguments", self.name()),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let [time, _] = args.arg_fields else { return internal_err!("{} takes two arguments", self.name()) };
        let Some(sql_type) = type_of(time.data_type()) else {
            return internal_err!("{} of {}", self.name(), time.data_type());
        };
        let field = sql_type.field(self.name(), true);
        Ok(Arc::new(match args.scalar_arguments {
            [_, Some(ScalarValue::Int32(Some(typmod)))] => modifier_of(time.data_type(), *typmod)?.mark(field),
            _ => field,
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [time, ColumnarValue::Scalar(ScalarValue::Int32(Some(typmod)))] = args.args.as_slice() else {
            return internal_err!("{} without a modifier", self.name());
        };
        let whole = matches!(time, ColumnarValue::Scalar(_));
        let times = time.to_array(if whole { 1 } else { args.number_rows })?;
        let rounded = round_array(&times, modifier_of(times.data_type(), *typmod)?)?;
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&rounded, 0)?));
        }
        Ok(ColumnarValue::Array(rounded))
    }
}

#[cfg(test)]
mod tests {
    use datafusion::common::DFSchema;
    use datafusion::logical_expr::ExprSchemable;

    use super::*;

    #[test]
    fn a_rounded_time_keeps_its_type_and_modifier() {
        let time = lit(ScalarValue::TimestampMicrosecond(Some(1_500), None));
        let rounded = round_time(time, TypeModifier::Digits(3));
        let (_, field) = rounded.to_field(&DFSchema::empty()).unwrap();
        assert_eq!(TypeModifier::of_field(&field), Some(TypeModifier::Digits(3)));
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![Some(1_501), None, Some(i64::MAX)]));
        let rounded = round_array(&times, TypeModifier::Digits(3)).unwrap();
        let expected = [Some(2_000), None, Some(i64::MAX)];
        assert!(rounded.as_primitive::<TimestampMicrosecondType>().iter().eq(expected));
    }
}
