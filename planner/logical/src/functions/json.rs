//! Converts any value to a jsonb or a json. Numbers, booleans and arrays become their JSON counterparts. Times are
//! written as in XML Schema. All other values become strings of their usual text.

use std::hash::{Hash, Hasher};
use std::iter::repeat_n;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, StringBuilder};
use arrow::datatypes::{DataType, FieldRef};
use bytes::BytesMut;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_pgtypes::{DateStyle, FormatSettings, ValueEncoder, from_text, write_json_string};
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;
use meridian_proto::arrays::ArrayLayout;

/// A value of `sql_type` as a `result`, which is jsonb or json.
pub(crate) fn to_json(value: Expr, sql_type: SqlType, result: SqlType, format: &Arc<FormatSettings>) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    let format = Arc::new(FormatSettings { date_style: DateStyle::default(), ..FormatSettings::clone(format) });
    ScalarUDF::from(ToJson { sql_type, result, format, signature }).call(vec![value])
}

#[derive(Debug)]
pub(crate) struct ToJson {
    sql_type: SqlType,
    result: SqlType,
    format: Arc<FormatSettings>,
    signature: Signature,
}

impl PartialEq for ToJson {
    fn eq(&self, other: &Self) -> bool {
        self.sql_type == other.sql_type && self.result == other.result && self.format == other.format
    }
}

impl Eq for ToJson {}

impl Hash for ToJson {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sql_type.hash(state);
    }
}

impl Properties for ToJson {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for ToJson {
    fn name(&self) -> &'static str {
        "to_json"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.result.field(self.name(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [argument] = args.args.as_slice() else { return internal_err!("to_json takes one value") };
        let whole = matches!(argument, ColumnarValue::Scalar(_));
        let array = argument.to_array(if whole { 1 } else { args.number_rows })?;
        let values = Values::new(&self.sql_type, &array, &self.format);
        let mut builder = StringBuilder::new();
        let mut text = String::new();
        let mut scratch = BytesMut::new();
        for row in 0..array.len() {
            if array.is_null(row) {
                builder.append_null();
                continue;
            }

            text.clear();
            values.write(row, &mut scratch, &mut text);
            if self.needs_reading(&text) {
                let read = from_text(&self.result, text.as_bytes(), &self.format).map_err(external)?;
                builder.append_value(read.as_string::<i32>().value(0));
            } else {
                builder.append_value(&text);
            }
        }

        let result: ArrayRef = Arc::new(builder.finish());
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl ToJson {
    /// Whether a written value may lack the normal form of a jsonb.
    fn needs_reading(&self, text: &str) -> bool {
        match self.sql_type.innermost() {
            SqlType::Float4 | SqlType::Float8 => {
                text.contains('e') || text.split(['[', ']', ' ', ',']).any(|number| number == "-0")
            }
            SqlType::Json => true,
            _ => false,
        }
    }
}

/// An array whose values are written as JSON.
enum Values {
    /// Finite numbers, and JSON.
    Plain(ValueEncoder),
    Booleans(ValueEncoder),
    Strings(ValueEncoder),
    Times(ValueEncoder),
    Lists(ListArray, Box<Values>),
}

impl Values {
    fn new(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> Self {
        use SqlType::{Array, Bool, Float4, Float8, Int2, Int4, Int8, Jsonb, Numeric, Timestamp, Timestamptz};
        if let (Array(element), Some(lists)) = (sql_type, array.as_list_opt::<i32>()) {
            return Self::Lists(lists.clone(), Box::new(Self::new(element, lists.values(), format)));
        }
        let encoder = ValueEncoder::new(sql_type, array, format);
        match sql_type {
            Int2 | Int4 | Int8 | Float4 | Float8 | Numeric(_) | Jsonb | SqlType::Json => Self::Plain(encoder),
            Bool => Self::Booleans(encoder),
            Timestamp | Timestamptz => Self::Times(encoder),
            _ => Self::Strings(encoder),
        }
    }

    fn write(&self, row: usize, scratch: &mut BytesMut, out: &mut String) {
        let (Self::Plain(encoder) | Self::Booleans(encoder) | Self::Strings(encoder) | Self::Times(encoder)) = self
        else {
            return self.write_list(row, scratch, out);
        };
        if encoder.is_null(row) {
            return out.push_str("null");
        }
        scratch.clear();
        encoder.text(row, scratch);
        let text = String::from_utf8_lossy(scratch);
        match self {
            Self::Booleans(_) => out.push_str(if text == "t" { "true" } else { "false" }),
            Self::Plain(_) if !matches!(&*text, "NaN" | "Infinity" | "-Infinity") => out.push_str(&text),
            Self::Times(_) => write_time(&text, out),
            _ => write_json_string(&text, out),
        }
    }

    fn write_list(&self, row: usize, scratch: &mut BytesMut, out: &mut String) {
        let Self::Lists(lists, values) = self else { return };
        if lists.is_null(row) {
            return out.push_str("null");
        }

        let ArrayLayout { shape, elements } = ArrayLayout::of_row(lists, row);
        out.extend(repeat_n('[', shape.depth()));
        for (position, element) in elements.enumerate() {
            if position > 0 {
                let brackets = shape.brackets_before(position);
                out.extend(repeat_n(']', brackets));
                out.push_str(", ");
                out.extend(repeat_n('[', brackets));
            }
            values.write(element, scratch, out);
        }
        out.extend(repeat_n(']', shape.depth()));
    }
}

/// Writes a time as a string of XML Schema: `2024-01-02 03:04:05+01` becomes `2024-01-02T03:04:05+01:00`.
fn write_time(text: &str, out: &mut String) {
    let (time, era) = match text.strip_suffix(" BC") {
        Some(time) => (time, " BC"),
        None => (text, ""),
    };
    let Some((date, clock)) = time.split_once(' ') else { return write_json_string(text, out) };

    let has_hours_only = clock.rfind(['+', '-']).is_some_and(|sign| clock.len() - sign == 3);
    out.extend(["\"", date, "T", clock, if has_hours_only { ":00" } else { "" }, era, "\""]);
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, StringArray};
    use arrow::datatypes::Int32Type;

    use super::*;

    fn written(sql_type: &SqlType, array: ArrayRef) -> Vec<String> {
        let values = Values::new(sql_type, &array, &FormatSettings::default());
        let one = |row| {
            let mut text = String::new();
            values.write(row, &mut BytesMut::new(), &mut text);
            text
        };
        (0..array.len()).map(one).collect()
    }

    #[test]
    fn values_are_written_as_json() {
        let floats = Float64Array::from(vec![Some(1.5), Some(f64::NAN), None]);
        assert_eq!(written(&SqlType::Float8, Arc::new(floats)), ["1.5", "\"NaN\"", "null"]);
        let lists = ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(1), None])]);
        assert_eq!(written(&SqlType::Array(Box::new(SqlType::Int4)), Arc::new(lists)), ["[1, null]"]);
        assert_eq!(written(&SqlType::Text, Arc::new(StringArray::from(vec!["a\"b"]))), ["\"a\\\"b\""]);
    }

    #[test]
    fn times_use_the_xsd_format() {
        let xml_time = |text| {
            let mut written = String::new();
            write_time(text, &mut written);
            written.trim_matches('"').to_owned()
        };
        assert_eq!(xml_time("2024-01-02 03:04:05.6+01"), "2024-01-02T03:04:05.6+01:00");
        assert_eq!(xml_time("2024-01-02 03:04:05-05:30"), "2024-01-02T03:04:05-05:30");
        assert_eq!(xml_time("0044-03-15 00:00:00 BC"), "0044-03-15T00:00:00 BC");
        assert_eq!(xml_time("infinity"), "infinity");
    }
}
