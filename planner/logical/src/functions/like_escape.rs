//! `like_escape`: converts the pattern of `LIKE ... ESCAPE` to one whose escape character is the backslash.

use std::sync::Arc;

use arrow::array::{AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::sqlstate::INVALID_ESCAPE_SEQUENCE;

pub(crate) const LIKE_ESCAPE: &str = "like_escape";

pub(crate) fn like_escape() -> ScalarUDF {
    ScalarUDF::from(LikeEscape { signature: Signature::exact(vec![DataType::Utf8; 2], Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct LikeEscape {
    signature: Signature,
}

impl ScalarUDFImpl for LikeEscape {
    fn name(&self) -> &'static str {
        LIKE_ESCAPE
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [pattern, escape] = args.args.as_slice() else { return internal_err!("{LIKE_ESCAPE} takes two strings") };
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let (patterns, escapes) = (pattern.to_array(rows)?, escape.to_array(rows)?);
        let pairs = patterns.as_string::<i32>().iter().zip(escapes.as_string::<i32>());
        let texts = pairs.map(|pair| match pair {
            (Some(pattern), Some(escape)) => escaped(pattern, escape).map(Some),
            _ => Ok(None),
        });
        let texts = texts.collect::<Result<StringArray, SqlError>>().map_err(external)?;
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&texts, 0)?));
        }
        Ok(ColumnarValue::Array(Arc::new(texts)))
    }
}

fn escaped(pattern: &str, escape: &str) -> Result<String, SqlError> {
    let mut characters = escape.chars();
    let (escape, rest) = (characters.next(), characters.next());
    if rest.is_some() {
        return Err(SqlError::new(INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character."));
    }
    let mut text = String::with_capacity(pattern.len() + 8);
    let mut is_escaped = false;
    for character in pattern.chars() {
        if Some(character) == escape && !is_escaped {
            text.push('\\');
            is_escaped = true;
            continue;
        }
        if character == '\\' && !is_escaped {
            text.push('\\');
        }
        text.push(character);
        is_escaped = false;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_escape_character_becomes_a_backslash() {
        let check = |pattern: &str, escape: &str, expected: &str| {
            assert_eq!(escaped(pattern, escape).unwrap(), expected, "{pattern} {escape}");
        };
        check("pg/_%", "/", "pg\\_%");
        check("a//b", "/", "a\\/b");
        check("a\\b", "/", "a\\\\b");
        check("a\\_", "", "a\\\\_");
        check("a\\_", "\\", "a\\_");
        assert_eq!(escaped("a", "xy").unwrap_err().sqlstate, "22025");
    }
}
