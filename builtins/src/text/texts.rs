//! varchar(n) and char(n) in expressions. Casts cut a text to its length. A char(n) is stored without trailing spaces,
//! and padded wherever PostgreSQL takes them into account.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use meridian_types::SqlType;

use crate::failures::no_such_function;
use crate::properties::Properties;
use crate::string_budget::BudgetedStringBuilder;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TextOperation {
    /// `text::varchar(n)`
    Varchar,
    /// `text::char(n)`
    Char,
    /// A char(n) with its trailing spaces, as text.
    Pad,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct TextFunction {
    kind: TextOperation,
    signature: Signature,
}

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let function = |kind| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(TextFunction { kind, signature }))
    };
    [TextOperation::Varchar, TextOperation::Char, TextOperation::Pad].into_iter().map(function).collect()
});

/// All functions of this module.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

fn call(kind: TextOperation, text: Expr, length: u32) -> Expr {
    FUNCTIONS[kind as usize].call(vec![text, lit(i64::from(length))])
}

/// Casts a text to varchar(n) or char(n), which cuts it to the length. For types without a length, returns the text
/// itself.
#[must_use]
pub fn cast_text(text: Expr, sql_type: &SqlType) -> Expr {
    match sql_type {
        SqlType::Varchar(Some(length)) => call(TextOperation::Varchar, text, *length),
        SqlType::Char(length) => call(TextOperation::Char, text, *length),
        _ => text,
    }
}

/// A char(n) padded with spaces to its length.
#[must_use]
pub fn pad_char(text: Expr, length: u32) -> Expr {
    call(TextOperation::Pad, text, length)
}

impl Properties for TextFunction {
    fn is_total(&self) -> bool {
        matches!(self.kind, TextOperation::Char | TextOperation::Varchar | TextOperation::Pad)
    }
}

impl ScalarUDFImpl for TextFunction {
    fn name(&self) -> &str {
        match self.kind {
            TextOperation::Varchar => "cast_varchar",
            TextOperation::Char => "cast_char",
            TextOperation::Pad => "pad_char",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match types {
            [text, length] if (text.is_string() || text.is_null()) && length.is_integer() => {
                Ok(vec![DataType::Utf8, DataType::Int64])
            }
            _ => Err(no_such_function(self.name(), types)),
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let length = match args.scalar_arguments {
            [_, Some(ScalarValue::Int64(Some(length)))] => u32::try_from(*length).ok(),
            _ => None,
        };
        let sql_type = match (self.kind, length) {
            (TextOperation::Varchar, Some(length)) => SqlType::Varchar(Some(length)),
            (TextOperation::Char, Some(length)) => SqlType::Char(length),
            _ => SqlType::Text,
        };
        Ok(Arc::new(sql_type.field(self.name(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [text, ColumnarValue::Scalar(ScalarValue::Int64(Some(length)))] = args.args.as_slice() else {
            return internal_err!("{} without a length", self.name());
        };
        let length = usize::try_from(*length).unwrap_or_default();
        let whole = matches!(text, ColumnarValue::Scalar(_));
        let texts = text.to_array(if whole { 1 } else { args.number_rows })?;
        let texts = texts.as_string::<i32>().iter();
        let result: ArrayRef = match self.kind {
            TextOperation::Varchar => {
                Arc::new(texts.map(|text| text.map(|text| first(text, length))).collect::<StringArray>())
            }
            TextOperation::Char => Arc::new(
                texts.map(|text| text.map(|text| first(text, length).trim_end_matches(' '))).collect::<StringArray>(),
            ),
            TextOperation::Pad => padded(texts, length)?,
        };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// The first `length` characters.
fn first(text: &str, length: usize) -> &str {
    if text.len() <= length {
        return text;
    }
    text.char_indices().nth(length).map_or(text, |(end, _)| &text[..end])
}

fn padded<'a>(texts: impl ExactSizeIterator<Item = Option<&'a str>>, length: usize) -> Result<ArrayRef> {
    let mut made = BudgetedStringBuilder::with_rows(texts.len());
    for text in texts {
        match text {
            Some(text) => {
                made.push(text)?;
                made.push_repeated(" ", length.saturating_sub(text.chars().count()))?;
                made.end_value();
            }
            None => made.push_null(),
        }
    }
    made.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_count_characters() {
        assert_eq!((first("éàü", 2), first("ab", 2), first("ab", 5)), ("éà", "ab", "ab"));
        let padded = |text, length| padded([Some(text)].into_iter(), length);
        assert_eq!(padded("é", 3).unwrap().as_string::<i32>().value(0), "é  ");
        assert!(padded("é", usize::MAX).is_err());
    }

    #[test]
    fn a_cast_keeps_its_type() {
        let cast = cast_text(lit("abc"), &SqlType::Char(2));
        let schema = datafusion::common::DFSchema::empty();
        let (_, field) = datafusion::logical_expr::ExprSchemable::to_field(&cast, &schema).unwrap();
        assert_eq!(SqlType::of_field(&field), Some(SqlType::Char(2)));
    }
}
