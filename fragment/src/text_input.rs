//! The casts of a text to a number or a boolean, which no setting of a session changes. With them on the shards,
//! `avg((payload ->> 'temperature')::float8)` sends no document to the gateway.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::failures::function_error;
use meridian_pgtypes::{ColumnBuilder, FormatSettings};
use meridian_proto::SqlType;

/// The errors of these types have neither a detail nor a hint, which would not reach the gateway.
pub(crate) static TEXT_INPUTS: LazyLock<[Arc<ScalarUDF>; 7]> = LazyLock::new(|| {
    let types = [
        ("boolean_of_text", SqlType::Bool),
        ("smallint_of_text", SqlType::Int2),
        ("integer_of_text", SqlType::Int4),
        ("bigint_of_text", SqlType::Int8),
        ("real_of_text", SqlType::Float4),
        ("double_of_text", SqlType::Float8),
        ("numeric_of_text", SqlType::Numeric(None)),
    ];
    types.map(|(name, sql_type)| {
        let signature = Signature::any(1, Volatility::Immutable);
        Arc::new(ScalarUDF::from(TextInput { name, sql_type, signature }))
    })
});

static DEFAULT_FORMAT: LazyLock<FormatSettings> = LazyLock::new(FormatSettings::default);

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct TextInput {
    name: &'static str,
    sql_type: SqlType,
    signature: Signature,
}

impl TextInput {
    /// The function that reads this type, if shards have one.
    #[must_use]
    pub fn find(sql_type: &SqlType) -> Option<&'static Arc<ScalarUDF>> {
        let reads_it = |input: &Self| input.sql_type == *sql_type;
        TEXT_INPUTS.iter().find(|function| function.inner().downcast_ref::<Self>().is_some_and(reads_it))
    }
}

impl ScalarUDFImpl for TextInput {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.sql_type.arrow())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [argument] = args.args.as_slice() else { return internal_err!("{} takes one text", self.name) };
        let texts = cast(&argument.to_array(1)?, &DataType::Utf8)?;

        let format = &*DEFAULT_FORMAT;
        let mut builder = ColumnBuilder::new(&self.sql_type, texts.len());
        for text in texts.as_string::<i32>() {
            let Some(text) = text else {
                builder.push_null();
                continue;
            };
            builder
                .push_text(text.as_bytes(), format)
                .map_err(|error| function_error(error.sqlstate, error.message))?;
        }

        let values = builder.finish();
        Ok(match argument {
            ColumnarValue::Scalar(_) => ColumnarValue::Scalar(ScalarValue::try_from_array(&values, 0)?),
            ColumnarValue::Array(_) => ColumnarValue::Array(values),
        })
    }
}
