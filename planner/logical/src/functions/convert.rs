//! Casts from and to text by PostgreSQL's rules. Casts of constants are evaluated while planning.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef};
use bytes::BytesMut;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_pgtypes::{ColumnBuilder, FormatSettings, ValueEncoder};
use meridian_planner_base::errors::external;
use meridian_planner_base::typed_values::{needs_type, without_type};
use meridian_planner_binder::types::ExprType;
use meridian_proto::SqlType;
use meridian_proto::arrays::has_shapes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Direction {
    FromText,
    ToText,
}

#[derive(Debug)]
pub struct TextConversion {
    direction: Direction,
    sql_type: SqlType,
    format: Arc<FormatSettings>,
    signature: Signature,
}

impl PartialEq for TextConversion {
    fn eq(&self, other: &Self) -> bool {
        self.direction == other.direction && self.sql_type == other.sql_type && self.format == other.format
    }
}

impl Eq for TextConversion {}

impl Hash for TextConversion {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.direction, &self.sql_type).hash(state);
    }
}

fn function(direction: Direction, sql_type: SqlType, format: &Arc<FormatSettings>, argument: Expr) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    let convert = TextConversion { direction, sql_type, format: Arc::clone(format), signature };
    ScalarUDF::from(convert).call(vec![argument])
}

/// `text::type`
pub fn from_text(argument: Expr, sql_type: SqlType, format: &Arc<FormatSettings>) -> Expr {
    function(Direction::FromText, sql_type, format, argument)
}

/// `value::text` for a value of `sql_type`.
pub fn to_text(argument: Expr, sql_type: SqlType, format: &Arc<FormatSettings>) -> Expr {
    function(Direction::ToText, sql_type, format, argument)
}

/// Whether a function reads strings as times.
pub fn reads_times(function: &ScalarUDF) -> bool {
    function.inner().downcast_ref::<TextConversion>().is_some_and(|convert| !convert.is_lasting())
}

/// Reads the text of a constant as a value of `sql_type`.
pub fn constant(text: &str, sql_type: &SqlType, format: &FormatSettings) -> Result<ScalarValue> {
    let array = meridian_pgtypes::from_text(sql_type, text.as_bytes(), format).map_err(external)?;
    ScalarValue::try_from_array(&array, 0)
}

/// Casts a value. Strings, numerics and types that Arrow cannot tell apart are cast through text, all others by Arrow.
pub fn cast_value(value: &ScalarValue, wanted: &SqlType, format: &FormatSettings) -> Result<ScalarValue> {
    let (value, given) = match without_type(value) {
        Some((value, given)) if given == *wanted => return Ok(value),
        Some((value, given)) => (value, Some(given)),
        None => (value.clone(), SqlType::of_arrow(&value.data_type())),
    };
    let needs_text = |sql_type: &SqlType| {
        matches!(sql_type, SqlType::Numeric(_)) || needs_type(sql_type) || sql_type.record().is_some()
    };
    let is_read = |sql_type: &SqlType| *sql_type.innermost() == SqlType::Text && *wanted != SqlType::Bytea;
    let has_shape = matches!(&value, ScalarValue::List(list) if has_shapes(list.as_ref()));
    let Some(given) = given.filter(|given| needs_text(given) || needs_text(wanted) || is_read(given) || has_shape)
    else {
        return value.cast_to(&wanted.arrow());
    };
    match meridian_pgtypes::to_text(&given, &value.to_array()?, 0, format) {
        Some(text) => constant(&text, wanted, format),
        None => ScalarValue::try_from(&wanted.arrow()),
    }
}

impl Properties for TextConversion {
    fn is_total(&self) -> bool {
        self.direction == Direction::ToText
    }

    fn is_lasting(&self) -> bool {
        self.direction != Direction::FromText || !is_time(&self.sql_type)
    }
}

impl ScalarUDFImpl for TextConversion {
    fn name(&self) -> &str {
        match self.direction {
            Direction::FromText => "from_text",
            Direction::ToText => "to_text",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result_type().arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.result_type().field(self.name(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [argument] = args.args.as_slice() else { return internal_err!("{} of one argument", self.name()) };
        let whole = matches!(argument, ColumnarValue::Scalar(_));
        let values = argument.to_array(if whole { 1 } else { args.number_rows })?;
        let result = match self.direction {
            Direction::FromText => self.read(&values)?,
            Direction::ToText => self.write(&values),
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl TextConversion {
    fn result_type(&self) -> SqlType {
        match self.direction {
            Direction::FromText => self.sql_type.clone(),
            Direction::ToText => SqlType::Text,
        }
    }

    fn read(&self, texts: &ArrayRef) -> Result<ArrayRef> {
        let texts = cast(texts, &DataType::Utf8)?;
        let mut builder = ColumnBuilder::new(&self.sql_type, texts.len());
        for text in texts.as_string::<i32>() {
            match text {
                Some(text) => builder.push_text(text.as_bytes(), &self.format).map_err(external)?,
                None => builder.push_null(),
            }
        }
        Ok(builder.finish())
    }

    fn write(&self, values: &ArrayRef) -> ArrayRef {
        let encoder = ValueEncoder::new(&self.sql_type, values, &self.format);
        let mut builder = StringBuilder::with_capacity(values.len(), values.len() * 8);
        let mut text = BytesMut::new();
        for row in 0..values.len() {
            if values.is_null(row) {
                builder.append_null();
                continue;
            }
            text.clear();
            encoder.text(row, &mut text);
            builder.append_value(String::from_utf8_lossy(&text));
        }
        Arc::new(builder.finish())
    }
}

/// Strings such as `now` and `today` mean another value of these types in each statement.
fn is_time(sql_type: &SqlType) -> bool {
    match sql_type {
        SqlType::Timestamptz | SqlType::Timestamp | SqlType::Date | SqlType::Time => true,
        SqlType::Array(element) => is_time(element),
        other => ExprType::of_sql(other).0.has_times(),
    }
}
