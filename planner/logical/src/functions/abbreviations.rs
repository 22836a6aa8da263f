//! AT TIME ZONE with an abbreviation whose offset has changed over time, such as `MSK`.

use std::sync::Arc;

use arrow::array::{AsArray, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::failures::function_error;
use meridian_pgtypes::DynamicAbbreviation;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::zone::ZoneRules;

pub(super) fn at_abbreviation() -> ScalarUDF {
    ScalarUDF::from(AtAbbreviation(Signature::any(2, Volatility::Immutable)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AtAbbreviation(Signature);

impl ScalarUDFImpl for AtAbbreviation {
    fn name(&self) -> &'static str {
        "at_abbreviation"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(if is_local(&types[1]) { SqlType::Timestamptz } else { SqlType::Timestamp }.arrow())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (names, times) = (args.args[0].to_array(args.number_rows)?, args.args[1].to_array(args.number_rows)?);
        let one = |(name, us): (&str, i64)| {
            let unknown = || function_error(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"));
            let (zone, second) = (DynamicAbbreviation::find(name).ok_or_else(unknown)?, us.div_euclid(1_000_000));
            let converted = match is_local(times.data_type()) {
                true => ZoneRules::Fixed(zone.offset_s_at_local(second)).to_utc(us),
                false => ZoneRules::Fixed(zone.offset_s_at(second)).to_local(us),
            };
            converted.ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))
        };
        let rows = names.as_string::<i32>().iter().zip(times.as_primitive::<TimestampMicrosecondType>());
        let all: Result<TimestampMicrosecondArray> = rows.map(|(name, us)| name.zip(us).map(one).transpose()).collect();
        Ok(ColumnarValue::Array(Arc::new(all?.with_data_type(args.return_type().clone()))))
    }
}

fn is_local(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, None))
}
